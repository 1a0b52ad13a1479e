//! The denoiser: `ZImageTransformer2DModel`, a single-stream diffusion transformer.
//!
//! Owns the forward pass and nothing of time: it knows neither the noise schedule nor the loop, and
//! it gives the model's raw output, `x0 - noise`; who steps negates it. Names are the reference's,
//! down to the checkpoint keys, so that weights load and the two texts can be read side by side.
//!
//! ```text
//! latents ─ patchify ─ all_x_embedder ─ noise_refiner ─┐
//!                                                      ├─ layers ─ all_final_layer ─ unpatchify ─ velocity
//! caption ─ cap_embedder ───────────── context_refiner ┘
//!              time ─ t_embedder ─ c ──▶ scales and gates of noise_refiner, layers and all_final_layer
//! ```
//!
//! The caption's branch sees neither time nor latents: [`ZImageTransformer2DModel::embed_caption`]
//! runs once a prompt. Positions, rotary angles and the mask depend on sizes only:
//! [`ZImageTransformer2DModel::sequence`] runs once a picture. Layers that take the same input are one
//! product: q, k and v; w1 and w3; the `adaLN_modulation` of all blocks.
//!
//! Source: diffusers `models/transformers/transformer_z_image.py`; Tongyi-MAI/Z-Image
//! `src/zimage/transformer.py`.

mod adaptable;
pub(crate) mod control;
mod fused;
mod rope;

use burn_tensor::backend::Backend;
use burn_tensor::{DType, Tensor, TensorData};

use self::rope::RopeEmbedder;
use crate::config::TransformerConfig;
use crate::kernels::{Kernels, Mask, Pairs, Rope};
use crate::layers::{Linear, Parameter, RmsNorm};
use crate::tap::Tap;
use crate::weights::{Weights, WeightsError};

/// Image and caption are each padded to a multiple of this many tokens.
pub const SEQ_MULTI_OF: usize = 32;

/// Epsilon of the query and key norms; fixed in the reference, whatever `norm_eps` says.
const QK_NORM_EPS: f64 = 1e-5;

/// Epsilon of the final layer norm; not that of the block norms.
const FINAL_NORM_EPS: f64 = 1e-6;

/// Width of the sinusoids that the time is embedded by.
const FREQUENCY_EMBEDDING_SIZE: usize = 256;

/// Width inside the time embedder.
const T_EMBEDDER_MID_SIZE: usize = 1024;

/// A prompt as the transformer's main layers take it.
#[derive(Debug, Clone)]
pub struct RefinedCaption<B: Backend> {
    /// `[1, tokens, dim]`, padded with the pad token to a multiple of 32.
    tokens: Tensor<B, 3>,
}

impl<B: Backend> RefinedCaption<B> {
    /// Tokens with the padding.
    #[must_use]
    pub fn tokens_padded(&self) -> usize {
        self.tokens.dims()[1]
    }
}

/// What follows from the sizes of a batch alone.
#[derive(Debug, Clone)]
pub struct Sequence<B: Backend> {
    /// Rows and columns of patches.
    patches: [usize; 2],
    /// Tokens of each caption with padding.
    captions: Vec<usize>,
    image_rope: Rope<B>,
    unified_rope: Rope<B>,
    mask: Mask,
}

impl<B: Backend> Sequence<B> {
    /// Image tokens with padding.
    #[must_use]
    pub fn image_tokens_padded(&self) -> usize {
        pad(self.patches[0] * self.patches[1])
    }
}

/// The next multiple of 32.
fn pad(tokens: usize) -> usize {
    tokens.next_multiple_of(SEQ_MULTI_OF)
}

/// The denoiser.
#[derive(Debug)]
pub struct ZImageTransformer2DModel<B: Kernels> {
    config: TransformerConfig,
    /// The layer norm of main block 0 and the others are reachable for the parity check of single
    /// norms.
    layers: Vec<ZImageTransformerBlock<B>>,
    noise_refiner: Vec<ZImageTransformerBlock<B>>,
    context_refiner: Vec<ZImageTransformerBlock<B>>,
    /// That of each block of the noise refiner, then of each layer.
    adaln_modulation: Linear<B>,
    all_x_embedder: Linear<B>,
    all_final_layer: FinalLayer<B>,
    t_embedder: TimestepEmbedder<B>,
    cap_embedder: (RmsNorm<B>, Linear<B>),
    x_pad_token: Parameter<B, 2>,
    cap_pad_token: Parameter<B, 2>,
    rope_embedder: RopeEmbedder,
    dtype: DType,
}

