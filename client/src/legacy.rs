//! What only programs written against a release use. Each call is an adapter for the current one.

#![expect(clippy::disallowed_methods, reason = "adapters call each other")]

use crate::{
    Accepted, Artifact, BatchOutcome, Client, Error, Event, GenerateError, Image, Job, JobDetails,
    JobId, JobInfo, JobInfoPage, JobRequest, Lora, Phase, TextToImage, Warning,
};

/// One job to submit. The same value may be submitted any number of times: it stays one job.
#[derive(Clone, Debug, PartialEq)]
#[doc(hidden)]
pub struct Submission {
    /// The job's id. Create it once, and reuse it for every retry.
    pub job: JobId,
    /// The tenant that owns the job; empty for "default".
    pub tenant: String,
    /// The deduplication key: a later submission with it returns the first job. Empty for none.
    pub idempotency_key: String,
    /// 0 to 9, higher goes first; `None` for the cluster's default.
    pub priority: Option<u8>,
    /// W3C trace context that the job continues; empty for none.
    pub traceparent: String,
    /// Seconds from acceptance after which the job is failed, whatever it is doing; `None` for
    /// the cluster's setting.
    pub deadline_s: Option<u32>,
    /// Seconds that one attempt may take; `None` for the cluster's setting.
    pub max_runtime_s: Option<u32>,
    /// What to generate.
    pub parameters: TextToImage,
}

impl Submission {
    /// A job under a new id, with default tenant and priority.
    pub fn new(parameters: TextToImage) -> Self {
        Self {
            job: JobId::generate(),
            tenant: String::new(),
            idempotency_key: String::new(),
            priority: None,
            traceparent: String::new(),
            deadline_s: None,
            max_runtime_s: None,
            parameters,
        }
    }
}

impl From<&Submission> for JobRequest {
    fn from(submission: &Submission) -> Self {
        let image = &submission.parameters;
        let mut request = Self::with_id(submission.job, image.prompt.clone())
            .width(image.width)
            .height(image.height)
            .steps(image.steps)
            .seed(image.seed)
            .images(image.images)
            .tenant(&submission.tenant)
            .idempotency_key(&submission.idempotency_key)
            .priority(submission.priority)
            .trace(&submission.traceparent, "")
            .deadline_s(submission.deadline_s)
            .max_runtime_s(submission.max_runtime_s);
        if let Some(guidance) = &image.guidance {
            request = request.guidance(guidance.scale).negative_prompt(&guidance.negative_prompt);
        }
        if let Some(source) = image.source.clone() {
            // A request takes only the digest of an artifact.
            let artifact = |digest| Artifact { digest, bytes: 0, media_type: String::new() };
            request = request.input_image(&artifact(source.image));
            request = request.mask(&artifact(source.mask.unwrap_or_default()));
            request = source.strength.into_iter().fold(request, Self::strength);
        }
        let add = |request: Self, Lora { name, weight }: &Lora| request.lora(name, *weight);
        image.loras.iter().fold(request, add)
    }
}

/// A job that succeeded, with its images.
#[derive(Clone, Debug, PartialEq)]
#[doc(hidden)]
pub struct Generated {
    /// How it was accepted.
    pub accepted: Accepted,
    /// The finished job; [`Job::node`] ran it.
    pub job: Job,
    /// One for each artifact, in order.
    pub images: Vec<Image>,
}

/// A page of jobs, newest first.
#[derive(Clone, Debug, PartialEq)]
#[doc(hidden)]
pub struct JobPage {
    /// At most as many as were asked for.
    pub jobs: Vec<Job>,
    /// How many there are in the requested phases.
    pub total: u64,
    /// Where the next page begins, for [`Client::jobs_after`]; `None` after the last page.
    pub next: Option<String>,
}

impl Client {
    /// Superseded by [`Client::submit_request`].
    #[doc(hidden)]
    pub async fn submit(&self, submission: &Submission) -> Result<Accepted, Error> {
        self.submit_request(&submission.into()).await
    }

