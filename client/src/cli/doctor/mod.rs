//! `atelier doctor`: diagnoses a cluster and suggests remedies.
//!
//! It gathers the facts and prints the findings. The rules are in `atelier_health`.

pub(crate) mod args;
mod bundle;
mod gather;
mod summary;

use atelier_client::{Client, Denial, KeyRole};
use atelier_prompt::label::TOY;
use atelier_proto::client::v1::{Finding, FindingLevel};

use crate::cli::connection::context::{Context, PATIENCE_ASK};
use crate::cli::connection::explain::no_response;
use crate::cli::connection::reader::furthest;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::cluster::{CheckView, DoctorView};
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::{dash, note, toy_notice, wrapped};
use args::DoctorArgs;
use bundle::{Bundle, records};
use gather::Source;

/// The word and the exit code of each severity, in rising order.
const SEVERITIES: [(&str, Exit); 3] =
    [("ok", Exit::Ok), ("warn", Exit::Failed), ("fail", Exit::Usage)];

pub(crate) async fn run(context: &Context, args: DoctorArgs) -> Result<Exit, Failure> {
    // Before the peers are examined, which takes its time.
    let bundle = args.bundle.as_deref().map(Bundle::begin).transpose()?;
    let survey = context.any_client(PATIENCE_ASK)?.survey().await;
    let Some((address, status)) = furthest(&survey) else {
        // Exit code 1 would mean warnings.
        return Err(Failure { exit: Exit::Usage, ..no_response(context, &survey).await });
    };
    let client = context.client_of(address, PATIENCE_ASK)?;
    require_view(&client).await?;
    let facts = gather::facts(context, &survey, &Source { client: &client, address, status }).await;
    let findings = atelier_health::judge(&facts);
    let (level, exit) = SEVERITIES[findings.iter().map(|(_, it)| severity(it)).max().unwrap_or(0)];
    let view = DoctorView { level, checks: findings.iter().cloned().map(check_view).collect() };
    // The findings first: a bundle that cannot be written costs none of them.
    if context.output.is_json() {
        context.output.document(&Document::from(Body::Doctor(view.clone())))?;
    } else if let Some(columns) = context.output.columns() {
        context.output.bytes(summary::render(&findings, args.all, columns).as_bytes())?;
        if view.checks.iter().any(|check| check.found.contains(TOY)) {
            note(&wrapped(&toy_notice(), columns));
        }
    } else {
        print(context, &view)?;
    }
    if let Some(bundle) = bundle {
        bundle.write(&view, &survey, records(&client).await)?;
    }
    Ok(exit)
}

/// Refuses a caller that no node would examine itself for, instead of reporting failed nodes.
async fn require_view(client: &Client) -> Result<(), Failure> {
    if client.who_am_i().await.is_ok_and(|caller| caller.role == Some(KeyRole::Generate)) {
        let what = "permission denied: doctor needs the role view, operate or admin".to_owned();
        return Err(Failure {
            exit: Exit::Usage,
            ..Failure::denied(Denial::PermissionDenied, what)
        });
    }
    Ok(())
}

/// Returns an index into [`SEVERITIES`].
fn severity(finding: &Finding) -> usize {
    match finding.level() {
        FindingLevel::Ok => 0,
        FindingLevel::Warn => 1,
        FindingLevel::Fail | FindingLevel::Unspecified => 2,
    }
}

fn check_view((node, finding): (Option<u64>, Finding)) -> CheckView {
    CheckView {
        node,
        level: SEVERITIES[severity(&finding)].0,
        check: finding.check,
        found: finding.found,
        fix: Some(finding.fix).filter(|fix| !fix.is_empty()),
        codes: finding.found_details.into_iter().map(|message| message.code).collect(),
    }
}

fn print(context: &Context, view: &DoctorView) -> Result<(), Failure> {
    let row = |check: &CheckView| {
        let fix = dash(check.fix.as_ref());
        vec![
            check.level.to_owned(),
            scope(check.node),
            check.check.clone(),
            check.found.clone(),
            fix,
        ]
    };
    let rows: Vec<_> = view.checks.iter().map(row).collect();
    context.output.table(&["level", "scope", "check", "finding", "remedy"], &rows)
}

fn scope(node: Option<u64>) -> String {
    node.map_or_else(|| "cluster".to_owned(), |node| format!("node {node}"))
}
