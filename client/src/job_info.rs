//! The job type that can grow. It wraps the wire message, so a new property needs only a method.

use std::ops::Deref;

use atelier_prompt::{embed, infotext, options};
use atelier_proto::client::v1 as wire;
use bytes::Bytes;

use crate::archive::{ArchiveState, JobDetails};
use crate::budget::Kind;
use crate::client::Client;
use crate::convert;
use crate::error::Error;
use crate::fleet::WaitingReason;
use crate::history::LeaseRecord;
use crate::service::{ATELIER, AtelierClient};
use crate::types::{Job, JobId, Phase, Warning};
use crate::webhooks::WebhookInfo;
use crate::workflow::WorkflowInfo;

/// Everything that the cluster reports about a job.
///
/// Its parameters may differ from those that were sent: the node interprets the prompt's syntax and
/// supplies defaults. It dereferences to its [`Job`], so `job.artifacts` and `job.node` work.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct JobInfo {
    wire: wire::Job,
    summary: Job,
    warnings: Vec<Warning>,
}

impl JobInfo {
    pub(crate) fn new(wire: wire::Job) -> Result<Self, Error> {
        let warning = |wire::Warning { code, field, message }| Warning { code, field, message };
        let warnings = wire.warnings.iter().cloned().map(warning).collect();
        Ok(Self { summary: convert::job(wire.clone())?, warnings, wire })
    }

    /// Returns its id.
    pub const fn id(&self) -> JobId {
        self.summary.job
    }

    /// Returns its phase.
    pub const fn phase(&self) -> Phase {
        self.summary.phase
    }

    /// Returns the properties that [`Job`] has, such as its parameters, attempts and artifacts.
    pub const fn summary(&self) -> &Job {
        &self.summary
    }

    /// Returns its [`Job`], and drops the rest.
    pub fn into_summary(self) -> Job {
        self.summary
    }

    /// Returns the seed of its first image; `None` for a workflow or a request to a served model.
    pub fn seed(&self) -> Option<u64> {
        self.parameters().map(|parameters| parameters.seed)
    }

    /// Lists its sampling, ControlNet and upscale options, as [`JobRequest::option`] takes them.
    /// A default sampler, schedule and noise are left out.
    ///
    /// [`JobRequest::option`]: crate::JobRequest::option
    pub fn options(&self) -> Vec<(&'static str, String)> {
        let values = self.parameters().into_iter().flat_map(options::values);
        values.map(|(name, value)| (name, options::text_of(&value))).collect()
    }

    /// Returns the digest of its control image, if it has one.
    pub fn control_image(&self) -> Option<&str> {
        Some(self.parameters()?.control.as_ref()?.image.as_str()).filter(|it| !it.is_empty())
    }

    /// Returns its warnings. The engine's are added when the job succeeds.
    pub fn warnings(&self) -> &[Warning] {
        &self.warnings
    }

    /// Returns why it cannot start; `None` if it only waits for its turn, or is not queued.
    ///
    /// A watch has no event for a change of this alone; [`Client::job_info`] reads the current one.
    pub fn waiting_reason(&self) -> Option<WaitingReason> {
        WaitingReason::of(&self.wire.waiting_reason)
    }

    /// Returns its last eight leases, oldest first; none while its first lease runs, or if that has
    /// ended the job.
    pub fn lease_history(&self) -> Vec<LeaseRecord> {
        self.wire.lease_history.iter().map(LeaseRecord::new).collect()
    }

    /// Returns the code of its failure, if that has one: `deadline_missed`.
    pub fn error_code(&self) -> Option<&str> {
        Some(self.wire.error_code.as_str()).filter(|code| !code.is_empty())
    }

    /// Returns whether its results are kept.
    pub fn archive(&self) -> ArchiveState {
        match self.wire.archive() {
            wire::ArchiveState::Unspecified => ArchiveState::NotKept,
            wire::ArchiveState::Pending => ArchiveState::Pending,
            wire::ArchiveState::Archived => ArchiveState::Archived,
        }
    }

    /// Returns the name of each artifact's object in the bucket, below `storage.url`.
    ///
    /// They are known once the job is archived and the node can read the bucket, and only to
    /// [`Client::job_info`] and the list of kept jobs.
    pub fn objects(&self) -> &[String] {
        &self.wire.objects
    }

