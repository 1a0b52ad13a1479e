//! The worker: registers the node, runs the jobs that are leased to it and sends heartbeats.
//!
//! ```text
//!   part ─────────┐              ┌─► Duties (pure): start, stop
//!   engine state ─┼─► one loop ──┼─► registration ─► Link
//!   attempts end ─┤              └─► attempts: Engine ─► images ─► Complete or Fail ─► Link
//!   shutdown ─────┘                       │
//!                    heartbeats ◄── what runs
//! ```
//!
//! Owns this node's process as the cluster knows it: its incarnation, slots and attempts. It must
//! not know how pictures are drawn, nor who schedules. No message tells it what to do: its leases
//! are in its part of the state, which it reads through a [`Link`], on a member and on an ephemeral
//! worker alike. Each lease is started once, by its token. A peer without an engine registers
//! with no slots, so that it is known and heard.
//!
//! On shutdown it takes its slots out of the roster, and hands its jobs over with their checkpoints.
//! The jobs of served models and pools have none, so they first get a grace period to finish.
//! The proposer must outlive it.

mod attempt;
mod catalog;
mod checkpointer;
mod health;
mod heartbeat;
mod job_error;
mod labels;
mod link;
mod lookahead;
mod member;
mod meter;
mod overlap;
mod reconcile;
mod registration;
mod uploads;

pub use health::AcceptTimes;
pub use link::{LeaseKey, LeaseLink, Link, Progress, Signs};
pub(crate) use member::MemberLink;
pub(crate) use overlap::ADVANCE_WAIT_MAX;
pub use reconcile::{Assignment, Duties, Duty};
pub use registration::BETWEEN_CLASSES;

use crate::liveness::LivenessTable;
use crate::progress::ProgressBoard;
use crate::proposer::Proposer;
use crate::traces::Tracer;
use atelier_artifacts::Artifacts;
use atelier_artifacts::checkpoints::Checkpoints;
use atelier_engine::port::{Engine, EngineState};
use atelier_net::channel_pool::Lines;
use atelier_ports::model_store::ModelStore;
use atelier_ports::tasks;
use atelier_ports::{Clock, Log};
use atelier_state::command::{Command, Revoke};
use atelier_state::job::JobId;
use atelier_state::lease::RevokeReason;
use atelier_state::limits;
use atelier_state::mutants::{self, Mutant};
use atelier_state::part::{Outcome, Part};
use atelier_state::roster::NodeId;
use attempt::{AttemptParts, Orders};
use futures_util::future::{join, join_all};
use futures_util::stream::{BoxStream, StreamExt};
use health::Health;
use member::MemberLeases;
use overlap::Turns;
use registration::{Registered, Registration};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::{Id, JoinError, JoinSet};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;
use uploads::Uploads;

/// What the supervisor works with.
#[derive(Clone)]
pub struct SupervisorParts {
    /// This node's log, for its view and status.
    pub log: Arc<dyn Log>,
    /// The way into the log.
    pub proposer: Proposer,
    /// Draws; none on a witness.
    pub engine: Option<Arc<dyn Engine>>,
    /// Keeps the pictures.
    pub artifacts: Arc<Artifacts>,
    /// Keeps what an attempt has reached, and knows what earlier ones have.
    pub checkpoints: Arc<Checkpoints>,
    /// Takes the steps.
    pub board: Arc<ProgressBoard>,
    /// Takes this node's own signs of life while it leads.
    pub liveness: Arc<LivenessTable>,
    /// The way to the leader.
    pub lines: Arc<Lines>,
    /// For waits and stamps.
    pub clock: Arc<dyn Clock>,
    /// Tells attempts to whoever collects traces.
    pub tracer: Tracer,
    /// Hears of each attempt as it begins, to count it; must return at once.
    pub census: Arc<dyn Fn(&Assignment) + Send + Sync>,
    /// Hears when this node takes the lead over: who had it before, and for how long nobody did; must
    /// return at once.
    pub taken_over: Arc<dyn Fn(NodeId, Duration) + Send + Sync>,
}

