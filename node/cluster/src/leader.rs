//! The leader's control loop: scheduling, lease revocation, deadlines and retention.
//!
//! | State | Event | Action | Next state |
//! |---|---|---|---|
//! | following | elected | start new [`Deciders`]; full round | proposing |
//! | leading | a worker arrives | full round | proposing |
//! | leading | a timer, or a view in which a job waits | round | proposing |
//! | leading | any other view | round, at most one in `QUIET_PAUSE` | proposing |
//! | leading | deposed | drop the deciders and the liveness | following |
//! | proposing | applied, failed, timed out, or nothing to propose | | leading |
//! | any | shutdown, or the log stops | | ended |
//!
//! A round is decided, proposed and *seen in the view* before the next is decided. So no decision
//! rests on a state that an earlier one has made stale: no job has two Assigns in flight, and slots
//! are counted with every lease granted so far. A job that finds a free worker does not wait for a
//! round: the entry that accepts it also assigns it, to a worker that the last round trusted.
//!
//! A full round looks at every worker and lease. With many ephemeral workers it runs only once a
//! tick, and the rounds between only serve the queue.

mod awaited;
mod backoff;
mod deadlines;
mod deciders;
mod expiry;
pub mod failover;
mod node_gc;
mod reaper;
mod report;
mod retention;
pub mod rollout;
mod scheduler;
mod upgrader;

pub use backoff::Backoff;
pub use deadlines::Timekeeper;
pub use deciders::{Deciders, Moment};
pub use reaper::Reaper;
pub use retention::Janitor;
pub use scheduler::Scheduler;
pub use upgrader::raise;

use crate::cluster_time;
use crate::liveness::{Liveness, LivenessTable};
use crate::traces::Tracer;
use atelier_ports::view::ViewHandle;
use atelier_ports::{Clock, Log, ProposeError, RaftStatus};
use atelier_state::history::HistoryChange;
use atelier_state::limits::ENTRY_COMMANDS_MAX;
use atelier_state::{Command, Job};
use atelier_state::{State, features};
use expiry::Expiry;
use report::MemberLog;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// For one proposal. Afterwards the outcome is unknown, and the next round decides by what the view
/// shows.
const PROPOSAL_WAIT: Duration = Duration::from_secs(1);

/// The least time between two rounds while no job waits. Revocations, deadlines and purges need
/// not look at every entry.
const QUIET_PAUSE: Duration = Duration::from_millis(10);

/// The time between two full rounds, for each ephemeral worker, up to one tick. Their cost grows
/// with the fleet, and so their share of the processor does not.
const FULL_PAUSE_PER_WORKER: Duration = Duration::from_micros(250);

/// The leader's loop. It runs on every node and acts where its node leads.
pub struct Leader {
    log: Arc<dyn Log>,
    clock: Arc<dyn Clock>,
    liveness: Arc<LivenessTable>,
    status: watch::Receiver<RaftStatus>,
    view: ViewHandle,
    arrivals: watch::Receiver<u64>,
    /// `None` while following.
    leadership: Option<Leadership>,
    timers: Timers,
    iterations: Arc<AtomicU64>,
    tracer: Tracer,
    cluster_id: u64,
}

/// What lasts for one term.
struct Leadership {
    term: u64,
    deciders: Deciders,
    members: MemberLog,
}

/// When rounds are due, by the monotonic clock.
#[derive(Default)]
struct Timers {
    last_round: Duration,
    /// A round is due at this time even without an event.
    next_round: Duration,
    /// Rounds before this time only serve the queue.
    next_full_round: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Event {
    Status,
    View,
    Arrival,
    Timer,
}

impl Leader {
    /// Makes the loop; `run` it.
    pub fn new(log: Arc<dyn Log>, clock: Arc<dyn Clock>, liveness: Arc<LivenessTable>) -> Leader {
        Leader {
            status: log.status(),
            view: log.view_handle(),
            arrivals: liveness.arrivals(),
            log,
            clock,
            liveness,
            leadership: None,
            timers: Timers::default(),
            iterations: Arc::default(),
            tracer: Tracer::default(),
            cluster_id: 0,
        }
    }

    /// Sets the random number that becomes the cluster's id if it has none yet.
    #[must_use]
    pub fn with_cluster_id(self, random: u64) -> Leader {
        Leader { cluster_id: random.max(1), ..self }
    }

