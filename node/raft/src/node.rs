//! One Raft node: its runtime, startup, shutdown and proposals.

use super::addresses::{Addresses, Moves};
use super::apply::{Marks, StateMachine};
use super::codec;
use super::disk_identity::{self, Disks, OwnDisk};
use super::eager_assign::AtOnce;
use super::fast_failover::{Doubts, Succession};
use super::log_storage::{LogBytes, LogStorage};
use super::members::Changes;
use super::network::NetworkFactory;
use super::options::RaftOptions;
use super::probe::Probe;
use super::proposal_batcher::Confluence;
use super::runtime::supervised;
use super::scrub::Files;
use super::service::RaftService;
use super::snapshots::Shelf;
use super::status::{self, Heard};
use super::types::{Commands, Raft};
use atelier_ports::log::Diagnosis;
use atelier_ports::maintenance::Upkeep;
use atelier_ports::tasks::{self, Failures};
use atelier_ports::view::View;
use atelier_ports::{Dial, Entropy, Log, ProposeError, Proposed, RaftStatus, Store, Tree};
use atelier_proto::peer::v1::raft_server::RaftServer;
use atelier_state::mutants::{self, Mutant};
use atelier_state::{Command, LogIndex, NodeId, Reply, State, limits};
use atelier_storage::{DiskId, Identity, IdentityError, LoadError, identity};
use futures_util::future::BoxFuture;
use openraft::ReadPolicy;
use openraft::errors::{ClientWriteError, ForwardToLeader, RaftError};
use std::collections::BTreeSet;
use std::future::Future;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::sync::watch;

/// A node of the cluster's Raft group. Clones are handles to the same node, which stops on
/// [`RaftNode::shutdown`], or abruptly when the last handle is dropped.
#[derive(Clone)]
pub struct RaftNode {
    pub(super) inner: Arc<Inner>,
}

pub(super) struct Inner {
    pub(super) raft: Raft,
    confluence: Confluence,
    pub(super) options: RaftOptions,
    pub(super) status: watch::Receiver<RaftStatus>,
    pub(super) dial: Arc<dyn Dial>,
    pub(super) disk: OwnDisk,
    pub(super) disks: Disks,
    pub(super) files: Files,
    pub(super) heard: Heard,
    pub(super) moves: Moves,
    doubts: Doubts,
    slow_voter: watch::Sender<Option<(NodeId, Duration)>>,
    pub(super) founding_delay: watch::Sender<Option<String>>,
    view: watch::Receiver<View>,
    marks: Marks,
    // The workers to which this node may assign jobs while it leads.
    trusted: watch::Sender<BTreeSet<NodeId>>,
    pub(super) changes: Changes,
    // Taken at shutdown. The log's thread exits once openraft has dropped its handles.
    home: Mutex<Home>,
    log_thread: Mutex<Option<JoinHandle<()>>>,
}

/// Why a node did not start. The stored data is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The options are invalid or inconsistent.
    #[error("the options cannot be: {0}")]
    Options(String),
    /// The directory belongs to another node, or its identity record is corrupt.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The stored data is corrupt or unreadable.
    #[error(transparent)]
    Load(#[from] LoadError),
    /// openraft rejected the stored data, or a thread could not be started.
    #[error("raft did not start: {0}")]
    Raft(String),
}

