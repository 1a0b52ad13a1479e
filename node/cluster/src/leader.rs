//! The leader's control loops: scheduling, lease revocation, deadlines and retention.
//!
//! ```text
//!   leadership ─┐                 ┌─ Timekeeper ─► Expire, Fail       ┐
//!   view ───────┤                 ├─ Reaper     ─► Revoke             │
//!   arrivals ───┼─► one loop ─────┼─ Backoff    ─► Release            ├─► Log::propose
//!   tick ───────┤   (this module) ├─ Scheduler  ─► Assign             │
//!   what is due ┘                 ├─ Janitor    ─► Forget, ForgetKeys │
//!                                 ├─ sweeper    ─► RemoveNode         │
//!                                 ├─ Expiry     ─► RemoveNode         │
//!                                 ├─ Rollouts   ─► ChangeRegistry     │
//!                                 ├─ Failover   ─► ChangeRegions      │
//!                                 └─ upgrader   ─► RaiseFeatures, id  ┘
//! ```
//!
//! Owns the loop. The deciders beside it are pure: they take `now`, a view and the liveness, and
//! return commands. They suggest; `apply` judges. One round is decided, proposed and *seen in the
//! view* before the next is decided, so no decision rests on a state that an earlier decision has
//! made stale: no job has two Assigns in flight, and slots are counted with every lease granted so
//! far. A job that finds a free worker does not wait for a round: the log gives it away in the entry
//! that accepts it, to one of those whom the last round trusted.
//!
//! A full round looks at every worker and lease. With many ephemeral workers it runs only once a
//! tick, and the rounds between only serve the queue.

mod backoff;
mod deadlines;
mod expiry;
pub mod failover;
mod node_gc;
mod reaper;
mod retention;
pub mod rollout;
mod scheduler;
mod upgrader;

pub use backoff::Backoff;
pub use deadlines::Timekeeper;
pub use reaper::Reaper;
pub use retention::Janitor;
pub use scheduler::Scheduler;
pub use upgrader::raise;

use crate::cluster_time;
use crate::liveness::{Liveness, LivenessTable};
use crate::traces::Tracer;
use atelier_ports::Clock;
use atelier_ports::view::View;
use atelier_ports::{Log, ProposeError, RaftStatus};
use atelier_state::command::{Cancel, Command};
use atelier_state::limits::{ENTRY_BYTES_MAX, ENTRY_COMMANDS_MAX, RELEASE_JOBS_MAX};
use atelier_state::reply::Reply;
use atelier_state::{CancelCause, Job, JobId, NodeId};
use expiry::Expiry;
use failover::Failover;
use node_gc::Sweeper;
use rollout::Rollouts;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Assigns of one round; further ones wait for the next. Well below the commands of an entry because
/// their bytes are bounded as well.
const ROUND_ASSIGNS_MAX: usize = 128;
/// Expires, Fails and Revokes of one round; further ones wait for the next.
const ROUND_ENDS_MAX: usize = 64;
/// Bounds of what one of each takes in an entry.
const ASSIGN_BYTES: usize = 64;
const END_BYTES: usize = 192;
const RELEASED_BYTES: usize = 32;
const REGISTRY_BYTES: usize = 1_280;
const REGIONS_BYTES: usize = 512;
/// A command that switches or removes a worker, or records that it is unresponsive.
const WORKER_BYTES: usize = 64;

const _: () = assert!(
    ROUND_ASSIGNS_MAX
        + ROUND_ENDS_MAX
        + node_gc::ROUND_MAX
        + failover::CHANGES_MAX
        + rollout::SWITCHES_MAX
        + 5
        <= ENTRY_COMMANDS_MAX
);
const _: () = assert!(WORKER_BYTES * rollout::SWITCHES_MAX <= REGISTRY_BYTES);
// Removals of workers, and changes of their health, take the place of the janitor's slice.
const _: () = assert!(WORKER_BYTES * ENTRY_COMMANDS_MAX <= retention::SLICE_BYTES);
const _: () = assert!(
    ASSIGN_BYTES * ROUND_ASSIGNS_MAX
        + END_BYTES * ROUND_ENDS_MAX
        + RELEASED_BYTES * RELEASE_JOBS_MAX
        + retention::SLICE_BYTES
        + REGISTRY_BYTES
        + REGIONS_BYTES
        + 256
        <= ENTRY_BYTES_MAX
);

