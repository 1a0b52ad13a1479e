//! Unites the catalogs of ComfyUI servers: their classes, the choices of inputs, and their models.
//!
//! The first catalog that has a class defines it, and later ones only add choices. Objects keep
//! their order, because clients match the editor's widget values to inputs by position.

use atelier_engine::pool::CATALOG_BYTES_MAX;
use atelier_workflow::WorkflowError;
use atelier_workflow::json::{Object, check_size, raw, without_non_finite};
use bytes::Bytes;
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};

/// Values of one catalog.
pub(super) const VALUES_MAX: usize = 2_000_000;

type Json = Box<RawValue>;

/// The union of some catalogs.
pub(super) struct Union {
    pub(super) object_info: Bytes,
    /// Slices of `object_info`.
    pub(super) classes: BTreeMap<String, Bytes>,
    pub(super) models: Object,
    pub(super) system_stats: Option<Json>,
    /// Roughly the memory that it takes.
    pub(super) bytes: usize,
}

/// Collects catalogs.
#[derive(Default)]
pub(super) struct Merger {
    classes: Object,
    models: Object,
    system_stats: Option<Json>,
}

/// Why a catalog is left out.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unusable {
    #[error("it is not a catalog: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("it has too many values, or is nested too deeply")]
    Expands(#[from] WorkflowError),
    #[error("the union would exceed {CATALOG_BYTES_MAX} bytes")]
    TooLarge,
}

impl Merger {
    /// Adds a catalog, or changes nothing.
    pub(super) fn add(&mut self, json: &[u8]) -> Result<(), Unusable> {
        check_size(json, VALUES_MAX)?;
        let mut catalog = crate::json::object(without_non_finite(json))?;
        let mut part = |name| crate::json::object(catalog.remove(name).unwrap_or_default().get());
        let classes = unite(self.classes.clone(), part("object_info")?, unite_class);
        let models = unite(self.models.clone(), part("models")?, unite_lists);
        let system_stats = self.system_stats.clone().or(catalog.remove("system_stats"));
        let merged = Merger { classes, models, system_stats };
        if merged.bytes() > CATALOG_BYTES_MAX {
            return Err(Unusable::TooLarge);
        }
        *self = merged;
        Ok(())
    }

    pub(super) fn finish(self) -> Union {
        let bytes = self.bytes();
        let (mut json, mut ranges) = ("{".to_owned(), Vec::new());
        for (name, class) in self.classes.0 {
            json += if ranges.is_empty() { "" } else { "," };
            json += raw(&name).get();
            json += ":";
            ranges.push((name, json.len()..json.len() + class.get().len()));
            json += class.get();
        }
        let object_info = Bytes::from((json + "}").into_bytes().into_boxed_slice());
        let classes = ranges.into_iter().map(|(name, at)| (name, object_info.slice(at))).collect();
        Union { object_info, classes, models: self.models, system_stats: self.system_stats, bytes }
    }

    fn bytes(&self) -> usize {
        const ENTRY_BYTES: usize = 128;
        let entries = self.classes.0.iter().chain(&self.models.0);
        let bytes = entries.map(|(name, json)| ENTRY_BYTES + 2 * name.len() + json.get().len());
        bytes.sum::<usize>() + self.system_stats.as_ref().map_or(0, |json| json.get().len())
    }
}

/// Appends the entries that only `other` has, and merges those that differ.
fn unite(
    mut own: Object,
    other: Object,
    merge: fn(&RawValue, &RawValue) -> Option<Json>,
) -> Object {
    let places: BTreeMap<String, usize> = own.0.iter().map(|it| it.0.clone()).zip(0..).collect();
    for (name, json) in other.0 {
        match places.get(&name).map(|at| &mut own.0[*at].1) {
            None => own.0.push((name, json)),
            Some(first) if first.get() == json.get() => {}
            Some(first) => {
                if let Some(merged) = merge(first, &json) {
                    *first = merged;
                }
            }
        }
    }
    own
}

