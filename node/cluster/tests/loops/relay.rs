//! A worker's heartbeats on their way through a follower to the leader, over the loopback.

use crate::support::*;
use atelier_ports::{Clock, Purpose};
use atelier_proto::peer::v1::{
    JoinFleet, JoinRequest, LivenessRequest, RelayedHeartbeat, Vitals, WorkerStatus,
};
use atelier_state::fleet::{Admission, Enrollment, FleetChange};
use atelier_state::{Command, NodeId, RaiseFeatures, Reply, features};
use std::sync::Arc;
use tonic::Code;

/// Two members, of which the first leads, and an enrolled worker.
struct Pair {
    cluster: Arc<PerfectCluster>,
    peers: Vec<Arc<TestPeer>>,
    first_address: String,
    worker: NodeId,
}

impl Pair {
    async fn start() -> Pair {
        let cluster = PerfectCluster::new(Leads::One(NodeId(1)));
        let (mut peers, mut addresses) = (Vec::new(), Vec::new());
        for node in [1, 2] {
            let (listener, address) = listener().await;
            let peer = TestPeer::new(cluster.log_at(node, &address));
            peer.serve(listener);
            peer.lead();
            peer.work(None);
            peers.push(peer);
            addresses.push(address);
        }
        eventually("both members", || (cluster.state().nodes().count() == 2).then_some(())).await;
        cluster.apply(Command::RaiseFeatures(RaiseFeatures { level: features::WORKER_CLIENTS }));
        let admission = Admission::new(None, [0; 32]);
        let enroll = FleetChange::Enroll(Enrollment::new(admission, 1, "gpu".into(), "".into()));
        let reply = cluster.apply(Command::ChangeFleet(enroll));
        let Reply::NodeAllocated { node: worker } = reply else { panic!("{reply:?}") };
        let pair = Pair { cluster, peers, first_address: addresses.remove(0), worker };
        pair.until_current([true, true]).await;
        pair
    }

    async fn until_current(&self, expected: [bool; 2]) {
        let current = || self.peers.iter().map(|peer| peer.liveness.is_current(peer.clock.now()));
        eventually("the expected nodes are current", || current().eq(expected).then_some(())).await;
    }

    async fn until_heard_by(&self, leader: usize) {
        let peer = &self.peers[leader];
        let is_heard = || peer.liveness.get().is_alive(peer.clock.now(), self.worker);
        eventually("the worker's heartbeat", || is_heard().then_some(())).await;
    }

    async fn end(self) {
        for peer in self.peers {
            peer.end().await;
        }
    }
}

#[tokio::test]
async fn one_relayed_heartbeat_reaches_the_leader_and_its_successor() {
    let pair = Pair::start().await;
    let vitals = Some(Vitals { celsius: Some(61), ..Vitals::default() });
    let status = WorkerStatus { engine: 2, ..WorkerStatus::default() };
    pair.peers[1].liveness.relay(RelayedHeartbeat {
        node: pair.worker.0,
        incarnation: 1,
        features: 20,
        status: Some(WorkerStatus { vitals, ..status.clone() }),
        ..RelayedHeartbeat::default()
    });
    pair.until_heard_by(0).await;
    let mut client = pair.peers[1].lines.peer(&pair.first_address, Purpose::Control).unwrap();
    let request = |without_peers| LivenessRequest { cluster: CLUSTER.to_owned(), without_peers };
    let listed = client.liveness(request(false)).await.unwrap().into_inner().peers.remove(2);
    assert_eq!((listed.node, listed.alive, listed.attached_to), (pair.worker.0, true, 2));
    assert_eq!((listed.features, listed.vitals, listed.worker), (20, vitals, Some(status)));
    let reply = client.liveness(request(true)).await.unwrap().into_inner();
    assert!(reply.peers.is_empty() && reply.read_index.is_some(), "{reply:?}");

    pair.cluster.lead(Leads::One(NodeId(2)));
    pair.until_heard_by(1).await;
    pair.end().await;
}

#[tokio::test]
async fn neither_a_leader_without_a_quorum_nor_its_follower_is_current() {
    let pair = Pair::start().await;
    let lost = || {
        pair.cluster.lose_quorum(1);
        pair.peers.iter().all(|peer| !peer.liveness.is_current(peer.clock.now())).then_some(())
    };
    eventually("neither is current", lost).await;
    pair.cluster.apply(Command::Submit(submit(1)));
    pair.until_current([true, true]).await;
    pair.end().await;
}

#[tokio::test]
async fn a_follower_whose_log_lags_is_not_current() {
    let pair = Pair::start().await;
    pair.cluster.freeze(2);
    pair.cluster.apply(Command::Submit(submit(1)));
    pair.until_current([true, false]).await;
    pair.end().await;
}

#[tokio::test]
async fn a_worker_that_asks_to_join_as_a_learner_is_told_to_upgrade() {
    let pair = Pair::start().await;
    let mut client = pair.peers[1].lines.peer(&pair.first_address, Purpose::Control).unwrap();
    let request = JoinRequest { ephemeral: Some(JoinFleet::default()), ..JoinRequest::default() };
    let refusal = client.join(request).await.unwrap_err();
    assert_eq!(refusal.code(), Code::FailedPrecondition);
    assert!(refusal.message().contains("upgrade the worker"), "{refusal:?}");
    pair.end().await;
}
