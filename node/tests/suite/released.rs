//! Data that a release wrote still opens, with every job, image, setting and idempotency key.
//!
//! `tests/released/write.sh` wrote the archive with that release's programs. It holds a data
//! directory, a backup directory, from level 13 a bucket, and the responses that the release gave.
//! From level 17 it has a ControlNet, usage, a key with limits and an ephemeral worker's record.
//! From level 25 it has a pool with a finished and a queued job, a worker key, a star that is not
//! archived and a pending webhook. From level 26 it has named uploads, a packed result, a
//! complete erasure, and one that has not deleted its kept result yet.

use crate::pool_worker::Worker;
use crate::support::{Cluster, Setup, ends, risen, today};
use atelier_client::{Author, BackupDestination, Client, JobId, SettingChange, SettingValue};
use atelier_proto::worker_token::WorkerToken;
use atelier_testing::comfyui::{ComfyUi, Options};
use atelier_testing::eventually;
use serde_json::Value;
use std::fs;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const LEVELS: [u32; 5] = [6, 13, 17, 25, 26];
const LEVELS_WITH_BUCKET: [u32; 4] = [13, 17, 25, 26];

fn output_of(command: &mut Command) -> Vec<u8> {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

/// Returns a stopped node without a data directory, and the unpacked archive.
fn unpack(level: u32) -> (Cluster, tempfile::TempDir) {
    let more = "cluster_token = 'the-token-of-a-released-cluster-1'".to_owned();
    let mut cluster = Cluster::start(Setup { peers: 1, more, ..Setup::default() });
    cluster.kill(1);
    fs::remove_dir_all(cluster.data_of(1)).unwrap();
    let archive = tempfile::tempdir().unwrap();
    let file = format!("{}/tests/released/level-{level}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    output_of(Command::new("tar").args(["-xzf", &file, "-C"]).arg(archive.path()));
    (cluster, archive)
}

fn curl(cluster: &Cluster, path: &str, arguments: &[&str]) -> Vec<u8> {
    let url = format!("http://{}/api/v1/{path}", cluster.http(1));
    output_of(Command::new("curl").args(["-fsS", &url]).args(arguments))
}

fn json(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes).unwrap()
}

/// Asserts that everything in `expected` is in `actual`, which may have gained fields.
fn assert_contains(actual: &Value, expected: &Value, path: &str) {
    match expected {
        Value::Object(fields) => {
            for (name, field) in fields {
                assert_contains(&actual[name], field, &format!("{path}.{name}"));
            }
        }
        Value::Array(items) => {
            assert_eq!(actual.as_array().map(Vec::len), Some(items.len()), "{path}");
            for (at, item) in items.iter().enumerate() {
                assert_contains(&actual[at], item, &format!("{path}[{at}]"));
            }
        }
        _ => assert_eq!(actual, expected, "{path}"),
    }
}

fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|it| it == extension)).collect()
}

/// Separates the chunk that a node inserts after a PNG's header from the stored bytes.
fn split_metadata(png: &[u8]) -> (String, Vec<u8>) {
    let (header, chunks) = png.split_at(33);
    let length = u32::from_be_bytes(chunks[..4].try_into().unwrap()) as usize;
    let text = chunks[8..8 + length].strip_prefix(b"parameters\0").unwrap();
    (String::from_utf8_lossy(text).into_owned(), [header, &chunks[12 + length..]].concat())
}

/// Asserts that an image has the bytes and the parameters that a release served.
#[track_caller]
pub(crate) fn assert_same_image(served: &[u8], released: &[u8]) {
    let ((text, stored), (released_text, released)) =
        (split_metadata(served), split_metadata(released));
    assert!(stored == released, "another image for {text}");
    // The releases wrote a wrong scale for no guidance. The text may have gained pairs.
    for part in released_text.replace("CFG scale: 0,", "CFG scale: 1,").split([',', '\n']) {
        assert!(text.contains(part.trim()), "{part} in {text}");
    }
}