impl<B: Kernels> ZImageTransformer2DModel<B> {
    /// Walks over all weights of the transformer.
    ///
    /// # Errors
    /// As [`Weights::take`].
    pub fn load(
        weights: &mut Weights<B>,
        config: &TransformerConfig,
    ) -> Result<Self, WeightsError> {
        let (dim, patch) = (config.dim, config.patch_size());
        let patch_dim = patch * patch * config.in_channels;
        // The key of an embedder names its patch: "{patch_size}-{f_patch_size}".
        let key = format!("{patch}-1");
        let names = |stack: &'static str, count| (0..count).map(move |i| format!("{stack}.{i}"));
        let mut blocks = |stack, count| {
            let load = |name: String| ZImageTransformerBlock::load(weights, &name, config);
            names(stack, count).map(load).collect::<Result<Vec<_>, _>>()
        };
        let noise_refiner = blocks("noise_refiner", config.n_refiner_layers)?;
        let context_refiner = blocks("context_refiner", config.n_refiner_layers)?;
        let layers = blocks("layers", config.n_layers)?;
        let modulated = names("noise_refiner", config.n_refiner_layers)
            .chain(names("layers", config.n_layers))
            .map(|block| (format!("{block}.adaLN_modulation.0"), 4 * dim));
        let adaln_modulation =
            Linear::load_fused(weights, config.modulation_dim(), modulated, true)?;
        let caption_norm =
            RmsNorm::load(weights, "cap_embedder.0", config.cap_feat_dim, config.norm_eps)?;
        let caption_linear =
            Linear::load(weights, "cap_embedder.1", [config.cap_feat_dim, dim], true)?;
        Ok(Self {
            layers,
            noise_refiner,
            context_refiner,
            adaln_modulation,
            all_x_embedder: Linear::load(
                weights,
                &format!("all_x_embedder.{key}"),
                [patch_dim, dim],
                true,
            )?,
            all_final_layer: FinalLayer::load(
                weights,
                &format!("all_final_layer.{key}"),
                config,
                patch_dim,
            )?,
            t_embedder: TimestepEmbedder::load(weights, "t_embedder", config.modulation_dim())?,
            cap_embedder: (caption_norm, caption_linear),
            x_pad_token: Parameter::new("x_pad_token", weights.take("x_pad_token", [1, dim])?),
            cap_pad_token: Parameter::new(
                "cap_pad_token",
                weights.take("cap_pad_token", [1, dim])?,
            ),
            rope_embedder: RopeEmbedder::new(config),
            dtype: weights.precision().dtype(),
            config: config.clone(),
        })
    }

    /// As [`Kernels::keep_resident`], for each streamed layer in turn.
    #[doc(hidden)]
    pub fn keep_resident(&self, spare_bytes: &mut u64) {
        // The context refiner comes last, because it runs only once for a prompt.
        let blocks = self.layers.iter().chain(&self.noise_refiner).chain(&self.context_refiner);
        for ZImageTransformerBlock { attention, feed_forward, .. } in blocks {
            for linear in
                [&attention.to_qkv, &attention.to_out_0, &feed_forward.w13, &feed_forward.w2]
            {
                linear.keep_resident(spare_bytes);
            }
        }
    }

    /// Embeds and refines caption features.
    ///
    /// cap_feats → `cap_embedder` → pad tokens → `context_refiner`
    ///
    /// # Shapes
    /// - cap_feats: `[tokens, cap_feat_dim]`, valid tokens only
    pub fn embed_caption(&self, cap_feats: Tensor<B, 2>, tap: &mut Tap) -> RefinedCaption<B> {
        B::memory_cleanup(&cap_feats.device());
        let tokens = cap_feats.dims()[0];
        let (norm, linear) = &self.cap_embedder;
        let x = linear.forward(norm.forward(cap_feats.cast(self.dtype)));
        see_padded(tap, "cap_embedder", &x);
        let mut x = append_pad_tokens(x.unsqueeze(), &self.cap_pad_token);
        // Pad tokens go on counting, and they are attended to like any other token.
        let rope = self.rope_embedder.rope(&[caption_positions(pad(tokens))], &x.device());
        for (i, block) in self.context_refiner.iter().enumerate() {
            x = B::pass(|| block.forward(x, None, &rope, &Mask::None, &mut Tap::closed()));
            tap.see(|| format!("context_refiner.{i}"), &x);
        }
        RefinedCaption { tokens: x }
    }

