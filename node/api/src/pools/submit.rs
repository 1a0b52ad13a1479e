//! Accepts a workflow.
//!
//! Whatever can refuse a job is checked before its request is stored. A retry is answered from the
//! state and never proposed: if its first job were purged meanwhile, it would be accepted as a new
//! job whose inputs nobody has checked.

use super::binding::{Binding, first_workflow};
use super::{Pools, admitting_pool, default_pool};
use crate::admission::Admitted;
use crate::convert::{self, NewJob};
use crate::error::{refused, unavailable};
use crate::input_images::Uploader;
use crate::messages::{pools as text, warnings};
use crate::resolver::request::unknown_field_warnings;
use crate::{CATCH_UP_MAX, RequestContext, warning};
use atelier_ports::view::View;
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::lists::PhaseKind;
use atelier_state::{Digest, LogIndex, Refusal, Reply, State, Submit, features};
use atelier_workflow::{INPUT_FILES_MAX, InputName, Request, WorkflowError};
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeSet;
use tonic::{Code, Status};

/// The class that sends its images over the WebSocket, which a worker of release 0.3 loses.
const SOCKET_OUTPUT_CLASS: &str = "SaveImageWebsocket";

/// A workflow in the form in which it is checked and stored.
struct Workflow {
    stored: Bytes,
    parameters: Bytes,
    inputs: BTreeSet<InputName>,
    /// The id and the class of each node.
    classes: Vec<(String, String)>,
}

enum Prepared {
    /// Its files are stored, and it is admitted.
    New(Box<Admitted>),
    /// It repeats the job of this reply, as of this index.
    Repeat(LogIndex, Reply),
}

impl Pools {
    /// Parses a graph, or the body of ComfyUI's `POST /prompt`, on a blocking thread.
    ///
    /// # Errors
    /// INVALID_ARGUMENT if it is neither, or exceeds a limit; UNAVAILABLE if the node is too busy.
    pub async fn read_workflow(
        &self,
        context: &RequestContext,
        json: Bytes,
    ) -> Result<Request, Status> {
        context.run(self.requests.beside(move || Ok(Request::parse(&json)))).await?.map_err(invalid)
    }

    /// As [`Pools::submit_workflow`], for a workflow that is still JSON.
    pub async fn submit_workflow_json(
        &self,
        context: &RequestContext,
        job: wire::SubmitRequest,
        pool: &str,
        json: Bytes,
    ) -> Result<wire::SubmitReply, Status> {
        let read = self.read_workflow(context, json).await;
        let mut request = read.inspect_err(|status| self.admission.count(Err(status)))?;
        // Only ComfyUI's own routes take a job's id from there.
        request.unknown_fields.extend(request.prompt_id.take().map(|_| "prompt_id".to_owned()));
        self.submit_workflow(context, job, pool, request).await
    }

    /// Accepts a workflow for a pool, or for the default one if `pool` is empty. A retry of an
    /// accepted job gets that job, whatever has changed since.
    ///
    /// # Errors
    /// As [`Pools::comfy_pool`], and as any submission. INVALID_ARGUMENT for a node class that
    /// the pool cannot run, and NOT_FOUND for an input that has expired or is another tenant's.
    pub async fn submit_workflow(
        &self,
        context: &RequestContext,
        job: wire::SubmitRequest,
        pool: &str,
        request: Request,
    ) -> Result<wire::SubmitReply, Status> {
        // Boxed, because each caller that nests this large future multiplies it on the stack.
        let accept = Box::pin(self.accept_workflow(context, job, pool, request));
        let result = self.requests.measured(context, rpc::SUBMIT_WORKFLOW, accept).await;
        self.admission.count(result.as_ref());
        result
    }

