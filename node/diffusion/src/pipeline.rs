//! From a prompt and a seed to a picture.
//!
//! Owns the components of one model and the order in which they are called. It must not know jobs,
//! peers or files of pictures. A run is an iterator of steps, so that whoever drives it can report,
//! preview, take a checkpoint, cancel or stop between two steps:
//!
//! ```text
//! Pipeline::begin ─ encode (cached) ─ noise ─▶ Run ─ step ─ step ─ … ─ step ─ decode ─▶ Image
//!                                               │                          ▲
//!                                               └─ latents ─ checkpoint ─ resume_from
//! ```

mod autoencoding;
mod begin;
mod residence;
mod sanity;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use burn_tensor::backend::Backend;
use burn_tensor::{DType, Tensor, TensorData};

pub use self::sanity::SanityCheck;
use crate::autoencoder::AutoencoderKL;
use crate::config::PipelineConfig;
use crate::controlnet::Resident;
use crate::flow_match::Schedule;
use crate::image::Image;
use crate::kernels::Kernels;
use crate::plan::vae::Budget;
use crate::plan::{MemoryPlan, StreamedLayers};
use crate::preview::{CARD_EDGE, Projection, test_card};
use crate::request::RequestError;
use crate::run::{Guidance, Known, Run};
use crate::storage::{Int8Layers, Storage};
use crate::tap::Tap;
use crate::text_encoder::PlacedTextEncoder;
use crate::tokenizer::{Tokenizer, Tokens};
use crate::transformer::{RefinedCaption, Sequence, ZImageTransformer2DModel};
use crate::weights::{Digests, Encoding, LoadedFile, Precision};

/// Prompts whose captions are kept; the oldest is dropped. At full size one is at most 4 MB.
pub const CAPTIONS_MAX: usize = 32;

/// What a run starts from, spelt out.
///
/// [`Pipeline::begin`] makes it of a [`crate::Request`]; image-to-image, guidance, batches and parity make
/// it themselves.
pub struct Start<B: Backend> {
    /// One for each picture.
    pub captions: Vec<Arc<RefinedCaption<B>>>,
    /// Guidance, with a negative caption for each picture.
    pub guidance: Option<(Guidance, Vec<Arc<RefinedCaption<B>>>)>,
    /// Pixels in a row.
    pub width: u32,
    /// Rows.
    pub height: u32,
    /// `[batch, channels, height / 8, width / 8]`
    pub latents: Vec<f32>,
    /// The sigmas.
    pub schedule: Schedule,
    /// The first step that is run; not 0 in image-to-image.
    pub first_step: usize,
    /// What is kept of a given picture, in inpainting.
    pub known: Option<Known>,
}

pub(crate) type Captions<B> = VecDeque<(Vec<u32>, Arc<RefinedCaption<B>>)>;

/// A model that is ready to draw.
pub struct Pipeline<B: Kernels> {
    /// What the model's files say.
    pub config: PipelineConfig,
    /// Prompt to ids.
    pub tokenizer: Tokenizer,
    /// Ids to caption features.
    pub text_encoder: PlacedTextEncoder<B>,
    /// Latents, time and caption to velocity.
    pub transformer: ZImageTransformer2DModel<B>,
    /// Latents to picture and back.
    pub autoencoder: AutoencoderKL<B>,
    /// What lies where.
    pub plan: MemoryPlan,
    /// The files of weights that were read, with their digests.
    pub files: Vec<LoadedFile>,
    /// Applies to ControlNets too.
    pub(crate) digests: Digests,
    pub(crate) precision: Precision,
    /// What the device has left for one picture, where that is known.
    pub(crate) work_bytes_max: Option<u64>,
    /// How many times the bytes of a ControlNet count against that.
    pub(crate) controlnet_weight: f64,
    /// What the autoencoder may take, if no LoRA or ControlNet is loaded.
    pub(crate) budget: Budget,
    /// What the LoRAs that are on take of the device.
    pub(crate) lora_bytes: u64,
    pub(crate) storage: Storage,
    /// Which matrices multiply in INT8, also in ControlNets.
    pub(crate) int8: Int8Layers,
    /// Whether layers of the streamed text encoder stay on the device; see `residence`.
    pub(crate) keeps_text_layers: bool,
    pub(crate) streamed_layers: StreamedLayers,
    /// What unquantised ControlNets are quantised to, beside a quantised transformer.
    pub(crate) control_encoding: Option<Encoding>,
    /// By the index that [`crate::Control::net`] names.
    pub(crate) controlnets: Vec<Arc<Resident<B>>>,
    pub(crate) device: B::Device,
    pub(crate) captions: Mutex<Captions<B>>,
    /// Latents to small pictures, roughly.
    pub(crate) preview: Mutex<Projection>,
}

