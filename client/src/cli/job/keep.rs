//! `atelier job keep`.

use atelier_client::{ArchiveState, JobId};

use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::job::JobView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::note;
use crate::cli::output::wording::Wording;

pub(super) async fn run(context: &Context, ids: Vec<JobId>, undo: bool) -> Result<Exit, Failure> {
    let client = context.client(PATIENCE_CHANGE)?;
    let (mut changed, mut refused) = (Vec::new(), Vec::new());
    for &id in &ids {
        let outcome = if undo { client.stop_keeping(id).await } else { client.keep(id).await };
        match outcome.map_err(Failure::from) {
            Ok(details) => changed.push(details),
            Err(failure) if ids.len() == 1 => return Err(failure),
            Err(failure) if matches!(failure.exit, Exit::Conflict | Exit::NotFound) => {
                refused.push((id, failure));
            }
            Err(failure) => return Err(failure.hint("retry the command: it is idempotent")),
        }
    }
    if undo && changed.iter().any(|it| it.archive == ArchiveState::Archived) {
        note(
            "warning: a job that is in object storage stays there; `atelier erase --job ID` deletes it",
        );
    }
    if context.output.is_json() {
        let (total, mut jobs) = (changed.len() as u64, Vec::new());
        for details in &changed {
            let info = client.job_info(details.job.job).await?;
            jobs.push(JobView::from(details).with_options(&info));
        }
        context.output.document(&Document::from(Body::Jobs { jobs, total, next: None }))?;
    } else if !changed.is_empty() {
        let wording = Wording::stdout();
        let rows = changed.iter().map(|it| {
            vec![it.job.job.to_string(), wording.phase(it.job.phase), wording.kept(it.archive)]
        });
        context.output.table(&["job", "phase", "archive"], &rows.collect::<Vec<_>>())?;
    }
    let Some((_, first)) = refused.first() else { return Ok(Exit::Ok) };
    let exit = if changed.is_empty() { first.exit } else { Exit::Partial };
    let what = format!("{} of {} jobs were not changed", refused.len(), ids.len());
    let reasons = refused.into_iter().map(|(id, failure)| format!("{id}: {}", failure.what));
    Err(Failure::new(exit, what).why(reasons))
}