async fn assert_complete(cluster: &Cluster, level: u32, expected: &Path) {
    let recorded = |name: &str| json(&fs::read(expected.join(name)).unwrap());
    let (job_count, request_count) = match level {
        ..25 => (6, 5),
        25 => (10, 7),
        _ => (12, 7),
    };
    let mut jobs = recorded("jobs.json")["jobs"].take();
    assert_eq!(jobs.as_array().unwrap().len(), job_count);
    for job in jobs.as_array_mut().unwrap().iter_mut().filter(|job| job["archive"] == "pending") {
        // A node with a bucket archives the star at once.
        job.as_object_mut().unwrap().remove("archive");
    }
    assert_contains(&json(&curl(cluster, "jobs", &[]))["jobs"], &jobs, "jobs");
    let history = json(&curl(cluster, "config/history", &[]));
    assert_contains(&history, &recorded("config-history.json"), "history");
    let settings = json(&curl(cluster, "config", &[]));
    for setting in recorded("config.json")["settings"].as_array().unwrap() {
        let mut all = settings["settings"].as_array().unwrap().iter();
        let now = all.find(|now| now["key"] == setting["key"]).unwrap();
        assert_eq!(now["value"], setting["value"], "{}", setting["key"]);
    }

    let (images, requests) = (files(expected, "png"), files(expected, "request"));
    assert_eq!((images.len(), requests.len()), (4, request_count));
    for image in images {
        let path = image.file_stem().unwrap().to_str().unwrap().replace('-', "/images/");
        assert_same_image(&curl(cluster, &format!("jobs/{path}"), &[]), &fs::read(&image).unwrap());
    }
    for file in requests {
        let mut request = json(&fs::read(&file).unwrap());
        request["body"]["wait"] = false.into();
        let key = format!("Idempotency-Key: {}", request["key"].as_str().unwrap());
        let tenant = format!("X-Tenant: {}", request["tenant"].as_str().unwrap());
        let arguments = ["-H", &key, "-H", &tenant, "--json", &request["body"].to_string()];
        let id = fs::read_to_string(file.with_extension("id")).unwrap();
        assert_eq!(json(&curl(cluster, "jobs", &arguments))["id"], id.trim(), "{key}");
    }

    if level >= 17 {
        assert_same_usage(cluster, &recorded("usage.json"));
    }
    if level == 17 {
        assert_eq!(recorded("scaling.json")["ephemeral_workers"], 1);
        assert_old_worker_is_removed(cluster);
    }

    // The queued job still has its input image.
    let client = cluster.client();
    let resume =
        SettingChange { key: "queue.paused".into(), value: Some(SettingValue::Flag(false)) };
    client.set_settings(None, &[resume], &Author::default()).await.unwrap();
    let queued = fs::read_to_string(expected.join("queued.id")).unwrap();
    ends(&client, &[queued.trim().parse().unwrap()]).await;

    if level >= 17 {
        assert_key_is_limited(cluster, expected);
        assert_controlnet_works(cluster, expected);
    }
    if level >= 25 {
        // The record of the pool's worker, which was killed, must not hold it back.
        risen(&client, atelier_raft::codec::SNAPSHOT_FORMAT).await;
        assert_star_stays(cluster, expected);
        assert_webhook_is_retried(cluster, expected);
        assert_pool_works(cluster, level, expected);
    }
    if level >= 26 {
        assert_packed_file_is_served(cluster, expected);
        assert_erased_jobs_are_not_served(cluster, expected);
    }
}

fn assert_packed_file_is_served(cluster: &Cluster, expected: &Path) {
    let job = job_named(cluster, expected, "packed");
    assert_eq!(job["images"].as_array().unwrap().len(), 1, "one part of an archive");
    let file = curl(cluster, &format!("jobs/{}/outputs/64", job["id"].as_str().unwrap()), &[]);
    assert!(file == fs::read(expected.join("packed.image")).unwrap());
}

fn assert_erased_jobs_are_not_served(cluster: &Cluster, expected: &Path) {
    for name in ["erased.id", "erasing.id"] {
        let id = fs::read_to_string(expected.join(name)).unwrap();
        for path in [format!("jobs/{}", id.trim()), format!("jobs/{}/images/0", id.trim())] {
            let response = json(&curl(cluster, &path, &["--no-fail"]));
            assert_eq!(response["error"]["code"], "not_found", "{name}: {response}");
        }
    }
}

/// Returns the job whose id the archive has under a name.
fn job_named(cluster: &Cluster, expected: &Path, name: &str) -> Value {
    let id = fs::read_to_string(expected.join(format!("{name}.id"))).unwrap();
    json(&curl(cluster, &format!("jobs/{}", id.trim()), &[]))
}

