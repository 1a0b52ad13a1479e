//! Two servers behind the production layout, while servers, workers and the leader are killed.
//!
//! `ATELIER_TEST_COMFYUI_WORKFLOW` names a workflow with a `seed` and a `SaveImage`, which replaces
//! the one that needs no model. `WORKFLOWS` and `SEED` change the long run.

use super::*;
use crate::support::{Dice, number};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

/// The time of the node `TestSleep`, which every workflow has.
const SLEEP_S: f64 = 0.1;

#[derive(Clone, Copy, Debug)]
enum Victim {
    Server,
    Worker,
    Leader,
}

const VICTIMS: [Victim; 3] = [Victim::Server, Victim::Worker, Victim::Leader];

#[test]
fn a_killed_server_worker_or_leader_loses_no_workflow() {
    check(3, 3);
}

#[test]
fn two_hundred_workflows_each_have_one_result_despite_kills() {
    check(number("WORKFLOWS", 200).div_ceil(8).max(3) as u32, 8);
}

/// Runs workflows in rounds. Each round has one kill, and ends when its workflows have succeeded.
fn check(rounds: u32, per_round: u32) {
    let count = rounds * per_round;
    let Some((mut cluster, mut servers)) = start([Options::default(); 2]) else { return };
    let workflows = Vec::from_iter((1..=count).map(workflow));
    let expected = Vec::from_iter(workflows.iter().map(|it| pixels(&servers[0].run(it))));
    let (token, mut dice, begun) = (cluster.add_pool(), Dice::seeded(), Instant::now());
    let mut workers = [0, 1]
        .map(|at| Some(cluster.start_pool_worker(&format!("w{at}"), &token, &servers[at], &[])));
    cluster.until_pool_slots(PRIMARY, 2);

    let mut ids = Vec::new();
    for (round, workflows) in workflows.chunks(per_round as usize).enumerate() {
        let leader = eventually("a node leads", || {
            cluster.get(PRIMARY, "/api/v1/cluster")["leader"].as_u64().filter(|node| *node > 0)
        });
        let entry = if leader == PRIMARY { Production::STANDBY } else { PRIMARY };
        // The first kill of each kind meets two running prompts. The others come at random times.
        let is_held = round < VICTIMS.len();
        servers.iter().for_each(|server| server.set_hold(is_held));
        let submitted = workflows.iter().map(|it| cluster.submit_workflow(entry, it));
        let submitted = Vec::from_iter(submitted);
        if is_held {
            servers.iter().for_each(|server| drop(server.until_running("TestSleep")));
        } else {
            thread::sleep(Duration::from_millis(dice.below(300)));
        }

        let (victim, at) = (VICTIMS[round % VICTIMS.len()], dice.below(2) as usize);
        match victim {
            Victim::Server => servers[at].kill(),
            Victim::Worker => workers[at] = None,
            Victim::Leader => cluster.kill(&[leader]),
        }
        servers.iter().for_each(|server| server.set_hold(false));
        for id in &submitted {
            cluster.until_job(entry, id, |job| job["phase"] == "succeeded");
        }
        ids.extend(submitted);

        match victim {
            Victim::Server => servers[at].restart(),
            Victim::Worker => {
                let name = format!("w{at}-{round}");
                workers[at] = Some(cluster.start_pool_worker(&name, &token, &servers[at], &[]));
            }
            Victim::Leader => {
                cluster.start_with_model(leader);
                cluster.until_ready(leader);
            }
        }
        cluster.until_pool_slots(entry, 2);
    }

    let repeated = check_results(&cluster, &ids, &expected);
    let version = servers[0].get("/system_stats")["system"]["comfyui_version"].take();
    let (kills, seconds) = (rounds, begun.elapsed().as_secs());
    println!("version {version}: {count} workflows, {kills} kills, {repeated} reruns, {seconds} s");
    assert!(repeated >= 2, "a held prompt of the server and of the worker ran again");
}

/// Checks that each job has one result, which two nodes agree on, and that it was counted once.
/// Returns how many jobs needed more than one attempt.
fn check_results(cluster: &Production, ids: &[String], expected: &[Vec<Vec<u8>>]) -> usize {
    let mut repeated = 0;
    for (id, expected) in ids.iter().zip(expected) {
        let [north, south] = [PRIMARY, Production::STANDBY].map(|node| {
            let job = cluster.until_job(node, id, |job| job["phase"] == "succeeded");
            (files(cluster, node, &job), job)
        });
        assert!(pixels(&north.0) == *expected, "other pixels than the server's own: {}", north.1);
        assert!(north.0 == south.0, "two results: {} and {}", north.1, south.1);
        repeated += usize::from(north.1["attempt"].as_u64() > Some(1));
    }
    let usage = cluster.get(PRIMARY, "/api/v1/usage");
    let rows = usage["rows"].as_array().unwrap().iter();
    let counted: u64 = rows.map(|row| row["jobs"].as_u64().unwrap()).sum();
    assert_eq!(counted, ids.len() as u64, "{usage}");
    repeated
}

/// Returns a workflow whose pixels depend on `seed`.
fn workflow(seed: u32) -> Value {
    let Some(path) = env::var_os("ATELIER_TEST_COMFYUI_WORKFLOW") else {
        return graphs::sleeping(seed, SLEEP_S, 2);
    };
    let mut workflow: Value = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
    let nodes = workflow.as_object_mut().unwrap();
    let first_seed = nodes.values_mut().find_map(|node| node["inputs"].get_mut("seed"));
    *first_seed.expect("the workflow has a seed") = seed.into();
    let save = nodes.values_mut().find(|node| node["class_type"] == "SaveImage").unwrap();
    let images = std::mem::replace(&mut save["inputs"]["images"], json!(["sleep", 0]));
    let inputs = json!({"images": images, "seconds": SLEEP_S, "steps": 2});
    workflow["sleep"] = json!({"class_type": "TestSleep", "inputs": inputs});
    workflow
}
