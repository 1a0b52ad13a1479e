//! Reads what a ComfyUI server can run from its catalog, `{object_info, models, system_stats}`.

use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};

/// A hash of a node class, or of one choice for one of its inputs, such as a model's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Offer([u8; 8]);

/// Equal for two readings of a catalog that differ only in defaults, limits and texts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// A digest of the node classes, their choices and the models.
    pub contents: [u8; 32],
    /// A digest of the server's version and devices.
    system: [u8; 32],
}

#[derive(Deserialize)]
struct Catalog<'a> {
    #[serde(borrow)]
    object_info: BTreeMap<String, &'a RawValue>,
    #[serde(default)]
    models: Value,
    #[serde(default)]
    system_stats: Value,
}

impl Offer {
    /// Returns the offer of a value for an input of a node class.
    pub fn of(class: &str, input: &str, choice: &Value) -> Offer {
        let hash = blake3::hash(format!("{class}\0{input}\0{choice}").as_bytes());
        Offer(*hash.as_bytes().first_chunk().expect("it has 32 bytes"))
    }

    /// Lists the offers of a catalog; none if it cannot be read.
    pub fn all_in(catalog: &[u8]) -> BTreeSet<Offer> {
        serde_json::from_slice(catalog).map(|catalog| offers(&catalog)).unwrap_or_default()
    }
}

impl Summary {
    /// Summarises a catalog. One that cannot be read is compared byte by byte.
    pub fn of(bytes: &[u8]) -> Summary {
        let Ok(catalog) = serde_json::from_slice::<Catalog<'_>>(bytes) else {
            return Summary { contents: blake3::hash(bytes).into(), system: [0; 32] };
        };

        let mut contents = blake3::Hasher::new();
        for offer in offers(&catalog) {
            contents.update(&offer.0);
        }
        contents.update(catalog.models.to_string().as_bytes());

        let system = blake3::hash(catalog.system_stats.to_string().as_bytes());
        Summary { contents: contents.finalize().into(), system: system.into() }
    }
}

fn offers(catalog: &Catalog<'_>) -> BTreeSet<Offer> {
    let mut offers = BTreeSet::new();
    for (class, description) in &catalog.object_info {
        offers.insert(Offer::of(class, "", &Value::Null));

        // One class at a time, because the parsed form is many times larger.
        let description: Value = serde_json::from_str(description.get()).unwrap_or_default();
        let groups = ["required", "optional"].map(|group| description["input"][group].as_object());
        for (input, kind) in groups.into_iter().flatten().flatten() {
            // An input with choices is `[CHOICES, OPTIONS]` or `["COMBO", {"options": CHOICES}]`.
            let choices = kind[0].as_array().or(kind[1]["options"].as_array());
            offers.extend(choices.into_iter().flatten().map(|it| Offer::of(class, input, it)));
        }
    }
    offers
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn catalog(checkpoints: &Value, default_seed: u64, device: &str) -> Vec<u8> {
        let inputs = json!({ "name": checkpoints, "seed": ["INT", { "default": default_seed }] });
        let classes = json!({ "Load": { "input": { "required": inputs } } });
        json!({ "object_info": classes, "system_stats": { "devices": [device] } })
            .to_string()
            .into()
    }

    #[test]
    fn only_classes_and_choices_change_the_contents() {
        let summary = |choices, seed, device| Summary::of(&catalog(&choices, seed, device));
        let first = summary(json!([["a", "b"]]), 1, "H100");

        assert_eq!(summary(json!([["b", "a"]]), 2, "H100"), first);
        assert_eq!(summary(json!(["COMBO", { "options": ["a", "b"] }]), 1, "H100"), first);
        assert_ne!(summary(json!([["a"]]), 1, "H100").contents, first.contents);

        let on_another_gpu = summary(json!([["a", "b"]]), 1, "L4");
        assert!(on_another_gpu != first && on_another_gpu.contents == first.contents);
    }

    #[test]
    fn a_choice_is_offered_only_for_its_own_input() {
        let offers = Offer::all_in(&catalog(&json!([["a"]]), 1, "H100"));
        assert!(offers.contains(&Offer::of("Load", "name", &json!("a"))));
        assert!(!offers.contains(&Offer::of("Load", "seed", &json!("a"))));
        assert_eq!(Offer::all_in(b"[]"), BTreeSet::new());
    }
}
