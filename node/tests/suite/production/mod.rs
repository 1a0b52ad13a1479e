//! The features together, in the production layout.

mod access;
mod bad_jobs;
mod day_two;
mod dial_out;
mod disaster;
pub(crate) mod erasure;
mod fleet;
mod gallery;
mod half_broken;
mod options;
mod requests;
mod restore;
mod sites;
mod upgrade;
mod webhooks;
mod worker_loras;
mod workers;

use atelier_testing::{Model, Production, Ran, eventually};
use serde_json::{Value, json};

const PRIMARY: u64 = Production::PRIMARY;
const STANDBY: u64 = Production::STANDBY;
const WITNESS: u64 = Production::WITNESS;

fn toy() -> Option<Production> {
    Production::start(Model::toy())
}

fn request(prompt: &str) -> Value {
    json!({ "prompt": prompt, "seed": 7, "steps": 2, "loras": [{ "name": Production::LORA }] })
}

/// Generates and archives an image, and returns its job and its bytes.
fn keep(cluster: &Production, mut request: Value) -> (String, Vec<u8>) {
    request["keep"] = true.into();
    let id = cluster.submit(PRIMARY, &request);
    cluster.until_job(PRIMARY, &id, |job| job["archive"] == "archived");
    (id.clone(), cluster.image(PRIMARY, &id))
}

/// Backs up, and returns the backup's URL.
fn back_up(cluster: &Production) -> String {
    let made = cluster.cli(&["cluster", "backup"]);
    let url = made.out.split_whitespace().find(|word| word.starts_with("s3://"));
    url.unwrap_or_else(|| panic!("{}", made.text)).to_owned()
}

fn restore(cluster: &Production, from: &str, flags: &[&str]) -> Ran {
    let restore =
        ["restore", "--config", "peer-1.toml", "--identity", "backup.key", "--from", from];
    cluster.daemon(&[&restore[..], flags].concat())
}

/// Starts the restored node, and joins the others with their old configurations.
fn start_restored(cluster: &mut Production) {
    cluster.start_node(PRIMARY, &[]);
    cluster.until_ready(PRIMARY);
    let through = cluster.grpc(PRIMARY);
    for node in [STANDBY, WITNESS] {
        cluster.start_node(node, &["--join", &through, "--promote"]);
    }
    [STANDBY, WITNESS].into_iter().for_each(|node| cluster.until_ready(node));
    eventually("all three vote", || doctor(cluster).contains("3 of 3 voters").then_some(()));
}

fn doctor(cluster: &Production) -> String {
    cluster.cli(&["doctor"]).text
}

/// Waits until `doctor` has a warning or a failure with a text, and returns that line.
fn finding(cluster: &Production, text: &str) -> String {
    eventually(text, || {
        let report = doctor(cluster);
        report
            .lines()
            .find(|line| !line.starts_with("ok") && line.contains(text))
            .map(str::to_owned)
    })
}