    async fn accept_workflow(
        &self,
        context: &RequestContext,
        mut job: wire::SubmitRequest,
        pool: &str,
        request: Request,
    ) -> Result<wire::SubmitReply, Status> {
        let begun = self.admission.begin().await?;
        let keep = job.keep;

        job.tenant = context.tenant_of(&job.tenant).to_owned();
        let warnings = warnings_of(&job, &request);
        job.warnings.extend(warnings);
        let mut binding = self.bind_names(context, &job, pool, &request).await?;
        job.warnings.append(&mut binding.warnings);
        let used = std::mem::take(&mut binding.used);

        // A retry has the parameters of its first job, which an older release may have accepted.
        let state = self.replica.state();
        let has_models = first_workflow(&state, &job)
            .map_or(state.features() >= features::RESILIENCE, |first| first.models != 0);
        let read = move || Ok(Workflow::of(request, &binding, has_models));
        let workflow = self.requests.beside(read).await?.map_err(invalid)?;
        let job = convert::new_workflow(job, workflow.parameters.clone(), context)?;

        let timeout = self.replica.time_left(context, begun);
        let prepare = self.prepare_workflow(context, &job, pool, &workflow);
        let Some(prepared) = self.clock.timeout(timeout, prepare).await else {
            return Err(unavailable(text::workflow_not_stored_in_time(), None));
        };
        drop(workflow);

        match prepared? {
            Prepared::New(job) => {
                let accepted = self.admission.propose(context, *job, begun).await?;
                self.note_uses(context, used).await;
                Ok(accepted)
            }
            Prepared::Repeat(at, reply) => {
                self.admission.accepted(context, (at, reply), keep).await
            }
        }
    }

    /// Only a new job may rest on a view that is behind, because `apply` checks it again.
    async fn prepare_workflow(
        &self,
        context: &RequestContext,
        job: &NewJob,
        pool: &str,
        workflow: &Workflow,
    ) -> Result<Prepared, Status> {
        let seen = self.replica.view().applied;
        let prepared = self.prepare_in_view(context, job, pool, workflow).await;
        if matches!(prepared, Ok(Prepared::New(_))) {
            return prepared;
        }

        self.replica.know_the_newest(CATCH_UP_MAX).await?;
        if self.replica.view().applied == seen {
            return prepared;
        }
        self.prepare_in_view(context, job, pool, workflow).await
    }

    async fn prepare_in_view(
        &self,
        context: &RequestContext,
        job: &NewJob,
        named: &str,
        workflow: &Workflow,
    ) -> Result<Prepared, Status> {
        let View { state, applied } = self.replica.view();
        let mut submit = job.clone().stamped(self.admission.stamp(&state));
        submit.queue = intended_pool(&state, &submit, named).map(Into::into);

        if let Some(target) = &job.webhook {
            self.webhooks.check_can_deliver()?;
            state.check_webhook(&submit, target).map_err(|refusal| refused(&refusal))?;
        }
        if let Some(repeat) = state.reply_to_repeat(applied, &submit) {
            return Ok(Prepared::Repeat(applied, repeat.map_err(|refusal| refused(&refusal))?));
        }

        let pool = admitting_pool(&state, named, &submit.tenant)?;
        if submit.keep {
            self.archive.check_can_keep(&state)?;
        }
        check_queue_room(&state, &pool, &submit.tenant).map_err(|refusal| refused(&refusal))?;
        drop(state);

        let tenant = submit.tenant.clone();
        submit.queue = Some(pool.as_str().into());
        let admitted = self.admission.intake(context).admit(submit, job.webhook.clone()).await?;
        self.check_classes(&pool, workflow).await?;

        for name in &workflow.inputs {
            self.inputs.renew_input(context, &tenant, name).await?;
        }
        self.inputs.keep(&Uploader::of(&tenant), workflow.stored.clone()).await?;
        Ok(Prepared::New(Box::new(admitted)))
    }

    /// Refuses a node class that cannot run. While a catalog is missing, the workers decide.
    async fn check_classes(&self, pool: &str, workflow: &Workflow) -> Result<(), Status> {
        let mut classes = workflow.classes.iter();
        if let Some((node, class)) = classes.clone().find(|it| it.1 == SOCKET_OUTPUT_CLASS)
            && has_older_worker(&self.replica.state(), pool)
        {
            return Err(text::workflow_class_unsupported(node, class).status(Code::InvalidArgument));
        }
        let catalog = self.catalogs.pool_catalog(pool).await.ok().filter(|it| it.is_complete());
        match catalog.and_then(|catalog| classes.find(|(_, class)| !catalog.has_class(class))) {
            Some((node, class)) => {
                Err(text::workflow_class_unknown(node, class, pool).status(Code::InvalidArgument))
            }
            None => Ok(()),
        }
    }
}

