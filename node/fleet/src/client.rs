//! The worker's end: runs the worker loop over requests to one permanent node at a time.
//!
//! ```text
//!   enroll ─► session: heartbeats, steps ══► its node ══► parts ─► Remote ─► Supervisor, model loops
//!                │                                                    │
//!                └─ search: the next node, when this one is silent    └─► reports, images, files
//! ```
//!
//! A request waits until the worker is attached, and is repeated when it moves. The only files are
//! model versions, which stay as a cache, and the LoRAs and ControlNets of jobs, which do not.

mod connection;
mod engine;
mod enroll;
mod files;
mod link;
mod remote;
mod search;
mod session;
#[cfg(test)]
mod tests;
mod transfers;

use atelier_cluster::models::EphemeralModelLoops;
use atelier_cluster::traces::{self, Tracer};
use atelier_cluster::worker::{Assignment, Link, LinkedParts, Supervisor, SupervisorSettings};
use atelier_engine::port::{Engine, EngineState};
use atelier_ports::model_store::ModelStore;
use atelier_ports::traces::Traces;
use atelier_ports::{Clock, Dial, Entropy, tasks};
use atelier_state::part::Part;
use atelier_state::{Author, Command, NodeId, RemoveNode, features};
use files::Stores;
use remote::Remote;
use session::Session;
use std::fmt;
use std::future::pending;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

/// For leaving the cluster. Afterwards the leader removes the worker when its time is up.
const LEAVE_MAX: Duration = Duration::from_secs(4);

/// What a worker authenticates with.
#[derive(Clone)]
#[non_exhaustive]
pub enum Credential {
    /// A worker key, which allows only the worker's own work.
    Key(String),
    /// The cluster token; empty for a cluster that has none.
    ClusterToken(String),
}

/// Where a worker keeps model files.
#[derive(Clone)]
#[non_exhaustive]
pub enum ModelFiles {
    /// Nowhere: its engine needs none.
    None,
    /// On its disk.
    Directory {
        /// A folder that belongs to this worker alone.
        store: PathBuf,
        /// The model of its configuration; may be empty.
        configured: PathBuf,
    },
    /// In a store that fetches them by itself.
    Custom(Arc<dyn ModelStore>),
}

/// What a worker depends on.
#[derive(Clone)]
#[non_exhaustive]
pub struct WorkerParts {
    /// Opens connections to permanent nodes.
    pub dial: Arc<dyn Dial>,
    /// For waits and stamps.
    pub clock: Arc<dyn Clock>,
    /// For the nonce, and for jitter.
    pub entropy: Arc<dyn Entropy>,
    /// Without one, the worker stays attached and gets no jobs.
    pub engine: Option<Arc<dyn Engine>>,
    /// Default [`ModelFiles::None`], which a pool's worker always has.
    pub models: ModelFiles,
    /// Takes the spans of attempts.
    pub traces: Option<Arc<dyn Traces>>,
    /// Is called as each attempt begins; must return at once.
    pub census: Arc<dyn Fn(&Assignment) + Send + Sync>,
}

/// How a worker finds its cluster, and what it says about itself.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct WorkerOptions {
    /// Of permanent nodes, each `http://host:port`.
    pub addresses: Vec<String>,
    /// What [`RemoteWorker::nodes`] returned before a restart. These are tried after `addresses`.
    pub remembered: Vec<String>,
    /// What it authenticates with.
    pub credential: Credential,
    /// Its host name, for display.
    pub host: String,
    /// Empty: that of the node through which it enrolls.
    pub region: String,
    /// Jobs that it holds for each engine that is ready. Default 1.
    pub slots: u32,
    /// The name of its first GPU, for display.
    pub gpu: String,
    /// The highest feature level that it supports. Default the latest.
    pub features: u32,
    /// How long its jobs may continue when it stops. Default none: image jobs have checkpoints.
    pub grace: Duration,
}

/// Why a worker cannot start or continue. Each text has the cause and the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WorkerEnd {
    /// Its key, token, TLS settings, version or pool is not accepted.
    #[error("{0}")]
    Refused(String),
    /// An operator or the leader has removed it.
    #[error("{0}")]
    Removed(String),
    /// No node has served it for too long.
    #[error("{0}")]
    Unreachable(String),
    /// None of its engines can start.
    #[error("{0}")]
    Unfit(String),
    /// One of its background tasks has failed.
    #[error(transparent)]
    Failed(tasks::TaskFailure),
}