fn assert_star_stays(cluster: &Cluster, expected: &Path) {
    let has_bucket = fs::read_to_string(cluster.config(1)).unwrap().contains("[storage]");
    let state = if has_bucket { "archived" } else { "pending" };
    eventually(&format!("the star is {state}"), || {
        (job_named(cluster, expected, "star")["archive"] == state).then_some(())
    });
}

fn assert_webhook_is_retried(cluster: &Cluster, expected: &Path) {
    let url = format!("http://{}/metrics", cluster.http(1));
    eventually("this node attempts the webhook", || {
        let metrics = String::from_utf8(output_of(Command::new("curl").args(["-fsS", &url])));
        let name = "atelier_webhook_attempts_total{outcome=\"retried\"} ";
        metrics
            .unwrap()
            .lines()
            .find_map(|line| line.strip_prefix(name)?.parse::<NonZeroU64>().ok())
    });
    assert_eq!(job_named(cluster, expected, "webhook")["webhook_state"], "pending");
    let secret = fs::read_to_string(expected.join("webhook.secret")).unwrap();
    assert_eq!(json(&curl(cluster, "webhooks/secret", &[]))["secret"], secret.trim());
}

/// The finished workflow has its image, and a worker with the old key runs the queued ones.
fn assert_pool_works(cluster: &Cluster, level: u32, expected: &Path) {
    let image_of =
        |job: Value| curl(cluster, &format!("jobs/{}/images/0", job["id"].as_str().unwrap()), &[]);
    let finished = image_of(job_named(cluster, expected, "workflow"));
    assert!(finished == fs::read(expected.join("workflow.image")).unwrap());

    let Some(server) = ComfyUi::start(Options::default()) else { return };
    let token = fs::read_to_string(expected.join("worker.token")).unwrap();
    let mut token: WorkerToken = token.parse().unwrap();
    token.addresses = vec![format!("127.0.0.1:{}", cluster.peers[&1].grpc)];
    let mut start = Command::new(today());
    start.current_dir(expected).env_clear().args(["worker", &token.encode(), "--log", "warn"]);
    start.args(["--upstream", &server.url(), "--protocol", "comfyui", "--serves", "comfy"]);
    let _worker = Worker(start.args(["--http", "127.0.0.1:0"]).spawn().unwrap());
    let pixels_of = |name: &str| {
        let queued = eventually("the queued workflow succeeds", || {
            let job = job_named(cluster, expected, name);
            (job["phase"] == "succeeded").then_some(job)
        });
        atelier_imaging::decode(&image_of(queued)).unwrap().to_rgb8().into_raw()
    };
    assert_eq!(pixels_of("queued-workflow"), [0, 255, 0].repeat(64 * 64));

    if level >= 26 {
        assert_eq!(pixels_of("queued-upload"), [0, 0, 255].repeat(64 * 64));
        let url = format!("http://{}/view?type=input&filename=photo.png", cluster.http(1));
        let unused = output_of(Command::new("curl").args(["-fsS", &url]));
        assert!(unused == fs::read(expected.join("kept.image")).unwrap());
    }
}

fn assert_same_usage(cluster: &Cluster, usage: &Value) {
    assert!(usage["rows"][0].is_object(), "{usage}");
    let [since, until] = ["since", "until"].map(|name| usage[name].as_str().unwrap());
    let path = format!("usage?daily=true&since={since}&until={until}");
    assert_contains(&json(&curl(cluster, &path, &[])), usage, "usage");
}

/// A worker of 0.2.0 was a learner, which would hold back the feature level.
fn assert_old_worker_is_removed(cluster: &Cluster) {
    eventually("the old worker is removed and the feature level rises", || {
        let [status, scaling] = ["cluster", "scaling"].map(|path| json(&curl(cluster, path, &[])));
        let is_removed =
            status["members"].as_array()?.len() == 1 && scaling["ephemeral_workers"] == 0;
        (is_removed && status["features"].as_u64()? > 17).then_some(())
    });
}

