//! Edits the top level of a JSON object.
//!
//! Nested values keep their bytes: the order of a schema's properties affects what a model writes.

use serde::de::{Deserialize, Deserializer, Error, MapAccess, Visitor};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, from_str};
use std::collections::BTreeMap;
use std::fmt;

/// Bytes of the longest field that is parsed; no option that matters here comes near it.
const OPTION_BYTES_MAX: usize = 4 * 1024;
/// Fields of an object. Each takes about a hundred bytes in memory; nested values stay text.
const FIELDS_MAX: usize = 10_000;

#[derive(Clone, Debug, Default)]
pub(crate) struct Object(BTreeMap<String, Box<RawValue>>);

/// Replaces the `model` of a response; `None` if it is not a JSON object.
pub fn with_model(response: &[u8], model: &str) -> Option<Vec<u8>> {
    let mut object = Object::parse(response).ok()?;
    object.set("model", model);
    Some(object.to_bytes())
}

pub(crate) fn without_byte_order_mark(text: &[u8]) -> &[u8] {
    text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text)
}

impl Object {
    pub(crate) fn parse(json: &[u8]) -> serde_json::Result<Object> {
        serde_json::from_slice(without_byte_order_mark(json))
    }

    /// Walks the names of the fields that are not null.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|(_, raw)| raw.get() != "null").map(|(name, _)| name.as_str())
    }

    /// Returns an integer in any form that vLLM and SGLang accept: 2, 2.0 or "2".
    pub(crate) fn integer(&self, name: &str) -> Option<i64> {
        let number: f64 = self.raw(name)?.trim_matches('"').trim().parse().ok()?;
        (number.fract() == 0.0).then_some(number as i64)
    }

    /// Whether a field is true, in any form that vLLM and SGLang accept.
    pub(crate) fn is_on(&self, name: &str) -> bool {
        let value = self.raw(name).unwrap_or_default().trim_matches('"');
        ["true", "1", "1.0", "yes", "on", "t", "y"].iter().any(|it| it.eq_ignore_ascii_case(value))
    }

    /// Returns a field's JSON unless it is absent or null.
    pub(crate) fn raw(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|raw| raw.get()).filter(|raw| *raw != "null")
    }

    /// Returns a short field; null if it is absent or long.
    pub(crate) fn option(&self, name: &str) -> Value {
        let short = self.raw(name).filter(|raw| raw.len() <= OPTION_BYTES_MAX);
        short.and_then(|raw| from_str(raw).ok()).unwrap_or_default()
    }

    pub(crate) fn set(&mut self, name: &str, value: impl Into<Value>) {
        self.set_raw(name, to_raw_value(&value.into()).expect("a value is JSON"));
    }

    pub(crate) fn set_raw(&mut self, name: &str, value: Box<RawValue>) {
        self.0.insert(name.to_owned(), value);
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(&self.0).expect("the keys are strings")
    }
}

impl<'de> Deserialize<'de> for Object {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Object, D::Error> {
        deserializer.deserialize_map(ObjectVisitor)
    }
}

struct ObjectVisitor;

impl<'de> Visitor<'de> for ObjectVisitor {
    type Value = Object;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Object, A::Error> {
        let mut fields = BTreeMap::new();
        while let Some((name, value)) = map.next_entry::<String, Box<RawValue>>()? {
            fields.insert(name, value);
            if fields.len() > FIELDS_MAX {
                let text = format!("more than {FIELDS_MAX} fields; remove the unused ones");
                return Err(A::Error::custom(text));
            }
        }
        Ok(Object(fields))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fields_of_an_object_are_limited_but_not_its_nested_values() {
        let object = |count: usize| Value::from_iter((0..count).map(|at| (at.to_string(), 0)));
        let parse = |value: Value| Object::parse(value.to_string().as_bytes());
        assert!(parse(object(FIELDS_MAX)).is_ok());
        assert!(parse(serde_json::json!({ "logit_bias": object(2 * FIELDS_MAX) })).is_ok());
        let error = parse(object(FIELDS_MAX + 1)).expect_err("too many");
        assert!(error.to_string().contains("more than 10000 fields"), "{error}");
    }

    #[test]
    fn only_the_model_of_a_response_changes() {
        let response = br#"{"data":[{"z":0.10,"a":1e-7}],"model":"smol.gguf"}"#;
        let renamed = with_model(response, "smol").expect("an object");
        assert_eq!(renamed, br#"{"data":[{"z":0.10,"a":1e-7}],"model":"smol"}"#);
        assert_eq!(with_model(br#"{"data":["#, "smol"), None);
    }
}
