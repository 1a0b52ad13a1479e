//! Declares a JSON view together with its conversion, so that each field is written once.
//!
//! ```text
//!   protobuf message ─────── responses! ──► body and OpenAPI schema in `/api/v1`
//!   client library type ──── views! ──────► document of `atelier --format json`
//! ```
//!
//! The views stay with their interfaces, because the two stable formats differ: an absent region is
//! `""` in one and null in the other. The caller supplies `serde`, and `utoipa` for schemas.

#![forbid(unsafe_code)]

/// Declares serializable structs, each with a function `new` that takes the given arguments.
///
/// A field without `= value` is copied from the first argument. `None` is serialized as null,
/// except that a field in the `optional` block is omitted.
///
/// ```text
/// views! {
///     KeyView(key: &KeyInfo) {
///         name: String,
///         created: String = rfc3339(key.created_ms),
///     } optional {
///         pool: String,
///     };
/// }
/// ```
#[macro_export]
macro_rules! views {
    (@value $source:ident.$field:ident) => { Clone::clone(&$source.$field).into() };
    (@value $source:ident.$field:ident $value:expr) => { $value };
    (@schema $has_schema:tt $(
        $(#[$meta:meta])*
        $name:ident($source:ident: $source_type:ty $(, $arg:ident: $arg_type:ty)*) {
            $($(#[$field_meta:meta])* $vis:vis $field:ident: $type:ty $(= $value:expr)?,)*
        } $(optional {
            $($(#[$opt_meta:meta])* $opt:ident: $opt_type:ty $(= $opt_value:expr)?,)*
        })?;
    )*) => {$(
        $(#[$meta])*
        #[derive(serde::Serialize)]
        #[cfg_attr($has_schema, derive(utoipa::ToSchema))]
        #[cfg_attr(not($has_schema), derive(Debug))]
        pub(crate) struct $name {
            $(
                $(#[$field_meta])*
                #[cfg_attr($has_schema, schema(required = true))]
                $vis $field: $type,
            )*
            $($(
                $(#[$opt_meta])*
                #[serde(skip_serializing_if = "Option::is_none")]
                #[cfg_attr($has_schema, schema(nullable = false))]
                $opt: Option<$opt_type>,
            )*)?
        }

        impl $name {
            pub(crate) fn new($source: $source_type $(, $arg: $arg_type)*) -> Self {
                Self {
                    $($field: $crate::views!(@value $source.$field $($value)?),)*
                    $($($opt: $crate::views!(@value $source.$opt $($opt_value)?),)*)?
                }
            }
        }
    )*};
    ($($(#[$meta:meta])* $name:ident $args:tt $fields:tt $(optional $opt:tt)?;)*) => {
        $crate::views! { @schema false $($(#[$meta])* $name $args $fields $(optional $opt)?;)* }
    };
}

/// Declares [`views!`] that also have OpenAPI schemas.
///
/// A struct's name is its schema's name, and its doc comments are the schema's descriptions.
#[macro_export]
macro_rules! responses {
    ($($views:tt)*) => { $crate::views! { @schema true $($views)* } };
}

/// Converts each item of a list.
pub fn list<T, U>(items: &[T], convert: impl Fn(&T) -> U) -> Vec<U> {
    items.iter().map(convert).collect()
}

/// Returns `None` for an empty string.
pub fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}
