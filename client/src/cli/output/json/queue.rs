//! JSON output for the queue, the settings and the audit log.

use atelier_client::{
    Author, JobId, ListSetting, Phase, PoolInfo, PriorityStats, QueueStats, ServedQueue, Setting,
    SettingChange, SettingValue, SettingsVersion, TenantStats, TrailRecord,
};
use atelier_json::{list, non_empty, views};
use serde::Serialize;

use super::pool::PoolView;
use crate::cli::output::text::rfc3339;

views! {
    QueueView(stats: &QueueStats, served: &[ServedQueue], pools: &[PoolInfo]) {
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
        priorities: Vec<PriorityView> = list(&stats.priorities, PriorityView::new),
        tenants: Vec<TenantView> = list(&stats.tenants, TenantView::new),
        #[serde(skip_serializing_if = "Vec::is_empty")]
        served: Vec<ServedView> = list(served, ServedView::new),
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pools: Vec<PoolView> = list(pools, PoolView::new),
    };

    ServedView(queue: &ServedQueue) {
        model: String,
        queued: u64,
        delayed: u64,
        leased: u64,
        oldest: Option<String> = queue.oldest_ms.map(rfc3339),
        jobs_max: u64,
        slots: u32,
        nodes: Vec<u64>,
    };

    PriorityView(stats: &PriorityStats) {
        priority: u32,
        queued: u64,
        oldest: Option<String> = stats.oldest_ms.map(rfc3339),
    };

    TenantView(stats: &TenantStats) {
        tenant: String,
        queued: u64,
        leased: u64,
        weight: u64,
    };

    ListView(setting: &ListSetting) {
        key: String,
        items: Vec<String>,
        about: String,
        version: Option<u64>,
    };

    SettingView(setting: &Setting) {
        key: String,
        value: ValueView,
        default: ValueView,
        least: u64,
        most: u64,
        unit: Option<String> = non_empty(&setting.unit),
        about: String,
        version: Option<u64>,
    };

    VersionView(version: &SettingsVersion) {
        version: u64,
        before: Vec<ChangeView> = list(&version.before, ChangeView::new),
        after: Vec<ChangeView> = list(&version.after, ChangeView::new),
        author: AuthorView = AuthorView::new(&version.author),
    };

    /// A null is the default.
    ChangeView(change: &SettingChange) {
        key: String,
        value: Option<ValueView> = change.value.map(ValueView::from),
    };

    AuthorView(author: &Author) {
        pub(crate) who: Option<String> = non_empty(&author.who),
        pub(crate) why: Option<String> = non_empty(&author.why),
        at: Option<String> = (author.at_ms > 0).then(|| rfc3339(author.at_ms)),
    };

    TrailView(record: &TrailRecord) {
        log_index: u64,
        act: String,
        author: AuthorView = AuthorView::new(&record.author),
    };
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
                format!(
                    "{job}: it is kept and not in object storage yet; wait, or `job keep --undo {job}`"
                )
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

/// A setting that changes, or differs.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct SettingDifference {
    key: String,
    before: ValueView,
    after: ValueView,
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
