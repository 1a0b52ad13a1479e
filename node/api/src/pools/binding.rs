//! Decides which files the strings of a new workflow mean.
//!
//! A string that equals a name of the tenant is bound to that file, unless the pool's catalog declares
//! its input as text. The job stores its graph with the names that follow from the files' contents. So
//! a later upload does not change it, and any worker can run it. Any other name means a server's own file.

use super::file_path::{FilePath, counter_of};
use super::names::named;
use super::{Pools, admitting_pool};
use crate::messages::{comfy as text, warnings};
use crate::{RequestContext, warning};
use atelier_engine::pool::workflow_of;
use atelier_proto::client::v1 as wire;
use atelier_state::file_names::{NameFile, NamedFile};
use atelier_state::limits::TEXT_BYTES_MAX;
use atelier_state::pools::PoolChange;
use atelier_state::{Command, Job, State, features};
use atelier_workflow::json::raw;
use atelier_workflow::{Graph, INPUT_FILES_MAX, InputName, Request, WorkflowError};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tonic::{Code, Status};

/// How long an upload's own name is refused below feature level 26.
const RENAMED_MAX: Duration = Duration::from_secs(600);

/// An input of a graph, by its node's id and its name.
type Place = (String, String);

/// What the strings of a workflow mean.
#[derive(Default)]
pub(super) struct Binding {
    /// The stored name of each file that the graph names otherwise.
    pub(super) files: BTreeMap<String, String>,
    /// The inputs that get such a name, each with its string.
    places: Vec<(Place, String)>,
    pub(super) warnings: Vec<wire::Warning>,
    /// The names whose use the log should record.
    pub(super) used: Vec<NameFile>,
}

/// What a pool's catalog says about the inputs of a graph.
#[derive(Default)]
struct Declared {
    texts: BTreeSet<Place>,
    /// The nodes whose class no server has described.
    unknown_nodes: BTreeSet<String>,
}

impl Binding {
    /// Puts the stored names into a graph.
    pub(super) fn apply(&self, graph: &mut Graph) {
        for ((node, input), text) in &self.places {
            graph.inputs_mut(node).expect("it is a node").insert(input, raw(&self.files[text]));
        }
    }
}

impl Pools {
    /// Finds the files that a request names. A retry keeps the files of its first job.
    pub(super) async fn bind_names(
        &self,
        context: &RequestContext,
        job: &wire::SubmitRequest,
        pool: &str,
        request: &Request,
    ) -> Result<Binding, Status> {
        let mut paths = paths_in(&request.graph);
        if paths.is_empty() {
            return Ok(Binding::default());
        }

        // Another node may just have taken an upload.
        self.replica.know_the_newest(context.deadline).await?;
        let (state, tenant) = (self.replica.state(), &*job.tenant);
        if let Some(first) = first_workflow(&state, job) {
            return self.bind_as(&first, paths).await;
        }

        paths.retain(|_, (path, _)| {
            let may_be_result = path.kind != "input" && counter_of(&path.name).is_some();
            may_be_result
                || named(&state, tenant, path).is_some()
                || self.renamed_to(tenant, path).is_some()
        });
        let Declared { texts, unknown_nodes } = match admitting_pool(&state, pool, tenant) {
            Ok(pool) if !paths.is_empty() => self.declared(&pool, &request.graph).await?,
            _ => Declared::default(),
        };

        let mut binding = Binding::default();
        for (text, (path, places)) in paths {
            let (unbound, places): (Vec<_>, Vec<_>) =
                places.into_iter().partition(|it| texts.contains(it));
            let upload = named(&state, tenant, &path).filter(|file| file.bytes > 0);
            if let Some((node, input)) = upload.and(unbound.first()) {
                binding
                    .warnings
                    .push(warning("workflow", warnings::upload_name_is_text(input, node, &text)));
            }
            if places.is_empty() {
                continue;
            }

            let Some(file) = self.resolve(context, &state, tenant, &path).await? else {
                self.check_not_renamed(tenant, &text, &path, &request.graph)?;
                continue;
            };
            if let Some((node, input)) = places.iter().find(|it| unknown_nodes.contains(&it.0)) {
                let text = warnings::upload_name_assumed(input, node, &text);
                binding.warnings.push(warning("workflow", text));
            }
            if upload.is_some_and(|file| file.replaced_unused) {
                binding.warnings.push(warning("workflow", warnings::upload_overwritten(&text)));
            }
            let used = upload.filter(|file| file.is_unused || is_old(&state, tenant, file));
            binding.used.extend(
                used.map(|it| NameFile::new(tenant.into(), path.key(), file.clone(), it.bytes)),
            );
            binding.places.extend(places.into_iter().map(|place| (place, text.clone())));
            binding.files.insert(text, file);

            // Equal files count once elsewhere, so the names are counted here.
            if binding.files.len() > INPUT_FILES_MAX {
                let error = WorkflowError::TooLarge { what: "input files", limit: INPUT_FILES_MAX };
                return Err(super::submit::invalid(error));
            }
        }
        Ok(binding)
    }

