//! The cluster's settings, each defined by one row of a table.
//!
//! They are replicated state, so a change takes effect at the same entry on every node. Defaults
//! are not stored. Anything that differs between nodes belongs in the node's configuration instead.

mod archive;
mod fleet;
mod health;
mod labels;
mod levels;
mod lists;
mod rollout;
mod stars;
mod uploads;
mod webhooks;

pub use archive::KEEP_PREFIX;
pub(crate) use fleet::limited_key;
pub use levels::level_of;
pub(crate) use lists::check_lists;
pub use lists::{
    COMFY_POOL, LIST_FIELDS, ListSetting, POOL_TENANTS_PREFIX, list_field, list_fields, list_item,
};
pub use webhooks::{WEBHOOKS_ALLOW, WEBHOOKS_PUBLIC_URL};

use crate::limits;
use crate::trail::Author;
use imbl::{OrdMap, Vector};
use std::fmt;
use std::sync::Arc;

/// The value of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SettingValue {
    /// A number in the field's unit.
    Number(u64),
    /// On or off.
    Flag(bool),
}

/// A change of one setting.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SettingChange {
    /// A key of the table, with any placeholder filled in, as in `queue.weight.<tenant>`.
    pub key: String,
    /// The new value; `None` restores the default.
    pub value: Option<SettingValue>,
}

/// The definition of a setting: a row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Field {
    /// Its name.
    pub key: &'static str,
    /// Its default value.
    pub default: SettingValue,
    /// The minimum; 0 for a flag.
    pub least: u64,
    /// The maximum; 1 for a flag.
    pub most: u64,
    /// The unit; empty for a flag.
    pub unit: &'static str,
    /// What it does and why one would change it.
    pub about: &'static str,
}

/// A setting with its current value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// Its full name.
    pub key: Arc<str>,
    /// Its value.
    pub value: SettingValue,
    /// Its definition.
    pub field: &'static Field,
    /// The version that set it; 0 if it has its default.
    pub version: u64,
}

/// One version of the settings.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SettingsRecord {
    /// Its number.
    pub version: u64,
    /// The previous values of the changed settings; `None` is the default.
    pub before: Vec<SettingChange>,
    /// Their new values.
    pub after: Vec<SettingChange>,
    /// Who made the change.
    pub author: Author,
}

/// The key prefix of the tenants' weights.
pub const WEIGHT_PREFIX: &str = "queue.weight.";

const DAY_S: u64 = 24 * 60 * 60;

const fn number(
    key: &'static str,
    default: u64,
    range: (u64, u64),
    unit: &'static str,
    about: &'static str,
) -> Field {
    let default = SettingValue::Number(default);
    Field { key, default, least: range.0, most: range.1, unit, about }
}

const JOBS_MAX: Field = number(
    "queue.jobs_max",
    100_000,
    (1, limits::QUEUE_JOBS_MAX as u64),
    "jobs",
    "maximum number of queued jobs; more are rejected with Retry-After",
);
const TENANT_JOBS_MAX: Field = number(
    "queue.tenant_jobs_max",
    0,
    (0, limits::QUEUE_JOBS_MAX as u64),
    "jobs",
    "maximum number of unfinished jobs per tenant; 0: no quota",
);
const PAUSED: Field = Field {
    key: "queue.paused",
    default: SettingValue::Flag(false),
    least: 0,
    most: 1,
    unit: "",
    about: "start no jobs; new jobs are still accepted, and running jobs continue",
};
const AGEING_JOBS: Field = number(
    "queue.ageing_jobs",
    1_000,
    (0, 1_000_000),
    "leases",
    "job starts after which the next job of a priority moves up one level; 0: no aging",
);
const BACKOFF_MS_BASE: Field = number(
    "jobs.backoff_ms_base",
    1_000,
    (0, 3_600_000),
    "ms",
    "retry backoff after the first failed attempt, doubled after each further one; 0: none",
);
const BACKOFF_MS_MAX: Field = number(
    "jobs.backoff_ms_max",
    60_000,
    (1, DAY_S * 1_000),
    "ms",
    "maximum retry backoff, before 20% of random jitter",
);
const DEADLINE_S: Field = number(
    "jobs.deadline_s",
    0,
    (0, 365 * DAY_S),
    "s",
    "default deadline: time from acceptance after which an unfinished job fails; 0: none",
);
const MAX_RUNTIME_S: Field =
    number("jobs.max_runtime_s", 0, (0, DAY_S), "s", "default time limit of one attempt; 0: none");
