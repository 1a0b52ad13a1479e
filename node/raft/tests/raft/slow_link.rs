//! A node that is far behind catches up over a slow link.

use crate::harness::{Cluster, calm, submit_with, view_at};
use atelier_raft::RaftOptions;
use atelier_state::{JobId, LogIndex, NodeId};
use bytes::Bytes;

const JOBS: u128 = 130;
/// The jobs take ten seconds at this rate, which is longer than a reply or a ping may take.
const BYTES_PER_S: usize = 200_000;

async fn check_learner_catches_up(tune: fn(&mut RaftOptions)) {
    let mut cluster = Cluster::three(tune).await;
    let mut last = LogIndex(0);
    for number in 1..=JOBS {
        let job = submit_with(number, Bytes::from(vec![7; 16_000]));
        last = cluster.propose(vec![job]).await.log_index;
    }

    cluster.start_behind_slow_link(4, BYTES_PER_S).await;
    let leader = cluster.node(cluster.leader().await);
    leader.add_learner(NodeId(4), cluster.address(4)).await.expect("added");

    let view = view_at(cluster.node(4), last).await;
    assert!((1..=JOBS).all(|number| view.state.job(JobId(number)).is_some()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_cross_a_slow_link() {
    check_learner_catches_up(calm).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_crosses_a_slow_link() {
    check_learner_catches_up(|options| {
        calm(options);
        options.snapshot_entries = 20;
        options.entries_kept = 10;
    })
    .await;
}
