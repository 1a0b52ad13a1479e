//! Image jobs and workflows meet six faults in turn, none of which ends a process by itself.
//!
//! `JOBS` changes their number.

use super::*;
use crate::support::number;
use atelier_testing::Worker;
use atelier_testing::comfyui::workflows as graphs;
use atelier_testing::comfyui::{ComfyUi, MODEL, Options};
use atelier_testing::disk::Disk;
use atelier_testing::network::{self, Network};
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use std::fs::{self, File};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

const TEST: &str = "production::half_broken::two_thousand_jobs_succeed_through_six_faults";
/// How long a fault lasts that the cluster must wait out.
const FAULT: Duration = Duration::from_secs(30);
/// The model that only the second server has.
const RARE_MODEL: &str = "rare.safetensors";

/// Submits so many jobs, and causes a fault that they meet.
type Fault = fn(&mut Studio, usize);

/// The disks come first, so that they are unmounted before their directories are deleted.
struct Studio {
    node_disks: [Disk; 2],
    server_disks: [Disk; 2],
    workers: [Option<Worker>; 2],
    servers: [ComfyUi; 2],
    cluster: Production,
    pool_token: String,
    /// Each job's id, and a workflow's color.
    jobs: Vec<(String, Option<u32>)>,
    /// The jobs that are known to have succeeded.
    succeeded: usize,
}

#[test]
fn two_thousand_jobs_succeed_through_six_faults() {
    match network::enter(Some(TEST)) {
        Ok(None) => {}
        Ok(Some(success)) => return assert!(success, "see above"),
        Err(why) => {
            return atelier_testing::skip(&why, "apt-get install iproute2, and run as root");
        }
    }
    let _network = Network::new(0);
    let Some(mut studio) = Studio::start() else { return };

    let total = number("JOBS", 2_000) as usize;
    let faults: [(&str, Fault, usize); 6] = [
        ("the servers' disks are full", Studio::fill_the_servers, total / 10),
        ("the nodes' disks are at their reserve", Studio::fill_the_nodes, total / 10),
        ("the only worker with a model restarts", Studio::restart_a_worker, total / 10),
        ("the link to the standby is slow", Studio::slow_the_link, total / 10),
        ("a long batch has the lowest priority", Studio::run_a_batch, total / 2),
        ("the second of two machines is lost", Studio::lose_the_second_machine, total / 10),
    ];
    for (name, fault, jobs) in faults {
        let begun = Instant::now();
        fault(&mut studio, jobs);
        studio.until_all_succeed();
        println!("{name}: {jobs} jobs, {} s", begun.elapsed().as_secs());
    }

    studio.check_results(PRIMARY, 0);
    assert_eq!(studio.succeeded, total);
}

impl Studio {
    fn start() -> Option<Studio> {
        let rare = Options { models: &[MODEL, RARE_MODEL], ..Options::default() };
        let servers = [ComfyUi::start(Options::default())?, ComfyUi::start(rare)?];
        let mut cluster = toy()?;

        let node_disks = [PRIMARY, STANDBY].map(|node| move_to_disk(&mut cluster, node));
        let server_disks = servers.each_ref().map(|server| {
            let directory = server.directory();
            Disk::mounted(directory.join("output.img"), directory.join("output"), 128 << 20)
        });

        let (pool_token, jobs) = (cluster.add_pool(), Vec::new());
        let workers = [0, 1].map(|at| {
            Some(cluster.start_pool_worker(&format!("w{at}"), &pool_token, &servers[at], &[]))
        });
        cluster.until_pool_slots(PRIMARY, 2);
        Some(Studio {
            node_disks,
            server_disks,
            workers,
            servers,
            cluster,
            pool_token,
            jobs,
            succeeded: 0,
        })
    }

    fn fill_the_servers(&mut self, jobs: usize) {
        self.server_disks.iter().for_each(|disk| drop(disk.fill()));
        self.submit(jobs, graphs::plain);

        finding(&self.cluster, "workers out of rotation: 2");
        sleep(FAULT);
        self.until_last_workflow_waits_for("unhealthy_worker");
        self.server_disks.iter().for_each(Disk::clear);
    }

    fn fill_the_nodes(&mut self, jobs: usize) {
        self.cluster.cli(&["queue", "pause"]).ok();
        self.submit(jobs, graphs::plain);

        for disk in &self.node_disks {
            let space = statvfs(&disk.place).unwrap();
            let bytes = space.f_bavail * space.f_frsize - (300 << 20);
            let ballast = File::create(disk.place.join("ballast")).unwrap();
            fallocate(ballast, FallocateFlags::empty(), 0, bytes).unwrap();
        }
        self.cluster.cli(&["queue", "resume"]).ok();

        sleep(FAULT);
        self.until_last_workflow_waits_for("storage");
        self.node_disks.iter().for_each(Disk::clear);
    }

    fn restart_a_worker(&mut self, jobs: usize) {
        self.cluster.cli(&["queue", "pause"]).ok();
        self.submit(jobs, |color| graphs::needing_model(color, RARE_MODEL));
        self.cluster.cli(&["queue", "resume"]).ok();

        self.workers[1].take().unwrap().stop();
        self.until_last_workflow_waits_for("no_worker");
        let (token, server) = (&self.pool_token, &self.servers[1]);
        self.workers[1] = Some(self.cluster.start_pool_worker("w1-again", token, server, &[]));
    }

