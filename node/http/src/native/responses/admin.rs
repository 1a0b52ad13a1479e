//! Settings, the audit log, diagnostics and API keys.

use super::{Moment, wire};
use crate::error::details;
use atelier_json::{list, non_empty, responses};
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

string_enum! { FindingLevel from wire::FindingLevel { Ok, Warn, Fail, Unspecified as "unknown" } }

#[derive(Serialize, ToSchema)]
struct Role(String);

#[derive(Serialize, ToSchema)]
struct AnonymousAccess(String);

#[derive(Serialize, ToSchema)]
struct Details(Value);

#[derive(Serialize, ToSchema)]
#[serde(untagged)]
enum SettingValue {
    Number(u64),
    Flag(bool),
    Default,
}

impl From<Option<wire::SettingValue>> for SettingValue {
    fn from(value: Option<wire::SettingValue>) -> SettingValue {
        match value.and_then(|value| value.value) {
            Some(wire::setting_value::Value::Number(number)) => SettingValue::Number(number),
            Some(wire::setting_value::Value::Flag(flag)) => SettingValue::Flag(flag),
            None => SettingValue::Default,
        }
    }
}

responses! {
    Config(reply: &wire::SettingsReply) {
        version: u64,
        settings: Vec<Setting> = list(&reply.settings, Setting::new),
        /// The settings that are lists; a pool's only if it has items
        lists: Vec<ListSetting> = list(&reply.lists, ListSetting::new),
    };

    ListSetting(setting: &wire::ListSetting) {
        key: String,
        /// Ascending; empty: the default
        items: Vec<String>,
        about: String,
        /// The version that last added an item; 0: it is empty
        version: u64,
    };

    Setting(setting: &wire::Setting) {
        key: String,
        value: SettingValue,
        default: SettingValue,
        least: u64,
        most: u64,
        unit: String,
        about: String,
        /// The version that last set it; 0: never set
        version: u64,
    };

    ConfigHistory(history: &[wire::SettingsVersion]) {
        /// Newest first
        versions: Vec<ConfigVersion> =
            list(history, |it| ConfigVersion::new(&it.author.clone().unwrap_or_default(), it)),
    };

    ConfigVersion(author: &wire::Author, entry: &wire::SettingsVersion) {
        version: u64 = entry.version,
        at_ms: Moment,
        who: String,
        why: String,
        changes: Vec<SettingChange> =
            list(&entry.after, |it| SettingChange::new(it, &entry.before)),
    };

    SettingChange(change: &wire::SettingChange, previous: &[wire::SettingChange]) {
        key: String,
        before: SettingValue =
            previous.iter().rfind(|it| it.key == change.key).and_then(|it| it.value).into(),
        after: SettingValue = change.value.into(),
    };

    AuditLog(records: &[wire::TrailRecord]) {
        records: Vec<AuditRecord> =
            list(records, |it| AuditRecord::new(&it.author.clone().unwrap_or_default(), it)),
    };

    AuditRecord(author: &wire::Author, record: &wire::TrailRecord) {
        log_index: u64 = record.log_index,
        act: String = record.act.clone(),
        at_ms: Moment,
        who: String,
        why: String,
    };

    Findings(local: &wire::ExamineReply, all: &[wire::ExamineReply]) {
        /// The node that responded
        node: u64,
        wall_ms: Moment,
        findings: Vec<Finding> = (all.iter())
            .flat_map(|reply| list(&reply.findings, |it| Finding::new(it, reply.node)))
            .collect(),
        peers: Vec<ExaminedNode> = list(all, ExaminedNode::new),
    };

    Finding(finding: &wire::Finding, node: u64) {
        /// The node that it is about; the responding node if it is about the whole cluster
        node: u64 = node,
        cluster_wide: bool,
        check: String,
        level: FindingLevel = finding.level().into(),
        found: String,
        fix: String,
        check_details: Details = Details(details(&finding.check_details)),
        found_details: Details = Details(details(&finding.found_details)),
        fix_details: Details = Details(details(&finding.fix_details)),
    };

    ExaminedNode(reply: &wire::ExamineReply) {
        node: u64,
        /// null: the node did not respond, or is too old to report it
        version: Option<String> = non_empty(&reply.version),
        /// Number of model files, if all are unchanged since loading; otherwise 0
        model_files: u32,
    };

    Caller(caller: &wire::WhoAmIReply) {
        key: Option<Key> = caller.key.as_ref().map(Key::new),
        /// Empty: the caller may do nothing
        role: String,
        /// The caller's only or default tenant; empty: none
        tenant: String,
        anonymous: AnonymousAccess = AnonymousAccess(caller.anonymous.clone()),
        /// Whether this node encrypts its connections
        tls: bool,
        /// Whether this node listens beyond loopback
        exposed: bool,
    };

    Keys(keys: &[wire::Key], anonymous: &str) {
        keys: Vec<Key> = list(keys, Key::new),
        anonymous: AnonymousAccess = AnonymousAccess(anonymous.to_owned()),
    };

    Key(key: &wire::Key) {
        /// The key's public part: 16 hexadecimal digits
        id: String,
        name: String,
        role: Role = Role(key.role.clone()),
        /// Empty: none
        tenant: String,
        created_ms: u64,
        /// 0: never
        expires_ms: u64,
    } optional {
        /// The only pool that a worker key may serve
        pool: String = non_empty(&key.pool),
    };

    /// A Key with its secret
    NewKey(key: &wire::Key, secret: String, token: Option<String>) {
        /// The API key. It is not stored and cannot be shown again
        key: String = secret,
        id: String,
        name: String,
        role: Role = Role(key.role.clone()),
        tenant: String,
        created_ms: u64,
        expires_ms: u64,
    } optional {
        /// For the role worker: the token that starts a worker. It contains the key
        token: String = token,
        /// The only pool that a worker key may serve
        pool: String = non_empty(&key.pool),
    };
}
