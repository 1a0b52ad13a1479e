//! `atelier job retry`: resubmits failed jobs.

use std::collections::BTreeSet;

use atelier_client::{Client, Error, JobId, JobInfo, Phase};

use super::args::RetryArgs;
use super::list::every;
use super::show::lost_images;
use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::job::JobView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::note;
use crate::cli::output::wording::{Wording, count};

const RETRYABLE: &str = "only a failed job, or one whose image is lost, can be retried";

pub(crate) async fn retry(context: &Context, args: RetryArgs) -> Result<Exit, Failure> {
    let client = context.client(PATIENCE_CHANGE)?;
    if args.dry_run {
        return try_out(context, &client, args).await;
    }
    // What was retried by then is left out; of what is retried from here on the answer may be lost,
    // and a repeat then tells the same new job.
    let (ids, begun) = match args.all {
        true => {
            let begun = match client.status().await {
                // Without the status, every duplicate counts as earlier.
                Err(error) if error.denial().is_some() => u64::MAX,
                status => status?.last_log_index,
            };
            let failed = every(&client, "", &[Phase::Failed], "").await?;
            (failed.jobs.iter().map(JobInfo::id).collect(), Some(begun))
        }
        false => (args.ids, None),
    };
    let (mut retried, mut before) = (0_usize, 0_usize);
    for id in &ids {
        let accepted = match client.retry(*id).await {
            // It is forgotten, or what it was retried as.
            Err(Error::NotFound { .. }) if args.all => {
                before += 1;
                continue;
            }
            accepted => accepted.map_err(|error| {
                let left = ids.len() - before - retried;
                broken_off(*id, error, Tally { retried, left, all: args.all })
            })?,
        };
        if accepted.duplicate && begun.is_some_and(|begun| accepted.log_index <= begun) {
            before += 1;
            continue;
        }
        retried += 1;
        let job = accepted.job.to_string();
        if context.output.is_json() {
            let (duplicate, log_index) = (accepted.duplicate, accepted.log_index);
            let body = Body::Retried { job, retry_of: id.to_string(), duplicate, log_index };
            context.output.document_line(&Document::from(body))?;
        } else {
            context.output.line(&job)?;
        }
    }
    match (retried, before) {
        (0, 0) => note("no job has failed"),
        (0, _) => note(&format!(
            "each of the {before} failed jobs was retried earlier or has been deleted"
        )),
        (_, 0) => {}
        (_, _) => {
            note(&format!("{before} more failed jobs were retried earlier or have been deleted"))
        }
    }
    Ok(Exit::Ok)
}

/// Tells which jobs a retry would submit again.
async fn try_out(context: &Context, client: &Client, args: RetryArgs) -> Result<Exit, Failure> {
    let jobs = match args.all {
        true => {
            let all = every(client, "", &[], "").await?.jobs;
            let retried: BTreeSet<JobId> =
                all.iter().filter_map(|job| job.summary().retry_of).collect();
            let is_left =
                |job: &JobInfo| job.phase() == Phase::Failed && !retried.contains(&job.id());
            all.into_iter().filter(is_left).collect()
        }
        false => {
            let mut jobs = Vec::new();
            for id in args.ids {
                let info = client.job_info(id).await?;
                let job = info.summary();
                if job.phase != Phase::Failed && lost_images(client, job).await.is_empty() {
                    let what = format!(
                        "job {id} is {}, and {RETRYABLE}",
                        Wording::stderr().phase(job.phase)
                    );
                    return Err(Failure::new(Exit::Conflict, what));
                }
                jobs.push(info);
            }
            jobs
        }
    };
    note("dry run: nothing was changed");
    if context.output.is_json() {
        let (total, jobs) = (jobs.len() as u64, jobs.iter().map(JobView::listed).collect());
        context.output.document(&Document::from(Body::Jobs { jobs, total, next: None }))?;
    } else {
        jobs.iter().try_for_each(|job| context.output.line(&job.id().to_string()))?;
    }
    Ok(Exit::Ok)
}

/// How far a retry of several jobs has come.
struct Tally {
    retried: usize,
    left: usize,
    all: bool,
}

/// What is told when a retry ends before the last job.
fn broken_off(id: JobId, error: Error, tally: Tally) -> Failure {
    let is_conflict = matches!(error, Error::Conflict { .. });
    let mut failure = Failure::from(error);
    if is_conflict {
        let hint = format!("{RETRYABLE}: atelier job show {id}");
        failure = failure.hinted([hint]);
    }
    let Tally { retried, left, all } = tally;
    if retried == 0 {
        return failure;
    }
    let why = format!("job {id}: {}", failure.what);
    let what = format!(
        "{} retried, and {} left",
        count(retried, "job was", "jobs were"),
        count(left, "is", "are")
    );
    let go_on = match all {
        true => {
            "continue with `atelier job retry --all`, which skips jobs that were already retried"
                .to_owned()
        }
        false => format!("continue from job {id}; retrying a job twice creates only one new job"),
    };
    let why = std::iter::once(why).chain(std::mem::take(&mut failure.why)).collect();
    Failure { exit: Exit::Partial, what, why, ..failure }.hint(go_on)
}
