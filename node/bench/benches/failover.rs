//! Measures how long the cluster takes no job after it lost its leader, with default settings: to kill -9,
//! to SIGSTOP, and to a network that drops every packet. `make bench-failover` calls it.
//!
//! Each peer has a network namespace of its own. Where that cannot be had, all are on loopback, and the
//! partition is left out and said so.
//!
//! Two clients submit at that moment: a new one that knows the survivors alone, which shows what the cluster takes,
//! and one that has spoken with the leader until then, which has to find out by itself that it is gone. At last the lead is
//! handed over in good order.

use std::sync::Arc;
use std::time::{Duration, Instant};

use atelier_bench::report::{Report, longest, median, seconds};
use atelier_client::{Client, Options};
use atelier_testing::support::network::{self, Network};
use atelier_testing::support::{Cluster, PATIENCE, Setup, picture};

const PEERS: u64 = 3;
/// Runs of each kind; `RUNS` replaces it.
const RUNS: usize = 20;
/// How long a write may take to come through before the run is given up.
const FAILOVER_MAX: Duration = Duration::from_secs(60);

/// How a leader is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    Kill,
    Freeze,
    Partition,
}

impl Loss {
    fn name(self) -> &'static str {
        match self {
            Loss::Kill => "kill -9",
            Loss::Freeze => "SIGSTOP",
            Loss::Partition => "partition",
        }
    }
}

fn main() {
    let network = match network::enter(None) {
        Ok(Some(success)) => std::process::exit(i32::from(!success)),
        Ok(None) => Some(Arc::new(Network::new(PEERS))),
        Err(reason) => {
            println!("no partitions: {reason}");
            None
        }
    };
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(measure(network));
}

async fn measure(network: Option<Arc<Network>>) {
    let runs = std::env::var("RUNS").ok().and_then(|runs| runs.parse().ok()).unwrap_or(RUNS);
    let setup = Setup { peers: PEERS, engine: false, network: network.clone(), ..Setup::default() };
    let mut cluster = Cluster::start(setup);
    let mut report = Report::new("Leader failover").about("`make bench-failover`: three nodes.");
    for loss in [Loss::Kill, Loss::Freeze, Loss::Partition] {
        if loss == Loss::Partition && network.is_none() {
            continue;
        }
        let (mut new, mut known) = (Vec::new(), Vec::new());
        for _ in 0..runs {
            let lost = lose(&mut cluster, loss, network.as_deref()).await;
            new.push(lost.new_client);
            known.push(lost.client_of_leader);
        }
        for (whose, mut times) in [("", new), (", by a client of that leader", known)] {
            let figure =
                format!("{} of the leader to the next accepted submit{whose}", loss.name());
            let value =
                format!("median {}, max {}", seconds(median(&mut times)), seconds(longest(&times)));
            report.row(&figure, value, format!("{} runs, default settings", times.len()));
        }
    }
    let mut took = Vec::new();
    for _ in 0..runs {
        took.push(hand_over(&cluster).await);
    }
    let value = format!("median {}, max {}", seconds(median(&mut took)), seconds(longest(&took)));
    report.row(
        "leadership transfer, until the new leader serves",
        value,
        format!("{runs} runs, default settings"),
    );
    report.write();
}

/// Hands the lead over, and returns how long that took.
async fn hand_over(cluster: &Cluster) -> Duration {
    let before = settled(cluster).await;
    let client = cluster.client();
    client.status().await.expect("it answers");
    let start = Instant::now();
    let after = client.transfer_leader(None).await.expect("all are well");
    let took = start.elapsed();
    assert_ne!(after, before);
    took
}

/// How long each client waited for its submit.
struct Lost {
    new_client: Duration,
    client_of_leader: Duration,
}

/// Takes the leader away from a cluster in good order, and brings it back.
async fn lose(cluster: &mut Cluster, loss: Loss, network: Option<&Network>) -> Lost {
    let leader = settled(cluster).await;
    let others = cluster.ids().into_iter().filter(|id| *id != leader);
    let survivors: Vec<String> = others.map(|id| cluster.address(id)).collect();
    // The first of equals is asked first, and who has answered stays preferred.
    let all = [vec![cluster.address(leader)], survivors.clone()].concat();
    let known = client_of(all);
    known.submit_request(&picture("leader", 0, 0)).await.expect("the leader answers");
    let start = Instant::now();
    match loss {
        Loss::Kill => cluster.kill(leader),
        Loss::Freeze => cluster.freeze(leader),
        Loss::Partition => network.expect("looked at before").cut(leader),
    }
    let (new_client, client_of_leader) =
        tokio::join!(accepted(client_of(survivors), start), accepted(known, start));
    match loss {
        Loss::Kill => cluster.start_all(),
        Loss::Freeze => cluster.thaw(leader),
        Loss::Partition => network.expect("looked at before").heal(leader),
    }
    Lost { new_client, client_of_leader }
}

fn client_of(addresses: Vec<String>) -> Client {
    let options = Options { deadline: FAILOVER_MAX, retries_max: u32::MAX, ..Options::default() };
    Client::connect(addresses, options).expect("addresses")
}

/// Submits, and returns how long after the loss that was accepted.
async fn accepted(client: Client, start: Instant) -> Duration {
    client.submit_request(&picture("lost leader", 0, 0)).await.expect("the survivors go on");
    start.elapsed()
}

/// The leader, once every peer follows it and has all that it has: a peer that lags cannot be elected, and
/// losing two peers is another story.
async fn settled(cluster: &Cluster) -> u64 {
    let start = Instant::now();
    loop {
        let leader = cluster.leader().await;
        let mut applied = Vec::new();
        for id in cluster.ids() {
            let status = cluster.client_of(id).status().await.ok();
            let follows = status.filter(|status| status.leader == Some(leader));
            applied.extend(follows.map(|status| status.applied_index));
        }
        if applied.len() == cluster.ids().len() && applied.iter().all(|at| *at == applied[0]) {
            return leader;
        }
        assert!(start.elapsed() < PATIENCE, "the cluster does not come together: {applied:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
