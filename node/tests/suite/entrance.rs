//! The configurations of `atelier deploy`, run by the real programs while the primary is lost.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::support::entrance::{self, Entrance, Loss, PRIMARY, Response, Rig};
use crate::support::{PATIENCE, network};

const PROXIES: [Entrance; 2] = [Entrance::Nginx, Entrance::Haproxy];
/// Longer than a proxy waits for a response, plus the time after which a disconnect cancels a job.
const LONG_JOB: Duration = Duration::from_secs(25);
const PAUSE: Duration = Duration::from_millis(100);

/// Requests in flight, each with its prompt.
type Requests = Vec<(String, JoinHandle<Option<Response>>)>;

#[test]
fn every_entrance_leaves_a_killed_and_a_frozen_node() {
    if let Some(missing) = entrance::missing() {
        return atelier_testing::skip(&missing, entrance::REMEDY);
    }
    match network::enter(Some("entrance::every_entrance_leaves_a_killed_and_a_frozen_node")) {
        Ok(None) => {}
        Ok(Some(success)) => return assert!(success, "see above"),
        Err(why) => return atelier_testing::skip(&why, entrance::REMEDY),
    }
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mut rig = Rig::start().await;
        probe_becomes(&rig, PRIMARY, "/entrancez/active", 200).await;
        probe_becomes(&rig, 2, "/entrancez", 200).await;
        probe_becomes(&rig, 2, "/entrancez/active", 503).await;

        // While the queue is paused, every job is a long one.
        rig.atelier("queue pause");
        let requests = generate(&rig, "before the kill").await;
        println!("killed: {:?}", rig.lose(Loss::Killed).await);
        assert_each_succeeds_once(&rig, requests).await;
        rig.restore(Loss::Killed).await;

        rig.atelier("queue pause");
        let mut requests = generate(&rig, "before the freeze").await;
        println!("frozen: {:?}", rig.lose(Loss::Frozen).await);
        probe_becomes(&rig, 2, "/entrancez/active", 200).await;
        requests.extend(generate(&rig, "after the freeze").await);
        sleep(LONG_JOB).await;
        assert_each_succeeds_once(&rig, requests).await;

        rig.cluster.kill(3);
        probe_becomes(&rig, 2, "/entrancez", 503).await;
    });
}

/// Starts a waiting request through each proxy, and returns when the cluster has their jobs.
async fn generate(rig: &Rig, when: &str) -> Requests {
    let mut requests = Vec::new();
    for proxy in PROXIES {
        let prompt = format!("{} {when}", proxy.name());
        let body = json!({ "prompt": prompt, "steps": 1 }).to_string();
        let request = tokio::spawn(async move { proxy.request("/sdapi/v1/txt2img", &body).await });
        let start = Instant::now();
        while phases(rig, &prompt).await.is_empty() {
            assert!(start.elapsed() < PATIENCE, "no job for {prompt}");
            sleep(PAUSE).await;
        }
        requests.push((prompt, request));
    }
    requests
}

/// Resumes the queue, and checks that no job was cut off or duplicated.
async fn assert_each_succeeds_once(rig: &Rig, requests: Requests) {
    rig.atelier("queue resume");
    for (prompt, request) in requests {
        let response = timeout(PATIENCE, request).await.expect(&prompt).unwrap();
        assert_eq!(response.map(|it| it.status), Some(200), "{prompt}");
        assert_eq!(phases(rig, &prompt).await, ["succeeded"], "{prompt}");
    }
}

/// Returns the phase of each job with this prompt.
async fn phases(rig: &Rig, prompt: &str) -> Vec<Value> {
    let (_, body) = rig.cluster.get(2, "/api/v1/jobs?limit=1000").await;
    let listed: Value = serde_json::from_str(&body).unwrap();
    let jobs = listed["jobs"].as_array().into_iter().flatten();
    jobs.filter(|job| job.to_string().contains(prompt)).map(|job| job["phase"].clone()).collect()
}

async fn probe_becomes(rig: &Rig, node: u64, path: &str, status: u16) {
    let (address, start) = (rig.cluster.http(node).parse().unwrap(), Instant::now());
    while entrance::request(address, path, "").await.unwrap().status != status {
        assert!(start.elapsed() < PATIENCE, "{path} of node {node} does not return {status}");
        sleep(PAUSE).await;
    }
}
