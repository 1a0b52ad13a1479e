//! Turns the fields of one row into a job's options.
//!
//! Numbers follow the rules of the HTTP API: `7`, `7.0` and `"7"` are equal, `null` and `""` leave
//! a field unset, and the seed -1 is random. Cells of a table may also have a decimal comma.

use std::path::PathBuf;

use atelier_client::{JobId, Lora};
use atelier_prompt::options;
use serde_json::{Map, Value};

use crate::cli::job::options::{JobOptions, NEEDS_GUIDANCE, strength};
use crate::cli::parse::size;

/// The fields of a row other than [`options::named`].
const FIELDS: &[&str] = &[
    "prompt",
    "size",
    "width",
    "height",
    "steps",
    "seed",
    "images",
    "image",
    "mask",
    "strength",
    "guidance",
    "negative_prompt",
    "loras",
    "priority",
    "tenant",
    "idempotency_key",
    "job_id",
    "deadline_s",
    "max_runtime_s",
    "keep",
    "raw_prompt",
    "cfg_scale",
    "filename",
    "control_image",
    "webhook",
];
/// Above 2^53, a float stands for several integers.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;

/// Lists the fields that a row may have.
pub(super) fn field_names() -> impl Iterator<Item = &'static str> {
    FIELDS.iter().copied().chain(options::named().map(|option| option.name))
}

/// Whether a row may have this field.
pub(super) fn is_field(name: &str) -> bool {
    field_names().any(|field| field == name)
}

/// The fields of one row, before they are checked.
#[derive(Default)]
pub(super) struct Record {
    pub(super) fields: Map<String, Value>,
    /// Whether the values are cells of a spreadsheet.
    pub(super) is_table: bool,
    /// Whether it is a line of the webui's options.
    pub(super) is_webui: bool,
    /// What the row asks for that is not applied. These are stored with its job.
    pub(super) warnings: Vec<String>,
    /// The keys of a JSON object that are notes.
    pub(super) notes: Vec<String>,
}

impl Record {
    pub(super) fn of_prompt(prompt: &str) -> Self {
        Self { fields: Map::from_iter([("prompt".to_owned(), prompt.into())]), ..Self::default() }
    }

    /// Returns the prompt and the options. `flags` supply the fields that are unset.
    pub(super) fn job(&self, flags: &JobOptions) -> Result<(String, JobOptions), String> {
        let mut job = flags.clone();
        let (width, height) = self.size()?.unwrap_or(flags.sides());
        job.size = None;
        job.width = self.whole("width", u32::MAX)?.unwrap_or(width);
        job.height = self.whole("height", u32::MAX)?.unwrap_or(height);
        job.steps = self.whole("steps", u32::MAX)?.unwrap_or(job.steps);
        job.seed = Some(self.seed(job.seed.flatten())?);
        job.images = self.whole("images", u32::MAX)?.unwrap_or(job.images);
        job.image = self.text("image")?.map(PathBuf::from).or(job.image);
        job.mask = self.text("mask")?.map(PathBuf::from).or(job.mask);
        let own = self.float("strength")?.map(strength).transpose();
        job.strength = own.map_err(|why| format!("strength: {why}"))?.or(job.strength);
        job.guidance = self.guidance()?.or(job.guidance);
        job.negative_prompt = self.text("negative_prompt")?.unwrap_or(job.negative_prompt);
        job.loras = self.loras().map_err(|why| format!("loras: {why}"))?.unwrap_or(job.loras);
        job.priority = self.whole("priority", options::PRIORITY_MAX)?.or(job.priority);
        job.tenant = self.text("tenant")?.unwrap_or(job.tenant);
        job.idempotency_key = self.text("idempotency_key")?.unwrap_or_default();
        let id = self.text("job_id")?.map(|text| text.parse::<JobId>()).transpose();
        job.job_id = id.map_err(|why| format!("job_id: {why}"))?;
        job.deadline = self.whole("deadline_s", u32::MAX)?.or(job.deadline);
        job.max_runtime = self.whole("max_runtime_s", u32::MAX)?.or(job.max_runtime);
        job.keep = self.flag("keep")?.unwrap_or(job.keep);
        job.webhook = self.text("webhook")?.filter(|url| !url.is_empty()).or(job.webhook);
        job.raw_prompt = self.flag("raw_prompt")?.unwrap_or(job.raw_prompt);
        let control_image = self.text("control_image")?.filter(|path| !path.is_empty());
        job.named.control_image = control_image.map(PathBuf::from).or(job.named.control_image);
        for name in options::named().map(|option| option.name) {
            let Some(text) = self.filled(name).map(options::text_of) else { continue };
            job.named.set(name, &if self.is_table { with_decimal_points(&text) } else { text })?;
        }
        if job.image.is_none() && (job.mask.is_some() || job.strength.is_some()) {
            return Err(
                "mask and strength: need an input image; add image, or remove them".to_owned()
            );
        }
        // The webui takes a negative prompt without guidance, so there it is only a warning.
        job.is_negative_optional = self.is_webui;
        if job.drops_negative_prompt() && !self.is_webui && self.filled("cfg_scale").is_none() {
            return Err(format!("negative_prompt: {NEEDS_GUIDANCE}"));
        }
        Ok((self.text("prompt")?.unwrap_or_default(), job))
    }

