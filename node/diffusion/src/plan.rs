//! How much memory a model and a picture take, told before anything is loaded.
//!
//! Owns the arithmetic and the judgement whether it fits. Weights are exact: their names and shapes
//! are known. What a step and a decode need beside them is an upper estimate by the shapes of what
//! lives at the same time; `make card` checks it against what a GPU allocates.
//!
//! The autoencoder works in strips, which do not change the image. Tiles do, and are planned only
//! where strips do not fit.

mod streamed;
pub(crate) mod vae;

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

#[doc(hidden)]
pub use self::streamed::StreamedLayers;
pub(crate) use self::streamed::Streaming;
use self::vae::{Route, VaeWork};
use crate::autoencoder::Striping;
use crate::config::PipelineConfig;
use crate::layout::Layout;
use crate::pipeline::CAPTIONS_MAX;
use crate::storage::Storage;
use crate::tokenizer::PROMPT_TOKENS_MAX;
use crate::transformer::SEQ_MULTI_OF;
use crate::weights::{Encoding, Precision, Wanted};

/// What a CUDA context takes with its kernels and those of NVIDIA's libraries, and what fragments.
pub(crate) const RUNTIME_BYTES: u64 = 900_000_000;

/// What the driver's pool loses to rounding and to gaps between the weights; `make card` finds 80 MB.
const POOL_WASTE_BYTES: u64 = 100_000_000;

/// The GPU's buffer for widened layers, and for the sums of INT8, is a multiple of this.
pub(crate) const WIDENING_BYTES_STEP: u64 = 256 << 20;

/// Layers up to this size get a buffer of their own size instead.
pub(crate) const WIDENING_SMALL_BYTES_MAX: u64 = 16 << 20;

/// What streamed layers that stay on the GPU leave free, for the gaps in the driver's pool.
pub const RESIDENT_MARGIN_BYTES: u64 = 1_000_000_000;

/// Edge of a tile in latent pixels, where the VAE works in tiles: 512 picture pixels.
pub const TILE_LATENTS: usize = 64;

/// Where the text encoder lives, or the strips of the autoencoder wait.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Placement {
    /// Beside the transformer.
    #[default]
    Device,
    /// In the host's memory. A GPU copies one layer at a time, and computes it.
    Host,
}

impl FromStr for Placement {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "device" => Ok(Self::Device),
            "host" => Ok(Self::Host),
            other => Err(format!("text encoder is on {other}, expected device or host")),
        }
    }
}

/// Why a model is not loaded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the model needs {} on a device with {} available; {advice}",
    gigabytes(*needed),
    gigabytes(*available)
)]
pub struct PlanError {
    /// Bytes that the least demanding way takes.
    pub needed: u64,
    /// Bytes that the device has.
    pub available: u64,
    /// What would help.
    pub advice: &'static str,
}

impl PlanError {
    /// The host cannot hold the weights that its GPU streams.
    pub(crate) fn of_host(needed: u64, available: u64) -> Self {
        let advice = "that device is the host, which holds the weights that do not fit on the GPU; use smaller GGUF files, or free some memory";
        Self { needed, available, advice }
    }
}

/// The memory that a model's weights take, in bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WeightBytes {
    /// The text encoder, without the tensors that are never used.
    pub text_encoder: u64,
    /// The transformer.
    pub transformer: u64,
    /// The VAE.
    pub vae: u64,
    /// The largest tensor.
    pub staging: u64,
    /// The buffer into which a GPU widens large packed layers, and those of the small ones.
    pub widening: u64,
}

impl WeightBytes {
    /// Counts the weights of a model; `stored` gives a tensor's format in its file.
    #[must_use]
    pub fn of(
        layout: &Layout,
        precision: Precision,
        storage: Storage,
        stored: &dyn Fn(&Wanted) -> Encoding,
    ) -> Self {
        let (mut staging, mut widening) = (0, 0_u64);
        let mut bytes = |wanted: &[Wanted]| {
            let (mut total, mut layers) = (0, BTreeMap::new());
            let encodings = storage.encodings(wanted, precision, stored);
            for (one, packed) in wanted.iter().zip(encodings).filter(|(one, _)| one.is_used) {
                let count: usize = one.shape.iter().product();
                if packed.is_some() && !one.is_table() {
                    *layers.entry(one.layer()).or_default() += count as u64 * precision.bytes();
                }
                let bytes = packed.unwrap_or(precision.encoding()).bytes(count) as u64;
                (total, staging) = (total + bytes, bytes.max(staging));
            }
            widening = layers.into_values().fold(widening, u64::max);
            total
        };
        let [text_encoder, transformer, vae] =
            [&layout.text_encoder, &layout.transformer, &layout.vae].map(|wanted| bytes(wanted));
        let widening =
            widening.next_multiple_of(WIDENING_BYTES_STEP) + widening.min(WIDENING_SMALL_BYTES_MAX);
        Self { text_encoder, transformer, vae, staging, widening }
    }

