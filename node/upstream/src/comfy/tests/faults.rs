//! Cancelled workflows, other clients, and servers that fail.

use super::*;
use atelier_testing::comfyui::MODEL;
use axum::Router;
use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use tokio::sync::watch;
use tower::ServiceExt;

fn submit(server: &ComfyUi, graph: &Value, client_id: &str) {
    server.post("/prompt", &json!({"prompt": graph, "client_id": client_id}));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_old_server_and_a_wrong_directory_are_refused_with_the_remedy() {
    let old = Options { version: Some("0.3.9"), ..Options::default() };
    let Some(old) = ComfyUi::start(old) else { return };
    Worker::start(settings(&old), None).until_unfit("upgrade it to 0.3.64").await;
    let new = Options { version: Some("0.10.0"), ..Options::default() };
    let Some(new) = ComfyUi::start(new) else { return };
    let wrong = PoolSettings { directory: new.directory().join("models"), ..settings(&new) };
    Worker::start(wrong, None).until_unfit("engine.upstream_dir").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_killed_workers_prompts_are_cancelled_and_foreign_ones_are_awaited() {
    let Some(server) = ComfyUi::start(Options::default()) else { return };
    server.set_hold(true);
    submit(&server, &graphs::sleeping(1, 0.0, 1), "atelier-killed");
    submit(&server, &graphs::sleeping(2, 0.0, 1), "atelier-killed");
    server.until_running("TestSleep");
    let worker = Worker::ready(settings(&server)).await;
    assert!(is_idle(&server));

    // From now on, such a prompt is that of another worker which is alive.
    submit(&server, &graphs::sleeping(3, 0.0, 1), "atelier-alive");
    let foreign = server.until_running("TestSleep");
    let ended = worker.run(&graphs::plain(4)).await;
    assert!(matches!(ended, Err(WorkError { error: EngineError::Unfit(_), .. })), "{ended:?}");
    worker.until_unfit("another client's prompts").await;
    let queue = server.get("/queue");
    assert_eq!((&queue["queue_running"][0][1], &queue["queue_pending"]), (&foreign[1], &json!([])));
    server.set_hold(false);
    worker.check_works(5).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_stopped_or_dropped_attempt_withholds_the_slot_until_its_prompt_has_ended() {
    let Some(server) = ComfyUi::start(Options::default()) else { return };
    let worker = Worker::ready(settings(&server)).await;
    server.set_hold(true);

    let dropped = worker.begin(&graphs::sleeping(1, 0.0, 1));
    server.until_running("TestSleep");
    dropped.task.abort();
    until("the prompt is interrupted", async || is_idle(&server)).await;
    worker.check_works(2).await;

    let mut interrupted = worker.begin(&graphs::sleeping(3, 0.0, 1));
    let is_inside = |it: &EngineEvent| matches!(it, EngineEvent::Step(it) if it.stage == "node:2");
    while !is_inside(&interrupted.events.recv().await.expect("an event")) {}
    server.post("/interrupt", &json!({}));
    check_error(interrupted.ended().await, Cause::Request, &["another client"]);

    let mut silent = worker.begin(&graphs::sleeping(4, 0.0, 0));
    while !is_inside(&silent.events.recv().await.expect("an event")) {}
    // The server looks for an interrupt once more, just after that event.
    server.until_running("TestSleep");
    silent.stop.cancel();
    assert_eq!(silent.ended().await, Err(EngineError::Stopped.into()));
    assert!(matches!(*worker.engine.ready().borrow(), EngineState::Loading { .. }));
    let early = worker.run(&graphs::plain(5)).await;
    assert!(matches!(early, Err(WorkError { error: EngineError::Unfit(_), .. })), "{early:?}");
    server.set_hold(false);
    worker.check_works(6).await;
    // Only the start has caused a probe, whose image is a preview.
    assert_eq!(count_files(&server.directory().join("temp")), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_lost_prompt_and_a_killed_server_are_crashes_that_cause_a_probe() {
    let Some(mut server) = ComfyUi::start(Options::default()) else { return };
    let worker = Worker::ready(settings(&server)).await;
    let lost = worker.run(&graphs::failing(1, Fault::LosePrompt)).await;
    check_error(lost, Cause::Worker, &["neither the queue nor the history"]);
    worker.check_works(2).await;
    assert_eq!(count_files(&server.directory().join("temp")), 2);

    server.set_hold(true);
    let mut attempt = worker.begin(&graphs::sleeping(3, 0.0, 0));
    server.until_running("TestSleep");
    server.kill();
    check_error(attempt.ended().await, Cause::Worker, &["lost the workflow"]);
    assert!(!worker.is_ready());
    worker.until_unfit("cannot reach").await;
    server.restart();
    worker.check_works(4).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_dead_executor_is_found_and_its_command_is_restarted() {
    let Some(mut server) = ComfyUi::start(Options::default()) else { return };
    let starts = server.directory().join("starts");
    let mut settings = settings(&server);
    let command = ["sh", "-c", r#"echo >>"$0"; exec sleep 600"#, &starts.to_string_lossy()];
    settings.upstream.command = command.map(str::to_owned).into();
    settings.upstream.timeout_ms = 1_500;
    let worker = Worker::ready(settings).await;

    let ended = worker.run(&graphs::failing(1, Fault::KillExecutor)).await;
    check_error(ended, Cause::PresumedRequest, &["no progress", "engine.upstream_timeout_ms"]);
    assert!(!worker.is_ready());
    worker.until_unfit("stuck").await;
    until("it is restarted", async || fs::read(&starts).is_ok_and(|it| it.len() == 2)).await;
    server.restart();
    worker.check_works(2).await;
}

/// A proxy without WebSockets. It replaces the response to one route with a status.
fn proxy(server: &ComfyUi, fault: watch::Receiver<(&'static str, u16)>) -> Line {
    atelier_net::tls::install_crypto_provider();
    let client = reqwest::Client::builder().no_proxy().tls_certs_only([]).build();
    let (client, url) = (client.expect("a client"), server.url());
    let forward = move |method: Method, uri: Uri, headers: HeaderMap, body: Bytes| {
        let (path, status) = *fault.borrow();
        let target = uri.path_and_query().expect("a path");
        let mut request = client.request(method, format!("{url}{target}")).body(body);
        if let Some(kind) = headers.get(CONTENT_TYPE) {
            request = request.header(CONTENT_TYPE, kind);
        }
        async move {
            let response = request.send().await.expect("the server responds");
            match uri.path() == path {
                true => (StatusCode::from_u16(status).expect("a status"), Bytes::new()),
                false => (response.status(), response.bytes().await.expect("a body")),
            }
        }
    };
    let service = Router::new().fallback(forward).into_service();
    let service = service.map_request(|request: Request<tonic::body::Body>| request);
    let service = service.map_response(|it: Response<Body>| it.map(tonic::body::Body::new));
    Line::new(service.map_err(|never| match never {}))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn polling_decides_without_a_socket_and_a_lost_response_cancels_the_prompt() {
    let Some(server) = ComfyUi::start(Options::default()) else { return };
    let (fault, watched) = watch::channel(("", 200));
    let worker = Worker::start(settings(&server), Some(proxy(&server, watched)));
    worker.check_works(1).await;

    fault.send_replace(("/view", 404));
    let ended = worker.run(&graphs::plain(2)).await;
    let error = check_error(ended, Cause::PresumedRequest, &["404", "test_00002_.png of node 9"]);
    assert!(matches!(error.error, EngineError::Crashed(_)) && worker.is_ready());

    server.set_hold(true);
    fault.send_replace(("/prompt", 504));
    check_error(worker.run(&graphs::sleeping(3, 0.0, 1)).await, Cause::Worker, &["504"]);
    fault.send_replace(("", 200));
    until("the prompt is interrupted", async || is_idle(&server)).await;
    worker.check_works(4).await;

    fault.send_replace(("/system_stats", 401));
    worker.until_unfit("engine.upstream_key_file").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_probe_tells_a_bad_workflow_from_a_broken_server() {
    let Some(server) = ComfyUi::start(Options::default()) else { return };
    let worker = Worker::ready(settings(&server)).await;
    worker.run(&graphs::failing(1, Fault::Raise)).await.expect_err("it fails");
    worker.engine.probe().await.expect("the server is healthy");

    let output = server.directory().join("output");
    fs::remove_dir_all(&output).expect("the probe has saved a file");
    fs::write(&output, "").expect("a file takes the folder's place");
    worker.run(&graphs::plain(2)).await.expect_err("it cannot be saved");
    worker.engine.probe().await.expect_err("the server is broken");

    fs::remove_file(&output).expect("it is removed");
    worker.check_works(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_model_that_has_vanished_is_waited_for_and_an_unknown_one_is_not() {
    let Some(server) = ComfyUi::start(Options::default()) else { return };
    let worker = Worker::ready(settings(&server)).await;
    let catalog = worker.engine.pool().expect("it has a pool").catalog;
    until("the catalog is read", async || !catalog.borrow().is_empty()).await;

    fs::remove_file(server.directory().join("models/checkpoints").join(MODEL)).expect("it goes");
    for (model, cause) in [(MODEL, Cause::Storage), ("other.safetensors", Cause::Capacity)] {
        check_error(worker.run(&graphs::needing_model(1, model)).await, cause, &[model]);
    }
}
