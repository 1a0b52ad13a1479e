//! Makes the engine run the node's target version, and does the node's part of a rollout.
//!
//! A node switches only when it has no leases. It gets no new ones from the entry that changes its
//! target, so it never needs room for two models and never interrupts a job.

use super::{POLL, RETRY, Shared, probes, record_fault, shortened};
use atelier_engine::port::{Engine, EngineError, EngineInfo, EngineState, StoredVersion};
use atelier_ports::model_store::{LocalModel, ModelStoreError};
use atelier_state::LogIndex;
use atelier_state::part::Part;
use atelier_state::registry::{
    Manifest, RegistryChange, Rollback, RollbackCause, Rollout, RolloutPhase, RolloutStep,
    VersionId,
};
use std::sync::Arc;

struct Loader<'a> {
    shared: &'a Shared,
    engine: Arc<dyn Engine>,
    /// The stored version that the engine was last asked to load.
    requested: Option<VersionId>,
    /// Whether its files were hashed after it failed to load.
    is_verified: bool,
    /// The rollout, and the start of its probing phase, for which the stable version was probed.
    probed: Option<(LogIndex, u64)>,
}

pub(super) async fn run(shared: &Shared, engine: Arc<dyn Engine>) {
    let mut loader = Loader { shared, engine, requested: None, is_verified: false, probed: None };
    loop {
        loader.step().await;
        shared.findings().is_repairing = false;
        shared.parts.clock.sleep(POLL).await;
    }
}