fn assert_key_is_limited(cluster: &Cluster, expected: &Path) {
    let key = fs::read_to_string(expected.join("trial.key")).unwrap();
    let key = format!("Authorization: Bearer {}", key.trim());
    let job = r#"{"prompt": "a cat", "count": 4}"#;
    let response = json(&curl(cluster, "jobs", &["--no-fail", "-H", &key, "--json", job]));
    let detail = &response["error"]["details"][0];
    assert_eq!(detail["code"], "job_exceeds_key_limit", "{response}");
    assert_eq!(detail["args"]["limit"], "3");
}

fn assert_controlnet_works(cluster: &Cluster, expected: &Path) {
    let edit = json(&fs::read(expected.join("edit.request")).unwrap());
    let job = serde_json::json!({
        "prompt": "a cat", "width": 64, "height": 64, "steps": 2, "wait": true,
        "control": "edges", "control_image": edit["body"]["image"],
    });
    let job = json(&curl(cluster, "jobs", &["--json", &job.to_string()]));
    let digest = fs::read_to_string(expected.join("edges.digest")).unwrap();
    assert_eq!(job["phase"], "succeeded", "{job}");
    assert_eq!(job["controlnet_digests"]["edges"], digest.trim());
}

/// Stores each file of a model as its only piece, which the archive leaves out.
fn put_model_files(path: &Path, blobs: &Path) {
    match fs::read(path) {
        Ok(bytes) => {
            let folder = blobs.join(blake3::hash(&bytes).to_hex().as_str());
            folder.exists().then(|| fs::write(folder.join("0"), bytes).unwrap());
        }
        Err(_) => {
            fs::read_dir(path).unwrap().for_each(|it| put_model_files(&it.unwrap().path(), blobs))
        }
    }
}

