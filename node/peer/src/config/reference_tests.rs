//! Generates `docs/reference/configuration-reference.md`, and checks that it is current.

use super::Config;
use super::fields;
use atelier_state::settings::{self, KEEP_PREFIX, SettingValue, WEIGHT_PREFIX};

const PAGE: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/configuration-reference.md");

const INTRODUCTION: &str = "# Configuration reference

<!-- Generated from node/peer/src/config/fields/ and node/state/src/settings.rs.
     UPDATE_GOLDEN=1 rewrites it in the tests. -->

[Configuration](../guides/configuration.md) explains how to set these.
";

const TABLE: &str = "| Key | Default | Values | Description |\n|---|---|---|---|\n";

fn row(key: &str, default: &str, values: &str, description: &str) -> String {
    let description = description.replace('\n', " ").replace('|', "\\|");
    format!("| `{key}` | {default} | {values} | {description} |\n")
}

fn node_keys() -> String {
    let defaults = Config::default();
    let mut text = format!("\n## Node configuration\n\n{TABLE}");
    let mut current = "";
    for field in fields::all() {
        let table = field.key.rsplit_once('.').map_or("", |(table, _)| table);
        if table != current {
            text += &format!("\n### [{table}]\n\n{TABLE}");
            current = table;
        }
        let default = match field.key {
            "node" => "none".to_owned(),
            _ => format!("`{}`", (field.get)(&defaults)),
        };
        text += &row(field.key, &default, field.expected, field.doc);
    }
    text
}

fn cluster_settings() -> String {
    let prefixes =
        [WEIGHT_PREFIX, KEEP_PREFIX, "limits.jobs_per_minute.", "limits.images_per_day."];
    let of_a_name = |prefix| *settings::field(&format!("{prefix}name")).expect("a known prefix");
    let mut fields = Vec::from_iter(settings::fields().copied());
    fields.extend(prefixes.map(of_a_name));
    fields.extend(settings::list_fields().copied());
    fields.sort_by_key(|field| field.key);
    let mut text = format!("\n## Cluster settings\n\n{TABLE}");
    for field in fields {
        if settings::list_fields().any(|list| *list == field) {
            text += &row(field.key, "empty", "text", field.about);
            continue;
        }
        let values = match field.default {
            SettingValue::Flag(_) => "true or false".to_owned(),
            SettingValue::Number(_) => format!("{} to {} {}", field.least, field.most, field.unit),
        };
        text += &row(field.key, &format!("`{}`", field.default), &values, field.about);
    }
    text
}

#[test]
fn the_configuration_reference_is_current() {
    let page = [INTRODUCTION, &node_keys(), &cluster_settings()].concat();
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(PAGE, &page).expect("the page is writable");
    }
    let stored = std::fs::read_to_string(PAGE).unwrap_or_default();
    assert!(stored == page, "{PAGE} is stale; run this test with UPDATE_GOLDEN=1");
}
