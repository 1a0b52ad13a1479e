//! The keys of `[engine]`.

use super::{Field, path, path_text};
use crate::config::{Backend, Config, Devices, Precision, TextEncoder};
use atelier_state::limits;

pub(super) const FIELDS: &[Field] = &[
    switch!(
        "engine.enabled",
        engine.enabled,
        "Whether this node generates images. If false, it votes and serves requests without a\n\
         model."
    ),
    text!(
        "engine.model",
        "a directory, a file or a hub id",
        path,
        path_text,
        engine.model,
        "A diffusers or ComfyUI directory, a single file, or a Hugging Face id such as\n\
         Tongyi-MAI/Z-Image-Turbo[@revision]. Required if engine.enabled is true, unless\n\
         engine.upstream or the next three keys are set, or the node joins a cluster: it then\n\
         fetches the active version."
    ),
    text!(
        "engine.transformer",
        "a file, a directory, a hub id, or nothing",
        path,
        path_text,
        engine.transformer,
        "The transformer's weights (safetensors or GGUF). Overrides those of engine.model."
    ),
    text!(
        "engine.text_encoder_file",
        "a file, a directory, a hub id, or nothing",
        path,
        path_text,
        engine.text_encoder_file,
        "The text encoder's weights (safetensors or GGUF). Overrides those of engine.model."
    ),
    text!(
        "engine.vae",
        "a file, a directory, a hub id, or nothing",
        path,
        path_text,
        engine.vae,
        "The VAE's weights. Overrides those of engine.model."
    ),
    text!(
        "engine.tokenizer",
        "a file, a directory, a hub id, or nothing",
        path,
        path_text,
        engine.tokenizer,
        "A tokenizer.json. Empty: the model's own, else the one of Tongyi-MAI/Z-Image-Turbo from the hub."
    ),
    Field {
        key: "engine.variant",
        kind: super::Kind::Text,
        expected: "auto, turbo or base",
        doc: "Whether engine.model is Turbo (8 steps, no guidance) or the base model (50 steps, with\n\
              guidance). Use base for De-Turbo. auto reads the model's schedule or its file's name,\n\
              and warns if it must guess. A version that the node fetches has its own variant.",
        set: |config, text| {
            config.variant = ["turbo", "base"].into_iter().find(|variant| *variant == text);
            config.variant.is_some() || text == "auto"
        },
        get: |config| super::quote(config.variant.unwrap_or("auto")),
    },
    Field {
        key: "engine.precision",
        kind: super::Kind::Text,
        expected: "auto, f32, bf16, q8_0 or int8",
        doc: "How weights are stored in memory. auto uses f32 for small models, else the files' own type\n\
              (bf16 for f32 files) if it fits, else int8 on most GPUs, else q8_0. int8 also\n\
              multiplies in 8 bits, for speed. Each precision gives slightly different images.",
        set: |config, text| {
            config.is_int8 = text == INT8;
            let parsed =
                if config.is_int8 { Some(Precision::Auto) } else { Precision::parse(text) };
            parsed.map(|precision| config.engine.precision = precision).is_some()
        },
        get: |config| super::quote(config.precision()),
    },
    text!(
        "engine.backend",
        "auto, cpu or cuda",
        Backend::parse,
        Backend::text,
        engine.backend,
        "The compute backend. auto uses CUDA if a GPU is available. cuda makes a missing GPU an\n\
         error instead of falling back to the CPU."
    ),
    text!(
        "engine.devices",
        "auto, distinct GPUs such as cuda:0,cuda:2, or one cpu per engine; at most 64",
        Devices::parse,
        Devices::text,
        engine.devices,
        "One engine per entry, each running one job at a time. auto uses every NVIDIA GPU, or\n\
         else one CPU engine. GPUs are numbered as in nvidia-smi, from 0 among those in\n\
         CUDA_VISIBLE_DEVICES. Each CPU engine holds its own copy of the model."
    ),
    text!(
        "engine.text_encoder",
        "auto, device or host",
        TextEncoder::parse,
        TextEncoder::text,
        engine.text_encoder,
        "Where a GPU engine keeps the text encoder. auto keeps it in the host's memory if that\n\
         has room, and on the GPU too while no job needs the memory. device takes 8 GB of GPU\n\
         memory for good. host copies one layer at a time to the GPU for each new prompt."
    ),
    number!(
        "engine.slots",
        1..=64,
        " jobs",
        engine.slots,
        "Jobs assigned at a time per engine, at most 64 per node. With 1, the next image job comes\n\
         shortly before one ends. 2 helps only if images take under 0.1 s: the second job cannot\n\
         be overtaken by a more urgent one or moved to an idle node, and its max_runtime_s is\n\
         already running. With engine.upstream, the requests that the upstream runs at a time."
    ),
    number!(
        "engine.silence_ms",
        1_000..=3_600_000,
        " ms",
        engine.silence_ms,
        "How long a busy engine may report no progress before it is killed and restarted. A slow\n\
         engine automatically gets longer: 576 times its self-test's step at 1024x1024."
    ),
    number!(
        "engine.silence_steps",
        2..=10_000,
        " steps",
        engine.silence_steps,
        "The timeout between two steps of an image, as a multiple of its slowest step; at least\n\
         10 s. Raise it if other programs share the device."
    ),
    number!(
        "engine.start_retries",
        0..=100,
        " restarts",
        engine.start_retries,
        "Consecutive failed engine starts after which the engine is reported as unfit and gets\n\
         no jobs."
    ),
];

// Ranges are literals so that errors can quote them. They must match the state machine's limits.
const _: () = assert!(limits::SLOTS_MAX == 64);

impl Backend {
    fn parse(text: &str) -> Option<Self> {
        match text {
            "auto" => Some(Self::Auto),
            "cpu" => Some(Self::Cpu),
            "cuda" => Some(Self::Cuda),
            _ => None,
        }
    }

    fn text(&self) -> String {
        self.as_str().to_owned()
    }

    /// The word that configuration and command line use.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Cpu => "cpu",
            Self::Cuda => "cuda",
        }
    }
}

const INT8: &str = "int8";

impl Config {
    /// Returns the value of `engine.precision`.
    #[must_use]
    pub fn precision(&self) -> &'static str {
        if self.is_int8 { INT8 } else { self.engine.precision.as_str() }
    }
}

impl Precision {
    fn parse(text: &str) -> Option<Self> {
        [Self::Auto, Self::F32, Self::Bf16, Self::Q8_0].into_iter().find(|it| it.as_str() == text)
    }

    /// The word that configuration and command line use.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::F32 => "f32",
            Self::Bf16 => "bf16",
            Self::Q8_0 => "q8_0",
        }
    }
}

impl TextEncoder {
    fn parse(text: &str) -> Option<Self> {
        [Self::Auto, Self::Device, Self::Host].into_iter().find(|place| place.as_str() == text)
    }

    fn text(&self) -> String {
        self.as_str().to_owned()
    }

    /// The word that configuration and command line use.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Device => "device",
            Self::Host => "host",
        }
    }
}