/// What the supervisor works with, wherever the state is.
#[derive(Clone)]
#[non_exhaustive]
pub struct LinkedParts {
    /// Reads the state and proposes.
    pub link: Arc<dyn Link>,
    /// Carries heartbeats, progress, inputs and checkpoints.
    pub leases: Arc<dyn LeaseLink>,
    /// `None` on a node that does not generate.
    pub engine: Option<Arc<dyn Engine>>,
    /// For waits and stamps.
    pub clock: Arc<dyn Clock>,
    /// As [`SupervisorParts::tracer`].
    pub tracer: Tracer,
    /// As [`SupervisorParts::census`].
    pub census: Arc<dyn Fn(&Assignment) + Send + Sync>,
}

impl LinkedParts {
    /// Creates parts that neither trace nor count attempts.
    pub fn new(
        link: Arc<impl Link + LeaseLink>,
        engine: Option<Arc<dyn Engine>>,
        clock: Arc<dyn Clock>,
    ) -> LinkedParts {
        let (tracer, census) = (Tracer::default(), Arc::new(|_: &Assignment| {}));
        LinkedParts { link: link.clone(), leases: link, engine, clock, tracer, census }
    }
}

/// Who this worker is.
#[derive(Clone, Debug)]
pub struct SupervisorSettings {
    /// Name of the cluster; a leader of another one refuses.
    pub cluster: String,
    /// This node.
    pub node: NodeId,
    /// Where its gRPC listens, `http://host:port`.
    pub address: String,
    /// Jobs that it holds at a time for each of its engines that is ready. Default 1; it then gets
    /// the next image job in advance, shortly before one ends.
    pub slots: u32,
    /// Steps between checkpoints. Default 0: after each step that costs more than a quarter of a
    /// second.
    pub checkpoint_steps: u32,
    /// It votes, and never has an engine.
    pub witness: bool,
    /// The served model of its engine, so that it is registered before the engine is ready.
    pub serves: Option<Arc<str>>,
    /// Silence after which the leader takes leases back; a beat goes out eight times as often.
    /// Default 2 s, the same on all nodes.
    pub lease: Duration,
    /// For giving everything back at shutdown. Default 5 s.
    pub drain: Duration,
}

impl SupervisorSettings {
    /// Makes the defaults for a node.
    pub fn new(cluster: impl Into<String>, node: NodeId, address: impl Into<String>) -> Self {
        SupervisorSettings {
            cluster: cluster.into(),
            node,
            address: address.into(),
            slots: 1,
            checkpoint_steps: 0,
            witness: false,
            serves: None,
            lease: Duration::from_secs(2),
            drain: Duration::from_secs(5),
        }
    }
}

/// How long a worker without leases says farewell.
const FAREWELL_MAX: Duration = Duration::from_millis(500);

/// The worker's loop.
pub struct Supervisor {
    parts: LinkedParts,
    settings: SupervisorSettings,
    // The mutex is never locked. It makes the supervisor `Sync`, which a boxed stream is not.
    changes: tokio::sync::Mutex<BoxStream<'static, ()>>,
    engine_state: watch::Receiver<EngineState>,
    // There is no engine, or it will not say anything more.
    engine_is_mute: bool,
    models: Option<Arc<dyn ModelStore>>,
    grace: Duration,
    registration: Registration,
    registering: JoinSet<Registered>,
    duties: Duties,
    health: Arc<Health>,
    uploads: Arc<Uploads>,
    attempts: JoinSet<()>,
    running: BTreeMap<LeaseKey, Running>,
    works: u64,
    turns: Turns,
    signs: watch::Sender<Signs>,
}

struct Running {
    task: Id,
    orders: Orders,
}

enum Event {
    Part,
    Engine,
    AttemptEnded(Id),
    Registered(Registered),
    Tick,
    Shutdown,
}

impl Supervisor {
    /// Makes the loop of a member; `run` it.
    ///
    /// # Panics
    /// When the slots are more than a node may have.
    pub fn new(parts: SupervisorParts, settings: SupervisorSettings) -> Supervisor {
        let SupervisorParts { log, proposer, engine, artifacts, clock, tracer, census, .. } =
            parts.clone();
        let link = MemberLink::new(settings.node, &*log, proposer, artifacts);
        let leases = Arc::new(MemberLeases { parts, settings: settings.clone() });
        Supervisor::linked(LinkedParts { link, leases, engine, clock, tracer, census }, settings)
    }

