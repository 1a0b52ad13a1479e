//! `atelier worker`: lists ephemeral workers, and creates their tokens.

pub(crate) mod args;
pub(crate) mod summary;
mod token;

use atelier_client::EphemeralWorker;

use crate::cli::connection::context::Context;
use crate::cli::connection::reader::Reader;
use crate::cli::engine_warnings;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::Body;
use crate::cli::output::json::fleet::WorkerView;
use crate::cli::output::json::member::MemberView;
use crate::cli::output::text::{dash, note};
use crate::cli::output::wording::Wording;
use crate::cli::pool;
use args::WorkerCommand;

const HEADER: [&str; 11] =
    ["id", "host", "key", "region", "node", "state", "engine", "gpu", "temp", "jobs", "fault"];

pub(crate) async fn run(context: &Context, command: WorkerCommand) -> Result<Exit, Failure> {
    match command {
        WorkerCommand::Token(args) => token::run(context, args).await,
        WorkerCommand::List(stale) => list(context, Reader::new(context, stale).await?).await,
    }
}

async fn list(context: &Context, reader: Reader) -> Result<Exit, Failure> {
    let workers = reader.client.workers().await?;
    if context.output.is_json() {
        let workers = workers.iter().map(WorkerView::new).collect();
        reader.document(context, Body::Workers { workers })?;
        return Ok(Exit::Ok);
    }
    let pools = workers.iter().map(|worker| worker.pool.as_ref());
    pool::table_with_column(context, &HEADER, workers.iter().map(row).zip(pools))?;
    let members = Vec::from_iter(workers.iter().map(|it| MemberView::new(&it.member)));
    note(&match members.is_empty() {
        true => "no ephemeral worker has joined; see `atelier worker token --help`".to_owned(),
        false => summary::line(&members, Wording::stderr()),
    });

    if workers
        .iter()
        .any(|worker| worker.cpu_fallback.is_some() || worker.self_test_warning.is_some())
    {
        engine_warnings::print(&reader.client).await;
    }
    reader.told();
    Ok(Exit::Ok)
}

fn row(worker: &EphemeralWorker) -> Vec<String> {
    let member = &worker.member;
    let fallback = worker.cpu_fallback.as_ref().map(|_| "computes on the CPU");
    let suspect = worker.self_test_warning.as_ref().map(|_| "images may be wrong");
    vec![
        member.node.to_string(),
        worker.host.clone(),
        dash(worker.key.as_ref()),
        dash(member.labels.get("region")),
        dash(worker.attached_to),
        summary::state(&MemberView::new(member)).to_owned(),
        dash(worker.engine_state.as_ref()),
        dash(worker.gpu.as_ref()),
        dash(worker.celsius.map(|celsius| format!("{celsius} °C"))),
        format!("{}/{}", member.leases, member.slots),
        dash(worker.fault.as_deref().or(suspect).or(fallback)),
    ]
}