/// For one proposal. Afterwards the outcome is unknown, and the next round decides by what the view
/// shows.
const PROPOSAL_WAIT: Duration = Duration::from_secs(1);

/// Between two looks at what is due, at least: a clock that stands still must not make a circle.
const DUE_PAUSE: Duration = Duration::from_millis(5);

/// Between a round and the next one for a view in which no job waits, at least: what ends leases and jobs, or forgets
/// them, need not look at every entry.
const QUIET_PAUSE: Duration = Duration::from_millis(10);

/// The time between two full rounds, for each ephemeral worker, up to one tick. Their cost grows
/// with the fleet, and so their share of the processor does not.
const FULL_PAUSE_PER_WORKER: Duration = Duration::from_micros(250);

/// When a round is decided, by both clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// The port's monotonic clock: how long this leader has watched something.
    pub now: Duration,
    /// The wall clock in milliseconds: what other peers' stamps are compared with.
    pub wall_ms: u64,
    /// Whether that is what most clocks say. Where it is not known no age is judged: a single wrong
    /// clock must not forget a history.
    pub is_agreed: bool,
}

/// The deciders, as one leadership has them.
#[derive(Debug, Default)]
pub struct Deciders {
    timekeeper: Timekeeper,
    reaper: Reaper,
    backoff: Backoff,
    scheduler: Scheduler,
    sweeper: Sweeper,
    expiry: Expiry,
    janitor: Janitor,
    rollouts: Rollouts,
    failover: Failover,
    /// For a cluster that has no id yet; 0 gives it none.
    cluster_id: u64,
}

impl Deciders {
    /// Makes deciders that keep another number of ended jobs than the setting `retention.jobs`.
    #[must_use]
    pub fn keeping(jobs_kept: usize) -> Deciders {
        Deciders { janitor: Janitor::keeping(jobs_kept), ..Deciders::default() }
    }

    /// Decides one full round. No job is named by two commands that exclude one another.
    pub fn decide(
        &mut self,
        at: Moment,
        view: &View,
        liveness: &Liveness,
        members: &BTreeSet<NodeId>,
    ) -> Vec<Command> {
        let mut attempts = self.timekeeper.stop(at, view);
        attempts.extend(self.reaper.decide(at, view, liveness));
        let (mut commands, ended) = self.ends(at, view, attempts);
        let raise = raise(at.now, view, liveness, members);
        let identify = upgrader::identify(&view.state, raise.as_ref(), self.cluster_id);
        commands.extend(raise.into_iter().chain(identify));
        commands.extend(self.sweeper.decide(at.now, view, members, liveness.lease()));
        commands.extend(self.backoff.decide(at, view));
        let shunned = self.reaper.shunned(at.now, view);
        let assigns = self.scheduler.decide(at.now, view, liveness, &shunned, ROUND_ASSIGNS_MAX);
        commands.extend(without_jobs(assigns, &ended));
        let changes = self.rollouts.decide(at, &view.state, liveness).into_iter();
        commands.extend(changes.map(|change| Command::registry(change, at.wall_ms)));
        let changes = self.failover.decide(at.now, &view.state, liveness).into_iter();
        commands.extend(changes.map(|change| Command::regions(change, at.wall_ms)));
        // The changes of workers come last and fill the entry, so that they delay nothing else.
        let others = commands.len();
        let health = self.failover.worker_changes(&view.state).take(ENTRY_COMMANDS_MAX - others);
        commands.extend(health.map(|change| Command::regions(change, at.wall_ms)));
        let room = ENTRY_COMMANDS_MAX - commands.len();
        commands.extend(self.expiry.decide(at.now, &view.state, liveness, room));
        if commands.len() == others {
            commands.extend(self.janitor.decide(at, view));
        }
        assert!(commands.len() <= ENTRY_COMMANDS_MAX);
        commands
    }