    /// Sets the tracer, which gets the attempts of unresponsive workers.
    #[must_use]
    pub fn tracing(self, tracer: Tracer) -> Leader {
        Leader { tracer, ..self }
    }

    /// Returns the count of the loop's iterations, for a watchdog.
    ///
    /// On a leader it rises at least once in an eighth of the lease time plus 1.25 s, even if the
    /// cluster is idle or nothing commits.
    pub fn iterations(&self) -> Arc<AtomicU64> {
        self.iterations.clone()
    }

    /// Runs until `shutdown`, or until the log stops.
    pub async fn run(mut self, shutdown: CancellationToken) {
        tokio::select! {
            biased;
            () = shutdown.cancelled() => {}
            () = self.handle_events() => {}
        }
    }

    async fn handle_events(&mut self) {
        let mut next = Some(Event::Status);
        while let Some(event) = next {
            self.iterations.fetch_add(1, Ordering::Relaxed);

            // A clone, so that a slow round does not keep Raft from publishing its status.
            let status = self.status.borrow_and_update().clone();
            let is_elected = self.update_leadership(&status);
            self.liveness.refuse(&status.refusing);

            let must_be_full = is_elected || event == Event::Arrival;
            if must_be_full || self.is_round_due(event) {
                let (commands, revoked) = self.decide(&status, must_be_full);
                self.propose(commands, revoked).await;
            }

            next = self.next_event().await;
        }
    }

    /// Returns `None` once the log has stopped.
    async fn next_event(&mut self) -> Option<Event> {
        let Some(leadership) = &self.leadership else {
            return self.status.changed().await.ok().and(Some(Event::Status));
        };

        // A timer that ends a little early must not make the loop spin.
        let at = self.moment();
        let mut pause = self.timers.next_round.saturating_sub(at.now).max(Duration::from_millis(1));
        if let Some(due) = leadership.deciders.due(at, &self.view.get()) {
            pause = pause.min(due);
        }

        tokio::select! {
            biased;
            changed = self.status.changed() => changed.ok().and(Some(Event::Status)),
            changed = self.view.changed() => changed.ok().and(Some(Event::View)),
            // The table is ours, so its sender lives.
            _ = self.arrivals.changed() => Some(Event::Arrival),
            () = self.clock.sleep(pause) => Some(Event::Timer),
        }
    }

    /// Begins or ends a leadership, and returns whether one begins.
    fn update_leadership(&mut self, status: &RaftStatus) -> bool {
        let RaftStatus { node, term, .. } = *status;
        if !status.is_leader {
            if self.leadership.take().is_some() {
                tracing::info!(%node, term, "leader loops end");
                self.liveness.follow();
                self.log.trust(&BTreeSet::new());
            }
            return false;
        }

        let is_same_term = self.leadership.as_ref().is_some_and(|it| it.term == term);
        if is_same_term {
            return false;
        }

        tracing::info!(%node, term, "leader loops begin");
        let now = self.clock.now();
        self.liveness.lead(now, status.applied);

        let mut deciders = Deciders::default();
        deciders.cluster_id = self.cluster_id;
        // Each member has one lease time to find the new leader.
        let members = MemberLog::starting_at(now + self.liveness.lease());
        self.leadership = Some(Leadership { term, deciders, members });
        true
    }

    /// Returns whether an event needs a round now. For a view that can wait, it sets the timer.
    fn is_round_due(&mut self, event: Event) -> bool {
        match event {
            Event::Status => false,
            Event::Arrival | Event::Timer => true,
            Event::View => {
                self.timers.next_round = self.timers.last_round + QUIET_PAUSE;

                let state = self.view.state();
                let has_waiting_jobs = state.queued_count() > state.delayed_count();
                has_waiting_jobs || self.clock.now() >= self.timers.next_round
            }
        }
    }