const ATTEMPTS_MAX: Field = number(
    "jobs.attempts_max",
    3,
    (1, limits::ATTEMPTS_MAX as u64),
    "attempts",
    "failed attempts after which a job fails",
);
const RETENTION_JOBS: Field = number(
    "retention.jobs",
    20_000,
    (0, limits::JOBS_KEPT_MAX as u64),
    "jobs",
    "finished jobs to retain, within 1 GiB; cancelled jobs go first, then the largest tenant's",
);
const RETENTION_AGE_S: Field = number(
    "retention.age_s",
    7 * DAY_S,
    (60, 3_650 * DAY_S),
    "s",
    "how long a finished job is retained",
);
static TORCH_NOISE: Field = Field {
    key: "jobs.torch_noise",
    default: SettingValue::Flag(false),
    least: 0,
    most: 1,
    unit: "",
    about: "make torch the default noise, so that a seed gives the image of ComfyUI and diffusers",
};
static HIDE_PROMPTS: Field = Field {
    key: "images.hide_prompts",
    default: SettingValue::Flag(false),
    least: 0,
    most: 1,
    unit: "",
    about: "keep prompts, parameters and workflows out of delivered images and signed event streams",
};
const ALLOW_MIXED: Field = Field {
    key: "models.allow_mixed",
    default: SettingValue::Flag(false),
    least: 0,
    most: 1,
    unit: "",
    about: "let each node serve the model of its own configuration; equal requests may then give different images",
};
const TRANSFER_MB_PER_S: Field = number(
    "models.transfer_mb_per_s",
    100,
    (0, 100_000),
    "MB/s",
    "maximum rate at which each node fetches model files; 0: no limit",
);
const SLOWDOWN_PERCENT_MAX: Field = number(
    "models.slowdown_percent_max",
    50,
    (0, 100_000),
    "%",
    "roll back if the candidate's probes take this much longer than the stable version's; 0: never",
);
const WEIGHT: Field = number(
    "queue.weight.<tenant>",
    1,
    (1, 100),
    "shares",
    "the tenant's share of the slots, relative to other tenants at the same priority",
);

/// The table up to feature level 13, without per-tenant settings. [`fields`] has all levels.
pub const FIELDS: [Field; 25] = [
    JOBS_MAX,
    TENANT_JOBS_MAX,
    PAUSED,
    AGEING_JOBS,
    BACKOFF_MS_BASE,
    BACKOFF_MS_MAX,
    DEADLINE_S,
    MAX_RUNTIME_S,
    ATTEMPTS_MAX,
    RETENTION_JOBS,
    RETENTION_AGE_S,
    ALLOW_MIXED,
    TRANSFER_MB_PER_S,
    SLOWDOWN_PERCENT_MAX,
    health::CHECK_INTERVAL_MS,
    health::FAILED_CHECKS,
    health::RESPONSE_MS_MAX,
    health::RESPONSE_WINDOW_S,
    health::BREAKER_FAILURES,
    health::BREAKER_SUCCESSES,
    health::BREAKER_OPEN_S,
    health::SLOW_FACTOR,
    health::FAILBACK_S,
    health::VOTE_MOVE_S,
    archive::BACKLOG_MAX,
];

/// Iterates over the settings with a fixed key, except lists.
pub fn fields() -> impl Iterator<Item = &'static Field> {
    levels::fields_of(levels::PLAIN)
}

/// Returns the definition of a key. A per-tenant or per-API-key setting has one for all names.
pub fn field(key: &str) -> Option<&'static Field> {
    if let Some((list, _)) = list_item(key) {
        return list_field(list);
    }

    for field in levels::fields_of(levels::NAMED) {
        let (prefix, _) = field.key.split_once('<').expect("it has a placeholder");
        if let Some(name) = key.strip_prefix(prefix) {
            return (1..=limits::NAME_BYTES_MAX).contains(&name.len()).then_some(field);
        }
    }

    fields().find(|field| field.key == key)
}

/// Validates a change against the table.
///
/// # Errors
/// The text names the key, the expected value and the actual one.
pub fn check(change: &SettingChange) -> Result<(), String> {
    // The key is untrusted input and may be huge.
    let key = &change.key[..change.key.floor_char_boundary(limits::NAME_BYTES_MAX)];
    if list_field(&change.key).is_some() {
        return Err(format!("{key}: expected a list of names, got a number or a flag"));
    }

    let field = field(&change.key)
        .ok_or_else(|| format!("{key}: expected a setting, got an unknown one; list them first"))?;
    match (field.default, change.value) {
        (_, None) | (SettingValue::Flag(_), Some(SettingValue::Flag(_))) => Ok(()),
        (SettingValue::Number(_), Some(SettingValue::Number(number))) => {
            let (least, most, unit) = (field.least, field.most, field.unit);
            if (least..=most).contains(&number) {
                Ok(())
            } else {
                Err(format!("{key}: expected {least} to {most} {unit}, got {number}"))
            }
        }
        (SettingValue::Number(_), Some(SettingValue::Flag(flag))) => {
            Err(format!("{key}: expected a number, got {flag}"))
        }
        (SettingValue::Flag(_), Some(SettingValue::Number(number))) => {
            Err(format!("{key}: expected true or false, got {number}"))
        }
    }
}

