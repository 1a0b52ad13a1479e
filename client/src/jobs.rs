//! Searches jobs, lists kept results, and deletes the caller's own jobs.

use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::jobs_client::JobsClient;
use atelier_proto::line::Line;

use crate::budget::Kind;
use crate::client::Client;
use crate::convert;
use crate::error::Error;
use crate::job_info::{JobInfo, JobInfoPage};
use crate::service::{MESSAGE_BYTES_MAX, Service, TooOld};
use crate::types::{JobId, Phase};

/// The maximum number of jobs in one call of [`Client::delete_jobs`].
pub const DELETE_JOBS_MAX: usize = 1_000;
/// The maximum of [`KeptQuery::limit`].
pub const KEPT_PAGE_JOBS_MAX: u32 = 100;

pub(crate) const JOBS: Service<JobsClient<Line>> =
    Service::new(|line| JobsClient::new(line).max_decoding_message_size(MESSAGE_BYTES_MAX));

/// The conditions of [`Client::find_jobs`]. The default selects every image job that the caller sees.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobQuery {
    /// Only jobs in these phases; empty: in any.
    pub phases: Vec<Phase>,
    /// Only this tenant's jobs.
    pub tenant: Option<String>,
    /// Only this pool's jobs.
    pub pool: Option<String>,
    /// The requests to this served model, instead of image jobs.
    pub served_model: Option<String>,
    /// Only jobs whose prompt contains this text, in any case.
    pub search: Option<String>,
}

/// Selects a page of [`Client::kept_jobs`]. The default is the first page of all kept jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeptQuery {
    /// How many jobs the node reads for the page: 0 for 50, at most [`KEPT_PAGE_JOBS_MAX`].
    pub limit: u32,
    /// Lists only jobs with a lower id, such as [`KeptPage::next`].
    pub after: Option<JobId>,
    /// Lists only jobs that have been purged, and are thus only in object storage.
    pub purged: bool,
    /// Leaves out the jobs whose prompt does not contain this text, in any case.
    pub search: Option<String>,
}

/// A page of kept jobs. One that is not the last may be short or empty.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct KeptPage {
    /// By descending id. Two jobs of different tenants may have the same id.
    pub jobs: Vec<JobInfo>,
    /// The jobs of this page whose record in object storage cannot be read.
    pub damaged: Vec<JobId>,
    /// For [`KeptQuery::after`]; `None` after the last page.
    pub next: Option<JobId>,
}

/// What became of each job in a request to delete them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeletedJobs {
    /// Deleted with their images.
    pub deleted: Vec<JobId>,
    /// Not deleted, because they are kept, or were released only after their success.
    pub kept: Vec<JobId>,
    /// Not deleted, because they are queued or running.
    pub unfinished: Vec<JobId>,
    /// Unknown, deleted before, another tenant's, or kept and only in object storage.
    pub missing: Vec<JobId>,
}

impl Client {
    /// As [`Client::job_infos`], for the image jobs whose prompt contains `text`, in any case.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the node is too old to search; otherwise as [`Client::job_infos`].
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn search_jobs(
        &self,
        text: &str,
        phases: &[Phase],
        limit: u32,
        after: &str,
    ) -> Result<JobInfoPage, Error> {
        let list = Some(convert::list_request(phases, limit, after));
        let request = wire::SearchJobsRequest { list, search: text.into(), tenant: String::new() };
        self.search(request).await
    }

