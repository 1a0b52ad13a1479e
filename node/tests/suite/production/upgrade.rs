//! A rolling upgrade of the production layout, from a release that has it. `make upgrade` builds
//! that release, and names its daemon in `PREVIOUS_DAEMON`. It selects the tests for that release's
//! kind of workers.

use super::fleet::plain;
use super::webhooks::{Receiver, delivered};
use super::workers::{Frozen, add_model, assert_exits, until_leased};
use super::*;
use crate::released::assert_same_image;
use crate::storage::results::doctor_reports;
use crate::support::backups::archived;
use crate::support::models::small_cat;
use crate::support::{Cluster, Setup, risen, today};
use atelier_testing::comfyui::{ComfyUi, Options, workflows};
use atelier_testing::{Worker, lora};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

#[test]
fn mixed_versions_agree_on_the_state_and_the_old_backup_restores() {
    let Some(daemon) = std::env::var_os("PREVIOUS_DAEMON").map(PathBuf::from) else {
        return atelier_testing::skip("PREVIOUS_DAEMON is not set", "run `make upgrade`");
    };
    let Some(mut cluster) =
        Production::start_from(Model::toy(), daemon.parent().map(PathBuf::from))
    else {
        return;
    };
    let mut kept = vec![keep(&cluster, request("a cat"))];
    let old_backup = back_up(&cluster);
    let multistep = ["generate", "a cat", "--sampler", "res_multistep", "-o", "multistep.png"];
    let has_samplers = cluster.cli(&multistep).code == 0;
    for (turn, node) in [STANDBY, WITNESS, PRIMARY].into_iter().enumerate() {
        // An old worker would use Euler instead.
        let body = json!({ "prompt": "a cat", "sampler": "res_multistep" });
        let (status, _) = cluster.http(STANDBY, &cluster.app_key, "/api/v1/jobs", Some(&body));
        let expected = if has_samplers { 200..300 } else { 400..500 };
        assert!(expected.contains(&status), "{status} before the upgrade of node {node}");
        let waiting = cluster.submit(PRIMARY, &request("a dog"));
        cluster.upgrade(node);
        assert!(!cluster.image(node, &waiting).is_empty());
        kept.push(keep(&cluster, request(&format!("bird {turn}"))));
        cluster.cli(&["key", "create", &format!("key-{turn}"), "--role", "view"]).key();
        cluster.cli(&["key", "revoke", &format!("key-{turn}")]).ok();
        back_up(&cluster);
        let verified = cluster.cli(&["cluster", "verify"]).ok();
        println!("after the upgrade of node {node}:\n{verified}");
    }
    eventually("samplers are accepted", || (cluster.cli(&multistep).code == 0).then_some(()));
    for (job, image) in &kept {
        assert_same_image(&cluster.image(STANDBY, job), image);
    }
    cluster.lose_all_disks();
    restore(&cluster, &old_backup, &[]).ok();
    start_restored(&mut cluster);
    assert_same_image(&cluster.image(STANDBY, &kept[0].0), &kept[0].1);
}

#[test]
fn a_fleet_of_learners_is_replaced_and_loses_no_job() {
    let Some(daemon) = std::env::var_os("PREVIOUS_DAEMON").map(PathBuf::from) else {
        return atelier_testing::skip("PREVIOUS_DAEMON is not set", "run `make upgrade`");
    };
    let programs = daemon.parent().map(PathBuf::from);
    let Some(mut cluster) = Production::start_voters_from("127.0.0.1", programs) else { return };
    add_model(&cluster);
    let mut old = cluster.start_worker("old", &[PRIMARY, STANDBY], &cluster.token(), &[]);
    old.until_ready();
    let finished = cluster.submit(PRIMARY, &plain("a cat"));
    let image = cluster.image(PRIMARY, &finished);
    let engine = Frozen::engine_of(&old);
    let jobs = ["a dog", "a bird", "a fish"].map(|prompt| cluster.submit(PRIMARY, &plain(prompt)));
    until_leased(&cluster, &jobs[0]);

    cluster.upgrade(STANDBY);
    // It starts while the level is too low, and waits for it.
    let _early = cluster.start_worker("early", &[PRIMARY, STANDBY], &cluster.token(), &[]);
    [WITNESS, PRIMARY].into_iter().for_each(|node| cluster.upgrade(node));
    assert_eq!(old.until_ended(), Some(1));
    drop(engine);
    assert!(jobs.iter().all(|job| cluster.image(PRIMARY, job).starts_with(b"\x89PNG")));
    assert_same_image(&cluster.image(PRIMARY, &finished), &image);

    // A new worker deletes the log that the old one left.
    let (data, token) = (cluster.path("old/atelier-data"), cluster.worker_token("rented"));
    assert!(data.join("ephemeral-1/log").exists());
    cluster.start_token_worker("new", &token, &["--data", data.to_str().unwrap()]).until_ready();
    assert!(!data.join("ephemeral-1/log").exists());
    cluster.cli(&["cluster", "verify"]).ok();
}

