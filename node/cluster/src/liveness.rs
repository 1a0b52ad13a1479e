//! Tracks heartbeats on the leader, and decides which members and workers are alive.
//!
//! Owns the last beat of each node's process, in memory: fed by `Peer.Beat` and by the leader's own
//! supervisor, read by the leader's loops and by `Peer.Liveness`. It must not know the log, and
//! what it holds is never replicated. A clock decides which command is proposed, never what it
//! does: a wrong opinion wastes a GPU and breaks nothing.
//!
//! A new leader has heard of nobody and cannot blame anybody: it gives everybody a full lease time
//! from the moment its leadership began (as etcd does with its leases). For assignments it waits
//! until it hears. A region from which it hears nobody gets a third of that time.

mod relay;
mod workers;

use crate::cluster_time::{ClusterTime, millis, signed};
use atelier_engine::port::{CpuFallback, SelfTestWarning, Vitals};
use atelier_ports::RaftStatus;
use atelier_state::LogIndex;
use atelier_state::job::{JobId, Phase};
use atelier_state::lease::FencingToken;
use atelier_state::limits;
use atelier_state::roster::{Node, NodeId};
use atelier_state::state::State;
use relay::Relay;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use workers::Worker;

/// Leases that one beat may list. Filled by a worker; what is beyond is dropped, since no node
/// holds more.
pub const BEAT_LEASES_MAX: usize = limits::SLOTS_MAX as usize;

/// A worker's sign of life.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Beat {
    /// Who.
    pub node: NodeId,
    /// Which of its processes.
    pub incarnation: u64,
    /// What it works on.
    pub running: Vec<(JobId, FencingToken)>,
    /// The highest feature level that the process understands.
    pub features: u32,
    /// What its machine's wall clock says, in milliseconds; 0 where it does not tell.
    pub wall_ms: u64,
    /// What its engine takes of its machine.
    pub vitals: Vitals,
}

/// Who was heard, and when. Times are of the port's monotonic clock.
#[derive(Clone, Debug)]
pub struct Liveness {
    lease: Duration,
    led_since: Option<Duration>,
    // Where the log stood when the leadership began.
    led_from: LogIndex,
    // Members only.
    heard: BTreeMap<NodeId, Heard>,
    // Shared, so that the cost of a copy does not grow with the fleet.
    workers: Arc<BTreeMap<NodeId, Worker>>,
    // On whose machines nobody listens.
    refusing: BTreeSet<NodeId>,
}

#[derive(Clone, Debug)]
struct Heard {
    incarnation: u64,
    at: Duration,
    // Shared: whoever decides takes a copy of the whole opinion for each round.
    running: Arc<BTreeSet<(JobId, FencingToken)>>,
    features: u32,
    // What its wall clock said when the leader's monotonic one stood at zero, in milliseconds.
    clock_ms: Option<i64>,
    vitals: Vitals,
    warnings: EngineWarnings,
}

/// What a heartbeat says is wrong with an engine that is ready.
#[derive(Clone, Debug, Default)]
pub(crate) struct EngineWarnings {
    cpu_fallback: Option<Arc<CpuFallback>>,
    self_test: Option<Arc<SelfTestWarning>>,
}

impl EngineWarnings {
    pub(crate) fn new(
        cpu_fallback: Option<CpuFallback>,
        self_test: Option<SelfTestWarning>,
    ) -> EngineWarnings {
        EngineWarnings {
            cpu_fallback: cpu_fallback.map(Arc::new),
            self_test: self_test.map(Arc::new),
        }
    }
}

impl Liveness {
    /// Makes the opinion of a node that does not lead: none.
    pub fn new(lease: Duration) -> Liveness {
        assert!(!lease.is_zero());
        Liveness {
            lease,
            led_since: None,
            led_from: LogIndex(0),
            heard: BTreeMap::new(),
            workers: Arc::default(),
            refusing: BTreeSet::new(),
        }
    }

    /// Begins a leadership: what was heard in an earlier one counts no more.
    pub fn lead(&mut self, now: Duration) {
        self.led_since = Some(now);
        self.heard.clear();
        self.workers = Arc::default();
    }