    /// Prepares positions, rotary angles and mask for latents of one size and a caption for each.
    ///
    /// # Shapes
    /// - latents: `[batch, in_channels, height, width]` later on; here only `height` and `width`
    pub fn sequence(
        &self,
        [height, width]: [usize; 2],
        captions: &[&RefinedCaption<B>],
        device: &B::Device,
    ) -> Sequence<B> {
        let patch = self.config.patch_size();
        let patches = [height / patch, width / patch];
        let captions: Vec<usize> = captions.iter().map(|c| c.tokens_padded()).collect();
        let longest = captions.iter().copied().max().unwrap_or(0);
        let image: Vec<_> =
            captions.iter().map(|&length| image_positions(patches, length)).collect();
        let unified: Vec<_> = image
            .iter()
            .zip(&captions)
            .map(|(image, &length)| {
                let mut ids = image.clone();
                ids.extend(caption_positions(length));
                // Rows that only fill up the batch are masked: their place does not matter.
                ids.resize(image.len() + longest, [0; 3]);
                ids
            })
            .collect();
        Sequence {
            image_rope: self.rope_embedder.rope(&image, device),
            unified_rope: self.rope_embedder.rope(&unified, device),
            mask: batch_mask(pad(patches[0] * patches[1]), &captions),
            patches,
            captions,
        }
    }

    /// Predicts the velocity of a batch.
    ///
    /// latents → patchify → `all_x_embedder` → `noise_refiner` → with the captions → `layers` →
    /// `all_final_layer` → unpatchify
    ///
    /// # Shapes
    /// - latents, output: `[batch, in_channels, height, width]`, f32
    /// - t: one for each item, `1 - sigma`: 0 is noise, 1 is the picture
    ///
    /// The output is the raw one, `x0 - noise`.
    pub fn forward(
        &self,
        latents: Tensor<B, 4>,
        t: &[f32],
        captions: &[&RefinedCaption<B>],
        sequence: &Sequence<B>,
        tap: &mut Tap,
    ) -> Tensor<B, 4> {
        debug_assert_eq!(latents.dims()[0], t.len());
        debug_assert_eq!(captions.len(), t.len());
        let device = latents.device();
        let c = self.t_embedder.forward(t, self.config.t_scale as f32, self.dtype, &device);
        tap.see(|| "t_embedder".into(), &c);
        // The refiner and the layers have no use for each other's room, which is of other sizes.
        B::memory_cleanup(&device);
        let modulations = modulations(&self.adaln_modulation, c.clone());
        let (of_refiner, of_layers) = modulations.split_at(self.noise_refiner.len());
        let x = self.refine_noise(latents, of_refiner, sequence, tap);
        let x = Tensor::cat(vec![x, fill_up(captions, &sequence.captions)], 1);
        B::memory_cleanup(&device);
        let x = self.run_layers(x, of_layers, sequence, tap);
        let x = self.all_final_layer.forward(x, c);
        tap.see(|| "final_layer".into(), &x);
        let [rows, columns] = sequence.patches;
        self.unpatchify(x.narrow(1, 0, rows * columns), sequence.patches).cast(DType::F32)
    }

    fn refine_noise(
        &self,
        latents: Tensor<B, 4>,
        modulations: &[Modulation<B>],
        sequence: &Sequence<B>,
        tap: &mut Tap,
    ) -> Tensor<B, 3> {
        let x = self.all_x_embedder.forward(self.patchify(latents.cast(self.dtype)));
        if tap.is_open() {
            let [batch, tokens, dim] = x.dims();
            for item in 0..batch {
                let rows = x.clone().narrow(0, item, 1).reshape([tokens, dim]);
                see_padded(tap, "x_embedder", &rows);
            }
        }
        let mut x = append_pad_tokens(x, &self.x_pad_token);
        for (i, block) in self.noise_refiner.iter().enumerate() {
            let rope = &sequence.image_rope;
            x = block.forward(x, Some(&modulations[i]), rope, &Mask::None, &mut Tap::closed());
            tap.see(|| format!("noise_refiner.{i}"), &x);
        }
        x
    }