fn restore(cluster: &Cluster, from: impl AsRef<std::ffi::OsStr>) {
    let mut restore = Command::new(today());
    output_of(restore.args(["restore", "--config"]).arg(cluster.config(1)).arg("--from").arg(from));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_of_each_release_opens_whole() {
    for level in LEVELS {
        let (mut cluster, archive) = unpack(level);
        fs::rename(archive.path().join("data"), cluster.data_of(1)).unwrap();
        cluster.start_all();
        assert_complete(&cluster, level, &archive.path().join("expected")).await;
        if level >= 13 {
            assert_key_and_lora_work(&cluster, &archive.path().join("expected"));
        }
    }
}

fn assert_key_and_lora_work(cluster: &Cluster, expected: &Path) {
    let key = fs::read_to_string(expected.join("shop.key")).unwrap();
    let job = r#"{"prompt": "a cat", "steps": 2, "loras": [{"name": "ink"}], "wait": true}"#;
    let key = format!("Authorization: Bearer {}", key.trim());
    let job = json(&curl(cluster, "jobs", &["-H", &key, "--json", job]));
    assert_eq!((&job["phase"], &job["tenant"]), (&"succeeded".into(), &"shop".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_each_release_is_restored_whole() {
    for level in LEVELS {
        let (mut cluster, archive) = unpack(level);
        restore(&cluster, archive.path().join("backups/test-node-1"));
        cluster.start_all();
        assert_complete(&cluster, level, &archive.path().join("expected")).await;
    }
}

/// Returns a stopped node whose storage is the archive's bucket, the archive, and the bucket's URL.
fn unpack_with_bucket(level: u32) -> (Cluster, tempfile::TempDir, String) {
    let (cluster, archive) = unpack(level);
    let url = format!("file://{}/bucket", archive.path().display());
    put_model_files(&Setup::default().model, &archive.path().join("bucket/models/blobs"));
    let text = fs::read_to_string(cluster.config(1)).unwrap();
    let settings = format!("[storage]\nurl = '{url}'\n[backup]\nkeep_full = 2\n");
    fs::write(cluster.config(1), format!("{text}\n{settings}")).unwrap();
    (cluster, archive, url)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_of_each_release_gives_its_backup_and_its_kept_result() {
    for level in LEVELS_WITH_BUCKET {
        let (mut cluster, archive, url) = unpack_with_bucket(level);
        let expected = archive.path().join("expected");
        restore(&cluster, url);
        cluster.start_all();
        assert_complete(&cluster, level, &expected).await;
        assert_key_and_lora_work(&cluster, &expected);
        let kept = fs::read_to_string(expected.join("kept.id")).unwrap();
        let listed = json(&curl(&cluster, "kept", &[]));
        assert!(listed["jobs"].as_array().unwrap().iter().any(|job| job["id"] == kept.trim()));
        let kept = curl(&cluster, &format!("jobs/{}/images/0", kept.trim()), &[]);
        assert_same_image(&kept, &fs::read(expected.join("kept.image")).unwrap());
    }
}

/// Erases a job once the feature level allows it, and waits until the erasure is complete.
async fn erase(client: &Client, job: JobId) {
    let pause = || tokio::time::sleep(Duration::from_millis(200));
    let scope = loop {
        match client.plan_erasure(None, Some(job)).await {
            Err(atelier_client::Error::Conflict { .. }) => pause().await,
            planned => break planned.unwrap(),
        }
    };
    client.erase(&scope, &Author::default()).await.unwrap();
    while client.erasure_progress(&scope).await.unwrap().is_some() {
        pause().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_kept_result_of_each_release_can_be_erased() {
    for level in LEVELS_WITH_BUCKET {
        let (mut cluster, archive, url) = unpack_with_bucket(level);
        restore(&cluster, url);
        cluster.start_all();
        let client = cluster.client();
        for name in if level >= 25 { &["kept.id", "star.id"][..] } else { &["kept.id"] } {
            let id = fs::read_to_string(archive.path().join("expected").join(name)).unwrap();
            let erased = erase(&client, id.trim().parse().unwrap());
            tokio::time::timeout(Duration::from_secs(180), erased).await.unwrap();
        }

        let mut find = Command::new("find");
        find.current_dir(archive.path().join("bucket")).args([".", "-type", "f"]);
        let left = String::from_utf8(output_of(&mut find)).unwrap();
        assert!(!left.contains("./results/") && !left.contains("./index/"), "{left}");
    }
}

#[test]
fn an_erasure_that_a_release_began_is_completed() {
    let (mut cluster, archive, _) = unpack_with_bucket(26);
    let (bucket, data) = (archive.path().join("bucket"), cluster.data_of(1));
    let files_with_prompt = || {
        let mut grep = Command::new("grep");
        grep.args(["-rl", "a secret of erasing"]).arg(bucket.join("results")).arg(&data);
        String::from_utf8(grep.output().unwrap().stdout).unwrap()
    };
    fs::rename(archive.path().join("data"), &data).unwrap();
    assert!(files_with_prompt().contains("/job.json"));

    cluster.start_all();
    eventually("no file has the prompt", || files_with_prompt().is_empty().then_some(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgraded_cluster_continues_and_prunes_its_bucket_and_adds_nothing_to_the_old_folder() {
    for level in [13, 17] {
        let (mut cluster, archive, url) = unpack_with_bucket(level);
        let folder = archive.path().join("bucket/backups/test");
        let old_files = || {
            let arguments = ["-type", "f", "-not", "-path", "*/cluster-*", "-printf", "%P %T@\n"];
            output_of(Command::new("find").arg(&folder).args(arguments))
        };
        let before = old_files();
        fs::rename(archive.path().join("data"), cluster.data_of(1)).unwrap();
        // A scheduled backup before the upgrade's end would make the weeks depend on the date.
        let config = fs::read_to_string(cluster.config(1)).unwrap();
        fs::write(cluster.config(1), format!("{config}storage = false\n")).unwrap();
        cluster.start_all();
        risen(&cluster.client(), atelier_raft::codec::SNAPSHOT_FORMAT).await;
        cluster.terminate(1);
        fs::write(cluster.config(1), config).unwrap();
        cluster.start_all();
        // The CLI would follow the member's address in the archive.
        let client = cluster.client_of(1);
        client.back_up_to_storage(false).await.unwrap();
        let listed = client.backups(BackupDestination::Storage).await.unwrap().unwrap();
        let places: Vec<String> = listed.into_iter().map(|backup| backup.place).collect();
        let newest = places.last().unwrap();
        assert!(places[0].contains("/test/000001-plain/"), "{places:?}");
        assert!(newest.contains("/cluster-") && newest.contains("/000002-plain/"), "{places:?}");
        assert_eq!(old_files(), before);
        let mut verify = Command::new(today());
        let verified = String::from_utf8(output_of(verify.args(["verify", &url]))).unwrap();
        assert!(verified.starts_with(newest), "{verified}");

        client.back_up_to_storage(true).await.unwrap();
        assert_eq!(String::from_utf8(old_files()).unwrap(), "");
    }
}
