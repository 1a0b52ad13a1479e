//! Asks the other members for two causes that Raft cannot see: a clone, and links that are too slow.
//!
//! A node probes mainly at its start and while it has no leader. A clone has none, because the leader
//! sends to the address in the membership. Of two processes with one disk, the one at that address
//! stays, and the other retires its directory: it could vote with a log that lacks acknowledged entries.

use super::disk_identity::{self, DiskReport, OwnDisk};
use super::options::RaftOptions;
use super::types::Raft;
use atelier_ports::{Dial, Purpose, RaftStatus};
use atelier_proto::peer::v1 as pb;
use atelier_state::NodeId;
use atelier_state::mutants::FeatureBug;
use bytes::Bytes;
use futures_util::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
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
const SAMPLES: usize = 3;

pub(super) struct Probe {
    pub(super) raft: Raft,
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
    report: DiskReport,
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
                tokio::join!(
                    self.check_address(self.recorded_address().1),
                    self.ask_others(&status)
                );
            }
            sleep(PAUSE).await;
        }
    }

    async fn ask_others(&self, status: &RaftStatus) {
        let others = status.addresses.iter().filter(|(node, _)| **node != status.node);
        let responses = join_all(others.map(|(node, at)| self.ask(*node, at, SAMPLES))).await;
        let responses = Vec::from_iter(responses.into_iter().flatten());
        self.slow_voter.send_replace(self.find_slow_voter(status, &responses));

        // A copy may have moved the member while this node was down.
        let (index, address) = self.recorded_address();
        let newest = responses.into_iter().map(|it| it.report.prober_address).max();
        if let Some((_, moved)) = newest.filter(|it| it.0 > index && it.1 != address) {
            self.check_address(moved).await;
        }
    }

    /// Returns the log index of this node's membership, and its own address there.
    fn recorded_address(&self) -> (u64, String) {
        let membership = self.raft.metrics().borrow_watched().membership_config.clone();
        let member = membership.membership().get_node(&self.disk.node);
        let address = member.map_or("", |member| disk_identity::address_of(member));
        (membership.log_id().map_or(0, |id| id.index()), address.to_owned())
    }

    /// Retires the directory if another process runs with the same disk at the member's address.
    async fn check_address(&self, address: String) {
        let node = self.options.node;
        let Some(Response { report, .. }) = self.ask(node, &address, 1).await else { return };
        let is_twin = report.id == Some(self.disk.id) && report.process != self.disk.process;
        if is_twin && !FeatureBug::CloneStays.is_on() {
            self.disk.retire(format!(
                "node {node} is running at {address} with a copy of this data directory, and two \
                 copies could lose acknowledged jobs; once that node is healthy, delete this \
                 directory. To move a node, stop it before you copy its directory. To add a node, \
                 start it with an empty one"
            ));
        }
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

    async fn ask(&self, node: NodeId, address: &str, samples: usize) -> Option<Response> {
        let line = self.dial.line(address, Purpose::Control).ok()?;
        let prober = pb::Prober {
            node: self.disk.node,
            disk: Bytes::copy_from_slice(self.disk.id.as_bytes()),
            process: self.disk.process.clone(),
            address: self.options.address.clone(),
        };
        let (cluster, prober) = (self.options.cluster.clone(), Some(prober));
        let request = pb::DiskRequest { cluster, to: node.0, prober, ..Default::default() };

        let (mut report, mut round_trip) = (DiskReport::default(), Duration::MAX);
        for _ in 0..samples {
            let sent = Instant::now();
            report =
                disk_identity::send_over(line.clone(), request.clone(), REQUEST_MAX).await.ok()?;
            round_trip = round_trip.min(sent.elapsed());
        }
        Some(Response { node, report, round_trip })
    }
}