    fn run_layers(
        &self,
        mut x: Tensor<B, 3>,
        modulations: &[Modulation<B>],
        sequence: &Sequence<B>,
        tap: &mut Tap,
    ) -> Tensor<B, 3> {
        let mut closed = Tap::closed();
        for (i, block) in self.layers.iter().enumerate() {
            let inner = if i == 0 { &mut *tap } else { &mut closed };
            x = block.forward(
                x,
                Some(&modulations[i]),
                &sequence.unified_rope,
                &sequence.mask,
                inner,
            );
            tap.see(|| format!("layers.{i}"), &x);
        }
        x
    }

    /// Cuts latents into patches; the channel is the fastest axis inside a patch.
    ///
    /// # Shapes
    /// - latents: `[batch, in_channels, height, width]`
    /// - output: `[batch, height / p * width / p, p * p * in_channels]`
    fn patchify(&self, latents: Tensor<B, 4>) -> Tensor<B, 3> {
        let p = self.config.patch_size();
        let [batch, channels, height, width] = latents.dims();
        let (rows, columns) = (height / p, width / p);
        latents
            .reshape([batch, channels, rows, p, columns, p])
            .permute([0, 2, 4, 3, 5, 1])
            .reshape([batch, rows * columns, p * p * channels])
    }

    /// The inverse of [`Self::patchify`].
    fn unpatchify(&self, x: Tensor<B, 3>, [rows, columns]: [usize; 2]) -> Tensor<B, 4> {
        let (p, channels, batch) = (self.config.patch_size(), self.config.in_channels, x.dims()[0]);
        x.reshape([batch, rows, columns, p, p, channels]).permute([0, 5, 1, 3, 2, 4]).reshape([
            batch,
            channels,
            rows * p,
            columns * p,
        ])
    }

    /// `layers.0` alone, for the benchmark.
    ///
    /// # Shapes
    /// - x, output: `[batch, tokens, dim]`, with the tokens of `sequence`
    /// - c: `[batch, min(dim, 256)]`
    pub fn block(&self, x: Tensor<B, 3>, c: &Tensor<B, 2>, sequence: &Sequence<B>) -> Tensor<B, 3> {
        let Sequence { unified_rope, mask, .. } = sequence;
        let modulation = &modulations(&self.adaln_modulation, c.clone())[self.noise_refiner.len()];
        self.layers[0].forward(x, Some(modulation), unified_rope, mask, &mut Tap::closed())
    }

    /// `all_final_layer` alone, for the parity check.
    pub fn final_layer(&self, x: Tensor<B, 3>, c: Tensor<B, 2>) -> Tensor<B, 3> {
        self.all_final_layer.forward(x, c)
    }

    /// `layers.0.attention_norm1` alone, for the parity check.
    pub fn block_norm(&self, x: Tensor<B, 3>) -> Tensor<B, 3> {
        self.layers[0].attention_norm1.forward(x)
    }

    /// `layers.0.attention.norm_q` alone, for the parity check.
    pub fn qk_norm(&self, x: Tensor<B, 4>) -> Tensor<B, 4> {
        self.layers[0].attention.norm_q.forward(x)
    }

    /// `cap_embedder.0` alone, for the parity check.
    pub fn caption_norm(&self, x: Tensor<B, 2>) -> Tensor<B, 2> {
        self.cap_embedder.0.forward(x)
    }

    /// The rotary angles of image and caption tokens of one item, for the parity check.
    ///
    /// # Shapes
    /// - positions: `[tokens][frame, row, column]`
    /// - output: `[tokens][head_dim / 2]` of (cosine, sine)
    #[must_use]
    pub fn rotary(&self, positions: &[[usize; 3]]) -> Vec<(f32, f32)> {
        let [cos, sin] = self.rope_embedder.angles(positions);
        cos.into_iter().zip(sin).collect()
    }

    /// How many positions each axis knows: frames (captions count here), rows, columns.
    #[must_use]
    pub fn axes_lens(&self) -> &[usize] {
        &self.config.axes_lens
    }
}

/// Positions of the image tokens: real ones follow the padded caption, pad tokens are at the
/// origin.
///
/// # Shapes
/// - output: `[tokens padded][frame, row, column]`
#[must_use]
pub fn image_positions([rows, columns]: [usize; 2], caption_padded: usize) -> Vec<[usize; 3]> {
    let place = |i| [caption_padded + 1, i / columns, i % columns];
    let mut positions: Vec<_> = (0..rows * columns).map(place).collect();
    positions.resize(pad(rows * columns), [0; 3]);
    positions
}

