//! Names the files of a result `JOB-INDEX.EXT`, and finds results and uploads by their names.

use super::Comfy;
use crate::error::not_fetched;
use crate::messages::comfy as text;
use crate::{RequestContext, visible_job};
use atelier_artifacts::FetchError;
use atelier_state::{Digest, Job, JobId, State};
use atelier_workflow::{InputName, OutputFile, media};
use bytes::Bytes;
use tonic::{Code, Status};

/// A file that a client has named. An upload is checked only when it is read.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StoredFile {
    /// Of its content.
    pub digest: Digest,
    /// Its size, or the largest if this node does not know it.
    pub bytes: u64,
    upload: Option<InputName>,
}

/// Returns the name of a job's file. Of the worker's name it uses at most the extension.
pub(super) fn name(job: &Job, index: usize, file: &OutputFile) -> String {
    let stored = job.files().get(index).map_or(media::UNKNOWN, |it| &it.media_type);
    let extension = media::extension_of_name(&file.filename).filter(|_| stored == media::UNKNOWN);
    format!("{}-{index}.{}", job.id(), extension.as_deref().unwrap_or(media::extension(stored)))
}

impl Comfy {
    /// Finds a file by the name that the history or an upload gave it.
    ///
    /// # Errors
    /// NOT_FOUND alike if it does not exist and if it is another tenant's.
    pub async fn find_named_file(
        &self,
        context: &RequestContext,
        name: &str,
    ) -> Result<StoredFile, Status> {
        if let Some(upload) = InputName::parse(name) {
            let digest = upload.digest.parse().map_err(|_| not_found(name))?;
            let bytes = self.results.artifact_bytes(&upload.digest).await;
            return Ok(StoredFile { digest, bytes, upload: Some(upload) });
        }
        let (job, index) = parse(name).ok_or_else(|| not_found(name))?;
        let find = |state: &State| {
            let file = visible_job(state, &context.principal.identity, job)?.files().get(index)?;
            Some(StoredFile { digest: file.digest, bytes: file.bytes, upload: None })
        };
        if let Some(file) = find(&self.replica.state()) {
            return Ok(file);
        }
        find(&self.current_state(context).await?).ok_or_else(|| not_found(name))
    }

    /// Reads a file. The transport reserves the response budget.
    ///
    /// # Errors
    /// As [`Comfy::find_named_file`] and [`Results::read_artifact`](crate::services::Results::read_artifact).
    pub async fn read_named_file(
        &self,
        context: &RequestContext,
        file: &StoredFile,
    ) -> Result<Bytes, Status> {
        let Some(upload) = &file.upload else {
            let digest = file.digest.to_string();
            return self.patiently(context, || self.results.read_artifact(context, &digest)).await;
        };
        let content = self.artifacts.fetch(file.digest).await.map_err(|error| match error {
            FetchError::NotFound(_) => not_found(&upload.to_string()),
            error => not_fetched(error),
        })?;
        let proof = self.inputs.proof_of(context.tenant_of(""), content.clone()).await?;
        (proof == upload.proof).then_some(content).ok_or_else(|| not_found(&upload.to_string()))
    }
}

fn parse(name: &str) -> Option<(JobId, usize)> {
    let (job, rest) = name.split_once('-')?;
    Some((job.parse().ok()?, rest.split_once('.')?.0.parse().ok()?))
}

fn not_found(name: &str) -> Status {
    text::comfy_file_not_found(name).status(Code::NotFound)
}
