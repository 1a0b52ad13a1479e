//! Arguments of `atelier demo`.

use std::path::PathBuf;

use clap::value_parser;

use crate::cli::output::metadata::Metadata;
use crate::cli::parse::{Seed, prompt, seed, size, whole};

/// The cluster's limit, checked here so that a typo does not cost a model load.
const STEPS_MAX: u64 = 50;

#[derive(Debug, clap::Args)]
pub(crate) struct DemoArgs {
    /// A model directory, a single file, or a Hugging Face id such as Tongyi-MAI/Z-Image-Turbo
    /// [default: the built-in toy model, written to toy-model in --directory]
    #[arg(long, env = "ATELIER_MODEL", hide_env_values = true)]
    pub(crate) model: Option<PathBuf>,
    /// Transformer weights: a safetensors or GGUF file
    #[arg(long, env = "ATELIER_ENGINE_TRANSFORMER", value_name = "FILE", hide_env_values = true)]
    pub(crate) transformer: Option<PathBuf>,
    /// Text encoder weights: a safetensors or GGUF file
    #[arg(
        long,
        env = "ATELIER_ENGINE_TEXT_ENCODER_FILE",
        value_name = "FILE",
        hide_env_values = true
    )]
    pub(crate) text_encoder_file: Option<PathBuf>,
    /// VAE weights file
    #[arg(long, env = "ATELIER_ENGINE_VAE", value_name = "FILE", hide_env_values = true)]
    pub(crate) vae: Option<PathBuf>,
    /// Tokenizer file or directory
    #[arg(long, env = "ATELIER_ENGINE_TOKENIZER", value_name = "PATH", hide_env_values = true)]
    pub(crate) tokenizer: Option<PathBuf>,
    /// Whether the model is Turbo or the base model: auto, turbo or base [default: auto]
    #[arg(long, env = "ATELIER_ENGINE_VARIANT", value_name = "NAME", hide_env_values = true)]
    pub(crate) variant: Option<String>,
    /// Precision of the weights in memory: auto, f32, bf16, q8_0 or int8 [default: auto]
    #[arg(long, env = "ATELIER_ENGINE_PRECISION", value_name = "NAME", hide_env_values = true)]
    pub(crate) precision: Option<String>,
    /// Compute backend: auto, cpu or cuda [default: auto]
    #[arg(long, env = "ATELIER_ENGINE_BACKEND", value_name = "NAME", hide_env_values = true)]
    pub(crate) backend: Option<String>,
    /// Where an engine on a GPU keeps the text encoder: auto, device or host [default: auto]
    #[arg(long, env = "ATELIER_ENGINE_TEXT_ENCODER", value_name = "PLACE", hide_env_values = true)]
    pub(crate) text_encoder: Option<String>,
    /// Image size in pixels: 256 or 1024x768 [default: the model's]
    #[arg(long, value_parser = size)]
    pub(crate) size: Option<(u32, u32)>,
    /// Denoising steps, 1 to 50 [default: the model's]
    #[arg(long, value_parser = |text: &str| whole::<u32>(text, 1, STEPS_MAX))]
    pub(crate) steps: Option<u32>,
    /// Text that describes the image
    #[arg(long, default_value = "a cat on a blue background", value_parser = prompt)]
    pub(crate) prompt: String,
    /// Random seed; the same seed generates the same image, and -1 picks one
    #[arg(long, default_value = "7", value_parser = seed, allow_negative_numbers = true)]
    pub(crate) seed: Seed,
    /// Directory for images, configuration, logs and data; a second run reuses the data
    #[arg(long, default_value = "demo", value_name = "DIR")]
    pub(crate) directory: PathBuf,
    #[command(flatten)]
    pub(crate) metadata: Metadata,
    /// Then kill a worker in the middle of a job, and check that the job resumes with the same
    /// result; auto skips this where fewer than two engines fit
    #[arg(
        long,
        value_name = "WHEN",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "always"
    )]
    pub(crate) failover: Option<When>,
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u16).range(1..=7))]
    pub(crate) peers: u16,
    /// Node i serves HTTP on this port + 10 (i - 1) and gRPC one port higher; if a port is in use,
    /// the next free block is taken
    #[arg(long, default_value_t = 7860, value_parser = value_parser!(u16).range(1024..=65000))]
    pub(crate) base_port: u16,
    /// Path of atelierd [default: next to this program, or on PATH]
    #[arg(long, value_name = "PATH")]
    pub(crate) atelierd: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum When {
    Always,
    Auto,
}
