//! ControlNet Union: a second stream of blocks whose outputs, the hints, are added to the main one.
//!
//! ```text
//! latents ─── all_x_embedder ───────┬─ noise_refiner ─────────┬─ layers ─── all_final_layer
//!                                   ▼        ▲ hints          ▼    ▲ hints
//! condition ─ control_all_x_embedder ─ control_noise_refiner ─── control_layers
//! ```
//!
//! The control stream reads the main one only where a stack begins. The time embedding, the captions,
//! the pad token and the rotary angles are the main model's.
//!
//! Source: VideoX-Fun `videox_fun/models/z_image_transformer2d_control.py`. diffusers 0.42.1 drops
//! the refiner's hints, and ComfyUI hides the caption from the control layers; both differ from what
//! the networks were trained with.

pub(crate) use atelier_adapters::controlnet::{LAYERS, REFINER};
use burn_tensor::{DType, Tensor};

use super::{
    Modulation, RefinedCaption, Sequence, ZImageTransformer2DModel, ZImageTransformerBlock,
    append_pad_tokens, fill_up, modulations,
};
use crate::config::TransformerConfig;
use crate::kernels::{Kernels, Mask, Rope};
use crate::layers::Linear;
use crate::tap::Tap;
use crate::weights::{Weights, WeightsError};

/// The published architectures. A lite file is 2.1 with fewer layers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Version {
    /// No inpainting channels, and a refiner without hints.
    V1,
    /// The control layers also serve as the refiner; the file's own refiner was never trained.
    V2_0,
    /// A refiner with hints.
    V2_1,
}

/// What distinguishes the ControlNets of one model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Architecture {
    pub(crate) version: Version,
    /// Control layers; a divisor of the model's layers.
    pub(crate) layers: usize,
}

impl Architecture {
    /// Channels of the condition: a control image, and from 2.0 on a mask and a masked image.
    pub(crate) fn channels(self, config: &TransformerConfig) -> usize {
        if self.version == Version::V1 { config.in_channels } else { 2 * config.in_channels + 1 }
    }
}

/// The name of the layer that embeds the condition.
fn embedder_name(config: &TransformerConfig) -> String {
    format!("control_all_x_embedder.{}-1", config.patch_size())
}

/// The weights of one ControlNet.
#[derive(Debug)]
pub(crate) struct ZImageControlNetModel<B: Kernels> {
    pub(crate) architecture: Architecture,
    control_all_x_embedder: Linear<B>,
    /// `None` in layout 2.0.
    control_noise_refiner: Option<Stack<B>>,
    control_layers: Stack<B>,
}

impl<B: Kernels> ZImageControlNetModel<B> {
    /// Walks over all weights that the architecture computes with.
    pub(crate) fn load(
        weights: &mut Weights<B>,
        config: &TransformerConfig,
        architecture: Architecture,
    ) -> Result<Self, WeightsError> {
        let Architecture { version, layers } = architecture;
        let widths = [config.patch_size().pow(2) * architecture.channels(config), config.dim];
        let has_hints = version == Version::V2_1;
        Ok(Self {
            architecture,
            control_all_x_embedder: Linear::load(weights, &embedder_name(config), widths, true)?,
            control_noise_refiner: (version != Version::V2_0)
                .then(|| Stack::load(weights, config, REFINER, config.n_refiner_layers, has_hints))
                .transpose()?,
            control_layers: Stack::load(weights, config, LAYERS, layers, true)?,
        })
    }
}

/// A ControlNet with its input.
pub(crate) struct Steering<'a, B: Kernels> {
    pub(crate) net: &'a ZImageControlNetModel<B>,
    /// `[1, channels, height, width]`, f32; the same for every item of a batch.
    pub(crate) condition: Tensor<B, 4>,
    /// The factor of every hint.
    pub(crate) scale: f32,
}

impl<B: Kernels> ZImageTransformer2DModel<B> {
    /// As [`Self::forward`], with the hints of a ControlNet.
    pub(crate) fn forward_controlled(
        &self,
        latents: Tensor<B, 4>,
        t: &[f32],
        captions: &[&RefinedCaption<B>],
        sequence: &Sequence<B>,
        steering: &Steering<B>,
    ) -> Tensor<B, 4> {
        let device = latents.device();
        let time = self.t_embedder.forward(t, self.config.t_scale as f32, self.dtype, &device);
        B::memory_cleanup(&device);
        let all = modulations(&self.adaln_modulation, time.clone());
        let (of_refiner, of_layers) = all.split_at(self.noise_refiner.len());
        let streams = self.refine_controlled(latents, &time, of_refiner, sequence, steering);
        let captions = fill_up(captions, &sequence.captions);
        let [mut x, c] = streams.map(|stream| Tensor::cat(vec![stream, captions.clone()], 1));
        B::memory_cleanup(&device);

        let (rope, mask) = (&sequence.unified_rope, &sequence.mask);
        let mut control = steering.net.control_layers.begin(c, &x, &time);
        let stride = self.layers.len() / steering.net.architecture.layers;
        for (i, (block, modulation)) in self.layers.iter().zip(of_layers).enumerate() {
            x = block.forward(x, Some(modulation), rope, mask, &mut Tap::closed());
            if i.is_multiple_of(stride) {
                control.advance(rope, mask);
                x = control.add_hint(x, steering.scale);
            }
        }
        drop(control);
        let x = self.all_final_layer.forward(x, time);
        let [rows, columns] = sequence.patches;
        self.unpatchify(x.narrow(1, 0, rows * columns), sequence.patches).cast(DType::F32)
    }

