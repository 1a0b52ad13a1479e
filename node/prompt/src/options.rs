//! The table of a job's parameters, and its options by name.
//!
//! Every interface sets the options with [`set`] and reports them with [`values`], so an option has
//! one name, one range and one error. A field that is 0 or empty is not set.

pub mod editing;
mod names;
mod parameter;
mod rules;
mod table;
#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use crate::legacy::NAMES;
pub use names::{Choice, NOISES, PREPROCESSORS, SAMPLERS, SCHEDULERS, find, label_of};
pub use parameter::{Group, Parameter, Values};
pub use rules::{
    are_set, controls, controls_mut, normalize, output_size, skips_first_pass, unaligned_side,
};
pub use table::{
    GUIDANCE_MAX, IMAGES_MAX, LORA_WEIGHT_MAX, PRIORITY_MAX, SIDE_MULTIPLE, SIDES, STEPS_MAX,
    STRENGTH_MIN, UPSCALE_STRENGTH_MIN,
};

use atelier_proto::client::v1 as wire;
use parameter::Field;
use serde_json::Value;
use std::fmt;
use std::ops::RangeInclusive;

/// The feature level from which a cluster applies any option.
pub const LEVEL: u32 = 15;
/// Bytes of a ControlNet's name, and of a value that an error repeats.
const NAME_BYTES_MAX: usize = 128;

/// An option that cannot be applied as it is.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OptionError {
    /// The option's name.
    pub name: String,
    /// What would be valid.
    pub expected: String,
    /// What was given.
    pub got: String,
    /// What to do about a rule between options. The message has it instead of `expected` and `got`.
    advice: Option<&'static str>,
}

impl OptionError {
    fn new(name: &str, expected: impl fmt::Display, got: impl fmt::Display) -> OptionError {
        let (expected, got) = (expected.to_string(), got.to_string());
        OptionError { name: name.to_owned(), expected, got, advice: None }
    }

    fn advise(self, advice: &'static str) -> OptionError {
        OptionError { advice: Some(advice), ..self }
    }
}

impl fmt::Display for OptionError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.advice {
            Some(advice) => write!(out, "{}: {advice}", self.name),
            None => write!(out, "{}: expected {}, got {}", self.name, self.expected, self.got),
        }
    }
}

impl std::error::Error for OptionError {}

/// Lists the options that [`set`] takes. The control image is not one: it is uploaded.
pub fn named() -> impl Iterator<Item = &'static Parameter> {
    table::NAMED.iter()
}

/// Lists the basic numeric parameters, which each interface reads itself.
pub fn basic() -> impl Iterator<Item = &'static Parameter> {
    table::BASIC.iter()
}

/// Finds a basic parameter or a named option.
pub fn parameter(name: &str) -> Option<&'static Parameter> {
    basic().chain(named()).find(|parameter| parameter.name == name)
}

/// Sets an option from its text. Samplers and schedules may have the webui's names.
///
/// # Errors
/// For an unknown name, and for a value that the option cannot have. `image` is then unchanged.
pub fn set(image: &mut wire::TextToImage, name: &str, text: &str) -> Result<(), OptionError> {
    let Some(option) = named().find(|option| option.name == name) else {
        let names = listed(named().map(|option| option.name));
        return Err(OptionError::new("option", names, format_args!("{name:?}")));
    };
    let (text, mut changed) = (text.trim(), options_of(image));
    if store(option, &mut changed, text).is_none() {
        let got = &text[..text.floor_char_boundary(NAME_BYTES_MAX)];
        return Err(OptionError::new(name, option.expected(), format_args!("{got:?}")));
    }
    // An explicit default must not turn a ControlNet on.
    image.control = changed.control.filter(|control| *control != wire::Control::default());
    image.editing = changed.editing.filter(|editing| *editing != wire::Editing::default());
    (image.sampling, image.upscale) = (changed.sampling, changed.upscale);
    Ok(())
}

/// Lists the options that are set, in the order of [`named`], as JSON strings and numbers.
pub fn values(image: &wire::TextToImage) -> Vec<(&'static str, Value)> {
    stored(image).into_iter().map(|(option, value)| (option.name, value)).collect()
}

/// Returns the feature level that a job's options need; [`LEVEL`] at least.
pub fn level(image: &wire::TextToImage) -> u32 {
    newest(image).0
}