/// Positions of caption tokens: frames 1, 2, 3 …, since frame 0 is where image pad tokens are.
#[must_use]
pub fn caption_positions(tokens: usize) -> Vec<[usize; 3]> {
    (0..tokens).map(|k| [k + 1, 0, 0]).collect()
}

/// Fills each item up to a multiple of 32 with the learned pad token.
fn append_pad_tokens<B: Backend>(x: Tensor<B, 3>, pad_token: &Parameter<B, 2>) -> Tensor<B, 3> {
    let [batch, tokens, dim] = x.dims();
    let missing = pad(tokens) - tokens;
    if missing == 0 {
        return x;
    }
    let pads = pad_token.get().reshape([1, 1, dim]).expand([batch, missing, dim]);
    Tensor::cat(vec![x, pads], 1)
}

/// Stacks captions of unequal length; what fills up the shorter ones is masked.
fn fill_up<B: Backend>(captions: &[&RefinedCaption<B>], lengths: &[usize]) -> Tensor<B, 3> {
    let longest = lengths.iter().copied().max().unwrap_or(0);
    let filled = captions.iter().map(|caption| {
        let [_, tokens, dim] = caption.tokens.dims();
        let x = caption.tokens.clone();
        if tokens == longest {
            return x;
        }
        let options = (&x.device(), x.dtype());
        let zeros = Tensor::zeros([1, longest - tokens, dim], options);
        Tensor::cat(vec![x, zeros], 1)
    });
    Tensor::cat(filled.collect(), 0)
}

/// Hides what fills up a batch, and only that: the pad tokens up to a multiple of 32 stay visible.
fn batch_mask(image: usize, captions: &[usize]) -> Mask {
    if captions.iter().all(|length| *length == captions[0]) {
        return Mask::None;
    }
    Mask::Lengths(captions.iter().map(|length| image + length).collect())
}

/// Shows rows as the reference embeds them: filled up to a multiple of 32 with copies of the last
/// row.
fn see_padded<B: Backend>(tap: &mut Tap, name: &str, rows: &Tensor<B, 2>) {
    if tap.is_open() {
        let tokens = rows.dims()[0];
        let mut parts = vec![rows.clone()];
        let missing = pad(tokens) - tokens;
        if missing > 0 {
            parts.push(rows.clone().narrow(0, tokens - 1, 1).repeat_dim(0, missing));
        }
        tap.see(|| name.into(), &Tensor::cat(parts, 0));
    }
}

/// Turns a time into the vector that scales and gates the blocks.
#[derive(Debug)]
struct TimestepEmbedder<B: Kernels> {
    mlp_0: Linear<B>,
    mlp_2: Linear<B>,
}

impl<B: Kernels> TimestepEmbedder<B> {
    fn load(weights: &mut Weights<B>, name: &str, out: usize) -> Result<Self, WeightsError> {
        let mid = T_EMBEDDER_MID_SIZE;
        Ok(Self {
            mlp_0: Linear::load(
                weights,
                &format!("{name}.mlp.0"),
                [FREQUENCY_EMBEDDING_SIZE, mid],
                true,
            )?,
            mlp_2: Linear::load(weights, &format!("{name}.mlp.2"), [mid, out], true)?,
        })
    }

    /// t → sinusoids → `mlp.0` → SiLU → `mlp.2`
    ///
    /// # Shapes
    /// - t: `[batch]`
    /// - output: `[batch, min(dim, 256)]`
    fn forward(&self, t: &[f32], t_scale: f32, dtype: DType, device: &B::Device) -> Tensor<B, 2> {
        let values: Vec<f32> = t.iter().flat_map(|&t| timestep_embedding(t * t_scale)).collect();
        let data = TensorData::new(values, [t.len(), FREQUENCY_EMBEDDING_SIZE]);
        let x = Tensor::<B, 2>::from_data(data, (device, DType::F32)).cast(dtype);
        self.mlp_2.forward(B::silu(self.mlp_0.forward(x)))
    }
}

/// Cosines, then sines, of the time at 128 frequencies from 1 down to nearly 1/10000.
///
/// Rounded to f32 where the reference rounds, since a time of 1000 magnifies a frequency's last
/// bit; the functions are `libm`'s in f64, so that every machine gives the same bits.
fn timestep_embedding(t: f32) -> Vec<f32> {
    let half = FREQUENCY_EMBEDDING_SIZE / 2;
    let log = -libm::log(10000.0) as f32;
    let angles = (0..half).map(|i| {
        let frequency = libm::exp(f64::from(log * i as f32 / half as f32)) as f32;
        f64::from(t * frequency)
    });
    let angles: Vec<f64> = angles.collect();
    let cos = angles.iter().map(|&a| libm::cos(a) as f32);
    let sin = angles.iter().map(|&a| libm::sin(a) as f32);
    cos.chain(sin).collect()
}

