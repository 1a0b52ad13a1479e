//! A member that returns at another address keeps its id and its vote.

use crate::harness::{Cluster, PATIENCE, calm, submit};
use atelier_ports::Log;
use atelier_state::NodeId;
use std::time::Duration;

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
