//! From images to scaled latents, at once or in tiles.

use burn::tensor::Tensor;

use super::Pipeline;
use crate::autoencoder::Posterior;
use crate::image::Image;
use crate::kernels::Kernels;
use crate::plan::{TILE_LATENTS, encode_bytes};
use crate::request::RequestError;
use crate::tap::{Tap, values};
use crate::tiles::{self, Planes};

/// What is taken from the encoder's distribution.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encode {
    /// A sample. It is encoded at once whenever that fits, as released versions did.
    Sample,
    /// The mean. It is tiled by the decoder's limit, which on a host does not depend on free memory.
    Mean,
}

impl<B: Kernels> Pipeline<B> {
    /// Encodes an image for an image-to-image run, in tiles if it does not fit at once.
    ///
    /// image → mean + std · noise → `(z - shift_factor) · scaling_factor`
    ///
    /// # Shapes
    /// - posterior_noise, output: `[channels, height / 8, width / 8]`
    ///
    /// # Errors
    /// The noise does not have the size of the latents.
    pub fn encode(&self, image: &Image, posterior_noise: &[f32]) -> Result<Vec<f32>, RequestError> {
        let [height, width] = self.latents_size(image.height, image.width);
        let channels = self.config.autoencoder.latent_channels;
        let (got, expected) = (posterior_noise.len(), channels * height * width);
        if got != expected {
            return Err(RequestError::Latents { got, expected });
        }
        let posterior =
            self.posterior(image.to_planes(), [image.height, image.width], Encode::Sample);
        let eps = self.tensor(posterior_noise.to_vec(), [1, channels, height, width]);
        Ok(self.scaled(posterior.mean.clone() + posterior.std() * eps))
    }

    /// Returns the scaled mean of an image's latents.
    pub(crate) fn encode_mean(&self, image: &Image) -> Vec<f32> {
        self.encode_planes(image.to_planes(), [image.height, image.width])
    }

    /// As [`Self::encode_mean`], for planes `[3, height, width]` in -1..1.
    pub(crate) fn encode_planes(&self, planes: Vec<f32>, size: [u32; 2]) -> Vec<f32> {
        self.scaled(self.posterior(planes, size, Encode::Mean).mean)
    }

    /// Whether an image of this height and width is encoded in tiles.
    pub(super) fn encodes_in_tiles(&self, size: [u32; 2], kind: Encode) -> bool {
        let fixed = self.decode_bytes_max.filter(|_| kind == Encode::Mean);
        let limit = fixed.unwrap_or_else(|| self.work_bytes_left());
        let [height, width] = self.latents_size(size[0], size[1]);
        height.max(width) > TILE_LATENTS
            && encode_bytes(&self.config, self.precision, size, false) > limit
    }

    fn scaled(&self, z: Tensor<B, 4>) -> Vec<f32> {
        let config = &self.config.autoencoder;
        values(z.sub_scalar(config.shift_factor).mul_scalar(config.scaling_factor))
    }

    fn posterior(&self, planes: Vec<f32>, size: [u32; 2], kind: Encode) -> Posterior<B> {
        let at_once = |Planes { values, height, width }| {
            self.autoencoder.encode(self.tensor(values, [1, 3, height, width]), &mut Tap::closed())
        };
        let pixels = Planes { values: planes, height: size[0] as usize, width: size[1] as usize };
        if !self.encodes_in_tiles(size, kind) {
            return at_once(pixels);
        }
        let scale = self.config.autoencoder.scale();
        let moments = tiles::encode(&pixels, TILE_LATENTS, scale, |tile| {
            let Posterior { mean, logvar } = at_once(tile);
            let [_, _, height, width] = mean.dims();
            Planes { values: [values(mean), values(logvar)].concat(), height, width }
        });
        let shape = [1, self.config.autoencoder.latent_channels, moments.height, moments.width];
        let (mean, logvar) = moments.values.split_at(moments.values.len() / 2);
        Posterior {
            mean: self.tensor(mean.to_vec(), shape),
            logvar: self.tensor(logvar.to_vec(), shape),
        }
    }
}