/// Voters of the previous build without engines, and a ComfyUI server for their pool.
struct Fleet {
    cluster: Production,
    server: ComfyUi,
    token: String,
    pool_token: String,
}

impl Fleet {
    fn start(daemon: &Path) -> Option<Fleet> {
        let server = ComfyUi::start(Options::default())?;
        let programs = daemon.parent().map(PathBuf::from);
        let cluster = Production::start_voters_from("127.0.0.1", programs)?;
        add_model(&cluster);
        cluster.write("ink.safetensors", lora("layers", Model::toy().dim, 0.02));
        cluster.cli(&["lora", "add", Production::LORA, "ink.safetensors"]).ok();
        cluster.write("invert.json", workflows::inverting("photo.png").to_string());
        let (token, pool_token) = (cluster.worker_token("rented"), cluster.add_pool());
        Some(Fleet { cluster, server, token, pool_token })
    }

    /// Starts a worker for images and one for the pool.
    fn start_workers(&self, name: &str, daemon: &Path) -> [Worker; 2] {
        let url = self.server.url();
        let pool = ["--upstream", &url, "--protocol", "comfyui", "--serves", Production::POOL];
        [("images", &self.token, &[][..]), ("pool", &self.pool_token, &pool)].map(
            |(kind, token, flags)| {
                let mut start = Command::new(daemon);
                start.env_clear().args(["worker", token]).args(flags);
                self.cluster.start_worker_with(&format!("{name}-{kind}"), &mut start)
            },
        )
    }

    /// Runs a job with a LoRA, and a workflow, on an input image. Returns the job's image.
    fn generate(&self, node: u64, input: &[u8]) -> Vec<u8> {
        let (cluster, mut edit) = (&self.cluster, request("a dog"));
        edit["image"] = BASE64_STANDARD.encode(input).into();
        let job = cluster.submit(node, &edit);

        cluster.write("photo.png", input);
        let run = "workflow run invert.json --pool studio --input photo.png -o inverted/";
        cluster.cli_as(&cluster.app_key, &Vec::from_iter(run.split(' '))).ok();
        let directory = cluster.path("inverted");
        let files = std::fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path());
        let png = files.into_iter().find(|path| path.extension().is_some_and(|it| it == "png"));
        let pixels = |file: &[u8]| atelier_imaging::decode(file).unwrap().to_rgb8().into_raw();
        let inverted = pixels(&std::fs::read(png.unwrap()).unwrap());
        assert!(pixels(input).iter().zip(inverted).all(|(old, new)| new.abs_diff(255 - old) <= 1));
        std::fs::remove_dir_all(directory).unwrap();

        cluster.image(node, &job)
    }

    /// Upgrades a node while both workers hold a lease, which they must keep.
    fn upgrade_during_jobs(&mut self, node: u64, image_worker: &Worker) {
        let engine = Frozen::engine_of(image_worker);
        self.server.set_hold(true);
        let workflow = workflows::sleeping(node as u32, 0.1, 1);
        let jobs = [
            self.cluster.submit(PRIMARY, &plain("a bird")),
            self.cluster.submit_workflow(PRIMARY, &workflow),
        ];
        jobs.iter().for_each(|job| until_leased(&self.cluster, job));
        self.server.until_running("TestSleep");

        self.cluster.upgrade(node);
        drop(engine);
        self.server.set_hold(false);
        for id in jobs {
            let job = self.cluster.until_job(node, &id, |job| job["phase"] == "succeeded");
            assert_eq!(job["attempt"], 1, "after the upgrade of node {node}: {job}");
        }
    }

    fn level(&self) -> u64 {
        eventually("a status", || self.cluster.get(PRIMARY, "/api/v1/cluster")["features"].as_u64())
    }
}

