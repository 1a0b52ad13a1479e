//! The `loras/` folders of ephemeral workers.

use super::workers::add_model;
use super::*;
use crate::support::models::{copy_toy, list};
use atelier_testing::lora;
use std::fs;
use std::path::Path;

fn weights(value: f32) -> Vec<u8> {
    lora("layers", Model::toy().dim, value)
}

fn write_lora(model: &Path, name: &str, value: f32) {
    let path = model.join(format!("loras/{name}.safetensors"));
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, weights(value)).unwrap();
}

fn until_listed(cluster: &Production, node: u64, expected: &[&str]) {
    eventually(&format!("node {node} lists {expected:?}"), || {
        let listed = cluster.get(node, "/api/v1/loras");
        let names = Vec::from_iter(list(&listed["loras"]).iter().map(|it| it["name"].clone()));
        (names == expected).then_some(())
    });
}

/// Runs a job with a LoRA, and returns the digest of its image.
fn image_with(cluster: &Production, node: u64, name: &str) -> Value {
    let job = json!({ "prompt": "a cat", "seed": 7, "steps": 2, "loras": [{ "name": name }] });
    let id = cluster.submit(node, &job);
    cluster.until_job(node, &id, |job| job["phase"] == "succeeded");
    cluster.get(node, &format!("/api/v1/jobs/{id}"))["images"][0]["digest"].clone()
}

#[test]
fn a_workers_folder_adds_names_while_it_runs_and_changes_none_of_the_cluster() {
    let Some(cluster) = Production::start_voters() else { return };
    add_model(&cluster);
    cluster.write("ink.safetensors", weights(0.02));
    cluster.cli(&["lora", "add", "styles/ink", "ink.safetensors"]).ok();

    let folder = tempfile::tempdir().unwrap();
    let model = copy_toy(folder.path(), "toy");
    for name in ["wash", "ink", "styles/ink", "other/INK"] {
        write_lora(&model, name, 0.1);
    }
    let flags = ["--model", model.to_str().unwrap()];
    let mut worker = cluster.start_worker("own", &[PRIMARY], &cluster.token(), &flags);
    worker.until_ready();

    // The worker is attached to at most one of these nodes.
    until_listed(&cluster, PRIMARY, &["styles/ink", "wash"]);
    until_listed(&cluster, STANDBY, &["styles/ink", "wash"]);
    let wash = image_with(&cluster, STANDBY, "wash");
    assert_eq!(image_with(&cluster, PRIMARY, "wash"), wash);
    let ink = image_with(&cluster, PRIMARY, "ink");
    assert_ne!(ink, wash);

    write_lora(&model, "next", 0.02);
    fs::rename(model.join("loras/next.safetensors"), model.join("loras/wash.safetensors")).unwrap();
    eventually("jobs get the new file", || {
        (image_with(&cluster, PRIMARY, "wash") == ink).then_some(())
    });

    worker.stop();
    until_listed(&cluster, STANDBY, &["styles/ink"]);

    let mut rented = cluster.start_token_worker("rented", &cluster.worker_token("rented"), &flags);
    rented.until_ready();
    eventually("it warns", || rented.log().contains("cannot offer the LoRAs").then_some(()));
    assert_eq!(image_with(&cluster, PRIMARY, "ink"), ink);
    until_listed(&cluster, PRIMARY, &["styles/ink"]);
}