impl Workflow {
    fn of(
        mut request: Request,
        binding: &Binding,
        has_models: bool,
    ) -> Result<Workflow, WorkflowError> {
        binding.apply(&mut request.graph);

        let (nodes, inputs) = (request.graph.nodes(), request.graph.input_files());
        if inputs.len() > INPUT_FILES_MAX {
            return Err(WorkflowError::TooLarge { what: "input files", limit: INPUT_FILES_MAX });
        }

        let names = Vec::from_iter(inputs.iter().map(InputName::to_string));
        let resolved = binding.files.iter().filter_map(|(name, input)| {
            let input = names.iter().position(|it| it == input)? as u32;
            Some(wire::ResolvedName { name: name.clone(), input })
        });
        let classes = nodes.iter().map(|node| (node.id.clone(), node.class_type.clone())).collect();
        let mut parameters = wire::Workflow {
            resolved: resolved.collect(),
            inputs: names,
            models: if has_models { request.graph.models() } else { 0 },
            client_id: request.client_id.clone().unwrap_or_default(),
            nodes: nodes.len() as u32,
            summary: request.graph.summary(),
            ..wire::Workflow::default()
        };
        let stored = Bytes::from(request.into_stored()?);
        parameters.request = Digest(*blake3::hash(&stored).as_bytes()).to_string();
        Ok(Workflow { stored, parameters: parameters.encode_to_vec().into(), inputs, classes })
    }
}

/// Whether a pool may have a worker of release 0.3, which reports a catalog and no contents.
fn has_older_worker(state: &State, name: &str) -> bool {
    let Some(pool) = state.pool(name) else { return false };
    let is_older = |node| pool.catalogs.contains_key(&node) && !pool.contents.contains_key(&node);
    state.features() < features::RESILIENCE || state.nodes_of(Some(name)).any(|it| is_older(it.0))
}

/// Returns the pool that a request means. A retry that names none means that of its first job.
fn intended_pool<'a>(state: &'a State, submit: &Submit, named: &'a str) -> Option<&'a str> {
    if !named.is_empty() {
        return Some(named);
    }
    let by_key = || state.job(state.key_owner(&submit.tenant, submit.idempotency_key.as_ref()?)?);
    match state.job(submit.job).or_else(by_key) {
        Some(first) => first.submit.pool(),
        None => default_pool(state).ok(),
    }
}

/// Checks the limits of a pool's queue ahead of `apply`.
fn check_queue_room(state: &State, pool: &str, tenant: &str) -> Result<(), Refusal> {
    let jobs_max = state.queue_jobs_max(Some(pool));
    if state.queue_counts(Some(pool)).queued >= jobs_max {
        return Err(Refusal::QueueFull(jobs_max as u64));
    }
    let own = state.select_pool(pool, Some(tenant), [PhaseKind::Queued, PhaseKind::Leased].into());
    let tenant_max = state.settings().queue_tenant_jobs_max();
    if (1..=own.count()).contains(&tenant_max) {
        return Err(Refusal::TenantFull(tenant_max as u64));
    }
    Ok(())
}

/// Reports the parts of a request that a workflow does not use.
fn warnings_of(job: &wire::SubmitRequest, request: &Request) -> Vec<wire::Warning> {
    let options = [
        ("text_to_image", job.parameters.is_some()),
        ("model_version", !job.model_version.is_empty()),
        ("random_seed", job.random_seed),
        ("raw_prompt", job.raw_prompt),
    ];
    let options = options.into_iter().filter(|(_, is_set)| *is_set);
    let options = options.map(|(name, _)| warning(name, warnings::workflow_option_ignored(name)));
    let removed = request.removed_credentials.iter();
    let removed = removed.map(|name| warning(name, warnings::workflow_credential_removed(name)));
    removed.chain(options).chain(unknown_field_warnings(&request.unknown_fields)).collect()
}

pub(super) fn invalid(error: WorkflowError) -> Status {
    let message = match error {
        WorkflowError::EditorFormat => text::workflow_in_editor_format(),
        WorkflowError::Empty => text::workflow_empty(),
        error => text::workflow_invalid(error),
    };
    message.status(Code::InvalidArgument)
}
