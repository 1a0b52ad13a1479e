//! `atelier job list`.

use atelier_client::{Client, Error, Job, JobInfo, JobInfoPage, Phase};

use super::args::ListArgs;
use crate::cli::connection::context::Context;
use crate::cli::connection::reader::Reader;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::Body;
use crate::cli::output::json::job::JobView;
use crate::cli::output::printer::Output;
use crate::cli::output::text::{dash, note, short};
use crate::cli::pool;

/// A prompt in a list is cut to this.
const PROMPT_CHARS_MAX: usize = 48;
/// The most that one call lists.
const LIST_MAX: u32 = 1_000;

pub(super) async fn run(context: &Context, args: ListArgs) -> Result<Exit, Failure> {
    let reader = Reader::new(context, args.stale).await?;
    let phases: Vec<Phase> = args.phase.iter().copied().map(Phase::from).collect();
    let served = args.served.as_deref().unwrap_or_default();
    let read = async |limit: u32, after: String| match (&args.pool, args.search.as_deref()) {
        (Some(pool), text) => {
            reader.client.pool_jobs(pool, text.unwrap_or_default(), &phases, limit, &after).await
        }
        (None, Some(text)) => reader.client.search_jobs(text, &phases, limit, &after).await,
        (None, None) => reader.client.job_infos(served, &phases, limit, &after).await,
    };
    let page = match args.all {
        true => all_pages(&args.after, |after| read(LIST_MAX, after)).await?,
        false => read(args.limit, args.after.clone()).await?,
    };
    // The jobs of a removed pool stay, so only an empty list may be due to a wrong name.
    if let Some(name) = args.pool.as_ref().filter(|_| page.jobs.is_empty()) {
        pool::check_exists(&reader.client, name).await?;
    }
    if context.output.is_json() {
        let jobs = page.jobs.iter().map(JobView::listed).collect();
        let body = Body::Jobs { jobs, total: page.total, next: page.next };
        reader.document(context, body)?;
        return Ok(Exit::Ok);
    }
    table(context, page.jobs.iter().map(|job| (job.summary(), job)))?;
    if let Some(next) = page.next {
        let told = format!("{} of {}", page.jobs.len(), page.total);
        note(&format!("{told}; continue with --after {next}, or use --all"));
    }
    reader.told();
    Ok(Exit::Ok)
}

/// Every job of these phases, from a place on, by as many calls as it takes. `served` is
/// a served model, or empty for image jobs.
///
/// The pages are held together: a job is small, and the cluster itself remembers them in memory.
pub(crate) async fn every(
    client: &Client,
    served: &str,
    phases: &[Phase],
    after: &str,
) -> Result<JobInfoPage, Failure> {
    let read =
        |after: String| async move { client.job_infos(served, phases, LIST_MAX, &after).await };
    all_pages(after, read).await
}

async fn all_pages<F: Future<Output = Result<JobInfoPage, Error>>>(
    after: &str,
    read: impl Fn(String) -> F,
) -> Result<JobInfoPage, Failure> {
    let mut page = read(after.to_owned()).await?;
    while let Some(next) = page.next.take() {
        let more = read(next.clone()).await?;
        page.jobs.extend(more.jobs);
        page.total = more.total;
        // A peer that names the same place again would be asked for ever.
        page.next = more.next.filter(|more| *more != next);
    }
    Ok(page)
}

/// Prints each job, with the prompt from a reading of it that may be older.
pub(super) fn table<'a>(
    context: &Context,
    jobs: impl Iterator<Item = (&'a Job, &'a JobInfo)>,
) -> Result<(), Failure> {
    let rows: Vec<_> = jobs.map(|(job, info)| row(context.output, job, info)).collect();
    let header = ["job", "phase", "position", "node", "tenant", "submitted", "prompt"];
    context.output.table(&header, &rows)
}

fn row(output: Output, job: &Job, info: &JobInfo) -> Vec<String> {
    vec![
        job.job.to_string(),
        job.phase.to_string(),
        dash(job.position),
        dash(job.node),
        job.tenant.clone(),
        output.moment(job.submitted_ms),
        prompt_cell(info),
    ]
}

pub(super) fn prompt_cell(job: &JobInfo) -> String {
    let prompt = match job.workflow() {
        Some(it) if it.summary.is_empty() => Some(format!("workflow of {} nodes", it.nodes)),
        Some(it) => Some(format!("workflow: {}", it.summary)),
        None => job.parameters.as_ref().map(|parameters| parameters.prompt.clone()),
    };
    dash(prompt.map(|prompt| short(&prompt, PROMPT_CHARS_MAX)))
}
