//! A cluster of real processes serves one model version, and stores and repairs its files.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::operations::{Newcomer, TOKEN};
use crate::support::models::{
    TRANSFORMER, active_label, copy_toy, fill_tensor, find, is_served_by, list, small_cat, text_of,
};
use crate::support::{Cluster, Setup, get};

/// Sends twelve equal requests at once. Returns their workers, and the one image that they gave.
async fn generate_twelve(cluster: &Cluster) -> (BTreeSet<u64>, Vec<u8>) {
    let client = cluster.client();
    let generate = |_| async { client.run(&small_cat(), |_, _| ()).await.unwrap() };
    let all = join_all((0..12).map(generate)).await;
    let image = all[0].1[0].bytes.clone();
    assert!(all.iter().all(|(_, images)| images[0].bytes == image), "the images differ");
    (all.iter().filter_map(|(job, _)| job.node).collect(), image)
}

/// Sums the sizes of the regular files below a directory, without following links.
fn stored_bytes(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let bytes = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => stored_bytes(&entry.path()),
        Ok(metadata) if metadata.is_file() => metadata.len(),
        _ => 0,
    };
    entries.map(bytes).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_follows_the_majority_and_names_the_node_that_differs() {
    let folder = tempfile::tempdir().unwrap();
    let own: Vec<PathBuf> = ["1", "2", "3"].map(|name| copy_toy(folder.path(), name)).into();
    fs::write(own[0].join("README.md"), "Not part of the version.").unwrap();
    fill_tensor(&own[2], 0.5);
    let mut cluster = Cluster::start_with_models(Setup::default(), &own).await;

    let models = cluster.await_models("the majority serves", |models| is_served_by(models, 2));
    let (old, odd) = (active_label(&models), find(&models["nodes"], "node", 3));
    let new = odd["loaded"].as_str().unwrap();
    assert_eq!(odd["eligible"], false);
    let (workers, old_image) = generate_twelve(&cluster).await;
    assert!(!workers.contains(&3), "{workers:?}");
    assert_eq!(odd["differing_files"], json!([TRANSFORMER]));
    for command in ["status", "doctor"] {
        let text = text_of(&cluster.run_cli(&[command]));
        assert!(text.contains(TRANSFORMER), "{command}: {text}");
    }
    let (_, metrics) = cluster.get(3, "/metrics").await;
    assert!(metrics.contains(TRANSFORMER), "{metrics}");
    // The odd node still serves the API, with the cluster's version.
    let (through_odd, _) = cluster.client_of(3).run(&small_cat(), |_, _| ()).await.unwrap();
    assert_eq!(through_odd.model, old);
    cluster.cli(&["job", "submit", "a cat", "--steps", "1", "--model-version", old]);
    cluster.cli_refuses(&["job", "submit", "a cat", "--model-version", new], old);

    for (id, serving) in [(2, 2), (1, 3)] {
        fill_tensor(&own[id as usize - 1], 0.5);
        cluster.terminate(id);
        cluster.start_one(id);
        let has_moved = |it: &Value| active_label(it) == new && is_served_by(it, serving);
        cluster.await_models("the version moves", has_moved);
        assert!(generate_twelve(&cluster).await.1 != old_image);
    }
    cluster.cli_refuses(&["job", "submit", "a cat", "--model-version", old], new);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_adopted_version_is_fetched_by_a_new_node_and_repaired_when_damaged() {
    let more = format!("cluster_token = \"{TOKEN}\"");
    let cluster = Cluster::start(Setup { more, ..Setup::default() });
    cluster.await_registry().await;
    cluster.await_models("all nodes serve", |models| is_served_by(models, 3));
    let engines = || cluster.ids().into_iter().map(|id| cluster.engines(id)).collect::<Vec<_>>();
    let (engines_before, (_, image)) = (engines(), generate_twelve(&cluster).await);

    assert_eq!(cluster.cli(&["model", "adopt", "v1"])["pinned"], true);
    let stores = |node: &Value| list(&node["stored"]).len() == 1;
    let models = cluster.await_models("all store v1", |it| list(&it["nodes"]).iter().all(stores));
    for id in cluster.ids() {
        assert!(stored_bytes(&cluster.data_of(id).join("models")) < 10_000, "node {id} copied");
    }

    let mut joined = Newcomer::new();
    let through = cluster.address(1);
    let join = ["--join", &through, "--token", TOKEN];
    joined.start_without_model(&join);
    cluster.await_models("the new node serves", |models| is_served_by(models, 4));
    assert_eq!(engines(), engines_before);

    let file = find(&models["versions"][0]["files"], "path", TRANSFORMER);
    let blob = joined.data().join("models/blobs").join(file["digest"].as_str().unwrap());
    let intact = fs::read(&blob).unwrap();
    joined.kill();
    let mut damaged = intact.clone();
    damaged[intact.len() / 2] ^= 1;
    // The date stays, as it does when a disk corrupts a file.
    let modified = fs::metadata(&blob).unwrap().modified().unwrap();
    fs::remove_file(&blob).unwrap();
    fs::write(&blob, damaged).unwrap();
    fs::File::open(&blob).unwrap().set_modified(modified).unwrap();
    joined.start_without_model(&join);
    atelier_testing::polling::until("the file is repaired", || async {
        let (code, _) = get("127.0.0.1", joined.http, "/readyz").await?;
        (code == 200 && fs::read(&blob).ok()? == intact).then_some(())
    })
    .await;

    for id in ["1", "2", "3"] {
        cluster.cli(&["member", "drain", id]);
    }
    let (workers, repaired_image) = generate_twelve(&cluster).await;
    assert!(workers.iter().all(|id| *id > 3), "{workers:?}");
    assert!(repaired_image == image);
}