    /// Ends a leadership.
    pub fn follow(&mut self) {
        self.led_since = None;
        self.heard.clear();
        self.workers = Arc::default();
    }

    /// Says whether this node leads, as far as its loops have noticed.
    pub fn leads(&self) -> bool {
        self.led_since.is_some()
    }

    /// Notes a sign of life. One of an older process than the newest heard is ignored.
    pub fn beat(&mut self, now: Duration, beat: Beat) {
        self.beat_with(now, beat, EngineWarnings::default());
    }

    fn beat_with(&mut self, now: Duration, beat: Beat, warnings: EngineWarnings) {
        if self.led_since.is_none() {
            return;
        }
        let newest = self.heard.get(&beat.node).map_or(0, |heard| heard.incarnation);
        if beat.incarnation < newest {
            return;
        }
        let full = self.heard.len() >= limits::NODES_MAX && !self.heard.contains_key(&beat.node);
        if full {
            // More nodes than a roster holds: the silent make room for those who speak.
            let quietest = self.heard.iter().min_by_key(|(_, heard)| heard.at).map(|(id, _)| *id);
            self.heard.remove(&quietest.expect("a full table has entries"));
        }
        let running = Arc::new(beat.running.into_iter().take(BEAT_LEASES_MAX).collect());
        let (incarnation, features) = (beat.incarnation, beat.features);
        let clock_ms = (beat.wall_ms > 0).then(|| signed(beat.wall_ms).saturating_sub(millis(now)));
        let vitals = beat.vitals;
        let heard = Heard { incarnation, at: now, running, features, clock_ms, vitals, warnings };
        self.heard.insert(beat.node, heard);
        assert!(self.heard.len() <= limits::NODES_MAX);
    }

    /// Returns how far ahead of the leader's own wall clock those of the voters are that are alive, its
    /// own among them. One that did not tell is of the version before, and counts as the leader's.
    pub fn clocks(
        &self,
        now: Duration,
        (own, own_ms): (NodeId, u64),
        voters: &BTreeSet<NodeId>,
    ) -> Vec<i64> {
        let ahead =
            |clock_ms: i64| clock_ms.saturating_add(millis(now)).saturating_sub(signed(own_ms));
        let of = |voter: &NodeId| match *voter == own {
            true => Some(0),
            false => {
                let heard = self.heard.get(voter).filter(|_| self.is_alive(now, *voter))?;
                Some(heard.clock_ms.map_or(0, ahead))
            }
        };
        voters.iter().filter_map(of).collect()
    }

    /// Says whether a member answers: it was heard within the lease time, or this leadership is younger than that and
    /// the member has taken an entry of it. Whoever counts voters right after an election must not take those for dead
    /// who have elected.
    pub fn answers(&self, now: Duration, node: NodeId, matched: LogIndex) -> bool {
        let patience = self.patience(node);
        let is_young = self.led_since.is_some_and(|since| now.saturating_sub(since) <= patience);
        self.is_alive(now, node) || (is_young && matched >= self.led_from && matched.0 > 0)
    }

    /// Returns how long a node may be silent: the lease time, or two beats where its machine refuses connections. Its
    /// process has ended then; but a firewall refuses too, behind which it may work and speak.
    pub fn patience(&self, node: NodeId) -> Duration {
        if self.workers.contains_key(&node) {
            return self.worker_patience();
        }
        if self.refusing.contains(&node) { self.lease / 4 } else { self.lease }
    }

    /// Whether this leadership has heard from no member in the region of `node`, although every
    /// live member sends a heartbeat as soon as it learns of a new leader.
    pub(crate) fn is_region_silent(&self, state: &State, node: NodeId) -> bool {
        let region = state.region_of(node);
        region.is_some() && self.heard.keys().all(|other| state.region_of(*other) != region)
    }