    fn dense(layout: &Layout, precision: Precision) -> Self {
        Self::of(layout, precision, Storage::Dense, &|_| Encoding::F32)
    }

    /// Counts the widening buffers as part of the transformer, as a plan for a GPU must.
    #[must_use]
    pub fn on_gpu(self) -> Self {
        Self { transformer: self.transformer + self.widening, widening: 0, ..self }
    }
}

/// What lies where, in bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemoryPlan {
    /// Weights of the text encoder, without those that are never used.
    pub text_encoder: u64,
    /// Where they lie.
    pub placement: Placement,
    /// Weights of the transformer, without the layers that a small GPU streams from the host.
    pub transformer: u64,
    /// Weights of the autoencoder.
    pub vae: u64,
    /// The largest tensor of all, which the host holds while it is sent to the device.
    pub staging: u64,
    /// Beside the weights, for one picture of [`Self::size`].
    pub work: u64,
    /// Height and width of that picture in pixels.
    pub size: [u32; 2],
    /// Whether the picture is decoded in tiles.
    pub is_tiled: bool,
}

impl MemoryPlan {
    /// Plans for one picture of a size, decoded in strips.
    #[must_use]
    pub fn new(
        config: &PipelineConfig,
        layout: &Layout,
        precision: Precision,
        placement: Placement,
        size: [u32; 2],
    ) -> Self {
        Self::of_weights(config, &WeightBytes::dense(layout, precision), precision, placement, size)
    }

    fn of_weights(
        config: &PipelineConfig,
        weights: &WeightBytes,
        precision: Precision,
        placement: Placement,
        size: [u32; 2],
    ) -> Self {
        let WeightBytes { text_encoder, transformer, vae, staging, .. } = *weights;
        Self {
            text_encoder,
            placement,
            transformer,
            vae,
            staging,
            work: work_bytes(config, precision, Work::plain(size, false)),
            size,
            is_tiled: false,
        }
    }

    /// The same with the decoder in tiles.
    #[must_use]
    pub fn tiled(self, config: &PipelineConfig, precision: Precision) -> Self {
        Self {
            work: work_bytes(config, precision, Work::plain(self.size, true)),
            is_tiled: true,
            ..self
        }
    }

    /// Plans for a device with so much memory: in strips where they fit, else in tiles.
    ///
    /// Where no place is named, the text encoder stays on the device only if that leaves memory for
    /// images of about twice the default edge.
    ///
    /// # Errors
    /// Neither fits. The text tells what would.
    pub fn fit(
        config: &PipelineConfig,
        layout: &Layout,
        precision: Precision,
        placement: Option<Placement>,
        available: u64,
    ) -> Result<Self, PlanError> {
        let weights = WeightBytes::dense(layout, precision);
        Self::fit_weights(config, &weights, precision, placement, available)
    }

    /// As [`Self::fit`], for weights that may be packed.
    ///
    /// # Errors
    /// As [`Self::fit`].
    pub fn fit_weights(
        config: &PipelineConfig,
        weights: &WeightBytes,
        precision: Precision,
        placement: Option<Placement>,
        available: u64,
    ) -> Result<Self, PlanError> {
        let size = [config.autoencoder.sample_size; 2];
        let mut whole =
            Self::of_weights(config, weights, precision, placement.unwrap_or_default(), size);
        if placement.is_none() && !whole.has_headroom(config, precision, available) {
            whole.placement = Placement::Host;
        }
        let plan = whole.clone().tiled(config, precision);
        if let Some(fits) = [&whole, &plan].into_iter().find(|way| way.device_bytes() <= available)
        {
            return Ok(fits.clone());
        }
        let on_host = |plan: &Self| Self { placement: Placement::Host, ..plan.clone() };
        let host_would_fit = on_host(&plan).device_bytes() <= available;
        let advice = if host_would_fit {
            "keep the text encoder on the host (--text-encoder host)"
        } else {
            "use a device with more memory"
        };
        Err(PlanError { needed: plan.device_bytes(), available, advice })
    }

