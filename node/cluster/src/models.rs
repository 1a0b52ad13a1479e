//! Keeps a node's models in line with the registry.
//!
//! ```text
//!   part ──┬─► prefetch: registered versions and LoRAs ─► ModelStore ─┐
//!          └─► loader:   the target version ─► Engine, probes ────────┴─► report ─► Link
//! ```
//!
//! No message tells a node what to load: like its leases, that is in its part of the state.
//! Members also store files for others, which only the whole state tells them.

mod ephemeral;
mod first;
mod loader;
mod member;
mod prefetch;
mod probes;

pub use ephemeral::EphemeralModelLoops;
pub use first::is_first_model_pending;

use crate::proposer::Proposer;
use crate::worker::{Link, MemberLink};
use atelier_artifacts::Artifacts;
use atelier_engine::port::{Engine, EngineState, ImageDefaults};
use atelier_ports::model_store::{ModelStore, ModelStoreError};
use atelier_ports::{Clock, Log};
use atelier_state::fleet::{FleetChange, ModelDefaults};
use atelier_state::part::Part;
use atelier_state::registry::{Manifest, NodeModels, RegistryChange, StorageFault, VersionId};
use atelier_state::{Command, NodeId, Reply, features, limits};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Between two looks at the part. Polling keeps these loops off the path of every log entry.
const POLL: Duration = Duration::from_millis(200);
/// Before something that failed is tried again.
const RETRY: Duration = Duration::from_secs(2);

/// What a member's model loops work with.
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
    /// The stored version that the engine was last asked to load.
    loaded: Option<Manifest>,
    /// Whether the loader is fetching or checking files, after which an unfit engine may start.
    is_repairing: bool,
    /// `None` before the first check.
    stored: Option<BTreeSet<VersionId>>,
    load_fault: Option<StorageFault>,
    prefetch_fault: Option<StorageFault>,
}

/// What the loops work with, on any node.
struct Parts {
    node: NodeId,
    link: Arc<dyn Link>,
    engine: Option<Arc<dyn Engine>>,
    store: Arc<dyn ModelStore>,
    clock: Arc<dyn Clock>,
}

/// The loops' shared parts.
struct Shared {
    parts: Parts,
    findings: Mutex<Findings>,
}

impl ModelLoops {
    /// Runs until `shutdown`.
    pub async fn run(self, shutdown: CancellationToken) {
        let ModelLoops { node, log, proposer, engine, store, artifacts, clock } = self;
        let link = MemberLink::new(node, &*log, proposer, artifacts.clone());
        let shared = Shared::new(Parts { node, link, engine: engine.clone(), store, clock });
        let member = member::Member { shared: &shared, log: &*log, artifacts: &artifacts };
        let generate = async {
            match engine {
                Some(engine) => tokio::join!(loader::run(&shared, engine), member.prefetch()),
                None => (member.prefetch_without_engine().await, ()),
            }
        };
        tokio::select! {
            biased;
            () = shutdown.cancelled() => {}
            _ = generate => {}
            () = member.collect() => {}
            () = shared.report() => {}
        }
    }
}

impl Shared {
    fn new(parts: Parts) -> Shared {
        Shared { parts, findings: Mutex::default() }
    }

    fn findings(&self) -> MutexGuard<'_, Findings> {
        self.findings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn part(&self) -> Arc<Part> {
        self.parts.link.part(&[])
    }

    /// Returns the part if it has a registry and is recent enough to act on.
    fn current_part(&self) -> Option<Arc<Part>> {
        let is_current = self.parts.link.is_current();
        Some(self.part()).filter(|it| is_current && it.features >= features::MODEL_REGISTRY)
    }

    /// Runs `work` for as long as `is_wanted` holds.
    async fn run_while<T>(
        &self,
        is_wanted: impl Fn() -> bool,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let unwanted = async {
            while is_wanted() {
                self.parts.clock.sleep(POLL).await;
            }
        };
        tokio::select! {
            biased;
            result = work => Some(result),
            () = unwanted => None,
        }
    }

    /// Proposes a change and waits until the part shows it. A failure is retried by the caller's loop.
    async fn propose(&self, change: RegistryChange) {
        self.propose_command(Command::registry(change, self.parts.clock.wall_ms())).await;
    }

    async fn propose_command(&self, command: Command) {
        match self.parts.link.propose(command).await {
            Ok((index, reply)) => {
                self.parts.link.applied(index).await;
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
            if let Some(part) = self.current_part().filter(|part| part.node.is_some()) {
                let known = part.registry.nodes.get(&node).cloned();
                let mut models = self.models(known.as_ref());
                if let Some(models) = models.as_mut().filter(|_| part.is_ephemeral) {
                    let is_copied = self.findings().is_own_copied;
                    models.own.take_if(|own| !ephemeral::may_report(&part, own, is_copied));
                }
                if let Some(models) = &mut models
                    && part.features < features::RECORDED_FACTS
                {
                    models.own = models.own.take().map(|own| own.with_variant_origin(None));
                }
                drop(part);
                let origin =
                    |models: &Option<NodeModels>| models.as_ref()?.own.as_ref()?.variant_origin();
                if models != known || origin(&models) != origin(&known) {
                    self.propose(RegistryChange::Report(node, models)).await;
                }
                // The report may just have registered the version, and its first job needs these.
                let defaults = self.unreported_defaults(&self.part());
                if let Some(change) = defaults {
                    self.propose_command(Command::ChangeFleet(change)).await;
                }
            }
            self.parts.clock.sleep(POLL).await;
        }
    }

    /// Returns the defaults of the loaded version if the state lacks them. Nodes need them to accept
    /// jobs while no worker runs.
    fn unreported_defaults(&self, part: &Part) -> Option<FleetChange> {
        let EngineState::Ready(info) = self.parts.engine.as_ref()?.ready().borrow().clone() else {
            return None;
        };
        let ImageDefaults { width, height, steps, guided } = info.images?;
        let label = part.registry.version(info.files.manifest.as_ref()?.id())?.manifest.label();
        let is_missing = part.features >= features::FLEET && !part.defaults.contains(label);
        let defaults = ModelDefaults::new(width, height, steps, guided);
        is_missing.then(|| FleetChange::SetDefaults(label.to_string(), defaults))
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
