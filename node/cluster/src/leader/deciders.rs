//! Decides the commands of one round, which fit into one log entry.
//!
//! | Decider | Commands |
//! |---|---|
//! | [`Timekeeper`] | Expire, Fail |
//! | [`Reaper`] | Revoke |
//! | [`upgrader`] | RaiseFeatures, the cluster's id |
//! | [`Sweeper`], [`Expiry`] | RemoveNode, the end of a wait for a worker |
//! | [`Backoff`] | Release |
//! | [`Scheduler`] | Assign |
//! | [`Rollouts`] | ChangeRegistry |
//! | [`Failover`] | ChangeRegions |
//! | [`Janitor`] | Forget, ForgetKeys |
//!
//! Deciders are pure: they take the time, a view and the liveness. `apply` validates their commands.

use super::expiry::Expiry;
use super::failover::{self, Failover};
use super::node_gc::{self, Sweeper};
use super::rollout::{self, Rollouts};
use super::{Backoff, Janitor, Reaper, Scheduler, Timekeeper, retention, upgrader};
use crate::liveness::Liveness;
use atelier_ports::view::View;
use atelier_state::command::{Cancel, Command};
use atelier_state::limits::{ENTRY_BYTES_MAX, ENTRY_COMMANDS_MAX, RELEASE_JOBS_MAX};
use atelier_state::{CancelCause, JobId, NodeId};
use std::collections::BTreeSet;
use std::time::Duration;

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
pub(super) const WORKER_BYTES: usize = 64;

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

/// The shortest wait for a timer, so that a clock that stands still does not make the loop spin.
pub(super) const DUE_PAUSE: Duration = Duration::from_millis(5);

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
    pub(super) scheduler: Scheduler,
    sweeper: Sweeper,
    pub(super) expiry: Expiry,
    janitor: Janitor,
    rollouts: Rollouts,
    failover: Failover,
    /// For a cluster that has no id yet; 0 gives it none.
    pub(super) cluster_id: u64,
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

        let raise = upgrader::raise(at.now, view, liveness, members);
        let raise = raise.filter(|_| !upgrader::awaits_founding_member(&view.state, members));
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
        let capacity = ENTRY_COMMANDS_MAX - commands.len();
        commands.extend(self.expiry.decide(at.now, &view.state, liveness, capacity));

        let changes_workers = commands.len() > others;
        if !changes_workers {
            commands.extend(self.janitor.decide(at, view));
        }

        assert!(commands.len() <= ENTRY_COMMANDS_MAX);
        commands
    }

    /// Decides a round between two full ones. It judges no node and no lease.
    pub(super) fn serve_queue(
        &mut self,
        at: Moment,
        view: &View,
        liveness: &Liveness,
    ) -> Vec<Command> {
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
        let mut candidates = match at.is_agreed {
            true => self.timekeeper.expire(at, view, ROUND_ENDS_MAX),
            false => Vec::new(),
        };
        candidates.extend(attempts);

        let state = &view.state;
        let is_waiting = |job: &JobId| state.job(*job).is_some_and(|job| job.lease().is_none());
        for job in state.jobs_of_retired_versions().filter(is_waiting).take(ROUND_ENDS_MAX) {
            let reason = CancelCause::VersionRetired.to_stored(state.features());
            candidates.push(Command::Cancel(Cancel { job, reason, finished_ms: at.wall_ms }));
        }

        let mut ended = BTreeSet::new();
        let mut commands = Vec::new();
        for command in candidates {
            let Some(job) = job_of(&command) else { continue };
            let is_first = ended.insert(job);
            if is_first {
                commands.push(command);
            }
        }
        commands.truncate(ROUND_ENDS_MAX);
        (commands, ended)
    }

    /// Returns the time until the next backoff, deadline or purge, if there is one.
    pub(super) fn due(&self, at: Moment, view: &View) -> Option<Duration> {
        let deadline = Timekeeper::next(at, view).filter(|_| at.is_agreed);
        let times = [Backoff::next(at, view), deadline, self.janitor.next(at.now)];
        times.into_iter().flatten().min().map(|due| due.max(DUE_PAUSE))
    }
}

fn without_jobs(mut commands: Vec<Command>, jobs: &BTreeSet<JobId>) -> Vec<Command> {
    commands.retain(|command| job_of(command).is_none_or(|job| !jobs.contains(&job)));
    commands
}

/// The job that a command of a round is about, where it is about one.
fn job_of(command: &Command) -> Option<JobId> {
    match command {
        Command::Assign(assign) => Some(assign.job),
        Command::Cancel(cancel) => Some(cancel.job),
        Command::Expire(expire) => Some(expire.job),
        _ => command.ending().map(|ending| ending.lease().0),
    }
}