    /// Decides a full round if one is due, and otherwise serves the queue. Returns the commands,
    /// and the revoked jobs to trace.
    fn decide(
        &mut self,
        status: &RaftStatus,
        must_be_full: bool,
    ) -> (Vec<Command>, Vec<(Job, Duration)>) {
        if !status.is_leader {
            return Default::default();
        }

        let view = self.view.get_and_mark_seen();
        let has_arrivals = self.arrivals.borrow_and_update().has_changed();
        let is_full =
            must_be_full || has_arrivals || self.clock.now() >= self.timers.next_full_round;
        if is_full {
            self.liveness.drop_removed_workers(&view.state);
        }

        let liveness = self.liveness.get();
        self.agree_on_time(status, &liveness);
        let at = self.moment();
        self.timers.last_round = at.now;

        let Leadership { deciders, members, .. } =
            self.leadership.as_mut().expect("this node leads");
        members.update(at.now, status, &liveness);

        let mut commands = if is_full {
            if !status.quorum_acked {
                // No node serves workers now, so missing heartbeats say nothing about them.
                deciders.expiry = Expiry::default();
            }
            let commands =
                deciders.decide(at, &view, &liveness, &(&status.voters | &status.learners));

            let tick = liveness.lease() / 8;
            let workers = view.state.fleet().admissions.len();
            self.timers.next_full_round = at.now + full_pause(&commands, workers, tick);
            self.timers.next_round = at.now + tick;
            commands
        } else {
            self.timers.next_round = self.timers.next_full_round;
            deciders.serve_queue(at, &view, &liveness)
        };
        self.log.trust(deciders.scheduler.trusted());
        commands.extend(date(&commands, status, &view.state, at.wall_ms));

        let revoked = match self.tracer.is_heard() {
            true => report::revoked(&commands, &view.state, &liveness),
            false => Vec::new(),
        };
        (commands, revoked)
    }

    /// Proposes a round and waits until the view shows it. It holds no view meanwhile, which would
    /// keep a whole state in memory.
    async fn propose(&self, commands: Vec<Command>, revoked: Vec<(Job, Duration)>) {
        if commands.is_empty() {
            return;
        }

        match self.clock.timeout(PROPOSAL_WAIT, self.log.propose(commands.clone())).await {
            Some(Ok(proposed)) => {
                report::log_decisions(&commands, &proposed.replies);
                for (job, timeout) in revoked {
                    self.tracer.lost(&job, timeout);
                }
            }
            Some(Err(error @ ProposeError::NotLeader { .. })) => {
                tracing::debug!(%error, "leader's proposal was not taken");
                // The status will show it soon; until then the loop would spin.
                self.clock.sleep(PROPOSAL_WAIT / 20).await;
            }
            Some(Err(error)) => {
                tracing::warn!(%error, "leader's proposal has no known outcome");
                self.clock.sleep(PROPOSAL_WAIT / 4).await;
            }
            // If it takes effect after all, `apply` refuses the next round's repetition.
            None => tracing::warn!(commands = commands.len(), "leader's proposal takes long"),
        }
    }

    /// Sets the cluster's time from the clocks of the responsive voters.
    fn agree_on_time(&self, status: &RaftStatus, liveness: &Liveness) {
        let own = (status.node, self.clock.own_wall_ms());
        let clocks = liveness.clocks(self.clock.now(), own, &status.voters);
        let agreed = cluster_time::agreed(clocks, status.voters.len());

        let time = self.liveness.time();
        time.agree(agreed.is_some());
        match agreed {
            Some(offset_ms) => time.learn(self.clock.as_ref(), offset_ms),
            None => time.ask_in_vain(self.clock.now()),
        }
    }

    fn moment(&self) -> Moment {
        let is_agreed = self.liveness.time().is_agreed();
        Moment { now: self.clock.now(), wall_ms: self.clock.wall_ms(), is_agreed }
    }
}

/// Returns the command that dates the history, if the state or a round's commands need it. After a
/// round that fills its entry, the next one has it.
fn date(round: &[Command], status: &RaftStatus, state: &State, at_ms: u64) -> Option<Command> {
    let needs_date = |command: &Command| match command {
        Command::Assign(assign) => {
            state.job(assign.job).is_some_and(|it| !it.submit.is_transient())
        }
        _ => command.ending().is_some(),
    };
    let is_due = state.awaits_date(status.term)
        || (state.features() >= features::RECORDED_FACTS && round.iter().any(needs_date));

    let change = HistoryChange::Date { leader: status.node, term: status.term, at_ms };
    (is_due && round.len() < ENTRY_COMMANDS_MAX).then_some(Command::ChangeHistory(change))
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

#[cfg(test)]
mod tests;
