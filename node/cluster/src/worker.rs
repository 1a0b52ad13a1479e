//! The worker: registers the node, runs the jobs that are leased to it and sends heartbeats.
//!
//! | State | Event | Action | Next state |
//! |---|---|---|---|
//! | working | its part or its engine changes, a registration ends, a tick | reconcile | working |
//! | working | an attempt ends | drop it from the heartbeats | working |
//! | working | shutdown, or the link closes | withdraw the slots | draining |
//! | draining | the grace period ends | hand the running jobs over | draining |
//! | draining | all leases are returned, or a timeout | stop attempts and heartbeats | ended |
//!
//! Owns this process as the cluster knows it: its incarnation, slots and attempts. It must not know
//! how images are generated, nor who schedules. It receives no orders: it reads its leases from its
//! part of the state, through a [`Link`], on a member and on an ephemeral worker alike. To
//! *reconcile* is to make the registration and the attempts match that part. Each lease is started
//! once, by its token. A node without an engine registers with no slots.
//!
//! Image jobs are handed over with their checkpoints. The jobs of served models and pools have none,
//! so they get a grace period to finish. The proposer must outlive the worker.

mod attempt;
mod catalog;
mod checkpointer;
mod delivery;
mod drain;
mod health;
mod heartbeat;
mod job_error;
mod labels;
mod link;
mod lookahead;
mod member;
mod meter;
mod overlap;
mod parts;
mod reconcile;
mod registration;
mod space;
mod uploads;
mod verdict;

pub(crate) use delivery::run_probe;
pub use health::AcceptTimes;
pub use link::{LeaseKey, LeaseLink, Link, Progress, Signs};
pub(crate) use member::MemberLink;
pub(crate) use overlap::ADVANCE_WAIT_MAX;
pub use parts::{LinkedParts, SupervisorParts, SupervisorSettings};
pub use reconcile::{Assignment, Duties, Duty};
pub use registration::BETWEEN_CLASSES;

use atelier_engine::port::EngineState;
use atelier_ports::model_store::ModelStore;
use atelier_ports::tasks;
use atelier_state::mutants::{self, Mutant};
use atelier_state::part::{Outcome, Part};
use atelier_state::{JobId, RegisterNode, limits};
use attempt::{AttemptParts, Orders};
use futures_util::FutureExt;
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
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;
use uploads::Uploads;

/// The worker's loop.
pub struct Supervisor {
    parts: LinkedParts,
    settings: SupervisorSettings,
    // The mutex is never locked. It makes the supervisor `Sync`, which a boxed stream is not.
    changes: tokio::sync::Mutex<BoxStream<'static, ()>>,
    engine_state: watch::Receiver<EngineState>,
    // There is no engine, or its state will not change again.
    is_engine_closed: bool,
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

        // It rises with each start. If the wall clock went back, registration corrects it.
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
            is_engine_closed: false,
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
        let drained = CancellationToken::new();
        let heartbeats = self.parts.leases.heartbeats(self.signs.subscribe(), drained.clone());
        let heartbeats = AbortOnDropHandle::new(tasks::spawn(heartbeats));

        let health = self.health.clone().run(self.signs.subscribe());
        let catalog = catalog::keep_reporting(
            self.settings.node,
            self.parts.clone(),
            self.uploads.clone(),
            self.signs.subscribe(),
        );
        let lookahead = lookahead::run(self.parts.clone(), self.signs.subscribe());
        let work = async {
            tokio::select! {
                biased;
                () = self.work(&shutdown) => {}
                never = lookahead => match never {},
                never = health => match never {},
                never = catalog => match never {},
            }
            self.drain().await;
            drained.cancel();
        };