impl RaftNode {
    /// Starts a node on its own runtime, resuming from the store's data if there is any.
    ///
    /// `entropy` generates the disk id of a new directory. Serve [`RaftNode::service`] at the
    /// node's address, then initialise a cluster or add this node to one.
    ///
    /// # Errors
    /// See [`StartError`]. The store is left unchanged.
    ///
    /// # Cancel safety
    /// Dropping the future stops whatever was started.
    pub async fn start(
        options: RaftOptions,
        store: Arc<dyn Store>,
        dial: Arc<dyn Dial>,
        entropy: &dyn Entropy,
    ) -> Result<RaftNode, StartError> {
        let config = Arc::new(options.config().map_err(StartError::Options)?);
        let home = Home::of(&options).map_err(|error| raft_error(&error))?;

        let identity = Identity { node: options.node, cluster: options.cluster.clone() };
        let fresh = DiskId::draw(entropy);
        let has_threads = options.threads > 0;
        claim(&store, &identity).await?;
        let place = store.clone();
        let loaded = tasks::blocking(move || load(&place, fresh, has_threads)).await;
        let loaded = loaded.map_err(|error| raft_error(&error))??;
        // The disk id must be durable before peers learn it.
        store.settled(Tree::Log).await.map_err(LoadError::Store)?;

        let (machine, view) = loaded.machine;
        let (marks, files) = (machine.marks(), loaded.files);
        let (log_bytes, log_thread) = (loaded.log.bytes(), loaded.log_thread);

        let (disks, heard, addresses): (Disks, Heard, Arc<Addresses>) = Default::default();
        let cluster = options.cluster.clone();
        let network = NetworkFactory::new(
            cluster,
            dial.clone(),
            disks.clone(),
            heard.clone(),
            addresses.clone(),
        );

        let node = options.node.0;
        let disk = OwnDisk::new(node, loaded.disk, fresh, store);
        let log = loaded.log.with_disk(disk.clone());
        let starting = home.spawn(Raft::new(node, config, network, log, machine));
        let raft = starting.await.map_err(|error| raft_error(&error))?;
        let raft = raft.map_err(|error| raft_error(&error))?;
        // The service checks a leader's entries against the commit index in the metrics, which are
        // empty until openraft answers its first request. If it has stopped, the status reports that.
        drop(raft.with_raft_state(|_| ()).await);

        let watched = (log_bytes, heard.clone(), disk.clone());
        let status = spawn_status(&home, &raft, &options, watched);
        addresses.status.get_or_init(|| status.clone());
        tracing::info!(node, cluster = options.cluster, address = options.address, "raft started");

        let trusted = watch::Sender::default();
        let at_once = AtOnce::new(view.clone().into(), trusted.subscribe());
        let inner = Inner {
            confluence: Confluence::start(&home, raft.clone(), at_once),
            changes: Changes::new(raft.clone()),
            slow_voter: watch::Sender::default(),
            founding_delay: watch::Sender::default(),
            moves: Moves::new(raft.clone(), options.clone(), dial.clone(), addresses),
            raft,
            options,
            status,
            dial,
            disk,
            disks,
            files,
            heard,
            doubts: Doubts::default(),
            view,
            marks,
            trusted,
            home: Mutex::new(home),
            log_thread: Mutex::new(log_thread),
        };

        inner.spawn_loops();
        Ok(RaftNode { inner: Arc::new(inner) })
    }

    /// Returns the gRPC service that peers call.
    pub fn service(&self) -> RaftServer<RaftService> {
        let Inner { raft, options, disk, heard, doubts, moves, .. } = &*self.inner;
        let cluster = options.cluster.clone();
        RaftService::server(
            raft.clone(),
            cluster,
            disk.clone(),
            heard.clone(),
            doubts.clone(),
            moves.clone(),
        )
    }

    /// Returns why this node has stopped participating; `None` while it runs.
    pub fn stopped(&self) -> Option<String> {
        self.inner.status.borrow().stopped.clone()
    }

    /// Returns the panics of Raft's tasks. A storage error is not among them: see
    /// [`RaftNode::stopped`].
    pub fn failures(&self) -> Failures {
        lock(&self.inner.home).failures.clone()
    }

    /// Spawns a task on Raft's threads, so that it runs whenever Raft does. It must not block.
    pub fn spawn(&self, task: BoxFuture<'static, ()>) -> tokio::task::JoinHandle<()> {
        lock(&self.inner.home).spawn(task)
    }

    /// Stops openraft, then the log's writer thread. Every acknowledged entry is on disk.
    ///
    /// # Cancel safety
    /// If the future is dropped, the node still stops eventually.
    pub async fn shutdown(&self) {
        if let Err(error) = self.inner.raft.shutdown().await {
            tracing::warn!(%error, "raft did not end in good order");
        }
        self.inner.disk.finish_marking().await;
        self.inner.files.close();

        let runtime = lock(&self.inner.home).runtime.take();
        let log_thread = lock(&self.inner.log_thread).take();
        let ended = tasks::blocking(move || {
            drop(runtime);
            log_thread.map(JoinHandle::join)
        });
        if !matches!(ended.await, Ok(None | Some(Ok(())))) {
            tracing::warn!("the log's thread did not end in good order");
        }
    }

    async fn propose_entry(&self, commands: Vec<Command>) -> Result<Proposed, ProposeError> {
        if mutants::is(Mutant::AcknowledgedBeforeCommit)
            && let Some(early) = self.early(&commands)
        {
            let (confluence, commands) = (self.inner.confluence.clone(), checked(commands)?);
            tasks::spawn(async move { confluence.propose(commands).await });
            return Ok(early);
        }

        self.inner.confluence.propose(checked(commands)?).await
    }

