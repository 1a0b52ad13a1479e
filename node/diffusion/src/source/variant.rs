//! Whether a transformer is Turbo or the base model, and how that is known.
//!
//! The two have the same tensors, so only a setting is certain. A noise schedule and a file's name
//! are evidence, and a choice without evidence, or against some, is reported as a guess.

use std::fmt;
use std::path::Path;
use std::str::FromStr;

use crate::config::SchedulerConfig;

/// How a model was trained, which decides its default steps and whether it takes guidance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Variant {
    /// Distilled: few steps, without guidance.
    Turbo,
    /// Not distilled: many steps, with guidance.
    Base,
}

/// What decided a model's [`Variant`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum VariantOrigin {
    /// The caller named it.
    Setting,
    /// The model's own noise schedule.
    Schedule,
    /// The name of the transformer's file.
    FileName,
    /// There was no evidence, or it conflicted.
    Guess,
}

impl Variant {
    /// Returns the shift of the variant's published schedule.
    pub(super) fn shift(self) -> f64 {
        match self {
            Self::Turbo => 3.0,
            Self::Base => 6.0,
        }
    }

    /// Distilled models have Turbo's shift or less.
    pub(super) fn of_schedule(schedule: &SchedulerConfig) -> Self {
        if schedule.shift > Self::Turbo.shift() { Self::Base } else { Self::Turbo }
    }

    /// Whether a schedule is the other variant's published one.
    pub(super) fn rejects(self, schedule: &SchedulerConfig) -> bool {
        let other = if self == Self::Turbo { Self::Base } else { Self::Turbo };
        schedule.shift == other.shift()
    }

    /// Returns the variant that a file's name states.
    pub(super) fn of_name(name: &str) -> Option<Self> {
        let name = name.to_lowercase();
        let is_turbo = name.contains("turbo") && !is_de_turbo(Path::new(&name));
        let without_other_words = name.replace("based", "").replace("database", "");
        let is_base = without_other_words.contains("base") || is_plain_z_image(&name);
        match (is_turbo, is_base) {
            (true, false) => Some(Self::Turbo),
            (false, true) => Some(Self::Base),
            _ => None,
        }
    }
}

impl FromStr for Variant {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = [Self::Turbo, Self::Base].into_iter().find(|known| known.to_string() == text);
        found.ok_or_else(|| format!("variant is {text}, expected turbo or base"))
    }
}

impl fmt::Display for Variant {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str(match self {
            Self::Turbo => "turbo",
            Self::Base => "base",
        })
    }
}

/// Whether a path names De-Turbo or a model like it, which has Turbo's name but needs guidance.
pub(super) fn is_de_turbo(path: &Path) -> bool {
    const SPELLINGS: [&str; 8] = [
        "_de_turbo",
        "_deturbo",
        "imagedeturbo",
        "_non_turbo",
        "nonturbo",
        "_de_distill",
        "dedistill",
        "undistill",
    ];
    let path = path.to_string_lossy().to_lowercase();
    let words = format!("_{}", path.replace(['-', ' ', '.', '/'], "_"));
    SPELLINGS.iter().any(|spelling| words.contains(spelling))
}

/// The base model is published as "Z-Image" plus a format, as in `z_image_bf16.safetensors`.
fn is_plain_z_image(name: &str) -> bool {
    const NUMBERED: [&str; 8] = ["bf", "fp", "f", "q", "int", "nvfp", "e", ""];
    const WORDS: [&str; 11] =
        ["", "k", "s", "m", "l", "scaled", "mixed", "convrot", "safetensors", "sft", "gguf"];
    let is_format = |word: &str| match word.find(|c: char| c.is_ascii_digit()) {
        Some(digit) => NUMBERED.contains(&&word[..digit]),
        None => WORDS.contains(&word),
    };
    let rest = ["z_image", "z-image", "zimage"].iter().find_map(|start| name.strip_prefix(start));
    rest.is_some_and(|rest| rest.split(['_', '-', '.']).all(is_format))
}
