//! Between pictures and latents: `AutoencoderKL`.
//!
//! Owns decoder and encoder. It must not know the scaling of latents for the denoiser: who calls it
//! does `latents / scaling_factor + shift_factor` before decoding, and the inverse after encoding.
//!
//! ```text
//! decode:  z ─ conv_in ─ mid_block ─ up_blocks ─ norm, SiLU ─ conv_out ─ picture
//! encode:  picture ─ conv_in ─ down_blocks ─ mid_block ─ norm, SiLU ─ conv_out ─ mean, logvar
//! ```
//!
//! Every up block but the last doubles the size, every down block but the last halves it. Layers
//! pass their activations on as strips of rows; see [`Striping`].
//!
//! Source: diffusers `models/autoencoders/{autoencoder_kl,vae}.py`.

mod strips;

use burn_tensor::backend::Backend;
use burn_tensor::{DType, Tensor};

pub use self::strips::Striping;
use self::strips::{StripConvolution, Strips};
use crate::config::AutoencoderConfig;
use crate::kernels::{ConvKind, Kernels, Mask, Then};
use crate::layers::{Conv2d, GroupNorm, Linear};
use crate::tap::Tap;
use crate::weights::{Weights, WeightsError};

/// Attention takes the queries of a strip in this many blocks, since it has several tensors for each.
pub(crate) const QUERY_BLOCKS_PER_STRIP: usize = 8;

/// The decoder and the encoder.
#[derive(Debug)]
pub struct AutoencoderKL<B: Kernels> {
    encoder: Encoder<B>,
    decoder: Decoder<B>,
    dtype: DType,
}

/// What the encoder says of a picture: a normal distribution for each latent.
#[derive(Debug, Clone)]
pub struct Posterior<B: Backend> {
    /// Means. `[batch, latent_channels, height / 8, width / 8]`, f32
    pub mean: Tensor<B, 4>,
    /// Logarithms of the variances, clamped to -30..20; the same shape.
    pub logvar: Tensor<B, 4>,
}

impl<B: Backend> Posterior<B> {
    /// Standard deviations.
    #[must_use]
    pub fn std(&self) -> Tensor<B, 4> {
        self.logvar.clone().mul_scalar(0.5).exp()
    }
}

impl<B: Kernels> AutoencoderKL<B> {
    /// Walks over all weights of the autoencoder.
    ///
    /// # Errors
    /// As [`Weights::take`].
    pub fn load(
        weights: &mut Weights<B>,
        config: &AutoencoderConfig,
    ) -> Result<Self, WeightsError> {
        Ok(Self {
            encoder: Encoder::load(weights, config)?,
            decoder: Decoder::load(weights, config)?,
            dtype: weights.precision().dtype(),
        })
    }

    /// Decodes latents that have been unscaled, each layer at once.
    ///
    /// # Shapes
    /// - z: `[batch, latent_channels, height / 8, width / 8]`, f32
    /// - output: `[batch, 3, height, width]`, f32, about -1..1
    pub fn decode(&self, z: Tensor<B, 4>, tap: &mut Tap) -> Tensor<B, 4> {
        self.decode_in(Striping::WHOLE, z, tap)
    }

    /// As [`Self::decode`], in strips: the same image in about half the memory.
    pub fn decode_in(&self, striping: Striping, z: Tensor<B, 4>, tap: &mut Tap) -> Tensor<B, 4> {
        self.pass(striping, z, |z| self.decoder.forward(z, tap))
    }

    /// Encodes pictures, each layer at once.
    ///
    /// # Shapes
    /// - x: `[batch, 3, height, width]`, f32, -1..1
    pub fn encode(&self, x: Tensor<B, 4>, tap: &mut Tap) -> Posterior<B> {
        self.encode_in(Striping::WHOLE, x, tap)
    }

    /// As [`Self::encode`], in strips.
    pub fn encode_in(&self, striping: Striping, x: Tensor<B, 4>, tap: &mut Tap) -> Posterior<B> {
        let moments = self.pass(striping, x, |x| self.encoder.forward(x, tap));
        let halves: [_; 2] = moments.chunk(2, 1).try_into().expect("two chunks were asked for");
        let [mean, logvar] = halves;
        Posterior { mean, logvar: logvar.clamp(-30.0, 20.0) }
    }