    /// For an injected bug: the reply to a submission that has not been replicated.
    fn early(&self, commands: &[Command]) -> Option<Proposed> {
        let status = self.inner.status.borrow();
        let [command] = commands else { return None };
        let Command::Submit(submit) = command.action() else { return None };

        let log_index = LogIndex(status.last_log.0 + 1);
        let reply = Reply::Submitted { job: submit.job, duplicate: false, log_index };
        status.is_leader.then(|| Proposed { log_index, replies: vec![reply] })
    }
}

impl Inner {
    /// Starts the tasks that run beside openraft.
    fn spawn_loops(&self) {
        let Inner { raft, options, dial, status, .. } = self;
        let succession = Succession {
            raft: raft.clone(),
            options: options.clone(),
            dial: dial.clone(),
            status: status.clone(),
            view: self.view.clone().into(),
            doubts: self.doubts.clone(),
        };
        let probe = Probe {
            moves: self.moves.clone(),
            options: options.clone(),
            dial: dial.clone(),
            disk: self.disk.clone(),
            status: status.clone(),
            slow_voter: self.slow_voter.clone(),
        };

        let home = lock(&self.home);
        home.spawn(succession.watch());
        home.spawn(super::heartbeats::send(raft.clone(), options.clone(), self.heard.clone()));
        home.spawn(self.changes.clone().finish_interrupted());
        home.spawn(probe.run());
    }
}

impl Log for RaftNode {
    fn propose(&self, commands: Vec<Command>) -> BoxFuture<'_, Result<Proposed, ProposeError>> {
        Box::pin(self.propose_entry(commands))
    }

    fn status(&self) -> watch::Receiver<RaftStatus> {
        self.inner.status.clone()
    }

    fn view(&self) -> watch::Receiver<View> {
        self.inner.view.clone()
    }

    fn read_index(&self) -> BoxFuture<'_, Result<LogIndex, String>> {
        Box::pin(async move {
            if mutants::is(Mutant::StaleReadOfDeposedLeader) {
                return Ok(self.view_handle().applied());
            }

            // Followers may have expired the lease early (`fast_failover`), so ask a quorum.
            let policy = match mutants::is(Mutant::LeaseBelieved) {
                true => ReadPolicy::LeaseRead,
                false => ReadPolicy::ReadIndex,
            };
            let confirmed = self.inner.raft.get_read_log_id(policy).await;
            confirmed.map(|(id, _)| LogIndex(id.index())).map_err(|error| error.to_string())
        })
    }

    fn diagnosis(&self) -> Diagnosis {
        let mut diagnosis = Diagnosis::default();
        diagnosis.lasting_joint = self.inner.changes.lasting_joint();
        diagnosis.clone = self.inner.disk.recent_clone();
        diagnosis.slow_voter = *self.inner.slow_voter.borrow();
        diagnosis.founding_delay = self.inner.founding_delay.borrow().clone();
        diagnosis
    }

    fn trust(&self, workers: &BTreeSet<NodeId>) {
        self.inner.trusted.send_if_modified(|trusted| {
            let modified = trusted != workers;
            if modified {
                trusted.clone_from(workers);
            }
            modified
        });
    }
}

impl Upkeep for RaftNode {
    fn take_snapshot(&self) -> BoxFuture<'_, Result<(LogIndex, u64), String>> {
        Box::pin(
            async move { RaftNode::take_snapshot(self).await.map_err(|error| error.to_string()) },
        )
    }

    fn scrub(&self, through: LogIndex) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(
            async move { self.scrub_through(through).await.map_err(|error| error.to_string()) },
        )
    }

    fn marked(&self, index: LogIndex) -> Option<State> {
        self.inner.marks.at(index)
    }
}

/// The runtime of a node's Raft tasks: its own, or the caller's. It may be dropped where blocking
/// is not allowed.
pub(super) struct Home {
    runtime: Option<Runtime>,
    failures: Failures,
}

impl Home {
    fn of(options: &RaftOptions) -> std::io::Result<Home> {
        let runtime = (options.threads > 0).then(|| runtime(options));
        Ok(Home { runtime: runtime.transpose()?, failures: Failures::default() })
    }

    pub(super) fn spawn<F>(&self, future: F) -> tokio::task::JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let future = supervised(self.failures.clone(), future);
        match &self.runtime {
            Some(runtime) => runtime.spawn(future),
            None => tasks::spawn(future),
        }
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn runtime(options: &RaftOptions) -> std::io::Result<Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(options.threads)
        .thread_name(format!("raft-{}", options.node))
        .enable_all()
        .build()
}

