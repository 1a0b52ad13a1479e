//! Gives uploads their names, and decides which files the names in a new workflow mean.
//!
//! A job stores its graph with the names that follow from the files' contents. So a later upload does
//! not change it, and any worker can run it. A name that the tenant never used means a server's own file.

use super::Pools;
use super::file_path::{FilePath, counter_of, place_of_result};
use crate::RequestContext;
use crate::comfy::cache::Cache;
use crate::messages::comfy as text;
use crate::results::ResultFile;
use atelier_engine::pool::workflow_of;
use atelier_proto::client::v1 as wire;
use atelier_state::file_names::{NameFile, NamedFile};
use atelier_state::lists::PhaseKind;
use atelier_state::pools::PoolChange;
use atelier_state::{Command, Job, State, features};
use atelier_workflow::{INPUT_FILES_MAX, InputName, Request, WorkflowError, is_model_file};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;
use tonic::{Code, Status};

/// Parts of the names of inputs that hold text, and never a file that is read.
const TEXT_WORDS: [&str; 7] = ["text", "prompt", "string", "value", "caption", "prefix", "suffix"];
/// Inputs that name a file even without an extension.
const FILE_INPUTS: [&str; 4] = ["image", "mask", "audio", "video"];
/// How long an upload's own name is refused below feature level 26.
const RENAMED_MAX: Duration = Duration::from_secs(600);

/// The stored name of each file that a graph names otherwise.
pub(super) type Resolved = BTreeMap<String, String>;
/// Below feature level 26: the given name and the time of this node's uploads, by tenant and own name.
pub(super) type Renamed = Cache<(String, String), (String, Duration), { 1024 * 1024 }>;

/// A string input that may name an upload or a result.
pub(super) struct FileInput {
    pub(super) node: String,
    pub(super) input: String,
    pub(super) text: String,
    path: FilePath,
}

impl Pools {
    /// Stores an upload for the caller's tenant. Returns its path, which has a number if it may not
    /// `overwrite` another file. Until all nodes are upgraded, its name follows from its content.
    pub(crate) async fn put_named_input(
        &self,
        context: &RequestContext,
        wanted: FilePath,
        overwrite: bool,
        content: Bytes,
    ) -> Result<FilePath, Status> {
        let tenant = context.tenant_of("");
        let input = self.inputs.put_input(context, "", &wanted.name, content).await?;
        self.replica.know_the_newest(context.deadline).await?;
        if self.replica.state().features() < features::RESILIENCE {
            let bytes = 2 * (tenant.len() + wanted.name.len()) + input.name.len();
            self.renamed.insert(
                (tenant.into(), wanted.name),
                (input.name.clone(), self.clock.now()),
                bytes,
            );
            return Ok(FilePath { kind: "input", subfolder: String::new(), name: input.name });
        }

        let is_own = |file: &NamedFile| file.input == input.name;
        let may_take = |file: &NamedFile| overwrite || file.input.is_empty() || is_own(file);
        loop {
            let state = self.replica.state();
            let is_free = |path: &FilePath| named(&state, tenant, path).is_none_or(may_take);
            let mut paths = [wanted.clone()].into_iter().chain((1..).map(|it| wanted.numbered(it)));
            let path = paths.find(is_free).expect("a tenant has a bounded number of names");

            let mut order =
                NameFile::new(tenant.into(), path.key(), input.name.clone(), input.bytes);
            order.replaces =
                named(&state, tenant, &path).map(|it| it.input.clone()).unwrap_or_default();
            order.tenant_bytes_max = self.artifacts.named_bytes_max(tenant).await;
            self.change_pools(context, PoolChange::NameFile(order)).await?;

            // Another upload may have taken the name meanwhile. It then counts as the later one.
            if overwrite || named(&self.replica.state(), tenant, &path).is_some_and(is_own) {
                return Ok(path);
            }
        }
    }

    /// Finds the files that a request names. A retry keeps the files of its first job.
    pub(super) async fn resolve_names(
        &self,
        context: &RequestContext,
        job: &wire::SubmitRequest,
        request: &Request,
    ) -> Result<Resolved, Status> {
        let paths =
            BTreeMap::from_iter(file_inputs(request).into_iter().map(|it| (it.text, it.path)));
        if paths.is_empty() {
            return Ok(Resolved::new());
        }

        // Another node may just have taken an upload.
        self.replica.know_the_newest(context.deadline).await?;
        let state = self.replica.state();
        if let Some(first) = first_workflow(&state, job) {
            let input = |it: wire::ResolvedName| {
                Some((it.name, first.inputs.get(it.input as usize)?.clone()))
            };
            return Ok(first.resolved.iter().cloned().filter_map(input).collect());
        }

        let given = request.graph.input_files();
        let mut resolved = Resolved::new();
        for (text, path) in paths {
            if let Some(input) = self.resolve(context, &state, &job.tenant, &path).await? {
                resolved.insert(text, input);
            } else if let Some((name, at)) = self.renamed.get(&(job.tenant.clone(), path.name))
                && self.clock.now().saturating_sub(at) < RENAMED_MAX
                && !given.iter().any(|it| it.to_string() == name)
            {
                // A server would load its own older file of that name, and succeed.
                return Err(text::upload_name_ignored(text, name).status(Code::InvalidArgument));
            }

            // Equal files count once elsewhere, so the names are counted here.
            if resolved.len() > INPUT_FILES_MAX {
                let error = WorkflowError::TooLarge { what: "input files", limit: INPUT_FILES_MAX };
                return Err(super::submit::invalid(error));
            }
        }
        Ok(resolved)
    }