    /// Decides a round between two full ones. It judges no node and no lease.
    fn serve_queue(&mut self, at: Moment, view: &View, liveness: &Liveness) -> Vec<Command> {
        let (mut commands, ended) = self.ends(at, view, Vec::new());
        commands.extend(self.backoff.decide(at, view));
        let shunned = self.reaper.shunned(at.now, view);
        let assigns = self.scheduler.follow(at.now, view, liveness, &shunned, ROUND_ASSIGNS_MAX);
        commands.extend(without_jobs(assigns, &ended));
        commands.extend(self.janitor.decide(at, view));
        commands
    }

    /// Decides which leases and jobs end, each for the first reason there is. `attempts` are the
    /// commands that end attempts.
    fn ends(
        &self,
        at: Moment,
        view: &View,
        attempts: Vec<Command>,
    ) -> (Vec<Command>, BTreeSet<JobId>) {
        let mut commands = match at.is_agreed {
            true => self.timekeeper.expire(at, view, ROUND_ENDS_MAX),
            false => Vec::new(),
        };
        commands.extend(attempts);
        commands.extend(
            view.state
                .jobs_of_retired_versions()
                .filter_map(|job| {
                    let is_waiting = view.state.job(job)?.lease().is_none();
                    let reason = CancelCause::VersionRetired.to_stored(view.state.features());
                    is_waiting.then_some(Command::Cancel(Cancel {
                        job,
                        reason,
                        finished_ms: at.wall_ms,
                    }))
                })
                .take(ROUND_ENDS_MAX),
        );
        let mut ended = BTreeSet::new();
        commands.retain(|command| job_of(command).is_some_and(|job| ended.insert(job)));
        commands.truncate(ROUND_ENDS_MAX);
        (commands, ended)
    }

    /// How long until something is due that no event tells of; none when nothing is.
    fn due(&self, at: Moment, view: &View) -> Option<Duration> {
        let deadline = Timekeeper::next(at, view).filter(|_| at.is_agreed);
        let times = [Backoff::next(at, view), deadline, self.janitor.next(at.now)];
        times.into_iter().flatten().min().map(|due| due.max(DUE_PAUSE))
    }
}

fn without_jobs(mut commands: Vec<Command>, jobs: &BTreeSet<JobId>) -> Vec<Command> {
    commands.retain(|command| job_of(command).is_none_or(|job| !jobs.contains(&job)));
    commands
}

/// Returns the least time between a full round that has decided these commands and the next one.
fn full_pause(commands: &[Command], workers: usize, tick: Duration) -> Duration {
    let is_routine = |command: &Command| {
        use Command::{Assign, Forget, ForgetKeys, Release};
        matches!(command, Assign(_) | Release(_) | Forget(_) | ForgetKeys(_))
    };
    match commands.iter().all(is_routine) {
        true => tick.min(FULL_PAUSE_PER_WORKER * u32::try_from(workers).unwrap_or(u32::MAX)),
        // More may be due than fits into one entry.
        false => Duration::ZERO,
    }
}

/// The job that a command of a round is about, where it is about one.
fn job_of(command: &Command) -> Option<JobId> {
    match command {
        Command::Assign(assign) => Some(assign.job),
        Command::Cancel(cancel) => Some(cancel.job),
        Command::Expire(expire) => Some(expire.job),
        Command::Revoke(revoke) => Some(revoke.job),
        _ => command.failure().map(|(fail, _)| fail.job),
    }
}

/// The leader's loop. It runs on every node and acts where its node leads.
pub struct Leader {
    log: Arc<dyn Log>,
    clock: Arc<dyn Clock>,
    liveness: Arc<LivenessTable>,
    status: watch::Receiver<RaftStatus>,
    view: watch::Receiver<View>,
    arrivals: watch::Receiver<u64>,
    // Term and deciders of the present leadership.
    leading: Option<(u64, Deciders)>,
    led_since: Duration,
    decided_at: Duration,
    // Rounds before this time only serve the queue.
    full_from: Duration,
    // When a round is due without any event.
    tick_at: Duration,
    // A view came since that was not decided upon.
    is_behind: bool,
    // Members that were told to have fallen silent, and when they were looked at.
    silent: BTreeSet<NodeId>,
    looked_at: Duration,
    tracer: Tracer,
    cluster_id: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    Status,
    View,
    Arrival,
    Tick,
    Shutdown,
}

