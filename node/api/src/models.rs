//! Operations on the registry of model versions.
//!
//! Every change first catches up with the leader, and returns once the local view shows it.

pub(crate) mod defaults;
mod names;
pub(crate) mod options;
mod pin;
pub(crate) mod reply;
mod rollouts;
mod uploads;

pub(crate) use pin::{check_served, label_of};
pub(crate) use uploads::{not_stored, not_uploaded};

use crate::auth::tenancy;
use crate::error::refused;
use crate::gateway::Common;
use crate::members::Roster;
use crate::messages::{describe_fault, errors};
use crate::replica::{Replica, level_needed};
use crate::requests::Requests;
use crate::{Examined, RequestContext};
use atelier_engine::text_to_image::{Fault, ParametersError, blob_from_wire};
use atelier_ports::model_store::ModelStore;
use atelier_ports::{Clock, Entropy};
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::limits::NAME_BYTES_MAX;
use atelier_state::registry::{
    Manifest, Registry, RegistryChange, RegistryRefusal, VariantOrigin, Version,
};
use atelier_state::{Author, ChangeRegistry, Command, NodeId, State, features};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tonic::{Code, Status};

/// Manages model versions and rollouts, and knows the models' names and defaults.
#[non_exhaustive]
pub struct Models {
    replica: Arc<Replica>,
    requests: Arc<Requests>,
    store: Option<Arc<atelier_artifacts::models::Models>>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    examined: Examined,
    /// The model's defaults, as other nodes have reported them.
    known: defaults::Known,
}

impl Models {
    pub(crate) fn new(common: &Common) -> Arc<Models> {
        Arc::new(Models {
            replica: common.replica.clone(),
            requests: common.requests.clone(),
            store: common.parts.models.clone(),
            clock: common.parts.clock.clone(),
            entropy: common.parts.entropy.clone(),
            examined: common.parts.examined.clone(),
            known: Default::default(),
        })
    }

    /// Reads the versions, the nodes' models and the rollout; needs no leader.
    pub async fn read_models(&self, context: &RequestContext) -> Result<wire::ModelsReply, Status> {
        self.read_models_of(context, Roster::All).await
    }

    /// Returns the feature level, as the leader has it if that responds quickly.
    pub async fn read_features(&self) -> u32 {
        self.replica.catch_up_briefly().await;
        self.replica.state().features()
    }

    pub(crate) async fn read_models_of(
        &self,
        context: &RequestContext,
        roster: Roster,
    ) -> Result<wire::ModelsReply, Status> {
        let operation = async {
            let (opinions, ()) =
                tokio::join!(self.replica.opinions_of(roster), self.replica.catch_up_briefly());
            let alive = opinions.into_iter().filter_map(|(node, it)| it.alive.then_some(node));
            let mut reply = self.models_reply_of(roster, &alive.collect()).await;
            if !tenancy::sees_everything(&context.principal.identity) {
                reply.rollout.iter_mut().for_each(|rollout| rollout.probes.clear());
            }
            let is_confined = context.principal.identity.confined_to().is_some();
            if let Some(rollout) = reply.rollout.as_mut().filter(|_| is_confined) {
                (rollout.candidate_succeeded, rollout.candidate_failed) = (0, 0);
            }
            Ok(reply)
        };
        self.requests.measured(context, rpc::GET_MODELS, operation).await
    }

    /// Names and pins the version that the nodes have.
    pub(crate) async fn adopt_version(
        &self,
        context: &RequestContext,
        request: wire::AdoptModelRequest,
    ) -> Result<wire::ModelsReply, Status> {
        let operation = async {
            let author = self.replica.author(context, request.author)?;
            let alive = self.prepare_registry_change(context).await?;
            self.replica.wait_for_startup(|state| state.registry().active.is_some()).await;
            self.change_registry(context, author, "adopting the model", |state| {
                let manifest = adoptable(state, &alive);
                let manifest = manifest.ok_or_else(|| refusal(RegistryRefusal::NoActiveVersion))?;
                addition(state.registry(), &request.name, manifest, true).map(Some)
            })
            .await?;
            Ok(self.models_reply(&alive).await)
        };
        self.requests.measured(context, rpc::ADOPT_MODEL, operation).await
    }

