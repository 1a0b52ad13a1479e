//! Reads a request's JSON object field by field, and collects all errors.
//!
//! Clients of these dialects write numbers as integers, floats or text, and leave a field open by
//! `null` as well as by leaving it out; all of that is taken.

use super::error::{Fault, Problem};
use super::request::SMALL_BYTES;
use atelier_api::json::{self, VALUES_MAX};
use atelier_api::messages::{describe_fault, excerpt};
use atelier_engine::text_to_image::{self, ParametersError};
use atelier_state::limits::{NAME_BYTES_MAX, PRIORITY_MAX};
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

/// The fields of one request.
pub struct Fields {
    fields: Map<String, Value>,
    faults: Vec<Fault>,
    /// The fields of the faults.
    faulty: BTreeSet<String>,
    /// The names that a handler has looked up.
    read: Mutex<BTreeSet<String>>,
}

impl Fields {
    /// Reads a body; an empty one is an object without fields.
    ///
    /// # Errors
    /// Says where the JSON breaks off, or what came instead of an object.
    pub fn read(body: &[u8]) -> Result<Fields, Problem> {
        let fault = |message: String, kind| {
            Err(Problem::invalid(vec![Fault { field: String::new(), message, kind }]))
        };
        let body = &*utf8(body);
        if body.iter().all(u8::is_ascii_whitespace) {
            return Ok(Fields::of(Map::new()));
        }
        if json::has_too_many(body) {
            let message = format!("body: more than {VALUES_MAX} values; leave out unused fields");
            return fault(message, "too_long");
        }
        match json::parse(body) {
            Ok(Value::Object(fields)) => Ok(Fields::of(fields)),
            Ok(other) => {
                let (got, hint) = (kind_of(&other), "send fields in braces, {\"prompt\": …}");
                fault(format!("body: expected a JSON object, got {got}; {hint}"), "dict_type")
            }
            Err(error) => {
                let hint = "send JSON in UTF-8, such as {\"prompt\": \"a cat\"}";
                fault(format!("body: expected JSON, got {error}; {hint}"), "json_invalid")
            }
        }
    }

    /// Fields that came in another form.
    pub fn of(fields: Map<String, Value>) -> Fields {
        Fields { fields, faults: Vec::new(), faulty: BTreeSet::new(), read: Mutex::default() }
    }

    /// The body as it came, but for what was taken out of it, and for fields that are long, such as pictures for scripts: an
    /// echo is held until its pictures are drawn.
    pub fn echo(&self) -> Value {
        let mut left = SMALL_BYTES;
        let fits = |(name, value): &(&String, &Value)| {
            let rest = left.checked_sub(name.len() + length(value));
            left = rest.unwrap_or(left);
            rest.is_some()
        };
        let fields = self.fields.iter().filter(fits);
        Value::Object(fields.map(|(name, value)| (name.clone(), value.clone())).collect())
    }

    fn get(&self, name: &str) -> Option<&Value> {
        let value = self.fields.get(name)?;
        self.read.lock().unwrap_or_else(PoisonError::into_inner).insert(name.to_owned());
        Some(value)
    }

    /// Gives a field the value of another spelling, unless they differ; then that one stays unread.
    pub fn alias(&mut self, other: &str, name: &str) {
        let Some(value) = self.fields.get(other).cloned() else { return };
        self.fill(name, value.clone());
        if self.fields.get(name) == Some(&value) {
            self.get(other);
        }
    }

    /// Lists the fields that have a value, that nothing has read, and that are not harmless.
    pub fn unread(&self, is_harmless: impl Fn(&str, &Value) -> bool) -> Vec<String> {
        let read = self.read.lock().unwrap_or_else(PoisonError::into_inner);
        let is_lost = |(name, value): &(&String, &Value)| {
            !read.contains(*name) && !is_empty(value) && !is_harmless(name, value)
        };
        let shown = |name: &String| name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned();
        self.fields.iter().filter(is_lost).map(|(name, _)| shown(name)).collect()
    }

    pub fn text(&mut self, name: &str) -> Option<String> {
        match self.get(name)? {
            Value::Null => None,
            Value::String(text) => Some(text.clone()),
            other => {
                let got = kind_of(other);
                self.fault(name, format!("{name}: expected a string, got {got}"), "string_type");
                None
            }
        }
    }

    /// A text, taken out of the fields: it is long, and not to be held longer than needed.
    pub fn take_text(&mut self, name: &str) -> Option<String> {
        match self.take(name)? {
            Value::Null => None,
            Value::String(text) => Some(text),
            other => {
                let got = kind_of(&other);
                self.fault(name, format!("{name}: expected a string, got {got}"), "string_type");
                None
            }
        }
    }

