//! Whether a failure is charged to its workflow or to its server.

use super::*;

fn causes(job: &Value) -> Vec<&str> {
    job["lease_history"].as_array().unwrap().iter().map(|lease| text(&lease["cause"])).collect()
}

fn events(cluster: &Production) -> String {
    cluster.cli(&["status", "--events"]).text
}

#[test]
fn a_queue_waits_for_its_only_server_to_have_gpu_memory_again() {
    let Some((cluster, [server])) = start([Options::default()]) else { return };
    let token = cluster.add_pool();
    cluster.cli(&["config", "set", "jobs.attempts_max=1"]).ok();
    let _worker = cluster.start_pool_worker("worker", &token, &server, &[]);

    server.set_faulty(true);
    let submit = |color| {
        cluster.submit_workflow(PRIMARY, &graphs::failing_if_faulty(color, Fault::OutOfMemory))
    };
    let ids = [1, 2, 3].map(submit);
    eventually("doctor names the worker", || {
        cluster.cli(&["doctor"]).text.contains("workers out of rotation: 1").then_some(())
    });
    cluster.until_job(PRIMARY, &ids[0], |job| job["waiting_reason"] == "unhealthy_worker");
    server.set_faulty(false);

    for (color, id) in (1..).zip(&ids) {
        assert_eq!(pixels(&files(&cluster, PRIMARY, &until_ended(&cluster, id))), plain(color));
    }
    assert!(events(&cluster).contains("breaker_opened"), "{}", events(&cluster));
}

#[test]
fn broken_workflows_fail_after_a_stated_number_of_runs_and_their_server_stays_in_service() {
    let Some((cluster, [server])) = start([Options::default()]) else { return };
    let token = cluster.add_pool();
    cluster.cli(&["config", "set", "jobs.backoff_ms_base=10"]).ok();
    let _worker = cluster.start_pool_worker("worker", &token, &server, &[]);

    let submit = |color| cluster.submit_workflow(PRIMARY, &graphs::failing(color, Fault::Raise));
    for job in [1, 2, 3, 4, 5].map(submit).map(|id| until_ended(&cluster, &id)) {
        assert!(error(&job).contains("the test node failed"), "{job}");
        assert_eq!(causes(&job), ["failed"; 3]);
    }

    // The success separates it from those five.
    files(&cluster, PRIMARY, &run(&cluster, &graphs::plain(6)));
    let job = run(&cluster, &graphs::failing(7, Fault::OutOfMemory));
    assert!(error(&job).contains("OutOfMemoryError"), "{job}");
    assert_eq!((&job["attempt"], failed_attempts(&job)), (&json!(9), 3));
    assert!(!events(&cluster).contains("breaker_opened"), "{}", events(&cluster));
}

#[test]
fn restarts_of_a_server_cost_a_workflow_no_attempt() {
    let Some((cluster, [mut server])) = start([Options::default()]) else { return };
    let token = cluster.add_pool();
    cluster.cli(&["config", "set", "jobs.attempts_max=1"]).ok();
    let _worker = cluster.start_pool_worker("worker", &token, &server, &[]);

    server.set_hold(true);
    let id = cluster.submit_workflow(PRIMARY, &graphs::sleeping(1, 0.1, 2));
    for _ in 0..2 {
        server.until_running("TestSleep");
        server.restart();
    }
    server.set_hold(false);

    let job = until_ended(&cluster, &id);
    assert_eq!(pixels(&files(&cluster, PRIMARY, &job)), plain(1));
    assert_eq!(causes(&job).iter().filter(|it| **it == "engine_lost").count(), 2, "{job}");
    let shown = cluster.cli(&["job", "show", &id]).text;
    assert!(shown.contains("engine_lost") && shown.contains("succeeded"), "{shown}");
}

#[test]
fn a_queue_outlasts_a_server_that_fails_every_workflow_with_an_ordinary_error() {
    let Some((cluster, [server])) = start([Options::default()]) else { return };
    let token = cluster.add_pool();
    cluster.cli(&["config", "set", "jobs.attempts_max=1"]).ok();
    server.set_faulty(true);
    let submit =
        |color| cluster.submit_workflow(PRIMARY, &graphs::failing_if_faulty(color, Fault::Raise));
    let ids = Vec::from_iter((1..=8).map(submit));

    let _worker = cluster.start_pool_worker("worker", &token, &server, &[]);
    cluster
        .until_job(PRIMARY, &ids[5], |job| job["lease_history"][0]["ended_ms"].as_u64() > Some(0));
    server.set_faulty(false);

    for (color, id) in (1..).zip(&ids) {
        assert_eq!(pixels(&files(&cluster, PRIMARY, &until_ended(&cluster, id))), plain(color));
    }
}
