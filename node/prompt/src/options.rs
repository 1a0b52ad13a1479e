//! A job's sampling, ControlNet and upscale options, by name.
//!
//! Every interface sets them with [`set`] and reports them with [`values`], so an option has one
//! name, one range and one error. A field that is 0 or empty is not set.

mod names;
mod rules;
#[cfg(test)]
mod tests;

pub use names::{Choice, NOISES, PREPROCESSORS, SAMPLERS, SCHEDULERS, find, label_of};
pub use rules::{
    UPSCALE_STRENGTH_MIN, are_set, controls, controls_mut, normalize, output_size, skips_first_pass,
};

use atelier_proto::client::v1 as wire;
use serde_json::Value;
use std::fmt;
use std::ops::RangeInclusive;

/// The feature level from which a cluster applies these options.
pub const LEVEL: u32 = 15;
/// The names of the options. The control image is not one: it is uploaded.
pub const NAMES: [&str; 18] = [
    "sampler",
    "scheduler",
    "shift",
    "noise",
    "control",
    "control_start",
    "control_end",
    "control_preprocess",
    "canny_low",
    "canny_high",
    "upscale",
    "upscale_width",
    "upscale_height",
    "upscale_strength",
    "upscale_steps",
    "upscale_sampler",
    "upscale_scheduler",
    "upscale_control",
];

const SCALES: RangeInclusive<f64> = 0.01..=4.0;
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
}

impl OptionError {
    fn new(name: &str, expected: impl fmt::Display, got: impl fmt::Display) -> OptionError {
        OptionError { name: name.to_owned(), expected: expected.to_string(), got: got.to_string() }
    }
}

impl fmt::Display for OptionError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: expected {}, got {}", self.name, self.expected, self.got)
    }
}

impl std::error::Error for OptionError {}

