//! The flags that set a job's parameters.

use std::path::PathBuf;
use std::time::Duration;

use atelier_client::{JobId, Lora};

use crate::cli::parse::{duration, whole};

/// Images of one job; the cluster refuses more.
const IMAGES_MAX: u64 = 16;

/// What a job may be asked to be, besides its prompt.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct JobOptions {
    /// Pixels, a multiple of 16 [default: the model's]
    #[arg(
        long,
        default_value_t = 0,
        hide_default_value = true,
        value_parser = |text: &str| whole::<u32>(text, 0, u32::MAX.into()),
        allow_negative_numbers = true
    )]
    pub(crate) width: u32,
    /// Pixels, a multiple of 16 [default: the model's]
    #[arg(
        long,
        default_value_t = 0,
        hide_default_value = true,
        value_parser = |text: &str| whole::<u32>(text, 0, u32::MAX.into()),
        allow_negative_numbers = true
    )]
    pub(crate) height: u32,
    /// Denoise steps, 1 to 50; 0 is as many as the model wants [default: the model's]
    #[arg(
        long,
        default_value_t = 0,
        hide_default_value = true,
        value_parser = |text: &str| whole::<u32>(text, 0, u32::MAX.into()),
        allow_negative_numbers = true
    )]
    pub(crate) steps: u32,
    /// The same seed draws the same picture; image i has this plus i [default: one that follows
    /// from the idempotency key or the job id]
    #[arg(
        long,
        value_parser = |text: &str| whole::<u64>(text, 0, u64::MAX),
        allow_negative_numbers = true
    )]
    pub(crate) seed: Option<u64>,
    /// Begin from this picture: PNG, JPEG or WebP; without width and height its own size is drawn
    #[arg(long, value_name = "FILE")]
    pub(crate) image: Option<PathBuf>,
    /// Draw anew only what is light in this picture
    #[arg(long, value_name = "FILE", requires = "image")]
    pub(crate) mask: Option<PathBuf>,
    /// How much of the picture is drawn anew, 0.001 to 1 [default: 0.6]
    #[arg(
        long,
        requires = "image",
        value_parser = |text: &str| text.parse().map_err(|_| STRENGTH.to_owned()).and_then(strength),
        allow_negative_numbers = true
    )]
    pub(crate) strength: Option<f64>,
    /// Guidance scale, 0 to 30; 0 is none [default: 5 for the base model, none for Turbo]
    #[arg(long, allow_negative_numbers = true)]
    pub(crate) guidance: Option<f32>,
    /// What the picture is led away from
    #[arg(
        long,
        default_value = "",
        value_name = "TEXT",
        hide_default_value = true,
        requires = "guidance"
    )]
    pub(crate) negative_prompt: String,
    /// Change the model by this file of its directory, loras/NAME.safetensors, for this job alone; may be
    /// repeated [default weight: 1]
    #[arg(long = "lora", value_name = "NAME:WEIGHT")]
    pub(crate) loras: Vec<Lora>,
    /// How many images
    #[arg(
        long,
        default_value_t = 1,
        value_name = "N",
        value_parser = |text: &str| whole::<u32>(text, 1, IMAGES_MAX),
        allow_negative_numbers = true
    )]
    pub(crate) images: u32,
    /// 0 to 9, higher goes first [default: 5]
    #[arg(
        long,
        value_parser = |text: &str| whole::<u8>(text, 0, 9),
        allow_negative_numbers = true
    )]
    pub(crate) priority: Option<u8>,
    /// Whose job it is
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) tenant: String,
    /// Your own name for this job: the first job under a key answers for all
    #[arg(long, default_value = "", value_name = "KEY", hide_default_value = true)]
    pub(crate) idempotency_key: String,
    /// Submit under this id, to repeat a submission whose outcome is unknown [default: a new one]
    #[arg(long, value_name = "ID")]
    pub(crate) job_id: Option<JobId>,
    /// Fail the job when it has not ended this long after acceptance [default: the cluster's
    /// setting jobs.deadline_s]
    #[arg(long, value_name = "TIME", value_parser = whole_seconds)]
    pub(crate) deadline: Option<u32>,
    /// Fail an attempt that takes longer than this [default: the cluster's setting
    /// jobs.max_runtime_s]
    #[arg(long, value_name = "TIME", value_parser = whole_seconds)]
    pub(crate) max_runtime: Option<u32>,
}

const STRENGTH: &str = "expected 0.001 to 1; leave it out for the default";

/// Refuses a strength that the cluster would, and 0, which it takes for the default.
pub(crate) fn strength(strength: f64) -> Result<f64, String> {
    if (0.001..=1.0).contains(&strength) { Ok(strength) } else { Err(STRENGTH.to_owned()) }
}

/// Reads a time of whole seconds.
fn whole_seconds(text: &str) -> Result<u32, String> {
    let time = duration(text)?;
    let seconds = u32::try_from(time.as_secs()).ok().filter(|seconds| *seconds > 0);
    match seconds {
        Some(seconds) if time == Duration::from_secs(u64::from(seconds)) => Ok(seconds),
        _ => Err("expected whole seconds, at least 1".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_are_whole_seconds() {
        assert_eq!(whole_seconds("90"), Ok(90));
        assert_eq!(whole_seconds("2m"), Ok(120));
        assert_eq!(whole_seconds("2000ms"), Ok(2));
        for text in ["1500ms", "0", "500ms", "soon"] {
            assert!(whole_seconds(text).is_err(), "{text}");
        }
    }
}
