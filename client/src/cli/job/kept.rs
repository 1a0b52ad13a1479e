//! `atelier job list --kept`.

use atelier_client::{Client, JobId, JobInfo, JobQuery, KEPT_PAGE_JOBS_MAX, KeptPage, KeptQuery};

use super::args::ListArgs;
use super::list::prompt_cell;
use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::connection::reader::Reader;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::Body;
use crate::cli::output::json::job::JobView;
use crate::cli::output::text::note;
use crate::cli::output::wording::Wording;

pub(super) async fn run(context: &Context, args: ListArgs) -> Result<Exit, Failure> {
    let (mut query, JobQuery { search, tenant, .. }) = (KeptQuery::default(), args.filter.into());
    (query.after, query.purged, query.search) = (after(&args.after)?, args.purged, search);
    // A page is read from object storage, which takes longer than a read of the state.
    let reader = Reader::within(context, args.stale, PATIENCE_CHANGE).await?;
    let limit = (!args.all).then_some(args.limit);
    let list = collect(&reader.client, query, tenant.as_deref(), limit).await?;
    let next = list.next.map(|id| id.to_string());
    for id in &list.damaged {
        note(&format!("warning: job {id} is not listed: its record in object storage is damaged"));
    }
    if context.output.is_json() {
        let jobs = list.jobs.iter().map(JobView::from).collect();
        let damaged = list.damaged.iter().map(JobId::to_string).collect();
        reader.document(context, Body::KeptJobs { jobs, damaged, next })?;
        return Ok(Exit::Ok);
    }
    let row = |info: &JobInfo| {
        let job = info.summary();
        vec![
            job.job.to_string(),
            Wording::stdout().kept(info.archive()),
            job.artifacts.len().to_string(),
            job.tenant.clone(),
            context.output.moment(job.submitted_ms),
            prompt_cell(info),
        ]
    };
    let rows: Vec<_> = list.jobs.iter().map(row).collect();
    context.output.table(&["job", "archive", "images", "tenant", "submitted", "prompt"], &rows)?;
    if let Some(next) = next {
        note(&format!("{} listed; continue with --after {next}, or use --all", rows.len()));
    }
    reader.told();
    Ok(Exit::Ok)
}

fn after(token: &str) -> Result<Option<JobId>, Failure> {
    let invalid = |_| {
        Failure::new(Exit::Usage, format!("--after {token:?}: expected a job id"))
            .hint("use the token that `atelier job list --kept` printed")
    };
    (!token.is_empty()).then(|| token.parse::<JobId>().map_err(invalid)).transpose()
}

/// Reads pages, any of which may be short or empty, until there are `limit` jobs or no more.
async fn collect(
    client: &Client,
    mut query: KeptQuery,
    tenant: Option<&str>,
    limit: Option<u32>,
) -> Result<KeptPage, Failure> {
    let first = limit.filter(|_| query.search.is_none()).unwrap_or(KEPT_PAGE_JOBS_MAX);
    query.limit = first.min(KEPT_PAGE_JOBS_MAX);
    let mut list = KeptPage::default();
    loop {
        let page = client.kept_jobs(&query).await?;
        if page.next.is_some() && page.next == query.after {
            let what = "the node returned the same page of kept jobs again; the list is incomplete";
            return Err(
                Failure::new(Exit::Failed, what).hint("`atelier doctor` diagnoses each node")
            );
        }
        list.jobs
            .extend(page.jobs.into_iter().filter(|job| tenant.is_none_or(|it| job.tenant == it)));
        list.damaged.extend(page.damaged);
        (list.next, query.after, query.limit) = (page.next, page.next, KEPT_PAGE_JOBS_MAX);
        if let Some(last) = limit.and_then(|limit| list.jobs.get(limit as usize - 1)) {
            let last = last.id();
            return Ok(cut_after(list, last));
        }
        if list.next.is_none() {
            return Ok(list);
        }
    }
}

/// Leaves what follows a job to the next list. Jobs that share its id stay together.
fn cut_after(mut list: KeptPage, last: JobId) -> KeptPage {
    let before = list.jobs.len() + list.damaged.len();
    list.jobs.retain(|job| job.id() >= last);
    list.damaged.retain(|id| *id >= last);
    if list.jobs.len() + list.damaged.len() < before {
        list.next = Some(last);
    }
    list
}
