//! The response bodies of `/api/v1`, and the OpenAPI schemas that are derived from them.
//!
//! A type's name is its schema's name, and its doc comments are the schema's descriptions.

use crate::schema::{Schema, choice, reference, string};
use atelier_proto::client::v1 as wire;
use serde::Serialize;
use serde_json::{Value, json};
use utoipa::ToSchema;
use utoipa::openapi::RefOr;

/// Declares an enum that has the variants of a protobuf enum and is serialized in snake case.
// `$text` is a `tt` because utoipa silently ignores a rename that is passed as a `literal`.
macro_rules! string_enum {
    ($name:ident from $source:ty { $($variant:ident $(as $text:tt)?),* $(,)? }) => {
        #[derive(serde::Serialize, utoipa::ToSchema)]
        #[serde(rename_all = "snake_case")]
        enum $name { $($(#[serde(rename = $text)])? $variant),* }

        impl From<$source> for $name {
            fn from(value: $source) -> Self {
                match value { $(<$source>::$variant => Self::$variant),* }
            }
        }
    };
}

pub(crate) mod admin;
pub(crate) mod backups;
pub(crate) mod cluster;
pub(crate) mod inventory;
pub(crate) mod jobs;
pub(crate) mod models;
pub(crate) mod options;
pub(crate) mod usage;

/// Refers to a response's schema, and defines it and the schemas that it contains.
pub(crate) fn schema_of<T: ToSchema>() -> Schema {
    let mut derived = vec![(T::name().into_owned(), T::schema())];
    T::schemas(&mut derived);
    reference(&T::name()).with("$defs", definitions(derived))
}

fn definitions(derived: Vec<(String, RefOr<utoipa::openapi::Schema>)>) -> Vec<Value> {
    let define = |(name, schema): (String, RefOr<utoipa::openapi::Schema>)| {
        let schema = refined(&name).unwrap_or_else(|| without_formats(json!(schema)).into());
        schema.named(&name).json().clone()
    };
    derived.into_iter().map(define).collect()
}

/// Returns the schema of a type that allows more values than a response has.
fn refined(name: &str) -> Option<Schema> {
    Some(match name {
        "Stage" => string().about("encode, denoise or decode; of a workflow, node:ID"),
        "Role" => crate::keys::role(),
        "AnonymousAccess" => {
            choice(&["admin", "generate", "none"]).about("What callers without a key may do")
        }
        "SettingValue" => crate::admin::setting_value(),
        "Details" => crate::error::details_schema(),
        _ => return None,
    })
}

/// Removes the number formats: utoipa describes `u64` as `int64`, which a seed can exceed.
fn without_formats(mut schema: Value) -> Value {
    if let Value::Object(fields) = &mut schema {
        fields.retain(|key, value| value.is_object() || !matches!(&**key, "format" | "minimum"));
        fields.values_mut().for_each(|value| *value = without_formats(value.take()));
    }
    schema
}

/// Milliseconds since 1970 in UTC; 0: never
#[derive(Serialize, ToSchema)]
#[schema(as = Timestamp)]
struct Moment(u64);

impl From<u64> for Moment {
    fn from(ms: u64) -> Moment {
        Moment(ms)
    }
}