    async fn resolve(
        &self,
        context: &RequestContext,
        state: &State,
        tenant: &str,
        path: &FilePath,
    ) -> Result<Option<String>, Status> {
        if let Some(file) = named(state, tenant, path) {
            if file.input.is_empty() {
                return Err(text::upload_expired(path.key()).status(Code::NotFound));
            }
            self.renew_name(context, state, tenant, path, file).await;
            return Ok(Some(file.input.clone()));
        }

        let result = self.result_named(state, tenant, &path.name).await?;
        let Some(result) = result.filter(|_| path.kind != "input") else { return Ok(None) };
        let content = self.results.read_whole(context, &result).await?;
        Ok(Some(self.inputs.put_input(context, tenant, &path.name, content).await?.name))
    }

    /// Keeps a name that is in use from expiring. Most uses need no entry in the log for that.
    async fn renew_name(
        &self,
        context: &RequestContext,
        state: &State,
        tenant: &str,
        path: &FilePath,
        file: &NamedFile,
    ) {
        let Some(names) = state.file_names(tenant) else { return };
        let newer = names.values().filter(|it| it.used > file.used).count();
        let stored = names.values().filter(|it| it.bytes > 0).count();
        if 4 * newer < stored {
            return;
        }

        let order = NameFile::new(tenant.into(), path.key(), file.input.clone(), file.bytes);
        let command = Command::pools(PoolChange::NameFile(order));
        if let Err(error) = self.replica.propose(command, context.deadline, "the name").await {
            tracing::debug!(%error, "the name of an upload was not renewed");
        }
    }

    /// Finds a file of a tenant's results by the name that the history gives it.
    pub(crate) async fn result_named(
        &self,
        state: &State,
        tenant: &str,
        name: &str,
    ) -> Result<Option<ResultFile>, Status> {
        let Some((sequence, index)) = counter_of(name) else { return Ok(None) };
        let in_pool = |(pool, _)| {
            let succeeded = state.select_pool(pool, Some(tenant), [PhaseKind::Succeeded].into());
            let job = succeeded.accepted_before(sequence.saturating_add(1)).next();
            job.filter(|job| job.sequence == sequence && job.submit.is_workflow())
        };
        let Some(job) = state.pools().find_map(in_pool) else { return Ok(None) };

        let manifest = self.results.manifest_of(job).await?;
        let is_named = |file: &&_| place_of_result(job, index, file)[0] == name;
        let file = manifest.results().get(index).copied().filter(is_named);
        Ok(file.and_then(|_| ResultFile::of_job(job, &manifest, index)))
    }
}

/// Returns what a tenant's name stands for.
pub(crate) fn named<'a>(state: &'a State, tenant: &str, path: &FilePath) -> Option<&'a NamedFile> {
    state.file_names(tenant)?.get(path.key().as_str())
}

/// Lists the inputs that may name a file. It needs no catalog, so that a retry finds the same ones.
pub(super) fn file_inputs(request: &Request) -> Vec<FileInput> {
    let (last_nodes, mut found) = (request.graph.last_nodes(), Vec::new());
    for node in request.graph.nodes() {
        for (input, text) in node.strings() {
            let is_text =
                TEXT_WORDS.iter().any(|word| input.contains(word)) && !input.contains("texture");
            let is_model = input.ends_with("_name") && is_model_file(&text);
            let is_saved_as = last_nodes.contains(&node.id) && input.ends_with("name");
            let is_file = text.contains('.') || FILE_INPUTS.contains(&input);
            if !is_file || is_text || is_model || is_saved_as || InputName::parse(&text).is_some() {
                continue;
            }
            if let Some(path) = FilePath::parse(&text, "input") {
                found.push(FileInput {
                    node: node.id.clone(),
                    input: input.to_owned(),
                    text,
                    path,
                });
            }
        }
    }
    found
}

/// Returns the job that a request repeats.
pub(crate) fn first_job<'a>(state: &'a State, job: &wire::SubmitRequest) -> Option<&'a Job> {
    let by_key = || state.job(state.key_owner(&job.tenant, &job.idempotency_key)?);
    let first = job.job_id.parse().ok().and_then(|id| state.job(id)).or_else(by_key)?;
    (*first.submit.tenant == *job.tenant).then_some(first)
}

pub(super) fn first_workflow(state: &State, job: &wire::SubmitRequest) -> Option<wire::Workflow> {
    let submit = &first_job(state, job)?.submit;
    workflow_of(&submit.kind, &submit.parameters)
}
