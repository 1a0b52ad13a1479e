//! JSON output for the queue, the settings and the audit log.

use atelier_client::{
    Author, JobId, ListSetting, Phase, PoolInfo, QueueStats, ServedQueue, Setting, SettingChange,
    SettingValue, SettingsVersion, TrailRecord,
};
use serde::Serialize;

use super::pool::PoolView;
use crate::cli::output::text::{filled, rfc3339};

#[derive(Debug, Serialize)]
pub(crate) struct QueueView {
    queued: u64,
    delayed: u64,
    leased: u64,
    succeeded: u64,
    failed: u64,
    cancelled: u64,
    forgotten: u64,
    paused: bool,
    jobs_max: u64,
    tenant_jobs_max: Option<u64>,
    priorities: Vec<PriorityView>,
    tenants: Vec<TenantView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    served: Vec<ServedView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pools: Vec<PoolView>,
}

#[derive(Debug, Serialize)]
struct ServedView {
    model: String,
    queued: u64,
    delayed: u64,
    leased: u64,
    oldest: Option<String>,
    jobs_max: u64,
    slots: u32,
    nodes: Vec<u64>,
}

impl QueueView {
    pub(crate) fn new(stats: &QueueStats, served: &[ServedQueue], pools: &[PoolInfo]) -> Self {
        let view = |queue: &ServedQueue| ServedView {
            model: queue.model.clone(),
            queued: queue.queued,
            delayed: queue.delayed,
            leased: queue.leased,
            oldest: queue.oldest_ms.map(rfc3339),
            jobs_max: queue.jobs_max,
            slots: queue.slots,
            nodes: queue.nodes.clone(),
        };
        let pools = pools.iter().map(PoolView::from).collect();
        Self { served: served.iter().map(view).collect(), pools, ..Self::from(stats) }
    }
}

#[derive(Debug, Serialize)]
struct PriorityView {
    priority: u32,
    queued: u64,
    oldest: Option<String>,
}

#[derive(Debug, Serialize)]
struct TenantView {
    tenant: String,
    queued: u64,
    leased: u64,
    weight: u64,
}

/// A job that a purge leaves.
#[derive(Debug, Serialize)]
pub(crate) struct NotPurgedView {
    pub(crate) job: String,
    /// Null where nobody knows the job.
    pub(crate) phase: Option<&'static str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    webhook_pending: bool,
}

impl NotPurgedView {
    pub(crate) fn unknown(job: JobId) -> Self {
        Self { job: job.to_string(), phase: None, webhook_pending: false }
    }

    pub(crate) fn in_phase(job: JobId, phase: Phase) -> Self {
        Self { job: job.to_string(), phase: Some(phase.word()), webhook_pending: false }
    }

    pub(crate) fn awaiting_delivery(job: JobId, phase: Phase) -> Self {
        Self { webhook_pending: true, ..Self::in_phase(job, phase) }
    }

    pub(crate) fn is_unfinished(&self) -> bool {
        !self.webhook_pending && self.phase.is_some_and(|phase| phase != Phase::Succeeded.word())
    }

    /// The reason in words.
    pub(crate) fn told(&self) -> String {
        match self.phase {
            None => format!("{}: there is no such job", self.job),
            Some(_) if self.webhook_pending => {
                let job = &self.job;
                format!("{job}: its webhook is not delivered yet; wait, or `job delete {job}`")
            }
            Some(_) if !self.is_unfinished() => {
                let job = &self.job;
                format!("{job}: it is kept and not archived yet; wait, or `job keep --undo {job}`")
            }
            Some(phase) => {
                format!("{}: it is {phase}, and only finished jobs can be deleted", self.job)
            }
        }
    }
}

/// A value as JSON has it: a number, true or false, or a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
enum ValueView {
    Number(u64),
    Flag(bool),
    List(Vec<String>),
}

#[derive(Debug, Serialize)]
pub(crate) struct ListView {
    key: String,
    items: Vec<String>,
    about: String,
    version: Option<u64>,
}

#[derive(Debug, Serialize)]
pub(crate) struct SettingView {
    key: String,
    value: ValueView,
    default: ValueView,
    least: u64,
    most: u64,
    unit: Option<String>,
    about: String,
    version: Option<u64>,
}