impl Leader {
    /// Makes the loop; `run` it.
    pub fn new(log: Arc<dyn Log>, clock: Arc<dyn Clock>, liveness: Arc<LivenessTable>) -> Leader {
        let (status, view) = (log.status(), log.view());
        let arrivals = liveness.arrivals();
        Leader {
            log,
            clock,
            liveness,
            status,
            view,
            arrivals,
            leading: None,
            led_since: Duration::ZERO,
            decided_at: Duration::ZERO,
            full_from: Duration::ZERO,
            tick_at: Duration::ZERO,
            is_behind: false,
            silent: BTreeSet::new(),
            looked_at: Duration::ZERO,
            tracer: Tracer::default(),
            cluster_id: 0,
        }
    }

    /// Sets the random number that becomes the cluster's id if it has none yet.
    #[must_use]
    pub fn with_cluster_id(self, random: u64) -> Leader {
        Leader { cluster_id: random.max(1), ..self }
    }

    /// Tells the attempts whose workers fell silent to whoever collects traces.
    #[must_use]
    pub fn tracing(self, tracer: Tracer) -> Leader {
        Leader { tracer, ..self }
    }

    /// Acts until `shutdown`, or until the log is gone.
    pub async fn run(mut self, shutdown: CancellationToken) {
        let mut event = Event::Status;
        loop {
            let begins = self.notice_leadership();
            self.liveness.refuse(&self.status.borrow().refusing);
            if begins || self.leading.is_some() && self.is_worth_a_round(event) {
                let round = self.round(begins || event == Event::Arrival);
                tokio::select! {
                    biased;
                    () = shutdown.cancelled() => return,
                    () = round => {}
                }
            }
            event = self.next_event(self.pause(), &shutdown).await;
            if event == Event::Shutdown {
                return;
            }
        }
    }

    async fn next_event(&mut self, tick: Duration, shutdown: &CancellationToken) -> Event {
        // While following, only a change of status matters.
        let leads = self.leading.is_some();
        tokio::select! {
            biased;
            () = shutdown.cancelled() => Event::Shutdown,
            changed = self.status.changed() => match changed {
                Ok(()) => Event::Status,
                Err(_) => Event::Shutdown,
            },
            changed = self.view.changed(), if leads => match changed {
                Ok(()) => Event::View,
                Err(_) => Event::Shutdown,
            },
            // The table is ours, so its sender lives.
            _ = self.arrivals.changed(), if leads => Event::Arrival,
            () = self.clock.sleep(tick), if leads => Event::Tick,
        }
    }

    fn is_worth_a_round(&mut self, event: Event) -> bool {
        match event {
            // It changes all the time; only a leadership that begins matters, and that was noticed.
            Event::Status => false,
            Event::View => {
                let view = self.view.borrow();
                let waits = view.state.queued_count() > view.state.delayed_count();
                let is_late = self.clock.now().saturating_sub(self.decided_at) >= QUIET_PAUSE;
                self.is_behind = !waits && !is_late;
                !self.is_behind
            }
            Event::Arrival | Event::Tick | Event::Shutdown => true,
        }
    }

    /// How long the loop sleeps when nothing happens.
    fn pause(&self) -> Duration {
        let Some((_, deciders)) = &self.leading else { return self.tick() };
        let until = if self.is_behind { self.decided_at + QUIET_PAUSE } else { self.tick_at };
        // A timer that ends a little early must not make the loop spin.
        let tick = until.saturating_sub(self.clock.now()).max(Duration::from_millis(1));
        deciders.due(self.moment(), &self.view.borrow()).map_or(tick, |due| due.min(tick))
    }

    fn tick(&self) -> Duration {
        self.liveness.lease() / 8
    }

    fn moment(&self) -> Moment {
        let is_agreed = self.liveness.time().is_agreed();
        Moment { now: self.clock.now(), wall_ms: self.clock.wall_ms(), is_agreed }
    }