    /// Superseded by [`Client::submit_requests`].
    #[doc(hidden)]
    pub async fn submit_batch(
        &self,
        submissions: &[Submission],
    ) -> Result<Vec<BatchOutcome>, Error> {
        self.submit_batch_keeping(submissions, |_| self.keeps).await
    }

    /// Superseded by [`Client::submit_requests`].
    #[doc(hidden)]
    pub async fn submit_batch_keeping(
        &self,
        submissions: &[Submission],
        keeps: impl Fn(usize) -> bool,
    ) -> Result<Vec<BatchOutcome>, Error> {
        let request = |(at, submission)| JobRequest::from(submission).keep(keeps(at));
        let requests: Vec<_> = submissions.iter().enumerate().map(request).collect();
        self.with_keep(false).submit_requests(&requests).await
    }

    /// Superseded by [`Client::run`].
    #[doc(hidden)]
    pub async fn generate(
        &self,
        submission: &Submission,
        mut on_event: impl FnMut(&Event),
    ) -> Result<Generated, GenerateError> {
        let accepted = self.submit(submission).await.map_err(GenerateError::Submit)?;
        let job = self.finish(accepted.job, &mut on_event).await?;
        let images = self.fetch(&job).await?;
        Ok(Generated { accepted, job, images })
    }

    /// Superseded by [`Client::follow`].
    #[doc(hidden)]
    pub async fn finish(
        &self,
        job: JobId,
        on_event: impl FnMut(&Event),
    ) -> Result<Job, GenerateError> {
        Ok(self.finish_with_warnings(job, on_event).await?.0)
    }

    /// Superseded by [`Client::follow`].
    #[doc(hidden)]
    pub async fn finish_with_warnings(
        &self,
        job: JobId,
        mut on_event: impl FnMut(&Event),
    ) -> Result<(Job, Vec<Warning>), GenerateError> {
        let JobDetails { job, warnings, .. } =
            self.follow(job, |_, event| on_event(event)).await?.into();
        Ok((job, warnings))
    }

    /// Superseded by [`Client::wait_info`].
    #[doc(hidden)]
    pub async fn wait(&self, accepted: &Accepted) -> Result<Job, Error> {
        self.wait_info(accepted).await.map(JobInfo::into_summary)
    }

    /// Superseded by [`Client::job_info`].
    #[doc(hidden)]
    pub async fn job(&self, job: JobId) -> Result<Job, Error> {
        self.job_info(job).await.map(JobInfo::into_summary)
    }

    /// Superseded by [`Client::job_info`].
    #[doc(hidden)]
    pub async fn job_with_warnings(&self, job: JobId) -> Result<(Job, Vec<Warning>), Error> {
        self.job_details(job).await.map(|details| (details.job, details.warnings))
    }

    /// Superseded by [`Client::job_info`].
    #[doc(hidden)]
    pub async fn job_details(&self, job: JobId) -> Result<JobDetails, Error> {
        self.job_info(job).await.map(JobDetails::from)
    }

    /// Superseded by [`Client::job_infos`].
    #[doc(hidden)]
    pub async fn jobs(&self, phases: &[Phase], limit: u32) -> Result<JobPage, Error> {
        self.jobs_after(phases, limit, "").await
    }

    /// Superseded by [`Client::job_infos`].
    #[doc(hidden)]
    pub async fn jobs_after(
        &self,
        phases: &[Phase],
        limit: u32,
        after: &str,
    ) -> Result<JobPage, Error> {
        self.served_jobs("", phases, limit, after).await
    }

    /// Superseded by [`Client::job_infos`].
    #[doc(hidden)]
    pub async fn served_jobs(
        &self,
        model: &str,
        phases: &[Phase],
        limit: u32,
        after: &str,
    ) -> Result<JobPage, Error> {
        let JobInfoPage { jobs, total, next } = self.job_infos(model, phases, limit, after).await?;
        let jobs = jobs.into_iter().map(JobInfo::into_summary).collect();
        Ok(JobPage { jobs, total, next })
    }
}
