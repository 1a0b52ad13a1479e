//! Changes of the membership that overlap, or whose request ends midway.

use crate::harness::{Cluster, calm, status_when, submit, view_at};
use atelier_ports::members::{Change, Guards, Members, MembersError};
use atelier_raft::RaftNode;
use atelier_state::NodeId;

/// Starts three voters, and node 4 as a learner that has caught up.
async fn with_learner() -> (Cluster, RaftNode) {
    let mut cluster = Cluster::three(calm).await;
    cluster.start(4).await;
    let leader = cluster.node(cluster.leader().await).clone();
    leader.add_learner(NodeId(4), cluster.address(4)).await.expect("added");
    view_at(cluster.node(4), cluster.propose(vec![submit(1)]).await.log_index).await;
    (cluster, leader)
}

/// Demotes both nodes at once, and returns the refusal of one of them.
async fn demote_both(leader: &RaftNode, nodes: [u64; 2], guards: Guards) -> String {
    let demote = |node| leader.change_guarded(Change::Demote(NodeId(node)), guards.clone());
    match tokio::join!(demote(nodes[0]), demote(nodes[1])) {
        (Ok(()), Err(MembersError::Refused(why))) | (Err(MembersError::Refused(why)), Ok(())) => {
            why
        }
        outcomes => panic!("expected one refusal, got {outcomes:?}"),
    }
}

async fn followers(cluster: &Cluster) -> [u64; 3] {
    let leader = cluster.leader().await;
    Vec::from_iter((1..=4).filter(|id| *id != leader)).try_into().expect("three")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_second_of_two_demotions_is_checked_against_the_first() {
    let (mut cluster, leader) = with_learner().await;
    leader.promote(NodeId(4)).await.expect("promoted");
    let [one, other, down] = followers(&cluster).await;
    cluster.stop(down).await;
    while !leader.silent().contains(&NodeId(down)) {
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }

    let refusal = demote_both(&leader, [one, other], Guards::new(false, true)).await;

    assert!(refusal.contains("1 of 2 voters would respond"), "{refusal}");
    cluster.propose(vec![submit(2)]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_demotions_do_not_leave_two_voters() {
    let (cluster, leader) = with_learner().await;
    leader.promote(NodeId(4)).await.expect("promoted");
    let [one, other, _] = followers(&cluster).await;

    let refusal = demote_both(&leader, [one, other], Guards::new(false, false)).await;

    assert!(refusal.contains("two voters"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_members_that_rely_on_each_other_for_their_data_are_not_both_removed() {
    let (cluster, leader) = with_learner().await;
    let [one, _, other] = followers(&cluster).await.map(NodeId);
    let remove = |node, keeper| {
        let mut guards = Guards::new(false, true);
        guards.staying.insert(keeper);
        leader.change_guarded(Change::Remove(node), guards)
    };

    let (first, second) = tokio::join!(remove(one, other), remove(other, one));

    assert_eq!(first, Ok(()));
    assert!(matches!(second, Err(MembersError::Refused(_))), "{second:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_finishes_a_swap_whose_request_has_ended() {
    let (mut cluster, leader) = with_learner().await;
    let [leaves, other, _] = followers(&cluster).await;
    // The joint configuration cannot be committed until one of the old voters returns.
    cluster.stop(leaves).await;
    cluster.stop(other).await;

    tokio::select! {
        replaced = leader.replace(NodeId(leaves), NodeId(4)) => panic!("{replaced:?}"),
        _ = status_when(&leader, |status| status.voters.len() == 4) => {}
    }
    cluster.start(other).await;

    let status = status_when(cluster.node(4), |it| it.learners.contains(&NodeId(leaves))).await;
    assert_eq!(status.voters.len(), 3);
}
