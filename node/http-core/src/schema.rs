//! Builds the JSON Schemas with which routes describe their parameters and bodies.

use atelier_prompt::options;
use serde_json::{Value, json};

/// A JSON Schema, and whether the field that it describes is required.
#[derive(Clone, Debug)]
pub struct Schema {
    keywords: Value,
    is_required: bool,
}

/// A field of an object, a query parameter or a header.
pub type Property = (&'static str, Schema);

impl From<Value> for Schema {
    fn from(keywords: Value) -> Schema {
        Schema { keywords, is_required: false }
    }
}

impl Schema {
    pub fn json(&self) -> &Value {
        &self.keywords
    }

    pub fn is_required(&self) -> bool {
        self.is_required
    }

    pub fn required(self) -> Schema {
        Schema { is_required: true, ..self }
    }

    /// Sets a keyword.
    pub fn with(mut self, keyword: &str, value: impl Into<Value>) -> Schema {
        self.keywords[keyword] = value.into();
        self
    }

    /// Sets the description, unless the text is empty.
    pub fn about(self, text: &str) -> Schema {
        if text.is_empty() { self } else { self.with("description", text.trim()) }
    }

    /// Sets the default. Generated clients send it.
    pub fn or(self, default: impl Into<Value>) -> Schema {
        self.with("default", default)
    }

    /// Makes it a component of the document. Generated clients get a type of this name.
    pub fn named(self, name: &str) -> Schema {
        self.with("title", name)
    }

    pub fn nullable(self) -> Schema {
        let types = json!([self.keywords["type"], "null"]);
        self.with("type", types)
    }

    /// Adds another schema's fields. Its other keywords replace this one's.
    pub fn and(mut self, other: Schema) -> Schema {
        self.is_required |= other.is_required;
        let Value::Object(keywords) = other.keywords else { return self };
        for (keyword, value) in keywords {
            match (keyword.as_str(), &mut self.keywords[&keyword], value) {
                ("properties", Value::Object(own), Value::Object(more)) => own.extend(more),
                ("required", Value::Array(own), Value::Array(more)) => own.extend(more),
                (_, own, value) => *own = value,
            }
        }
        self
    }
}

pub fn any() -> Schema {
    json!({}).into()
}

pub fn string() -> Schema {
    any().with("type", "string")
}

/// Raw bytes.
pub fn binary() -> Schema {
    string().with("format", "binary")
}

/// A stream of server-sent events. It has no type, since tools disagree on whether a schema
/// describes the stream or each event.
pub fn events(description: &str) -> Schema {
    any().about(description)
}

/// One of these strings.
pub fn choice(names: &[&str]) -> Schema {
    string().with("enum", names)
}

pub fn boolean() -> Schema {
    any().with("type", "boolean")
}

pub fn number() -> Schema {
    any().with("type", "number")
}

pub fn integer() -> Schema {
    any().with("type", "integer")
}

/// An integer with a minimum.
pub fn at_least(min: i64) -> Schema {
    integer().with("minimum", min)
}

/// An integer in an inclusive range.
pub fn range(min: u32, max: u32) -> Schema {
    at_least(min.into()).with("maximum", max)
}

/// A number from 0 to 1.
pub fn fraction() -> Schema {
    number().with("minimum", 0).with("maximum", 1)
}

pub fn array(items: Schema) -> Schema {
    any().with("type", "array").with("items", items.keywords)
}

/// An object with any keys.
pub fn map(values: Schema) -> Schema {
    any().with("type", "object").with("additionalProperties", values.keywords)
}

/// An object whose fields are optional unless they are marked as required.
pub fn object(fields: impl Into<Vec<Property>>) -> Schema {
    object_of(fields.into(), false)
}

/// An object whose fields are all required.
pub fn record(fields: impl Into<Vec<Property>>) -> Schema {
    object_of(fields.into(), true)
}

fn object_of(fields: Vec<Property>, requires_all: bool) -> Schema {
    let required = fields.iter().filter(|(_, schema)| requires_all || schema.is_required);
    let required: Vec<_> = required.map(|(name, _)| *name).collect();
    let properties: Value = fields.into_iter().map(|(name, it)| (name, it.keywords)).collect();
    let object = any().with("type", "object").with("properties", properties);
    if required.is_empty() { object } else { object.with("required", required) }
}

pub fn any_of(first: Schema, second: Schema) -> Schema {
    any().with("anyOf", vec![first.keywords, second.keywords])
}

/// Refers to a component that is defined elsewhere.
pub fn reference(name: &str) -> Schema {
    any().with("$ref", format!("#/components/schemas/{name}"))
}

/// A row of the table of generation parameters.
///
/// # Panics
/// If the table has no such row.
pub fn parameter(name: &str) -> Schema {
    options::parameter(name).expect("the table has this parameter").schema().into()
}
