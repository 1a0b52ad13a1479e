//! A client whose machine goes away without a word: nothing comes from it any more, not even the end of its connection.

use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use atelier_client::Phase;

use crate::support::network::{self, Network};
use crate::support::{Cluster, PATIENCE, Setup};

/// Between two looks.
const LOOK: Duration = Duration::from_millis(200);

#[test]
fn a_client_that_vanishes_takes_its_job_along() {
    match network::enter(Some("vanished::a_client_that_vanishes_takes_its_job_along")) {
        Ok(None) => {}
        Ok(Some(success)) => return assert!(success, "see above"),
        Err(why) => {
            return atelier_testing::skip(
                &why,
                "apt-get install iproute2 nftables, and run as root",
            );
        }
    }
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        // The peer has the first network, the client the second.
        let network = Arc::new(Network::new(2));
        let setup =
            Setup { peers: 1, engine: false, network: Some(network.clone()), ..Setup::default() };
        let cluster = Cluster::start(setup);
        cluster.ready(1).await;
        let url = format!("http://{}/sdapi/v1/txt2img", cluster.http(1));
        let mut curl = network.command(2, "curl");
        curl.args(["--silent", &url, "--json", "{\"prompt\": \"a cat\"}"]);
        let mut curl = curl.stdout(Stdio::null()).spawn().expect("run curl");

        let client = cluster.client();
        let jobs = async |phase| client.job_infos("", &[phase], 1, "").await.unwrap().total;
        let begun = Instant::now();
        while jobs(Phase::Queued).await == 0 {
            assert!(begun.elapsed() < PATIENCE, "its job does not come");
            tokio::time::sleep(LOOK).await;
        }
        network.cut(2);
        let vanished = Instant::now();
        while jobs(Phase::Cancelled).await == 0 {
            assert!(vanished.elapsed() < PATIENCE, "its job waits for nobody");
            tokio::time::sleep(LOOK).await;
        }
        println!("its job was cancelled after {} s", vanished.elapsed().as_secs());
        curl.kill().unwrap();
        curl.wait().unwrap();
    });
}
