//! Kept results, while the bucket works and while it does not.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use atelier_client::{ArchiveState, Author, Client, JobId, Phase};
use atelier_testing::Minio;
use serde_json::Value;

use super::{generate, names, open};
use crate::support::backups::{archived, start_cluster};
use crate::support::entrance::request;
use crate::support::models::{json_of, list, small_cat};
use crate::support::{Cluster, PATIENCE, Setup};

#[tokio::test(flavor = "multi_thread")]
async fn a_kept_result_is_served_from_the_bucket_after_its_purge() {
    let Some(minio) = Minio::start() else { return };
    let setup = Setup { settings: minio.settings_toml(), ..Setup::default() };
    let mut cluster = start_cluster(setup).await;
    let (client, bucket) = (cluster.client(), open(&minio));
    let kept = [generate(&client.with_keep(true), 0).await, generate(&client, 1).await];
    cluster.cli(&["job", "keep", &kept[1].0.id().to_string()]);
    let (other, _) = generate(&client, 2).await;
    for (job, _) in &kept {
        archived(&client, job.id()).await;
    }
    assert_eq!(purge(&client).await, 3);

    cluster.terminate_all();
    for id in cluster.ids() {
        for (job, _) in &kept {
            delete_files(&cluster.data_of(id), &job.artifacts[0].digest.to_string());
        }
    }
    cluster.start_all();
    for id in cluster.ids() {
        let client = cluster.client_of(id);
        for (job, images) in &kept {
            let job = client.job_info(job.id()).await.unwrap();
            assert_eq!(client.fetch(&job).await.unwrap(), *images);
        }
    }
    assert!(cluster.client().job_info(other.id()).await.is_err(), "it was not kept");

    let id = kept[0].0.id().to_string();
    let object = cluster.cli(&["job", "show", &id])["job"]["objects"][0].clone();
    let stored = bucket.get(object.as_str().expect("a name")).await.unwrap();
    assert_eq!(stored.unwrap(), kept[0].1[0].bytes);
    let shown = cluster.get(1, &format!("/api/v1/jobs/{id}")).await.1;
    assert_eq!(serde_json::from_str::<Value>(&shown).unwrap()["images"][0]["object"], object);

    let objects = names(&*bucket, "results").await;
    assert_eq!(objects.len(), 4, "{objects:#?}");
    let read = async |file: &str| {
        let job = format!("/{}-", kept[0].0.id());
        let name = objects.iter().find(|it| it.contains(&job) && it.ends_with(file)).expect(file);
        bucket.get(name).await.unwrap().unwrap()
    };
    assert_eq!(read("0.png").await, kept[0].1[0].bytes);
    let document: Value = serde_json::from_slice(&read("job.json").await).unwrap();
    assert!(document.to_string().contains(small_cat().get_prompt()), "{document}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_bucket_delays_only_backups_and_archiving() {
    let Some(mut minio) = Minio::start() else { return };
    let setup = Setup { peers: 1, settings: minio.settings_toml(), ..Setup::default() };
    let cluster = start_cluster(setup).await;
    let client = cluster.client();

    minio.write_credentials("a-wrong-secret");
    let first = jobs_continue(&client, 0).await;
    cluster.cli_refuses(&["cluster", "backup"], "access is denied");
    doctor_reports(&cluster, "archive", "access is denied");
    doctor_reports(&cluster, "backup", "access is denied");
    minio.write_credentials(Minio::SECRET);
    archived(&client, first).await;
    assert_eq!(purge(&client).await, 1);

    minio.pause();
    let second = jobs_continue(&client, 2).await;
    // This fails the hanging request, which would otherwise take 30 s to time out.
    minio.kill();
    doctor_reports(&cluster, "archive", "does not respond");
    minio.restart();
    archived(&client, second).await;
    cluster.cli(&["cluster", "backup"]);
    for check in ["archive", "backup"] {
        assert_eq!(findings(&cluster, check)[0]["level"], "ok", "{check}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_the_clusters_storage_leaves_kept_jobs_to_the_others() {
    let bucket = tempfile::tempdir().unwrap();
    let settings = format!("[storage]\nurl = 'file://{}'\n", bucket.path().display());
    let mut cluster =
        Cluster::prepare(Setup { engine: false, settings: settings.clone(), ..Setup::default() });
    let config = fs::read_to_string(cluster.config(3)).unwrap();
    fs::write(cluster.config(3), config.replace(&settings, "")).unwrap();
    cluster.start_all();
    crate::support::risen(&cluster.client(), atelier_raft::codec::SNAPSHOT_FORMAT).await;
    cluster.client_of(1).back_up_to_storage(false).await.unwrap();

    assert_eq!(cluster.get(1, "/api/v1/kept").await.0, 200);
    let (job, image) = (format!("jobs/{:026}", 7), format!("artifacts/{}", "7".repeat(64)));
    for path in ["kept", &job, &image] {
        let (status, body) = cluster.get(3, &format!("/api/v1/{path}")).await;
        assert!(status == 503 && body.contains("no object storage"), "{path}: {status}: {body}");
    }

    // An expired upload must still be sent again.
    let job = format!(r#"{{"prompt": "a cat", "image": "{}"}}"#, "7".repeat(64));
    let submitted = request(cluster.http(3).parse().unwrap(), "/api/v1/jobs", &job).await;
    assert_eq!(submitted.unwrap().status, 404);
}

/// Generates a kept and an ordinary result, and checks that a purge deletes only the latter.
async fn jobs_continue(client: &Client, seed: u64) -> JobId {
    let (kept, images) = generate(&client.with_keep(true), seed).await;
    generate(client, seed + 1).await;
    assert_eq!(purge(client).await, 1);
    let job = client.job_info(kept.id()).await.unwrap();
    assert_eq!(job.archive(), ArchiveState::Pending);
    assert_eq!(client.fetch(&job).await.unwrap(), images);
    kept.id()
}

async fn purge(client: &Client) -> u32 {
    client.purge_phases(&[Phase::Succeeded], 0, &Author::default()).await.unwrap().purged
}

fn findings(cluster: &Cluster, check: &str) -> Vec<Value> {
    let report = json_of(&cluster.run_cli(&["doctor"]));
    list(&report["checks"]).iter().filter(|finding| finding["check"] == check).cloned().collect()
}

/// Waits until a check of `atelier doctor` fails with a cause.
#[track_caller]
pub(crate) fn doctor_reports(cluster: &Cluster, check: &str, cause: &str) {
    let start = Instant::now();
    loop {
        let found = findings(cluster, check);
        if found.iter().any(|it| it["level"] != "ok" && it.to_string().contains(cause)) {
            return;
        }
        assert!(start.elapsed() < PATIENCE, "`{check}` does not report `{cause}`: {found:#?}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// Deletes a node's copies of an image.
fn delete_files(directory: &Path, digest: &str) {
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            delete_files(&path, digest);
        } else if path.to_string_lossy().contains(&digest[digest.len() - 32..]) {
            fs::remove_file(path).unwrap();
        }
    }
}
