//! `atelier job cancel` with filters instead of ids.

use std::collections::BTreeMap;

use atelier_client::{Client, Error, Job, JobInfo, JobQuery, Phase};
use futures_util::stream::{self, StreamExt};

use super::args::CancelArgs;
use super::list::{matching, table};
use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::failure::{Exit, Failure};
use crate::cli::operator::confirm;
use crate::cli::output::json::job::JobView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::note;
use crate::cli::output::wording::{Wording, count};
use crate::cli::pool;

/// Requests in flight. The leader commits them together, so thousands of jobs take seconds.
const CANCELS_MAX: usize = 64;
/// Tenants that the confirmation names.
const TENANTS_NAMED_MAX: usize = 10;

pub(super) async fn run(context: &Context, args: CancelArgs) -> Result<Exit, Failure> {
    let query = unfinished(args.filter.into())?;
    let client = context.client(PATIENCE_CHANGE)?;
    let mut jobs = matching(&client, &query, "").await?.jobs;
    if let Some(name) = query.pool.as_ref().filter(|_| jobs.is_empty()) {
        pool::check_exists(&client, name).await?;
    }
    // Running jobs go last, or each slot that they free would start a job that is to be cancelled.
    jobs.sort_by_key(|job| job.phase() == Phase::Leased);
    if args.dry_run {
        print(context, &Vec::from_iter(jobs.iter().map(|job| (job.summary().clone(), job))))?;
        note(&format!("dry run: nothing was changed; this would cancel {}", describe(&jobs)));
        return Ok(Exit::Ok);
    }
    if !args.yes && !jobs.is_empty() {
        note(&format!("this cancels {}", describe(&jobs)));
        confirm(&jobs.len().to_string(), "to cancel them", "nothing was cancelled").await?;
    }
    context.say_on_interrupt("some jobs may have been cancelled; it is safe to retry".to_owned());
    let outcome = cancel(&client, &jobs).await;
    match context.output.is_json() {
        true => print(context, &outcome.cancelled)?,
        false => context.output.line(
            &(Wording::stdout().count(outcome.cancelled.len(), "job was", "jobs were")
                + " cancelled"),
        )?,
    }
    if outcome.finished > 0 {
        note(&format!(
            "{} could be cancelled",
            count(outcome.finished, "job finished before it", "jobs finished before they")
        ));
    }
    let Some(failure) = outcome.error.map(Failure::from) else { return Ok(Exit::Ok) };
    let exit = if outcome.cancelled.is_empty() { failure.exit } else { Exit::Partial };
    Err(Failure { exit, ..failure }.hint("retry the command: it cancels the jobs that are left"))
}

/// Narrows a query to the phases that can be cancelled.
fn unfinished(mut query: JobQuery) -> Result<JobQuery, Failure> {
    if let Some(phase) = query.phases.iter().find(|phase| phase.is_terminal()) {
        let what = format!("{phase} jobs have finished and cannot be cancelled");
        return Err(Failure::new(Exit::Usage, what).hint("use --phase queued or --phase running"));
    }
    if query.phases.is_empty() {
        query.phases = vec![Phase::Queued, Phase::Leased];
    }
    Ok(query)
}

/// Counts the jobs by phase and tenant, so that an admin sees whose jobs they are.
fn describe(jobs: &[JobInfo]) -> String {
    let running = jobs.iter().filter(|job| job.phase() == Phase::Leased).count();
    let mut tenants = BTreeMap::<&str, usize>::new();
    for job in jobs {
        *tenants.entry(&job.tenant).or_default() += 1;
    }
    let mut text = format!(
        "{} ({} queued, {running} running)",
        count(jobs.len(), "job", "jobs"),
        jobs.len() - running
    );
    for (place, (tenant, count)) in tenants.iter().take(TENANTS_NAMED_MAX).enumerate() {
        text += &format!("{} {count} of {tenant:?}", if place == 0 { ":" } else { "," });
    }
    if tenants.len() > TENANTS_NAMED_MAX {
        text += &format!(
            ", and those of {}",
            count(tenants.len() - TENANTS_NAMED_MAX, "more tenant", "more tenants")
        );
    }
    text
}

#[derive(Default)]
struct Outcome<'a> {
    /// Each job after its cancellation, and before it.
    cancelled: Vec<(Job, &'a JobInfo)>,
    /// Jobs that have finished since they were listed.
    finished: usize,
    /// The failure that ended the run early.
    error: Option<Error>,
}

async fn cancel<'a>(client: &Client, jobs: &'a [JobInfo]) -> Outcome<'a> {
    let cancel = |job: &'a JobInfo| async move { (client.cancel(job.id()).await, job) };
    let mut replies = stream::iter(jobs.iter().map(cancel)).buffered(CANCELS_MAX);
    let mut outcome = Outcome::default();
    while let Some((reply, listed)) = replies.next().await {
        match reply {
            Ok(job) => outcome.cancelled.push((job, listed)),
            Err(Error::Conflict { .. } | Error::NotFound { .. }) => outcome.finished += 1,
            Err(error) => return Outcome { error: Some(error), ..outcome },
        }
    }
    outcome
}

fn print(context: &Context, jobs: &[(Job, &JobInfo)]) -> Result<(), Failure> {
    if !context.output.is_json() {
        return table(context, jobs.iter().map(|(job, listed)| (job, *listed)));
    }
    let views = jobs.iter().map(|(job, listed)| JobView::new(job).with_options(listed));
    let body = Body::Jobs { jobs: views.collect(), total: jobs.len() as u64, next: None };
    context.output.document(&Document::from(body))
}
