//! The flags that set a job's parameters.

use std::path::PathBuf;
use std::time::Duration;

use atelier_client::{JobId, JobRequest, Lora};
use atelier_prompt::options::{self, Group, PRIORITY_MAX, STRENGTH_MIN};
use clap::builder::NonEmptyStringValueParser;

use super::named_options::NamedOptions;
use crate::cli::parse::{Seed, duration, seed, size, whole};

/// Images of one job; the cluster refuses more.
pub(crate) const IMAGES_MAX: u64 = options::IMAGES_MAX as u64;
/// The length of a W3C `traceparent`; any other value of its variable is not one.
const TRACEPARENT_BYTES: usize = 55;

/// The code of a job's warning about input that this program could not apply.
pub(crate) const INPUT_IGNORED: &str = "input_ignored";
pub(crate) const NEEDS_GUIDANCE: &str =
    "expected guidance above 0; remove the negative prompt, or the guidance of 0";
pub(crate) const NEGATIVE_PROMPT_DROPPED: &str =
    "the negative prompt is ignored, because the request does not turn guidance on";

/// What a job may be asked to be, besides its prompt.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct JobOptions {
    /// Pass the prompts to the model as they are, without interpreting LoRA tags and weights
    #[arg(long)]
    pub(crate) raw_prompt: bool,
    /// Width and height in pixels, such as 1920x1080, or 512 for a square [default: the model's]
    #[arg(long, value_name = "WxH", value_parser = size, conflicts_with_all = ["width", "height"])]
    pub(crate) size: Option<(u32, u32)>,
    /// Width in pixels, 64 to 2048 [default: the model's]
    #[arg(
        long,
        default_value_t = 0,
        hide_default_value = true,
        value_parser = |text: &str| whole::<u32>(text, 0, u32::MAX.into()),
        allow_negative_numbers = true
    )]
    pub(crate) width: u32,
    /// Height in pixels, 64 to 2048 [default: the model's]
    #[arg(
        long,
        default_value_t = 0,
        hide_default_value = true,
        value_parser = |text: &str| whole::<u32>(text, 0, u32::MAX.into()),
        allow_negative_numbers = true
    )]
    pub(crate) height: u32,
    /// Denoising steps, 1 to 50; 0 selects the default [default: the model's]
    #[arg(
        long,
        default_value_t = 0,
        hide_default_value = true,
        value_parser = |text: &str| whole::<u32>(text, 0, u32::MAX.into()),
        allow_negative_numbers = true
    )]
    pub(crate) steps: u32,
    /// Random seed; image i uses seed + i, and -1 picks one [default: derived from the idempotency
    /// key or job id]
    #[arg(long, value_parser = seed, allow_negative_numbers = true)]
    pub(crate) seed: Option<Seed>,
    /// Input image for img2img (PNG, JPEG or WebP); its size is the default output size
    #[arg(long, value_name = "FILE", help_heading = Group::InputImage.title())]
    pub(crate) image: Option<PathBuf>,
    /// Inpainting mask: its light areas, or the paint on a transparent layer, are regenerated
    #[arg(long, value_name = "FILE", requires = "image", help_heading = Group::InputImage.title())]
    pub(crate) mask: Option<PathBuf>,
    /// Denoising strength: how much the input image changes, 0.001 to 1 [default: 0.6]
    #[arg(
        long,
        requires = "image",
        help_heading = Group::InputImage.title(),
        value_parser = |text: &str| strength(text.parse().unwrap_or(f64::NAN)),
        allow_negative_numbers = true
    )]
    pub(crate) strength: Option<f64>,
    /// Guidance scale, 0 to 30; 0 disables guidance [default: 5 for the base model, 0 for Turbo]
    #[arg(long, allow_negative_numbers = true)]
    pub(crate) guidance: Option<f32>,
    /// Text that describes what the image should not contain; needs guidance, so not for Turbo
    #[arg(long, default_value = "", value_name = "TEXT", hide_default_value = true)]
    pub(crate) negative_prompt: String,
    /// The negative prompt is dropped unless guidance is set, since Turbo would refuse it.
    #[arg(skip)]
    pub(crate) is_negative_optional: bool,
    /// Apply a LoRA that `atelier lora list` shows; repeatable [default weight: 1]
    #[arg(long = "lora", value_name = "NAME:WEIGHT")]
    pub(crate) loras: Vec<Lora>,
    /// Run only on this model version (name or id), which must be active, or on this openai-images
    /// pool
    #[arg(
        long,
        visible_alias = "model",
        value_name = "NAME",
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub(crate) model_version: Option<String>,
    /// Keep the job, so that its results do not expire; with object storage, they are copied there
    #[arg(long)]
    pub(crate) keep: bool,
    /// Send a signed POST to this URL when the job ends; the setting webhooks.allow must cover it
    #[arg(long, value_name = "URL", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) webhook: Option<String>,
    /// Number of images
    #[arg(
        long,
        default_value_t = 1,
        value_name = "N",
        value_parser = |text: &str| whole::<u32>(text, 1, IMAGES_MAX),
        allow_negative_numbers = true
    )]
    pub(crate) images: u32,
    /// Priority, 0 to 9; higher runs first [default: 5]
    #[arg(
        long,
        value_parser = |text: &str| whole::<u8>(text, 0, PRIORITY_MAX.into()),
        allow_negative_numbers = true
    )]
    pub(crate) priority: Option<u8>,
    /// Tenant that owns the job, for fair queueing and limits
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) tenant: String,
    /// Deduplication key: a repeated submission with this key returns the first job
    #[arg(long, default_value = "", value_name = "KEY", hide_default_value = true)]
    pub(crate) idempotency_key: String,
    /// Use this job id, to retry a submission whose outcome is unknown [default: a new id]
    #[arg(long, value_name = "ID")]
    pub(crate) job_id: Option<JobId>,
    /// Fail the job if it has not finished this long after acceptance [default: setting
    /// jobs.deadline_s]
    #[arg(long, value_name = "TIME", value_parser = whole_seconds)]
    pub(crate) deadline: Option<u32>,
    /// Fail an attempt that runs longer than this [default: setting jobs.max_runtime_s]
    #[arg(long, value_name = "TIME", value_parser = whole_seconds)]
    pub(crate) max_runtime: Option<u32>,
    #[command(flatten)]
    pub(crate) named: NamedOptions,
}