#[test]
fn the_previous_workers_generate_until_they_are_replaced() {
    let Some(daemon) = std::env::var_os("PREVIOUS_DAEMON").map(PathBuf::from) else {
        return atelier_testing::skip("PREVIOUS_DAEMON is not set", "run `make upgrade`");
    };
    let Some(mut fleet) = Fleet::start(&daemon) else { return };
    let Some(receiver) = Receiver::start(&fleet.cluster) else { return };
    let old = fleet.start_workers("old", &daemon);
    let first = fleet.cluster.submit(PRIMARY, &receiver.request("410,204"));
    fleet.cluster.until_job(PRIMARY, &first, |job| job["webhook_state"] == "failed");
    let input = fleet.cluster.image(PRIMARY, &first);
    let (image, level) = (fleet.generate(PRIMARY, &input), fleet.level());

    for node in [STANDBY, WITNESS, PRIMARY] {
        fleet.upgrade_during_jobs(node, &old[0]);
        assert_same_image(&fleet.generate(node, &input), &image);
    }
    assert_eq!(fleet.level(), level, "the old workers hold it back");

    let _new = fleet.start_workers("new", &today());
    old.into_iter().for_each(Worker::stop);
    let latest = u64::from(atelier_raft::codec::SNAPSHOT_FORMAT);
    eventually("the level rises", || (fleet.level() == latest).then_some(()));
    assert!(fleet.generate(PRIMARY, &input).starts_with(b"\x89PNG"));
    if level < latest {
        let late = fleet.start_workers("late", &daemon);
        late.into_iter().for_each(|worker| assert_exits(worker, "upgrade the worker"));
    }

    // The receiver has the secret that the previous build gave out.
    fleet.cluster.cli(&["webhook", "redeliver", &first]).ok();
    eventually("it is delivered", || delivered(&fleet.cluster).remove(&first));
    fleet.cluster.cli(&["cluster", "verify"]).ok();
}

#[test]
fn workers_can_be_replaced_before_the_nodes() {
    let Some(daemon) = std::env::var_os("PREVIOUS_DAEMON").map(PathBuf::from) else {
        return atelier_testing::skip("PREVIOUS_DAEMON is not set", "run `make upgrade`");
    };
    let Some(mut fleet) = Fleet::start(&daemon) else { return };
    let new = fleet.start_workers("new", &today());
    let input = fleet.cluster.image(PRIMARY, &fleet.cluster.submit(PRIMARY, &plain("a cat")));
    let image = fleet.generate(PRIMARY, &input);
    for node in [STANDBY, WITNESS, PRIMARY] {
        fleet.upgrade_during_jobs(node, &new[0]);
        assert_same_image(&fleet.generate(node, &input), &image);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_storage_gets_its_marker_by_itself_but_not_while_it_is_unmounted() {
    let Some(program) = std::env::var_os("PREVIOUS_DAEMON").map(PathBuf::from) else {
        return atelier_testing::skip("PREVIOUS_DAEMON is not set", "run `make upgrade`");
    };
    let folder = tempfile::tempdir().unwrap();
    let [point, nas] = ["mnt", "nas"].map(|name| folder.path().join(name));
    fs::create_dir(&point).unwrap();
    let settings = format!("[storage]\nurl = 'file://{}'\n", point.display());
    let mut cluster = Cluster::start(Setup { peers: 1, program, settings, ..Setup::default() });
    let client = cluster.client().with_keep(true);
    risen(&client, atelier_state::features::ARCHIVE).await;
    let keep = async |seed| client.run(&small_cat().seed(seed), |_, _| ()).await.unwrap().0.id();
    archived(&client, keep(0).await).await;

    cluster.terminate(1);
    fs::rename(&point, &nas).unwrap();
    // As an earlier release leaves it, if it has once started without the mount.
    fs::create_dir_all(point.join("results")).unwrap();
    cluster.upgrade(1, today());
    cluster.start_all();
    risen(&client, atelier_raft::codec::SNAPSHOT_FORMAT).await;
    let waiting = keep(1).await;
    doctor_reports(&cluster, "storage", "marker");
    assert_eq!(fs::read_dir(&point).unwrap().count(), 1);

    fs::remove_dir(point.join("results")).unwrap();
    fs::rename(&nas, &point).unwrap();
    archived(&client, waiting).await;
    let names = fs::read_dir(&point).unwrap().map(|entry| entry.unwrap().path());
    assert_eq!(names.filter(|it| it.extension().is_some_and(|it| it == "marker")).count(), 1);
}
