//! Defines and collects the Prometheus metrics.
//!
//! Owns a registry per peer, no global. Labels are bounded: never a prompt or a job. What
//! the view and the Raft status know is read at each scrape; only events are counted as they
//! happen.

mod archive;
mod attempts;
mod backups;
mod engines_only;
mod fleet;
mod gpu;
mod inventory;
mod optional;
mod outputs;
mod pools;
mod regions;
mod served;
mod uploads;
mod versions;
mod webhooks;
mod workers;

use atelier_artifacts::Artifacts;
use atelier_cluster::worker::Assignment;
use atelier_engine::gpu::{Card, Cards};
use atelier_engine::port::{EngineState, Output};
use atelier_net::tls::Ending;
use atelier_ports::RaftStatus;
use atelier_state::{Job, JobId, LogIndex, NodeId, State};
use prometheus_client::encoding::{EncodeLabelSet, text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Registry, Unit};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;

/// Metrics of one peer.
pub struct Metrics {
    registry: Registry,
    submissions: Family<Outcome, Counter>,
    auth_requests: Family<Outcome, Counter>,
    requests: Family<Call, Histogram, fn() -> Histogram>,
    answers: Family<Answer, Histogram, fn() -> Histogram>,
    finished: Family<Outcome, Counter>,
    attempts: attempts::Attempts,
    steps: Counter,
    step_duration: Histogram,
    stage_duration: Family<Stage, Histogram, fn() -> Histogram>,
    leader_changes: Counter,
    corrupt: Counter,
    /// Weak, because the artifacts report to these metrics.
    artifacts: OnceLock<Weak<Artifacts>>,
    engine_restarts: Counter,
    job_duration: Family<Outcome, Histogram, fn() -> Histogram>,
    log_writes: Histogram,
    certificates: Family<Setting, Gauge>,
    /// Without a sample where the peer makes no backups.
    last_backup: Family<Directory, Gauge>,
    storage_backup_failing: Gauge,
    storage_backup_missing: Gauge,
    /// Without a sample but on a leader that has taken over from somebody.
    last_failover: Family<Peer, Gauge<f64, AtomicU64>>,
    /// Whose disk is told of.
    data: PathBuf,
    /// None where nobody can tell of graphics cards.
    cards: Option<Arc<dyn Cards>>,
    scraped: Scraped,
    scraping: Mutex<()>,
    cursor: Mutex<Cursor>,
}

/// What a scrape looks at.
pub struct Observed<'a> {
    /// The applied state.
    pub state: &'a State,
    /// Raft's status.
    pub raft: &'a RaftStatus,
    /// Whether the node is ready.
    pub ready: bool,
    /// Wall clock in milliseconds.
    pub now_ms: u64,
}

/// What is set at each scrape.
#[derive(Default)]
struct Scraped {
    queue_depth: Family<Priority, Gauge>,
    queue_oldest_age: Gauge<f64, AtomicU64>,
    queue_paused: Gauge,
    jobs: Family<JobPhase, Gauge>,
    jobs_running: Gauge,
    keys: Gauge,
    artifacts: Gauge,
    artifact_bytes: Gauge,
    artifacts_in_one_region: Gauge,
    image_store_used: Gauge,
    image_store_limit: Gauge,
    uploads: uploads::Uploads,
    inventory: inventory::Inventory,
    ready: Gauge,
    engine_state: Family<Engine, Gauge>,
    cpu_fallback: Gauge,
    model: Family<Model, Gauge>,
    disk_free: Gauge,
    disk_size: Gauge,
    is_leader: Gauge,
    is_voter: Gauge,
    term: Gauge,
    commit_index: Gauge,
    applied_index: Gauge,
    snapshot_index: Gauge,
    follower_lag: Family<Peer, Gauge>,
    cards: gpu::Cards,
    versions: versions::Versions,
    regions: regions::Regions,
    archive: archive::Backlog,
    webhooks: webhooks::Webhooks,
    backups: backups::BackupNotices,
    served: served::Served,
    pools: pools::Pools,
    fleet: fleet::Fleet,
    workers: workers::Workers,
    members: Family<Role, Gauge>,
}

