//! Jobs that fail by their client's fault, in a cluster that could fail over.

use super::*;
use atelier_testing::lora;

/// One more than the failures in a row that open a circuit breaker.
const JOBS: usize = 6;

#[test]
fn a_broken_lora_and_a_clients_time_limit_open_no_breaker_and_cause_no_failover() {
    let Some(cluster) = toy() else { return };
    cluster.cli(&["config", "set", "jobs.attempts_max=1"]).ok();
    // Its values are finite, and their products are not.
    cluster.write("broken.safetensors", lora("layers", Model::toy().dim, 1e30));
    cluster.cli(&["lora", "add", "broken", "broken.safetensors"]).ok();

    let broken = json!({ "prompt": "a cat", "steps": 1, "loras": [{ "name": "broken" }] });
    let slow = json!({ "prompt": "a cat", "steps": 50, "width": 1024, "height": 1024, "max_runtime_s": 1 });
    for (request, cause) in [(broken, "no finite number"), (slow, "max_runtime_s")] {
        for _ in 0..JOBS {
            let path = format!("/api/v1/jobs/{}", cluster.submit(PRIMARY, &request));
            let job = eventually("the job ends", || {
                let job = cluster.get(PRIMARY, &path);
                ["succeeded", "failed"].contains(&job["phase"].as_str()?).then_some(job)
            });
            assert!(job["error"].as_str().is_some_and(|it| it.contains(cause)), "{job}");
        }
    }

    assert!(cluster.image(PRIMARY, &cluster.submit(PRIMARY, &request("a cat"))).len() > 8);
    let events = cluster.cli(&["status", "--events"]).ok();
    assert!(!events.contains("breaker_opened"), "{events}");
    assert_eq!(cluster.get(PRIMARY, "/api/v1/regions")["active"], "north");
}
