//! A worker reads and changes only what belongs to its own jobs.

use super::*;
use atelier_state::fleet::ModelDefaults;
use atelier_state::registry::{Manifest, NodeModels, RegistryChange};
use atelier_state::usage::Consumption;
use atelier_state::{Cancel, RemoveNode, Revoke, RevokeReason};

fn is_invalid(reply: &Reply) -> bool {
    matches!(reply, Reply::Refused(Refusal::Invalid(_)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_gets_nothing_of_another_job() {
    let data = TempDir::new().expect("a directory");
    let node = closed_node(&data).await;
    let other = Worker::enroll(&node, cluster_token(), 1).await;
    let (lora, image) = (b"secret-lora", b"secret-image");
    other.upload(lora).await.expect("the cluster has no model");
    let foreign =
        other.lease(&node, "secret-tenant", with_lora(prompt("secret-prompt"), lora)).await;
    let stored = other.put(Some(foreign), image).await.expect("stored");
    other.save(foreign, stored.clone()).await.expect("saved");
    assert_eq!(other.download(lora).await, [None; 2]);
    assert!(other.load(foreign).await.expect("its own").is_some());
    assert_eq!(other.get(foreign, stored.0.digest).await.expect("its checkpoint names it"), image);

    let worker = Worker::enroll(&node, key(RENTED), 2).await;
    let own = worker.lease(&node, "own-tenant", prompt("own-prompt")).await;
    let mut session = worker.attach(Some(foreign)).await;
    let part = session.part_where(|_| true).await;
    assert_eq!((part.leases.len(), part.outcomes.len(), part.outcomes[0].outcome), (1, 1, 0));
    for lease in [foreign, (foreign.0, own.1), (own.0, foreign.1)] {
        assert_eq!(code(worker.put(Some(lease), b"image").await), DENIED);
        assert_eq!(code(worker.load(lease).await), DENIED);
    }
    assert_eq!(code(worker.put(None, b"a probe").await), DENIED);
    for lease in [foreign, own] {
        assert_eq!(code(worker.get(lease, stored.0.digest).await), DENIED);
        assert_eq!(code(worker.save(lease, stored.clone()).await), DENIED);
    }
    assert_eq!(worker.load(own).await.expect("its own"), None);
    assert_eq!(worker.download(lora).await, [DENIED; 2]);

    let (job, token) = foreign;
    let receipts = [stored.1];
    let revoke = Command::Revoke(Revoke { job, token, reason: RevokeReason::Drained });
    for command in [complete(foreign, vec![stored.0.clone()]), revoke] {
        assert_eq!(worker.report(&command, &receipts).await, Reply::Refused(Refusal::UnknownJob));
    }
    for command in [
        complete(own, vec![stored.0]),
        other.registration(),
        Command::RemoveNode(RemoveNode { node: other.id, author: Author::default() }),
        Command::Cancel(Cancel { job, reason: String::new(), finished_ms: 0 }),
        Command::Submit(Submit::new(JobId(u128::MAX), "kind", Bytes::new())),
        Command::ChangeFleet(FleetChange::RevokeKey(1, Author::default())),
        Command::Mark,
    ] {
        assert!(is_invalid(&worker.report(&command, &receipts).await), "{command:?}");
    }
    assert_eq!(state(&node).leased_count(), 2);
    assert!(worker.has_received(b"own-prompt") && other.has_received(lora));
    assert!(!worker.has_received(b"secret") && !worker.has_received(b"tenant"));
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_result_needs_its_receipts_and_gets_the_nodes_figures() {
    let data = TempDir::new().expect("a directory");
    let node = closed_node(&data).await;
    let worker = Worker::enroll(&node, key(RENTED), 1).await;
    let lease = worker.lease(&node, "app", prompt("a cat")).await;
    let large = vec![7; 3 << 20];
    let (image, receipt) = worker.put(Some(lease), &large).await.expect("stored");
    assert_eq!(image.holders, [NodeId(1)]);
    let receipts = [receipt.clone()];
    for forged in [
        ArtifactRef { holders: vec![NodeId(1), NodeId(2)], ..image.clone() },
        ArtifactRef { bytes: 1, ..image.clone() },
        ArtifactRef { digest: digest(b"another"), ..image.clone() },
        ArtifactRef { media_type: "text/html".to_owned(), ..image.clone() },
    ] {
        assert!(is_invalid(
            &worker.report(&complete(lease, vec![forged.clone()]), &receipts).await
        ));
        assert_eq!(code(worker.save(lease, (forged, receipt.clone())).await), DENIED);
    }
    let result = complete(lease, vec![image.clone()]);
    for forged in [vec![], vec![Bytes::new()], vec![Bytes::from(vec![0; 32])]] {
        assert!(is_invalid(&worker.report(&result, &forged).await));
    }
    let twice = complete(lease, vec![image.clone(); 2]);
    assert!(is_invalid(&worker.report(&twice, &[receipt.clone(), receipt]).await));

    let metered = Command::Metered(Consumption::new(u64::MAX, 5, 9), Box::new(result));
    for _ in 0..2 {
        assert_eq!(worker.report(&metered, &receipts).await, Reply::Done);
    }
    let state = state(&node);
    let (day, tenants) = state.usage().days.get_max().expect("it was counted");
    assert!(*day > 0, "the worker's time was used");
    assert_eq!(tenants.get("app").expect("counted").consumed, Consumption::new(64 * 64 * 2, 5, 0));

    let source = wire::Source { image: image.digest.to_string(), ..Default::default() };
    let edit = wire::TextToImage { source: Some(source), ..prompt("a dog") };
    let next = worker.lease(&node, "app", edit).await;
    assert!(worker.get(next, image.digest).await.expect("an input") == large);
    assert_eq!(code(worker.get(lease, image.digest).await), DENIED);
    assert!(is_invalid(&worker.report(&complete(next, vec![image]), &receipts).await));
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_fills_neither_the_disk_nor_the_log_nor_a_lane() {
    let data = TempDir::new().expect("a directory");
    let node = closed_node(&data).await;
    let worker = Worker::enroll(&node, key(RENTED), 1).await;
    let lease = worker.lease(&node, "app", prompt("a cat")).await;
    let mut codes = Vec::new();
    for content in [1, 2, 3, 4, 5, 6, 7, 1] {
        codes.push(code(worker.put(Some(lease), &[content]).await));
    }
    assert_eq!(codes, [None, None, None, None, None, None, DENIED, None]);
    let flood = async { while worker.try_report(&worker.registration(), &[]).await.is_ok() {} };
    tokio::time::timeout(SOON, flood).await.expect("it is refused");
    let (image, receipt) = worker.put(Some(lease), &[1]).await.expect("stored");
    assert_eq!(worker.report(&complete(lease, vec![image]), &[receipt]).await, Reply::Done);

    let stalled = (0..5).map(|_| {
        let mut client = worker.client.clone();
        Box::pin(async move { client.put_image(tokio_stream::pending()).await })
    });
    let (first, _, _stalled) = futures_util::future::select_all(stalled).await;
    assert_eq!(code(first), Some(Code::ResourceExhausted));
    let other = Worker::enroll(&node, key(RENTED), 2).await;
    let lease = other.lease(&node, "app", prompt("a dog")).await;
    other.put(Some(lease), b"image").await.expect("others are served");
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_cluster_token_brings_a_model_and_only_the_first() {
    let data = TempDir::new().expect("a directory");
    let node = closed_node(&data).await;
    let worker = Worker::enroll(&node, key(RENTED), 1).await;
    let trusted = Worker::enroll(&node, cluster_token(), 2).await;
    let weights = b"weights";
    let manifest = Manifest::new("tiny", [("weights".to_owned(), file(weights))]).expect("valid");
    let models = NodeModels { own: Some(manifest.clone()), ..NodeModels::default() };
    let report = |id| Command::registry(RegistryChange::Report(id, Some(models.clone())), 1);
    assert_eq!(code(worker.upload(weights).await), DENIED);
    assert!(is_invalid(&worker.report(&report(worker.id), &[]).await));

    trusted.upload(weights).await.expect("uploaded");
    let finish = pb::FinishFilesRequest { files: wire_file(weights).into_iter().collect() };
    trusted.client.clone().finish_files(finish).await.expect("stored");
    assert_eq!(worker.download(weights).await, [DENIED; 2]);
    assert_eq!(trusted.report(&report(trusted.id), &[]).await, Reply::Done);
    assert_eq!(worker.download(weights).await, [None; 2]);
    assert_eq!(code(trusted.upload(b"another").await), DENIED);
    assert!(state(&node).registry().versions[0].added_ms > 1, "the worker's time was used");

    for (side, steps, is_valid) in
        [(0, 8, false), (4_096, 8, false), (64, 999, false), (64, 8, true)]
    {
        let defaults = ModelDefaults::new(side, side, steps, false);
        let change = FleetChange::SetDefaults(manifest.label().to_string(), defaults);
        let reply = worker.report(&Command::ChangeFleet(change), &[]).await;
        assert_eq!(reply == Reply::Done, is_valid, "{reply:?}");
    }
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_result_has_as_many_images_as_its_job_asks_for() {
    let data = TempDir::new().expect("a directory");
    let node = closed_node(&data).await;
    let worker = Worker::enroll(&node, key(RENTED), 1).await;
    let lease = worker.lease(&node, "app", wire::TextToImage { images: 2, ..prompt("cats") }).await;
    let (first, receipt) = worker.put(Some(lease), b"first").await.expect("stored");
    let (second, other) = worker.put(Some(lease), b"second").await.expect("stored");
    let receipts = [receipt, other];
    assert!(is_invalid(
        &worker.report(&complete(lease, vec![first.clone()]), &receipts[..1]).await
    ));
    assert_eq!(worker.report(&complete(lease, vec![first, second]), &receipts).await, Reply::Done);
    stop(node).await;
}
