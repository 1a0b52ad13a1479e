//! Asks the other members for two causes that Raft cannot see: a clone, and links that are too slow.
//!
//! A node probes mainly at its start and while it has no leader. A clone has none, because the leader
//! sends to the address in the membership. Of two processes with one disk, the one at that address
//! stays, and the other retires its directory: it could vote with a log that lacks acknowledged entries.

use super::addresses::Moves;
use super::disk_identity::{self, OwnDisk};
use super::options::RaftOptions;
use atelier_ports::{Dial, Purpose, RaftStatus};
use atelier_proto::peer::v1 as pb;
use atelier_state::NodeId;
use atelier_state::mutants::FeatureBug;
use bytes::Bytes;
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// Between two rounds.
const PAUSE: Duration = Duration::from_secs(2);
/// With a leader, one of this many rounds is made. The clone of an only voter is its own leader.
const ROUNDS_WITH_LEADER: u64 = 30;
/// For one request. The first one also connects.
const REQUEST_MAX: Duration = Duration::from_secs(5);
/// The fastest of this many round trips counts, since any of them can meet a busy CPU.
const SAMPLES: usize = 2;

pub(super) struct Probe {
    pub(super) moves: Moves,
    pub(super) options: RaftOptions,
    pub(super) dial: Arc<dyn Dial>,
    pub(super) disk: OwnDisk,
    pub(super) status: watch::Receiver<RaftStatus>,
    /// Gets [`Diagnosis::slow_voter`](atelier_ports::log::Diagnosis::slow_voter).
    pub(super) slow_voter: watch::Sender<Option<(NodeId, Duration)>>,
}

/// A member's response.
struct Response {
    node: NodeId,
    round_trip: Duration,
}

impl Probe {
    /// Runs until the node stops.
    pub(super) async fn run(mut self) {
        // The only member has no vote to duplicate, and its directory may be copied for a test.
        drop(self.status.wait_for(|it| it.addresses.len() > 1 || it.stopped.is_some()).await);
        for round in 0_u64.. {
            let status = self.status.borrow().clone();
            if status.stopped.is_some() {
                return;
            }

            // A leader over slow links comes and goes, so only a measurement clears the finding.
            let was_slow = self.slow_voter.borrow().is_some();
            if !status.is_led() || was_slow || round.is_multiple_of(ROUNDS_WITH_LEADER) {
                tokio::join!(self.ask_own_address(), self.ask_others(&status));
            }
            sleep(PAUSE).await;
        }
    }

    /// Finds an original even if no other member can: they may be down, or of an older version.
    async fn ask_own_address(&self) {
        let holder = self.moves.find_holder(self.prober()).await;
        holder.inspect(|holder| self.retire_if_twin(holder));
    }

    /// The others can find what this node cannot: a machine's own name may resolve to itself, and a
    /// copy may have moved the member while this node was down.
    async fn ask_others(&self, status: &RaftStatus) {
        let others = status.addresses.iter().filter(|(node, _)| **node != status.node);
        let responses = join_all(others.map(|(node, at)| self.ask(*node, at))).await;
        let responses = Vec::from_iter(responses.into_iter().flatten());
        self.slow_voter.send_replace(self.find_slow_voter(status, &responses));
    }

    /// Retires the directory if another process runs with the same disk at the member's address.
    fn retire_if_twin(&self, holder: &pb::Holder) {
        let Some((index, recorded)) = self.moves.recorded(self.disk.node) else { return };
        let is_outdated = holder.membership_index < index && holder.address != recorded;
        let is_twin = holder.disk == self.disk.id.as_bytes() && holder.process != self.disk.process;
        if is_outdated || !is_twin || FeatureBug::CloneStays.is_on() {
            return;
        }

        let (node, address) = (self.disk.node, &holder.address);
        self.disk.retire(format!(
            "node {node} is running at {address} with a copy of this data directory, and two \
             copies could lose acknowledged jobs; once that node is healthy, delete this \
             directory. To move a node, stop it before you copy its directory. To add a node, \
             start it with an empty one"
        ));
    }

    /// Returns the slowest voter, if a majority responds but too few do so in time.
    fn find_slow_voter(
        &self,
        status: &RaftStatus,
        responses: &[Response],
    ) -> Option<(NodeId, Duration)> {
        let timeout = Duration::from_millis(self.options.heartbeat_timeout_ms());
        let own = usize::from(status.voters.contains(&status.node));
        let is_majority = |others: usize| 2 * (own + others) > status.voters.len();

        let voters = responses.iter().filter(|it| status.voters.contains(&it.node));
        let in_time = voters.clone().filter(|it| it.round_trip <= timeout);
        if !is_majority(voters.clone().count()) || is_majority(in_time.count()) {
            return None;
        }
        voters.map(|it| (it.node, it.round_trip)).max_by_key(|(_, round_trip)| *round_trip)
    }

    /// Returns a member's round trip, and checks what it finds at this node's address.
    async fn ask(&self, node: NodeId, address: &str) -> Option<Response> {
        let line = self.dial.line(address, Purpose::Control).ok()?;
        let (cluster, prober) = (self.options.cluster.clone(), Some(self.prober()));
        let plain = pb::DiskRequest { cluster, to: node.0, ..Default::default() };

        let first = pb::DiskRequest { prober, wants_holder: true, ..plain.clone() };
        let report = disk_identity::send_over(line.clone(), first, REQUEST_MAX).await.ok()?;
        report.holder.inspect(|holder| self.retire_if_twin(holder));

        let mut round_trip = Duration::MAX;
        for _ in 0..SAMPLES {
            let sent = Instant::now();
            disk_identity::send_over(line.clone(), plain.clone(), REQUEST_MAX).await.ok()?;
            round_trip = round_trip.min(sent.elapsed());
        }
        Some(Response { node, round_trip })
    }

    fn prober(&self) -> pb::Prober {
        pb::Prober {
            node: self.disk.node,
            disk: Bytes::copy_from_slice(self.disk.id.as_bytes()),
            process: self.disk.process.clone(),
            address: self.options.address.clone(),
        }
    }
}
