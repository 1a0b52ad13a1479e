//! Parses query strings, and checks them against the parameters that their route declares.

use super::error::{Fault, Problem};
use super::schema::Property;
use axum::extract::FromRequestParts;
use axum::http::Uri;
use axum::http::request::Parts;
use axum::response::Response;
use serde_json::Value;
use std::str::FromStr;
use std::sync::Arc;

/// The spellings of a boolean, in any case. A name without a value is true.
const TRUE: [&str; 5] = ["", "1", "true", "yes", "on"];
const FALSE: [&str; 4] = ["0", "false", "no", "off"];

/// The query parameters of a request's route.
#[derive(Clone)]
pub(crate) struct Declared(pub(crate) Arc<[Property]>);

/// Its names and values.
pub struct Query(Vec<(String, String)>);

impl<S: Sync> FromRequestParts<S> for Query {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Query, Response> {
        let declared = parts.extensions.get::<Declared>().map_or(&[][..], |it| &it.0[..]);
        let query = Query::of(&parts.uri).and_then(|query| query.checked(declared));
        query.map_err(|problem| problem.at(parts.uri.path()))
    }
}

impl Query {
    /// Reads them.
    ///
    /// # Errors
    /// For what is not encoded as forms are.
    pub fn of(uri: &Uri) -> Result<Query, Problem> {
        #[expect(clippy::disallowed_methods, reason = "the head of a request is short")]
        let read = serde_urlencoded::from_str(uri.query().unwrap_or_default());
        read.map(Query).map_err(|error| {
            let message = format!("query: expected name=value pairs, got {error}");
            let (field, kind) = (String::new(), "value_error");
            Problem::invalid(vec![Fault { field, message, kind }])
        })
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Every value of a name.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Whether a name is there and its value says yes.
    pub fn says(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| is_among(&TRUE, value))
    }

    /// Returns a parameter that is declared as an integer.
    pub fn number<T: FromStr>(&self, name: &str) -> Option<T> {
        self.get(name)?.parse().ok()
    }

    /// Keeps only the declared parameters, and checks their values.
    fn checked(mut self, declared: &[Property]) -> Result<Query, Problem> {
        self.0.retain(|(name, _)| declared.iter().any(|(known, _)| known == name));
        let mut faults = Vec::new();
        for (name, schema) in declared {
            let faulty = self.all(name).find_map(|value| check(schema.json(), value).err());
            faults.extend(faulty.map(|reason| Fault {
                field: (*name).to_owned(),
                message: format!("{name}: {reason}; correct it, or leave it out"),
                kind: "value_error",
            }));
        }
        if faults.is_empty() { Ok(self) } else { Err(Problem::invalid(faults)) }
    }
}

/// Checks a value's type, range and choices. The operation checks patterns and lengths.
fn check(schema: &Value, text: &str) -> Result<(), String> {
    let expected = match (schema["type"].as_str(), schema["enum"].as_array()) {
        _ if text.is_empty() && schema["allowEmptyValue"] == true => None,
        (Some("array"), _) => {
            return text.split(',').try_for_each(|it| check(&schema["items"], it));
        }
        (Some("boolean"), _) if !is_among(&TRUE, text) && !is_among(&FALSE, text) => {
            Some("true or false".to_owned())
        }
        (Some("integer"), _) => {
            let (min, max) = (schema["minimum"].as_u64().unwrap_or(0), schema["maximum"].as_u64());
            let is_valid =
                text.parse().is_ok_and(|it: u64| (min..=max.unwrap_or(it)).contains(&it));
            (!is_valid).then(|| match max {
                Some(max) => format!("an integer from {min} to {max}"),
                None => format!("an integer of at least {min}"),
            })
        }
        (_, Some(names)) if !names.iter().any(|name| name == text) => {
            let names = Vec::from_iter(names.iter().filter_map(Value::as_str));
            Some(format!("one of {}", names.join(", ")))
        }
        _ => None,
    };
    expected.map_or(Ok(()), |expected| Err(format!("expected {expected}, got {text:?}")))
}

fn is_among(spellings: &[&str], text: &str) -> bool {
    spellings.iter().any(|spelling| spelling.eq_ignore_ascii_case(text))
}
