//! Defines and collects the Prometheus metrics.
//!
//! Each node has its own metrics; nothing is global. Labels are bounded: never a prompt or a job.
//! Only events are counted as they happen. Gauges are read at each scrape, so a new one is a single
//! call in the `report` function of its topic.

mod archive;
mod artifacts;
mod attempts;
mod backups;
mod finished;
mod fleet;
mod gpu;
mod inventory;
mod keys;
mod outputs;
mod pools;
mod process;
mod queue;
mod raft;
mod regions;
mod scrape;
mod served;
mod usage;
mod versions;
mod webhooks;
mod workers;

use atelier_artifacts::Artifacts;
use atelier_cluster::liveness::LivenessTable;
use atelier_cluster::worker::Assignment;
use atelier_engine::gpu::{Card, Cards};
use atelier_engine::port::Output;
use atelier_ports::{Clock, RaftStatus};
use atelier_state::{LogIndex, State};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use scrape::Scrape;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

/// Metrics of one peer.
pub struct Metrics {
    submissions: Family<Outcome, Counter>,
    auth_requests: Family<Outcome, Counter>,
    refused_keys: Counter,
    requests: Durations<Call>,
    answers: Durations<Answer>,
    webhook_attempts: Family<Outcome, Counter>,
    attempts: attempts::Attempts,
    steps: Counter,
    step_duration: Histogram,
    stage_duration: Durations<Stage>,
    corrupt: Counter,
    engine_restarts: Counter,
    log_writes: Histogram,

    finished: Mutex<finished::Finished>,
    process: Mutex<process::Process>,
    leadership: Mutex<raft::Leadership>,
    backups: Mutex<backups::Backups>,

    /// Weak, because the artifacts report to these metrics.
    artifacts: OnceLock<Weak<Artifacts>>,
    liveness: OnceLock<(Arc<LivenessTable>, Arc<dyn Clock>)>,
    /// The data directory, whose disk is measured.
    data: PathBuf,
    /// `None` without a GPU driver.
    cards: Option<Arc<dyn Cards>>,
    scraping: Mutex<()>,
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

type Durations<Labels> = Family<Labels, Histogram>;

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

/// What may come of a `Submit`, as labels.
const SUBMIT_OUTCOMES: [&str; 5] = ["accepted", "duplicate", "refused", "unavailable", "unknown"];
/// States of an engine as labels; the first is that of a peer without any.
const ENGINE_STATES: [&str; 4] = ["none", "loading", "ready", "unfit"];

impl Metrics {
    /// Metrics of the peer whose data lie in a directory, on a machine with such graphics cards.
    pub fn new(data: &Path, cards: Option<Arc<dyn Cards>>) -> Self {
        Self {
            submissions: starting_at_zero(Family::default(), &SUBMIT_OUTCOMES),
            auth_requests: Family::default(),
            refused_keys: Counter::default(),
            requests: Durations::new_with_constructor(seconds),
            answers: Durations::new_with_constructor(seconds),
            webhook_attempts: starting_at_zero(Family::default(), &webhooks::OUTCOMES),
            attempts: attempts::Attempts::new(),
            steps: Counter::default(),
            step_duration: seconds(),
            stage_duration: Durations::new_with_constructor(seconds),
            corrupt: Counter::default(),
            engine_restarts: Counter::default(),
            // From 0.1 ms, which is memory, to 0.8 s, which is a disk in need.
            log_writes: Histogram::new(exponential_buckets(0.000_1, 2.0, 14)),

            finished: Mutex::new(finished::Finished::new()),
            process: Mutex::default(),
            leadership: Mutex::default(),
            backups: Mutex::default(),

            artifacts: OnceLock::new(),
            liveness: OnceLock::new(),
            data: data.to_owned(),
            cards,
            scraping: Mutex::default(),
        }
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

    /// Counts a request whose API key was refused.
    pub fn key_refused(&self) {
        self.refused_keys.inc();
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

    /// Counts an artifact that had other bytes than its digest says.
    pub(crate) fn rotted(&self) {
        self.corrupt.inc();
    }

    /// Begins to count the jobs that end, behind those of an entry; a repeat does nothing. Call it once
    /// the state is restored: what ended before this process is not counted again.
    pub fn count_from(&self, index: LogIndex) {
        lock(&self.finished).counted.get_or_insert(index);
    }

    /// Counts the jobs that have ended. Call it for each new state, since a job may be deleted
    /// before the next scrape.
    pub fn count_finished(&self, state: &State) {
        lock(&self.finished).count(state);
    }

    /// Writes all metrics in the OpenMetrics text format.
    pub fn render(&self, observed: &Observed<'_>) -> String {
        // Concurrent scrapes must not occupy several cores.
        let _turn = lock(&self.scraping);
        let mut scrape = Scrape::new();

        self.report_process(&mut scrape, observed.ready);
        self.report_requests(&mut scrape);
        self.report_raft(&mut scrape, observed.raft);
        self.report_artifacts(&mut scrape, observed);
        self.report_backups(&mut scrape);
        self.report_webhooks(&mut scrape, observed);
        self.report_workers(&mut scrape, observed.state);
        lock(&self.finished).report(&mut scrape, observed.state);

        queue::report(&mut scrape, observed);
        served::report(&mut scrape, observed);
        archive::report(&mut scrape, observed);
        usage::report(&mut scrape, observed);
        keys::report(&mut scrape, observed);
        versions::report(&mut scrape, observed);
        regions::report(&mut scrape, observed);

        let is_stale = self.is_stale(observed);
        fleet::report(&mut scrape, observed, is_stale);
        pools::report(&mut scrape, observed, is_stale);

        scrape.encode()
    }

    /// Writes the metrics of this process and its engines in the OpenMetrics text format.
    pub fn render_engines(&self, ready: bool) -> String {
        let mut scrape = Scrape::new();
        self.report_process(&mut scrape, ready);
        scrape.encode()
    }

    fn report_requests(&self, scrape: &mut Scrape) {
        scrape.add(
            "auth_requests",
            "Access checks on this node, by outcome: ok, anonymous, unauthenticated, denied or unavailable",
            self.auth_requests.clone(),
        );
        scrape.add(
            "refused_keys",
            "Requests to this node whose API key was unknown, expired or not permitted",
            self.refused_keys.clone(),
        );
        scrape.add(
            "submissions",
            "Job submissions on this node, by outcome: accepted, duplicate, refused, unavailable or unknown",
            self.submissions.clone(),
        );
        scrape.add(
            "request_duration_seconds",
            "Request latency on this node, by operation and gRPC status",
            self.requests.clone(),
        );
        scrape.add(
            "http_request_duration_seconds",
            "HTTP request latency on this node, excluding probes; for streams, until the response starts",
            self.answers.clone(),
        );
    }
}

/// Returns a histogram from a fast step on a GPU to a slow image on a CPU: 5 ms to 5.8 min.
fn seconds() -> Histogram {
    Histogram::new(exponential_buckets(0.005, 2.0, 17))
}

/// Creates the series of each outcome, so that a rate over it includes the first event.
fn starting_at_zero<M>(
    family: Family<Outcome, M>,
    outcomes: &[&'static str],
) -> Family<Outcome, M> {
    for outcome in outcomes {
        drop(family.get_or_create(&Outcome { outcome }));
    }
    family
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