/// An ephemeral worker that has enrolled. Dropping it is a crash.
pub struct RemoteWorker {
    remote: Arc<Remote>,
    models: ModelFiles,
    shutdown: CancellationToken,
    session: AbortOnDropHandle<()>,
    work: AbortOnDropHandle<()>,
    failures: tasks::Failures,
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Credential::Key(_) => "Key(hidden)",
            Credential::ClusterToken(_) => "ClusterToken(hidden)",
        })
    }
}

impl fmt::Debug for RemoteWorker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteWorker").field("node", &self.node()).finish_non_exhaustive()
    }
}

impl WorkerParts {
    /// Creates the parts of a worker without model files and traces.
    pub fn new(
        dial: Arc<dyn Dial>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        engine: Option<Arc<dyn Engine>>,
    ) -> WorkerParts {
        let (models, census) = (ModelFiles::None, Arc::new(|_: &Assignment| {}));
        WorkerParts { dial, clock, entropy, engine, models, traces: None, census }
    }
}

impl WorkerOptions {
    /// Creates the defaults.
    pub fn new(addresses: Vec<String>, credential: Credential) -> WorkerOptions {
        WorkerOptions {
            addresses,
            remembered: Vec::new(),
            credential,
            host: String::new(),
            region: String::new(),
            slots: 1,
            gpu: String::new(),
            features: features::LATEST,
            grace: Duration::ZERO,
        }
    }
}

impl RemoteWorker {
    /// Enrolls, which is retried for two minutes, and starts to work.
    ///
    /// # Errors
    /// [`WorkerEnd::Refused`] or [`WorkerEnd::Unreachable`].
    pub async fn start(
        mut parts: WorkerParts,
        options: WorkerOptions,
    ) -> Result<RemoteWorker, WorkerEnd> {
        files::delete_job_files(&parts.models).await;
        if parts.engine.as_ref().is_some_and(|engine| engine.pool().is_some()) {
            parts.models = ModelFiles::None;
        }
        let enrolled = enroll::enroll(&parts, &options).await?;
        let remote = Arc::new(Remote::new(&parts, &options, &enrolled.reply));
        let settings = SupervisorSettings {
            slots: options.slots,
            checkpoint_steps: enrolled.reply.checkpoint_steps,
            lease: remote.lease,
            ..SupervisorSettings::new(&enrolled.reply.cluster, remote.node, &enrolled.address)
        };
        let session = Session::new(remote.clone(), options.addresses, enrolled).run();
        let (models, shutdown) = (parts.models.clone(), CancellationToken::new());
        let has_key = matches!(options.credential, Credential::Key(_));
        let work = work(remote.clone(), parts, settings, options.grace, has_key, shutdown.clone());

        let failures = tasks::Failures::default();
        let session = failures.report_panic("session", Box::pin(session));
        let work = failures.report_panic("supervisor", Box::pin(work));
        let session = AbortOnDropHandle::new(tasks::spawn(session.in_current_span()));
        let work = AbortOnDropHandle::new(tasks::spawn(work.in_current_span()));
        Ok(RemoteWorker { remote, models, shutdown, session, work, failures })
    }

    /// Returns its id.
    pub fn node(&self) -> NodeId {
        self.remote.node
    }

    /// Watches its part of the state, which is empty until it has attached.
    pub fn part(&self) -> watch::Receiver<Arc<Part>> {
        self.remote.part.subscribe()
    }

    /// Returns the address of its node; `None` while no node acknowledges its heartbeats.
    pub fn attached_to(&self) -> Option<String> {
        self.remote.attached.borrow().as_ref().map(|connection| connection.address.clone())
    }

    /// Returns the addresses of the permanent nodes, as the cluster last named them.
    pub fn nodes(&self) -> Vec<String> {
        self.remote.nodes.lock().iter().map(|node| node.address.clone()).collect()
    }