/// How far events were counted that only the view tells.
#[derive(Default)]
struct Cursor {
    /// Jobs that ended up to here are counted; none before the first readiness.
    finished: Option<LogIndex>,
    leader: Option<NodeId>,
    /// As they stood last; none for a peer that never draws.
    engines: Vec<EngineState>,
    outputs: outputs::Outputs,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Outcome {
    outcome: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Call {
    api: &'static str,
    outcome: &'static str,
}

/// An HTTP call that was answered. Bounded: a path is one of those that there are, with names for ids.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Answer {
    /// The HTTP method.
    pub method: &'static str,
    /// The route.
    pub api: String,
    /// The HTTP status code.
    pub status: u16,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Stage {
    stage: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Setting {
    setting: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Priority {
    priority: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct JobPhase {
    phase: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Engine {
    state: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Model {
    model: String,
    version: String,
    class: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Peer {
    peer: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Directory {
    directory: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Role {
    role: &'static str,
}

/// Phases as labels, in the order of a job's life.
const PHASES: [&str; 5] = ["queued", "leased", "succeeded", "failed", "cancelled"];
/// What may come of a `Submit`, as labels.
const SUBMIT_OUTCOMES: [&str; 5] = ["accepted", "duplicate", "refused", "unavailable", "unknown"];
/// States of an engine as labels; the first is that of a peer without any.
const ENGINE_STATES: [&str; 4] = ["none", "loading", "ready", "unfit"];

impl Metrics {
    /// Metrics of the peer whose data lie in a directory, on a machine with such graphics cards.
    pub fn new(data: &Path, cards: Option<Arc<dyn Cards>>) -> Self {
        // From a fast step on a GPU to a slow picture on a CPU: 5 ms to 5.8 min.
        let seconds: fn() -> Histogram = || Histogram::new(exponential_buckets(0.005, 2.0, 17));
        let mut metrics = Self {
            registry: Registry::with_prefix("atelier"),
            submissions: Family::default(),
            auth_requests: Family::default(),
            requests: Family::new_with_constructor(seconds),
            answers: Family::new_with_constructor(seconds),
            finished: Family::default(),
            attempts: attempts::Attempts::new(),
            steps: Counter::default(),
            step_duration: seconds(),
            stage_duration: Family::new_with_constructor(seconds),
            leader_changes: Counter::default(),
            corrupt: Counter::default(),
            artifacts: OnceLock::new(),
            engine_restarts: Counter::default(),
            job_duration: Family::new_with_constructor(seconds),
            // From 0.1 ms, which is memory, to 0.8 s, which is a disk in need.
            log_writes: Histogram::new(exponential_buckets(0.000_1, 2.0, 14)),
            certificates: Family::default(),
            last_backup: Family::default(),
            storage_backup_failing: Gauge::default(),
            storage_backup_missing: Gauge::default(),
            last_failover: Family::default(),
            data: data.to_owned(),
            cards,
            scraped: Scraped::default(),
            scraping: Mutex::default(),
            cursor: Mutex::default(),
        };
        let version = vec![("version", env!("CARGO_PKG_VERSION"))];
        metrics.registry.register("build", "Version of this node", Info::new(version));
        metrics.register_events();
        metrics.register_queue();
        metrics.register_raft();
        // Counters that are zero are told, so that a rate over them starts with the first event.
        for outcome in SUBMIT_OUTCOMES {
            drop(metrics.submissions.get_or_create(&Outcome { outcome }));
        }
        for outcome in &PHASES[2..] {
            drop(metrics.finished.get_or_create(&Outcome { outcome }));
            drop(metrics.job_duration.get_or_create(&Outcome { outcome }));
        }
        metrics
    }

    fn register_events(&mut self) {
        let registry = &mut self.registry;
        let help = "Access checks on this node, by outcome: ok, anonymous, unauthenticated, denied or unavailable";
        registry.register("auth_requests", help, self.auth_requests.clone());
        registry.register(
            "submissions",
            "Job submissions on this node, by outcome: accepted, duplicate, refused, unavailable or unknown",
            self.submissions.clone(),
        );
        let help = "Request latency on this node, by operation and gRPC status";
        let (unit, requests) = (Unit::Seconds, self.requests.clone());
        registry.register_with_unit("request_duration", help, unit, requests);
        let help = "HTTP request latency on this node, excluding probes; for streams, until the response starts";
        let (unit, answers) = (Unit::Seconds, self.answers.clone());
        registry.register_with_unit("http_request_duration", help, unit, answers);
        registry.register(
            "jobs",
            "Jobs in the cluster that ended while this node ran, by outcome",
            self.finished.clone(),
        );
        let help = "Time from a job's acceptance to its end, by the nodes' wall clocks";
        let (unit, durations) = (Unit::Seconds, self.job_duration.clone());
        registry.register_with_unit("job_duration", help, unit, durations);
        self.attempts.register(registry);
        self.cursor.get_mut().unwrap_or_else(PoisonError::into_inner).outputs.register(registry);
        registry.register(
            "steps",
            "Denoising steps run on this node and its workers",
            self.steps.clone(),
        );
        let help = "Duration of one denoising step on this node and its workers";
        let step_duration = self.step_duration.clone();
        registry.register_with_unit("step_duration", help, Unit::Seconds, step_duration);
        let help = "Duration of one stage of an image on this node and its workers";
        let stage_duration = self.stage_duration.clone();
        registry.register_with_unit("stage_duration", help, Unit::Seconds, stage_duration);
    }

    fn register_queue(&mut self) {
        let (registry, scraped) = (&mut self.registry, &self.scraped);
        registry.register(
            "queue_depth",
            "Queued jobs in the cluster, by priority; 9 is the highest",
            scraped.queue_depth.clone(),
        );
        let help = "Age of the oldest queued job, by the wall clock of the node that accepted it";
        let oldest = scraped.queue_oldest_age.clone();
        registry.register_with_unit("queue_oldest_age", help, Unit::Seconds, oldest);
        let help = "1 while the queue is paused";
        registry.register("queue_paused", help, scraped.queue_paused.clone());
        let help = "Jobs retained in the cluster's state, by phase";
        registry.register("jobs_remembered", help, scraped.jobs.clone());
        let help = "Jobs in the cluster that are leased to a worker";
        registry.register("jobs_running", help, scraped.jobs_running.clone());
        let help = "Idempotency keys of purged jobs; above 1000000, the tenant with the most loses its oldest early";
        registry.register("idempotency_keys", help, scraped.keys.clone());
        let help = "Result images whose jobs list this node as a holder; excludes copies from a restore or a later fetch";
        registry.register("artifacts", help, scraped.artifacts.clone());
        let help = "Size of the result images whose jobs list this node as a holder";
        registry.register_with_unit("artifact", help, Unit::Bytes, scraped.artifact_bytes.clone());
        let help = "Images that lack a copy in a second region, and that this node will copy there";
        registry.register("artifacts_in_one_region", help, scraped.artifacts_in_one_region.clone());
        let help = "Size of this node's image store; 0 if it has no limit";
        registry.register("image_store_used_bytes", help, scraped.image_store_used.clone());
        let help = "Size limit of this node's image store; 0 if it has none";
        registry.register("image_store_limit_bytes", help, scraped.image_store_limit.clone());
        registry.register("ready", "1 while this node is ready", scraped.ready.clone());
        let help = "Engines on this node, by state; none is 1 on a node without an engine";
        registry.register("engine_state", help, scraped.engine_state.clone());
        let help = "1 while an engine of this node computes on the CPU because its GPU is unusable";
        registry.register("engine_cpu_fallback", help, scraped.cpu_fallback.clone());
        let help = "Times that a ready engine failed on this node or on its workers";
        registry.register("engine_restarts", help, self.engine_restarts.clone());
        let help = "1 for each model, version and determinism class loaded on this node";
        registry.register("model_info", help, scraped.model.clone());
        let help = "Free space on the disk of this node's data directory";
        registry.register_with_unit("disk_free", help, Unit::Bytes, scraped.disk_free.clone());
        let help = "Size of the disk of this node's data directory";
        registry.register_with_unit("disk_size", help, Unit::Bytes, scraped.disk_size.clone());
        let help = "Earliest certificate expiry in the file that a setting names";
        let (unit, certificates) = (Unit::Seconds, self.certificates.clone());
        registry.register_with_unit("certificate_expiry_timestamp", help, unit, certificates);
        let help = "Time of this node's newest backup; 0 before the first";
        let (unit, last_backup) = (Unit::Seconds, self.last_backup.clone());
        registry.register_with_unit("last_backup_timestamp", help, unit, last_backup);
        let help = "1 while this node cannot list or write the backups in object storage";
        registry.register("storage_backup_failing", help, self.storage_backup_failing.clone());
        let help = "Images and model files that the newest backup in object storage lacks";
        registry.register("storage_backup_missing", help, self.storage_backup_missing.clone());
        scraped.cards.register(registry);
        scraped.versions.register(registry);
        scraped.regions.register(registry);
        scraped.archive.register(registry);
        scraped.webhooks.register(registry);
        scraped.backups.register(registry);
        scraped.served.register(registry);
        scraped.pools.register(registry);
        scraped.fleet.register(registry);
        scraped.workers.register(registry);
        scraped.uploads.register(registry);
        scraped.inventory.register(registry);
    }

    fn register_raft(&mut self) {
        let (registry, scraped) = (&mut self.registry, &self.scraped);
        registry.register("raft_is_leader", "1 on the leader", scraped.is_leader.clone());
        let help = "1 on a voter that is the leader or has one; 0 on other voters and on learners";
        registry.register("raft_is_voter", help, scraped.is_voter.clone());
        registry.register("raft_term", "Current Raft term on this node", scraped.term.clone());
        let help = "Raft commit index known to this node";
        registry.register("raft_commit_index", help, scraped.commit_index.clone());
        let help = "Index of the last log entry applied on this node";
        registry.register("raft_applied_index", help, scraped.applied_index.clone());
        let help = "Last log index in this node's newest snapshot; 0 before the first";
        registry.register("raft_snapshot_index", help, scraped.snapshot_index.clone());
        let help = "Time to write log entries durably to this node's disk";
        registry.register_with_unit("raft_fsync", help, Unit::Seconds, self.log_writes.clone());
        let help = "Artifacts found corrupt when read from this node's disk";
        registry.register("artifacts_corrupt", help, self.corrupt.clone());
        let help = "Leader changes seen by this node";
        registry.register("raft_leader_changes", help, self.leader_changes.clone());
        let help = "Time without a leader before this node took over, by previous leader; reported only by the leader";
        let (unit, last_failover) = (Unit::Seconds, self.last_failover.clone());
        registry.register_with_unit("last_failover", help, unit, last_failover);
        let help = "Log entries that a follower lags behind; reported only by the leader";
        registry.register("raft_follower_lag_entries", help, scraped.follower_lag.clone());
        let help = "Members of the cluster, by role";
        registry.register("raft_members", help, scraped.members.clone());
    }

    /// The graphics cards of this machine, as they were a moment ago.
    pub fn cards(&self) -> Vec<Card> {
        self.cards.as_ref().map_or_else(Vec::new, |cards| cards.look())
    }

    /// Counts a `Submit` by what came of it.
    pub fn submitted(&self, outcome: &'static str) {
        self.submissions.get_or_create(&Outcome { outcome }).inc();
    }

    /// Notes how long a call took.
    pub fn called(&self, api: &'static str, outcome: &'static str, took: Duration) {
        self.requests.get_or_create(&Call { api, outcome }).observe(took.as_secs_f64());
    }

    /// Notes how long an HTTP call took.
    pub fn answered(&self, answer: &Answer, took: Duration) {
        self.answers.get_or_create(answer).observe(took.as_secs_f64());
    }

    /// Counts the outcome of an access check.
    pub fn authenticated(&self, outcome: &'static str) {
        self.auth_requests.get_or_create(&Outcome { outcome }).inc();
    }

    /// Notes one denoise step.
    pub(crate) fn stepped(&self, took: Duration) {
        self.steps.inc();
        self.step_duration.observe(took.as_secs_f64());
    }

    /// Notes one stage of a picture.
    pub fn staged(&self, stage: &'static str, took: Duration) {
        self.stage_duration.get_or_create(&Stage { stage }).observe(took.as_secs_f64());
    }

    /// Counts the pictures that a job was drawn with.
    pub(crate) fn drew(&self, pictures: &[Output]) {
        self.attempts.drew(pictures);
    }

    pub(crate) fn declined_too_large(&self) {
        self.attempts.too_large.inc();
    }

    /// Notes that this peer begins a job, by the wall clock in milliseconds.
    pub fn began(&self, assignment: &Assignment, now_ms: u64) {
        self.attempts.began(assignment, now_ms);
    }

    /// Notes how long a write to the log took.
    pub(crate) fn logged(&self, took: Duration) {
        self.log_writes.observe(took.as_secs_f64());
    }

    /// Notes when the certificates in use end.
    pub fn certificates_end(&self, endings: &[Ending]) {
        for &Ending { setting, unix_s } in endings {
            self.certificates.get_or_create(&Setting { setting }).set(unix_s);
        }
    }

    /// Notes when the newest backup in a directory was made, by the wall clock in milliseconds; 0 for never.
    pub fn backed_up(&self, directory: &Path, newest_ms: u64) {
        let directory = Directory { directory: directory.display().to_string() };
        self.last_backup.get_or_create(&directory).set((newest_ms / 1_000) as i64);
    }

    /// Records the status of the backups in object storage.
    pub fn backed_up_to_storage(&self, standing: &atelier_ports::backups::Standing) {
        self.storage_backup_failing.set(standing.failed.is_some().into());
        self.storage_backup_missing.set((standing.missing + standing.missing_model_files) as i64);
    }

    /// Notes who leads; call it at each change of the Raft status.
    pub fn led_by(&self, leader: Option<NodeId>) {
        let mut cursor = self.cursor.lock().unwrap_or_else(PoisonError::into_inner);
        if leader.is_some() && leader != cursor.leader {
            self.leader_changes.inc();
            cursor.leader = leader;
        }
    }

    /// Counts an artifact that had other bytes than its digest says.
    pub(crate) fn rotted(&self) {
        self.corrupt.inc();
    }

    /// Notes that this peer leads, who did before, and for how long nobody did.
    pub fn took_over(&self, from: NodeId, without: Duration) {
        self.last_failover.clear();
        self.last_failover.get_or_create(&Peer { peer: from.0 }).set(without.as_secs_f64());
    }

    /// Notes how each engine stands, always in the same order; call it at each change.
    pub fn engines_are(&self, engines: Vec<EngineState>) {
        let mut cursor = self.cursor.lock().unwrap_or_else(PoisonError::into_inner);
        let is_ready = |state: &EngineState| matches!(state, EngineState::Ready(_));
        let pairs = cursor.engines.iter().zip(&engines);
        let lost = pairs.filter(|(before, now)| is_ready(before) && !is_ready(now)).count();
        self.engine_restarts.inc_by(lost as u64);
        cursor.engines = engines;
    }

    /// Notes whether an engine computes on the CPU because its GPU is unusable.
    pub fn set_cpu_fallback(&self, has_fallen_back: bool) {
        self.scraped.cpu_fallback.set(has_fallen_back.into());
    }

    /// Begins to count the jobs that end, behind those of an entry; a repeat does nothing. Call it once
    /// the state is restored: what ended before this process is not counted again.
    pub fn count_from(&self, index: LogIndex) {
        let mut cursor = self.cursor.lock().unwrap_or_else(PoisonError::into_inner);
        cursor.finished.get_or_insert(index);
    }

    /// Writes all metrics in the OpenMetrics text format.
    pub fn render(&self, observed: &Observed<'_>) -> String {
        // A scrape that clears the series of another would make it report a part of a total.
        let _turn = self.scraping.lock().unwrap_or_else(PoisonError::into_inner);
        self.scrape_jobs(observed);
        self.scrape_peer(observed);
        self.scraped.versions.scrape(observed);
        self.scraped.regions.scrape(observed);
        self.scraped.archive.scrape(observed);
        self.scraped.webhooks.scrape(observed);
        self.scraped.backups.scrape();
        self.scraped.served.scrape(observed);
        let is_stale = self.scraped.workers.is_stale(observed);
        self.scraped.fleet.scrape(observed, is_stale);
        self.scraped.pools.scrape(observed, is_stale);
        self.scraped.workers.scrape(observed.state);
        let mut text = String::new();
        text::encode(&mut text, &self.registry).expect("a String takes every write");
        text
    }

    fn scrape_jobs(&self, observed: &Observed<'_>) {
        let state = observed.state;
        let mut oldest_ms = observed.now_ms;
        for class in state.priorities() {
            let (priority, depth) = (u32::from(class.priority), class.queued as i64);
            self.scraped.queue_depth.get_or_create(&Priority { priority }).set(depth);
            if class.queued > 0 {
                oldest_ms = oldest_ms.min(class.oldest_ms);
            }
        }
        let age = Duration::from_millis(observed.now_ms - oldest_ms);
        self.scraped.queue_oldest_age.set(age.as_secs_f64());
        self.scraped.queue_paused.set(i64::from(state.paused()));
        let images = state.queue_counts(None);
        let phases = [
            images.queued,
            images.leased,
            state.succeeded_count(),
            state.failed_count(),
            state.cancelled_count(),
        ];
        for (phase, count) in PHASES.into_iter().zip(phases) {
            self.scraped.jobs.get_or_create(&JobPhase { phase }).set(count as i64);
        }
        self.scraped.jobs_running.set(images.leased as i64);
        self.scraped.keys.set(state.forgotten_keys_count() as i64);
        self.count_finished(state);
        self.scrape_artifacts(observed);
    }

    /// Counts the jobs that ended since the last scrape.
    fn count_finished(&self, state: &State) {
        let mut cursor = self.cursor.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(counted) = cursor.finished else { return };
        cursor.finished = Some(state.applied());
        self.scraped.served.count_finished(state, counted);
        // From the newest back, so that a million retained jobs cost no more than what is new of them.
        let is_new = |(_, job): &(&JobId, &Job)| job.finished > counted;
        let (succeeded, failed) = (state.succeeded().rev(), state.failed().rev());
        let ended = succeeded.take_while(is_new).chain(failed.take_while(is_new));
        let mut ended: Vec<_> = ended.chain(state.cancelled().rev().take_while(is_new)).collect();
        ended.sort_by_key(|(_, job)| job.finished);
        for (id, job) in ended {
            if job.submit.pool().is_some() {
                self.scraped.pools.count_finished(state, job);
                continue;
            }
            cursor.outputs.compare(state, *id, job);
            let outcome = Outcome { outcome: job.phase.name() };
            self.finished.get_or_create(&outcome).inc();
            let took = job.finished_ms.saturating_sub(job.submit.submitted_ms);
            let took = Duration::from_millis(took).as_secs_f64();
            self.job_duration.get_or_create(&outcome).observe(took);
        }
    }

    fn scrape_artifacts(&self, observed: &Observed<'_>) {
        let (mut count, mut bytes) = (0, 0);
        for digest in observed.state.artifact_digests() {
            let holders = observed.state.artifact_holders(digest);
            if let Some(held) = holders.filter(|a| a.holders.contains(&observed.raft.node)) {
                count += 1;
                bytes += held.bytes as i64;
            }
        }
        self.scraped.artifacts.set(count);
        self.scraped.artifact_bytes.set(bytes);
        let artifacts = self.artifacts.get().and_then(Weak::upgrade);
        if let Some(usage) = artifacts.as_ref().and_then(|artifacts| artifacts.usage()) {
            self.scraped.image_store_used.set(usage.bytes as i64);
            self.scraped.image_store_limit.set(usage.bytes_max as i64);
        }
        self.scraped.uploads.scrape(artifacts.as_deref());
        let report = artifacts.as_ref().and_then(|artifacts| artifacts.last_report());
        self.scraped.inventory.scrape(report.as_deref(), observed.state);
        let in_one_region = artifacts.map_or(0, |artifacts| artifacts.in_one_region());
        self.scraped.artifacts_in_one_region.set(in_one_region as i64);
    }

    /// Sets the artifacts that scrapes report on.
    pub fn observe_artifacts(&self, artifacts: &Arc<Artifacts>) {
        self.artifacts.get_or_init(|| Arc::downgrade(artifacts));
    }

    fn scrape_engines(&self) {
        let cursor = self.cursor.lock().unwrap_or_else(PoisonError::into_inner);
        let engines = &cursor.engines;
        for state in ENGINE_STATES {
            let count = match state {
                "none" => usize::from(engines.is_empty()),
                _ => engines.iter().filter(|engine| name_of(engine) == state).count(),
            };
            self.scraped.engine_state.get_or_create(&Engine { state }).set(count as i64);
        }
        self.scraped.model.clear();
        for engine in engines {
            if let EngineState::Ready(info) = engine {
                let (model, version) = info.model.rsplit_once('@').unwrap_or((&info.model, ""));
                let (model, version) = (model.to_owned(), version.to_owned());
                let labels = Model { model, version, class: info.class.clone() };
                self.scraped.model.get_or_create(&labels).set(1);
            }
        }
    }

    fn scrape_peer(&self, observed: &Observed<'_>) {
        let (raft, scraped) = (observed.raft, &self.scraped);
        scraped.ready.set(i64::from(observed.ready));
        self.scrape_engines();
        if let Ok(disk) = rustix::fs::statvfs(&self.data) {
            scraped.disk_free.set((disk.f_bavail * disk.f_frsize) as i64);
            scraped.disk_size.set((disk.f_blocks * disk.f_frsize) as i64);
        }
        scraped.cards.scrape(&self.cards());
        // Raft's own word stays when the quorum is lost, and then nobody decides anything.
        scraped.is_leader.set(i64::from(raft.is_leader && raft.quorum_acked));
        // One whose disk has failed stays a voter, and yet the cluster cannot count on it.
        let takes_part = raft.stopped.is_none() && raft.leader.is_some();
        scraped.is_voter.set(i64::from(takes_part && raft.voters.contains(&raft.node)));
        if !raft.is_leader {
            self.last_failover.clear();
        }
        scraped.term.set(raft.term as i64);
        scraped.commit_index.set(raft.committed.0 as i64);
        scraped.applied_index.set(raft.applied.0 as i64);
        scraped.snapshot_index.set(raft.snapshot.0 as i64);
        scraped.follower_lag.clear();
        for (peer, matched) in &raft.matched {
            let lag = raft.last_log.0.saturating_sub(matched.0);
            scraped.follower_lag.get_or_create(&Peer { peer: peer.0 }).set(lag as i64);
        }
        for (role, count) in [("voter", raft.voters.len()), ("learner", raft.learners.len())] {
            scraped.members.get_or_create(&Role { role }).set(count as i64);
        }
    }
}

fn name_of(engine: &EngineState) -> &'static str {
    match engine {
        EngineState::Loading { .. } => "loading",
        EngineState::Ready(_) => "ready",
        EngineState::Unfit(_) => "unfit",
    }
}

#[cfg(test)]
mod tests;