/// The settings and their history. A clone costs O(1).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    version: u64,
    // The non-default values, each with the version that set it.
    values: OrdMap<Arc<str>, (SettingValue, u64)>,
    history: Vector<Arc<SettingsRecord>>,
}

/// Queries.
impl Settings {
    /// Returns the number of changes so far.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns a setting's value; `None` for an unknown key.
    pub fn get(&self, key: &str) -> Option<SettingValue> {
        let field = field(key)?;
        Some(self.values.get(key).map_or(field.default, |(value, _)| *value))
    }

    /// Iterates in key order over all settings, including those set for a tenant or API key.
    /// [`Settings::lists`] has the lists.
    pub fn iter(&self) -> impl Iterator<Item = Setting> {
        let mut all: OrdMap<Arc<str>, &'static Field> =
            fields().map(|field| (Arc::from(field.key), field)).collect();
        for key in self.values.keys().filter(|key| list_item(key).is_none()) {
            all.insert(Arc::clone(key), field(key).expect("what is stored was checked"));
        }

        all.into_iter().map(|(key, field)| {
            let (value, version) = self.values.get(&key).copied().unwrap_or((field.default, 0));
            Setting { key, value, field, version }
        })
    }

    /// Iterates over the retained versions, oldest first.
    pub fn history(&self) -> impl DoubleEndedIterator<Item = &SettingsRecord> {
        self.history.iter().map(Arc::as_ref)
    }

    /// Returns the maximum number of queued jobs.
    pub fn queue_jobs_max(&self) -> usize {
        self.size(&JOBS_MAX)
    }

    /// Returns the maximum number of unfinished jobs per tenant; 0: no limit.
    pub fn queue_tenant_jobs_max(&self) -> usize {
        self.size(&TENANT_JOBS_MAX)
    }

    /// Returns whether job assignment is paused.
    pub fn queue_paused(&self) -> bool {
        self.flag(&PAUSED)
    }

    /// Returns the number of leases after which a job moves up one priority; 0: never.
    pub fn queue_ageing_jobs(&self) -> u64 {
        self.number(&AGEING_JOBS)
    }

    /// Returns a tenant's fair-share weight.
    pub fn queue_weight(&self, tenant: &str) -> u64 {
        // Most clusters set no weight, so avoid allocating the key.
        if self.values.is_empty() {
            return 1;
        }
        match self.values.get(format!("{WEIGHT_PREFIX}{tenant}").as_str()) {
            Some((SettingValue::Number(weight), _)) => *weight,
            _ => 1,
        }
    }

    /// Returns the backoff after the first failed attempt; 0: none.
    pub fn jobs_backoff_ms_base(&self) -> u64 {
        self.number(&BACKOFF_MS_BASE)
    }

    /// Returns the maximum backoff, before jitter.
    pub fn jobs_backoff_ms_max(&self) -> u64 {
        self.number(&BACKOFF_MS_MAX)
    }

    /// Whether torch is the default noise.
    pub fn jobs_torch_noise(&self) -> bool {
        self.flag(&TORCH_NOISE)
    }

    /// Whether delivered images and signed event streams omit the prompt.
    pub fn hides_prompts(&self) -> bool {
        self.flag(&HIDE_PROMPTS)
    }

    /// Returns the default deadline of a job; 0: none.
    pub fn jobs_deadline_s(&self) -> u64 {
        self.number(&DEADLINE_S)
    }

    /// Returns the default time limit of an attempt; 0: none.
    pub fn jobs_max_runtime_s(&self) -> u32 {
        u32::try_from(self.number(&MAX_RUNTIME_S)).expect("a day in seconds fits")
    }

    /// Returns the number of failed attempts after which a job fails.
    pub fn jobs_attempts_max(&self) -> u32 {
        u32::try_from(self.number(&ATTEMPTS_MAX)).expect("attempts are few")
    }

    /// Returns how many finished jobs are retained.
    pub fn retention_jobs(&self) -> usize {
        self.size(&RETENTION_JOBS)
    }