    /// Begins or ends a leadership, and says whether one begins. Each has deciders and a liveness
    /// of its own.
    fn notice_leadership(&mut self) -> bool {
        let (leads, term, node) = {
            let status = self.status.borrow_and_update();
            (status.is_leader, status.term, status.node)
        };
        let led = self.leading.as_ref().map(|(term, _)| *term);
        match (led, leads) {
            (Some(before), true) if before == term => false,
            (None, false) => false,
            (_, true) => {
                tracing::info!(%node, term, "leader loops begin");
                self.led_since = self.clock.now();
                self.silent.clear();
                self.liveness.lead(self.led_since, self.status.borrow().applied);
                let deciders = Deciders { cluster_id: self.cluster_id, ..Deciders::default() };
                self.leading = Some((term, deciders));
                true
            }
            (Some(_), false) => {
                tracing::info!(%node, term, "leader loops end");
                self.liveness.follow();
                self.log.trust(&BTreeSet::new());
                self.leading = None;
                false
            }
        }
    }

    /// Takes the time from the clocks of those who answer.
    fn agree_on_time(&self, liveness: &Liveness) {
        let (own, voters) = {
            let status = self.status.borrow();
            (status.node, status.voters.clone())
        };
        let own = (own, self.clock.own_wall_ms());
        let clocks = liveness.clocks(self.clock.now(), own, &voters);
        let agreed = cluster_time::agreed(clocks, voters.len());
        let time = self.liveness.time();
        time.agree(agreed.is_some());
        match agreed {
            Some(apart_ms) => time.learn(self.clock.as_ref(), apart_ms),
            None => time.ask_in_vain(self.clock.now()),
        }
    }

    /// Decides a full round if one is due, or if `must_be_full`, and else serves the queue.
    fn decide(&mut self, must_be_full: bool) -> (Vec<Command>, Vec<(Job, Duration)>) {
        let view = self.view.borrow_and_update().clone();
        let has_arrivals = self.arrivals.borrow_and_update().has_changed();
        let is_full = must_be_full || has_arrivals || self.clock.now() >= self.full_from;
        if is_full {
            self.liveness.drop_removed_workers(&view.state);
        }
        let liveness = self.liveness.get();
        self.agree_on_time(&liveness);
        let (at, tick) = (self.moment(), self.tick());
        self.tell_silence(at.now, &liveness);
        let Some((_, deciders)) = &mut self.leading else { return Default::default() };
        (self.decided_at, self.is_behind) = (at.now, false);
        let commands = if is_full {
            let (members, has_quorum) = {
                let status = self.status.borrow();
                (status.voters.union(&status.learners).copied().collect(), status.quorum_acked)
            };
            if !has_quorum {
                // No node serves workers now, so their silence says nothing about them.
                deciders.expiry = Expiry::default();
            }
            let commands = deciders.decide(at, &view, &liveness, &members);
            let pause = full_pause(&commands, view.state.fleet().admissions.len(), tick);
            (self.full_from, self.tick_at) = (at.now + pause, at.now + tick);
            commands
        } else {
            self.tick_at = self.full_from;
            deciders.serve_queue(at, &view, &liveness)
        };
        self.log.trust(deciders.scheduler.trusted());
        let is_heard = self.tracer.is_heard();
        let revoked = if is_heard { revoked(&commands, &view, &liveness) } else { Vec::new() };
        (commands, revoked)
    }