    /// Lists the members that transfers should not wait for.
    ///
    /// Half the lease time of silence is enough, so that workers know before they take over its jobs.
    pub(crate) fn unresponsive(&self, now: Duration, status: &RaftStatus) -> BTreeSet<NodeId> {
        let responds = |node: &NodeId| match self.heard.get(node) {
            Some(heard) => now.saturating_sub(heard.at) <= self.patience(*node).min(self.lease / 2),
            None => status.matched.get(node).is_some_and(|at| self.answers(now, *node, *at)),
        };
        let others = status.addresses.keys().filter(|node| **node != status.node);
        others.filter(|node| self.leads() && !responds(node)).copied().collect()
    }

    /// Says whether a node was heard of late, whichever its process.
    pub fn is_alive(&self, now: Duration, node: NodeId) -> bool {
        let patience = self.patience(node);
        self.last_heard(node).is_some_and(|heard| now.saturating_sub(heard.at) <= patience)
            && !self.has_left(now, node)
    }

    fn last_heard(&self, node: NodeId) -> Option<&Heard> {
        self.heard.get(&node).or_else(|| self.workers.get(&node).map(|worker| &worker.heard))
    }

    /// Returns the incarnation that may be given jobs: it is alive, and has not detached.
    fn available_process(&self, now: Duration, node: NodeId) -> Option<u64> {
        let (heard, patience) = match self.workers.get(&node) {
            Some(Worker { detached_at: Some(_), .. }) => return None,
            Some(worker) => (&worker.heard, self.worker_patience()),
            None => (self.heard.get(&node)?, self.patience(node)),
        };
        (now.saturating_sub(heard.at) <= patience).then_some(heard.incarnation)
    }

    /// Whether a node's registered process may be given jobs.
    pub(crate) fn is_available(&self, now: Duration, id: NodeId, node: &Node) -> bool {
        self.available_process(now, id) == Some(node.incarnation)
    }

    /// Returns the highest feature level that a node understands; none when it was not heard within
    /// the lease time.
    pub fn features(&self, now: Duration, node: NodeId) -> Option<u32> {
        let heard = self.last_heard(node).filter(|_| self.is_alive(now, node));
        heard.map(|heard| heard.features)
    }

    /// Returns what a node's engine took of its machine by its last beat; nothing when it was not heard within the
    /// lease time.
    pub fn vitals(&self, now: Duration, node: NodeId) -> Vitals {
        let heard = self.last_heard(node).filter(|_| self.is_alive(now, node));
        heard.map_or_else(Vitals::default, |heard| heard.vitals)
    }

    /// Returns the fallback to the CPU that a live node reported with its last heartbeat.
    pub fn cpu_fallback(&self, now: Duration, node: NodeId) -> Option<CpuFallback> {
        let heard = self.last_heard(node).filter(|_| self.is_alive(now, node))?;
        heard.warnings.cpu_fallback.as_deref().cloned()
    }

    /// Returns the warning of the self-test that a live node reported with its last heartbeat.
    pub fn self_test_warning(&self, now: Duration, node: NodeId) -> Option<SelfTestWarning> {
        let heard = self.last_heard(node).filter(|_| self.is_alive(now, node))?;
        heard.warnings.self_test.as_deref().cloned()
    }

    /// Names the nodes of the roster whose registered process is alive and, for a worker, attached:
    /// those that may be given work.
    pub fn alive(&self, now: Duration, state: &State) -> BTreeSet<NodeId> {
        let available = state.nodes().filter(|(id, node)| self.is_available(now, *id, node));
        available.map(|(id, _)| id).collect()
    }

    /// Returns when a lease's holder last listed it; none when it never did.
    pub(crate) fn confirmed(
        &self,
        node: NodeId,
        incarnation: u64,
        lease: (JobId, FencingToken),
    ) -> Option<Duration> {
        let heard = self.last_heard(node).filter(|heard| heard.incarnation == incarnation)?;
        heard.running.contains(&lease).then_some(heard.at)
    }

