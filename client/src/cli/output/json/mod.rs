//! The JSON output, a stable format that is independent of the library's types.
//!
//! Every document has `version` and `kind`. Within a version fields are only added. Times are
//! RFC 3339 in UTC, ids of jobs are strings, what is not known is null.

pub(crate) mod auth;
pub(crate) mod backup;
pub(crate) mod cluster;
pub(crate) mod fleet;
pub(crate) mod job;
pub(crate) mod member;
pub(crate) mod model;
pub(crate) mod pool;
pub(crate) mod queue;
pub(crate) mod region;
pub(crate) mod stale;
pub(crate) mod top;

use std::collections::BTreeMap;

use atelier_client::{Event, JobInfo};
use atelier_json::views;
use serde::Serialize;
use serde_json::Value;

use crate::cli::drill::report as drill;
use crate::cli::failure::Failure;
use crate::cli::quorum::Change;
use auth::{AnonymousView, KeyView, LimitsView, WhoamiView};
use cluster::{
    BackupView, ContextView, DoctorView, InitView, SnapshotView, TransferView, VerifyView,
};
use fleet::{ScalingView, UsageView, WorkerView};
use job::{JobView, ProgressView, Seconds};
use member::{LossView, MemberView, StatusView, VotersView};
use model::{ControlNetView, LoraView, ModelsView};
use pool::{OutputFileView, PoolView};
use queue::{
    ListView, NotPurgedView, QueueView, SettingDifference, SettingView, TrailView, VersionView,
};
use region::RegionsView;
use stale::StaleView;
use top::TopView;

/// Rises when a field is taken away or changes its meaning.
const VERSION: u32 = 1;

#[derive(Debug, Serialize)]
pub(crate) struct Document {
    version: u32,
    #[serde(flatten)]
    body: Body,
    /// Whose word it is, where no leader was asked to confirm it.
    #[serde(skip_serializing_if = "Option::is_none")]
    stale: Option<StaleView>,
}

#[derive(Debug, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum Body {
    Job {
        job: JobView,
    },
    Jobs {
        jobs: Vec<JobView>,
        total: u64,
        /// What `--after` takes for the next page; null behind the last one.
        next: Option<String>,
    },
    KeptJobs {
        jobs: Vec<JobView>,
        /// The jobs whose record in object storage cannot be read.
        damaged: Vec<String>,
        next: Option<String>,
    },
    ClusterEvents {
        events: Vec<crate::cli::cluster::events::EventView>,
    },
    Erasure {
        outcome: crate::cli::erase::Outcome,
        tenant: String,
        job: Option<String>,
        jobs: u64,
        kept_jobs: Option<u64>,
        named_files: u64,
        backups: Vec<crate::cli::erase::RemainingBackup>,
        #[serde(skip_serializing_if = "Option::is_none")]
        versioned_storage: Option<String>,
    },
    Deleted {
        deleted: Vec<String>,
        kept: Vec<String>,
        unfinished: Vec<String>,
        missing: Vec<String>,
        dry_run: bool,
    },
    Event {
        job: JobView,
        log_index: u64,
        progress: Option<ProgressView>,
    },
    Submitted {
        job: String,
        duplicate: bool,
        log_index: u64,
        /// A workflow has none.
        #[serde(skip_serializing_if = "Option::is_none")]
        seed: Option<u64>,
    },
    Refused {
        line: u64,
        job: String,
        refusal: &'static str,
        message: String,
    },
    Retried {
        job: String,
        retry_of: String,
        duplicate: bool,
        log_index: u64,
    },
    Purged {
        jobs: u64,
        dry_run: bool,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        not_purged: Vec<NotPurgedView>,
    },
    Generated {
        job: JobView,
        duplicate: bool,
        files: Vec<String>,
        seconds: Seconds,
    },
    WorkflowResult {
        job: JobView,
        duplicate: bool,
        files: Vec<OutputFileView>,
        /// As in ComfyUI's history, with `{"artifact": INDEX}` for each of `files`.
        outputs: Value,
    },
    Pools {
        pools: Vec<PoolView>,
    },
    Status(StatusView),
    Top(TopView),
    Members {
        members: Vec<MemberView>,
    },
    MemberChange(ChangeView),
    Models(Box<ModelsView>),
    Regions(Box<RegionsView>),
    Controlnets {
        controlnets: Vec<ControlNetView>,
    },
    Loras {
        loras: Vec<LoraView>,
    },
    Keys {
        keys: Vec<KeyView>,
        anonymous: &'static str,
    },
    KeyCreated {
        /// The secret.
        key: String,
        #[serde(flatten)]
        info: KeyView,
    },
    KeyRevoked {
        #[serde(flatten)]
        key: KeyView,
        /// Only for a worker key: its workers just before.
        #[serde(skip_serializing_if = "Option::is_none")]
        workers_removed: Option<usize>,
    },
    WorkerToken {
        /// The secret.
        token: String,
        #[serde(flatten)]
        info: KeyView,
        addresses: Vec<String>,
        tls: bool,
        warnings: Vec<&'static str>,
    },
    WebhookSecret {
        tenant: String,
        secret: String,
    },
    Workers {
        workers: Vec<WorkerView>,
    },
    KeyLimits {
        name: String,
        #[serde(flatten)]
        limits: LimitsView,
    },
    Scaling(ScalingView),
    Usage(UsageView),
    Whoami(WhoamiView),
    AnonymousChange(AnonymousView),
    Bench(BenchView),
    Drill(Box<drill::Report>),
    DrillPlan(drill::Setup),
    Verify(VerifyView),
    Transfer(TransferView),
    Snapshots {
        snapshots: Vec<SnapshotView>,
    },
    Backups {
        backups: Vec<BackupView>,
    },
    BackupList {
        backups: Vec<backup::StoredBackupView>,
    },
    Init(InitView),
    Doctor(DoctorView),
    Contexts {
        contexts: Vec<ContextView>,
    },
    Queue(QueueView),
    Settings {
        settings_version: u64,
        settings: Vec<SettingView>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        lists: Vec<ListView>,
    },
    SettingsChange {
        settings_version: u64,
        dry_run: bool,
        changes: Vec<SettingDifference>,
    },
    SettingsDiff {
        settings_version: u64,
        from: Option<u64>,
        to: Option<u64>,
        changes: Vec<SettingDifference>,
    },
    SettingsHistory {
        versions: Vec<VersionView>,
    },
    Trail {
        records: Vec<TrailView>,
    },
    Error {
        error: ErrorView,
    },
}

