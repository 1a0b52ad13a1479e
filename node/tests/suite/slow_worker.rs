//! A worker whose engine runs only a fraction of the time.

use crate::support::{Cluster, PATIENCE, Setup, picture, risen};
use atelier_client::{Client, GenerateError, NodeId};
use rustix::process::Signal;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const REGIONS_LEVEL: u32 = 9;

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_worker_loses_its_jobs_to_an_idle_one() {
    let cluster = Cluster::start(Setup::default());
    let client = cluster.client();
    risen(&client, REGIONS_LEVEL).await;
    cluster.ready(1).await;

    let moved = tokio::select! {
        never = throttle(&cluster, 1) => match never {},
        moved = timeout(PATIENCE, generate_until_jobs_leave(&client, 1)) => moved,
    };
    cluster.signal_engine(1, Signal::CONT);

    assert!(matches!(moved, Ok(Ok(()))), "the jobs did not leave node 1: {moved:?}");
}

/// Lets a node's engine run a twenty-fifth of the time.
async fn throttle(cluster: &Cluster, node: NodeId) -> Infallible {
    loop {
        cluster.signal_engine(node, Signal::STOP);
        sleep(Duration::from_millis(240)).await;
        cluster.signal_engine(node, Signal::CONT);
        sleep(Duration::from_millis(10)).await;
    }
}

/// Generates one image at a time, until `node` has had jobs but none of the last three.
async fn generate_until_jobs_leave(client: &Client, node: NodeId) -> Result<(), GenerateError> {
    let mut on_node = Vec::new();
    while !(on_node.contains(&true) && on_node.ends_with(&[false; 3])) {
        let job = picture("a cat on a blue background", on_node.len() as u64, 4);
        on_node.push(client.run(&job, |_, _| ()).await?.0.node == Some(node));
    }
    Ok(())
}
