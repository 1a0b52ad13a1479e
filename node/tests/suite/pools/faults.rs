//! Servers that lose a prompt, stop executing or ignore an interrupt.

use super::*;

#[test]
fn a_lost_prompt_runs_again_and_a_cancelled_one_keeps_its_server_until_it_ends() {
    let Some((cluster, [server])) = start([Options::default()]) else { return };
    let token = cluster.add_pool();
    let _worker = cluster.start_pool_worker("worker", &token, &server, &[]);

    server.set_faulty(true);
    let lost = cluster.submit_workflow(PRIMARY, &graphs::failing_if_faulty(1, Fault::LosePrompt));
    cluster.until_job(PRIMARY, &lost, |job| job["lease_history"][0]["cause"] == "engine_lost");
    server.set_faulty(false);
    assert_eq!(pixels(&files(&cluster, PRIMARY, &until_ended(&cluster, &lost))), plain(1));

    server.set_hold(true);
    let silent = cluster.submit_workflow(PRIMARY, &graphs::sleeping(2, 0.0, 0));
    server.until_running("TestSleep");
    let next = cluster.submit_workflow(PRIMARY, &graphs::plain(3));
    cluster.cli(&["job", "cancel", &silent]).ok();
    assert_eq!(until_ended(&cluster, &silent)["phase"], "cancelled");
    assert_eq!(server.get("/queue")["queue_pending"], json!([]));
    server.set_hold(false);
    let next = until_ended(&cluster, &next);
    assert_eq!(pixels(&files(&cluster, PRIMARY, &next)), plain(3));
    assert_eq!(failed_attempts(&next), 0);
}

#[test]
fn a_server_with_a_dead_executor_gets_no_work_until_it_is_restarted() {
    let Some((cluster, [mut dead, other])) = start([Options::default(); 2]) else { return };
    let token = cluster.add_pool();
    let timeout = ["--set", "engine.upstream_timeout_ms=3000"];
    let _worker = cluster.start_pool_worker("dead", &token, &dead, &timeout);

    dead.set_faulty(true);
    let id = cluster.submit_workflow(PRIMARY, &graphs::failing_if_faulty(1, Fault::KillExecutor));
    dead.until_running("TestFail");
    let other_worker = cluster.start_pool_worker("other", &token, &other, &[]);
    let job = until_ended(&cluster, &id);
    assert_eq!(pixels(&files(&cluster, PRIMARY, &job)), plain(1));
    assert!(failed_attempts(&job) > 0, "{job}");

    let ids = [2, 3, 4].map(|color| cluster.submit_workflow(PRIMARY, &graphs::plain(color)));
    for job in ids.map(|id| until_ended(&cluster, &id)) {
        assert_eq!((text(&job["phase"]), failed_attempts(&job)), ("succeeded", 0), "{job}");
    }
    assert_eq!(dead.get("/queue")["queue_pending"], json!([]));

    other_worker.stop();
    dead.restart();
    assert_eq!(pixels(&files(&cluster, PRIMARY, &run(&cluster, &graphs::plain(5)))), plain(5));
}
