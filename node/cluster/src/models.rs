//! Keeps a node's models in line with the registry.
//!
//! ```text
//!   view ──┬─► prefetch: registered versions and LoRAs ─► ModelStore ─┐
//!          └─► loader:   the target version ─► Engine, probes ────────┴─► report ─► Proposer
//! ```
//!
//! No message tells a node what to load: like its leases, that is in the view.

mod loader;
mod prefetch;
mod probes;

use crate::proposer::Proposer;
use atelier_artifacts::Artifacts;
use atelier_engine::port::Engine;
use atelier_ports::model_store::{ModelStore, ModelStoreError};
use atelier_ports::{Clock, Log};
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
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = shutdown.cancelled() => {}
            _ = generate => {}
            () = prefetch::collect(&shared) => {}
            () = shared.report() => {}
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
        let command = Command::registry(change, self.parts.clock.wall_ms());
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
                drop(state);
                let models = self.models(known.as_ref());
                if models != known {
                    self.propose(RegistryChange::Report(node, models)).await;
                }
            }
            self.parts.clock.sleep(POLL).await;
        }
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
