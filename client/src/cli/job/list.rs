//! `atelier job list`.

use atelier_client::{Client, Job, JobInfo, JobInfoPage, JobQuery, Phase};

use super::args::ListArgs;
use super::pause_notice::explain_list;
use crate::cli::connection::context::Context;
use crate::cli::connection::reader::Reader;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::Body;
use crate::cli::output::json::job::JobView;
use crate::cli::output::printer::Output;
use crate::cli::output::text::{dash, note, short};
use crate::cli::output::wording::Wording;
use crate::cli::pool;

/// A prompt in a list is cut to this.
const PROMPT_CHARS_MAX: usize = 48;
/// The most that one call lists.
const LIST_MAX: u32 = 1_000;

pub(super) async fn run(context: &Context, args: ListArgs) -> Result<Exit, Failure> {
    let reader = Reader::new(context, args.stale).await?;
    let query = JobQuery::from(args.filter);
    let page = match args.all {
        true => matching(&reader.client, &query, &args.after).await?,
        false => reader.client.find_jobs(&query, args.limit, &args.after).await?,
    };
    // The jobs of a removed pool stay, so only an empty list may be due to a wrong name.
    if let Some(name) = query.pool.as_ref().filter(|_| page.jobs.is_empty()) {
        pool::check_exists(&reader.client, name).await?;
    }
    if context.output.is_json() {
        let jobs = page.jobs.iter().map(JobView::listed).collect();
        let body = Body::Jobs { jobs, total: page.total, next: page.next };
        reader.document(context, body)?;
        return Ok(Exit::Ok);
    }
    table(context, page.jobs.iter().map(|job| (job.summary(), job)))?;
    explain_list(context, &reader.client, &page.jobs).await;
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
    let mut query = JobQuery::default();
    (query.served_model, query.phases) = (Some(served.to_owned()), phases.to_vec());
    matching(client, &query, after).await
}

/// As [`every`], for any query.
pub(super) async fn matching(
    client: &Client,
    query: &JobQuery,
    after: &str,
) -> Result<JobInfoPage, Failure> {
    let mut page = client.find_jobs(query, LIST_MAX, after).await?;
    while let Some(next) = page.next.take() {
        let more = client.find_jobs(query, LIST_MAX, &next).await?;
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
        Wording::stdout().phase(job.phase),
        dash(job.position),
        dash(job.node),
        job.tenant.clone(),
        output.moment(job.submitted_ms),
        prompt_cell(info),
    ]
}

pub(super) fn prompt_cell(job: &JobInfo) -> String {
    let prompt = match job.workflow() {
        Some(it) if it.summary.is_empty() => {
            Some(format!("workflow of {}", Wording::stdout().count(it.nodes, "node", "nodes")))
        }
        Some(it) => Some(format!("workflow: {}", it.summary)),
        None => job.parameters.as_ref().map(|parameters| parameters.prompt.clone()),
    };
    dash(prompt.map(|prompt| short(&prompt, PROMPT_CHARS_MAX)))
}