        tokio::join!(work, heartbeats.map(tasks::propagate_panic));
    }

    async fn work(&mut self, shutdown: &CancellationToken) {
        self.reconcile();

        loop {
            match self.next_event(shutdown).await {
                Event::Part if mutants::is(Mutant::LostWakeup) => {}
                // The tick would hide that bug.
                Event::Tick if mutants::is(Mutant::LostWakeup) && self.has_leases() => {}

                Event::Part | Event::Engine => self.reconcile(),
                Event::Tick => {
                    self.registration.tick();
                    self.reconcile();
                }
                Event::Registered(registered) => {
                    self.registration.take(registered);
                    self.reconcile();
                }
                // Duties come from the part, and that has not changed.
                Event::AttemptEnded(task) => self.end_attempts(task),
                Event::Shutdown => return,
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
            changed = self.engine_state.changed(), if !self.is_engine_closed => {
                self.is_engine_closed = changed.is_err();
                Event::Engine
            }
            // No event announces that this node has become a member.
            () = self.parts.clock.sleep(self.settings.lease) => Event::Tick,
        }
    }

    /// Brings registration and attempts in line with the part and the engine.
    fn reconcile(&mut self) {
        let running: Vec<JobId> = self.running.keys().map(|(job, _)| *job).collect();
        let part = self.parts.link.part(&running);

        // First, so that a change during the read wakes the loop again.
        self.engine_state.mark_unchanged();
        let engines = self.parts.engine.as_ref().map_or_else(Vec::new, |engine| engine.engines());
        let may_register = self.registering.is_empty() && self.parts.link.is_member();
        if may_register && let Some(record) = self.registration.wanted(&part, &engines) {
            self.registering.spawn(tasks::joined(self.register(record)));
        }

        let incarnation = self.registration.incarnation();
        for duty in self.duties.decide_from(&part, incarnation) {
            match duty {
                Duty::Start(assignment) => self.start(assignment, &part),
                Duty::Stop { job, token } => self.stop((job, token), &part),
            }
        }
        self.update_heartbeat();
    }

    fn register(&self, record: RegisterNode) -> impl Future<Output = Registered> + use<> {
        let LinkedParts { link, clock, .. } = &self.parts;
        registration::register(link.clone(), clock.clone(), record, self.registration.protocol())
    }

    fn has_leases(&self) -> bool {
        !self.parts.link.part(&[]).leases.is_empty()
    }

    fn start(&mut self, assignment: Assignment, part: &Part) {
        let Assignment { job, token, .. } = assignment;
        let Some(engine) = self.parts.engine.clone() else {
            // A node without slots gets no lease. If it did, the leader would revoke it.
            return self.duties.finished((job, token));
        };

        let node = self.settings.node;
        tracing::info!(%node, %job, %token, "attempt begins");
        self.works += 1;
        (self.parts.census)(&assignment);

        let image_node = part.node.as_ref().filter(|node| node.serves.is_none());
        if image_node.is_some() && !self.running.is_empty() {
            engine.plan_ahead(&assignment.kind, &assignment.parameters);
        }
        // With more slots than engines, the next job is there anyway.
        let slots = match image_node {
            Some(node) if self.settings.slots == 1 => Some(node.slots.max(1) as usize),
            _ => None,
        };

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
        self.running.insert((job, token), Running { task, orders });
    }

    fn stop(&mut self, key: LeaseKey, part: &Part) {
        let (job, token) = key;
        tracing::info!(node = %self.settings.node, %job, %token, "lease has ended, attempt stops");
        let Some(Running { orders, .. }) = self.running.get(&key) else { return };

        let outcome = part.outcomes.get(&job);
        let is_revoked = matches!(outcome, None | Some(Outcome::Unknown | Outcome::Unfinished));
        if is_revoked {
            orders.taken_back.cancel();
        }
        orders.stop.cancel();
    }

    /// Ends this attempt and whichever others have ended by now.
    fn end_attempts(&mut self, first: Id) {
        self.end_attempt(first);
        while let Some(ended) = self.attempts.try_join_next_with_id() {
            self.end_attempt(ended_task(ended));
        }
        self.update_heartbeat();
    }

    fn end_attempt(&mut self, task: Id) {
        let found = self.running.iter().find(|(_, running)| running.task == task);
        let (&key, _) = found.expect("each attempt is in the table until it ends");

        self.running.remove(&key);
        self.duties.finished(key);
    }

    fn update_heartbeat(&mut self) {
        let incarnation = self.registration.incarnation();
        let running: Vec<_> = self.running.keys().copied().collect();
        let signs = Signs { incarnation, running };

        self.signs.send_if_modified(|before| {
            let modified = *before != signs;
            *before = signs;
            modified
        });
    }
}

/// An attempt's panic costs only that attempt, or one job could end every worker in turn. The lease
/// disappears from the heartbeats, so the leader revokes it.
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