    fn pass(
        &self,
        striping: Striping,
        x: Tensor<B, 4>,
        layers: impl FnOnce(Strips<B>) -> Strips<B> + Send,
    ) -> Tensor<B, 4> {
        // What the steps have left is of other sizes.
        B::memory_cleanup(&x.device());
        B::pass(|| layers(Strips::of(x.cast(self.dtype), striping)).joined(None)).cast(DType::F32)
    }

    /// `decoder.mid_block.resnets.0.norm1` alone, for the parity check.
    pub fn group_norm(&self, x: Tensor<B, 4>) -> Tensor<B, 4> {
        self.decoder.mid_block.resnets[0].norm1.forward(x)
    }
}

#[derive(Debug)]
struct Decoder<B: Kernels> {
    conv_in: Conv2d<B>,
    mid_block: MidBlock<B>,
    up_blocks: Vec<Block<B>>,
    conv_norm_out: GroupNorm<B>,
    conv_out: Conv2d<B>,
}

impl<B: Kernels> Decoder<B> {
    fn load(weights: &mut Weights<B>, config: &AutoencoderConfig) -> Result<Self, WeightsError> {
        let channels: Vec<usize> = config.block_out_channels.iter().rev().copied().collect();
        let (deepest, finest) = (channels[0], channels[channels.len() - 1]);
        let groups = config.norm_num_groups;
        let latents = [config.latent_channels, deepest];
        let conv_in = Conv2d::load(weights, "decoder.conv_in", latents, ConvKind::Same)?;
        let mid_block = MidBlock::load(weights, "decoder.mid_block", deepest, groups)?;
        let resnets = config.layers_per_block + 1;
        let mut up_blocks = Vec::new();
        for (i, &c_out) in channels.iter().enumerate() {
            let widths = [channels[i.saturating_sub(1)], c_out];
            let last = i + 1 == channels.len();
            let name = format!("decoder.up_blocks.{i}");
            let mut block = Block::load(weights, &name, widths, resnets, groups)?;
            if !last {
                let name = format!("{name}.upsamplers.0.conv");
                let conv = Conv2d::load(weights, &name, [c_out; 2], ConvKind::Up)?;
                block.resample = Some(conv);
            }
            up_blocks.push(block);
        }
        let picture = [finest, config.out_channels];
        Ok(Self {
            conv_in,
            mid_block,
            up_blocks,
            conv_norm_out: GroupNorm::load(weights, "decoder.conv_norm_out", finest, groups)?,
            conv_out: Conv2d::load(weights, "decoder.conv_out", picture, ConvKind::Same)?,
        })
    }

    fn forward(&self, z: Strips<B>, tap: &mut Tap) -> Strips<B> {
        let mut x = z.convolved(&self.conv_in, None);
        x.show(tap, || "conv_in".into());
        x = self.mid_block.forward(x, tap);
        x.show(tap, || "mid_block".into());
        for (i, block) in self.up_blocks.iter().enumerate() {
            x = block.forward(x);
            x.show(tap, || format!("up_blocks.{i}"));
        }
        if tap.is_open() {
            tap.see(|| "conv_norm_out".into(), &self.conv_norm_out.forward(x.joined(None)));
        }
        let norm = x.norm(&self.conv_norm_out, Then::Silu);
        x.convolved(&self.conv_out, Some(&norm))
    }
}

#[derive(Debug)]
struct Encoder<B: Kernels> {
    conv_in: Conv2d<B>,
    down_blocks: Vec<Block<B>>,
    mid_block: MidBlock<B>,
    conv_norm_out: GroupNorm<B>,
    conv_out: Conv2d<B>,
}

impl<B: Kernels> Encoder<B> {
    fn load(weights: &mut Weights<B>, config: &AutoencoderConfig) -> Result<Self, WeightsError> {
        let channels = &config.block_out_channels;
        let (finest, deepest) = (channels[0], channels[channels.len() - 1]);
        let groups = config.norm_num_groups;
        let picture = [config.in_channels, finest];
        let conv_in = Conv2d::load(weights, "encoder.conv_in", picture, ConvKind::Same)?;
        let mut down_blocks = Vec::new();
        for (i, &c_out) in channels.iter().enumerate() {
            let widths = [channels[i.saturating_sub(1)], c_out];
            let last = i + 1 == channels.len();
            let name = format!("encoder.down_blocks.{i}");
            let mut block = Block::load(weights, &name, widths, config.layers_per_block, groups)?;
            if !last {
                let name = format!("{name}.downsamplers.0.conv");
                let conv = Conv2d::load(weights, &name, [c_out; 2], ConvKind::Down)?;
                block.resample = Some(conv);
            }
            down_blocks.push(block);
        }
        // Mean and logarithm of the variance stand one behind the other.
        let moments = [deepest, 2 * config.latent_channels];
        Ok(Self {
            conv_in,
            down_blocks,
            mid_block: MidBlock::load(weights, "encoder.mid_block", deepest, groups)?,
            conv_norm_out: GroupNorm::load(weights, "encoder.conv_norm_out", deepest, groups)?,
            conv_out: Conv2d::load(weights, "encoder.conv_out", moments, ConvKind::Same)?,
        })
    }

