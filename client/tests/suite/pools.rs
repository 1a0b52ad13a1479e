//! `atelier pool`, pools in the other commands, and list settings.

use std::process::Output;

use serde_json::json;

use super::auth::{failed, json, secured, succeeded};
use super::commands::{run, stderr, submit};
use super::fleet::{change, fleet};
use super::support::pools::{add_studio, studio};
use super::support::{Peer, lock};

const JOB: &str = "01K9ZJ4Q4Y8V0N5T2M7R3X6B1C";

fn line(peer: &Peer, line: &str) -> Output {
    run(peer, &Vec::from_iter(line.split(' ')))
}

#[test]
fn pools_are_added_listed_and_removed() {
    let (_world, peers) = studio();
    let cli = |text: &str| line(&peers[0], text);
    succeeded(&cli("pool add fast --protocol openai-images"));
    assert!(succeeded(&cli("pool list")).contains("\nfast\topenai-images\t0\t"));
    assert_eq!(succeeded(&cli("pool remove fast")), "removed the pool fast\n");
    assert!(succeeded(&cli("pool remove fast")).contains("nothing was changed"));
    failed(&cli("pool remove studio"), 4, "has workers");
    assert_eq!(succeeded(&cli("pool list -o name")), "studio\n");
}

#[test]
fn status_queue_scaling_and_workers_show_the_pools() {
    let (world, peers) = fleet();
    add_studio(&world);
    let mut shared = lock(&world);
    (shared.members[3].serves, shared.members[3].protocol) = ("studio".into(), "comfyui".into());
    drop(shared);
    let cli = |text: &str| line(&peers[0], text);
    assert!(stderr(&cli("status")).contains("pool studio (comfyui): 3 queued"));
    assert!(succeeded(&cli("queue stats")).contains("\nstudio\tcomfyui\t2\t0\t3\t"));
    for command in ["status", "queue stats"] {
        assert_eq!(json(&cli(&format!("{command} -o json")))["pools"][0]["queued"], 3);
    }
    assert_eq!(json(&cli("cluster scaling --pool studio -o json"))["jobs_waiting"], 3);
    failed(&cli("cluster scaling --pool absent"), 3, "no pool is called absent");
    let workers = succeeded(&cli("worker list"));
    assert!(workers.contains("\tfault\tpool\n") && workers.contains("\tstudio\n"), "{workers}");
    failed(&cli("job list --pool studo"), 3, "the pools are: studio");
}

#[test]
fn an_older_node_does_not_answer_for_the_image_queue_instead() {
    let (_world, peers) = fleet();
    submit(&peers[0], JOB);
    for command in [
        "pool list",
        "job list --pool studio",
        "cluster scaling --pool studio",
        "config get comfy.pool",
        "config set queue.jobs_max=7 pools.tenants.studio=acme",
    ] {
        failed(&line(&peers[0], command), 4, "feature level 21");
    }
    assert!(peers.iter().all(|peer| peer.calls("set_settings").is_empty()));
}

#[test]
fn an_image_job_of_a_pool_names_it() {
    let (world, peers) = studio();
    let directory = tempfile::tempdir().unwrap();
    submit(&peers[0], JOB);
    let mut shared = lock(&world);
    let job = shared.jobs.get_mut(JOB).unwrap();
    (job.pool, job.artifacts[0].media_type) = ("fast".into(), "image/jpeg".into());
    drop(shared);
    let file = directory.path().join("cat.png").display().to_string();
    let output =
        run(&peers[0], &["generate", "a cat", "--model", "fast", "--job-id", JOB, "-o", &file]);
    assert!(succeeded(&output).contains("on node 2 of pool fast, seed 7"));
    assert!(stderr(&output).contains("image/jpeg instead of a PNG"), "{}", stderr(&output));
}

#[test]
fn a_worker_token_is_confined_to_its_pool() {
    let (world, peers, _) = secured("admin");
    change(&world, |fleet| fleet.access.addresses = vec!["peer-1:7861".to_owned()]);
    add_studio(&world);
    let output = line(&peers[0], "worker token rented --pool studio -o json");
    assert_eq!(json(&output)["pool"], "studio");
    let command =
        "worker TOKEN --upstream http://127.0.0.1:8188 --protocol comfyui --serves studio";
    assert!(stderr(&output).contains(command), "{}", stderr(&output));
    assert!(succeeded(&line(&peers[0], "key list")).contains("\tstudio\n"));
}

#[tokio::test]
async fn a_key_that_an_older_node_did_not_confine_is_revoked() {
    use atelier_client::{ApiKey, Author, Client, NewWorkerToken};
    let (world, peers, _) = secured("admin");
    change(&world, |fleet| fleet.access.addresses = vec!["peer-1:7861".to_owned()]);
    let client = Client::connect([&peers[0].address], super::support::quick()).unwrap();
    let (key, mut new) = (ApiKey::generate().unwrap(), NewWorkerToken::new("rented"));
    new.pool = Some("studio".to_owned());
    let error = client.create_worker_token(&key, &new, &Author::default()).await.unwrap_err();
    assert!(error.to_string().contains("has been revoked"), "{error}");
    assert_eq!(lock(&world).access.as_ref().unwrap().keys.len(), 1);
}

#[test]
fn a_list_setting_is_set_compared_and_reverted_as_a_whole() {
    const KEY: &str = "pools.tenants.studio";
    let (_world, peers) = studio();
    let config = |text: &str| line(&peers[0], &format!("config {text}"));
    let get = || succeeded(&config(&format!("get {KEY}")));
    assert_eq!(get(), "\n");
    succeeded(&config(&format!("set {KEY}=beta,acme queue.jobs_max=7")));
    assert_eq!(get(), "acme,beta\n");
    assert!(stderr(&config(&format!("set {KEY}=acme,beta"))).contains("nothing was changed"));
    let changed = json(&config(&format!(r#"set {KEY}=["acme","default"] -o json"#)));
    assert_eq!(changed["changes"][0]["after"], json!(["acme", "default"]));

    let history = succeeded(&config("history"));
    for cells in ["\t-\tacme,beta\t", "\tacme,beta\tacme,default\t"] {
        assert!(history.contains(&format!("\t{KEY}{cells}")), "{history}");
    }
    assert_eq!(history.lines().count(), 4, "{history}");
    let header = "key\tbefore\tafter";
    assert_eq!(
        succeeded(&config("diff 2 1")),
        format!("{header}\n{KEY}\tacme,default\tacme,beta\n")
    );
    assert!(succeeded(&config("diff")).contains(&format!("{KEY}\t-\tacme,default\n")));
    succeeded(&config("undo"));
    assert_eq!(
        json(&config(&format!("get {KEY} -o json")))["lists"][0]["items"],
        json!(["acme", "beta"])
    );
    succeeded(&config(&format!("set {KEY}=default")));
    assert_eq!(get(), "\n");
    failed(&config(&format!("set {KEY}=,")), 2, "expected names");
}

#[test]
fn a_list_that_may_not_do_what_was_meant_gets_a_warning() {
    let (_world, peers) = studio();
    let warning = |text: &str| stderr(&line(&peers[0], &format!("config set {text}")));
    assert!(warning("pools.tenants.studo=acme").contains("there is no pool studo"));
    succeeded(&line(&peers[0], "pool add fast --protocol openai-images"));
    assert!(warning("pools.tenants.fast=default").contains("admits every tenant"));
    assert!(warning("loras.tenants.ink=default").contains("every tenant may use"));
    assert!(!warning("pools.tenants.fast=default, comfy.pool=studio").contains("warning"));
}