impl Loader<'_> {
    async fn step(&mut self) {
        let engine = self.engine_state();
        self.notice_configured_model(&engine).await;
        let Some(part) = self.shared.current_part() else { return };
        let target = self.target(&part, &engine);
        let rollout = part.registry.rollout_in_progress().cloned();
        drop(part);
        let id = target.as_ref().map(Manifest::id);
        self.shared.findings().load_fault.take_if(|fault| Some(fault.version) != id);
        let Some(target) = target else { return };
        let rollout = rollout.filter(|rollout| rollout.plan.to == target.id());
        let is_requested = self.requested == id;
        match &engine {
            EngineState::Ready(info) if *info.model == **target.label() => {
                self.shared.findings().load_fault = None;
                if let Some(rollout) = rollout.filter(|it| it.phase == RolloutPhase::Probing) {
                    self.probe(&rollout, info, target.id()).await;
                }
            }
            EngineState::Unfit(error) if is_requested => {
                self.handle_failure(&target, rollout.as_ref(), error).await;
            }
            _ if is_requested => {}
            EngineState::Loading { .. } if self.may_be_loading(&target).await => {}
            _ => match self.switch(&target, rollout.as_ref()).await {
                Ok(()) => self.shared.findings().load_fault = None,
                Err(error) => self.back_off(&target, &error).await,
            },
        }
    }

    /// Combines the node's engines: ready if one is, unfit if all are.
    fn engine_state(&self) -> EngineState {
        let rank = |state: &EngineState| match state {
            EngineState::Ready(_) => 0,
            EngineState::Loading { .. } => 1,
            EngineState::Unfit(_) => 2,
        };
        self.engine.engines().into_iter().min_by_key(rank).expect("there is an engine")
    }

    async fn notice_configured_model(&self, engine: &EngineState) {
        if let EngineState::Ready(EngineInfo { files, .. }) = engine
            && !files.is_stored
            && files.manifest.is_some()
            && self.shared.findings().own != files.manifest
        {
            let model = LocalModel { root: files.directory.clone(), files: files.sources() };
            self.shared.parts.store.borrow(model).await;
            self.shared.findings().own.clone_from(&files.manifest);
        }
        let is_settled = match engine {
            // A test double has no files, and takes no part.
            EngineState::Ready(info) => info.files.manifest.is_some(),
            EngineState::Loading { .. } => !self.runs_configured_model(),
            EngineState::Unfit(_) => true,
        };
        self.shared.findings().may_fetch |= is_settled;
    }

    fn runs_configured_model(&self) -> bool {
        self.engine.has_configured_model() && self.requested.is_none()
    }

    /// Returns the version to run; `None` leaves the engine as it is.
    fn target(&self, part: &Part, engine: &EngineState) -> Option<Manifest> {
        let registry = &part.registry;
        let Some(target) = part.target_version() else {
            let has_nothing = !self.engine.has_configured_model() && self.requested.is_none();
            return registry.active_version().filter(|_| has_nothing).map(|it| it.manifest.clone());
        };
        // Until a version is pinned, a permanent node keeps its own model: the operator may be
        // replacing it.
        let follows = registry.pinned || part.is_ephemeral;
        let needs_repair = matches!(engine, EngineState::Unfit(_))
            && self.shared.findings().own.as_ref() == Some(&target.manifest);
        (follows || !self.runs_configured_model() || needs_repair).then(|| target.manifest.clone())
    }

    /// Whether the configured model that is loading may turn out to be the target.
    async fn may_be_loading(&self, target: &Manifest) -> bool {
        if !self.runs_configured_model() {
            return false;
        }
        if let Some(own) = &self.shared.findings().own {
            return own == target;
        }
        let report = self.shared.part().registry.nodes.get(&self.shared.parts.node).cloned();
        let was_own = report.is_some_and(|report| report.own.as_ref() == Some(target));
        was_own || !self.shared.parts.store.holds(target.blobs()).await
    }

    /// Fetches and loads a version. Returns early, to be called again, while the node has leases.
    async fn switch(
        &mut self,
        target: &Manifest,
        rollout: Option<&Rollout>,
    ) -> Result<(), ModelStoreError> {
        let shared = self.shared;
        let is_target = |part: &Part| {
            let version = part.target_version().or(part.registry.active_version());
            version.is_some_and(|version| version.manifest == *target)
        };
        let may_switch = |part: &Part| is_target(part) && part.leases.is_empty();
        shared.findings().is_repairing = true;
        let fetch = shared.parts.store.fetch(target.blobs());
        let fetched = shared.run_while(|| is_target(&shared.part()), fetch).await;
        if fetched.transpose()?.is_none() || !may_switch(&shared.part()) {
            return Ok(());
        }
        if let Some(rollout) = rollout.filter(|it| it.phase == RolloutPhase::Probing) {
            self.probe_stable_version(rollout).await;
        }
        let directory = shared.parts.store.directory(target.clone()).await?;
        if may_switch(&shared.part()) {
            tracing::info!(model = %target.label(), "loading a model version");
            (self.requested, self.is_verified) = (Some(target.id()), false);
            shared.findings().loaded = Some(target.clone());
            self.engine.load(StoredVersion { manifest: target.clone(), directory }).await;
        }
        Ok(())
    }

    /// Repairs damaged files, or else blames the version.
    async fn handle_failure(&mut self, target: &Manifest, rollout: Option<&Rollout>, error: &str) {
        let store = &self.shared.parts.store;
        self.shared.findings().is_repairing = true;
        let is_intact = match std::mem::replace(&mut self.is_verified, true) {
            false => store.verify(target.blobs()).await,
            true => store.holds(target.blobs()).await,
        };
        if !is_intact {
            tracing::warn!(model = %target.label(), "a model file is damaged; fetching it again");
            self.reload(target).await;
        } else if let Some(rollout) = rollout {
            self.abort(rollout, RollbackCause::LoadFailed, error).await;
        }
    }

    async fn reload(&mut self, target: &Manifest) {
        let Err(error) = self.switch(target, None).await else { return };
        self.back_off(target, &error).await;
    }

    async fn back_off(&self, target: &Manifest, error: &ModelStoreError) {
        self.shared.findings().is_repairing = false;
        record_fault(&mut self.shared.findings().load_fault, target.id(), error);
        self.shared.parts.clock.sleep(RETRY).await;
    }

    async fn probe_stable_version(&mut self, rollout: &Rollout) {
        let phase = (rollout.number, rollout.phase_ms);
        if let EngineState::Ready(info) = self.engine_state()
            && info.files.manifest.as_ref().is_some_and(|loaded| loaded.id() == rollout.from)
            && self.probed.replace(phase) != Some(phase)
        {
            self.probe(rollout, &info, rollout.from).await;
        }
    }

    /// Generates the probe images and reports them. Only the candidate's failure ends the rollout.
    async fn probe(&self, rollout: &Rollout, info: &EngineInfo, version: VersionId) {
        let (shared, node) = (self.shared, self.shared.parts.node);
        let is_probing = || {
            shared.part().registry.rollout.as_ref().is_some_and(|now| {
                (now.number, now.phase, now.canary) == (rollout.number, rollout.phase, Some(node))
            })
        };
        match shared.run_while(is_probing, probes::run(shared, self.engine.as_ref(), info)).await {
            Some(Ok(run)) => {
                let step = RolloutStep::Probed(node, version, run);
                shared.propose(RegistryChange::Advance(rollout.number, step)).await;
            }
            None | Some(Err(EngineError::Stopped | EngineError::Unfit(_))) => {}
            Some(Err(error)) if version == rollout.from => {
                tracing::warn!(%error, "the stable version's probes failed; speed is not compared");
            }
            Some(Err(error)) => {
                self.abort(rollout, RollbackCause::ProbeFailed, &error.to_string()).await;
            }
        }
    }

    async fn abort(&self, rollout: &Rollout, cause: RollbackCause, detail: &str) {
        tracing::error!(model = %rollout.candidate, cause = cause.code(), detail, "rolling back");
        let (node, detail) = (Some(self.shared.parts.node), shortened(detail));
        let step = RolloutStep::Abort(Rollback { cause, node, detail });
        self.shared.propose(RegistryChange::Advance(rollout.number, step)).await;
    }
}
