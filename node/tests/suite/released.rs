//! Data that a release wrote still opens, with every job, image, setting and idempotency key.
//!
//! `tests/released/write.sh` wrote the archive with that release's programs. It holds a data
//! directory, a backup and the responses that the release gave.

use crate::support::{Cluster, Setup, ends, today};
use atelier_client::{Author, SettingChange, SettingValue};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const LEVEL_6: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/level-6.tar.gz");

fn output_of(command: &mut Command) -> Vec<u8> {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

/// Returns a stopped node without a data directory, and the unpacked archive.
fn unpack() -> (Cluster, tempfile::TempDir) {
    let mut cluster = Cluster::start(Setup { peers: 1, ..Setup::default() });
    cluster.kill(1);
    fs::remove_dir_all(cluster.data_of(1)).unwrap();
    let archive = tempfile::tempdir().unwrap();
    output_of(Command::new("tar").args(["-xzf", LEVEL_6, "-C"]).arg(archive.path()));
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

async fn assert_complete(cluster: &Cluster, expected: &Path) {
    let recorded = |name: &str| json(&fs::read(expected.join(name)).unwrap());
    let jobs = &recorded("jobs.json")["jobs"];
    assert_eq!(jobs.as_array().unwrap().len(), 6);
    assert_contains(&json(&curl(cluster, "jobs", &[]))["jobs"], jobs, "jobs");
    let history = json(&curl(cluster, "config/history", &[]));
    assert_contains(&history, &recorded("config-history.json"), "history");
    let settings = json(&curl(cluster, "config", &[]));
    for setting in recorded("config.json")["settings"].as_array().unwrap() {
        let mut all = settings["settings"].as_array().unwrap().iter();
        let now = all.find(|now| now["key"] == setting["key"]).unwrap();
        assert_eq!(now["value"], setting["value"], "{}", setting["key"]);
    }

    let (images, requests) = (files(expected, "png"), files(expected, "request"));
    assert_eq!((images.len(), requests.len()), (4, 5));
    for image in images {
        let path = image.file_stem().unwrap().to_str().unwrap().replace('-', "/images/");
        assert!(curl(cluster, &format!("jobs/{path}"), &[]) == fs::read(&image).unwrap(), "{path}");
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

    // The queued job still has its input image.
    let client = cluster.client();
    let resume =
        SettingChange { key: "queue.paused".into(), value: Some(SettingValue::Flag(false)) };
    client.set_settings(None, &[resume], &Author::default()).await.unwrap();
    let queued = fs::read_to_string(expected.join("queued.id")).unwrap();
    ends(&client, &[queued.trim().parse().unwrap()]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_of_level_6_opens_whole() {
    let (mut cluster, archive) = unpack();
    fs::rename(archive.path().join("data"), cluster.data_of(1)).unwrap();
    cluster.start_all();
    assert_complete(&cluster, &archive.path().join("expected")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_level_6_is_restored_whole() {
    let (mut cluster, archive) = unpack();
    let mut restore = Command::new(today());
    restore.args(["restore", "--config"]).arg(cluster.config(1));
    output_of(restore.arg("--from").arg(archive.path().join("backups/test-node-1")));
    cluster.start_all();
    assert_complete(&cluster, &archive.path().join("expected")).await;
}