    /// Makes the loop over any link; `run` it.
    ///
    /// # Panics
    /// When the slots are more than a node may have.
    pub fn linked(parts: LinkedParts, settings: SupervisorSettings) -> Supervisor {
        assert!(settings.slots <= limits::SLOTS_MAX);
        let changes = tokio::sync::Mutex::new(parts.link.changes());
        let engine_state = match &parts.engine {
            Some(engine) => engine.ready(),
            None => watch::channel(EngineState::Unfit("this node has no engine".to_owned())).1,
        };
        // Rises with each start as long as the wall clock does; where it went back, the roster
        // tells.
        let incarnation = parts.clock.wall_ms().max(1);
        let signs = Signs { incarnation, running: Vec::new() };
        let pool = parts.engine.as_ref().and_then(|engine| engine.pool());
        Supervisor {
            registration: Registration::new(&settings, incarnation).in_pool(pool),
            uploads: Uploads::new(parts.link.clone(), parts.clock.clone()),
            duties: Duties::new(settings.node),
            health: Health::new(settings.node, parts.clone()),
            parts,
            settings,
            changes,
            engine_state,
            engine_is_mute: false,
            models: None,
            grace: Duration::ZERO,
            registering: JoinSet::new(),
            attempts: JoinSet::new(),
            running: BTreeMap::new(),
            works: 0,
            turns: Turns::default(),
            signs: watch::Sender::new(signs),
        }
    }

    /// Sets the store from which attempts get their LoRAs.
    #[must_use]
    pub fn with_models(self, models: Option<Arc<dyn ModelStore>>) -> Supervisor {
        Supervisor { models, ..self }
    }

    /// Sets how long running jobs may continue at shutdown before they are handed over.
    #[must_use]
    pub fn with_grace(self, grace: Duration) -> Supervisor {
        Supervisor { grace, ..self }
    }

    /// Watches why the cluster refuses this worker its queue, with the remedy.
    ///
    /// The loop then registers without slots, and asks again now and then.
    pub fn refusal(&self) -> watch::Receiver<Option<String>> {
        self.registration.refusal()
    }

    /// Works until `shutdown`, then drains.
    pub async fn run(mut self, shutdown: CancellationToken) {
        let beats_end = CancellationToken::new();
        let beats = self.parts.leases.heartbeats(self.signs.subscribe(), beats_end.clone());
        let beater = tasks::spawn(beats);
        let health = self.health.clone().run(self.signs.subscribe());
        let (node, parts, uploads) = (self.settings.node, self.parts.clone(), self.uploads.clone());
        let catalog = catalog::keep_reporting(node, parts, uploads, self.signs.subscribe());
        let lookahead = lookahead::run(self.parts.clone(), self.signs.subscribe());
        tokio::select! {
            biased;
            () = self.work(&shutdown) => {}
            never = lookahead => match never {},
            never = health => match never {},
            never = catalog => match never {},
        }
        self.drain().await;
        beats_end.cancel();
        if let Err(error) = beater.await {
            tracing::error!(node = %self.settings.node, %error, "the beater died");
        }
    }

    async fn work(&mut self, shutdown: &CancellationToken) {
        loop {
            self.attend();
            loop {
                match self.next_event(shutdown).await {
                    Event::Shutdown => return,
                    Event::Part if mutants::is(Mutant::LostWakeup) => {}
                    // The tick would hide that bug.
                    Event::Tick if mutants::is(Mutant::LostWakeup) && self.has_leases() => {}
                    Event::Part | Event::Engine => break,
                    Event::Tick => break self.registration.tick(),
                    Event::Registered(registered) => {
                        self.registration.take(registered);
                        break;
                    }
                    // Duties come from the part, and that has not changed.
                    Event::AttemptEnded(task) => self.end_attempts(task),
                }
            }
        }
    }

