//! The settings whose value is a list. The history has each item as a flag, under `KEY=ITEM`.

use std::collections::{BTreeMap, BTreeSet};

use atelier_client::{
    Client, ListSetting, POOLS_LEVEL, SettingChange, SettingsVersion, WEBHOOKS_LEVEL,
};

use super::args::Assignment;
use super::change::DEFAULT_WORD;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::queue::SettingDifference;
use crate::cli::output::text::{dash, note};

const COMFY_POOL: &str = "comfy.pool";
/// Settings of this prefix exist for every pool, whether or not they are set.
const TENANTS_PREFIX: &str = "pools.tenants.";
const LORA_PREFIX: &str = "loras.tenants.";
/// The prefixes of the lists that feature level 26 has added.
const OF_LEVEL_26: [&str; 2] = [LORA_PREFIX, "webhooks.secret_versions."];
const WEBHOOKS_ALLOW: &str = "webhooks.allow";
/// These have at most one item, which may contain commas.
const TEXTS: [&str; 2] = ["webhooks.public_url", "labels.producer"];

pub(super) fn is_list(lists: &[ListSetting], key: &str) -> bool {
    level_of(key).is_some() || lists.iter().any(|it| it.key == key)
}

/// Returns the feature level that introduced a list; `None` for any other key.
fn level_of(key: &str) -> Option<u32> {
    if OF_LEVEL_26.iter().any(|prefix| key.starts_with(prefix)) {
        return Some(26);
    }
    if key == WEBHOOKS_ALLOW || TEXTS.contains(&key) {
        return Some(WEBHOOKS_LEVEL);
    }
    (key == COMFY_POOL || key.starts_with(TENANTS_PREFIX)).then_some(POOLS_LEVEL)
}

pub(super) fn is_item(change: &SettingChange) -> bool {
    item_of(change).is_some()
}

/// Returns a list's key and one of its items. A tenant's name in another key may contain `=` too.
fn item_of(change: &SettingChange) -> Option<(&str, &str)> {
    change.key.split_once('=').filter(|(key, _)| is_list(&[], key))
}

/// Returns a list setting, which is empty if it is not set.
pub(super) fn get(lists: &[ListSetting], key: &str) -> Result<ListSetting, Failure> {
    let known = lists.iter().find(|list| list.key == key).cloned();
    let level = level_of(key).unwrap_or(POOLS_LEVEL);
    if lists.is_empty() || (known.is_none() && level == WEBHOOKS_LEVEL) {
        let what = format!("{key} needs feature level {level}, which the cluster lacks");
        return Err(Failure::new(Exit::Conflict, what).hint("upgrade every node"));
    }
    Ok(known.unwrap_or_else(|| ListSetting::new(key, Vec::<String>::new())))
}

pub(super) fn items(lists: &[ListSetting], key: &str) -> Vec<String> {
    get(lists, key).map(|list| list.items).unwrap_or_default()
}

/// Reads items that are separated by commas, the only item of a text, or a JSON array.
pub(super) fn read(lists: &[ListSetting], assignment: &Assignment) -> Result<ListSetting, Failure> {
    let Assignment { key, value } = assignment;
    get(lists, key)?;
    let items: Option<BTreeSet<String>> = match value.trim() {
        DEFAULT_WORD => Some(BTreeSet::new()),
        text if TEXTS.contains(&key.as_str()) => {
            Some(serde_json::from_str(text).unwrap_or_else(|_| BTreeSet::from([text.to_owned()])))
        }
        json if json.starts_with('[') => serde_json::from_str(json).ok(),
        text => {
            let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
            Some(BTreeSet::from_iter(names.map(str::to_owned))).filter(|it| !it.is_empty())
        }
    };
    let items = items.ok_or_else(|| {
        let expected = match key.as_str() {
            WEBHOOKS_ALLOW => "URLs separated by commas",
            _ => "names such as acme,beta",
        };
        let what = format!("{key}: expected {expected}, got {value:?}");
        Failure::new(Exit::Usage, what)
            .hint(format!("`atelier config set {key}=default` restores the default"))
    })?;
    Ok(ListSetting::new(key, items))
}