    /// Whether images of about twice the default edge fit too. Only then is memory spent on
    /// weights that are merely faster or more exact.
    pub(crate) fn has_headroom(
        &self,
        config: &PipelineConfig,
        precision: Precision,
        available: u64,
    ) -> bool {
        let headroom = headroom_bytes(config, precision, self.size);
        !self.is_tiled && self.left_for_work(available) >= headroom.max(self.work)
    }

    /// Bytes on the device at the peak.
    #[must_use]
    pub fn device_bytes(&self) -> u64 {
        let text_encoder = if self.placement == Placement::Device { self.text_encoder } else { 0 };
        text_encoder + self.transformer + self.vae + self.work + RUNTIME_BYTES
    }

    /// Bytes on the host at the peak, when the device is not the host.
    ///
    /// Only [`crate::Estimate::host_bytes`] includes streamed layers of the transformer.
    #[must_use]
    pub fn host_bytes(&self) -> u64 {
        let text_encoder = if self.placement == Placement::Host { self.text_encoder } else { 0 };
        // A tensor lies there once as it was narrowed and once more on its way.
        text_encoder + 2 * self.staging
    }

    /// What is left for pictures on a device with so much memory.
    #[must_use]
    pub fn left_for_work(&self, available: u64) -> u64 {
        (available + self.work).saturating_sub(self.device_bytes())
    }
}

impl fmt::Display for MemoryPlan {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let place = if self.placement == Placement::Device { "device" } else { "host" };
        let [height, width] = self.size;
        let decoded = if self.is_tiled { "decoded in tiles" } else { "decoded in strips" };
        writeln!(f, "text encoder  {:>10}  {place}", gigabytes(self.text_encoder))?;
        writeln!(f, "transformer   {:>10}  device", gigabytes(self.transformer))?;
        writeln!(f, "autoencoder   {:>10}  device", gigabytes(self.vae))?;
        writeln!(
            f,
            "work          {:>10}  device, {width}x{height}, {decoded}",
            gigabytes(self.work)
        )?;
        writeln!(f, "runtime       {:>10}  device", gigabytes(RUNTIME_BYTES))?;
        writeln!(f, "device        {:>10}", gigabytes(self.device_bytes()))?;
        write!(f, "host          {:>10}  while loading", gigabytes(self.host_bytes()))
    }
}

/// Returns the memory for an image with about twice the edges of `size`.
///
/// The figure is that of earlier releases, so that a machine keeps its precision and its sizes.
fn headroom_bytes(config: &PipelineConfig, precision: Precision, size: [u32; 2]) -> u64 {
    let copies = if precision == Precision::Bf16 { 11 } else { 12 };
    let pixels: u64 = size.into_iter().map(u64::from).product();
    let finest = pixels * config.autoencoder.block_out_channels[0] as u64 * precision.bytes();
    copies * finest + reserved_bytes(config, precision)
}

/// What decides how much memory a picture takes.
#[derive(Debug, Clone, Copy)]
pub struct Work {
    /// Height and width in pixels.
    pub size: [u32; 2],
    /// Whether it is decoded in tiles.
    pub is_tiled: bool,
    /// Whether a step computes a second prompt beside the first.
    pub is_guided: bool,
    /// Whether it begins from a picture. Encoding takes no more memory than decoding.
    pub encodes: bool,
}

impl Work {
    /// That of a picture from one prompt alone.
    #[must_use]
    pub fn plain(size: [u32; 2], is_tiled: bool) -> Self {
        Self { size, is_tiled, is_guided: false, encodes: false }
    }

    /// That of such a picture, in tiles only where it does not fit into so many bytes in strips.
    #[must_use]
    pub fn within(
        config: &PipelineConfig,
        precision: Precision,
        size: [u32; 2],
        available: u64,
    ) -> Self {
        Self::plain(size, work_bytes(config, precision, Self::plain(size, false)) > available)
    }
}

/// Bytes that one picture needs beside the weights, at most, and as far as shapes tell.
#[must_use]
pub fn work_bytes(config: &PipelineConfig, precision: Precision, work: Work) -> u64 {
    routed_work_bytes(config, precision, work, Route::usual(precision, work.is_tiled))
}

/// As [`work_bytes`], with any route through the autoencoder.
pub(crate) fn routed_work_bytes(
    config: &PipelineConfig,
    precision: Precision,
    work: Work,
    route: Route,
) -> u64 {
    let step = step_bytes(config, precision, work, 0) + reserved_bytes(config, precision);
    step.max(VaeWork::new(config, precision, work.size).device_bytes(route))
}

