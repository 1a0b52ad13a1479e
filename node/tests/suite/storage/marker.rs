//! A storage that is not the cluster's is not used, although it is writable.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use atelier_client::{ArchiveState, JobId};

use super::{generate, names, open};
use atelier_raft::codec::SNAPSHOT_FORMAT;
use atelier_testing::Minio;

use super::results::doctor_reports;
use crate::support::backups::{archived, start_cluster};
use crate::support::{Cluster, Setup, risen};

fn entries(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect()
}

/// A node whose storage has been replaced by an empty directory while it was stopped.
struct Unmounted {
    cluster: Cluster,
    point: PathBuf,
    nas: PathBuf,
    /// Archived before that.
    old: JobId,
    /// Kept after it.
    new: JobId,
}

async fn unmounted(folder: &Path) -> Unmounted {
    let (point, nas) = (folder.join("mnt"), folder.join("nas"));
    fs::create_dir(&point).unwrap();
    let settings = format!("[storage]\nurl = 'file://{}'\n", point.display());
    let mut cluster = start_cluster(Setup { peers: 1, settings, ..Setup::default() }).await;
    let client = cluster.client().with_keep(true);
    let old = generate(&client, 0).await.0.id();
    archived(&client, old).await;

    cluster.terminate(1);
    fs::rename(&point, &nas).unwrap();
    fs::create_dir(&point).unwrap();
    cluster.start_all();
    let new = generate(&client, 1).await.0.id();
    doctor_reports(&cluster, "storage", "marker");
    Unmounted { cluster, point, nas, old, new }
}

#[tokio::test(flavor = "multi_thread")]
async fn archiving_backups_and_erasures_wait_for_the_mount() {
    let folder = tempfile::tempdir().unwrap();
    let Unmounted { cluster, point, nas, old, new } = unmounted(folder.path()).await;
    let (client, old) = (cluster.client(), old.to_string());

    cluster.cli_refuses(&["cluster", "backup"], "marker");
    let erasure = cluster.run_cli(&["erase", "--job", &old, "--yes", "--timeout", "8s"]);
    assert_eq!(erasure.status.code(), Some(7));
    assert_eq!(client.job_info(new).await.unwrap().archive(), ArchiveState::Pending);
    assert_eq!(entries(&point), [] as [PathBuf; 0]);

    // So it looks if the storage lies below the mount point.
    fs::remove_dir(&point).unwrap();
    doctor_reports(&cluster, "storage", "mount it");

    fs::rename(&nas, &point).unwrap();
    archived(&client, new).await;
    cluster.cli(&["erase", "--tenant", "default", "--yes"]);
    assert_eq!(cluster.get(1, &format!("/api/v1/jobs/{old}")).await.0, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_remedy_that_doctor_prints_accepts_an_emptied_storage() {
    let folder = tempfile::tempdir().unwrap();
    let Unmounted { cluster, new, .. } = unmounted(folder.path()).await;

    let report = String::from_utf8(cluster.run_cli(&["doctor"]).stdout).unwrap();
    let (_, rest) = report.split_once("creating the empty file ").expect(&report);
    fs::write(rest.split_inclusive(".marker").next().unwrap(), "").unwrap();

    archived(&cluster.client(), new).await;
    cluster.cli(&["cluster", "backup"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_url_is_a_new_storage() {
    let folder = tempfile::tempdir().unwrap();
    let Unmounted { mut cluster, new, .. } = unmounted(folder.path()).await;

    cluster.terminate(1);
    fs::create_dir(folder.path().join("other")).unwrap();
    let config = fs::read_to_string(cluster.config(1)).unwrap();
    fs::write(cluster.config(1), config.replace("/mnt'", "/other'")).unwrap();
    cluster.start_all();

    archived(&cluster.client(), new).await;
}

#[test]
fn a_backup_directory_without_the_nodes_folder_gets_no_backup() {
    let point = tempfile::tempdir().unwrap();
    let settings = format!("[backup]\ndirectory = {:?}\n", point.path());
    let mut cluster =
        Cluster::start(Setup { peers: 1, engine: false, settings, ..Setup::default() });
    cluster.cli(&["cluster", "backup"]);
    let folder = entries(point.path()).remove(0);

    cluster.terminate(1);
    fs::remove_dir_all(&folder).unwrap();
    cluster.start_all();

    cluster.cli_refuses(&["cluster", "backup"], &format!("create the folder {}", folder.display()));
    doctor_reports(&cluster, "backup", "unmounted");
    assert_eq!(entries(point.path()), [] as [PathBuf; 0]);

    fs::create_dir(folder).unwrap();
    cluster.cli(&["cluster", "backup"]);
}

#[test]
fn a_new_node_makes_no_backup_to_the_mount_point_of_a_shared_directory() {
    let folder = tempfile::tempdir().unwrap();
    let (point, nas) = (folder.path().join("mnt"), folder.path().join("nas"));
    fs::create_dir(&point).unwrap();
    let settings = format!("[backup]\ndirectory = {point:?}\n");
    let cluster = Cluster::start(Setup { engine: false, settings, ..Setup::default() });
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let back_up = |node| runtime.block_on(async { cluster.client_of(node).back_up().await });
    runtime.block_on(async { risen(&cluster.client(), SNAPSHOT_FORMAT).await });
    back_up(1).unwrap();
    back_up(2).unwrap();

    fs::rename(&point, &nas).unwrap();
    fs::create_dir(&point).unwrap();
    let refusal = back_up(3).unwrap_err().to_string();

    assert!(refusal.contains("unmounted"), "{refusal}");
    assert_eq!(entries(&point), [] as [PathBuf; 0]);
    fs::rename(&nas, &point).unwrap();
    back_up(3).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_waits_for_a_bucket_that_has_just_been_emptied() {
    let Some(minio) = Minio::start() else { return };
    let setup = Setup { peers: 1, settings: minio.settings_toml(), ..Setup::default() };
    let (cluster, bucket) = (start_cluster(setup).await, open(&minio));
    let job = generate(&cluster.client().with_keep(true), 0).await.0.id();
    archived(&cluster.client(), job).await;

    let mut objects = Vec::new();
    for name in names(&*bucket, "").await {
        objects.push((name.clone(), bucket.get(&name).await.unwrap().unwrap()));
        bucket.delete(&name).await.unwrap();
    }
    let erase =
        |timeout| cluster.run_cli(&["erase", "--tenant", "default", "--yes", "--timeout", timeout]);
    assert_eq!(erase("12s").status.code(), Some(7));

    objects.sort_by_key(|(name, _)| name.ends_with(".marker"));
    for (name, bytes) in objects {
        bucket.put(&name, bytes).await.unwrap();
    }
    // A second command would begin a second erasure.
    let deadline = Instant::now() + Duration::from_secs(120);
    while !names(&*bucket, "results").await.is_empty() {
        assert!(Instant::now() < deadline, "the erasure has left the result");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
