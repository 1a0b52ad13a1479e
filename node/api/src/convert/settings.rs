//! Converts settings, their history and the audit log.

use super::webhooks::normalize_url;
use super::{Invalid, check_name};
use atelier_proto::client::v1 as wire;
use atelier_proto::metadata::EPHEMERAL_LABEL;
use atelier_state::limits::SETTINGS_CHANGES_MAX;
use atelier_state::settings::{
    ListSetting, WEBHOOKS_ALLOW, WEBHOOKS_PUBLIC_URL, check, level_of, list_field,
};
use atelier_state::{
    Author, Setting, SettingChange, SettingValue, SettingsRecord, State, TrailRecord,
};
use std::collections::BTreeMap;

/// What a request asks of the settings.
pub(crate) struct WantedSettings {
    /// Of numbers and flags.
    pub(crate) changes: Vec<SettingChange>,
    /// The new items of each list.
    pub(crate) lists: BTreeMap<String, Vec<String>>,
}

impl WantedSettings {
    /// Reads a request. A list that is reset like any other setting becomes empty.
    ///
    /// # Errors
    /// [`Invalid`] with the faults.
    pub(crate) fn read(
        changes: Vec<wire::SettingChange>,
        lists: Vec<wire::ListSetting>,
    ) -> Result<WantedSettings, Invalid> {
        let is_reset =
            |it: &wire::SettingChange| it.value.is_none() && list_field(&it.key).is_some();
        let (resets, changes): (Vec<_>, Vec<_>) = changes.into_iter().partition(is_reset);
        let resets = resets.into_iter().map(|change| (change.key, Vec::new()));
        let (mut wanted, mut faults) = (BTreeMap::new(), Vec::new());
        for (key, mut items) in lists.into_iter().map(|list| (list.key, list.items)).chain(resets) {
            if [WEBHOOKS_ALLOW, WEBHOOKS_PUBLIC_URL].contains(&key.as_str()) {
                let urls = items.iter().map(|url| normalize_url(&key, url));
                items = urls.collect::<Result<_, _>>().map_err(|fault| Invalid::of(vec![fault]))?;
            }
            let name = list_field(&key).map_or("an item of a list", |field| field.key);
            items.iter().for_each(|item| check_name(name, item, &mut faults));
            if wanted.contains_key(&key) {
                faults.push(format!("{key}: expected one change of a setting, got two"));
            }
            wanted.insert(key, items);
        }
        if !faults.is_empty() {
            return Err(Invalid::of(faults));
        }
        let has_only_lists = changes.is_empty() && !wanted.is_empty();
        let changes = if has_only_lists { Vec::new() } else { setting_changes(changes)? };
        Ok(WantedSettings { changes, lists: wanted })
    }

    /// Returns the changes from a state; none if only lists are wanted, and it has them.
    ///
    /// # Errors
    /// [`Invalid`] for a key that is no list, a bad item, or too many changes.
    pub(crate) fn changes_from(&self, state: &State) -> Result<Vec<SettingChange>, Invalid> {
        let mut changes = self.changes.clone();
        for (key, items) in &self.lists {
            let items = Vec::from_iter(items.iter().map(String::as_str));
            let of_list = state.settings().list_changes(key, &items);
            changes.extend(of_list.map_err(|fault| Invalid::of(vec![fault]))?);
            if changes.len() > SETTINGS_CHANGES_MAX {
                return Err(Invalid::of(vec![format!(
                    "expected at most {SETTINGS_CHANGES_MAX} changes, of which each added or \
                     removed item is one; split the request"
                )]));
            }
        }
        Ok(changes)
    }
}

/// Reads changes of settings and checks each against the table.
fn setting_changes(changes: Vec<wire::SettingChange>) -> Result<Vec<SettingChange>, Invalid> {
    let got = changes.len();
    if !(1..=SETTINGS_CHANGES_MAX).contains(&got) {
        let expected = format!("expected 1 to {SETTINGS_CHANGES_MAX} changes, got {got}");
        return Err(Invalid::of(vec![expected]));
    }
    let changes: Vec<SettingChange> = changes.into_iter().map(setting_change).collect();
    let mut faults: Vec<String> = changes.iter().filter_map(|change| check(change).err()).collect();
    for (place, change) in changes.iter().enumerate() {
        if changes[..place].iter().any(|earlier| earlier.key == change.key) {
            faults.push(format!("{}: expected one change of a setting, got two", change.key));
        }
    }
    if faults.is_empty() { Ok(changes) } else { Err(Invalid::of(faults)) }
}