    async fn next_event(&mut self, shutdown: &CancellationToken) -> Event {
        tokio::select! {
            biased;
            () = shutdown.cancelled() => Event::Shutdown,
            Some(ended) = self.attempts.join_next_with_id() => {
                Event::AttemptEnded(ended_task(ended))
            }
            Some(registered) = self.registering.join_next() => {
                Event::Registered(registered.unwrap_or(Registered::Failed))
            }
            changed = self.changes.get_mut().next() => match changed {
                Some(()) => Event::Part,
                None => Event::Shutdown,
            },
            changed = self.engine_state.changed(), if !self.engine_is_mute => {
                self.engine_is_mute = changed.is_err();
                Event::Engine
            }
            // For what comes with neither: that this node has become a member.
            () = self.parts.clock.sleep(self.settings.lease) => Event::Tick,
        }
    }

    /// Brings registration and attempts in line with the part and the engine.
    fn attend(&mut self) {
        let running: Vec<JobId> = self.running.keys().map(|(job, _)| *job).collect();
        let part = self.parts.link.part(&running);
        // Before they are looked at: a later change wakes the loop again.
        self.engine_state.mark_unchanged();
        let engines = self.parts.engine.as_ref().map_or_else(Vec::new, |engine| engine.engines());
        if self.registering.is_empty()
            && self.parts.link.is_member()
            && let Some(register) = self.registration.wanted(&part, &engines)
        {
            let (link, clock) = (self.parts.link.clone(), self.parts.clock.clone());
            let registering =
                registration::register(link, clock, register, self.registration.protocol());
            self.registering.spawn(tasks::joined(registering));
        }
        let incarnation = self.registration.incarnation();
        for duty in self.duties.decide_from(&part, incarnation) {
            match duty {
                Duty::Start(assignment) => self.start(assignment, &part),
                Duty::Stop { job, token } => self.stop((job, token), &part),
            }
        }
        self.tell_signs();
    }

    fn has_leases(&self) -> bool {
        !self.parts.link.part(&[]).leases.is_empty()
    }

    fn start(&mut self, assignment: Assignment, part: &Part) {
        let key = (assignment.job, assignment.token);
        let Some(engine) = self.parts.engine.clone() else {
            // Nobody gives a lease to a node without slots. The reaper takes it back all the same.
            return self.duties.finished(key);
        };
        let (node, job, token) = (self.settings.node, assignment.job, assignment.token);
        tracing::info!(%node, %job, %token, "attempt begins");
        self.works += 1;
        (self.parts.census)(&assignment);
        let record = part.node.as_ref().filter(|node| node.serves.is_none());
        if record.is_some() && !self.running.is_empty() {
            engine.plan_ahead(&assignment.kind, &assignment.parameters);
        }
        // With more slots than engines, the next job is there anyway.
        let slots = record.filter(|_| self.settings.slots == 1).map(|it| it.slots.max(1) as usize);
        let parts = AttemptParts {
            turn: self.turns.join(self.works, slots),
            engine,
            link: self.parts.link.clone(),
            leases: self.parts.leases.clone(),
            clock: self.parts.clock.clone(),
            tracer: self.parts.tracer.clone(),
            health: self.health.clone(),
            uploads: self.uploads.clone(),
            models: self.models.clone(),
            model: part.lease(job).and_then(|lease| lease.model.clone()),
            work: self.works,
            checkpoint_steps: self.settings.checkpoint_steps,
        };
        let orders = Orders::default();
        let attempt = attempt::run(parts, assignment, orders.clone());
        let span = tracing::info_span!("job", %node, %job, %token);
        let task = self.attempts.spawn(tasks::joined(attempt.instrument(span))).id();
        self.running.insert(key, Running { task, orders });
    }

    fn stop(&mut self, key: LeaseKey, part: &Part) {
        let (job, token) = key;
        tracing::info!(node = %self.settings.node, %job, %token, "lease has ended, attempt stops");
        if let Some(running) = self.running.get(&key) {
            let outcome = part.outcomes.get(&job);
            if matches!(outcome, None | Some(Outcome::Unknown | Outcome::Unfinished)) {
                running.orders.taken_back.cancel();
            }
            running.orders.stop.cancel();
        }
    }

