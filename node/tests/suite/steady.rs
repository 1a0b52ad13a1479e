//! What goes on undisturbed: a job whose worker is drained or leaves, and the lead while every core denoises.

use std::time::{Duration, Instant};

use crate::support::{Cluster, Setup, denoising, ends, picture, risen, until};
use atelier_client::{JobRequest, MemberUpdate};

const PROMPT: &str = "a cat on a blue background";

/// Larger than the model's own pictures, so that it is met in the middle.
fn long() -> JobRequest {
    picture(PROMPT, 7, 30).width(384).height(384)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_job_outlives_the_drain_and_the_leaving_of_its_worker() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.client();
    risen(&client, 2).await;
    let undisturbed = client.run(&long(), |_, _| ()).await.unwrap().1.remove(0).bytes;
    for leaves in [false, true] {
        let job = long();
        client.submit_request(&job).await.unwrap();
        let seen = until(&client, job.get_job_id(), |event| denoising(event, 3)).await;
        let worker = seen.job.node.expect("somebody draws it");
        let drain = MemberUpdate { draining: Some(true), ..MemberUpdate::default() };
        client.set_member(worker, &drain).await.expect("drained");
        if leaves {
            cluster.terminate(worker);
        }
        let (drawn, images) = client.run(&job, |_, _| ()).await.expect("it goes on");
        assert_eq!(drawn.attempts, 0, "that is no failed attempt");
        assert!(images[0].bytes == undisturbed, "other bytes than undisturbed");
        // Who is drained ends what it has; who leaves hands it on with what is drawn of it.
        let by = drawn.node.expect("somebody drew it");
        assert_eq!(by != worker, leaves, "peer {worker} had it, peer {by} drew it");
        let (log, name) = (cluster.log_of(by), format!("job={} ", job.get_job_id()));
        let mut lines = log.lines().filter(|line| line.contains(&name));
        assert_eq!(lines.any(|line| line.contains("resuming from a checkpoint")), leaves);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_is_elected_because_every_core_denoises() {
    const BUSY: Duration = Duration::from_secs(20);
    const WAITING: u64 = 6;
    let cluster = Cluster::start(Setup::default());
    let client = cluster.client();
    let mut warm = Vec::new();
    for seed in 0..WAITING {
        warm.push(client.submit_request(&picture(PROMPT, seed, 0)).await.unwrap().job);
    }
    ends(&client, &warm).await;
    let (leader, before) = (cluster.leader().await, client.status().await.unwrap());
    let (begun, mut seed) = (Instant::now(), 0);
    while begun.elapsed() < BUSY {
        let now = client.status().await.unwrap();
        let after = begun.elapsed();
        assert_eq!((now.term, now.leader), (before.term, Some(leader)), "after {after:?}");
        // No engine is idle for want of a job.
        for _ in now.queued..WAITING {
            client.submit_request(&picture(PROMPT, seed, 50)).await.unwrap();
            seed += 1;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let drawn = client.status().await.unwrap().terminal - before.terminal;
    println!("{drawn} pictures of 50 steps in {BUSY:?}, and still term {}", before.term);
    assert!(drawn > 0, "the engines were idle");
}