    /// Counts what a node still draws though the lease was taken away: revoked or cancelled.
    ///
    /// What it has finished itself does not count: the next beat no longer lists it.
    pub fn lingering(&self, node: NodeId, state: &State) -> usize {
        let Some(heard) = self.last_heard(node) else { return 0 };
        let ended = |(job, token): &&(JobId, FencingToken)| {
            let Some(job) = state.job(*job) else { return true };
            // Only the worker itself declines a pool's job, and it may decline many in a row.
            if job.submit.pool().is_some() && state.is_declined(job.id(), node) {
                return false;
            }
            let newest = job.last_token == Some(*token);
            let finished = matches!(job.phase, Phase::Succeeded | Phase::Failed);
            !newest || !(job.lease().is_some() || finished)
        };
        heard.running.iter().filter(ended).count()
    }

    /// Returns the time after which silence is judged.
    pub fn lease(&self) -> Duration {
        self.lease
    }
}

/// The opinion, shared between the service that hears and the loops that judge.
#[derive(Debug)]
pub struct LivenessTable {
    liveness: Mutex<Liveness>,
    // Counts the beats that may matter to the scheduler: a node that was not alive speaks.
    arrivals: watch::Sender<u64>,
    time: Arc<ClusterTime>,
    features: u32,
    lease: Duration,
    relay: Relay,
}

impl LivenessTable {
    /// Makes an empty table.
    pub fn new(lease: Duration) -> LivenessTable {
        LivenessTable::telling(lease, Arc::default(), limits::FEATURES)
    }

    /// Makes an empty table whose leader tells a clock what time it is, in a process that understands so much.
    pub fn telling(lease: Duration, time: Arc<ClusterTime>, features: u32) -> LivenessTable {
        LivenessTable {
            time,
            features,
            lease,
            relay: Relay::default(),
            liveness: Mutex::new(Liveness::new(lease)),
            arrivals: watch::Sender::new(0),
        }
    }

    /// Notes a sign of life, and wakes the leader's loop when the node was not alive before.
    pub fn beat(&self, now: Duration, beat: Beat) {
        self.beat_with(now, beat, EngineWarnings::default());
    }

    /// As [`LivenessTable::beat`], with the warnings that the node's engine reports.
    pub(crate) fn beat_with(&self, now: Duration, beat: Beat, warnings: EngineWarnings) {
        let mut liveness = self.lock();
        let node = beat.node;
        let process =
            |liveness: &Liveness| liveness.heard.get(&node).map(|heard| heard.incarnation);
        let before = (liveness.is_alive(now, node), process(&liveness));
        liveness.beat_with(now, beat, warnings);
        let after = (liveness.is_alive(now, node), process(&liveness));
        drop(liveness);
        if before != after {
            self.arrivals.send_modify(|count| *count += 1);
        }
    }

    /// The cluster's time, as far as this peer knows.
    pub(crate) fn time(&self) -> &ClusterTime {
        &self.time
    }

    /// The highest feature level that this process understands.
    pub fn own_features(&self) -> u32 {
        self.features
    }

    /// Returns the lease time.
    pub fn lease(&self) -> Duration {
        self.lease
    }

    /// Returns this node's applied index if it leads with a quorum and records heartbeats.
    pub(crate) fn applied_as_leader(&self, status: &RaftStatus) -> Option<LogIndex> {
        (status.is_leader && status.quorum_acked && self.lock().leads()).then_some(status.applied)
    }

    /// Wakes at arrivals.
    pub(crate) fn arrivals(&self) -> watch::Receiver<u64> {
        self.arrivals.subscribe()
    }

    /// See [`Liveness::unresponsive`].
    pub(crate) fn unresponsive(&self, now: Duration, status: &RaftStatus) -> BTreeSet<NodeId> {
        self.lock().unresponsive(now, status)
    }

    /// Copies the opinion out.
    pub fn get(&self) -> Liveness {
        self.lock().clone()
    }

    /// Starts tracking heartbeats when this node becomes the leader.
    pub fn lead(&self, now: Duration, from: LogIndex) {
        self.time.lead();
        let mut liveness = self.lock();
        liveness.lead(now);
        liveness.led_from = from;
    }

    /// Stops tracking heartbeats when this node is no longer the leader.
    pub fn follow(&self) {
        self.lock().follow();
    }