    /// Lists why it cannot run jobs now; empty if it is ready.
    pub fn unready_reasons(&self) -> Vec<String> {
        let mut reasons =
            Vec::from_iter(self.remote.end.borrow().as_ref().map(|it| it.to_string()));
        if !self.remote.is_current() {
            reasons.push("it is not attached to a node of the cluster".to_owned());
        }
        let Some(engine) = &self.remote.engine else { return reasons };
        let (state, part) = (engine.ready().borrow().clone(), self.remote.part.borrow().clone());
        let is_target = |model: &str| {
            part.target_version().is_none_or(|version| **version.manifest.label() == *model)
        };
        let level = part.features;
        if self.remote.has_pool && self.remote.is_current() && level < features::POOLS {
            reasons.push(format!(
                "pools need feature level {}, and the cluster is at {level}; upgrade every node \
                 and worker",
                features::POOLS
            ));
        }
        reasons.extend(match state {
            EngineState::Loading { .. } if self.remote.has_pool => {
                Some("the upstream server is starting".to_owned())
            }
            EngineState::Loading { .. } => Some("the engine is loading its model".to_owned()),
            EngineState::Unfit(error) => Some(format!("the engine is unfit: {error}")),
            EngineState::Ready(info) if !is_target(&info.model) => {
                Some("the engine has yet to load the cluster's model version".to_owned())
            }
            EngineState::Ready(_) => {
                let has_slots = part.node.as_ref().is_some_and(|node| node.slots > 0);
                (!has_slots).then(|| "the cluster has not registered its slots yet".to_owned())
            }
        });
        reasons
    }

    /// Returns when the worker cannot continue. Call [`RemoteWorker::abandon`] then.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn ended(&self) -> WorkerEnd {
        tokio::select! {
            biased;
            failure = self.failures.first() => WorkerEnd::Failed(failure),
            end = self.remote.ended() => end,
        }
    }

    /// Hands its jobs over, and leaves the cluster. Takes less than ten seconds after its grace.
    pub async fn stop(mut self) {
        self.shutdown.cancel();
        if let Err(error) = (&mut self.work).await {
            tracing::error!(node = %self.remote.node, %error, "the worker loop failed");
        }
        self.leave().await;
    }

    /// Stops its jobs at once, and leaves the cluster if it still can, which requeues them.
    pub async fn abandon(mut self) {
        self.work.abort();
        drop((&mut self.work).await);
        self.leave().await;
    }

    async fn leave(mut self) {
        let node = self.remote.node;
        let remove = Command::RemoveNode(RemoveNode { node, author: Author::default() });
        let was_cut_off = self.session.is_finished();
        let has_left = tokio::select! {
            biased;
            // The node may end the stream of a removed worker before it replies.
            _ = &mut self.session => true,
            removed = self.remote.propose(remove) => removed.is_ok(),
            () = self.remote.clock.sleep(LEAVE_MAX) => false,
        };
        self.session.abort();
        match has_left {
            _ if was_cut_off => {}
            true => tracing::info!(%node, "left the cluster"),
            false => tracing::warn!(%node, "cannot leave; the leader will remove this worker"),
        }
        files::delete_job_files(&self.models).await;
    }
}

/// Runs the worker loop and the model loops until they have drained, or the worker has ended.
async fn work(
    remote: Arc<Remote>,
    parts: WorkerParts,
    settings: SupervisorSettings,
    grace: Duration,
    has_key: bool,
    shutdown: CancellationToken,
) {
    let WorkerParts { clock, entropy, engine, models, traces, census, .. } = parts;
    let (node, stores) = (remote.node, Stores::open(models, &remote));
    let mut linked = LinkedParts::new(remote.clone(), engine.clone(), clock.clone());
    linked.census = census;
    if let Some(sink) = traces {
        linked.tracer = Tracer::new(traces::Parts { sink, clock: clock.clone(), entropy, node });
    }
    let supervisor = Supervisor::linked(linked, settings).with_models(stores.of_jobs.clone());
    let mut refusal = supervisor.refusal();
    let refused = async { refusal.wait_for(Option::is_some).await.ok()?.clone() };
    let loops = engine.zip(stores.of_versions.clone()).map(|(engine, store)| {
        EphemeralModelLoops::new(node, remote.clone(), engine, store, clock.clone())
    });
    let models = async {
        if let Some(loops) = &loops {
            let offers = stores.offer_loras(&remote, has_key);
            tokio::join!(loops.run(), stores.collect_job_files(&*clock), offers);
        }
        pending::<()>().await;
    };
    let is_repairing = || loops.as_ref().is_some_and(EphemeralModelLoops::is_repairing);
    tokio::select! {
        biased;
        _ = remote.ended() => {}
        Some(cause) = refused => remote.end_with(WorkerEnd::Refused(cause)),
        () = supervisor.with_grace(grace).run(shutdown) => {}
        end = engine::watch(&remote, is_repairing) => remote.end_with(end),
        () = models => {}
    }
}