/// Returns the kind of a job that has options: that of its newest one.
pub fn kind(image: &wire::TextToImage) -> &'static str {
    newest(image).1
}

/// Whether [`kind`] returns this kind for any job.
pub fn is_kind(kind: &str) -> bool {
    named().any(|option| option.kind == kind)
}

/// Returns a JSON value as [`set`] reads it.
pub fn text_of(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(number) if number.is_f64() => number.as_f64().unwrap_or_default().to_string(),
        other => other.to_string(),
    }
}

/// Returns the feature level and the kind of a job's newest option.
fn newest(image: &wire::TextToImage) -> (u32, &'static str) {
    let options = stored(image).into_iter().map(|(option, _)| (option.level, option.kind));
    // A job may have a result's size without any option of its group.
    let is_framed = unaligned_side(image).is_some() || image.editing.is_some();
    let size = is_framed.then_some((editing::LEVEL, editing::KIND));
    options.chain(size).max().unwrap_or((LEVEL, table::NAMED[0].kind))
}

/// Lists the options that are set, with their values.
pub(crate) fn stored(image: &wire::TextToImage) -> Vec<(&'static Parameter, Value)> {
    if !are_set(image) {
        return Vec::new();
    }
    let mut copy = options_of(image);
    named().filter_map(|option| Some((option, load(option, &mut copy)?))).collect()
}

fn load(option: &Parameter, image: &mut wire::TextToImage) -> Option<Value> {
    match option.field {
        Field::None => None,
        Field::Text(field) => {
            Some(field(image).as_str()).filter(|it| !it.is_empty()).map(Value::from)
        }
        // JSON has no NaN, which must still reach validation.
        Field::Number(field) if !field(image).is_finite() => Some(field(image).to_string().into()),
        Field::Number(field) => Some(*field(image)).filter(|it| *it != 0.0).map(Value::from),
        Field::Integer(field) => Some(*field(image)).filter(|it| *it != 0).map(Value::from),
        Field::ControlNet(field) => {
            let wire::Control { name, scale, .. } = field(image);
            let scale = if *scale == 0.0 { 1.0 } else { *scale };
            (!name.is_empty()).then(|| format!("{name}:{scale}").into())
        }
    }
}

/// Returns `None` if the option cannot have this value.
fn store(option: &Parameter, image: &mut wire::TextToImage, text: &str) -> Option<()> {
    match (&option.values, option.field) {
        (Values::Choice(choices), Field::Text(field)) => {
            find(choices, text)?.name.clone_into(field(image));
        }
        (Values::Number(range), Field::Number(field)) => {
            *field(image) = text.parse().ok().filter(|number| range.contains(number))?;
        }
        (Values::Integer(range) | Values::Side(range), Field::Integer(field)) => {
            let whole = text.strip_suffix(".0").unwrap_or(text);
            *field(image) = whole.parse().ok().filter(|number| range.contains(number))?;
        }
        (Values::ControlNet(scales), Field::ControlNet(field)) => {
            let control = field(image);
            (control.name, control.scale) = name_and_scale(text, scales)?;
        }
        _ => return None,
    }
    Some(())
}

fn clear(option: &Parameter, image: &mut wire::TextToImage) {
    match option.field {
        Field::Text(field) => field(image).clear(),
        Field::Number(field) => *field(image) = 0.0,
        Field::Integer(field) => *field(image) = 0,
        Field::None | Field::ControlNet(_) => {}
    }
}

/// Copies the options without the prompts.
fn options_of(image: &wire::TextToImage) -> wire::TextToImage {
    wire::TextToImage {
        sampling: image.sampling.clone(),
        control: image.control.clone(),
        upscale: image.upscale.clone(),
        editing: image.editing.clone(),
        ..wire::TextToImage::default()
    }
}

fn name_and_scale(text: &str, scales: &RangeInclusive<f64>) -> Option<(String, f64)> {
    let (name, scale) = text.rsplit_once(':').unwrap_or((text, "1"));
    let (name, scale) = (name.trim(), scale.trim().parse().ok()?);
    let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len()) && scales.contains(&scale);
    is_valid.then(|| (name.to_owned(), scale))
}

fn listed<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    format!("one of {}", Vec::from_iter(names).join(", "))
}