/// A setting that changes, or differs.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct SettingDifference {
    key: String,
    before: ValueView,
    after: ValueView,
}

#[derive(Debug, Serialize)]
pub(crate) struct VersionView {
    version: u64,
    before: Vec<ChangeView>,
    after: Vec<ChangeView>,
    author: AuthorView,
}

/// A null is the default.
#[derive(Debug, Serialize)]
struct ChangeView {
    key: String,
    value: Option<ValueView>,
}

#[derive(Debug, Serialize)]
pub(crate) struct AuthorView {
    pub(crate) who: Option<String>,
    pub(crate) why: Option<String>,
    at: Option<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct TrailView {
    log_index: u64,
    act: String,
    author: AuthorView,
}

impl From<&QueueStats> for QueueView {
    fn from(stats: &QueueStats) -> Self {
        let priorities = stats.priorities.iter().map(|of| PriorityView {
            priority: of.priority,
            queued: of.queued,
            oldest: of.oldest_ms.map(rfc3339),
        });
        let tenants = stats.tenants.iter().map(|of| TenantView {
            tenant: of.tenant.clone(),
            queued: of.queued,
            leased: of.leased,
            weight: of.weight,
        });
        Self {
            served: Vec::new(),
            pools: Vec::new(),
            queued: stats.queued,
            delayed: stats.delayed,
            leased: stats.leased,
            succeeded: stats.succeeded,
            failed: stats.failed,
            cancelled: stats.cancelled,
            forgotten: stats.forgotten,
            paused: stats.paused,
            jobs_max: stats.jobs_max,
            tenant_jobs_max: stats.tenant_jobs_max,
            priorities: priorities.collect(),
            tenants: tenants.collect(),
        }
    }
}

impl From<SettingValue> for ValueView {
    fn from(value: SettingValue) -> Self {
        match value {
            SettingValue::Number(number) => Self::Number(number),
            SettingValue::Flag(flag) => Self::Flag(flag),
        }
    }
}

impl ValueView {
    fn word(&self) -> String {
        match self {
            Self::Number(number) => number.to_string(),
            Self::Flag(flag) => flag.to_string(),
            Self::List(items) if items.is_empty() => "-".to_owned(),
            Self::List(items) => items.join(","),
        }
    }
}

impl From<&Setting> for SettingView {
    fn from(setting: &Setting) -> Self {
        Self {
            key: setting.key.clone(),
            value: setting.value.into(),
            default: setting.default.into(),
            least: setting.least,
            most: setting.most,
            unit: filled(&setting.unit),
            about: setting.about.clone(),
            version: setting.version,
        }
    }
}

impl From<&ListSetting> for ListView {
    fn from(list: &ListSetting) -> Self {
        let ListSetting { key, items, about, version, .. } = list.clone();
        Self { key, items, about, version }
    }
}

impl SettingDifference {
    pub(crate) fn of_list(key: &str, before: Vec<String>, after: Vec<String>) -> Self {
        Self { key: key.to_owned(), before: ValueView::List(before), after: ValueView::List(after) }
    }

    pub(crate) fn new(key: &str, before: SettingValue, after: SettingValue) -> Self {
        Self { key: key.to_owned(), before: before.into(), after: after.into() }
    }

    /// The cells of a table: key, before, after.
    pub(crate) fn cells(&self) -> Vec<String> {
        vec![self.key.clone(), self.before.word(), self.after.word()]
    }
}

impl From<&SettingsVersion> for VersionView {
    fn from(version: &SettingsVersion) -> Self {
        let change = |change: &SettingChange| ChangeView {
            key: change.key.clone(),
            value: change.value.map(ValueView::from),
        };
        Self {
            version: version.version,
            before: version.before.iter().map(change).collect(),
            after: version.after.iter().map(change).collect(),
            author: (&version.author).into(),
        }
    }
}

impl From<&Author> for AuthorView {
    fn from(author: &Author) -> Self {
        let at = (author.at_ms > 0).then(|| rfc3339(author.at_ms));
        Self { who: filled(&author.who), why: filled(&author.why), at }
    }
}

impl From<&TrailRecord> for TrailView {
    fn from(record: &TrailRecord) -> Self {
        let (log_index, act) = (record.log_index, record.act.clone());
        Self { log_index, act, author: (&record.author).into() }
    }
}
