//! A fleet that grows and shrinks, and what a worker costs the leader: `make bench-fleet`.
//!
//! All processes share one machine. Each worker of the large fleet has the real worker loop and its
//! own TLS connections, and its engine sleeps longer, so that images arrive at the same rate. A
//! job's cost is all of the leader's time divided by the jobs.

mod autoscaler;
mod busy;
mod crowd;
mod ledger;
mod scale;
mod worker;

use std::ops::Range;
use std::time::{Duration, Instant, SystemTime};

use atelier_bench::report::{Report, cpu_ms};
use atelier_client::{Client, Scaling};
use atelier_testing::Production;
use atelier_testing::support::{number, resident_bytes};
use autoscaler::{Autoscaler, COOLDOWN_S};
use ledger::Ledger;
use rustix::process::{Signal, kill_process};
use tokio::time::sleep;

/// The workers that are processes of their own; `WORKERS` replaces it.
const WORKERS: u64 = 32;
/// The workers of the large fleet; `CROWD` replaces it.
const CROWD: u64 = 1_000;
/// The length of each measurement.
const PERIOD: Duration = Duration::from_secs(30);
/// The jobs of the burst, for each worker.
const BURST_JOBS: usize = 40;
const DRAIN_S: u64 = 20;
const TTL_S: u64 = 20;
/// A wait that takes longer has hung.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// As in the daemon, whose part this program plays too.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

struct Bench {
    cluster: Production,
    admin: Client,
    /// The key of the autoscaler.
    key: String,
    ledger: Ledger,
    report: Report,
    costs: Report,
}

/// The leader during one measurement.
struct Period {
    unix_ms: Range<u64>,
    /// Milliseconds of processor time per second.
    cpu: f64,
    megabytes: f64,
}

fn main() {
    let mut arguments = std::env::args().skip(1);
    match arguments.next().as_deref() {
        Some("worker") => return worker::run_worker(arguments.next().expect("a configuration")),
        Some("engine") => return worker::run_engine(),
        Some("crowd") => return crowd::run(&arguments.collect::<Vec<_>>()),
        Some("busy-engine") => return busy::run_engine(&arguments.next().expect("a file")),
        _ => {}
    }
    busy::measure();
    if std::env::var("ONLY").is_ok_and(|only| only == "busy") {
        return;
    }
    let workers = number("WORKERS", WORKERS).clamp(2, 40) as usize;
    let crowd = number("CROWD", CROWD).clamp(2, 2_000) as usize;
    let report = Report::new("Fleet").about(&format!(
        "`make bench-fleet`: three voters with TLS, API keys, two regions and a bucket, and \
         workers that sleep {} s for a {} MB image. `autoscale.py` runs up to {workers} of them \
         (cooldown {COOLDOWN_S} s, `scaling.drain_s={DRAIN_S}`, \
         `members.ephemeral_ttl_s={TTL_S}`). Then two processes run {crowd} slower ones. Each \
         rate is measured for {} s.",
        worker::JOB.as_secs(),
        worker::IMAGE_BYTES as f64 / 1e6,
        PERIOD.as_secs()
    ));
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let mut bench = Bench::start(report);
        let one = bench.one_worker().await;
        bench.burst(workers, one).await;
        let token = bench.cluster.worker_token("crowd");
        let small = bench.small_crowd(&token, workers).await;
        bench.large_crowd(&token, crowd, small).await;
        let is_correct = bench.check().await;
        bench.report.write();
        bench.costs.write();
        assert!(is_correct, "a guarantee was broken");
    });
}

impl Bench {
    fn start(report: Report) -> Bench {
        let cluster = Production::start_voters().expect("run .ci/setup");
        let drain = format!("scaling.drain_s={DRAIN_S}");
        cluster.cli(&["config", "set", &drain, &format!("members.ephemeral_ttl_s={TTL_S}")]).ok();
        let key = cluster.cli(&["key", "create", "autoscaler", "--role", "view"]).key();
        let admin = ledger::connect(&cluster, Production::PRIMARY, &cluster.admin_key);
        let costs = Report::new("The cost of a worker").about(
            "The leader's processor time and resident memory in `make bench-fleet`. A job's cost \
             includes storing its image and all heartbeats.",
        );
        Bench { ledger: Ledger::new(&cluster), cluster, admin, key, report, costs }
    }

