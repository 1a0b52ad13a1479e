//! Keeps a node's models in line with the registry.
//!
//! ```text
//!   view ──┬─► prefetch: registered versions and LoRAs ─► ModelStore ─┐
//!          └─► loader:   the target version ─► Engine, probes ────────┴─► report ─► Proposer
//! ```
//!
//! No message tells a node what to load: like its leases, that is in the view.

mod first;
mod loader;
mod prefetch;
mod probes;

pub use first::is_first_model_pending;

use crate::proposer::Proposer;
use atelier_artifacts::Artifacts;
use atelier_engine::port::{Engine, EngineState, ImageDefaults};
use atelier_ports::model_store::{ModelStore, ModelStoreError};
use atelier_ports::{Clock, Log};
use atelier_state::fleet::{FleetChange, ModelDefaults};
use atelier_state::registry::{Manifest, NodeModels, RegistryChange, StorageFault, VersionId};
use atelier_state::{Command, NodeId, Reply, State, features, limits};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Between two looks at the view. Polling keeps these loops off the path of every log entry.
const POLL: Duration = Duration::from_millis(200);
/// Before something that failed is tried again.
const RETRY: Duration = Duration::from_secs(2);

/// What the model loops work with.
pub struct ModelLoops {
    /// This node.
    pub node: NodeId,
    /// For the view and the status.
    pub log: Arc<dyn Log>,
    /// Proposes reports.
    pub proposer: Proposer,
    /// `None` on a node that does not generate.
    pub engine: Option<Arc<dyn Engine>>,
    /// The files.
    pub store: Arc<dyn ModelStore>,
    /// Stores probe images.
    pub artifacts: Arc<Artifacts>,
    /// For waits and stamps.
    pub clock: Arc<dyn Clock>,
}

/// What the loops have found out in this process.
#[derive(Default)]
struct Findings {
    /// The configured model, once it has been loaded.
    own: Option<Manifest>,
    /// False while the configured model loads for the first time: its files need not be fetched.
    may_fetch: bool,
    /// Whether permanent nodes have the files of `own`. Only an ephemeral worker finds out.
    is_own_copied: bool,
    /// `None` before the first check.
    stored: Option<BTreeSet<VersionId>>,
    load_fault: Option<StorageFault>,
    prefetch_fault: Option<StorageFault>,
}

/// The loops' shared parts.
struct Shared {
    parts: ModelLoops,
    findings: Mutex<Findings>,
}

impl ModelLoops {
    /// Runs until `shutdown`.
    pub async fn run(self, shutdown: CancellationToken) {
        let engine = self.engine.clone();
        let shared = Shared { parts: self, findings: Mutex::default() };
        let generate = async {
            match engine {
                Some(engine) => tokio::join!(loader::run(&shared, engine), prefetch::run(&shared)),
                None => (prefetch::run_without_engine(&shared).await, ()),
            }
        };
        tokio::select! {
            biased;
            () = shutdown.cancelled() => {}
            _ = generate => {}
            () = prefetch::collect(&shared) => {}
            () = shared.report() => {}
            () = shared.copy_own_model() => {}
        }
    }
}

impl Shared {
    fn findings(&self) -> MutexGuard<'_, Findings> {
        self.findings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn state(&self) -> State {
        self.parts.log.view().borrow().state.clone()
    }

    /// Returns the state if it has a registry and is recent enough to act on.
    fn current_state(&self) -> Option<State> {
        let is_current = self.parts.log.status().borrow().follows_closely();
        Some(self.state()).filter(|it| is_current && it.features() >= features::MODEL_REGISTRY)
    }

    /// Runs `work` for as long as `is_wanted` holds.
    async fn run_while<T>(
        &self,
        is_wanted: impl Fn(&State) -> bool,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let unwanted = async {
            while is_wanted(&self.state()) {
                self.parts.clock.sleep(POLL).await;
            }
        };
        tokio::select! {
            biased;
            result = work => Some(result),
            () = unwanted => None,
        }
    }

    /// Proposes a change and waits until the view shows it. A failure is retried by the caller's loop.
    async fn propose(&self, change: RegistryChange) {
        self.propose_command(Command::registry(change, self.parts.clock.wall_ms())).await;
    }

