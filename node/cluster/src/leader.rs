//! The leader's control loops: scheduling, lease revocation, deadlines and retention.
//!
//! ```text
//!   leadership ─┐                 ┌─ Timekeeper ─► Expire, Fail       ┐
//!   view ───────┤                 ├─ Reaper     ─► Revoke             │
//!   arrivals ───┼─► one loop ─────┼─ Backoff    ─► Release            ├─► Log::propose
//!   tick ───────┤   (this module) ├─ Scheduler  ─► Assign             │
//!   what is due ┘                 ├─ Janitor    ─► Forget, ForgetKeys │
//!                                 ├─ sweeper    ─► RemoveNode         │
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

mod backoff;
mod deadlines;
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

const _: () = assert!(
    ROUND_ASSIGNS_MAX + ROUND_ENDS_MAX + node_gc::ROUND_MAX + failover::CHANGES_MAX + 6
        <= ENTRY_COMMANDS_MAX
);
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

    /// Decides one round. No job is named by two commands that exclude one another.
    pub fn decide(
        &mut self,
        at: Moment,
        view: &View,
        liveness: &Liveness,
        members: &BTreeSet<NodeId>,
    ) -> Vec<Command> {
        let (mut commands, ended) = self.ends(at, view, liveness);
        let raise = raise(at.now, view, liveness, members);
        let identify = upgrader::identify(&view.state, raise.as_ref(), self.cluster_id);
        commands.extend(raise.into_iter().chain(identify));
        commands.extend(self.sweeper.decide(at.now, view, members, liveness.lease()));
        commands.extend(self.backoff.decide(at, view));
        let shunned = self.reaper.shunned(at.now, view);
        let assigns = self.scheduler.decide(at.now, view, liveness, &shunned, ROUND_ASSIGNS_MAX);
        let is_new = |command: &Command| job_of(command).is_none_or(|job| !ended.contains(&job));
        commands.extend(assigns.into_iter().filter(is_new));
        let change = self.rollouts.decide(at, &view.state, liveness);
        commands.extend(change.map(|change| Command::registry(change, at.wall_ms)));
        let changes = self.failover.decide(at.now, &view.state, liveness).into_iter();
        commands.extend(changes.map(|change| Command::regions(change, at.wall_ms)));
        commands.extend(self.janitor.decide(at, view));
        assert!(commands.len() <= ENTRY_COMMANDS_MAX);
        commands
    }

    /// Decides which leases and jobs end, each for the first reason there is.
    fn ends(
        &mut self,
        at: Moment,
        view: &View,
        liveness: &Liveness,
    ) -> (Vec<Command>, BTreeSet<JobId>) {
        let mut commands = match at.is_agreed {
            true => self.timekeeper.expire(at, view, ROUND_ENDS_MAX),
            false => Vec::new(),
        };
        commands.extend(self.timekeeper.stop(at, view));
        commands.extend(self.reaper.decide(at, view, liveness));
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
        let tick = self.liveness.get().lease() / 8;
        let mut event = Event::Status;
        loop {
            let begins = self.notice_leadership();
            self.liveness.refuse(&self.status.borrow().refusing);
            if begins || self.leading.is_some() && self.is_worth_a_round(event) {
                let round = self.round();
                tokio::select! {
                    biased;
                    () = shutdown.cancelled() => return,
                    () = round => {}
                }
            }
            event = self.next_event(self.pause(tick), &shutdown).await;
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
    fn pause(&self, tick: Duration) -> Duration {
        let Some((_, deciders)) = &self.leading else { return tick };
        let decided = self.clock.now().saturating_sub(self.decided_at);
        let tick = if self.is_behind { QUIET_PAUSE.saturating_sub(decided) } else { tick };
        deciders.due(self.moment(), &self.view.borrow()).map_or(tick, |due| due.min(tick))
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

    /// Decides and proposes; the log answers when the view shows the result.
    async fn round(&mut self) {
        let liveness = self.liveness.get();
        self.agree_on_time(&liveness);
        let at = self.moment();
        self.tell_silence(at.now, &liveness);
        let Some((_, deciders)) = &mut self.leading else { return };
        let view = self.view.borrow_and_update().clone();
        (self.decided_at, self.is_behind) = (at.now, false);
        self.arrivals.mark_unchanged();
        let members = {
            let status = self.status.borrow();
            status.voters.union(&status.learners).copied().collect()
        };
        let commands = deciders.decide(at, &view, &liveness, &members);
        self.log.trust(deciders.scheduler.trusted());
        let is_heard = self.tracer.is_heard();
        let revoked = if is_heard { revoked(&commands, &view) } else { Vec::new() };
        // A view is the size of a few pointers, but it keeps a whole state from being freed.
        drop(view);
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
                for job in &revoked {
                    let patience =
                        job.last_node.map_or(liveness.lease(), |it| liveness.patience(it));
                    self.tracer.lost(job, patience);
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
                tracing::info!(node = %remove.node, "takes a node out that is no member any more");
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

/// The jobs whose leases are taken back, as they are before.
fn revoked(commands: &[Command], view: &View) -> Vec<Job> {
    let job = |command: &Command| match command {
        Command::Revoke(revoke) => view.state.job(revoke.job).cloned(),
        _ => None,
    };
    commands.iter().filter_map(job).collect()
}

#[cfg(test)]
mod tests;