/// `1 + scale` and `tanh(gate)` of attention, then of the feed-forward layer; each `[batch, 1, dim]`.
type Modulation<B> = [Tensor<B, 3>; 4];

/// Returns the modulation of each block in a fused `adaLN_modulation`, which takes `c` without SiLU.
fn modulations<B: Kernels>(adaln_modulation: &Linear<B>, c: Tensor<B, 2>) -> Vec<Modulation<B>> {
    let (batch, dim) = (c.dims()[0], adaln_modulation.parts[0].widths[1] / 4);
    // Of each block come scale and gate of attention, then those of the feed-forward layer.
    let pairs = 2 * adaln_modulation.parts.len();
    let all = adaln_modulation.forward(c).reshape([batch, pairs, 2, dim]);
    let all = all.swap_dims(0, 2).reshape([2 * pairs * batch, 1, dim]);
    let scales = all.clone().narrow(0, 0, pairs * batch) + 1.0;
    let gates = all.narrow(0, pairs * batch, pairs * batch).tanh();
    let of = |all: &Tensor<B, 3>, pair: usize| all.clone().narrow(0, pair * batch, batch);
    let block = |i| [of(&scales, i), of(&gates, i), of(&scales, i + 1), of(&gates, i + 1)];
    (0..pairs).step_by(2).map(block).collect()
}

/// One block, without its `adaLN_modulation`.
#[derive(Debug)]
struct ZImageTransformerBlock<B: Kernels> {
    attention: Attention<B>,
    feed_forward: FeedForward<B>,
    attention_norm1: RmsNorm<B>,
    attention_norm2: RmsNorm<B>,
    ffn_norm1: RmsNorm<B>,
    ffn_norm2: RmsNorm<B>,
}

impl<B: Kernels> ZImageTransformerBlock<B> {
    fn load(
        weights: &mut Weights<B>,
        name: &str,
        config: &TransformerConfig,
    ) -> Result<Self, WeightsError> {
        let dim = config.dim;
        let attention = Attention::load(weights, &format!("{name}.attention"), config)?;
        let feed_forward = FeedForward::load(weights, &format!("{name}.feed_forward"), config)?;
        let mut norm =
            |part: &str| RmsNorm::load(weights, &format!("{name}.{part}"), dim, config.norm_eps);
        let (attention_norm1, attention_norm2) =
            (norm("attention_norm1")?, norm("attention_norm2")?);
        let (ffn_norm1, ffn_norm2) = (norm("ffn_norm1")?, norm("ffn_norm2")?);
        Ok(Self { attention, feed_forward, attention_norm1, attention_norm2, ffn_norm1, ffn_norm2 })
    }

    /// x → `x + gate · norm2(attention(norm1(x) · scale))` → `x + gate ·
    /// norm2(feed_forward(norm1(x) · scale))`
    ///
    /// # Shapes
    /// - x, output: `[batch, tokens, dim]`
    /// - modulation: `None` in the context refiner
    fn forward(
        &self,
        x: Tensor<B, 3>,
        modulation: Option<&Modulation<B>>,
        rope: &Rope<B>,
        mask: &Mask,
        tap: &mut Tap,
    ) -> Tensor<B, 3> {
        if let Some(y) =
            (!tap.is_open()).then(|| self.forward_fused(&x, modulation, rope, mask)).flatten()
        {
            return y;
        }
        let [scale_msa, gate_msa, scale_mlp, gate_mlp] =
            modulation.map(|all| all.clone().map(Some)).unwrap_or_default();
        let y = self.attention_norm1.forward_modulated(x.clone(), scale_msa, None);
        let y = self.attention.forward(y, rope, mask);
        tap.see(|| "layers.0.attention".into(), &y);
        let x = self.attention_norm2.forward_modulated(y, gate_msa, Some(x));
        let y = self.ffn_norm1.forward_modulated(x.clone(), scale_mlp, None);
        let y = self.feed_forward.forward(y, tap);
        tap.see(|| "layers.0.feed_forward".into(), &y);
        self.ffn_norm2.forward_modulated(y, gate_mlp, Some(x))
    }
}