    /// A value, taken out of the fields; the field is then left open.
    pub fn take(&mut self, name: &str) -> Option<Value> {
        self.get(name)?;
        self.fields.get_mut(name).map(Value::take)
    }

    /// Gives a field that was left open a value.
    pub fn fill(&mut self, name: &str, value: Value) {
        if self.fields.get(name).is_none_or(Value::is_null) {
            self.fields.insert(name.to_owned(), value);
        }
    }

    pub fn float(&mut self, name: &str) -> Option<f64> {
        let value = self.get(name)?;
        let number = match value {
            Value::Null => return None,
            Value::String(text) if text.is_empty() => return None,
            Value::String(text) => {
                text.trim().parse().ok().filter(|number: &f64| number.is_finite())
            }
            other => other.as_f64(),
        };
        if number.is_none() {
            let message = format!("{name}: expected a number, got {value}");
            self.fault(name, message, "float_type");
        }
        number
    }

    /// A whole number that is not negative.
    pub fn number(&mut self, name: &str) -> Option<u64> {
        let value = self.get(name)?;
        if matches!(value, Value::Null) || value.as_str() == Some("") {
            return None;
        }
        let number = whole(value);
        if number.is_none() {
            let message = format!("{name}: expected a non-negative integer, got {value}");
            self.fault(name, message, "int_type");
        }
        number
    }

    /// A whole number of 32 bits that is not negative.
    pub fn small(&mut self, name: &str) -> Option<u32> {
        let number = self.number(name)?;
        let small = u32::try_from(number).ok();
        if small.is_none() {
            let message = format!("{name}: expected at most {}, got {number}", u32::MAX);
            self.fault(name, message, "int_type");
        }
        small
    }

    /// The field `priority`.
    pub fn priority(&mut self) -> Option<u32> {
        let priority = self.small("priority")?;
        if priority > u32::from(PRIORITY_MAX) {
            let message =
                format!("priority {priority}: expected 0 to {PRIORITY_MAX}, which is the highest");
            self.fault("priority", message, "value_error");
            return None;
        }
        Some(priority)
    }

    /// A seed; none, -1 and nothing leave it to chance.
    pub fn seed(&mut self, name: &str) -> Option<u64> {
        let is_open = |value: &Value| value.as_f64() == Some(-1.0) || value.as_str() == Some("-1");
        let is_below = |value: &Value| value.as_f64().is_some_and(|number| number < 0.0);
        match self.get(name) {
            Some(value) if is_open(value) => None,
            Some(value) if is_below(value) => {
                let message = format!(
                    "{name}: expected a non-negative integer, or -1 for random, got {value}"
                );
                self.fault(name, message, "value_error");
                None
            }
            _ => self.number(name),
        }
    }

    pub fn flag(&mut self, name: &str) -> Option<bool> {
        match self.get(name)? {
            Value::Null => None,
            Value::Bool(flag) => Some(*flag),
            other => {
                let message = format!("{name}: expected true or false, got {other}");
                self.fault(name, message, "bool_type");
                None
            }
        }
    }

    /// Yes or no as some clients write it: true, or a number other than 0, as text too.
    pub fn flag_or_number(&mut self, name: &str) -> bool {
        match self.get(name) {
            Some(Value::Number(_) | Value::String(_)) => self.float(name).unwrap_or(0.0) != 0.0,
            _ => self.flag(name).unwrap_or(false),
        }
    }

    pub fn value(&self, name: &str) -> Option<&Value> {
        self.get(name).filter(|value| !value.is_null())
    }

    /// Refuses fields of other names: whoever mistypes one would draw something else than they asked for.
    pub fn only(&mut self, known: &[&str]) {
        let is_known = |name: &String| known.contains(&name.as_str());
        let unknown: Vec<_> = self.fields.keys().filter(|name| !is_known(name)).cloned().collect();
        let known = known.join(", ");
        for name in unknown {
            let message = format!("{name}: no such field; expected {known}");
            self.fault(&name, message, "extra_forbidden");
        }
    }

    /// Notes what is wrong with a field. Of several faults the first one counts: the others follow from it.
    pub fn fault(&mut self, field: &str, message: String, kind: &'static str) {
        let field = excerpt(field);
        if self.faulty.insert(field.clone()) {
            self.faults.push(Fault { field, message: excerpt(message), kind });
        }
    }

    /// Notes that a field breaks a limit of a job's parameters.
    pub fn out_of_range(&mut self, field: &str, error: ParametersError) {
        self.fault(
            field,
            describe_fault(&text_to_image::Fault::Limit(error)).to_string(),
            "value_error",
        );
    }

