//! `atelier job cancel`.

use std::collections::BTreeSet;

use atelier_client::{Client, Error, Job, JobId, JobInfo, Phase};
use futures_util::stream::{self, StreamExt};

use super::list::table;
use super::show;
use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::job::JobView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::note;
use crate::cli::output::wording::count;

/// Jobs that are cancelled side by side.
const CANCELS_MAX: usize = 16;

pub(super) async fn run(
    context: &Context,
    ids: Vec<JobId>,
    dry_run: bool,
) -> Result<Exit, Failure> {
    let client = context.client(PATIENCE_CHANGE)?;
    if let [id] = ids[..] {
        let (job, known) = cancelled(&client, id, dry_run).await?;
        if !context.output.is_json() {
            return show::table(context, &job, None);
        }
        let job = JobView::new(&job).with_options(&known);
        context.output.document(&Document::from(Body::Job { job }))?;
        return Ok(Exit::Ok);
    }
    let ids: BTreeSet<JobId> = ids.into_iter().collect();
    let cancel = |id: JobId| cancelled(&client, id, dry_run);
    let mut outcomes = stream::iter(ids).map(cancel).buffered(CANCELS_MAX);
    let (mut jobs, mut left) = (Vec::new(), Vec::new());
    while let Some(outcome) = outcomes.next().await {
        match outcome {
            Ok(job) => jobs.push(job),
            Err(failure) if matches!(failure.exit, Exit::Conflict | Exit::NotFound) => {
                left.push(failure);
            }
            Err(failure) => {
                return Err(failure.hint("retry the command: cancelling is idempotent"));
            }
        }
    }
    let exit = match left.first() {
        None => Exit::Ok,
        Some(failure) if jobs.is_empty() => failure.exit,
        Some(_) => Exit::Partial,
    };
    if context.output.is_json() {
        let views = jobs.iter().map(|(job, known)| JobView::new(job).with_options(known));
        let (total, jobs) = (jobs.len() as u64, views.collect());
        context.output.document(&Document::from(Body::Jobs { jobs, total, next: None }))?;
    } else {
        table(context, jobs.iter().map(|(job, known)| (job, known)))?;
    }
    if left.is_empty() {
        return Ok(exit);
    }
    let what = count(left.len(), "job was", "jobs were") + " not cancelled";
    Err(Failure::new(exit, what).why(left.into_iter().map(|failure| failure.what)))
}

/// Returns the job after its cancellation, and before it.
async fn cancelled(client: &Client, id: JobId, dry_run: bool) -> Result<(Job, JobInfo), Failure> {
    let known = client.job_info(id).await?;
    let job = match known.phase() {
        Phase::Succeeded | Phase::Failed if dry_run => {
            let message = format!("it has {}", known.phase());
            return Err(not_cancelled(id, Error::Conflict { message, leader: None }));
        }
        Phase::Queued | Phase::Leased if dry_run => {
            note(&format!("dry run: nothing was changed; job {id} can be cancelled"));
            known.summary().clone()
        }
        Phase::Cancelled => {
            note(&format!("job {id} is already cancelled"));
            known.summary().clone()
        }
        _ => client.cancel(id).await.map_err(|error| not_cancelled(id, error))?,
    };
    Ok((job, known))
}

fn not_cancelled(id: JobId, error: Error) -> Failure {
    match error {
        Error::Conflict { .. } => {
            let what = format!("job {id} has finished and cannot be cancelled");
            let hints = [
                format!("`atelier job show {id}` shows its outcome"),
                format!("`atelier job purge {id}` deletes it"),
            ];
            Failure::new(Exit::Conflict, what).why([error.to_string()]).hints(hints)
        }
        error => error.into(),
    }
}