    /// Returns the jobs per second of one worker.
    async fn one_worker(&mut self) -> f64 {
        let _autoscaler = Autoscaler::start(&self.cluster, &self.key, 1);
        self.ledger.submit((PERIOD.as_secs() / worker::JOB.as_secs()) as usize + 1).await;
        self.until("one works", |it| it.jobs_running == 1).await;
        let period = self.measure().await;
        self.until("it has left", |it| it.ephemeral_workers + it.jobs_waiting == 0).await;
        ledger::throughput(&ledger::jobs(&self.admin).await, &period.unix_ms)
    }

    async fn burst(&mut self, workers: usize, one: f64) {
        let autoscaler = Autoscaler::start(&self.cluster, &self.key, workers);
        let is_full = |it: &Scaling| it.slots == workers as u64 && it.jobs_running >= it.slots - 1;
        let begun = Instant::now();
        self.ledger.submit(workers * BURST_JOBS).await;
        self.until("all work", is_full).await;
        let grown = begun.elapsed();
        let period = self.measure().await;
        for pid in autoscaler.started().into_iter().step_by(2) {
            kill_process(pid, Signal::KILL).expect("it runs");
        }
        self.until("the queue is empty", |it| it.jobs_waiting + it.jobs_running == 0).await;
        let shrunk = self.until("all have left", |it| it.ephemeral_workers == 0).await;

        let jobs = ledger::jobs(&self.admin).await;
        let all = ledger::throughput(&jobs, &period.unix_ms);
        self.report.row(
            &format!("throughput of {workers} workers"),
            format!("{:.1} % of {workers} × one", 100.0 * all / one / workers as f64),
            format!("{all:.2} jobs/s; one worker: {one:.3} jobs/s"),
        );
        let repeated = jobs.iter().filter(|job| job.leases > 1).count();
        self.report.row(
            &format!("from 0 to {workers} busy workers, and from an empty queue to 0"),
            format!("{:.1} s and {:.1} s", grown.as_secs_f64(), shrunk.as_secs_f64()),
            format!(
                "{} started, {} killed; {repeated} jobs moved to another worker",
                autoscaler.started().len(),
                workers.div_ceil(2)
            ),
        );
    }

    /// Returns whether the guarantees held.
    async fn check(&mut self) -> bool {
        let jobs = ledger::jobs(&self.admin).await;
        let (lost, duplicated) = self.ledger.lost_and_duplicated(&jobs);
        let members = self.admin.status().await.expect("the status").members;
        let left = members.len() - Production::NODES.len();
        let [read, counted] = self.ledger.usage().await;
        let mut unreadable = self.ledger.unreadable(&self.admin, &jobs).await;
        self.cluster.kill(&[Production::PRIMARY]);
        let standby = ledger::connect(&self.cluster, Production::STANDBY, &self.cluster.admin_key);
        unreadable += self.ledger.unreadable(&standby, &jobs).await;
        self.report.row(
            "jobs lost, jobs duplicated, images unreadable, members left over",
            format!("{lost}, {duplicated}, {unreadable}, {left}"),
            format!(
                "{} jobs; every image is read with no worker left, and again without the primary \
                 region",
                self.ledger.accepted()
            ),
        );
        let verdict = if read == counted { "equal".to_owned() } else { read.join("; ") };
        self.report.row("usage against the clients' own count", verdict, counted.join("; "));
        lost + duplicated + unreadable + left == 0 && read == counted
    }

    /// Waits until the scaling signal meets a condition, and returns how long that took.
    async fn until(&self, what: &str, is_met: impl Fn(&Scaling) -> bool) -> Duration {
        let begun = Instant::now();
        loop {
            let scaling = self.admin.scaling().await.expect("the signal");
            if is_met(&scaling) && !scaling.stale {
                return begun.elapsed();
            }
            let log = || self.cluster.read("workers.log");
            assert!(begun.elapsed() < WAIT_MAX, "{}\ntimed out until {what}: {scaling:?}", log());
            sleep(Duration::from_millis(200)).await;
        }
    }

    async fn leader(&self) -> u64 {
        self.admin.status().await.expect("the status").leader.expect("a leader")
    }

    async fn measure(&self) -> Period {
        let pid = self.cluster.pid(self.leader().await);
        let (from, before) = (unix_ms(), cpu_ms(pid));
        sleep(PERIOD).await;
        let cpu = (cpu_ms(pid) - before) / PERIOD.as_secs_f64();
        Period { unix_ms: from..unix_ms(), cpu, megabytes: resident_bytes(pid) as f64 / 1e6 }
    }
}

fn unix_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970").as_millis() as u64
}
