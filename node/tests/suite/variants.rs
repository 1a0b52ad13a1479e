//! Turbo or base: a guess is shown and warned of, and the setting is kept with the version.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use atelier_client::JobRequest;
use atelier_state::features::RECORDED_FACTS;
use serde_json::{Value, json};

use crate::cpu_fallback::{job_warnings, printed};
use crate::support::models::{TRANSFORMER, copy_toy, find, is_served_by, json_of, text_of};
use crate::support::{Cluster, Setup, risen, today};

/// Returns the toy's transformer as a single file with De-Turbo's published name.
fn de_turbo(folder: &Path) -> PathBuf {
    let model = copy_toy(folder, "model");
    let file = model.join("transformer/z_image_de_turbo_v1_bf16.safetensors");
    fs::rename(model.join(TRANSFORMER), &file).unwrap();
    fs::remove_dir_all(model.join("scheduler")).unwrap();
    fs::remove_file(model.join("model_index.json")).unwrap();
    file
}

fn variant(of: &Value) -> Value {
    json!([of["variant"], of["variant_origin"]])
}

async fn default_steps(cluster: &Cluster, node: u64) -> u32 {
    let request = JobRequest::new("a cat").width(64).height(64);
    let (job, _) = cluster.client_of(node).run(&request, |_, _| ()).await.unwrap();
    job.parameters.as_ref().unwrap().steps
}

#[test]
fn plan_shows_the_variant_and_its_origin() {
    let folder = tempfile::tempdir().unwrap();
    let file = de_turbo(folder.path());
    let plan = |flags: &[&str]| {
        let mut command = Command::new(today());
        command.args(["plan", "--backend", "cpu", "--model"]).arg(&file).args(flags);
        command.output().unwrap()
    };

    assert!(text_of(&plan(&[])).contains("variant    turbo (a guess; set engine.variant"));
    assert_eq!(variant(&json_of(&plan(&["--json"]))), json!(["turbo", "guess"]));
    assert_eq!(variant(&json_of(&plan(&["--json", "--variant=base"]))), json!(["base", "setting"]));

    let refused = plan(&["--variant=de-turbo"]);
    assert!(!refused.status.success() && text_of(&refused).contains("auto, turbo or base"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guess_warns_until_every_node_runs_the_variant_that_the_version_was_added_with() {
    let folder = tempfile::tempdir().unwrap();
    let file = de_turbo(folder.path());
    let mut cluster = Cluster::start(Setup { model: file.clone(), ..Setup::default() });
    risen(&cluster.client(), RECORDED_FACTS).await;
    let is_guess = |models: &Value| variant(&models["versions"][0]) == json!(["turbo", "guess"]);
    cluster.await_models("the guess is recorded", |it| is_served_by(it, 3) && is_guess(it));

    assert_eq!(job_warnings(&cluster).await, ["variant_guessed"]);
    assert!(printed(&cluster, &["model", "list"]).contains("\tturbo (guess)\n"));
    for command in [&["model", "list"][..], &["status"], &["doctor"]] {
        assert!(printed(&cluster, command).contains("engine.variant"), "{command:?}");
    }

    let added = cluster.cli(&["model", "add", "guided", file.to_str().unwrap(), "--variant=base"]);
    assert_eq!(variant(find(&added["versions"], "name", "guided")), json!(["base", "setting"]));
    cluster.cli(&["model", "rollout", "guided", "--share=0", "--soak=1s", "--wait"]);
    cluster.kill_all();
    cluster.ids().into_iter().for_each(|node| cluster.start_one(node));
    tokio::join!(cluster.ready(1), cluster.ready(2), cluster.ready(3));
    cluster.await_models("the restarted nodes serve it", |it| is_served_by(it, 3));

    assert_eq!(default_steps(&cluster, 2).await, 50);
    assert_eq!(job_warnings(&cluster).await, [""; 0]);
    assert!(!printed(&cluster, &["doctor"]).contains("engine.variant"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_fetches_a_diffusers_directory_runs_it_as_the_other_nodes_were_told() {
    let engines = "variant = \"base\"";
    let mut cluster = Cluster::prepare(Setup { engines, ..Setup::default() });
    let config = fs::read_to_string(cluster.config(3)).unwrap();
    fs::write(cluster.config(3), config.replace(engines, "")).unwrap();
    cluster.ids().into_iter().for_each(|node| cluster.start_one(node));
    cluster.await_registry().await;
    risen(&cluster.client(), RECORDED_FACTS).await;
    cluster.await_models("two nodes serve it", |it| is_served_by(it, 2));

    // The directory's own schedule says Turbo, so node 3 has another version until one is adopted.
    cluster.cli(&["model", "adopt", "told"]);
    let is_recorded =
        |it: &Value| variant(find(&it["versions"], "name", "told")) == json!(["base", "setting"]);
    cluster.await_models("all nodes serve it", |it| is_served_by(it, 3) && is_recorded(it));

    assert_eq!(default_steps(&cluster, 3).await, 50);
}