    /// Returns its webhook. A watch ends before the delivery; [`Client::job_info`] shows it.
    pub fn webhook(&self) -> Option<WebhookInfo> {
        WebhookInfo::of(&self.wire)
    }

    /// Returns the endpoint of a request to a served model; `None` for an image job.
    pub fn path(&self) -> Option<&str> {
        Some(self.wire.path.as_str()).filter(|path| !path.is_empty())
    }

    /// Returns the pool that runs it.
    pub fn pool(&self) -> Option<&str> {
        Some(self.wire.pool.as_str()).filter(|pool| !pool.is_empty())
    }

    /// Returns its workflow, which it has instead of parameters.
    pub fn workflow(&self) -> Option<WorkflowInfo> {
        self.wire.workflow.clone().map(WorkflowInfo::new)
    }

    /// Returns the PNG of image `index` with the `parameters` text that it has over HTTP.
    ///
    /// The result no longer has the digest of its artifact. A workflow's files stay unchanged.
    pub fn with_metadata(&self, index: u32, png: impl Into<Bytes>) -> Vec<u8> {
        let png: Bytes = png.into();
        if self.wire.workflow.is_some() {
            return png.into();
        }
        embed::in_png(&png, &infotext::of_image(&self.wire, index, &png)).into()
    }

    fn parameters(&self) -> Option<&wire::TextToImage> {
        self.wire.parameters.as_ref().map(|wire::job::Parameters::TextToImage(image)| image)
    }
}

impl Deref for JobInfo {
    type Target = Job;

    fn deref(&self) -> &Job {
        &self.summary
    }
}

/// A page of jobs, newest first.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct JobInfoPage {
    /// At most as many as were asked for.
    pub jobs: Vec<JobInfo>,
    /// How many there are in the requested phases.
    pub total: u64,
    /// Where the next page begins; `None` after the last one.
    pub next: Option<String>,
}

impl JobInfoPage {
    pub(crate) fn new(reply: wire::ListJobsReply) -> Result<Self, Error> {
        let jobs = reply.jobs.into_iter().map(JobInfo::new).collect::<Result<_, _>>()?;
        let next = Some(reply.next).filter(|next| !next.is_empty());
        Ok(Self { jobs, total: reply.total, next })
    }
}

impl From<JobInfo> for JobDetails {
    fn from(info: JobInfo) -> Self {
        let (archive, path) = (info.archive(), info.path().map(str::to_owned));
        Self { job: info.summary, warnings: info.warnings, archive, path }
    }
}

impl Client {
    /// Reads one job, as the responding node sees it.
    ///
    /// # Errors
    /// [`Error::NotFound`] when that node knows no such job, [`Error::Unavailable`] and
    /// [`Error::Deadline`] when none responds.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn job_info(&self, job: JobId) -> Result<JobInfo, Error> {
        let request = wire::GetJobRequest { job_id: job.to_string() };
        JobInfo::new(self.call(Kind::Read, &ATELIER, AtelierClient::get_job, request).await?)
    }

    /// Lists the requests to a served model, newest first.
    ///
    /// An empty `model` lists the image jobs and those of all pools.
    /// No `phases` means all. A limit of 0 means 100; the maximum is 1000. `after` is the previous
    /// page's [`next`](JobInfoPage::next), and empty for the first page. New jobs do not shift the
    /// pages. A job that changes phase may be missed or returned twice.
    ///
    /// # Errors
    /// [`Error::Invalid`] if `after` is not from a page of these phases; [`Error::Unavailable`] and
    /// [`Error::Deadline`] when no node responds.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn job_infos(
        &self,
        model: &str,
        phases: &[Phase],
        limit: u32,
        after: &str,
    ) -> Result<JobInfoPage, Error> {
        let list = convert::list_request(phases, limit, after);
        self.list_page(wire::ListJobsRequest { served_model: model.to_owned(), ..list }).await
    }

    pub(crate) async fn list_page(
        &self,
        request: wire::ListJobsRequest,
    ) -> Result<JobInfoPage, Error> {
        JobInfoPage::new(self.call(Kind::Read, &ATELIER, AtelierClient::list_jobs, request).await?)
    }
}
