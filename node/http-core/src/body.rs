//! Declares a request body once, for both the code that reads it and its schema.

use crate::fields::Fields;
use crate::schema::{self, Schema};
use serde_json::Value;

/// A JSON object, or a group of its fields.
pub trait Body {
    /// Adds any faults to `fields`.
    fn read(fields: &mut Fields) -> Self;

    fn schema() -> Schema;
}

/// The type of one field.
pub trait Field: Sized {
    /// Returns `None` for an omitted field, and for an invalid one, which is added to the faults.
    fn read(fields: &mut Fields, name: &str) -> Option<Self>;

    fn schema() -> Schema;
}

/// Declares structs that implement [`Body`]. Names and doc comments become those of the schemas.
///
/// `..name: Type` includes the fields of another [`Body`]. Any other field becomes an `Option` of
/// its [`Field`], and `= schema` adds keywords to that type's. A `strict` body refuses unknown
/// fields. A field that no handler uses is dead code, which the compiler reports.
#[macro_export]
macro_rules! request_bodies {
    ($(
        $(#[doc = $about:literal])*
        $vis:vis $name:ident(strict: $is_strict:literal) {
            $(..$part:ident: $part_type:ty,)*
            $($(#[doc = $doc:literal])* $field:ident: $type:ty $(= $keywords:expr)?,)*
        }
    )*) => {$(
        $vis struct $name {
            $($part: $part_type,)*
            $($field: Option<$type>,)*
        }

        impl $crate::body::Body for $name {
            fn read(fields: &mut $crate::fields::Fields) -> Self {
                static SCHEMA: std::sync::LazyLock<$crate::schema::Schema> =
                    std::sync::LazyLock::new(<$name as $crate::body::Body>::schema);
                let body = Self {
                    $($part: $crate::body::Body::read(fields),)*
                    $($field: $crate::body::Field::read(
                        fields,
                        stringify!($field).trim_start_matches("r#"),
                    ),)*
                };
                if $is_strict {
                    $crate::body::refuse_unknown(fields, &SCHEMA);
                }
                body
            }

            fn schema() -> $crate::schema::Schema {
                let own = $crate::schema::object([$((
                    stringify!($field).trim_start_matches("r#"),
                    <$type as $crate::body::Field>::schema()
                        $(.and($keywords))?
                        .about(concat!($($doc),*)),
                )),*]);
                let all = own$(.and(<$part_type as $crate::body::Body>::schema()))*;
                let all = all.named(stringify!($name)).about(concat!($($about),*));
                if $is_strict { all.with("additionalProperties", false) } else { all }
            }
        }
    )*};
}

/// Adds a fault for each field that an object's schema lacks.
pub fn refuse_unknown(fields: &mut Fields, schema: &Schema) {
    let known = schema.json()["properties"].as_object().into_iter().flat_map(|it| it.keys());
    fields.only(&Vec::from_iter(known.map(String::as_str)));
}

macro_rules! field_types {
    ($($type:ty: $read:expr, $schema:expr;)*) => {$(
        impl Field for $type {
            fn read(fields: &mut Fields, name: &str) -> Option<Self> {
                $read(fields, name)
            }

            fn schema() -> Schema {
                $schema
            }
        }
    )*};
}

field_types! {
    String: Fields::text, schema::string();
    bool: Fields::flag, schema::boolean();
    f64: Fields::float, schema::number();
    u32: Fields::small, schema::range(0, u32::MAX);
    u64: Fields::number, schema::at_least(0);
    Value: Fields::take, schema::any();
}