fn unite_class(own: &RawValue, other: &RawValue) -> Option<Json> {
    let sections = |class: &Object| -> Option<Object<Object>> {
        crate::json::parse_up_to(class.get("input")?.get(), VALUES_MAX).ok()
    };
    let (mut class, others) = (object(own)?, sections(&object(other)?)?);
    let others = others.0.iter().flat_map(|(_, inputs)| &inputs.0);
    let mut others: BTreeMap<&String, &Json> = others.map(|(name, input)| (name, input)).collect();
    let mut own = sections(&class)?;
    for (name, input) in own.0.iter_mut().flat_map(|(_, inputs)| &mut inputs.0) {
        // Each is used once, or sections with the same input would multiply its choices.
        if let Some(merged) = others.remove(&*name).and_then(|other| unite_choices(input, other)) {
            *input = merged;
        }
    }
    class.insert("input", raw(&own));
    Some(raw(&class))
}

/// Unites two inputs of the forms `[[…], {…}]` and `["COMBO", {"options": […]}]`.
fn unite_choices(own: &RawValue, other: &RawValue) -> Option<Json> {
    let choices = |input: &[Json]| match input.first()? {
        kind if kind.get() == "\"COMBO\"" => object(input.get(1)?)?.remove("options"),
        choices => Some(choices.clone()),
    };
    let mut input = list(own)?;
    let (own, other) = (choices(&input)?, choices(&list(other)?)?);
    let united = unite_lists(&own, &other)?;
    if input[0].get().starts_with('[') {
        input[0] = united;
    } else {
        let mut options = object(&input[1])?;
        options.insert("options", united);
        input[1] = raw(&options);
    }
    Some(raw(&input))
}

fn unite_lists(own: &RawValue, other: &RawValue) -> Option<Json> {
    let (own, other, mut seen) = (list(own)?, list(other)?, BTreeSet::new());
    let mut united = Vec::from_iter(own.iter().chain(&other));
    united.retain(|&item| seen.insert(item.get()));
    Some(raw(&united))
}

fn object(json: &RawValue) -> Option<Object> {
    crate::json::object(json.get()).ok()
}

fn list(json: &RawValue) -> Option<Vec<Json>> {
    crate::json::parse_up_to(json.get(), VALUES_MAX).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn catalog(classes: &str, models: &str) -> Vec<u8> {
        format!(r#"{{"object_info":{classes},"models":{models},"system_stats":{{}}}}"#).into()
    }

    #[test]
    fn classes_and_choices_are_united_in_the_order_of_the_first_catalog() {
        let first = r#"{"Z":{"input":{"required":{"z":[["b"]],"m":["COMBO",{"options":["x"],"a":1}],
            "a":["INT",{"max":18446744073709551615}],"r":["COMBO",{"remote":1}]}},"b":1}}"#;
        let second = r#"{"A":{},"Z":{"input":{"optional":{"a":["INT",{}],"m":[["y","x"],{}],
            "z":["COMBO",{"options":["a"]}],"r":[["q"]],"new":["INT"]}}}}"#;
        let mut merger = Merger::default();
        merger.add(&catalog(first, r#"{"vae":["v"]}"#)).expect("usable");
        merger.add(&catalog(second, r#"{"loras":[],"vae":["u","v"]}"#)).expect("usable");
        let union = merger.finish();

        let class = concat!(
            r#"{"input":{"required":{"z":[["b","a"]],"m":["COMBO",{"options":["x","y"],"a":1}],"#,
            r#""a":["INT",{"max":18446744073709551615}],"r":["COMBO",{"remote":1}]}},"b":1}"#
        );
        assert_eq!(union.classes["Z"], class);
        assert_eq!(union.object_info, format!(r#"{{"Z":{class},"A":{{}}}}"#));
        assert_eq!(raw(&union.models).get(), r#"{"vae":["v","u"],"loras":[]}"#);
    }

    #[test]
    fn an_unusable_catalog_changes_nothing() {
        let mut merger = Merger::default();
        let deep = format!(r#"{{"A":{}{}}}"#, "[".repeat(99), "]".repeat(99));
        for json in [b"{".to_vec(), catalog(r#"{"A":{}}"#, "7"), catalog(&deep, "{}")] {
            assert!(merger.add(&json).is_err());
        }
        assert_eq!(merger.finish().object_info, "{}");
    }
}
