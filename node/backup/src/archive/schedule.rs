//! Decides which jobs a node archives next, and how long it waits after a failure.

use atelier_ports::RaftStatus;
use atelier_state::{Job, JobId, LogIndex, NodeId, State, features};
use std::collections::BTreeMap;
use std::time::Duration;

/// Jobs that are archived at a time. Each holds one image in memory.
const JOBS_AT_ONCE: usize = 4;
/// The oldest due jobs, over which the nodes spread so that they rarely upload the same one.
const WINDOW_JOBS: usize = 256;
/// A node that is not the leader takes over jobs that have waited for once or twice this time.
pub(super) const TAKEOVER: Duration = Duration::from_secs(10);
/// The wait after a first failure; it doubles with each further one.
const BACKOFF_FIRST: Duration = Duration::from_secs(1);
/// The longest wait after a failure.
pub(super) const BACKOFF_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// Jobs of the backlog that were tried. One that succeeded stays until its mark is applied.
    tried: BTreeMap<(JobId, LogIndex), (Backoff, Option<String>)>,
    /// Pauses all jobs while the storage fails.
    storage: Backoff,
    /// The applied index at a recent time.
    noted: (Duration, LogIndex),
    /// Jobs that succeeded up to this index have waited for at least [`TAKEOVER`].
    overdue: LogIndex,
}

#[derive(Debug, Default)]
struct Backoff {
    wait: Duration,
    until: Duration,
}

impl Backoff {
    fn extend(&mut self, now: Duration) {
        self.wait = (2 * self.wait).clamp(BACKOFF_FIRST, BACKOFF_MAX);
        self.until = now + self.wait;
    }
}

impl Schedule {
    pub(super) fn due(&mut self, state: &State, raft: &RaftStatus, now: Duration) -> Vec<Job> {
        self.tried.retain(|(job, accepted), _| {
            state.job(*job).is_some_and(|job| job.accepted == *accepted && job.awaits_archiving())
        });
        if now >= self.noted.0 + TAKEOVER {
            self.overdue = std::mem::replace(&mut self.noted, (now, state.applied())).1;
        }
        let has_level = state.features() >= features::KEPT_BY_INDEX;
        if !has_level || now < self.storage.until || !raft.follows_closely() {
            return Vec::new();
        }
        let is_due = |job: &&Job| {
            self.tried.get(&(job.id(), job.accepted)).is_none_or(|(it, _)| now >= it.until)
        };
        let own = |job: &&Job| raft.is_leader || job.finished <= self.overdue;
        let due = state.archive_backlog().take_while(own).filter(is_due);
        let mut window: Vec<&Job> = due.take(WINDOW_JOBS).collect();
        if !raft.is_leader {
            let start = start_of(raft.node, state, window.len());
            window.rotate_left(start);
        }
        window.into_iter().take(JOBS_AT_ONCE).cloned().collect()
    }

    pub(super) fn was_tried(&self, job: &Job) -> bool {
        self.tried.contains_key(&(job.id(), job.accepted))
    }

    pub(super) fn record(&mut self, job: &Job, failure: Option<String>, now: Duration) {
        let (backoff, last) = self.tried.entry((job.id(), job.accepted)).or_default();
        backoff.extend(now);
        *last = failure;
    }

    pub(super) fn storage_works(&mut self) {
        self.storage = Backoff::default();
    }

    pub(super) fn storage_fails(&mut self, now: Duration) {
        self.storage.extend(now);
    }

    /// Describes the failure of the job that is retried last.
    pub(super) fn failure(&self) -> Option<String> {
        let tried = self.tried.iter();
        let failed = tried.filter_map(|(key, (it, why))| Some((it.until, key.0, why.as_ref()?)));
        failed.max().map(|(_, job, failure)| format!("job {job}: {failure}"))
    }
}

/// Returns where in the window a follower begins, so that the members take different jobs.
fn start_of(own: NodeId, state: &State, jobs: usize) -> usize {
    let members = || state.nodes().map(|(node, _)| node).filter(|node| !state.is_ephemeral(*node));
    let rank = members().take_while(|node| *node < own).count();
    jobs * (rank + 1) / (members().count() + 2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_state::fleet::{Admission, Enrollment, FleetChange};
    use atelier_state::{AllocateNode, Command, RaiseFeatures};

    #[test]
    fn workers_do_not_push_the_members_to_the_same_jobs() {
        let mut state = State::new();
        for id in 1..=3 {
            let address = format!("http://node-{id}:1");
            state.apply(LogIndex(id), &Command::AllocateNode(AllocateNode { address }));
        }
        let level = features::WORKER_CLIENTS;
        state.apply(LogIndex(4), &Command::RaiseFeatures(RaiseFeatures { level }));
        for nonce in 0..100 {
            let admission = Admission::new(None, [0; 32]);
            let worker = Enrollment::new(admission, nonce, "gpu".to_owned(), String::new());
            state.apply(LogIndex(5), &Command::ChangeFleet(FleetChange::Enroll(worker)));
        }
        assert_eq!(state.nodes().count(), 103);
        assert_eq!([1, 2, 3].map(|id| start_of(NodeId(id), &state, 50)), [10, 20, 30]);
    }
}