    /// Lists a page of the jobs that meet every condition of a query, newest first.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the node is too old for a condition; otherwise as [`Client::job_infos`].
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn find_jobs(
        &self,
        query: &JobQuery,
        limit: u32,
        after: &str,
    ) -> Result<JobInfoPage, Error> {
        let JobQuery { phases, tenant, pool, served_model, search } = query.clone();
        let list = wire::ListJobsRequest {
            pool: pool.unwrap_or_default(),
            served_model: served_model.unwrap_or_default(),
            ..convert::list_request(&phases, limit, after)
        };
        let page = match (search.unwrap_or_default(), tenant.unwrap_or_default()) {
            (search, tenant) if search.is_empty() && tenant.is_empty() => {
                self.list_page(list).await?
            }
            (search, tenant) => {
                self.search(wire::SearchJobsRequest { list: Some(list), search, tenant }).await?
            }
        };
        // An older node ignores these two conditions.
        let meets = |wanted: &Option<String>, found: Option<&str>| {
            wanted.as_deref().is_none_or(|wanted| wanted.is_empty() || found == Some(wanted))
        };
        if !page.jobs.iter().all(|job| meets(&query.pool, job.pool())) {
            return Err(crate::pools::NO_POOLS.into());
        }
        let is_filtered = |job: &JobInfo| meets(&query.tenant, Some(&job.tenant));
        page.jobs.iter().all(is_filtered).then_some(page).ok_or_else(|| Error::Conflict {
            message: "this node is too old to list the jobs of one tenant; upgrade every node"
                .to_owned(),
            leader: None,
        })
    }

    async fn search(&self, request: wire::SearchJobsRequest) -> Result<JobInfoPage, Error> {
        let service = JOBS.if_missing(TooOld::HttpOnly("search jobs"));
        JobInfoPage::new(self.call(Kind::Read, &service, JobsClient::search_jobs, request).await?)
    }

    /// Lists a page of the kept jobs that have succeeded, including those that have been purged.
    ///
    /// # Errors
    /// - [`Error::Invalid`]: the limit is too high.
    /// - [`Error::Conflict`]: the node is too old; upgrade it.
    /// - [`Error::Unavailable`] and [`Error::Deadline`]: no node responds, or object storage does
    ///   not.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn kept_jobs(&self, query: &KeptQuery) -> Result<KeptPage, Error> {
        let request = wire::ListKeptJobsRequest {
            limit: query.limit,
            after: query.after.map(|id| id.to_string()).unwrap_or_default(),
            purged: query.purged,
            search: query.search.clone().unwrap_or_default(),
        };
        let service = JOBS.if_missing(TooOld::HttpOnly("list kept jobs"));
        let reply = self.call(Kind::Read, &service, JobsClient::list_kept_jobs, request).await?;
        Ok(KeptPage {
            jobs: reply.jobs.into_iter().map(JobInfo::new).collect::<Result<_, _>>()?,
            damaged: ids(&reply.damaged)?,
            next: (!reply.next.is_empty()).then(|| convert::job_id(&reply.next)).transpose()?,
        })
    }

    /// Deletes up to [`DELETE_JOBS_MAX`] finished jobs that are not kept, with their images.
    ///
    /// An API key with a tenant may delete that tenant's jobs; anything else needs the role `admin`.
    /// If a response is lost and the request is resent, its jobs are reported as missing.
    ///
    /// # Errors
    /// - [`Error::Invalid`]: too many jobs; nothing was deleted.
    /// - [`Error::Conflict`]: the node is too old; upgrade it.
    /// - [`Error::UnknownChange`]: they may have been deleted; delete them again.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: delete them again.
    pub async fn delete_jobs(&self, jobs: &[JobId]) -> Result<DeletedJobs, Error> {
        if jobs.is_empty() {
            return Ok(DeletedJobs::default());
        }
        let job_ids = jobs.iter().map(JobId::to_string).collect();
        let service = JOBS.if_missing(TooOld::HttpOnly("delete jobs"));
        let request = wire::DeleteJobsRequest { job_ids };
        let kind = Kind::Repeatable("delete jobs");
        let reply = self.call(kind, &service, JobsClient::delete_jobs, request).await?;
        Ok(DeletedJobs {
            deleted: ids(&reply.deleted)?,
            kept: ids(&reply.kept)?,
            unfinished: ids(&reply.unfinished)?,
            missing: ids(&reply.missing)?,
        })
    }
}

fn ids(texts: &[String]) -> Result<Vec<JobId>, Error> {
    texts.iter().map(|text| convert::job_id(text)).collect()
}
