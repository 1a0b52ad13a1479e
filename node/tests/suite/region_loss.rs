//! Images survive the loss of a region, and a job whose image is lost can be retried.

use crate::operations::recover;
use crate::support::{Cluster, PATIENCE, Setup, command_line, picture, risen};
use atelier_client::{ArchiveState, Error, MemberUpdate, Phase};
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

/// The feature level that has labels and retries.
const FEATURES: u32 = 2;

#[tokio::test(flavor = "multi_thread")]
async fn finished_images_survive_the_loss_of_the_primary_region() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.client();
    risen(&client, FEATURES).await;
    for (node, region) in [(1, "primary"), (2, "primary"), (3, "standby")] {
        let labels_set = [("region".to_owned(), region.to_owned())].into();
        let draining = Some(region == "standby");
        let update = MemberUpdate { labels_set, draining, ..MemberUpdate::default() };
        client.set_member(node, &update).await.unwrap();
    }
    let mut generated = Vec::new();
    for seed in 0..8 {
        generated.push(client.run(&picture("a cat", seed, 1), |_, _| ()).await.unwrap());
    }
    // On a loaded machine the standby may be skipped as unresponsive, and get its copy later.
    let start = Instant::now();
    for node in [1, 2] {
        while !cluster.get(node, "/metrics").await.1.contains("artifacts_in_one_region 0\n") {
            assert!(start.elapsed() < PATIENCE, "node {node} has images in one region");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    cluster.agree().await;

    cluster.kill_all();
    let (code, text) = recover(&cluster, 3, &["--majority-is-lost"]);
    assert_eq!(code, Some(0), "{text}");
    cluster.start_these(&[3]);

    let standby = cluster.client_of(3);
    for (job, images) in &generated {
        assert_eq!(standby.fetch(job).await.unwrap(), *images);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_whose_image_is_lost_says_so_and_can_be_retried() {
    let cluster = Cluster::start(Setup { peers: 1, ..Setup::default() });
    let client = cluster.client();
    risen(&client, FEATURES).await;
    let (first, images) = client.run(&picture("a cat", 1, 1), |_, _| ()).await.unwrap();
    let (id, image) = (first.id(), &first.artifacts[0]);
    assert!(matches!(client.retry(id).await, Err(Error::Conflict { .. })));
    assert!(!client.is_artifact_lost(image).await);

    fs::remove_file(cluster.data_of(1).join("artifacts").join(&image.digest)).unwrap();

    let error = client.artifact(image).await.unwrap_err().to_string();
    assert!(error.contains("is lost"), "{error}");
    let mut show = Command::new(command_line());
    show.env("ATELIER_ENDPOINTS", cluster.address(1)).args(["job", "show", &id.to_string()]);
    let warning = String::from_utf8(show.output().unwrap().stderr).unwrap();
    assert!(warning.contains(&format!("atelier job retry {id}")), "{warning}");

    let retried = client.retry(id).await.unwrap();
    let again = client.follow(retried.job, |_, _| ()).await.unwrap();
    assert_eq!((again.phase, again.retry_of), (Phase::Succeeded, Some(id)));
    assert_eq!(client.fetch(&first).await.unwrap(), images);
    assert_eq!(client.retry(id).await.unwrap().job, retried.job, "a repeat creates no other job");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retry_of_a_kept_job_is_kept_too() {
    let cluster = Cluster::start(Setup { peers: 1, ..Setup::default() });
    let client = cluster.client();
    risen(&client, atelier_state::features::STARS).await;

    for (seed, at_submission, afterwards) in [(1, true, false), (2, false, true), (3, false, false)]
    {
        let wanted = picture("a cat", seed, 1).keep(at_submission);
        let (first, _) = client.run(&wanted, |_, _| ()).await.unwrap();
        if afterwards {
            client.keep(first.id()).await.unwrap();
        }
        let image = cluster.data_of(1).join("artifacts").join(&first.artifacts[0].digest);
        fs::remove_file(image).unwrap();

        let retried = client.retry(first.id()).await.unwrap();

        let archive = client.job_info(retried.job).await.unwrap().archive();
        assert_eq!(archive != ArchiveState::NotKept, at_submission || afterwards, "seed {seed}");
    }
}