    /// Returns how long a finished job is retained.
    pub fn retention_age_s(&self) -> u64 {
        self.number(&RETENTION_AGE_S)
    }

    /// Whether nodes may serve different model versions.
    pub fn models_allow_mixed(&self) -> bool {
        self.flag(&ALLOW_MIXED)
    }

    /// Returns the rate at which a node fetches model files; 0: no limit.
    pub fn models_transfer_mb_per_s(&self) -> u64 {
        self.number(&TRANSFER_MB_PER_S)
    }

    /// Returns how much slower a candidate may be; 0: no limit.
    pub fn models_slowdown_percent_max(&self) -> u64 {
        self.number(&SLOWDOWN_PERCENT_MAX)
    }

    fn flag(&self, field: &Field) -> bool {
        self.values.get(field.key).map_or(field.default, |(value, _)| *value)
            == SettingValue::Flag(true)
    }

    fn number(&self, field: &Field) -> u64 {
        let stored = self.values.get(field.key).map_or(field.default, |(value, _)| *value);
        match stored {
            SettingValue::Number(number) => number,
            SettingValue::Flag(_) => unreachable!("a number was checked to be one"),
        }
    }

    fn size(&self, field: &Field) -> usize {
        usize::try_from(self.number(field)).expect("a setting is within its limit")
    }
}

/// Mutations for `apply`, and snapshot support.
impl Settings {
    /// Creates the next version from validated changes.
    ///
    /// # Errors
    /// If the result exceeds a limit on weights, archived tenants, limits or lists, or has a
    /// producer without labels.
    pub(crate) fn change(
        &mut self,
        changes: &[SettingChange],
        author: &Author,
    ) -> Result<(), String> {
        let version = self.version + 1;
        let mut values = self.values.clone();
        let mut before = Vec::new();
        for change in changes {
            assert!(check(change).is_ok(), "a change is checked before it is made");
            let old = values.get(change.key.as_str()).map(|(value, _)| *value);
            before.push(SettingChange { key: change.key.clone(), value: old });

            let default = field(&change.key).expect("it was checked").default;
            match change.value.filter(|value| *value != default) {
                Some(value) => {
                    values.insert(change.key.as_str().into(), (value, version));
                }
                None => {
                    values.remove(change.key.as_str());
                }
            }
        }

        let weights = values.keys().filter(|key| key.starts_with(WEIGHT_PREFIX)).count();
        if weights > limits::WEIGHTS_MAX {
            let most = limits::WEIGHTS_MAX;
            return Err(format!("changes: expected weights of at most {most} tenants in all"));
        }
        if values.keys().filter(|key| key.starts_with(KEEP_PREFIX)).count() > limits::TENANTS_MAX {
            let most = limits::TENANTS_MAX;
            return Err(format!("changes: expected at most {most} tenants whose jobs are kept"));
        }
        if values.keys().filter(|key| key.starts_with(fleet::LIMITS_PREFIX)).count()
            > fleet::LIMITS_MAX
        {
            let most = fleet::LIMITS_MAX;
            return Err(format!(
                "changes: expected at most {most} limits; unset those of revoked keys"
            ));
        }
        check_lists(values.keys())?;

        let has_producer = values.keys().any(|key| key.starts_with(labels::PRODUCER));
        if has_producer && !values.contains_key(labels::GENERATED.key) {
            let remedy = "also set labels.generated=true, or labels.producer=default";
            return Err(format!("a producer needs labels; {remedy}"));
        }

        let (after, author) = (changes.to_vec(), author.clone());
        self.history.push_back(Arc::new(SettingsRecord { version, before, after, author }));
        if self.history.len() > limits::SETTINGS_HISTORY_MAX {
            self.history.pop_front();
        }

        (self.version, self.values) = (version, values);
        Ok(())
    }

    /// Rebuilds the settings from a snapshot. The audit validates them.
    pub(crate) fn restore(
        version: u64,
        values: Vec<(Arc<str>, SettingValue, u64)>,
        history: Vec<SettingsRecord>,
    ) -> Settings {
        let values = values.into_iter().map(|(key, value, set)| (key, (value, set))).collect();
        Settings { version, values, history: history.into_iter().map(Arc::new).collect() }
    }

    /// Iterates in key order over the non-default values, with the version that set each.
    pub(crate) fn stored(&self) -> impl Iterator<Item = (&Arc<str>, SettingValue, u64)> {
        self.values.iter().map(|(key, (value, version))| (key, *value, *version))
    }
}

impl fmt::Display for SettingValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SettingValue::Number(number) => number.fmt(f),
            SettingValue::Flag(flag) => flag.fmt(f),
        }
    }
}
