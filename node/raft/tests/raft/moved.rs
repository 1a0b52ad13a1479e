//! A member that returns at another address keeps its id and its vote.

use crate::harness::{Cluster, PATIENCE, calm, submit};
use atelier_ports::Log;
use atelier_proto::peer::v1::{self as pb, raft_client::RaftClient};
use atelier_state::NodeId;
use std::time::Duration;
use tonic::transport::Channel;

/// Announces the addresses of some nodes until each has its own in its membership.
async fn announce(cluster: &Cluster, moved: &[u64]) {
    let is_recorded = |id: &u64| {
        cluster.node(*id).status().borrow().addresses.get(&NodeId(*id))
            == Some(&cluster.address(*id))
    };
    let announcements = async {
        while !moved.iter().all(is_recorded) {
            for id in moved {
                cluster.node(*id).announce_address(&[]).await;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::time::timeout(PATIENCE, announcements).await.expect("the addresses are recorded");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_follows_a_member_to_its_new_address_and_again() {
    let mut cluster = Cluster::three(calm).await;
    let follower = cluster.follower().await;
    let first = cluster.propose(vec![submit(1)]).await;
    cluster.agree(first.log_index).await;
    for job in 2..=3 {
        cluster.stop(follower).await;
        cluster.start_elsewhere(follower).await;
        announce(&cluster, &[follower]).await;

        let last = cluster.propose(vec![submit(job)]).await;
        cluster.agree(last.log_index).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_of_three_move_at_once_and_one_of_them_has_a_shorter_log() {
    let mut cluster = Cluster::three(calm).await;
    let first = cluster.propose(vec![submit(1)]).await;
    cluster.agree(first.log_index).await;
    cluster.stop(1).await;
    cluster.propose(vec![submit(2)]).await;
    cluster.stop(2).await;

    // Node 1 cannot win an election, and node 3 needs its vote.
    cluster.start_elsewhere(1).await;
    announce(&cluster, &[1]).await;
    cluster.start_elsewhere(2).await;
    announce(&cluster, &[2]).await;

    let last = cluster.propose(vec![submit(3)]).await;
    cluster.agree(last.log_index).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_disk_cannot_take_a_members_place_at_a_new_address() {
    let mut cluster = Cluster::three(calm).await;
    let follower = cluster.follower().await;
    let recorded = cluster.address(follower);
    cluster.stop(follower).await;
    std::fs::remove_dir_all(cluster.path(follower)).expect("remove");
    cluster.start_elsewhere(follower).await;

    let leader = cluster.leader().await;
    for job in 1..=5 {
        cluster.node(follower).announce_address(&[cluster.address(leader)]).await;
        cluster.propose(vec![submit(job)]).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(cluster.node(leader).status().borrow().addresses[&NodeId(follower)], recorded);
}

/// The node has its own runtimes, so only the reader of the report sees the paused time.
#[tokio::test]
async fn a_clone_is_reported_for_a_day() {
    const CLONE: &str = "http://127.0.0.1:1";
    let mut cluster = Cluster::new(calm);
    cluster.start(1).await;
    let channel = Channel::from_shared(cluster.address(1)).expect("an address").connect_lazy();
    let mut client = RaftClient::new(channel);
    let ask = |prober| pb::DiskRequest {
        cluster: "test".to_owned(),
        to: 1,
        prober,
        ..Default::default()
    };
    let disk = client.disk(ask(None)).await.expect("it responds").into_inner().disk;
    let prober =
        pb::Prober { node: 1, disk, process: vec![7; 16].into(), address: CLONE.to_owned() };
    client.disk(ask(Some(prober))).await.expect("it responds");

    tokio::time::pause();
    for (hours, expected) in [(23, Some(CLONE)), (1, None)] {
        tokio::time::advance(Duration::from_hours(hours)).await;
        assert_eq!(cluster.node(1).diagnosis().clone.as_deref(), expected);
    }
}