/// Multi-head attention with normalised queries and keys.
#[derive(Debug)]
struct Attention<B: Kernels> {
    /// `to_q`, `to_k` and `to_v`.
    to_qkv: Linear<B>,
    to_out_0: Linear<B>,
    norm_q: RmsNorm<B>,
    norm_k: RmsNorm<B>,
    head_dim: usize,
}

impl<B: Kernels> Attention<B> {
    fn load(
        weights: &mut Weights<B>,
        name: &str,
        config: &TransformerConfig,
    ) -> Result<Self, WeightsError> {
        let (dim, head_dim) = (config.dim, config.head_dim());
        let qkv = ["to_q", "to_k", "to_v"].map(|part| (format!("{name}.{part}"), dim));
        let to_qkv = Linear::load_fused(weights, dim, qkv, false)?;
        let to_out_0 = Linear::load(weights, &format!("{name}.to_out.0"), [dim, dim], false)?;
        let mut norm =
            |part: &str| RmsNorm::load(weights, &format!("{name}.{part}"), head_dim, QK_NORM_EPS);
        let (norm_q, norm_k) = (norm("norm_q")?, norm("norm_k")?);
        Ok(Self { to_qkv, to_out_0, norm_q, norm_k, head_dim })
    }

    /// # Shapes
    /// - x, output: `[batch, tokens, dim]`
    fn forward(&self, x: Tensor<B, 3>, rope: &Rope<B>, mask: &Mask) -> Tensor<B, 3> {
        let [q, k, v] = self.to_qkv.forward_heads(x, self.head_dim);
        let q = self.norm_q.forward_rotated(q, rope, Pairs::Adjacent);
        let k = self.norm_k.forward_rotated(k, rope, Pairs::Adjacent);
        self.to_out_0.forward(self.to_qkv.attend([q, k, v], mask))
    }
}

/// The gated feed-forward layer.
#[derive(Debug)]
struct FeedForward<B: Kernels> {
    /// `w1` and `w3`.
    w13: Linear<B>,
    w2: Linear<B>,
}

impl<B: Kernels> FeedForward<B> {
    fn load(
        weights: &mut Weights<B>,
        name: &str,
        config: &TransformerConfig,
    ) -> Result<Self, WeightsError> {
        let (dim, inner) = (config.dim, config.feed_forward_dim());
        let w13 = ["w1", "w3"].map(|part| (format!("{name}.{part}"), inner));
        Ok(Self {
            w13: Linear::load_fused(weights, dim, w13, false)?,
            w2: Linear::load(weights, &format!("{name}.w2"), [inner, dim], false)?,
        })
    }

    /// x → `w2(silu(w1 x) · w3 x)`
    fn forward(&self, x: Tensor<B, 3>, tap: &mut Tap) -> Tensor<B, 3> {
        let hidden = B::swiglu(self.w13.forward(x));
        tap.see(|| "layers.0.feed_forward.hidden".into(), &hidden);
        self.w2.forward(hidden)
    }
}

/// From the stream to patches.
#[derive(Debug)]
struct FinalLayer<B: Kernels> {
    linear: Linear<B>,
    adaln_modulation_1: Linear<B>,
}

impl<B: Kernels> FinalLayer<B> {
    fn load(
        weights: &mut Weights<B>,
        name: &str,
        config: &TransformerConfig,
        patch_dim: usize,
    ) -> Result<Self, WeightsError> {
        let adaln = format!("{name}.adaLN_modulation.1");
        let widths = [config.modulation_dim(), config.dim];
        Ok(Self {
            linear: Linear::load(
                weights,
                &format!("{name}.linear"),
                [config.dim, patch_dim],
                true,
            )?,
            adaln_modulation_1: Linear::load(weights, &adaln, widths, true)?,
        })
    }

    /// x → `linear(layer_norm(x) · (1 + adaLN(silu(c))))`; here, and only here, SiLU stands before
    /// adaLN.
    fn forward(&self, x: Tensor<B, 3>, c: Tensor<B, 2>) -> Tensor<B, 3> {
        let scale: Tensor<B, 3> =
            self.adaln_modulation_1.forward(B::silu(c)).add_scalar(1.0).unsqueeze_dim(1);
        self.linear.forward(B::standardize(x, FINAL_NORM_EPS) * scale)
    }
}