/// What decides how much memory one pass of a job takes.
#[derive(Clone, Copy)]
pub(crate) struct PassWork {
    pub(crate) work: Work,
    pub(crate) route: Route,
    pub(crate) is_controlled: bool,
    pub(crate) streams_text: bool,
}

impl PassWork {
    /// Returns the memory that its largest stage needs beside the weights.
    pub(crate) fn bytes(self, config: &PipelineConfig, precision: Precision) -> u64 {
        let mut needed = routed_work_bytes(config, precision, self.work, self.route);
        if self.is_controlled {
            needed = needed.max(controlled_step_bytes(config, precision, self.work));
        }
        if self.streams_text {
            needed = needed.max(streaming_bytes(config, precision));
        }
        needed
    }
}

/// Returns how the autoencoder cuts an image into strips, and the device memory that it then takes.
///
/// With [`Placement::Host`] the strips wait in the host's memory, as on a GPU that cannot hold them.
#[must_use]
pub fn strips(
    config: &PipelineConfig,
    precision: Precision,
    size: [u32; 2],
    placement: Placement,
) -> (Striping, u64) {
    let mut route = Route::usual(precision, false);
    route.striping.placement = placement;
    (route.striping, VaeWork::new(config, precision, size).device_bytes(route))
}

/// Returns the memory that a step with a ControlNet needs beside the weights of both.
pub(crate) fn controlled_step_bytes(
    config: &PipelineConfig,
    precision: Precision,
    work: Work,
) -> u64 {
    // The two streams take turns. Beside a block: the other stream, the block's input, and a hint before and
    // after its scale.
    step_bytes(config, precision, work, 4) + reserved_bytes(config, precision)
}

/// The activations of a step, with `streams` more tensors as wide as the model.
fn step_bytes(config: &PipelineConfig, precision: Precision, work: Work, streams: u64) -> u64 {
    let [height, width] = work.size;
    let multiple = config.size_multiple().max(1);
    let patches = (height as usize).div_ceil(multiple) * (width as usize).div_ceil(multiple);
    let tokens = (patches.next_multiple_of(SEQ_MULTI_OF) + PROMPT_TOKENS_MAX) as u64;
    let (dim, inner) =
        (config.transformer.dim as u64, config.transformer.feed_forward_dim() as u64);
    // The stream, its norm, queries, keys, values, their turned forms, the answer; gate, up and
    // their product; and room for what LoRAs add.
    let item = tokens * ((9 + streams) * dim + 5 * inner) * precision.bytes();
    item * if work.is_guided { 2 } else { 1 }
}

/// What every stage reserves for [`retained_bytes`]; on a CPU [`RUNTIME_BYTES`] covers that.
fn reserved_bytes(config: &PipelineConfig, precision: Precision) -> u64 {
    if precision == Precision::Bf16 { retained_bytes(config, precision) } else { 0 }
}

/// GPU memory that stays in use between stages: a full cache of captions, and the pool's waste.
fn retained_bytes(config: &PipelineConfig, precision: Precision) -> u64 {
    let captions = CAPTIONS_MAX * PROMPT_TOKENS_MAX * config.transformer.dim;
    captions as u64 * precision.bytes() + POOL_WASTE_BYTES
}

/// Returns the GPU memory that the longest prompt needs when the text encoder is streamed.
///
/// It is freed before the first step, so it shares the memory of [`work_bytes`].
#[must_use]
pub fn streaming_bytes(config: &PipelineConfig, precision: Precision) -> u64 {
    let text = &config.text_encoder;
    let (hidden, inner) = (text.hidden_size as u64, text.intermediate_size as u64);
    let qkv = ((text.num_attention_heads + 2 * text.num_key_value_heads) * text.head_dim) as u64;
    // The widest layer, and as much again for a packed part of it.
    let layer = 2 * qkv.max(2 * inner) * hidden * Precision::Bf16.bytes();
    let buffer = match layer > WIDENING_SMALL_BYTES_MAX {
        true => layer.next_multiple_of(WIDENING_BYTES_STEP),
        // Each of the four layers of a block has a buffer of its own size.
        false => 4 * layer,
    };
    let activations = PROMPT_TOKENS_MAX as u64 * (9 * hidden + 3 * qkv + 5 * inner);
    buffer + activations * precision.bytes() + retained_bytes(config, precision)
}

/// A number of bytes in GB, 10⁹.
#[must_use]
pub fn gigabytes(bytes: u64) -> String {
    format!("{:.2} GB", bytes as f64 / 1e9)
}
