//! `atelier job delete`: deletes the caller's finished jobs, except kept ones.

use std::collections::BTreeSet;
use std::fmt::Display;

use atelier_client::{ArchiveState, Client, DELETE_JOBS_MAX, DeletedJobs, Error, JobId};
use futures_util::stream::{self, StreamExt};

use super::args::DeleteArgs;
use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::failure::{Exit, Failure};
use crate::cli::operator::confirm;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::note;
use crate::cli::output::wording::{Wording, count};

/// Jobs that a dry run reads concurrently.
const READS_MAX: usize = 16;
/// Ids that the error names for each reason; JSON output has all of them.
const NAMED_MAX: usize = 20;

pub(super) async fn run(context: &Context, args: DeleteArgs) -> Result<Exit, Failure> {
    let client = context.client(PATIENCE_CHANGE)?;
    let ids = Vec::from_iter(BTreeSet::from_iter(args.ids));
    if args.dry_run {
        let outcome = predict(&client, &ids).await?;
        note("dry run: nothing was changed");
        print(context, &outcome, true)?;
        return verdict(&outcome, true);
    }
    if !args.yes {
        let jobs = count(ids.len(), "job, with its images", "jobs, with their images");
        note(&format!("this permanently deletes up to {jobs}"));
        confirm(&ids.len().to_string(), "to delete them", "nothing was deleted").await?;
    }
    context.say_on_interrupt("some jobs may have been deleted; it is safe to retry".to_owned());
    let mut outcome = DeletedJobs::default();
    for (number, slice) in ids.chunks(DELETE_JOBS_MAX).enumerate() {
        match client.delete_jobs(slice).await {
            Ok(more) => {
                outcome.deleted.extend(more.deleted);
                outcome.kept.extend(more.kept);
                outcome.unfinished.extend(more.unfinished);
                outcome.missing.extend(more.missing);
            }
            Err(error) if number == 0 => return Err(error.into()),
            Err(error) => {
                print(context, &outcome, false)?;
                let (failure, done) = (Failure::from(error), number * DELETE_JOBS_MAX);
                let exit = if outcome.deleted.is_empty() { failure.exit } else { Exit::Partial };
                let why = format!("only the first {done} of {} ids were processed", ids.len());
                return Err(Failure { exit, ..failure }.why([why]));
            }
        }
    }
    print(context, &outcome, false)?;
    verdict(&outcome, false)
}

/// Sorts the jobs as a deletion would. It does not check the permission to delete them, and cannot
/// tell that a job was released only after its success.
async fn predict(client: &Client, ids: &[JobId]) -> Result<DeletedJobs, Failure> {
    let read = |id: JobId| async move { (id, client.job_info(id).await) };
    let mut reads = stream::iter(ids.iter().copied().map(read)).buffered(READS_MAX);
    let mut outcome = DeletedJobs::default();
    while let Some((id, job)) = reads.next().await {
        match job {
            Ok(job) if !job.phase().is_terminal() => outcome.unfinished.push(id),
            Ok(job) if job.archive() != ArchiveState::NotKept => outcome.kept.push(id),
            Ok(_) => outcome.deleted.push(id),
            Err(Error::NotFound { .. }) => outcome.missing.push(id),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(outcome)
}

fn print(context: &Context, outcome: &DeletedJobs, dry_run: bool) -> Result<(), Failure> {
    if !context.output.is_json() {
        return context.output.line(&deleted(outcome.deleted.len(), dry_run));
    }
    let [deleted, kept, unfinished, missing] =
        [&outcome.deleted, &outcome.kept, &outcome.unfinished, &outcome.missing]
            .map(|ids| ids.iter().map(JobId::to_string).collect::<Vec<_>>());
    let body = Body::Deleted { deleted, kept, unfinished, missing, dry_run };
    context.output.document(&Document::from(body))
}

pub(super) fn deleted(jobs: impl Display, dry_run: bool) -> String {
    match dry_run {
        true => Wording::stdout().jobs(jobs) + " would be deleted",
        false => Wording::stdout().count(jobs, "job was", "jobs were") + " deleted",
    }
}

pub(super) fn not_deleted(jobs: usize, dry_run: bool) -> String {
    match dry_run {
        true => count(jobs, "job", "jobs") + " would not be deleted",
        false => count(jobs, "job was", "jobs were") + " not deleted",
    }
}

/// Fails unless every job was deleted, and gives the reason for each of the others.
fn verdict(outcome: &DeletedJobs, dry_run: bool) -> Result<Exit, Failure> {
    let left = outcome.kept.len() + outcome.unfinished.len() + outcome.missing.len();
    let exit = match left {
        0 => return Ok(Exit::Ok),
        _ if !outcome.deleted.is_empty() => Exit::Partial,
        _ if left == outcome.missing.len() => Exit::NotFound,
        _ => Exit::Conflict,
    };
    let reasons = [
        (
            &outcome.kept,
            "kept",
            "a job that was kept when it succeeded may be in object storage; only `atelier erase --job ID` deletes it",
        ),
        (
            &outcome.unfinished,
            "unfinished",
            "cancel an unfinished job first: atelier job cancel ID",
        ),
        (
            &outcome.missing,
            "missing",
            "a missing job is unknown, another tenant's, already deleted, or only in object storage",
        ),
    ];
    let mut failure = Failure::new(exit, not_deleted(left, dry_run));
    for (ids, reason, hint) in reasons.into_iter().filter(|(ids, ..)| !ids.is_empty()) {
        let named = ids.iter().take(NAMED_MAX).map(|id| format!("{id}: {reason}"));
        let more = ids.len().saturating_sub(NAMED_MAX);
        let more = (more > 0).then(|| format!("{more} more are {reason}; -o json lists all"));
        failure = failure.why(named.chain(more)).hint(hint);
    }
    Err(failure)
}
