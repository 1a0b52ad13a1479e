//! Submits a job, waits for its end and fetches what was drawn.

use crate::archive::JobDetails;
use crate::client::Client;
use crate::error::{Error, GenerateError};
use crate::job_info::JobInfo;
use crate::request::JobRequest;
use crate::types::{Accepted, Artifact, Event, Job, JobId, Phase, Submission, Warning};

/// A job that succeeded, with its images.
#[derive(Clone, Debug, PartialEq)]
pub struct Generated {
    /// How it was accepted.
    pub accepted: Accepted,
    /// The finished job; [`Job::node`] ran it.
    pub job: Job,
    /// One for each artifact, in order.
    pub images: Vec<Image>,
}

/// An image whose bytes match its digest.
#[derive(Clone, Debug, PartialEq)]
pub struct Image {
    /// Its digest, length and media type.
    pub artifact: Artifact,
    /// The encoded image.
    pub bytes: Vec<u8>,
}

impl Client {
    /// Submits a job, reports each change, and returns its images.
    ///
    /// submit → watch → fetch. May be called again with the same submission after any error or
    /// when dropped: it is one job, and a finished one is only fetched.
    ///
    /// # Errors
    /// - [`GenerateError::Submit`]: as [`Client::submit`].
    /// - [`GenerateError::Watch`], [`GenerateError::Fetch`]: the job is accepted; call again.
    /// - [`GenerateError::Failed`], [`GenerateError::Cancelled`]: it ended without an image.
    ///
    /// # Cancel safety
    /// When dropped the job continues in the cluster; call again, or cancel the job.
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

    /// As [`Client::generate`], with its errors and cancel safety, for a [`JobRequest`].
    pub async fn run(
        &self,
        request: &JobRequest,
        on_event: impl FnMut(&JobInfo, &Event),
    ) -> Result<(JobInfo, Vec<Image>), GenerateError> {
        let accepted = self.submit_request(request).await.map_err(GenerateError::Submit)?;
        let job = self.follow(accepted.job, on_event).await?;
        let images = self.fetch(job.summary()).await?;
        Ok((job, images))
    }

    /// Waits for an accepted job to end, and reports each change.
    ///
    /// # Errors
    /// As [`Client::generate`], without those of submit and fetch.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn finish(
        &self,
        job: JobId,
        on_event: impl FnMut(&Event),
    ) -> Result<Job, GenerateError> {
        Ok(self.finish_with_warnings(job, on_event).await?.0)
    }

    /// Like [`Client::finish`], and also returns the job's warnings.
    ///
    /// # Errors
    /// As [`Client::finish`].
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn finish_with_warnings(
        &self,
        job: JobId,
        mut on_event: impl FnMut(&Event),
    ) -> Result<(Job, Vec<Warning>), GenerateError> {
        let JobDetails { job, warnings, .. } =
            self.follow(job, |_, event| on_event(event)).await?.into();
        Ok((job, warnings))
    }

    /// As [`Client::finish`], with its errors and cancel safety, and reports the job as a
    /// [`JobInfo`].
    pub async fn follow(
        &self,
        job: JobId,
        mut on_event: impl FnMut(&JobInfo, &Event),
    ) -> Result<JobInfo, GenerateError> {
        let mut watch = self.watch(job).known();
        while let Some(event) = watch.next().await {
            let event = event.map_err(|source| GenerateError::Watch { job, source })?;
            let info = watch.job().expect("an event has a job");
            on_event(info, &event);
            match event.job.phase {
                Phase::Queued | Phase::Leased => {}
                Phase::Succeeded => return Ok(info.clone()),
                Phase::Failed => return Err(GenerateError::Failed(Box::new(event.job))),
                Phase::Cancelled => return Err(GenerateError::Cancelled(Box::new(event.job))),
            }
        }
        let what = "expected a terminal event, got the end of the watch".to_owned();
        Err(GenerateError::Watch { job, source: Error::Malformed { what } })
    }

    /// Fetches all images of a job that succeeded.
    ///
    /// # Errors
    /// [`GenerateError::Fetch`], as [`Client::artifact`].
    ///
    /// # Cancel safety
    /// Changes nothing; received bytes are discarded.
    pub async fn fetch(&self, job: &Job) -> Result<Vec<Image>, GenerateError> {
        let mut images = Vec::with_capacity(job.artifacts.len());
        for artifact in &job.artifacts {
            let bytes = self
                .artifact(artifact)
                .await
                .map_err(|source| GenerateError::Fetch { job: job.job, source })?;
            images.push(Image { artifact: artifact.clone(), bytes });
        }
        Ok(images)
    }
}
