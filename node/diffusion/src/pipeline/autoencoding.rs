//! Between images and scaled latents, by the route that the memory allows.

use burn_tensor::Tensor;

use super::Pipeline;
use crate::autoencoder::Posterior;
use crate::image::Image;
use crate::kernels::{Kernels, pixels};
use crate::plan::vae::{Budget, Route, VaeWork};
use crate::request::RequestError;
use crate::run::StepError;
use crate::tap::{Tap, values};
use crate::tiles;
use crate::weights::Precision;

impl<B: Kernels> Pipeline<B> {
    /// Decodes scaled latents to channel planes in 0..1.
    ///
    /// latents → `/ scaling_factor + shift_factor` → decoder → `/ 2 + 0.5` → clamp
    ///
    /// # Shapes
    /// - latents: `[batch, channels, height / 8, width / 8]`
    /// - output: `[batch, 3, height, width]`
    ///
    /// # Errors
    /// A value of the picture is no finite number, or a picture is blank.
    pub fn decode(&self, latents: Vec<f32>, shape: [usize; 4]) -> Result<Vec<f32>, StepError> {
        let [batch, _, height, width] = shape;
        let mut all = Vec::new();
        for item in latents.chunks(latents.len() / batch) {
            let mut planes = self.planes(item, [height, width], self.route_of([height, width]));
            pixels::finish(&mut planes)?;
            all.append(&mut planes);
        }
        Ok(all)
    }

    /// As [`Self::decode`], for one image's latents of this height and width, to its pixels.
    pub(crate) fn decode_image(
        &self,
        latents: &[f32],
        size: [usize; 2],
    ) -> Result<Image, StepError> {
        let route = self.route_of(size);
        let rgb = match route.is_tiled {
            true => pixels::of_planes(self.planes(latents, size, route)),
            false => B::pixels(self.decoded(latents.to_vec(), size, route)),
        };
        let [height, width] = size.map(|edge| (edge * self.config.autoencoder.scale()) as u32);
        Ok(Image { width, height, rgb: rgb? })
    }

    fn route_of(&self, latents_size: [usize; 2]) -> Route {
        self.route(latents_size.map(|edge| (edge * self.config.autoencoder.scale()) as u32))
    }

    fn planes(&self, latents: &[f32], size: [usize; 2], route: Route) -> Vec<f32> {
        let decode = |latents, size| values(self.decoded(latents, size, route));
        match route.is_tiled {
            true => tiles::convert(latents, size, [1, self.config.autoencoder.scale()], decode),
            false => decode(latents.to_vec(), size),
        }
    }

    fn decoded(
        &self,
        latents: Vec<f32>,
        [height, width]: [usize; 2],
        route: Route,
    ) -> Tensor<B, 4> {
        let config = &self.config.autoencoder;
        let z = self.tensor(latents, [1, config.latent_channels, height, width]);
        let z = z.div_scalar(config.scaling_factor).add_scalar(config.shift_factor);
        self.autoencoder.decode_in(route.striping, z, &mut Tap::closed())
    }

    /// Encodes an image for an image-to-image run.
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
        let posterior = self.posterior(image.to_planes(), [image.height, image.width]);
        let eps = self.tensor(posterior_noise.to_vec(), [1, channels, height, width]);
        Ok(self.scaled(posterior.mean.clone() + posterior.std() * eps))
    }

    /// Returns the scaled mean of an image's latents.
    pub(crate) fn encode_mean(&self, image: &Image) -> Vec<f32> {
        self.encode_planes(image.to_planes(), [image.height, image.width])
    }

    /// As [`Self::encode_mean`], for planes `[3, height, width]` in -1..1.
    pub(crate) fn encode_planes(&self, planes: Vec<f32>, size: [u32; 2]) -> Vec<f32> {
        self.scaled(self.posterior(planes, size).mean)
    }

    /// Chooses how an image of this height and width is encoded and decoded.
    pub(super) fn route(&self, size: [u32; 2]) -> Route {
        let device_bytes = self.budget.device_bytes.saturating_sub(self.adapter_bytes());
        let (work, budget) = (
            VaeWork::new(&self.config, self.precision, size),
            Budget { device_bytes, ..self.budget },
        );
        let route = work.route(budget);
        // Only the CPU's own kernels give the same bits for strips of any height.
        let is_own = self.precision == Precision::F32 && !B::can_stream();
        if is_own { work.widened(route, budget) } else { route }
    }

    fn scaled(&self, z: Tensor<B, 4>) -> Vec<f32> {
        let config = &self.config.autoencoder;
        values(z.sub_scalar(config.shift_factor).mul_scalar(config.scaling_factor))
    }

    fn posterior(&self, planes: Vec<f32>, size: [u32; 2]) -> Posterior<B> {
        let (route, config) = (self.route(size), &self.config.autoencoder);
        let encode = |planes, [height, width]: [usize; 2]| {
            let x = self.tensor(planes, [1, 3, height, width]);
            self.autoencoder.encode_in(route.striping, x, &mut Tap::closed())
        };
        let pixels = size.map(|edge| edge as usize);
        if !route.is_tiled {
            return encode(planes, pixels);
        }
        let moments = tiles::convert(&planes, pixels, [config.scale(), 1], |tile, size| {
            let Posterior { mean, logvar } = encode(tile, size);
            [values(mean), values(logvar)].concat()
        });
        let [height, width] = self.latents_size(size[0], size[1]);
        let half =
            |half: &[f32]| self.tensor(half.to_vec(), [1, config.latent_channels, height, width]);
        let (mean, logvar) = moments.split_at(moments.len() / 2);
        Posterior { mean: half(mean), logvar: half(logvar) }
    }
}