/// Where an option is stored, and what it may be.
enum Slot<'a> {
    Choice(&'a mut String, &'static [Choice]),
    Number(&'a mut f64, RangeInclusive<f64>),
    Count(&'a mut u32, RangeInclusive<u32>),
    ControlNet(&'a mut wire::Control),
}

/// Sets an option from its text. Samplers and schedules may have the webui's names.
///
/// # Errors
/// For an unknown name, and for a value that the option cannot have. `image` is then unchanged.
pub fn set(image: &mut wire::TextToImage, name: &str, text: &str) -> Result<(), OptionError> {
    let text = text.trim();
    let refused = |expected: String| {
        let got = &text[..text.floor_char_boundary(NAME_BYTES_MAX)];
        OptionError::new(name, expected, format_args!("{got:?}"))
    };
    let mut changed = options_of(image);
    match slot(&mut changed, name) {
        None => return Err(OptionError::new("option", listed(NAMES), format_args!("{name:?}"))),
        Some(Slot::Choice(field, choices)) => {
            let unknown = || refused(listed(choices.iter().map(|choice| choice.name)));
            find(choices, text).ok_or_else(unknown)?.name.clone_into(field);
        }
        Some(Slot::Number(field, range)) => {
            let number = text.parse().ok().filter(|number| range.contains(number));
            *field = number.ok_or_else(|| refused(span("a number", &range)))?;
        }
        Some(Slot::Count(field, range)) => {
            let whole = text.strip_suffix(".0").unwrap_or(text);
            let count = whole.parse().ok().filter(|count| range.contains(count));
            *field = count.ok_or_else(|| refused(span("a whole number", &range)))?;
        }
        Some(Slot::ControlNet(control)) => {
            let expected = || refused(span("NAME or NAME:SCALE, with a scale", &SCALES));
            (control.name, control.scale) = name_and_scale(text).ok_or_else(expected)?;
        }
    }
    // An explicit default must not turn a ControlNet on.
    image.control = changed.control.filter(|control| *control != wire::Control::default());
    (image.sampling, image.upscale) = (changed.sampling, changed.upscale);
    Ok(())
}

/// Lists the options that are set, in the order of [`NAMES`], as JSON strings and numbers.
pub fn values(image: &wire::TextToImage) -> Vec<(&'static str, Value)> {
    if !are_set(image) {
        return Vec::new();
    }
    let mut copy = options_of(image);
    let value = |name| {
        let value = match slot(&mut copy, name)? {
            Slot::Choice(text, _) => (!text.is_empty()).then(|| text.as_str().into()),
            // JSON has no NaN, which must still reach validation.
            Slot::Number(number, _) if !number.is_finite() => Some(number.to_string().into()),
            Slot::Number(number, _) => (*number != 0.0).then(|| (*number).into()),
            Slot::Count(count, _) => (*count != 0).then(|| (*count).into()),
            Slot::ControlNet(wire::Control { name, scale, .. }) => {
                let scale = if *scale == 0.0 { 1.0 } else { *scale };
                (!name.is_empty()).then(|| format!("{name}:{scale}").into())
            }
        };
        Some((name, value?))
    };
    NAMES.into_iter().filter_map(value).collect()
}

/// Returns a JSON value as [`set`] reads it.
pub fn text_of(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(number) if number.is_f64() => number.as_f64().unwrap_or_default().to_string(),
        other => other.to_string(),
    }
}

fn slot<'a>(image: &'a mut wire::TextToImage, name: &str) -> Option<Slot<'a>> {
    use Slot::{Choice, ControlNet, Count, Number};
    if name.starts_with("upscale") {
        let upscale = image.upscale.get_or_insert_default();
        return Some(match name {
            "upscale" => Number(&mut upscale.factor, 1.0..=4.0),
            "upscale_width" => Count(&mut upscale.width, rules::SIDES),
            "upscale_height" => Count(&mut upscale.height, rules::SIDES),
            "upscale_strength" => Number(&mut upscale.strength, UPSCALE_STRENGTH_MIN..=1.0),
            "upscale_steps" => Count(&mut upscale.steps, 1..=50),
            "upscale_sampler" => Choice(&mut upscale.sampler, &SAMPLERS),
            "upscale_scheduler" => Choice(&mut upscale.scheduler, &SCHEDULERS),
            "upscale_control" => ControlNet(upscale.control.get_or_insert_default()),
            _ => return None,
        });
    }
    if name.starts_with("control") || name.starts_with("canny") {
        let control = image.control.get_or_insert_default();
        return Some(match name {
            "control" => ControlNet(control),
            "control_start" => Number(&mut control.start, 0.0..=1.0),
            "control_end" => Number(&mut control.end, 0.01..=1.0),
            "control_preprocess" => Choice(&mut control.preprocess, &PREPROCESSORS),
            "canny_low" => Count(&mut control.canny_low, 1..=255),
            "canny_high" => Count(&mut control.canny_high, 1..=255),
            _ => return None,
        });
    }
    let sampling = image.sampling.get_or_insert_default();
    Some(match name {
        "sampler" => Choice(&mut sampling.sampler, &SAMPLERS),
        "scheduler" => Choice(&mut sampling.scheduler, &SCHEDULERS),
        "shift" => Number(&mut sampling.shift, 0.1..=20.0),
        "noise" => Choice(&mut sampling.noise, &NOISES),
        _ => return None,
    })
}

/// Copies the options without the prompts.
fn options_of(image: &wire::TextToImage) -> wire::TextToImage {
    wire::TextToImage {
        sampling: image.sampling.clone(),
        control: image.control.clone(),
        upscale: image.upscale.clone(),
        ..wire::TextToImage::default()
    }
}

fn name_and_scale(text: &str) -> Option<(String, f64)> {
    let (name, scale) = text.rsplit_once(':').unwrap_or((text, "1"));
    let (name, scale) = (name.trim(), scale.trim().parse().ok()?);
    let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len()) && SCALES.contains(&scale);
    is_valid.then(|| (name.to_owned(), scale))
}

fn listed<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    format!("one of {}", Vec::from_iter(names).join(", "))
}

fn span<N: fmt::Display>(what: &str, range: &RangeInclusive<N>) -> String {
    format!("{what} from {} to {}", range.start(), range.end())
}