    /// Gives every running job back: each engine stops at its next step boundary, the checkpoint of
    /// that step goes to another peer, and then the attempt itself proposes Revoke. One that has
    /// its pictures says so instead. The attempts end by themselves; wait for that.
    fn hand_over_after(&self, grace: Duration) -> impl Future<Output = ()> + use<> {
        let orders: Vec<Orders> = self.running.values().map(|it| it.orders.clone()).collect();
        let grace = (!grace.is_zero()).then(|| self.parts.clock.sleep(grace));
        async move {
            if let Some(grace) = grace {
                grace.await;
            }
            orders.iter().for_each(|orders| orders.hand_over.cancel());
        }
    }

    /// Ends this attempt and whichever others have ended by now.
    fn end_attempts(&mut self, first: Id) {
        self.end_attempt(first);
        while let Some(ended) = self.attempts.try_join_next_with_id() {
            self.end_attempt(ended_task(ended));
        }
        self.tell_signs();
    }

    fn end_attempt(&mut self, task: Id) {
        let key =
            self.running.iter().find(|(_, running)| running.task == task).map(|(key, _)| *key);
        let key = key.expect("each attempt is in the table until it ends");
        self.running.remove(&key);
        self.duties.finished(key);
    }

    fn tell_signs(&mut self) {
        let incarnation = self.registration.incarnation();
        let running: Vec<_> = self.running.keys().copied().collect();
        let signs = Signs { incarnation, running };
        self.signs.send_if_modified(|before| {
            let modified = *before != signs;
            *before = signs;
            modified
        });
    }

    /// Gives everything back: no new lease, then no lease, then no attempt.
    async fn drain(&mut self) {
        let node = self.settings.node;
        // Without leases nothing is lost when nobody hears the farewell, as where all leave at once.
        let (grace, timeout) = match self.has_leases() {
            false => (Duration::ZERO, FAREWELL_MAX.min(self.settings.drain)),
            true => (self.grace, self.settings.drain),
        };
        if !grace.is_zero() {
            let (jobs, grace_ms) = (self.running.len(), grace.as_millis());
            tracing::info!(%node, jobs, grace_ms, "letting the running jobs finish");
        }
        let late = self.parts.clock.sleep(grace + timeout);
        let late = join(self.hand_over_after(grace), late);
        tokio::select! {
            biased;
            _ = late => tracing::warn!(%node, "not drained in time; the leader will notice"),
            () = self.give_back() => tracing::info!(%node, "drained"),
        }
        self.registering.shutdown().await;
        self.attempts.shutdown().await;
    }

    async fn give_back(&mut self) {
        // One under way could put the slots back.
        while self.registering.join_next().await.is_some() {}
        let register = self.registration.farewell();
        let (link, clock) = (self.parts.link.clone(), self.parts.clock.clone());
        let farewell =
            registration::register(link, clock, register, self.registration.protocol()).await;
        if let Registered::At(_, index) = farewell {
            // From here on no lease can be granted to this process; all that were are in the part.
            self.parts.link.applied(index).await;
        }
        let part = self.parts.link.part(&[]);
        let incarnation = self.registration.incarnation();
        let own = part.leases.iter().filter(|lease| lease.incarnation == incarnation);
        let own = own.map(|lease| (lease.job, lease.token));
        let revokes = own.filter(|key| !self.running.contains_key(key)).map(|(job, token)| {
            let reason = RevokeReason::Drained;
            self.parts.link.propose(Command::Revoke(Revoke { job, token, reason }))
        });
        for revoked in join_all(revokes).await {
            if let Err(error) = revoked {
                tracing::warn!(node = %self.settings.node, %error, "a lease was not given back");
            }
        }
        while self.attempts.join_next().await.is_some() {}
    }
}

fn ended_task(ended: Result<(Id, ()), JoinError>) -> Id {
    match ended {
        Ok((task, ())) => task,
        Err(error) => {
            tracing::error!(%error, "an attempt died");
            error.id()
        }
    }
}

#[cfg(test)]
mod tests;