struct Loaded {
    log: LogStorage,
    log_thread: Option<JoinHandle<()>>,
    disk: DiskId,
    files: Files,
    machine: (StateMachine, watch::Receiver<View>),
}

/// Writes the node's identity to a new directory. Each tree is durable before the next is written,
/// so the next start can resume after a crash.
async fn claim(store: &Arc<dyn Store>, identity: &Identity) -> Result<(), StartError> {
    loop {
        let (place, own) = (store.clone(), identity.clone());
        let marked = tasks::blocking(move || identity::claim(place.as_ref(), &own)).await;
        match marked.map_err(|error| raft_error(&error))?? {
            Some(tree) => store.settled(tree).await.map_err(LoadError::Store)?,
            None => return Ok(()),
        }
    }
}

fn load(store: &Arc<dyn Store>, fresh: DiskId, has_threads: bool) -> Result<Loaded, StartError> {
    let is_retired = identity::is_retired(store.as_ref()).map_err(LoadError::Store)?;
    identity::check_fit(store.as_ref()).map_err(|error| match error {
        // The remedy for damage would discard a directory that may be the only copy.
        LoadError::Corrupt { reason, .. } if is_retired => StartError::Raft(reason),
        error => error.into(),
    })?;
    let disk = identity::disk(store.as_ref(), fresh)?;

    let (shelf, meta, state) = Shelf::open(store)?;
    let (log, log_thread) = match has_threads {
        true => LogStorage::open(store).map(|(log, thread)| (log, Some(thread)))?,
        false => (LogStorage::open_here(store)?, None),
    };

    if log.purged() > meta.last_log_id {
        let purged = log.purged().map_or(0, |id| id.index());
        let reason = format!("the log was purged through {purged}, no snapshot goes that far");
        let (place, at) = (store.place(Tree::State), "snapshot".to_owned());
        return Err(LoadError::Corrupt { place, at, reason }.into());
    }

    let files = Files::new(shelf.clone(), log.clone());
    let machine = StateMachine::new(shelf, meta, state);
    Ok(Loaded { log, log_thread, disk, files, machine })
}

fn spawn_status(
    home: &Home,
    raft: &Raft,
    options: &RaftOptions,
    watched: (LogBytes, Heard, OwnDisk),
) -> watch::Receiver<RaftStatus> {
    let first = RaftStatus { node: options.node, ..RaftStatus::default() };
    let (sender, receiver) = watch::channel(first);
    let (raft, metrics) = (raft.clone(), raft.metrics());
    home.spawn(status::publish(raft, metrics, options.clone(), watched, sender));
    receiver
}

/// Builds an entry's payload, unless it exceeds a limit.
fn checked(commands: Vec<Command>) -> Result<Commands, ProposeError> {
    let refused = |reason: String| Err(ProposeError::Refused(reason));
    if commands.is_empty() || commands.len() > limits::ENTRY_COMMANDS_MAX {
        let (count, max) = (commands.len(), limits::ENTRY_COMMANDS_MAX);
        return refused(format!("{count} commands are not 1 to {max}"));
    }

    let commands = Commands::new(commands);
    let bytes = commands.encoded(codec::encode_commands).len();
    if bytes > limits::ENTRY_BYTES_MAX {
        let max = limits::ENTRY_BYTES_MAX;
        return refused(format!("the entry has {bytes} bytes, more than {max}"));
    }

    Ok(commands)
}

pub(super) fn propose_error(
    error: RaftError<super::types::TypeConfig, ClientWriteError<super::types::TypeConfig>>,
) -> ProposeError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            ProposeError::NotLeader { leader: leader_of(forward) }
        }
        RaftError::APIError(discarded @ ClientWriteError::LogEntryDiscarded(_)) => {
            ProposeError::Unknown(discarded.to_string())
        }
        RaftError::APIError(other) => ProposeError::Unknown(other.to_string()),
        RaftError::Fatal(fatal) => ProposeError::Stopped(fatal.to_string()),
    }
}

pub(super) fn leader_of(
    forward: ForwardToLeader<super::types::TypeConfig>,
) -> Option<(NodeId, String)> {
    let address = disk_identity::address_of(&forward.leader_node?).to_owned();
    Some((NodeId(forward.leader_id?), address))
}

fn raft_error(error: &dyn std::fmt::Display) -> StartError {
    StartError::Raft(error.to_string())
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