    /// Returns the name of the output file. JSON may give a number.
    pub(super) fn filename(&self) -> Result<Option<String>, String> {
        match self.filled("filename") {
            Some(Value::Number(number)) => Ok(Some(number.to_string())),
            _ => Ok(self.text("filename")?.filter(|name| !name.trim().is_empty())),
        }
    }

    fn size(&self) -> Result<Option<(u32, u32)>, String> {
        let Some(value) = self.filled("size") else { return Ok(None) };
        if self.filled("width").or(self.filled("height")).is_some() {
            return Err("size: cannot be combined with width or height; remove one".to_owned());
        }
        size(&options::text_of(value)).map(Some).map_err(|why| format!("size: {why}, got {value}"))
    }

    /// The webui's CFG scale is the guidance scale plus 1; 1 and less mean no guidance.
    fn guidance(&self) -> Result<Option<f32>, String> {
        match (self.float("guidance")?, self.float("cfg_scale")?) {
            (Some(_), Some(_)) => Err("guidance and cfg_scale: use only one".to_owned()),
            (None, Some(cfg)) if cfg < 0.0 => {
                Err(format!("cfg_scale: expected 0 or more, got {cfg}"))
            }
            (own, cfg) => Ok(own.or(cfg.map(|cfg| (cfg - 1.0).max(0.0))).map(|it| it as f32)),
        }
    }

    /// Whether `cfg_scale` turns guidance on.
    pub(super) fn is_guided_by_cfg_scale(&self) -> bool {
        self.float("cfg_scale").is_ok_and(|scale| scale.is_some_and(|scale| scale > 1.0))
    }