    async fn propose_command(&self, command: Command) {
        match self.parts.proposer.propose(command).await {
            Ok((index, reply)) => {
                // The log is gone only at shutdown.
                let _ = self.parts.log.view().wait_for(|view| view.applied >= index).await;
                let Reply::Refused(refusal) = reply else { return };
                tracing::debug!(%refusal, "a change of the model registry was refused");
            }
            Err(error) => tracing::debug!(%error, "cannot change the model registry"),
        }
        self.parts.clock.sleep(RETRY).await;
    }

    async fn report(&self) {
        let node = self.parts.node;
        loop {
            if let Some(state) = self.current_state().filter(|state| state.node(node).is_some()) {
                let known = state.registry().nodes.get(&node).cloned();
                let mut models = self.models(known.as_ref());
                // A reported model can become active, so it must not exist on this worker alone.
                if state.is_ephemeral(node) && !self.findings().is_own_copied {
                    let is_unknown =
                        |own: &mut Manifest| state.registry().version(own.id()).is_none();
                    models.iter_mut().for_each(|models| drop(models.own.take_if(is_unknown)));
                }
                drop(state);
                if models != known {
                    self.propose(RegistryChange::Report(node, models)).await;
                }
                // The report may just have registered the version, and its first job needs these.
                let defaults = self.unreported_defaults(&self.state());
                if let Some(change) = defaults {
                    self.propose_command(Command::ChangeFleet(change)).await;
                }
            }
            self.parts.clock.sleep(POLL).await;
        }
    }

    /// Returns the defaults of the loaded version if the state lacks them. Nodes need them to accept
    /// jobs while no worker runs.
    fn unreported_defaults(&self, state: &State) -> Option<FleetChange> {
        let EngineState::Ready(info) = self.parts.engine.as_ref()?.ready().borrow().clone() else {
            return None;
        };
        let ImageDefaults { width, height, steps, guided } = info.images?;
        let label = state.registry().version(info.files.manifest.as_ref()?.id())?.manifest.label();
        let is_missing =
            state.features() >= features::FLEET && !state.fleet().defaults.contains_key(&**label);
        let defaults = ModelDefaults::new(width, height, steps, guided);
        is_missing.then(|| FleetChange::SetDefaults(label.to_string(), defaults))
    }

    /// Copies an ephemeral worker's configured model to permanent nodes if it may become active.
    /// Never returns.
    async fn copy_own_model(&self) {
        loop {
            let (state, own) = (self.state(), self.findings().own.clone());
            let own = own.filter(|own| {
                let registry = state.registry();
                let is_new = registry.active.is_none() && registry.version(own.id()).is_none();
                state.is_ephemeral(self.parts.node) && is_new
            });
            drop(state);
            if let Some(own) = own {
                match self.parts.store.copy_to_permanent_nodes(own.blobs()).await {
                    Ok(()) => break,
                    Err(error) => {
                        tracing::info!(%error, "copying the model to the permanent nodes")
                    }
                }
                self.parts.clock.sleep(RETRY).await;
            }
            self.parts.clock.sleep(POLL).await;
        }
        self.findings().is_own_copied = true;
        std::future::pending().await
    }

    /// Returns what to report. What this process does not know yet stays as the last one reported it.
    fn models(&self, known: Option<&NodeModels>) -> Option<NodeModels> {
        let is_configured = self.parts.engine.as_ref()?.has_configured_model();
        let (findings, known) = (self.findings(), known.cloned());
        if known.is_none() && findings.own.is_none() && findings.stored.is_none() {
            return None;
        }
        let known = known.unwrap_or_default();
        Some(NodeModels {
            own: findings.own.clone().or(known.own).filter(|_| is_configured),
            stored: findings.stored.clone().unwrap_or(known.stored),
            fault: findings.load_fault.clone().or_else(|| findings.prefetch_fault.clone()),
        })
    }
}

/// Records why a version is missing. A fault of the same kind keeps its first text, so that figures
/// in it do not cause a log entry at each retry.
fn record_fault(slot: &mut Option<StorageFault>, version: VersionId, error: &ModelStoreError) {
    if slot.as_ref().is_none_or(|fault| (fault.version, fault.kind) != (version, error.kind)) {
        tracing::warn!(%version, %error, "cannot store a model version; retrying");
        *slot = Some(StorageFault { version, kind: error.kind, detail: shortened(&error.detail) });
    }
}

fn shortened(text: &str) -> String {
    text[..text.floor_char_boundary(limits::ERROR_BYTES_MAX)].to_owned()
}
