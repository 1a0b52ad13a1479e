//! Submits a job, waits for its end and fetches what was drawn.

use crate::client::Client;
use crate::error::{Error, GenerateError};
use crate::job_info::JobInfo;
use crate::request::JobRequest;
use crate::types::{Artifact, Event, Job, JobId, Phase};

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
    /// submit → watch → fetch. May be called again with the same request after any error or
    /// when dropped: it is one job, and a finished one is only fetched.
    ///
    /// # Errors
    /// - [`GenerateError::Submit`]: as [`Client::submit_request`].
    /// - [`GenerateError::Watch`], [`GenerateError::Fetch`]: the job is accepted; call again.
    /// - [`GenerateError::Failed`], [`GenerateError::Cancelled`]: it ended without an image.
    ///
    /// # Cancel safety
    /// When dropped the job continues in the cluster; call again, or cancel the job.
    pub async fn run(
        &self,
        request: &JobRequest,
        on_event: impl FnMut(&JobInfo, &Event),
    ) -> Result<(JobInfo, Vec<Image>), GenerateError> {
        let accepted = self.submit_request(request).await.map_err(GenerateError::Submit)?;
        let job = self.follow(accepted.job, on_event).await?;
        let images = self.fetch(&job).await?;
        Ok((job, images))
    }

    /// Waits for an accepted job to end, and reports each change.
    ///
    /// # Errors
    /// As [`Client::run`], without those of submit and fetch.
    ///
    /// # Cancel safety
    /// Changes nothing.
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