    fn forward(&self, x: Strips<B>, tap: &mut Tap) -> Strips<B> {
        let mut x = x.convolved(&self.conv_in, None);
        x.show(tap, || "conv_in".into());
        for (i, block) in self.down_blocks.iter().enumerate() {
            x = block.forward(x);
            x.show(tap, || format!("down_blocks.{i}"));
        }
        x = self.mid_block.forward(x, &mut Tap::closed());
        x.show(tap, || "mid_block".into());
        let norm = x.norm(&self.conv_norm_out, Then::Silu);
        x.convolved(&self.conv_out, Some(&norm))
    }
}

/// `UpDecoderBlock2D` or `DownEncoderBlock2D`.
#[derive(Debug)]
struct Block<B: Backend> {
    resnets: Vec<ResnetBlock2D<B>>,
    /// Doubles or halves the size at its end.
    resample: Option<Conv2d<B>>,
}

impl<B: Kernels> Block<B> {
    fn load(
        weights: &mut Weights<B>,
        name: &str,
        [c_in, c_out]: [usize; 2],
        resnets: usize,
        groups: usize,
    ) -> Result<Self, WeightsError> {
        let resnets = (0..resnets)
            .map(|i| {
                let widths = [if i == 0 { c_in } else { c_out }, c_out];
                ResnetBlock2D::load(weights, &format!("{name}.resnets.{i}"), widths, groups)
            })
            .collect::<Result<Vec<_>, _>>()?;
        Ok(Self { resnets, resample: None })
    }

    fn forward(&self, mut x: Strips<B>) -> Strips<B> {
        for resnet in &self.resnets {
            x = resnet.forward(x);
        }
        match &self.resample {
            Some(conv) => x.convolved(conv, None),
            None => x,
        }
    }
}

#[derive(Debug)]
struct MidBlock<B: Kernels> {
    resnets: [ResnetBlock2D<B>; 2],
    attention: Attention<B>,
}

impl<B: Kernels> MidBlock<B> {
    fn load(
        weights: &mut Weights<B>,
        name: &str,
        channels: usize,
        groups: usize,
    ) -> Result<Self, WeightsError> {
        let mut resnet =
            |i| ResnetBlock2D::load(weights, &format!("{name}.resnets.{i}"), [channels; 2], groups);
        let resnets = [resnet(0)?, resnet(1)?];
        let attention =
            Attention::load(weights, &format!("{name}.attentions.0"), channels, groups)?;
        Ok(Self { resnets, attention })
    }

    fn forward(&self, x: Strips<B>, tap: &mut Tap) -> Strips<B> {
        let x = self.attention.forward(self.resnets[0].forward(x));
        x.show(tap, || "mid_attention".into());
        self.resnets[1].forward(x)
    }
}

#[derive(Debug)]
struct ResnetBlock2D<B: Backend> {
    norm1: GroupNorm<B>,
    conv1: Conv2d<B>,
    norm2: GroupNorm<B>,
    conv2: Conv2d<B>,
    conv_shortcut: Option<Conv2d<B>>,
}

impl<B: Kernels> ResnetBlock2D<B> {
    fn load(
        weights: &mut Weights<B>,
        name: &str,
        [c_in, c_out]: [usize; 2],
        groups: usize,
    ) -> Result<Self, WeightsError> {
        let same = ConvKind::Same;
        let shortcut = format!("{name}.conv_shortcut");
        Ok(Self {
            norm1: GroupNorm::load(weights, &format!("{name}.norm1"), c_in, groups)?,
            conv1: Conv2d::load(weights, &format!("{name}.conv1"), [c_in, c_out], same)?,
            norm2: GroupNorm::load(weights, &format!("{name}.norm2"), c_out, groups)?,
            conv2: Conv2d::load(weights, &format!("{name}.conv2"), [c_out; 2], same)?,
            conv_shortcut: (c_in != c_out)
                .then(|| Conv2d::load(weights, &shortcut, [c_in, c_out], ConvKind::Point))
                .transpose()?,
        })
    }