    /// Decides and proposes; the log answers when the view shows the result. It holds no view
    /// meanwhile, which would keep a whole state from being freed.
    async fn round(&mut self, must_be_full: bool) {
        let (commands, revoked) = self.decide(must_be_full);
        if commands.is_empty() {
            return;
        }
        let proposal = self.log.propose(commands.clone());
        let outcome = tokio::select! {
            biased;
            outcome = proposal => Some(outcome),
            () = self.clock.sleep(PROPOSAL_WAIT) => None,
        };
        match outcome {
            Some(Ok(proposed)) => {
                // The view shows the entry by now, so the loop wakes and decides upon it.
                log_decisions(&commands, &proposed.replies);
                for (job, patience) in &revoked {
                    self.tracer.lost(job, *patience);
                }
            }
            Some(Err(error @ ProposeError::NotLeader { .. })) => {
                tracing::debug!(%error, "leader's proposal was not taken");
                // The status tells soon; until then a round each turn would spin.
                self.clock.sleep(PROPOSAL_WAIT / 20).await;
            }
            Some(Err(error)) => {
                tracing::warn!(%error, "leader's proposal has no known outcome");
                self.clock.sleep(PROPOSAL_WAIT / 4).await;
            }
            // A repeat is refused by `apply` where the first one took effect.
            None => tracing::warn!(commands = commands.len(), "leader's proposal takes long"),
        }
    }

    /// Logs which members have fallen silent and which speak again, once for each change.
    fn tell_silence(&mut self, now: Duration, liveness: &Liveness) {
        // Each member has a lease's time to find a new leader.
        let is_early = now.saturating_sub(self.led_since) <= liveness.lease();
        if is_early || now.saturating_sub(self.looked_at) < liveness.lease() / 8 {
            return;
        }
        self.looked_at = now;
        let status = self.status.borrow();
        let members = status.voters.union(&status.learners).filter(|node| **node != status.node);
        let silent = members.copied().filter(|node| !liveness.is_alive(now, *node)).collect();
        for node in self.silent.symmetric_difference(&silent) {
            if silent.contains(node) {
                tracing::warn!(%node, "a member does not answer");
            } else {
                tracing::info!(%node, "a member answers again");
            }
        }
        drop(status);
        self.silent = silent;
    }
}

/// Once they are agreed: without a majority the same is decided in every round, and nothing comes of it.
fn log_decisions(commands: &[Command], replies: &[Reply]) {
    for (command, reply) in commands.iter().zip(replies) {
        if let Reply::Refused(refusal) = reply {
            tracing::debug!(%refusal, ?command, "a suggestion was refused");
            continue;
        }
        match command {
            Command::Assign(assign) => {
                let (job, worker) = (assign.job, assign.node);
                tracing::debug!(%job, %worker, "assigns");
            }
            Command::Revoke(revoke) => {
                let (job, token) = (revoke.job, revoke.token);
                tracing::warn!(%job, %token, reason = ?revoke.reason, "revokes a lease");
            }
            Command::Forget(forget) => tracing::debug!(jobs = forget.jobs.len(), "forgets"),
            Command::Release(release) => tracing::debug!(jobs = release.jobs.len(), "releases"),
            Command::Expire(expire) => tracing::info!(job = %expire.job, "the deadline passed"),
            Command::Fail(fail) | Command::FailExternal(fail) | Command::EndAttempt(fail, _) => {
                let (job, token) = (fail.job, fail.token);
                tracing::warn!(%job, %token, error = fail.error, "ends an attempt");
            }
            Command::RemoveNode(remove) => {
                tracing::info!(node = %remove.node, "removes an expired worker or a former member");
            }
            Command::RaiseFeatures(raise) => {
                tracing::info!(features = raise.level, "raises the feature level");
            }
            Command::ChangeRegistry(command) => {
                tracing::info!(change = ?command.change, "changes the model registry");
            }
            Command::ChangeRegions(command) => {
                tracing::info!(change = ?command.change, "acts on its health checks");
            }
            other => tracing::debug!(?other, "proposes"),
        }
    }
}

/// The jobs whose leases are taken back, as they are before, with the timeouts of their holders.
fn revoked(commands: &[Command], view: &View, liveness: &Liveness) -> Vec<(Job, Duration)> {
    let job = |command: &Command| match command {
        Command::Revoke(revoke) => view.state.job(revoke.job).cloned(),
        _ => None,
    };
    let with_timeout = |job: Job| {
        let timeout = |node| reaper::timeout(&view.state, liveness, node);
        let timeout = job.last_node.map_or(liveness.lease(), timeout);
        (job, timeout)
    };
    commands.iter().filter_map(job).map(with_timeout).collect()
}

#[cfg(test)]
mod tests;
