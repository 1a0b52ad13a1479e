//! One machine and the process that runs on it.

mod worker;

use super::Plant;
use super::chronicle::Event;
use super::clock::HostClock;
use super::diary::Serving;
use super::eye::Onlooker;
use super::files::Files;
use super::hardware::{Hardware, Setup, address, http_address};
use super::network::{Network, SimulatedDial};
use super::plan::Shape;
use super::rest::Machine;
use crate::operations::Server;
use crate::world::{Failure, SimulatedDisk};
use atelier_peer::peer::{OriginError, Peer, StartError};
use atelier_ports::Dial;
use atelier_ports::tasks::Group;
use atelier_state::Digest;
use bytes::Bytes;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// A machine of the cluster.
pub(crate) struct Host {
    pub(crate) id: u64,
    pub(crate) hardware: Hardware,
    network: Network,
    onlooker: Onlooker,
    /// How many processes it has had.
    lives: AtomicU64,
    /// Faults that keep it down at the moment.
    down: AtomicU64,
    /// Whether a process is to run: a spare waits for the operator, and a peer that was removed has ended for good.
    enabled: Arc<AtomicBool>,
    process: Mutex<Option<Process>>,
    /// When its newest process began to serve.
    pub(super) started: watch::Sender<Instant>,
}

/// The process of a peer or an ephemeral worker.
struct Process {
    group: Group,
    // Both are None while it starts or stops.
    peer: Option<Arc<Peer>>,
    worker: Option<worker::Running>,
    is_paused: bool,
}

impl Machine for Host {
    fn id(&self) -> u64 {
        self.id
    }

    fn peer(&self) -> Option<Arc<Peer>> {
        self.process().as_ref()?.peer.clone()
    }

    fn holds(&self, digest: Digest) -> bool {
        self.hardware.holds(digest)
    }

    fn level(&self) -> u32 {
        self.hardware.level()
    }

    fn model(&self) -> Option<String> {
        self.hardware.device.model()
    }

    fn generates(&self) -> bool {
        self.hardware.generates()
    }

    fn has_worker(&self) -> bool {
        self.worker().is_some()
    }

    fn begun(&self) -> Vec<Bytes> {
        self.hardware.device.begun()
    }
}

impl Serving for Host {
    fn server(&self) -> Server {
        Server { peer: self.id, life: self.life() }
    }
}

impl Host {
    pub(crate) fn new(
        id: u64,
        (shape, setup): (&Shape, &Setup),
        plant: Option<Plant>,
        (network, onlooker): (&Network, &Onlooker),
        clock: HostClock,
    ) -> Host {
        let hardware = Hardware::new(id, shape, setup, plant, clock);
        onlooker.watch_disk(id, &hardware.disk);
        Host {
            id,
            hardware,
            network: network.clone(),
            onlooker: onlooker.clone(),
            lives: AtomicU64::new(0),
            down: AtomicU64::new(0),
            enabled: Arc::new(AtomicBool::new(id <= shape.peers)),
            process: Mutex::new(None),
            started: watch::Sender::new(Instant::now()),
        }
    }

    /// Starts a process, unless one runs or something keeps the machine down.
    pub(crate) async fn start(&self) {
        if self.hardware.is_ephemeral() {
            return self.start_worker().await;
        }
        let launched = self.launch(|life| self.starting(life)).await;
        let Some((started, group, life)) = launched else { return };
        let mut process = self.process();
        let Some(running) = process.as_mut() else { return };
        match started {
            Ok(peer) => {
                self.note_start();
                let peer = Arc::new(peer);
                self.onlooker.watch_process((self.id, life, self.hardware.level()), &peer);
                self.network.join(address(self.id), peer.routes(), group.clone());
                if self.hardware.serves_http() {
                    self.network.join_later(http_address(self.id), &peer, group.clone());
                }
                self.started.send_replace(Instant::now());
                running.peer = Some(peer.clone());
                let (enabled, network, id) = (self.enabled.clone(), self.network.clone(), self.id);
                let onlooker = self.onlooker.clone();
                group.spawn(async move {
                    let why = tokio::select! {
                        biased;
                        why = peer.given_up() => why,
                        failure = peer.failed() => {
                            return onlooker.accuse("panic", format!("machine {id}: {failure}"));
                        }
                    };
                    network.note(&format!("{id} ends: {why}"));
                    enabled.store(false, Ordering::SeqCst);
                });
            }
            Err(error) => {
                self.network.note(&format!("{} does not start: {error}", self.id));
                self.onlooker.see_refusal(self.id, &error);
                if matches!(error, StartError::Origin(OriginError::Removed { .. })) {
                    self.enabled.store(false, Ordering::SeqCst);
                }
                *process = None;
            }
        }
    }