    /// Ends the reading.
    ///
    /// # Errors
    /// With the faults.
    pub fn end(self) -> Result<(), Problem> {
        if self.faults.is_empty() { Ok(()) } else { Err(Problem::invalid(self.faults)) }
    }
}

/// Removes a byte order mark. Windows PowerShell writes one, and by default UTF-16.
pub fn utf8(body: &[u8]) -> std::borrow::Cow<'_, [u8]> {
    atelier_files::text::to_utf8(body).unwrap_or(body.into())
}

pub(crate) fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

/// About as many bytes as a value takes.
fn length(value: &Value) -> usize {
    let inner: usize = match value {
        Value::String(text) => text.len(),
        Value::Array(list) => list.iter().map(length).sum(),
        Value::Object(fields) => {
            fields.iter().map(|(name, value)| name.len() + length(value)).sum()
        }
        _ => 0,
    };
    size_of::<Value>() + inner
}

fn whole(value: &Value) -> Option<u64> {
    match value {
        Value::Number(number) => number.as_u64().or_else(|| {
            let float = number.as_f64()?;
            // Beyond 2^53 a float names no whole number of its own.
            let is_whole = float.fract() == 0.0 && (0.0..=9_007_199_254_740_992.0).contains(&float);
            is_whole.then_some(float as u64)
        }),
        Value::String(text) => text.trim().parse().ok(),
        _ => None,
    }
}

fn kind_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "true or false",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(text: &str) -> Fields {
        Fields::read(text.as_bytes()).expect("an object")
    }

    #[test]
    fn a_body_has_a_bound_of_values_and_texts_are_one_each() {
        let body = |value: &str, count: usize| format!("{{\"x\":[{}0]}}", value.repeat(count));
        let read = |text: String| Fields::read(text.as_bytes()).is_ok();
        assert!(read(body("1,", VALUES_MAX - 10)) && !read(body("1,", VALUES_MAX)));
        assert!(!read(body("{\"\":0},", VALUES_MAX / 2)));
        assert!(read(format!("{{\"x\":\"{}\\\"\"}}", "a,[{".repeat(VALUES_MAX))));
    }

    #[test]
    fn numbers_come_in_the_shapes_that_clients_write() {
        let mut read = fields(r#"{"a": 7, "b": 7.0, "c": "7", "d": null, "e": "", "s": -1}"#);
        let numbers: Vec<_> = ["a", "b", "c", "d", "e", "f"].map(|name| read.number(name)).into();
        assert_eq!(numbers, [Some(7), Some(7), Some(7), None, None, None]);
        assert_eq!((read.seed("s"), read.seed("a")), (None, Some(7)));
        assert_eq!((read.float("c"), read.flag_or_number("c")), (Some(7.0), true));
        assert!(read.end().is_ok());
    }

    #[test]
    fn an_echo_leaves_out_what_is_long() {
        let picture = "A".repeat(SMALL_BYTES);
        let body = serde_json::json!({ "prompt": "a cat", "scripts": { "pose": [picture] } });
        let echo = fields(&body.to_string()).echo();
        assert_eq!(echo, serde_json::json!({ "prompt": "a cat" }));
    }

    #[test]
    fn every_fault_is_told_with_what_came() {
        let mut read = fields(r#"{"prompt": 3, "steps": 1.5, "n": -2, "stream": "yes"}"#);
        let _ = (read.text("prompt"), read.number("steps"), read.number("n"), read.flag("stream"));
        let problem = read.end().expect_err("four faults");
        assert_eq!(problem.faults.len(), 4);
        assert!(problem.message.contains("prompt: expected a string, got a number"));
        assert!(problem.message.contains("steps: expected a non-negative integer, got 1.5"));
    }

    #[test]
    fn fields_that_nobody_knows_are_told() {
        let mut read = fields(r#"{"prompt": "a cat", "sed": 7}"#);
        read.only(&["prompt", "seed"]);
        let problem = read.end().expect_err("sed");
        assert_eq!(problem.message, "sed: no such field; expected prompt, seed");
    }

    #[test]
    fn faults_beyond_the_first_are_counted() {
        let mut read = Fields::of((0..100).map(|at| (at.to_string(), Value::Null)).collect());
        read.only(&["prompt"]);
        let problem = read.end().expect_err("unknown fields");
        assert_eq!(problem.faults.len(), 17);
        assert!(problem.message.contains("; 84 more faults"), "{}", problem.message);
    }

    #[test]
    fn what_is_no_object_is_told() {
        let refused = |text: &str| Fields::read(text.as_bytes()).err().expect("refused").message;
        assert!(refused("[1]").contains("expected a JSON object, got a list"));
        assert!(refused("{\"prompt\": ").contains("expected JSON, got EOF"));
        assert!(Fields::read(b" \n").is_ok());
    }
}