impl<B: Kernels> Pipeline<B> {
    /// Lets previews have colours before the first picture is finished.
    pub(crate) fn show_test_card(&self) {
        let card = test_card(self.config.autoencoder.scale());
        let latents_max = self.config.autoencoder.latent_channels * CARD_EDGE * CARD_EDGE;
        let latents = self.encode(&card, &vec![0.0; latents_max]).expect("the card's own size");
        self.learn(&latents, &card, [CARD_EDGE; 2]);
    }

    fn projection(&self) -> MutexGuard<'_, Projection> {
        // A panic while learning leaves sums that show wrong colours, and nothing worse.
        self.preview.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets previews learn from a finished picture, as [`Projection::learn`].
    pub(crate) fn learn(&self, latents: &[f32], image: &Image, size: [usize; 2]) {
        self.projection().learn(latents, image, size);
    }

    /// Shows roughly what latents would be decoded to, without the autoencoder.
    ///
    /// # Shapes
    /// - latents: `[channels, height, width]`, scaled
    pub(crate) fn preview(&self, latents: &[f32], size: [usize; 2]) -> Image {
        self.projection().project(latents, size)
    }

    /// Returns the device memory that LoRAs and ControlNets count as.
    fn adapter_bytes(&self) -> u64 {
        self.lora_bytes + self.counted_controlnet_bytes()
    }

    /// What the device has for a picture, beside the model, its LoRAs and its ControlNets.
    fn work_bytes_left(&self) -> u64 {
        self.work_bytes_max.map_or(u64::MAX, |bytes| bytes.saturating_sub(self.adapter_bytes()))
    }

    /// The refined caption of a prompt, computed once while the prompt is in the cache.
    ///
    /// # Errors
    /// The prompt has more tokens than the model knows positions.
    pub fn caption(&self, tokens: &Tokens) -> Result<Arc<RefinedCaption<B>>, RequestError> {
        // Frame positions 1 … are the padded caption's, and the next one is the picture's.
        let max = self.transformer.axes_lens()[0].saturating_sub(2) / 32 * 32;
        if tokens.ids.len() > max {
            return Err(RequestError::PromptTokens { got: tokens.ids.len(), max });
        }
        let mut cache = self.captions.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(at) = cache.iter().position(|(ids, _)| *ids == tokens.ids) {
            let hit = cache.remove(at).expect("position() found it");
            cache.push_back(hit.clone());
            return Ok(hit.1);
        }
        let features = self.text_encoder.forward(&tokens.ids, &mut Tap::closed());
        let caption = Arc::new(self.transformer.embed_caption(features, &mut Tap::closed()));
        while cache.len() >= CAPTIONS_MAX {
            cache.pop_front();
        }
        cache.push_back((tokens.ids.clone(), Arc::clone(&caption)));
        Ok(caption)
    }

    /// Starts a run from parts.
    ///
    /// # Errors
    /// The latents do not have the size of the pictures.
    pub fn start(&self, start: Start<B>) -> Result<Run<'_, B>, RequestError> {
        let [height, width] = self.latents_size(start.height, start.width);
        let shape = [start.captions.len(), self.config.transformer.in_channels, height, width];
        let (got, expected) = (start.latents.len(), shape.iter().product());
        if got != expected {
            return Err(RequestError::Latents { got, expected });
        }
        Ok(Run::new(self, start, shape))
    }

    /// What the sizes of a batch mean for the transformer.
    pub(crate) fn sequence(
        &self,
        size: [usize; 2],
        captions: &[Arc<RefinedCaption<B>>],
    ) -> Sequence<B> {
        let captions: Vec<_> = captions.iter().map(AsRef::as_ref).collect();
        self.transformer.sequence(self.in_whole_patches(size), &captions, &self.device)
    }

    /// Rounds the height and width of latents up to whole patches.
    fn in_whole_patches(&self, size: [usize; 2]) -> [usize; 2] {
        size.map(|length| length.next_multiple_of(self.config.transformer.patch_size()))
    }

    /// Pads planes to whole patches with their first rows and columns.
    ///
    /// Source: ComfyUI `comfy/ldm/common_dit.py`, `pad_to_patch_size`.
    pub(crate) fn wrapped(&self, mut planes: Tensor<B, 4>) -> Tensor<B, 4> {
        let [_, _, height, width] = planes.dims();
        let whole = self.in_whole_patches([height, width]);
        for (axis, missing) in [(2, whole[0] - height), (3, whole[1] - width)] {
            if missing > 0 {
                planes = Tensor::cat(vec![planes.clone(), planes.narrow(axis, 0, missing)], axis);
            }
        }
        planes
    }

    /// Height and width of the latents of a picture.
    #[must_use]
    pub fn latents_size(&self, height: u32, width: u32) -> [usize; 2] {
        [height, width].map(|edge| edge as usize / self.config.autoencoder.scale())
    }

    /// Makes a tensor of f32 on the pipeline's device.
    #[must_use]
    pub fn tensor<const D: usize>(&self, values: Vec<f32>, shape: [usize; D]) -> Tensor<B, D> {
        Tensor::from_data(TensorData::new(values, shape), (&self.device, DType::F32))
    }
}