    /// x → `shortcut(x) + conv2(silu(norm2(conv1(silu(norm1 x)))))`
    fn forward(&self, x: Strips<B>) -> Strips<B> {
        let [mut h, mut shortcut] = self.branches(x);
        let (norm, conv) = (h.norm(&self.norm2, Then::Silu), StripConvolution::new(&self.conv2));
        let mut output = h.empty_like();
        for rows in output.ranges() {
            let y = conv.compute(&h, &rows, Some(&norm));
            let y = B::add_pictures(y, shortcut.window(rows.clone(), [0; 2], None));
            h.release_above(conv.first_input_row(rows.end));
            shortcut.release_above(rows.end);
            output.push(y);
        }
        output
    }

    /// x → `conv1(silu(norm1 x))`, `shortcut(x)`
    ///
    /// Both in one sweep, so that a wide x is freed as they grow. That is the decoder's peak.
    fn branches(&self, mut x: Strips<B>) -> [Strips<B>; 2] {
        let (norm, conv) = (x.norm(&self.norm1, Then::Silu), StripConvolution::new(&self.conv1));
        let mut h = x.empty_like();
        let mut shortcut =
            self.conv_shortcut.as_ref().map(|conv| (StripConvolution::new(conv), x.empty_like()));
        for rows in h.ranges() {
            h.push(conv.compute(&x, &rows, Some(&norm)));
            if let Some((projection, shortcut)) = &mut shortcut {
                let strip = projection.compute(&x, &rows, None);
                x.release_above(conv.first_input_row(rows.end));
                shortcut.push(strip);
            }
        }
        [h, shortcut.map_or(x, |(_, shortcut)| shortcut)]
    }
}

/// Attention over all pixels, with one head as wide as the channels.
#[derive(Debug)]
struct Attention<B: Kernels> {
    group_norm: GroupNorm<B>,
    to_q: Linear<B>,
    to_k: Linear<B>,
    to_v: Linear<B>,
    to_out_0: Linear<B>,
}

impl<B: Kernels> Attention<B> {
    fn load(
        weights: &mut Weights<B>,
        name: &str,
        channels: usize,
        groups: usize,
    ) -> Result<Self, WeightsError> {
        let group_norm = GroupNorm::load(weights, &format!("{name}.group_norm"), channels, groups)?;
        let mut linear =
            |part: &str| Linear::load(weights, &format!("{name}.{part}"), [channels; 2], true);
        Ok(Self {
            group_norm,
            to_q: linear("to_q")?,
            to_k: linear("to_k")?,
            to_v: linear("to_v")?,
            to_out_0: linear("to_out.0")?,
        })
    }

    /// Each block of queries sees the keys and values of the whole image.
    fn forward(&self, mut x: Strips<B>) -> Strips<B> {
        let norm = x.norm(&self.group_norm, Then::Nothing);
        let tokens = |x: Tensor<B, 4>| x.permute([0, 2, 3, 1]).flatten::<3>(1, 2);
        let head = |linear: &Linear<B>, tokens| linear.forward::<3>(tokens).unsqueeze_dim(2);
        let all = tokens(x.joined(Some(&norm)));
        let (k, v) = (head(&self.to_k, all.clone()), head(&self.to_v, all));
        let mut output = x.empty_like();
        for rows in x.striping.divided(QUERY_BLOCKS_PER_STRIP).ranges(x.size) {
            let q = head(&self.to_q, tokens(x.window(rows.clone(), [0; 2], Some(&norm))));
            let y = self.to_out_0.forward(B::attend(q, k.clone(), v.clone(), &Mask::None));
            let [batch, _, channels] = y.dims();
            let y = y.reshape([batch, rows.len(), x.size[1], channels]).permute([0, 3, 1, 2]);
            let y = B::add_pictures(x.window(rows.clone(), [0; 2], None), y);
            x.release_above(rows.end);
            output.push(y);
        }
        output
    }
}
