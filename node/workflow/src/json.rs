//! JSON as Python writes it, and objects that keep their order and their values' text.

use crate::error::{WorkflowError, excerpt, within};
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;

/// Levels of nesting. Python's parser is recursive.
const DEPTH_MAX: usize = 64;
/// Entries of an [`Object`].
const ENTRIES_MAX: usize = 16_384;

/// A JSON object in its written order. A key that occurs twice is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Object<T = Box<RawValue>>(pub Vec<(String, T)>);

impl<T> Default for Object<T> {
    fn default() -> Self {
        Object(Vec::new())
    }
}

impl<T> FromIterator<(String, T)> for Object<T> {
    fn from_iter<I: IntoIterator<Item = (String, T)>>(entries: I) -> Self {
        Object(entries.into_iter().collect())
    }
}

impl<T> Object<T> {
    /// Returns the value of a key.
    pub fn get(&self, key: &str) -> Option<&T> {
        self.0.iter().find(|(own, _)| own == key).map(|(_, value)| value)
    }

    /// Removes a key, and returns its value.
    pub fn remove(&mut self, key: &str) -> Option<T> {
        let position = self.0.iter().position(|(own, _)| own == key)?;
        Some(self.0.remove(position).1)
    }

    /// Replaces the value of a key in its place, or appends it.
    pub fn insert(&mut self, key: &str, value: T) {
        match self.0.iter_mut().find(|(own, _)| own == key) {
            Some((_, own)) => *own = value,
            None => self.0.push((key.to_owned(), value)),
        }
    }
}

impl<T: Serialize> Serialize for Object<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(key, value)| (key, value)))
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Entries(PhantomData))
    }
}

struct Entries<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for Entries<T> {
    type Value = Object<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Object<T>, A::Error> {
        let (mut entries, mut keys) = (Vec::new(), BTreeSet::new());
        while let Some((key, value)) = map.next_entry::<String, T>()? {
            if entries.len() == ENTRIES_MAX {
                return Err(Error::custom(format!("an object has over {ENTRIES_MAX} entries")));
            }
            if !keys.insert(key.clone()) {
                return Err(Error::custom(format!("the key {:?} occurs twice", excerpt(&key))));
            }
            entries.push((key, value));
        }
        Ok(Object(entries))
    }
}

/// Returns the JSON text of a value.
pub fn raw(value: &(impl Serialize + ?Sized)) -> Box<RawValue> {
    serde_json::value::to_raw_value(value).expect("its keys are strings")
}

/// Replaces Python's `NaN` and `Infinity` with `null`. ComfyUI writes them into its replies.
pub fn without_non_finite(json: &[u8]) -> Cow<'_, [u8]> {
    replace_non_finite(json, |_| true)
}

/// Replaces them where `applies` holds for the string before them, which is usually their key.
pub(crate) fn replace_non_finite(json: &[u8], applies: impl Fn(&[u8]) -> bool) -> Cow<'_, [u8]> {
    let (mut replaced, mut copied) = (Vec::new(), 0);
    for (at, last_string) in outside_strings(json) {
        let words = [&b"NaN"[..], b"-Infinity", b"Infinity"];
        let word = words.into_iter().find(|word| at >= copied && json[at..].starts_with(word));
        if let Some(word) = word.filter(|_| applies(last_string)) {
            replaced.extend_from_slice(&json[copied..at]);
            replaced.extend_from_slice(b"null");
            copied = at + word.len();
        }
    }
    if copied == 0 {
        return Cow::Borrowed(json);
    }
    replaced.extend_from_slice(&json[copied..]);
    Cow::Owned(replaced)
}

/// Checks what a text expands to before it is parsed.
///
/// # Errors
/// It has more than `values_max` values, or is nested too deeply.
pub fn check_size(json: &[u8], values_max: usize) -> Result<(), WorkflowError> {
    let (mut depth, mut values) = (0_usize, 0);
    for (at, _) in outside_strings(json) {
        match json[at] {
            b'{' | b'[' => (depth, values) = (depth + 1, values + 1),
            b'}' | b']' => depth = depth.saturating_sub(1),
            b',' => values += 1,
            _ => continue,
        }
        within(depth, DEPTH_MAX, "levels of nesting")?;
        within(values, values_max, "values")?;
    }
    Ok(())
}

/// Walks the positions that are in no string, each with the content of the last string before it.
fn outside_strings(json: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let (mut at, mut last_string) = (0, &json[..0]);
    std::iter::from_fn(move || {
        while *json.get(at)? == b'"' {
            let start = at + 1;
            at = start;
            while *json.get(at)? != b'"' {
                at += if json[at] == b'\\' { 2 } else { 1 };
            }
            last_string = &json[start..at];
            at += 1;
        }
        at += 1;
        Some((at - 1, last_string))
    })
}
