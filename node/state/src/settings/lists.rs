//! Settings whose value is a list of texts, from feature level 21 on.
//!
//! Each item is stored as a flag of its own, under the key `LIST=ITEM`. So lists share the command,
//! the versions, the history and the snapshot of all other settings.

use super::labels::PRODUCER;
use super::webhooks::{SECRET_VERSIONS_PREFIX, WEBHOOKS_ALLOW, WEBHOOKS_PUBLIC_URL, is_base_url};
use super::{Field, SettingChange, SettingValue, Settings};
use crate::limits::{NAME_BYTES_MAX, SETTINGS_CHANGES_MAX};
use crate::pools::{EVERY_TENANT, is_pool_name};
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;
use std::sync::Arc;

/// The setting that names the pool behind ComfyUI's routes at the root.
pub const COMFY_POOL: &str = "comfy.pool";
/// Precedes a pool's name in the setting that lists its tenants.
pub const POOL_TENANTS_PREFIX: &str = "pools.tenants.";
const UPLOAD_NAMES: &str = "comfy.upload_names";
const LORA_TENANTS_PREFIX: &str = "loras.tenants.";
/// Items of all lists together. Filled by operators; at the limit `SetSettings` is refused.
pub(crate) const LIST_ITEMS_MAX: usize = 4_096;

/// A list setting with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListSetting {
    /// Its full name.
    pub key: String,
    /// Ascending; empty by default.
    pub items: Vec<String>,
    /// Its row of the table, of which the key and the description apply.
    pub field: &'static Field,
    /// The newest version that added one of its items; 0 if it is empty.
    pub version: u64,
}

const fn list(key: &'static str, about: &'static str) -> Field {
    Field { key, default: SettingValue::Flag(false), least: 0, most: 1, unit: "", about }
}

/// The rows of the list settings up to feature level 25. [`list_fields`] has all.
pub static LIST_FIELDS: [Field; 5] = [
    list(
        COMFY_POOL,
        "the pool behind ComfyUI's routes at the root and under /api; empty: the only ComfyUI pool",
    ),
    list(
        "pools.tenants.<pool>",
        "the tenants that may use the pool, or *; empty: default for ComfyUI, all for openai-images",
    ),
    list(
        WEBHOOKS_ALLOW,
        "the URLs under which webhooks may lie, such as https://app.example.com/hooks; empty: none",
    ),
    list(
        WEBHOOKS_PUBLIC_URL,
        "the cluster's URL for the links in a webhook's body; empty: the links are only paths",
    ),
    list(
        PRODUCER,
        "the provider's name or code, which adds China's label (GB 45438-2025); needs labels.generated",
    ),
];

pub(super) static OF_LEVEL_26: [Field; 2] = [
    list("loras.tenants.<lora>", "the tenants that may see and use the LoRA, or *; empty: all"),
    list(
        "webhooks.secret_versions.<tenant>",
        "the versions of the tenant's secret that sign its webhooks, such as 1,2; empty: 1",
    ),
];

pub(super) static OF_LEVEL_27: [Field; 1] = [list(
    UPLOAD_NAMES,
    "content: an upload's returned name follows from its content; client, or empty: it is the client's",
)];

/// Walks the rows of the list settings.
pub fn list_fields() -> impl Iterator<Item = &'static Field> {
    super::levels::fields_of(super::levels::LISTS)
}

/// Finds the row of a list setting.
pub fn list_field(key: &str) -> Option<&'static Field> {
    let is_name = |name: &str| (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains('=');
    list_fields().find(|field| match field.key.split_once('<') {
        Some((prefix, "pool>")) => key.strip_prefix(prefix).is_some_and(is_pool_name),
        Some((prefix, _)) => key.strip_prefix(prefix).is_some_and(is_name),
        None => field.key == key,
    })
}

/// Splits the stored key of an item into its list's key and the item; `None` for any other key.
pub fn list_item(stored_key: &str) -> Option<(&str, &str)> {
    let (key, item) = stored_key.split_once('=')?;
    (list_field(key).is_some() && is_item(key, item)).then_some((key, item))
}

fn is_item(key: &str, item: &str) -> bool {
    match key {
        COMFY_POOL => is_pool_name(item),
        UPLOAD_NAMES => ["client", "content"].contains(&item),
        WEBHOOKS_ALLOW | WEBHOOKS_PUBLIC_URL if !is_base_url(item) => false,
        PRODUCER if item.trim().is_empty() || item.contains(char::is_control) => false,
        _ if key.starts_with(SECRET_VERSIONS_PREFIX) && item.parse::<NonZeroU16>().is_err() => {
            false
        }
        _ => (1..=NAME_BYTES_MAX).contains(&item.len()),
    }
}

