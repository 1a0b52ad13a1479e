//! Models from a real S3 server, and the size limit of the image store.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use atelier_blobs::{self as blobs, StorageSettings};
use atelier_testing::Minio;

use crate::support::models::{
    TRANSFORMER, copy_toy, fill_tensor, find, is_served_by, json_of, text_of,
};
use crate::support::{Cluster, PATIENCE, Setup, command_line};

/// Runs `atelier model add` with MinIO's endpoint and no keys in its environment.
fn add(cluster: &Cluster, minio: &Minio, cache: &Path, arguments: &[&str]) -> Output {
    Command::new(command_line())
        .env_clear()
        .env("XDG_CACHE_HOME", cache)
        .env("AWS_ENDPOINT_URL", minio.endpoint())
        .args(["--format", "json", "--timeout", "2m", "--endpoints", &cluster.address(1)])
        .args(["model", "add"])
        .args(arguments)
        .output()
        .unwrap()
}

async fn put_folder(minio: &Minio, folder: &Path, prefix: &str) {
    let settings = StorageSettings {
        url: format!("{}/{prefix}", minio.url()),
        endpoint: minio.endpoint(),
        credentials_file: minio.credentials_file(),
        ..StorageSettings::default()
    };
    let bucket = blobs::open(&settings).unwrap();
    for (path, _) in atelier_engine::model_files::Listing::of_model(folder).files {
        let bytes = fs::read(folder.join(&path)).unwrap();
        bucket.put(path.to_str().unwrap(), bytes.into()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_is_added_from_a_folder_a_file_or_a_backup_in_a_bucket() {
    let Some(minio) = Minio::start() else { return };
    let folder = tempfile::tempdir().unwrap();
    let tuned = copy_toy(folder.path(), "tuned");
    fill_tensor(&tuned, 0.5);
    put_folder(&minio, &tuned, "uploads/tuned").await;
    let setup = Setup { peers: 1, settings: minio.settings_toml(), ..Setup::default() };
    let (toy, cluster) = (setup.model.clone(), Cluster::start(setup));
    cluster.await_registry().await;
    cluster.await_models("the node serves", |models| is_served_by(models, 1));
    let (cache, config) = (folder.path().join("cache"), cluster.config(1).to_str().unwrap());
    let run = |arguments: &[&str]| add(&cluster, &minio, &cache, arguments);
    let with_keys = |source: &[&str]| run(&[&["v2", "--storage-config", config], source].concat());
    let id_of = |source: &[&str]| {
        let output = with_keys(source);
        assert!(output.status.success(), "{source:?}: {}", text_of(&output));
        find(&json_of(&output)["versions"], "name", "v2")["id"].clone()
    };

    let url = format!("{}/uploads/tuned", minio.url());
    let refused = text_of(&run(&["v2", &url]));
    assert!(refused.contains("AWS_ACCESS_KEY_ID"), "{refused}");
    let refused = text_of(&with_keys(&[&format!("{url}-typo")]));
    assert!(refused.contains("has no model files"), "{refused}");

    let id = id_of(&[tuned.to_str().unwrap()]);
    assert!(id.is_string());
    cluster.cli(&["cluster", "backup"]);
    let (file, uploaded) = (format!("{url}/{TRANSFORMER}"), "models/versions/v2.json");
    cluster.cli(&["model", "remove", "v2"]);
    assert_eq!(id_of(&[&url]), id);
    cluster.cli(&["model", "remove", "v2"]);
    assert_eq!(id_of(&[&format!("{}/{uploaded}", minio.url())]), id);
    let listed = cluster.cli(&["model", "list"]);
    assert_eq!(find(&listed["versions"], "name", "v2")["variant_origin"], "schedule");
    cluster.cli(&["model", "remove", "v2"]);
    assert!(id_of(&[toy.to_str().unwrap(), "--transformer", &file]).is_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_image_store_refuses_jobs_until_space_is_freed() {
    let setup = Setup { peers: 1, jobs: "image_store_mb_max = 1", ..Setup::default() };
    let mut cluster = Cluster::prepare(setup);
    cluster.start_all();
    cluster.ready(1).await;
    cluster.terminate(1);
    let upload = vec![7; 1_000_000];
    let path = cluster.data_of(1).join("artifacts").join(blake3::hash(&upload).to_string());
    fs::write(&path, upload).unwrap();
    cluster.start_all();
    cluster.ready(1).await;

    await_used_bytes(&cluster, 1_000_000).await;
    let doctor = text_of(&cluster.run_cli(&["doctor"]));
    assert!(doctor.contains("1 of 1 MB used"), "{doctor}");
    let submit = ["--timeout", "3s", "job", "submit", "a cat"];
    let endpoint = ["--endpoints", &cluster.address(1)];
    let submit = || Command::new(command_line()).args(endpoint).args(submit).output().unwrap();
    let refused = text_of(&submit());
    assert!(refused.contains("raise jobs.image_store_mb_max"), "{refused}");

    fs::remove_file(path).unwrap();
    await_used_bytes(&cluster, 0).await;
    let accepted = submit();
    assert!(accepted.status.success(), "{}", text_of(&accepted));
}

async fn await_used_bytes(cluster: &Cluster, bytes: u64) {
    let (start, sample) = (Instant::now(), format!("atelier_image_store_used_bytes {bytes}\n"));
    while !cluster.get(1, "/metrics").await.1.contains(&sample) {
        assert!(start.elapsed() < PATIENCE, "expected {sample}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