/// What a run of the load generator came to.
#[derive(Debug, Serialize)]
pub(crate) struct BenchView {
    pub(crate) mode: &'static str,
    /// Jobs of one call; null where each call is one job of its own.
    pub(crate) batch: Option<u32>,
    /// Calls a second that were asked for; null where each client called as soon as it was answered.
    pub(crate) rate: Option<u32>,
    pub(crate) clients: u32,
    pub(crate) bytes: u32,
    pub(crate) done: u64,
    pub(crate) failed: u64,
    pub(crate) seconds: f64,
    /// Calls.
    pub(crate) per_second: f64,
    pub(crate) jobs: u64,
    pub(crate) jobs_per_second: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) max_ms: f64,
    pub(crate) fdatasync_per_second: f64,
    pub(crate) errors: BTreeMap<String, u64>,
}

views! {
    ChangeView(change: &Change, node: Option<u64>, done: bool, lost: Option<LossView>) {
        change: &'static str = change.kind.word(),
        node: Option<u64> = node,
        address: String,
        done: bool = done,
        dry_run: bool = !done,
        before: VotersView = VotersView::new(change.before),
        after: VotersView = VotersView::new(change.after),
        warnings: Vec<String>,
    } optional {
        /// Only for a forced removal or replacement.
        lost: LossView = lost,
    };

    ErrorView(failure: &Failure) {
        code: u8 = failure.exit as u8,
        what: String,
        why: Vec<String>,
        hints: Vec<String>,
        leader: Option<String>,
    };
}

impl From<Body> for Document {
    fn from(body: Body) -> Self {
        Self::stale(body, None)
    }
}

impl Document {
    pub(crate) fn stale(body: Body, stale: Option<StaleView>) -> Self {
        Self { version: VERSION, body, stale }
    }

    pub(crate) fn event(job: &JobInfo, event: &Event) -> Self {
        let progress = event.progress.as_ref().map(ProgressView::new);
        let job = JobView::from(job);
        Body::Event { job, log_index: event.log_index, progress }.into()
    }

    pub(crate) fn error(failure: &Failure) -> Self {
        Body::Error { error: ErrorView::new(failure) }.into()
    }
}

/// The document on one line.
pub(crate) fn line(document: &Document) -> String {
    // Plain structs of numbers and strings: nothing here can fail to be written.
    serde_json::to_string(document).unwrap_or_default()
}

/// The document, indented.
pub(crate) fn pretty(document: &Document) -> String {
    serde_json::to_string_pretty(document).unwrap_or_default()
}

/// The document as a tree.
pub(crate) fn value(document: &Document) -> Value {
    serde_json::to_value(document).unwrap_or_default()
}

/// What the things that a document is about are called by other commands: ids of jobs and members, keys of settings,
/// names of contexts, model versions, LoRAs, ControlNets, regions, API keys and tenants.
/// None where it is about none, as a measurement is.
pub(crate) fn names(document: &Document) -> Vec<String> {
    const LISTS: [&str; 14] = [
        "jobs",
        "members",
        "peers",
        "settings",
        "changes",
        "contexts",
        "snapshots",
        "backups",
        "versions",
        "loras",
        "controlnets",
        "regions",
        "keys",
        "rows",
    ];
    match &document.body {
        Body::Deleted { deleted, .. } => return deleted.clone(),
        Body::Workers { workers } => return workers.iter().map(|it| it.node.to_string()).collect(),
        Body::Pools { pools } => return pools.iter().map(|it| it.name.clone()).collect(),
        // As for a new API key: the secret cannot be shown later.
        Body::WorkerToken { token, .. } => return vec![token.clone()],
        _ => {}
    }
    let document = value(document);
    let list = LISTS.iter().find_map(|list| document[*list].as_array());
    list.map_or_else(|| vec![&document], |list| list.iter().collect())
        .into_iter()
        .chain(document["lists"].as_array().into_iter().flatten())
        .filter_map(name)
        .collect()
}

fn name(thing: &Value) -> Option<String> {
    match ["job", "node", "key", "name", "leader", "tenant"].iter().find_map(|id| thing.get(*id))? {
        Value::String(name) => (!name.is_empty()).then(|| name.clone()),
        Value::Number(name) => Some(name.to_string()),
        // A document of one job has it in a field of that name.
        thing => name(thing),
    }
}
