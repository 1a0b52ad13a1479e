//! Submits ComfyUI workflows to pools, with their input files.

mod file_name;
mod outputs;
mod places;
mod png;
mod request;

use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::pools_client::PoolsClient;
use atelier_proto::line::Line;
use bytes::Bytes;
use futures_util::stream;
use tonic::Request;

use crate::artifact::CHUNK_BYTES;
use crate::budget::Kind;
use crate::client::Client;
use crate::convert;
use crate::error::{Error, GenerateError};
use crate::job_info::JobInfo;
use crate::pools::POOLS;
use crate::types::{Accepted, Event, Stage};

pub use outputs::{FileReader, WorkflowFile, WorkflowInfo, WorkflowOutputs, WorkflowText};
pub use request::WorkflowRequest;

/// How often one submission uploads its inputs. Then NOT_FOUND is its outcome.
const ROUNDS_MAX: u32 = 4;

impl Stage {
    /// Returns the id of the workflow's node that runs; `None` for a stage of an image job.
    pub fn workflow_node(&self) -> Option<&str> {
        self.word().strip_prefix("node:")
    }
}

impl Client {
    /// Submits a workflow, reports each change, and returns what it has produced.
    ///
    /// [`Client::artifact`] downloads each file. Errors, repeats and cancel safety are those of
    /// [`Client::run`].
    ///
    /// ```no_run
    /// # use std::error::Error;
    /// # async fn example(client: atelier_client::Client) -> Result<(), Box<dyn Error>> {
    /// let request = atelier_client::WorkflowRequest::parse(&std::fs::read("portrait.json")?)?
    ///     .pool("studio")
    ///     .set("3.seed", 7)?
    ///     .input("photo.png", "me.jpg", std::fs::read("me.jpg")?)?;
    /// let (_job, outputs) = client.run_workflow(&request, |_, _| ()).await?;
    /// for file in &outputs.files {
    ///     std::fs::write(&file.name, client.artifact(&file.artifact).await?)?;
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn run_workflow(
        &self,
        request: &WorkflowRequest,
        on_event: impl FnMut(&JobInfo, &Event),
    ) -> Result<(JobInfo, WorkflowOutputs), GenerateError> {
        let accepted = self.submit_workflow(request).await.map_err(GenerateError::Submit)?;
        let job = self.follow(accepted.job, on_event).await?;
        let outputs = self.workflow_outputs(&job).await;
        let outputs = outputs.map_err(|source| GenerateError::Fetch { job: job.id(), source })?;
        Ok((job, outputs))
    }

    /// Uploads a workflow's inputs, submits it, and returns when the cluster holds it in its log.
    ///
    /// Retries with the same id, so the job is accepted at most once. Inputs that have expired
    /// meanwhile are uploaded again.
    ///
    /// # Errors
    /// - [`Error::NotFound`]: there is no such pool.
    /// - [`Error::denial`]: the pool does not admit the tenant.
    /// - [`Error::Invalid`]: no worker of the pool has one of the node classes.
    /// - [`Error::Conflict`]: the cluster is below [`POOLS_LEVEL`](crate::POOLS_LEVEL).
    /// - Otherwise as [`Client::put_input`] and [`Client::submit_request`].
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: submit the same value again.
    pub async fn submit_workflow(&self, request: &WorkflowRequest) -> Result<Accepted, Error> {
        self.check_webhook_level(&request.job).await?;
        let mut round = 1;
        loop {
            let mut names = Vec::new();
            for input in &request.inputs {
                let (tenant, content) = (&request.job.tenant, input.content.clone());
                names.push(self.put_input(tenant, &input.file_name, content).await?);
            }
            let outcome = self.send_workflow(request, &names).await;
            let may_have_expired = matches!(outcome, Err(Error::NotFound { .. }))
                && !names.is_empty()
                && round < ROUNDS_MAX;
            // An unknown pool has the same code.
            if !may_have_expired || self.lacks_pool(&request.pool).await {
                return outcome;
            }
            round += 1;
        }
    }

    /// Stores a file of at most 64 MiB unchanged, and returns the name by which a graph loads it.
    ///
    /// Only the extension of `file_name` is used. `tenant` is that of the workflows, or empty for
    /// the caller's. The file expires ten minutes after its last use; [`WorkflowRequest::input`]
    /// has no such limit.
    ///
    /// # Errors
    /// - [`Error::Invalid`]: the file is empty or too large.
    /// - [`Error::Unavailable`] and [`Error::UnknownChange`]: send it again; it is stored once.
    ///
    /// # Cancel safety
    /// When dropped it may be kept for ten minutes.
    pub async fn put_input(
        &self,
        tenant: &str,
        file_name: &str,
        content: impl Into<Bytes>,
    ) -> Result<String, Error> {
        let mut rest: Bytes = content.into();
        let bytes = rest.len();
        let data = rest.split_to(rest.len().min(CHUNK_BYTES));
        let first = wire::InputChunk { data, file_name: file_name.into(), tenant: tenant.into() };
        let mut chunks = vec![first];
        while !rest.is_empty() {
            let data = rest.split_to(rest.len().min(CHUNK_BYTES));
            chunks.push(wire::InputChunk { data, ..Default::default() });
        }
        let send = async |rpc: &mut PoolsClient<Line>, request: Request<Vec<_>>| {
            rpc.put_input(request.map(stream::iter)).await
        };
        let kind = Kind::Repeatable("upload the input");
        Ok(self.send_file(kind, &POOLS, send, (chunks, bytes)).await?.name)
    }

    async fn send_workflow(
        &self,
        request: &WorkflowRequest,
        input_names: &[String],
    ) -> Result<Accepted, Error> {
        let message = request.to_wire(input_names, self.keeps);
        let traceparent = request.job.traceparent.as_str();
        let send = async |rpc: &mut PoolsClient<Line>, request| {
            rpc.submit_workflow(convert::with_traceparent(request, traceparent)).await
        };
        let kind = Kind::Submit(request.get_job_id());

        // A graph may contain images, and then takes as long to send as a file.
        let reply = match message.workflow.len() {
            ..=CHUNK_BYTES => self.call(kind, &POOLS, send, message).await?,
            bytes => self.send_file(kind, &POOLS, send, (message, bytes)).await?,
        };
        convert::accepted(&reply)
    }

    /// Returns whether the cluster confirms that it has no such ComfyUI pool, or none at all.
    async fn lacks_pool(&self, name: &str) -> bool {
        let Ok(pools) = self.list_pools().await else { return false };
        !pools.iter().any(|it| it.protocol == "comfyui" && (name.is_empty() || it.name == name))
    }
}
