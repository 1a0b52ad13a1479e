//! The life of `Attach` streams, and a job whose worker moves between nodes.

use super::*;
use atelier_state::RemoveNode;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_gets_its_leases_at_once_and_ends_with_a_cause() {
    let data = TempDir::new().expect("a directory");
    let node = closed_node(&data).await;
    let worker = Worker::enroll(&node, key(RENTED), 1).await;
    let mut first = worker.attach(None).await;
    let update = first.next().await.expect("an acknowledgement");
    assert_eq!((update.part.is_some(), update.nodes.len()), (true, 1));
    commit(&node, vec![Command::Mark]).await;
    first.beat(None, FEATURES).await;
    assert_eq!(first.next().await.expect("an acknowledgement"), pb::ToWorker::default());

    // No heartbeat is needed for these two.
    let lease = worker.lease(&node, "app", prompt("a cat")).await;
    first.part_where(|part| part.leases.len() == 1).await;
    let (image, receipt) = worker.put(Some(lease), b"image").await.expect("stored");
    assert_eq!(worker.report(&complete(lease, vec![image]), &[receipt]).await, Reply::Done);
    let part = first.part_where(|part| part.leases.is_empty()).await;
    assert_eq!((part.outcomes[0].outcome, part.outcomes[0].token), (3, lease.1.0));

    let mut second = worker.attach(None).await;
    second.next().await.expect("an acknowledgement");
    assert_eq!(first.end().await.code(), Code::Unavailable);
    assert_eq!(node.peer.liveness.attached().len(), 1, "the replaced session does not detach");
    second.beat(None, FEATURES - 1).await;
    assert_eq!(second.end().await.code(), Code::FailedPrecondition);
    assert!(node.peer.liveness.attached().is_empty());

    let third = worker.attach(None).await;
    let leave = Command::RemoveNode(RemoveNode { node: worker.id, author: Author::default() });
    assert_eq!(worker.report(&leave, &[]).await, Reply::Done);
    assert_eq!(third.end().await.code(), Code::FailedPrecondition);

    let worker = Worker::enroll(&node, key(RENTED), 2).await;
    let last = worker.attach(None).await;
    node.peer.phases.leaving.send_replace(true);
    assert_eq!(last.end().await.code(), Code::Unavailable);
    assert_eq!(code(worker.try_report(&worker.registration(), &[]).await), Some(Code::Unavailable));
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_goes_on_when_its_worker_moves_to_another_node() {
    let data = TempDir::new().expect("a directory");
    let nodes = nodes(&data, 3, |_| {}).await;
    let mut worker = Worker::enroll(&nodes[1], cluster_token(), 1).await;
    worker.upload(b"lora").await.expect("uploaded");
    let lease = worker.lease(&nodes[0], "app", with_lora(prompt("a cat"), b"lora")).await;
    let stored = worker.put(Some(lease), b"image").await.expect("stored");
    assert_eq!(stored.0.holders.len(), 2);
    worker.save(lease, stored.clone()).await.expect("saved");
    let finished = nodes[0].peer.servers.front.gateway.jobs.finished_images(lease.0).await;
    assert_eq!(finished, [stored.0.digest]);

    let watch = wire::WatchRequest { job_id: lease.0.to_string(), ..Default::default() };
    let mut events = nodes[0].client.clone().watch(watch).await.expect("known").into_inner();
    for (step, node) in (1..).zip([1, 2, 0]) {
        worker.move_to(&nodes[node]);
        let mut session = worker.attach(Some(lease)).await;
        session.part_where(|part| !part.leases.is_empty()).await;
        let sent =
            pb::ProgressReply { stage: "denoise".into(), step, steps: 8, ..Default::default() };
        let progress = pb::WorkerProgress { lease: Some(wire_lease(lease)), step: Some(sent) };
        session.send(pb::from_worker::Message::Progress(progress)).await;
        let seen = async {
            loop {
                let event = events.message().await.expect("no failure").expect("the job runs");
                if event.progress.is_some_and(|progress| progress.step == step) {
                    break;
                }
            }
        };
        tokio::time::timeout(SOON, seen).await.expect("the watcher sees the step");
        assert_eq!(worker.download(b"lora").await, [None; 2]);
        assert_eq!(worker.get(lease, stored.0.digest).await.expect("in a checkpoint"), b"image");
        assert!(worker.load(lease).await.expect("its own").is_some());
    }
    assert_eq!(worker.report(&complete(lease, vec![stored.0]), &[stored.1]).await, Reply::Done);
    for node in nodes {
        stop(node).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_witness_serves_no_worker_and_is_not_named() {
    let data = TempDir::new().expect("a directory");
    let nodes = nodes(&data, 3, |config| config.witness = config.node == 3).await;
    for node in &nodes {
        let reply = connect(node, vec![key(RENTED)], Arc::default()).enroll(enrollment(1)).await;
        let named = reply.map(|it| Vec::from_iter(it.get_ref().nodes.iter().map(|it| it.node)));
        let expected = if node.config.witness { Err(Code::Unavailable) } else { Ok(vec![1, 2]) };
        assert_eq!(named.map_err(|status| status.code()), expected);
    }
    for node in nodes {
        stop(node).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_cut_off_gives_no_receipt_for_its_only_copy() {
    let data = TempDir::new().expect("a directory");
    let mut nodes = nodes(&data, 3, |_| {}).await;
    let alone = nodes.remove(1);
    let worker = Worker::enroll(&alone, key(RENTED), 1).await;
    let lease = worker.lease(&nodes[0], "app", prompt("a cat")).await;
    reach(&alone, |state| state.leased_count() == 1).await;
    for node in nodes.into_iter().rev() {
        stop(node).await;
    }
    assert_eq!(code(worker.put(Some(lease), b"image").await), Some(Code::Unavailable));
    stop(alone).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_panic_in_the_loop_of_a_worker_ends_it_and_requeues_its_job() {
    use atelier_fleet::client::{Credential, RemoteWorker, WorkerOptions, WorkerParts};
    use atelier_net::system::SystemEntropy;

    let data = TempDir::new().expect("a directory");
    let node = nodes(&data, 1, |_| {}).await.remove(0);
    let address = format!("http://{}", node.peer.grpc_address().expect("it listens"));
    let options = WorkerOptions::new(vec![address], Credential::Key(secret(RENTED)));

    let entropy = Arc::new(SystemEntropy::open().expect("randomness"));
    let engine = Arc::new(PaperEngine::new(Duration::ZERO));
    let mut parts = WorkerParts::new(
        environment::dial_by(None),
        node.peer.clock.clone(),
        entropy,
        Some(engine),
    );
    parts.census = Arc::new(|_| panic!("injected"));
    let worker = RemoteWorker::start(parts, options).await.expect("it enrolls");

    crate::peer::tests::submit(&node, 1).await;
    let end = tokio::time::timeout(SOON, worker.ended()).await.expect("it ends");
    assert_eq!(end.to_string(), r#"background task "supervisor" panicked: injected"#);

    worker.abandon().await;
    reach(&node, |state| state.queued_count() == 1).await;
}