impl JobOptions {
    /// Returns the request, without the input image, which has to be uploaded first.
    pub(crate) fn request(&self, prompt: &str) -> JobRequest {
        let (width, height) = self.sides();
        let mut request = JobRequest::new(prompt)
            .raw_prompt(self.raw_prompt)
            .width(width)
            .height(height)
            .steps(self.steps)
            .seed(self.seed.flatten())
            .images(self.images)
            .tenant(&self.tenant)
            .idempotency_key(&self.idempotency_key)
            .priority(self.priority)
            .deadline_s(self.deadline)
            .max_runtime_s(self.max_runtime)
            .model_version(self.model_version.as_deref().unwrap_or_default())
            .keep(self.keep)
            .webhook(self.webhook.as_deref().unwrap_or_default())
            .trace(traceparent(), "");
        request = self.job_id.into_iter().fold(request, JobRequest::job_id);
        request = self.strength.into_iter().fold(request, JobRequest::strength);
        request = self.guidance.into_iter().fold(request, JobRequest::guidance);
        request = match self.drops_negative_prompt() {
            true => request.warning(INPUT_IGNORED, NEGATIVE_PROMPT_DROPPED),
            false => request.negative_prompt(&self.negative_prompt),
        };
        for (name, text) in self.named.values() {
            request = request.option(name, text).expect("it was checked when it was read");
        }
        self.loras.iter().fold(request, |request, lora| request.lora(&lora.name, lora.weight))
    }

    /// Returns the width and the height, whichever flag gave them; 0 is the default.
    pub(crate) fn sides(&self) -> (u32, u32) {
        self.size.unwrap_or((self.width, self.height))
    }

    /// Lists the files that have to be uploaded.
    pub(crate) fn input_files(&self) -> impl Iterator<Item = &PathBuf> {
        [&self.image, &self.mask, &self.named.control_image].into_iter().flatten()
    }

    pub(crate) fn drops_negative_prompt(&self) -> bool {
        let is_off = self.guidance.map_or(self.is_negative_optional, |scale| scale == 0.0);
        !self.negative_prompt.is_empty() && is_off
    }
}

/// Returns the trace that the environment names; empty for none.
pub(crate) fn traceparent() -> String {
    let traceparent = std::env::var("TRACEPARENT").ok();
    traceparent.filter(|text| text.len() == TRACEPARENT_BYTES).unwrap_or_default()
}

/// Refuses a strength that the cluster would, and 0, which it takes for the default.
pub(crate) fn strength(strength: f64) -> Result<f64, String> {
    let is_valid = (STRENGTH_MIN..=1.0).contains(&strength);
    let why = || format!("expected {STRENGTH_MIN} to 1; omit it for the default");
    is_valid.then_some(strength).ok_or_else(why)
}

/// Reads a time of whole seconds.
pub(crate) fn whole_seconds(text: &str) -> Result<u32, String> {
    let time = duration(text)?;
    let seconds = u32::try_from(time.as_secs()).ok().filter(|seconds| *seconds > 0);
    match seconds {
        Some(seconds) if time == Duration::from_secs(u64::from(seconds)) => Ok(seconds),
        _ => Err("expected whole seconds, at least 1".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        options: JobOptions,
    }

    fn request(flags: &[&str]) -> JobRequest {
        Flags::parse_from([&["job"], flags].concat()).options.request("a cat")
    }

    #[test]
    fn guidance_0_is_sent_and_absent_guidance_is_left_to_the_model() {
        let [absent, off] = [request(&[]), request(&["--guidance", "0"])];
        let plain = JobRequest::new("a cat");
        assert_eq!(absent.job_id(plain.get_job_id()).trace("", ""), plain);
        assert_eq!(off.job_id(plain.get_job_id()).trace("", ""), plain.guidance(0.0));
    }

    #[test]
    fn a_command_that_is_repeated_asks_for_the_same_job() {
        let id = "01K9ZJ4Q4Y8V0N5T2M7R3X6B1C";
        assert_eq!(request(&["--job-id", id]), request(&["--job-id", id]));
        let seed = |flags: &[&str]| request(flags).get_seed();
        assert_eq!(seed(&["--idempotency-key", "k"]), seed(&["--idempotency-key", "k"]));
        assert_ne!(seed(&["--idempotency-key", "k"]), seed(&["--idempotency-key", "l"]));
        assert_ne!(seed(&[]), seed(&[]));
        assert_eq!(seed(&["--seed", "7", "--job-id", id]), 7);
    }

    #[test]
    fn size_sets_both_sides_and_seed_minus_one_is_no_seed() {
        let id = ["--job-id", "01K9ZJ4Q4Y8V0N5T2M7R3X6B1C"];
        let with = |flags: &[&str]| request(&[&id[..], flags].concat());
        assert_eq!(with(&["--size", "1920x1080"]), with(&["--width", "1920", "--height", "1080"]));
        assert!(Flags::try_parse_from(["job", "--size", "512", "--height", "64"]).is_err());

        assert_eq!(with(&["--seed", "-1"]), with(&[]));
        assert_ne!(request(&["--seed", "-1"]).get_seed(), request(&["--seed", "-1"]).get_seed());
    }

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