/// Checks the stored keys against the limits of lists.
pub(crate) fn check_lists<'a>(keys: impl Iterator<Item = &'a Arc<str>>) -> Result<(), String> {
    let lists: Vec<&str> = keys.filter_map(|key| Some(list_item(key)?.0)).collect();
    if lists.len() > LIST_ITEMS_MAX {
        return Err(format!("changes: expected at most {LIST_ITEMS_MAX} items in all lists"));
    }
    let singles = [
        (COMFY_POOL, "pool"),
        (WEBHOOKS_PUBLIC_URL, "URL"),
        (PRODUCER, "name"),
        (UPLOAD_NAMES, "value"),
    ];
    for (single, item) in singles {
        if let count @ 2.. = lists.iter().filter(|key| **key == single).count() {
            return Err(format!("{single}: expected one {item}, got {count}"));
        }
    }
    Ok(())
}

impl Settings {
    /// Returns the items of a list setting, ascending.
    pub fn list(&self, key: &str) -> Vec<&str> {
        let prefix: Arc<str> = format!("{key}=").into();
        let stored = self.values.range(Arc::clone(&prefix)..);
        stored.map_while(|(stored, _)| stored.strip_prefix(&*prefix)).collect()
    }

    /// Returns the lists by key; that of a pool, LoRA or tenant only if it has items.
    pub fn lists(&self) -> Vec<ListSetting> {
        let empty = |key: &str| ListSetting {
            key: key.to_owned(),
            items: Vec::new(),
            field: list_field(key).expect("it is a list"),
            version: 0,
        };
        let fixed = list_fields().filter(|field| !field.key.contains('<'));
        let mut lists = BTreeMap::from_iter(fixed.map(|field| (field.key, empty(field.key))));
        for (stored, _, version) in self.stored() {
            let Some((key, item)) = list_item(stored) else { continue };
            let list = lists.entry(key).or_insert_with(|| empty(key));
            list.items.push(item.to_owned());
            list.version = list.version.max(version);
        }
        lists.into_values().collect()
    }

    /// Returns the changes that give a list setting these items; none if it has them.
    ///
    /// # Errors
    /// The text names the key, what was expected and what came.
    pub fn list_changes(&self, key: &str, items: &[&str]) -> Result<Vec<SettingChange>, String> {
        let cut = |text: &str| text[..text.floor_char_boundary(NAME_BYTES_MAX)].to_owned();
        if list_field(key).is_none() {
            return Err(format!("{}: expected a setting that takes a list", cut(key)));
        }
        if let Some(item) = items.iter().find(|item| !is_item(key, item)) {
            let expected = match key {
                COMFY_POOL => "the name of a pool",
                UPLOAD_NAMES => "client or content",
                PRODUCER => "a name or code",
                WEBHOOKS_ALLOW | WEBHOOKS_PUBLIC_URL => "a short URL without a query or a wildcard",
                _ if key.starts_with(SECRET_VERSIONS_PREFIX) => "a version from 1 to 65535",
                _ => "the name of a tenant",
            };
            return Err(format!("{key}: expected {expected}, got {:?}", cut(item)));
        }
        let old = BTreeSet::from_iter(self.list(key));
        let new = BTreeSet::from_iter(items.iter().copied());
        let change = |item: &&str| SettingChange {
            key: format!("{key}={item}"),
            value: new.contains(item).then_some(SettingValue::Flag(true)),
        };
        let changes = Vec::from_iter(old.symmetric_difference(&new).map(change));
        match changes.len() {
            0..=SETTINGS_CHANGES_MAX => Ok(changes),
            count => Err(format!(
                "{key}: expected at most {SETTINGS_CHANGES_MAX} items added or removed at a time, \
                 got {count}"
            )),
        }
    }

    /// Returns the setting `comfy.pool`.
    pub fn comfy_pool(&self) -> Option<&str> {
        self.list(COMFY_POOL).first().copied()
    }

    /// Whether an upload's returned name follows from its content.
    pub fn names_uploads_by_content(&self) -> bool {
        self.list(UPLOAD_NAMES) == ["content"]
    }

    /// Whether a tenant may see and use the LoRA with exactly this name.
    pub fn lora_admits(&self, name: &str, tenant: &str) -> bool {
        self.admits(LORA_TENANTS_PREFIX, name, tenant).unwrap_or(true)
    }

    /// Whether the list of a pool or a LoRA admits a tenant, without walking it; `None` if it is empty.
    pub(crate) fn admits(&self, prefix: &str, name: &str, tenant: &str) -> Option<bool> {
        let prefix = format!("{prefix}{name}=");
        let (first, _) = self.values.get_next(prefix.as_str())?;
        let has = |item| self.values.contains_key(format!("{prefix}{item}").as_str());
        first.starts_with(&prefix).then(|| has(tenant) || has(EVERY_TENANT))
    }

    /// Returns the setting `pools.tenants.<pool>`.
    pub(crate) fn pool_tenants(&self, pool: &str) -> Vec<&str> {
        self.list(&format!("{POOL_TENANTS_PREFIX}{pool}"))
    }
}