    fn text(&self, name: &str) -> Result<Option<String>, String> {
        match self.fields.get(name) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::String(text)) => Ok(Some(text.clone())),
            Some(other) => Err(format!("{name}: expected a string, got {other}")),
        }
    }

    fn filled(&self, name: &str) -> Option<&Value> {
        self.fields.get(name).filter(|value| !value.is_null() && value.as_str() != Some(""))
    }

    fn flag(&self, name: &str) -> Result<Option<bool>, String> {
        let Some(value) = self.filled(name) else { return Ok(None) };
        let text = value.as_str().map_or_else(|| value.to_string(), |it| it.trim().to_lowercase());
        match text.as_str() {
            "true" | "yes" | "1" => Ok(Some(true)),
            "false" | "no" | "0" => Ok(Some(false)),
            _ => Err(format!("{name}: expected true or false, got {value}")),
        }
    }

    fn float(&self, name: &str) -> Result<Option<f64>, String> {
        let Some(value) = self.filled(name) else { return Ok(None) };
        let number = self.as_float(value);
        number.map(Some).ok_or_else(|| format!("{name}: expected a number, got {value}"))
    }

    fn as_float(&self, value: &Value) -> Option<f64> {
        let number = match value {
            Value::String(text) if self.is_table => text.replace(',', ".").parse().ok(),
            Value::String(text) => text.trim().parse().ok(),
            other => other.as_f64(),
        };
        number.filter(|number| number.is_finite())
    }

    fn whole<N>(&self, name: &str, most: N) -> Result<Option<N>, String>
    where
        N: TryFrom<u64> + Into<u64>,
    {
        let Some(value) = self.filled(name) else { return Ok(None) };
        let most: u64 = most.into();
        let number = self.as_whole(value).filter(|number| *number <= most);
        let number = number.and_then(|number| N::try_from(number).ok());
        let why = || format!("{name}: expected 0 to {most} as a whole number, got {value}");
        number.map(Some).ok_or_else(why)
    }

    fn as_whole(&self, value: &Value) -> Option<u64> {
        let Value::String(text) = value else {
            let is_whole = |float: &f64| float.fract() == 0.0 && (0.0..=EXACT_MAX).contains(float);
            return value.as_u64().or_else(|| value.as_f64().filter(is_whole).map(|it| it as u64));
        };
        match text.split_once(['.', ',']) {
            // Three zeros may be a group of thousands.
            Some((whole, "0" | "00")) if self.is_table => whole.parse().ok(),
            // An apostrophe keeps a long number as text in a spreadsheet.
            _ if self.is_table => text.trim_start_matches('\'').parse().ok(),
            _ => text.trim().parse().ok(),
        }
    }

    fn seed(&self, default: Option<u64>) -> Result<Option<u64>, String> {
        let Some(value) = self.filled("seed") else { return Ok(default) };
        if let Some(seed) = self.as_whole(value) {
            return Ok(Some(seed));
        }
        let Some(float) = self.as_float(value) else { return Err(not_a_seed(value)) };
        if float == -1.0 {
            return Ok(None);
        }
        if float > 0.0 && value.to_string().contains(['e', 'E']) {
            return Err(format!(
                "seed: {value} has been rounded, probably by a spreadsheet; format the column as \
                 text and enter all digits again"
            ));
        }
        Err(not_a_seed(value))
    }

    /// Reads a list of `NAME:WEIGHT`, or one text in which semicolons or commas separate them.
    fn loras(&self) -> Result<Option<Vec<Lora>>, String> {
        let one = |value: &Value| match value {
            Value::String(text) => text.parse(),
            other => Err(format!("expected NAME or NAME:WEIGHT, got {other}")),
        };
        let loras: Result<Vec<Lora>, String> = match self.filled("loras") {
            None => return Ok(None),
            Some(Value::Array(list)) => list.iter().map(one).collect(),
            Some(Value::String(text)) => {
                let text = with_decimal_points(text);
                let parts = text.split([';', ',']).map(str::trim);
                parts.filter(|part| !part.is_empty()).map(str::parse).collect()
            }
            Some(other) => Err(format!("expected a list, got {other}")),
        };
        loras.map(Some)
    }
}

fn not_a_seed(value: &Value) -> String {
    format!("seed: expected a non-negative integer, or -1 for random, got {value}")
}

/// Replaces each comma between two digits by a point.
fn with_decimal_points(text: &str) -> String {
    let is_digit = |at: usize| text.as_bytes().get(at).is_some_and(u8::is_ascii_digit);
    let is_decimal = |at: usize| at > 0 && is_digit(at - 1) && is_digit(at + 1);
    text.char_indices().map(|(at, c)| if c == ',' && is_decimal(at) { '.' } else { c }).collect()
}
