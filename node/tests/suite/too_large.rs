//! Images that are too large for the real engine's memory.

use crate::support::disk::with_own_mounts;
use crate::support::{Cluster, PATIENCE, Setup, picture, risen};
use atelier_client::GenerateError;
use std::process::Command;

const CAUSES_LEVEL: u32 = 18;
/// More failures in a row than open a circuit breaker.
const JOBS: u64 = 6;

#[test]
fn images_that_fit_nowhere_fail_at_once_and_harm_no_worker() {
    with_own_mounts("too_large::images_that_fit_nowhere_fail_at_once_and_harm_no_worker", || {
        let meminfo = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&meminfo, "MemTotal: 1000000 kB\nMemAvailable: 1000000 kB\n").unwrap();
        let mut mount = Command::new("mount");
        assert!(
            mount
                .arg("--bind")
                .arg(meminfo.path())
                .arg("/proc/meminfo")
                .status()
                .unwrap()
                .success()
        );
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(async { tokio::time::timeout(2 * PATIENCE, run()).await.unwrap() });
    });
}

async fn run() {
    let cluster =
        Cluster::start(Setup { peers: 1, engines: "precision = \"bf16\"", ..Setup::default() });
    cluster.ready(1).await;
    let client = cluster.client();
    risen(&client, CAUSES_LEVEL).await;

    for seed in 0..JOBS {
        let large = picture("a cat", seed, 1).width(2048).height(2048);
        let Err(GenerateError::Failed(job)) = client.run(&large, |_, _| ()).await else {
            panic!("the job did not fail");
        };
        assert_eq!((job.attempts, job.leases), (1, 1));
        assert!(job.error.starts_with("no worker has enough memory: "), "{}", job.error);
        assert!(job.error.contains("GB"), "{}", job.error);
    }

    client.run(&picture("a cat", 7, 1), |_, _| ()).await.unwrap();
    let (_, metrics) = cluster.get(1, "/metrics").await;
    assert!(metrics.contains(&format!("atelier_jobs_too_large_total {JOBS}\n")), "{metrics}");
    assert!(!cluster.log_of(1).contains("circuit breaker opened"));
}