    /// Registers a version whose files were uploaded to this node.
    pub(crate) async fn add_version(
        &self,
        context: &RequestContext,
        request: wire::AddModelRequest,
    ) -> Result<wire::ModelsReply, Status> {
        let operation = async {
            let author = self.replica.author(context, request.author)?;
            let manifest = manifest_from_wire(&request.family, request.files)?;
            if let Some(models) = &self.store
                && !models.holds(manifest.blobs()).await
            {
                return Err(errors::upload_incomplete().status(Code::FailedPrecondition));
            }
            let alive = self.prepare_registry_change(context).await?;
            let origin = recorded_origin(&self.replica.state(), &request.variant_origin)?;
            let manifest = manifest.with_variant_origin(origin);
            // Only permanent nodes with an engine report what they store, so a client cannot wait
            // for the copies of any other.
            let (state, node) = (self.replica.state(), self.replica.raft_status().node);
            let is_unreported =
                state.has_transient_workers() && !state.registry().nodes.contains_key(&node);
            drop(state);
            if let Some(models) = self.store.as_ref().filter(|_| is_unreported) {
                models.replicate(manifest.blobs()).await.map_err(not_stored)?;
            }
            self.change_registry(context, author, "adding the model version", |state| {
                addition(state.registry(), &request.name, &manifest, awaits_model(state)).map(Some)
            })
            .await?;
            Ok(self.models_reply(&alive).await)
        };
        self.requests.measured(context, rpc::ADD_MODEL, operation).await
    }

    /// Unregisters a version that is not in use.
    pub(crate) async fn remove_version(
        &self,
        context: &RequestContext,
        request: wire::RemoveModelRequest,
    ) -> Result<wire::ModelsReply, Status> {
        let operation = async {
            let author = self.replica.author(context, request.author)?;
            let alive = self.prepare_registry_change(context).await?;
            self.change_registry(context, author, "removing the model version", |state| {
                match find(state.registry(), &request.name)?.name.as_str() {
                    // Only the active version can lack a name.
                    "" => Err(refusal(RegistryRefusal::InUse)),
                    name => Ok(Some(RegistryChange::Remove(name.to_owned()))),
                }
            })
            .await?;
            Ok(self.models_reply(&alive).await)
        };
        self.requests.measured(context, rpc::REMOVE_MODEL, operation).await
    }

    /// Catches up with the leader, checks the feature level, and returns the live nodes.
    pub(crate) async fn prepare_registry_change(
        &self,
        context: &RequestContext,
    ) -> Result<BTreeSet<NodeId>, Status> {
        self.replica.know_the_newest(context.deadline).await?;
        self.require_registry().await?;
        let opinions = self.replica.leader.opinions(context.deadline).await?;
        Ok(opinions.into_iter().filter_map(|(node, it)| it.alive.then_some(node)).collect())
    }

    /// Proposes the change that `decide` derives from the state, if there is one.
    ///
    /// A rollout may advance between the decision and its commit, so a refusal gets one more try.
    pub(crate) async fn change_registry(
        &self,
        context: &RequestContext,
        author: Author,
        what: &str,
        decide: impl Fn(&State) -> Result<Option<RegistryChange>, Status>,
    ) -> Result<(), Status> {
        let mut may_retry = true;
        loop {
            let state = self.replica.state();
            let Some(change) = decide(&state)? else { return Ok(()) };
            let change = Box::new(ChangeRegistry { change, author: author.clone() });
            match self
                .replica
                .propose(Command::ChangeRegistry(change), context.deadline, what)
                .await
            {
                Ok((index, _)) => return self.replica.show(index, what).await,
                Err(status) if status.code() == Code::FailedPrecondition && may_retry => {
                    self.replica.catch_up_briefly().await;
                    if self.replica.state().registry() == state.registry() {
                        return Err(status);
                    }
                    may_retry = false;
                }
                Err(status) => return Err(status),
            }
        }
    }

    /// Refuses unless the cluster has the model registry, which a new cluster gets within a second.
    async fn require_registry(&self) -> Result<(), Status> {
        self.replica.wait_for_startup(|state| state.features() >= features::MODEL_REGISTRY).await;
        level_needed(&self.replica.state(), features::MODEL_REGISTRY, errors::registry_needs_level)
    }
}