/// Refuses labels that no terminal shows as they are.
///
/// # Errors
/// Names what came.
pub(crate) fn labels(labels: &BTreeMap<String, String>) -> Result<(), Invalid> {
    let is_plain = |text: &String| !text.chars().any(char::is_control);
    if labels.contains_key(EPHEMERAL_LABEL) {
        let fault =
            format!("label {EPHEMERAL_LABEL}: it is set by starting a node with --ephemeral");
        return Err(Invalid::of(vec![fault]));
    }
    let faults: Vec<String> = labels
        .iter()
        .filter(|(key, value)| !is_plain(key) || !is_plain(value))
        .map(|(key, value)| format!("label {key:?}: expected no control characters, got {value:?}"))
        .collect();
    if faults.is_empty() { Ok(()) } else { Err(Invalid::of(faults)) }
}

fn setting_change(change: wire::SettingChange) -> SettingChange {
    let value = change.value.and_then(|value| value.value).map(|value| match value {
        wire::setting_value::Value::Number(number) => SettingValue::Number(number),
        wire::setting_value::Value::Flag(flag) => SettingValue::Flag(flag),
    });
    SettingChange { key: change.key, value }
}

fn value(value: SettingValue) -> wire::SettingValue {
    let value = match value {
        SettingValue::Number(number) => wire::setting_value::Value::Number(number),
        SettingValue::Flag(flag) => wire::setting_value::Value::Flag(flag),
    };
    wire::SettingValue { value: Some(value) }
}

fn change(change: &SettingChange) -> wire::SettingChange {
    wire::SettingChange { key: change.key.clone(), value: change.value.map(value) }
}

pub(crate) fn settings(state: &State) -> wire::SettingsReply {
    let settings = state.settings();
    let lists = settings.lists().into_iter().filter(|it| level_of(&it.key) <= state.features());
    wire::SettingsReply {
        version: settings.version(),
        settings: settings.iter().map(setting).collect(),
        lists: lists.map(list).collect(),
    }
}

fn list(list: ListSetting) -> wire::ListSetting {
    let ListSetting { key, items, field, version, .. } = list;
    wire::ListSetting { key, items, about: field.about.to_owned(), version }
}

fn setting(setting: Setting) -> wire::Setting {
    let Setting { key, value: held, field, version } = setting;
    wire::Setting {
        key: key.to_string(),
        value: Some(value(held)),
        default: Some(value(field.default)),
        least: field.least,
        most: field.most,
        unit: field.unit.to_owned(),
        about: field.about.to_owned(),
        version,
    }
}

/// The versions that are remembered, newest first.
pub(crate) fn settings_history(state: &State) -> wire::SettingsHistoryReply {
    let versions = state.settings_history().rev().map(settings_version).collect();
    wire::SettingsHistoryReply { versions }
}

fn settings_version(record: &SettingsRecord) -> wire::SettingsVersion {
    wire::SettingsVersion {
        version: record.version,
        before: record.before.iter().map(change).collect(),
        after: record.after.iter().map(change).collect(),
        author: Some(author(&record.author)),
    }
}

/// The acts that are remembered, newest first; 0 for all.
pub(crate) fn trail(state: &State, limit: u32) -> wire::TrailReply {
    let most = if limit == 0 { usize::MAX } else { limit as usize };
    let acts = state.trail().rev().filter(|record| !is_swept(record));
    wire::TrailReply { records: acts.take(most).map(trail_record).collect() }
}

/// Whether the leader dropped a node that had registered once more after its removal, before it ended: nobody's act.
fn is_swept(record: &TrailRecord) -> bool {
    record.author == Author::default() && record.act.starts_with("remove node ")
}

fn trail_record(record: &TrailRecord) -> wire::TrailRecord {
    wire::TrailRecord {
        log_index: record.index.0,
        act: record.act.clone(),
        author: Some(author(&record.author)),
    }
}

fn author(author: &Author) -> wire::Author {
    let Author { who, why, at_ms } = author.clone();
    wire::Author { who, why, at_ms }
}