    /// Embeds and refines latents and condition; returns the main stream and the control stream.
    fn refine_controlled(
        &self,
        latents: Tensor<B, 4>,
        time: &Tensor<B, 2>,
        modulations: &[Modulation<B>],
        sequence: &Sequence<B>,
        Steering { net, condition, scale }: &Steering<B>,
    ) -> [Tensor<B, 3>; 2] {
        let embed = |embedder: &Linear<B>, planes: Tensor<B, 4>| {
            let tokens = embedder.forward(self.patchify(planes.cast(self.dtype)));
            append_pad_tokens(tokens, &self.x_pad_token)
        };
        let condition = condition.clone().repeat_dim(0, latents.dims()[0]);
        let mut x = embed(&self.all_x_embedder, latents);
        let c = embed(&net.control_all_x_embedder, condition);
        let stack = net.control_noise_refiner.as_ref().unwrap_or(&net.control_layers);
        let (mut control, rope) = (stack.begin(c, &x, time), &sequence.image_rope);
        for (block, modulation) in self.noise_refiner.iter().zip(modulations) {
            x = block.forward(x, Some(modulation), rope, &Mask::None, &mut Tap::closed());
            control.advance(rope, &Mask::None);
            x = control.add_hint(x, *scale);
        }
        // Layout 2.0 runs all of its layers here, although only the first ones give hints.
        while control.done < stack.blocks.len() {
            control.advance(rope, &Mask::None);
        }
        [x, control.c]
    }
}

/// Control blocks that run one after another.
#[derive(Debug)]
struct Stack<B: Kernels> {
    blocks: Vec<ZImageTransformerBlock<B>>,
    /// That of each block.
    adaln_modulation: Linear<B>,
    /// `None` in a stack without hints.
    before_proj: Option<Linear<B>>,
    /// One for each block, or none in a stack without hints.
    after_proj: Vec<Linear<B>>,
}

impl<B: Kernels> Stack<B> {
    fn load(
        weights: &mut Weights<B>,
        config: &TransformerConfig,
        name: &str,
        count: usize,
        has_hints: bool,
    ) -> Result<Self, WeightsError> {
        let names = || (0..count).map(|i| format!("{name}.{i}"));
        let blocks = names().map(|block| ZImageTransformerBlock::load(weights, &block, config));
        let blocks = blocks.collect::<Result<_, _>>()?;
        let modulated =
            names().map(|block| (format!("{block}.adaLN_modulation.0"), 4 * config.dim));
        let adaln_modulation =
            Linear::load_fused(weights, config.modulation_dim(), modulated, true)?;
        let mut project = |name: String| Linear::load(weights, &name, [config.dim; 2], true);
        let before_proj =
            has_hints.then(|| project(format!("{name}.0.before_proj"))).transpose()?;
        let after_proj =
            names().filter(|_| has_hints).map(|block| project(format!("{block}.after_proj")));
        let after_proj = after_proj.collect::<Result<_, _>>()?;
        Ok(Self { blocks, adaln_modulation, before_proj, after_proj })
    }

    /// c, x → `before_proj(c) + x`, or c alone in a stack without hints
    fn begin(&self, c: Tensor<B, 3>, x: &Tensor<B, 3>, time: &Tensor<B, 2>) -> Stream<'_, B> {
        let c = match &self.before_proj {
            Some(before_proj) => before_proj.forward(c) + x.clone(),
            None => c,
        };
        let modulations = modulations(&self.adaln_modulation, time.clone());
        Stream { stack: self, modulations, c, done: 0 }
    }
}

/// The control stream on its way through a stack.
struct Stream<'a, B: Kernels> {
    stack: &'a Stack<B>,
    modulations: Vec<Modulation<B>>,
    /// `[batch, tokens, dim]`
    c: Tensor<B, 3>,
    /// Blocks that have run.
    done: usize,
}

impl<B: Kernels> Stream<'_, B> {
    /// Runs the next block.
    fn advance(&mut self, rope: &Rope<B>, mask: &Mask) {
        let (block, modulation) = (&self.stack.blocks[self.done], &self.modulations[self.done]);
        self.c = block.forward(self.c.clone(), Some(modulation), rope, mask, &mut Tap::closed());
        self.done += 1;
    }

    /// x → `x + scale · after_proj(c)`, on all rows, with the projection of the last block run
    fn add_hint(&self, x: Tensor<B, 3>, scale: f32) -> Tensor<B, 3> {
        match self.stack.after_proj.get(self.done - 1) {
            Some(after_proj) => x + after_proj.forward(self.c.clone()).mul_scalar(scale),
            None => x,
        }
    }
}
