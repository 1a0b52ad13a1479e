//! Prepares the GPU's attention kernels for jobs that have not started yet.
//!
//! cuDNN compiles for 0.5 to 0.9 s for each new length of attention. This module derives the
//! lengths from a request; the backend compiles them on a thread of its own. Planning never
//! changes an image.

#[cfg(any(feature = "cuda", test))]
pub(crate) mod queue;

use std::fmt;
use std::sync::Arc;

use burn_tensor::DType;

use crate::config::PipelineConfig;
use crate::kernels::Kernels;
use crate::loading::LoadError;
use crate::options::Options;
use crate::pipeline::Pipeline;
use crate::request::Request;
use crate::source::ModelSource;
use crate::tokenizer::{PROMPT_TOKENS_MAX, Tokenizer};
use crate::transformer::SEQ_MULTI_OF;

/// Compiles a model's kernels in the background, so that the GPU does not wait when a job starts.
///
/// It does not borrow the model, and works while the model runs another job.
#[derive(Clone)]
pub struct Planner(Option<Arc<Model>>);

impl Planner {
    /// Starts planning every prompt length at the default size, if the backend compiles attention.
    pub(crate) fn start<B: Kernels>(
        pipeline: &Pipeline<B>,
        source: &ModelSource,
    ) -> Result<Self, LoadError> {
        let is_bf16 = pipeline.precision.dtype() == DType::BF16;
        let Some(compiler) = B::attention_compiler().filter(|_| is_bf16) else {
            return Ok(Self(None));
        };
        let model =
            Model { config: pipeline.config.clone(), tokenizer: source.tokenizer()?, compiler };
        let image = model.image_tokens([model.config.autoencoder.sample_size; 2]);
        for caption in (0..=PROMPT_TOKENS_MAX).step_by(SEQ_MULTI_OF) {
            model.queue([image + caption; 2], Priority::DefaultSize);
        }
        Ok(Self(Some(Arc::new(model))))
    }

    /// Queues the kernels that a job will need, and returns without waiting for them.
    ///
    /// Only the size, the prompts, the guidance and the upscale matter, so the job's images may be
    /// left out. Does nothing on the CPU, for an invalid request, or when the queue is full.
    pub fn plan_ahead(&self, request: &Request, options: &Options) {
        let Some(model) = &self.0 else { return };
        for lengths in model.lengths(request, options) {
            model.queue(lengths, Priority::QueuedJob);
        }
    }

    /// Blocks until everything that was queued is compiled.
    #[doc(hidden)]
    pub fn wait(&self) {
        if let Some(model) = &self.0 {
            model.compiler.wait();
        }
    }
}

impl fmt::Debug for Planner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Planner").field("is_active", &self.0.is_some()).finish()
    }
}

/// A backend's thread that compiles attention kernels.
pub trait AttentionCompiler: Sync {
    /// Queues a shape, unless it is compiled already or needs no compiling.
    fn queue(&self, shape: AttentionShape, priority: Priority);
    /// Blocks until the queue is empty and nothing is being compiled.
    fn wait(&self);
}

/// One batch item's attention in a transformer block, in BF16.
///
/// Queries and keys are dense; values are the last third of the fused product's columns.
#[derive(Debug, Clone, Copy)]
pub struct AttentionShape {
    /// The number of queries.
    pub tokens: usize,
    /// The number of keys that are not masked.
    pub keys: usize,
    /// The number of heads.
    pub heads: usize,
    /// The width of a head.
    pub head_dim: usize,
}

/// Why a kernel is compiled, from the most urgent reason to the least.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// A running job waits for it.
    RunningJob,
    /// A queued job will need it.
    QueuedJob,
    /// A job of the default size may need it.
    DefaultSize,
}

/// What planning needs of a loaded model.
struct Model {
    config: PipelineConfig,
    tokenizer: Tokenizer,
    compiler: &'static dyn AttentionCompiler,
}

impl Model {
    /// Returns the queries and keys of each attention of a job, in the order of their first use.
    fn lengths(&self, request: &Request, options: &Options) -> Vec<[usize; 2]> {
        let upscale = options.upscale.as_ref();
        let first = (!upscale.is_some_and(|upscale| upscale.skips_first_pass))
            .then_some([request.width, request.height]);
        let second = upscale.map(|upscale| [upscale.width, upscale.height]);
        let sizes: Vec<_> = first.into_iter().chain(second).collect();
        let is_valid = |&[width, height]: &[u32; 2]| {
            let (plain, guidance) =
                (Request::new(&request.prompt, width, height), request.guidance.clone());
            crate::request::validate(&self.config, &Request { guidance, ..plain }).is_ok()
        };
        if !sizes.iter().all(is_valid) {
            return Vec::new();
        }
        let prompt = self.caption_tokens(&request.prompt);
        let mut captions = vec![[prompt; 2]];
        if let Some(guidance) = request.guidance.as_ref().filter(|guidance| guidance.scale > 0.0) {
            // Both prompts are one batch, in which the shorter one is padded and masked.
            let negative = self.caption_tokens(&guidance.negative_prompt);
            captions = [prompt, negative].map(|keys| [prompt.max(negative), keys]).into();
            captions.extend((guidance.truncation < 1.0).then_some([prompt; 2]));
        }
        // The noise refiner sees the image alone.
        captions.insert(0, [0; 2]);
        let of_size = |size| {
            let image = self.image_tokens(size);
            captions.iter().map(move |caption| caption.map(|tokens| image + tokens))
        };
        sizes.into_iter().flat_map(of_size).collect()
    }

    fn image_tokens(&self, size: [u32; 2]) -> usize {
        let [columns, rows] =
            size.map(|edge| (edge as usize).div_ceil(self.config.size_multiple()));
        (columns * rows).next_multiple_of(SEQ_MULTI_OF)
    }

    fn caption_tokens(&self, prompt: &str) -> usize {
        self.tokenizer.encode(prompt).ids.len().next_multiple_of(SEQ_MULTI_OF)
    }

    fn queue(&self, [tokens, keys]: [usize; 2], priority: Priority) {
        let transformer = &self.config.transformer;
        let (heads, head_dim) = (transformer.n_heads, transformer.head_dim());
        self.compiler.queue(AttentionShape { tokens, keys, heads, head_dim }, priority);
    }
}