    /// Learns on whose machines nobody listens.
    pub(crate) fn refuse(&self, refusing: &BTreeSet<NodeId>) {
        let mut liveness = self.lock();
        if liveness.refusing != *refusing {
            liveness.refusing.clone_from(refusing);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Liveness> {
        self.liveness.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(2);

    fn at(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn beat(incarnation: u64) -> Beat {
        let (node, running) = (NodeId(1), Vec::new());
        Beat { node, incarnation, running, features: 1, wall_ms: 0, vitals: Vitals::default() }
    }

    #[test]
    fn a_voter_that_has_elected_answers_before_its_first_beat() {
        let table = LivenessTable::new(Duration::from_secs(2));
        table.lead(at(100), LogIndex(7));
        let liveness = table.get();
        assert!(liveness.answers(at(100), NodeId(2), LogIndex(7)));
        assert!(!liveness.answers(at(100), NodeId(3), LogIndex(6)), "it has not elected");
        assert!(!liveness.answers(at(2101), NodeId(2), LogIndex(9)), "by now it would have spoken");
        assert!(!liveness.is_alive(at(100), NodeId(2)), "no work before it speaks");
        assert!(!LivenessTable::new(Duration::from_secs(2)).get().answers(
            at(0),
            NodeId(1),
            LogIndex(0)
        ));
    }

    #[test]
    fn a_node_is_alive_for_one_lease_after_its_beat() {
        let mut liveness = Liveness::new(LEASE);
        liveness.lead(at(0));
        liveness.beat(at(100), beat(5));
        assert!(liveness.is_alive(at(2100), NodeId(1)));
        assert!(!liveness.is_alive(at(2101), NodeId(1)));
        assert!(!liveness.is_alive(at(100), NodeId(2)));
    }

    #[test]
    fn who_is_silent_behind_a_port_that_refuses_is_dead_sooner() {
        let table = LivenessTable::new(LEASE);
        table.lead(at(0), LogIndex(1));
        table.beat(at(1000), beat(5));
        table.refuse(&[NodeId(1), NodeId(2)].into());
        let liveness = table.get();
        assert!(liveness.is_alive(at(1500), NodeId(1)), "it may speak behind a firewall");
        assert!(!liveness.is_alive(at(1501), NodeId(1)));
        assert!(!liveness.answers(at(501), NodeId(2), LogIndex(7)), "it has died since it elected");
        table.refuse(&BTreeSet::new());
        assert!(table.get().is_alive(at(3000), NodeId(1)));
    }

    #[test]
    fn what_an_engine_takes_is_known_while_its_node_is_alive() {
        let mut liveness = Liveness::new(LEASE);
        liveness.lead(at(0));
        let vitals = Vitals { memory: 7, memory_total: 9, celsius: Some(61) };
        liveness.beat(at(100), Beat { vitals, ..beat(5) });
        assert_eq!(liveness.vitals(at(2100), NodeId(1)), vitals);
        assert_eq!(liveness.vitals(at(2101), NodeId(1)), Vitals::default());
    }

    #[test]
    fn a_beat_of_an_older_process_is_ignored() {
        let mut liveness = Liveness::new(LEASE);
        liveness.lead(at(0));
        liveness.beat(at(0), beat(5));
        liveness.beat(at(3000), beat(4));
        assert!(!liveness.is_alive(at(3000), NodeId(1)));
    }

    #[test]
    fn only_a_leader_has_an_opinion_and_a_new_one_starts_afresh() {
        let mut liveness = Liveness::new(LEASE);
        liveness.beat(at(0), beat(5));
        assert!(!liveness.is_alive(at(0), NodeId(1)));
        liveness.lead(at(0));
        liveness.beat(at(1), beat(5));
        liveness.lead(at(2));
        assert!(!liveness.is_alive(at(2), NodeId(1)));
    }

    #[test]
    fn the_table_is_bounded_and_the_quietest_makes_room() {
        let mut liveness = Liveness::new(LEASE);
        liveness.lead(at(0));
        for node in 1..=limits::NODES_MAX as u64 + 1 {
            liveness.beat(at(node), Beat { node: NodeId(node), ..beat(1) });
        }
        assert!(!liveness.is_alive(at(100), NodeId(1)));
        assert!(liveness.is_alive(at(100), NodeId(2)));
    }
}