    fn slow_the_link(&mut self, jobs: usize) {
        let first = self.jobs.len();
        self.cluster.stop(STANDBY);
        self.jobs.push((self.cluster.submit_workflow(PRIMARY, &graphs::video(20_000_000)), None));
        self.submit(jobs - 1, graphs::plain);
        self.until_all_succeed();

        let port = self.cluster.grpc(STANDBY).rsplit(':').next().unwrap().to_owned();
        run("ip link set lo mtu 1500");
        run("tc qdisc add dev lo root handle 1: htb");
        run("tc class add dev lo parent 1: classid 1:1 htb rate 10mbit burst 64k");
        run(&format!("tc filter add dev lo parent 1: u32 match ip dport {port} 0xffff flowid 1:1"));
        self.restart(STANDBY);
        self.until_copied();

        self.cluster.kill(&[PRIMARY]);
        run("tc qdisc delete dev lo root");
        self.check_results(STANDBY, first);
        self.restart(PRIMARY);
    }

    fn run_a_batch(&mut self, jobs: usize) {
        const URGENT: usize = 5;
        let first = self.jobs.len();
        self.cluster.cli(&["queue", "pause"]).ok();
        (URGENT..jobs).for_each(|_| self.submit_image(0));
        self.cluster.cli(&["queue", "resume"]).ok();

        // By then the whole batch has waited for many leases.
        let last = self.jobs.len() - 1;
        self.until_succeeds(first + jobs / 3);
        for _ in 0..URGENT {
            self.submit_image(9);
            self.until_succeeds(self.jobs.len() - 1);
        }
        assert_eq!(self.job(last)["phase"], "queued", "the urgent jobs have overtaken the batch");
    }

    fn lose_the_second_machine(&mut self, jobs: usize) {
        let first = self.jobs.len();
        self.cluster.cli(&["member", "remove", "3", "--yes", "--accept-two-voters"]).ok();
        self.cluster.kill(&[WITNESS]);
        self.cluster.cli(&["member", "demote", "2", "--yes"]).ok();

        self.cluster.cli(&["queue", "pause"]).ok();
        self.submit(jobs, graphs::plain);
        self.cluster.cli(&["queue", "resume"]).ok();
        self.until_all_succeed();
        assert!((first..self.jobs.len()).any(|at| self.job(at)["node"] == STANDBY));
        self.cluster.kill(&[STANDBY]);
    }

    /// Submits image jobs and workflows in turn. The last is a workflow.
    fn submit(&mut self, jobs: usize, workflow: impl Fn(u32) -> Value) {
        for left in (0..jobs).rev() {
            if left % 2 == 1 {
                self.submit_image(5);
                continue;
            }
            let color = self.jobs.len() as u32;
            self.jobs.push((self.cluster.submit_workflow(PRIMARY, &workflow(color)), Some(color)));
        }
    }

    fn submit_image(&mut self, priority: u8) {
        let seed = self.jobs.len();
        let request =
            json!({"prompt": "a red circle", "seed": seed, "steps": 1, "priority": priority});
        self.jobs.push((self.cluster.submit(PRIMARY, &request), None));
    }

    fn job(&self, at: usize) -> Value {
        self.cluster.until_job(PRIMARY, &self.jobs[at].0, |_| true)
    }

    fn until_succeeds(&self, at: usize) {
        self.cluster.until_job(PRIMARY, &self.jobs[at].0, |job| job["phase"] == "succeeded");
    }

    fn until_all_succeed(&mut self) {
        (self.succeeded..self.jobs.len()).for_each(|at| self.until_succeeds(at));
        self.succeeded = self.jobs.len();
    }

    fn until_last_workflow_waits_for(&self, reason: &str) {
        let (id, _) = self.jobs.last().unwrap();
        self.cluster.until_job(PRIMARY, id, |job| job["waiting_reason"] == reason);
    }

    fn until_copied(&self) {
        let is_copied = || doctor(&self.cluster).contains("every file and image has enough copies");
        eventually("the copies are made", || is_copied().then_some(()));
    }

    fn restart(&mut self, node: u64) {
        self.cluster.start_with_model(node);
        self.cluster.until_ready(node);
    }

    /// Downloads the results from job `first` on.
    fn check_results(&self, node: u64, first: usize) {
        for (id, color) in &self.jobs[first..] {
            let file = self.cluster.image(node, id);
            let Some(color) = color else { continue };
            let image = atelier_imaging::decode(&file).unwrap().to_rgb8();
            assert_eq!(image.get_pixel(0, 0).0, color.to_be_bytes()[1..], "job {id}");
        }
    }
}

/// Gives a node's data directory a disk of its own.
fn move_to_disk(cluster: &mut Production, node: u64) -> Disk {
    cluster.stop(node);
    let data = cluster.path(&format!("atelier-data-{node}"));
    let old = data.with_extension("old");
    fs::rename(&data, &old).unwrap();

    let disk = Disk::mounted(data.with_extension("img"), data, 2 << 30);
    let copied = Command::new("cp").arg("-a").arg(old.join(".")).arg(&disk.place).status();
    assert!(copied.unwrap().success());

    cluster.start_with_model(node);
    cluster.until_ready(node);
    disk
}

fn run(line: &str) {
    let mut words = line.split(' ');
    let status = Command::new(words.next().unwrap()).args(words).status().unwrap();
    assert!(status.success(), "{line}");
}