    /// Records that an accepted job has used some names, which also keeps them from expiring.
    pub(super) async fn note_uses(&self, context: &RequestContext, used: Vec<NameFile>) {
        let change = match self.replica.state().features() >= features::RECORDED_FACTS {
            true => PoolChange::UseName,
            false => PoolChange::NameFile,
        };
        let note =
            |name| self.replica.propose(Command::pools(change(name)), context.deadline, "the name");
        for error in join_all(used.into_iter().map(note)).await.into_iter().filter_map(Result::err)
        {
            tracing::debug!(%error, "the use of an upload's name was not recorded");
        }
    }

    /// Binds what the first job has bound, whatever catalog or release has decided that.
    async fn bind_as(&self, first: &wire::Workflow, mut paths: Paths) -> Result<Binding, Status> {
        let mut binding = Binding::default();
        for wire::ResolvedName { name, input } in &first.resolved {
            let (Some(file), Some((_, places))) =
                (first.inputs.get(*input as usize), paths.remove(name))
            else {
                continue;
            };
            binding.places.extend(places.into_iter().map(|place| (place, name.clone())));
            binding.files.insert(name.clone(), file.clone());
        }
        if binding.places.len() == binding.files.len() {
            return Ok(binding);
        }

        // A string stands in several inputs, and only the stored graph shows which of them are text.
        let stored = self.artifacts.fetch(crate::convert::digest(&first.request)?).await;
        let stored = stored.map_err(crate::error::not_fetched)?;
        let parse = move || Ok(Request::parse(&stored).map(|request| paths_in(&request.graph)));
        let left = self.requests.beside(parse).await?.map_err(super::submit::invalid)?;
        let unbound = BTreeSet::from_iter(left.into_values().flat_map(|(_, places)| places));
        binding.places.retain(|(place, _)| !unbound.contains(place));
        Ok(binding)
    }

    async fn declared(&self, pool: &str, graph: &Graph) -> Result<Declared, Status> {
        let (catalog, graph) = (self.catalogs.pool_catalog(pool).await?, graph.clone());
        let unknown = graph.nodes().iter().filter(|it| catalog.class(&it.class_type).is_none());
        let unknown_nodes = unknown.map(|node| node.id.clone()).collect();

        let describe = move |class: &str| catalog.description(class);
        let texts = self.requests.beside(move || Ok(graph.text_inputs(describe))).await?;
        Ok(Declared { texts, unknown_nodes })
    }

    /// Returns the stored name of an upload or a result.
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
            return Ok(Some(file.input.clone()));
        }

        let result = self.result_named(state, tenant, &path.name).await?;
        let Some(result) = result.filter(|_| path.kind != "input") else { return Ok(None) };
        let content = self.results.read_whole(context, &result).await?;
        Ok(Some(self.inputs.put_input(context, tenant, &path.name, content).await?.name))
    }

    /// Refuses an upload's own name below feature level 26. A server would load its older file of
    /// that name, and succeed.
    fn check_not_renamed(
        &self,
        tenant: &str,
        text: &str,
        path: &FilePath,
        graph: &Graph,
    ) -> Result<(), Status> {
        match self.renamed_to(tenant, path) {
            Some(name) if !graph.input_files().iter().any(|it| it.to_string() == name) => {
                Err(text::upload_name_ignored(text, name).status(Code::InvalidArgument))
            }
            _ => Ok(()),
        }
    }

    fn renamed_to(&self, tenant: &str, path: &FilePath) -> Option<String> {
        let (name, at) = self.renamed.get(&(tenant.to_owned(), path.name.clone()))?;
        (self.clock.now().saturating_sub(at) < RENAMED_MAX).then_some(name)
    }
}

/// Each string that could be a path, with the inputs that have it.
type Paths = BTreeMap<String, (FilePath, Vec<Place>)>;

fn paths_in(graph: &Graph) -> Paths {
    let mut paths = Paths::new();
    for node in graph.nodes() {
        let strings = node.strings().filter(|(_, text)| text.len() <= 2 * TEXT_BYTES_MAX);
        for (input, text) in strings.filter(|(_, text)| InputName::parse(text).is_none()) {
            let Some(path) = FilePath::parse(&text, "input") else { continue };
            let (_, places) = paths.entry(text).or_insert((path, Vec::new()));
            places.push((node.id.clone(), input.to_owned()));
        }
    }
    paths
}

/// Whether a name should be renewed. Most uses need no entry in the log for that.
fn is_old(state: &State, tenant: &str, file: &NamedFile) -> bool {
    let Some(names) = state.file_names(tenant) else { return false };
    let newer = names.values().filter(|it| it.used > file.used).count();
    let stored = names.values().filter(|it| it.bytes > 0).count();
    4 * newer >= stored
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
