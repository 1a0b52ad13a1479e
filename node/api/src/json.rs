//! The only way in which the serving crates parse JSON.
//!
//! A value of a few bytes can take a hundred times as many in memory, so values are counted first.

use atelier_prompt::json::measure;
use atelier_workflow::json::Object;
use serde::de::{DeserializeOwned, Error as _};
use serde_json::Error;

/// The values of a request's JSON.
pub const VALUES_MAX: usize = 10_000;

/// Parses JSON of at most [`VALUES_MAX`] values.
///
/// # Errors
/// It has more, or is not of this type.
pub fn parse<T: DeserializeOwned>(json: impl AsRef<[u8]>) -> Result<T, Error> {
    parse_up_to(json, VALUES_MAX)
}

/// As [`parse`], with another limit.
///
/// # Errors
/// As [`parse`].
#[expect(clippy::disallowed_methods, reason = "the values are counted")]
pub fn parse_up_to<T: DeserializeOwned>(
    json: impl AsRef<[u8]>,
    values_max: usize,
) -> Result<T, Error> {
    if measure(json.as_ref()).values > values_max {
        return Err(Error::custom(format!("more than {values_max} values")));
    }
    serde_json::from_slice(json.as_ref())
}

/// Whether [`parse`] refuses JSON for its size.
pub fn has_too_many(json: &[u8]) -> bool {
    measure(json).values > VALUES_MAX
}

/// Parses only the keys of an object, and leaves its values as text.
///
/// # Errors
/// It is no object, or has too many keys.
#[expect(clippy::disallowed_methods, reason = "an `Object` limits its keys")]
pub fn object(json: impl AsRef<[u8]>) -> Result<Object, Error> {
    serde_json::from_slice(json.as_ref())
}
