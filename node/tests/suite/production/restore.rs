//! The rehearsal of `docs/guides/backups.md`, and the runbook of `docs/guides/restore.md`.

use super::*;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

fn files(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| files(&entry.unwrap().path())).collect(),
        Err(_) => [(path.to_owned(), fs::read(path).unwrap())].into(),
    }
}

#[test]
fn a_rehearsal_serves_and_generates_and_changes_nothing_in_the_bucket() {
    let Some(cluster) = toy() else { return };
    keep(&cluster, request("a cat"));
    // The copy runs this job, which the live cluster has yet to archive.
    for node in ["1", "2"] {
        cluster.cli(&["member", "drain", node]).ok();
    }
    let mut waiting = request("a dog");
    waiting["keep"] = true.into();
    let waiting = cluster.submit(PRIMARY, &waiting);
    back_up(&cluster);
    let bucket = cluster.minio.data_directory().join(atelier_testing::Minio::BUCKET);
    let before = files(&bucket);

    let rehearse = ["backup", "rehearse", "--config", "peer-1.toml", "--identity", "backup.key"];
    let report = cluster.cli(&rehearse).ok();
    assert!(
        report.contains("served the restored image") && report.contains("generated the image"),
        "{report}"
    );
    assert!(files(&bucket) == before);
    assert_eq!(cluster.until_job(PRIMARY, &waiting, |_| true)["phase"], "queued");
    let names = fs::read_dir(cluster.path("")).unwrap().map(|entry| entry.unwrap().file_name());
    assert_eq!(
        names.filter(|name| name.to_string_lossy().starts_with("atelier-verify")).count(),
        0
    );
}

#[test]
fn a_restore_drops_the_keys_ends_the_rollout_and_keeps_the_regions() {
    let Some(mut cluster) = toy() else { return };
    let (kept, image) = keep(&cluster, request("a cat"));
    cluster.cli(&["job", "purge", &kept, "--yes"]).ok();
    sites::start_canary(&cluster, "10");
    let backup = back_up(&cluster);
    cluster.lose_all_disks();

    let restored = restore(&cluster, &backup, &["--drop-keys"]);
    assert!(restored.text.contains("a rollout was in progress"), "{}", restored.text);
    let old_keys =
        [std::mem::replace(&mut cluster.admin_key, restored.key()), cluster.app_key.clone()];
    start_restored(&mut cluster);
    for (node, key) in
        Production::NODES.into_iter().flat_map(|node| old_keys.iter().map(move |key| (node, key)))
    {
        assert_eq!(cluster.http(node, key, "/api/v1/jobs", None).0, 401);
    }
    cluster.app_key = cluster.cli(&["key", "create", "app", "--role", "generate"]).key();
    assert!(cluster.image(STANDBY, &kept) == image, "the kept result is read from the bucket");
    assert!(
        cluster.image(PRIMARY, &cluster.submit(PRIMARY, &request("a cat"))) == image,
        "the stable version serves"
    );
    assert!(doctor(&cluster).contains("survives the loss of region"), "{}", doctor(&cluster));
    assert!(back_up(&cluster).contains("/studio@1-"));
    let verify = ["backup", "verify", "--config", "peer-1.toml", "--identity", "backup.key"];
    let verified = cluster.cli(&verify).ok();
    assert!(
        verified.contains("backup of cluster studio@1-") && verified.contains(&backup),
        "{verified}"
    );
}