    /// Runs the start of a new process. Returns its result, with the process's group and life.
    async fn launch<F>(&self, starting: impl FnOnce(u64) -> F) -> Option<(F::Output, Group, u64)>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        let (starting, group, life) = {
            let mut process = self.process();
            let is_kept_down = self.down.load(Ordering::SeqCst) > 0 || !self.is_enabled();
            if process.is_some() || is_kept_down {
                return None;
            }
            let life = 1 + self.lives.fetch_add(1, Ordering::SeqCst);
            let group = self.hardware.group(life);
            let starting = group.spawn(starting(life));
            *process =
                Some(Process { group: group.clone(), peer: None, worker: None, is_paused: false });
            (starting, group, life)
        };
        let started = starting.await.ok()?;
        // It may have been killed meanwhile, and another one started.
        (self.life() == life).then_some((started, group, life))
    }

    fn note_start(&self) {
        self.network.note(&format!("{} starts", self.id));
        self.onlooker.see_start(self.id);
    }

    /// Tries whether a process starts from the disk as it is, while the machine is kept down, and kills it where it does. None
    /// where that was not known in time.
    pub(crate) async fn starts_within(&self, until: Instant) -> Option<Result<(), StartError>> {
        let life = 1 + self.lives.fetch_add(1, Ordering::SeqCst);
        let group = self.hardware.group(life);
        let starting = group.spawn(self.starting(life));
        let started = timeout_at(until, starting).await;
        group.kill();
        self.hardware.disk.crash();
        started.ok()?.ok().map(|started| started.map(drop))
    }

    /// Kills the process and loses what the disk had not synced.
    pub(crate) fn crash(&self) {
        self.end(SimulatedDisk::crash);
    }

    fn end(&self, leave: impl FnOnce(&SimulatedDisk)) {
        let process = self.process().take();
        leave(&self.hardware.disk);
        if self.hardware.is_ephemeral() {
            self.hardware.files.iter().for_each(Files::wipe);
            self.onlooker.note_begun(self.id, self.hardware.device.take_begun());
        }
        self.network.leave(&address(self.id));
        self.network.leave(&http_address(self.id));
        if let Some(Process { group, peer, .. }) = process {
            group.kill();
            drop(peer);
            self.network.note(&format!("{} dies", self.id));
            self.network.tell(Event::Dies { machine: self.id });
        }
    }

    /// Lets a spare start.
    pub(crate) fn enable(&self) {
        self.enabled.store(true, Ordering::SeqCst);
    }

    /// Says whether a process is to run here.
    pub(crate) fn is_enabled(&self) -> bool {
        self.enabled.load(Ordering::SeqCst)
    }

    /// Clears away a process that has ended by itself.
    pub(crate) fn reap(&self) {
        if !self.is_enabled() && self.process().is_some() {
            self.crash();
        }
    }

    /// Keeps the machine down until as many calls of [`Host::release`].
    pub(crate) fn hold(&self) {
        self.down.fetch_add(1, Ordering::SeqCst);
        self.crash();
    }

    /// The same where the process is killed, and the machine keeps what it has written.
    pub(crate) fn hold_killed(&self) {
        self.down.fetch_add(1, Ordering::SeqCst);
        self.end(SimulatedDisk::kill);
    }

    pub(crate) async fn release(&self) {
        self.down.fetch_sub(1, Ordering::SeqCst);
        self.start().await;
    }

    /// Lets the disk fail in some way, and starts another process at the end, when it works again. Half-way one has to start
    /// from the disk as it is.
    pub(crate) async fn fail_disk_until(&self, how: Failure, until: Instant) {
        self.hardware.fail_disk(how);
        sleep((until - Instant::now()) / 2).await;
        self.crash();
        // It may wait for as long as nothing is told.
        let _ = timeout_at(until, self.start()).await;
        sleep_until(until).await;
        self.hardware.disk.mend();
        self.crash();
        self.start().await;
    }

    /// Puts the newest version in the place of the peer's, and starts it.
    pub(crate) async fn upgrade(&self) {
        self.hardware.upgrade();
        self.crash();
        self.start().await;
    }

    pub(crate) fn pause(&self) {
        if let Some(process) = self.process().as_mut() {
            process.is_paused = true;
            process.group.pause();
        }
    }

    pub(crate) fn resume(&self) {
        if let Some(process) = self.process().as_mut() {
            process.is_paused = false;
            process.group.resume();
        }
    }

    pub(super) fn is_paused(&self) -> bool {
        self.process().as_ref().is_some_and(|process| process.is_paused)
    }

    /// Whether a process is starting, running or stopping.
    pub(super) fn has_process(&self) -> bool {
        self.process().is_some()
    }

    /// Says which process it is that runs, or ran last.
    pub(crate) fn life(&self) -> u64 {
        self.lives.load(Ordering::SeqCst)
    }

    fn starting(&self, life: u64) -> impl Future<Output = Result<Peer, StartError>> + use<> {
        let (mut config, overrides) = (self.hardware.config(life), self.hardware.overrides(life));
        if let Some(member) =
            self.hardware.successors().map(address).find(|it| self.network.has(it))
        {
            config.join_through = member;
        }
        let outside = self.hardware.outside(life, self.dial());
        async move { Peer::start_with(&config, outside, None, overrides).await }
    }

    fn dial(&self) -> Arc<dyn Dial> {
        Arc::new(SimulatedDial { network: self.network.clone(), from: address(self.id) })
    }

    fn process(&self) -> MutexGuard<'_, Option<Process>> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