/// Returns the active version, unless no live node has it. Then returns the most common configured
/// model, which lets an operator replace a pinned version whose files are lost.
fn adoptable<'a>(state: &'a State, alive: &BTreeSet<NodeId>) -> Option<&'a Manifest> {
    let registry = state.registry();
    let live = || registry.nodes.iter().filter(|(node, _)| alive.contains(node));
    let active = registry.active_version().map(|version| &version.manifest);
    let is_available = |manifest: &&Manifest| {
        live().any(|(node, models)| {
            models.stored.contains(&manifest.id())
                || state.node(*node).is_some_and(|node| node.model == *manifest.label())
        })
    };
    let configured = || live().filter_map(|(_, models)| models.own.as_ref());
    let mut counts = BTreeMap::<_, usize>::new();
    configured().for_each(|manifest| *counts.entry(manifest.id()).or_default() += 1);
    let votes = |manifest: &&Manifest| counts[&manifest.id()];
    active.filter(is_available).or_else(|| configured().max_by_key(votes)).or(active)
}

/// Whether the next version becomes active at once. A rollout needs an active version, and no permanent
/// node will bring one.
fn awaits_model(state: &State) -> bool {
    let registry = state.registry();
    state.features() >= atelier_state::features::FLEET
        && registry.active.is_none()
        && registry.nodes.keys().all(|node| state.is_ephemeral(*node))
}

fn addition(
    registry: &Registry,
    name: &str,
    manifest: &Manifest,
    activates: bool,
) -> Result<RegistryChange, Status> {
    match registry.version(manifest.id()) {
        Some(known) if !known.name.is_empty() && known.name != name => {
            Err(errors::model_registered_as(&known.name).status(Code::AlreadyExists))
        }
        _ => Ok(RegistryChange::Add { name: name.into(), manifest: manifest.clone(), activates }),
    }
}

/// Reads the origin of a new version's variant, as far as the cluster can record it.
fn recorded_origin(state: &State, code: &str) -> Result<Option<VariantOrigin>, Status> {
    let origin = VariantOrigin::from_code(code);
    if origin.is_none() && !code.is_empty() {
        return Err(errors::variant_origin_unknown(excerpt(code)).status(Code::InvalidArgument));
    }

    // An older node reads the variant from the files, and cannot load a version that overrides it.
    if origin == Some(VariantOrigin::Setting) {
        level_needed(state, features::RECORDED_FACTS, errors::variant_needs_level)?;
    }
    Ok(origin.filter(|_| state.features() >= features::RECORDED_FACTS))
}

fn manifest_from_wire(family: &str, files: Vec<wire::VersionFile>) -> Result<Manifest, Status> {
    let file = |file: wire::VersionFile| Ok((file.path, blob_from_wire(file.content)?));
    let files: Result<Vec<_>, ParametersError> = files.into_iter().map(file).collect();
    Manifest::new(family, files.map_err(malformed)?)
        .map_err(|error| errors::invalid_request(error).status(Code::InvalidArgument))
}

/// Finds a version by name or id, or lists the registered ones.
fn find<'a>(registry: &'a Registry, text: &str) -> Result<&'a Version, Status> {
    registry.find(text).ok_or_else(|| {
        let names: Vec<&str> = registry.versions.iter().map(name_of).collect();
        let message = match names.is_empty() {
            true => errors::model_none_registered(excerpt(text)),
            false => errors::model_not_registered(excerpt(text), names.join(", ")),
        };
        message.status(Code::NotFound)
    })
}

/// Returns a version's name, or its label if it has none.
pub(crate) fn name_of(version: &Version) -> &str {
    if version.name.is_empty() { version.manifest.label() } else { &version.name }
}

/// Bounds and escapes a client's text for an error message.
pub(crate) fn excerpt(text: &str) -> impl std::fmt::Display {
    text[..text.floor_char_boundary(NAME_BYTES_MAX)].escape_debug()
}

/// Returns the status for a file's digest that does not parse.
pub(crate) fn malformed(error: ParametersError) -> Status {
    describe_fault(&Fault::Limit(error)).status(Code::InvalidArgument)
}

fn refusal(refusal: RegistryRefusal) -> Status {
    refused(&refusal.into())
}