/// Warns of a pool or a LoRA that does not exist, and of `default` where it may be meant as the tenant.
pub(super) async fn warn_of_mistakes(client: &Client, assignments: &[Assignment]) {
    for Assignment { key, value } in assignments {
        let is_reset = value.trim() == DEFAULT_WORD;
        if let Some(name) = key.strip_prefix(LORA_PREFIX) {
            if is_reset {
                note(&format!("warning: every tenant may use the LoRA {name} now"));
            } else if client
                .loras(false)
                .await
                .is_ok_and(|all| all.iter().all(|it| it.name != name))
            {
                note(&format!("warning: there is no LoRA {name} yet"));
            }
        }
        let name = match key.strip_prefix(TENANTS_PREFIX) {
            Some(name) => name,
            None if key == COMFY_POOL && !value.contains(['[', ',']) => value.trim(),
            None => continue,
        };
        let Ok(pools) = client.list_pools().await else { return };
        match pools.iter().find(|pool| pool.name == name) {
            None if !is_reset => note(&format!("warning: there is no pool {name} yet")),
            Some(pool) if is_reset && key != COMFY_POOL && pool.protocol != "comfyui" => {
                note(&format!(
                    "warning: by default, pool {name} admits every tenant; for only the tenant \
                     default, add a comma: {key}=default,"
                ));
            }
            _ => {}
        }
    }
}

/// The cells of a list in the table of settings.
pub(super) fn cells(list: &ListSetting) -> Vec<String> {
    let cell = |text: String| dash(Some(text).filter(|text| !text.is_empty()));
    let (key, items, about) = (list.key.clone(), list.items.join(","), list.about.clone());
    let range = if TEXTS.contains(&key.as_str()) { "text" } else { "a list" };
    vec![key, cell(items), "-".to_owned(), range.to_owned(), cell(about)]
}

pub(super) fn from_defaults(lists: &[ListSetting]) -> Vec<SettingDifference> {
    let set = lists.iter().filter(|list| !list.items.is_empty());
    set.map(|it| SettingDifference::of_list(&it.key, Vec::new(), it.items.clone())).collect()
}

/// Compares the lists of two versions. `history` is newest first.
pub(super) fn between(
    lists: &[ListSetting],
    history: &[SettingsVersion],
    from: u64,
    to: u64,
) -> Vec<SettingDifference> {
    let after = |version| history.iter().filter(move |it| it.version > version);
    let (before, mut after) = (reverted(lists, after(from)), reverted(lists, after(to)));
    let mut ends = BTreeMap::new();
    for (key, before) in before {
        ends.insert(key, (before, after.remove(key).unwrap_or_else(|| items(lists, key))));
    }
    ends.extend(after.into_iter().map(|(key, after)| (key, (items(lists, key), after))));
    let changed = ends.into_iter().filter(|(_, (before, after))| before != after);
    changed.map(|(key, (before, after))| SettingDifference::of_list(key, before, after)).collect()
}

/// Returns the lists that the newest version has changed, as they were before it.
pub(super) fn before(lists: &[ListSetting], newest: &SettingsVersion) -> Vec<ListSetting> {
    let earlier = reverted(lists, std::iter::once(newest));
    earlier.into_iter().map(|(key, items)| ListSetting::new(key, items)).collect()
}

/// Takes versions back, newest first, and returns the items of the lists that they have changed.
fn reverted<'a>(
    lists: &[ListSetting],
    versions: impl Iterator<Item = &'a SettingsVersion>,
) -> BTreeMap<&'a str, Vec<String>> {
    let mut earlier = BTreeMap::new();
    for change in versions.flat_map(|version| &version.before) {
        let Some((key, item)) = item_of(change) else { continue };
        let list = earlier.entry(key).or_insert_with(|| BTreeSet::from_iter(items(lists, key)));
        match change.value {
            Some(_) => list.insert(item.to_owned()),
            None => list.remove(item),
        };
    }
    earlier.into_iter().map(|(key, items)| (key, Vec::from_iter(items))).collect()
}
