//! Stores uploads under their names, and finds them and results by those.

use super::Comfy;
use crate::error::not_fetched;
use crate::messages::comfy as text;
use crate::pools::file_path::FilePath;
use crate::pools::names::named;
use crate::results::ResultFile;
use crate::{RequestContext, visible_job};
use atelier_artifacts::FetchError;
use atelier_state::{Digest, JobId, State};
use atelier_workflow::InputName;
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
    source: Source,
}

#[derive(Clone, Debug)]
enum Source {
    Upload(InputName),
    Result(ResultFile),
}

impl StoredFile {
    /// Returns it as a file of a result; `None` for an upload, whose name may get other contents.
    pub fn as_result(&self) -> Option<&ResultFile> {
        match &self.source {
            Source::Result(file) => Some(file),
            Source::Upload(_) => None,
        }
    }
}

impl Comfy {
    /// Stores a file for the prompts of the caller's tenant. Returns its path, whose name gets a
    /// number if it may not `overwrite` another file.
    ///
    /// # Errors
    /// As [`Inputs::put_input`](crate::services::Inputs::put_input).
    pub async fn upload_file(
        &self,
        context: &RequestContext,
        path: FilePath,
        overwrite: bool,
        content: Bytes,
    ) -> Result<FilePath, Status> {
        self.pools.put_named_input(context, path, overwrite, content).await
    }

    /// Lists the tenant's uploads in the folder `input` itself, as this node knows them.
    pub fn uploaded_names(&self, context: &RequestContext) -> Vec<String> {
        let state = self.replica.state();
        let files = state.file_names(context.tenant_of("")).into_iter().flatten();
        let stored = files.filter(|(_, file)| file.bytes > 0);
        let names = stored.filter_map(|(name, _)| name.strip_prefix("input/"));
        names.filter(|name| !name.contains('/')).map(str::to_owned).collect()
    }

    /// Finds a file by the path that the history or an upload gave it. A result's name is enough.
    ///
    /// # Errors
    /// NOT_FOUND alike if it does not exist and if it is another tenant's.
    pub async fn find_file(
        &self,
        context: &RequestContext,
        path: &FilePath,
    ) -> Result<StoredFile, Status> {
        // Results never change, so only their absence needs the leader.
        let mut source = InputName::parse(&path.name).map(Source::Upload);
        if source.is_none() && path.kind != "input" {
            source = self.find_result(context, &self.replica.state(), &path.name).await?;
        }
        if source.is_none() {
            let state = self.current_state(context).await?;
            let upload = |path: &FilePath| {
                InputName::parse(&named(&state, context.tenant_of(""), path)?.input)
                    .map(Source::Upload)
            };
            source = match upload(path) {
                Some(upload) => Some(upload),
                None => self.find_result(context, &state, &path.name).await?,
            };
            // Release 0.3 found an upload without its type.
            source = source.or_else(|| upload(&FilePath { kind: "input", ..path.clone() }));
        }

        let source = source.ok_or_else(|| not_found(&path.name))?;
        let (digest, bytes) = match &source {
            Source::Upload(it) => (&it.digest, self.results.artifact_bytes(&it.digest).await),
            Source::Result(it) => (&it.digest, it.bytes),
        };
        Ok(StoredFile { digest: digest.parse().map_err(|_| not_found(&path.name))?, bytes, source })
    }

    async fn find_result(
        &self,
        context: &RequestContext,
        state: &State,
        name: &str,
    ) -> Result<Option<Source>, Status> {
        let identity = &context.principal.identity;
        let released =
            parse_released(name).and_then(|(id, at)| Some((visible_job(state, identity, id)?, at)));
        let find = || async {
            match released.filter(|(job, _)| job.manifest().is_some()) {
                Some((job, at)) => {
                    Ok(ResultFile::of_job(job, &*self.results.manifest_of(job).await?, at))
                }
                None => self.pools.result_named(state, context.tenant_of(""), name).await,
            }
        };
        Ok(self.patiently(context, find).await?.map(Source::Result))
    }

    /// Reads a file. The transport reserves the response budget.
    ///
    /// # Errors
    /// As [`Comfy::find_file`] and [`Results::read_whole`](crate::services::Results::read_whole).
    pub async fn read_named_file(
        &self,
        context: &RequestContext,
        file: &StoredFile,
    ) -> Result<Bytes, Status> {
        let upload = match &file.source {
            Source::Upload(upload) => upload,
            Source::Result(it) => {
                return self.patiently(context, || self.results.read_whole(context, it)).await;
            }
        };
        let fetch = || async {
            let fetched = self.results.fetch_upload(context, context.tenant_of(""), file.digest);
            fetched.await?.map_err(|error| match error {
                FetchError::NotFound(_) => not_found(&upload.to_string()),
                error => not_fetched(error),
            })
        };
        let content = self.patiently(context, fetch).await?;
        let proof = self.inputs.proof_of(context.tenant_of(""), content.clone()).await?;
        (proof == upload.proof).then_some(content).ok_or_else(|| not_found(&upload.to_string()))
    }
}

/// Parses `JOB-INDEX.EXT`, as release 0.3 named results.
fn parse_released(name: &str) -> Option<(JobId, usize)> {
    let (job, rest) = name.split_once('-')?;
    Some((job.parse().ok()?, rest.split_once('.')?.0.parse().ok()?))
}

fn not_found(name: &str) -> Status {
    text::comfy_file_not_found(name).status(Code::NotFound)
}
