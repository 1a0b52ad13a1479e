//! Checks that the weights behave like a trained model, without a reference image.
//!
//! ```text
//! built-in image ─ encode ─▶ latents ─┬─ decode ─▶ PSNR against the image
//!                                     └─ + noise ─ one step ─▶ cosine against the true velocity
//! ```
//!
//! It finds scrambled or random weights, and a VAE that does not belong to the transformer. It does
//! not find every fault: with `w1` and `w3` swapped, a step still points the right way.

use super::{Pipeline, Start};
use crate::flow_match::Schedule;
use crate::image::Image;
use crate::kernels::Kernels;
use crate::noise::{Purpose, normal};
use crate::options::Options;
use crate::request::{Request, RequestError};
use crate::tap::values;

const EDGE_PIXELS: u32 = 64;
const PROMPT: &str = "a red ball on a white background";
const BALL: [f32; 3] = [220.0, 50.0, 40.0];
const BACKGROUND: f32 = 235.0;

/// About midway between the bundled model and scrambled copies of it. No real weights have set it.
const DIRECTION_MIN: f32 = 0.25;
/// A grey image reaches 8 dB, and the bundled model's small VAE 22.
const ROUND_TRIP_DB_MIN: f32 = 15.0;
/// Reported for an exact round trip.
const ROUND_TRIP_DB_MAX: f32 = 99.0;

/// What [`Pipeline::sanity_check`] measured.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct SanityCheck {
    /// The cosine between the predicted velocity and the true one; 0 if it is not finite.
    pub direction: f32,
    /// The PSNR of the image after the VAE has encoded and decoded it; 0 if that failed.
    pub round_trip_db: f32,
    /// The image after that round trip.
    pub decoded: Option<Image>,
}

impl SanityCheck {
    /// Whether the denoising step does not point back to the image.
    #[must_use]
    pub fn suspects_transformer(&self) -> bool {
        self.direction < DIRECTION_MIN
    }

    /// Whether the VAE does not return the image.
    #[must_use]
    pub fn suspects_vae(&self) -> bool {
        self.round_trip_db < ROUND_TRIP_DB_MIN
    }
}

impl<B: Kernels> Pipeline<B> {
    /// Measures whether one step and the VAE return a built-in image.
    ///
    /// `progress` is called with `encode`, `denoise` and `decode` before each of these stages.
    ///
    /// # Errors
    /// The model cannot generate an image of 64×64 pixels.
    pub fn sanity_check(
        &self,
        progress: &mut dyn FnMut(&'static str),
    ) -> Result<SanityCheck, RequestError> {
        let request = Request::new(PROMPT, EDGE_PIXELS, EDGE_PIXELS);
        self.validate(&request)?;
        self.reserve_for(&request, &Options::default());

        progress("encode");
        let image = ball();
        let clean = self.encode_mean(&image);
        let captions = vec![self.prompt(PROMPT)?];
        let [height, width] = self.latents_size(EDGE_PIXELS, EDGE_PIXELS);
        let shape = [1, self.config.transformer.in_channels, height, width];

        // The second of two unshifted steps begins at sigma 0.5.
        progress("denoise");
        let mut unshifted = self.config.scheduler.clone();
        (unshifted.shift, unshifted.use_dynamic_shifting) = (1.0, false);
        let schedule = Schedule::new(&unshifted, 2, 0);
        let noise = normal(0, 0, Purpose::Latents, clean.len());
        let noisy = schedule.noised(1, &clean, &noise);
        let run = self.start(Start {
            captions,
            guidance: None,
            width: EDGE_PIXELS,
            height: EDGE_PIXELS,
            latents: noisy.clone(),
            schedule,
            first_step: 1,
            known: None,
        })?;
        let predicted = values(run.velocity(&self.tensor(noisy, shape)));
        let velocity: Vec<f32> = noise.iter().zip(&clean).map(|(noise, z)| noise - z).collect();

        progress("decode");
        let decoded = self.decode_image(&clean, [height, width]).ok();
        Ok(SanityCheck {
            direction: cosine(&predicted, &velocity),
            round_trip_db: decoded.as_ref().map_or(0.0, |decoded| psnr(decoded, &image)),
            decoded,
        })
    }
}

/// Returns a red disc with a soft edge, half as wide as the image.
fn ball() -> Image {
    let edge = EDGE_PIXELS as f32;
    let pixel = |at: u32| {
        let [y, x] = [at / EDGE_PIXELS, at % EDGE_PIXELS].map(|it| (it as f32 + 0.5) / edge - 0.5);
        let inside = ((0.25 - x.hypot(y)) * edge / 4.0 + 0.5).clamp(0.0, 1.0);
        BALL.map(|level| (BACKGROUND + inside * (level - BACKGROUND)).round() as u8)
    };
    let rgb = (0..EDGE_PIXELS * EDGE_PIXELS).flat_map(pixel).collect();
    Image { width: EDGE_PIXELS, height: EDGE_PIXELS, rgb }
}

fn cosine(left: &[f32], right: &[f32]) -> f32 {
    let dot = |a: &[f32], b: &[f32]| -> f64 {
        a.iter().zip(b).map(|(a, b)| f64::from(*a) * f64::from(*b)).sum()
    };
    let cosine = dot(left, right) / (dot(left, left) * dot(right, right)).sqrt();
    if cosine.is_finite() { cosine as f32 } else { 0.0 }
}

fn psnr(image: &Image, reference: &Image) -> f32 {
    let errors = image.rgb.iter().zip(&reference.rgb).map(|(a, b)| f32::from(a.abs_diff(*b)));
    let mean_square = errors.map(|error| error * error).sum::<f32>() / image.rgb.len() as f32;
    (10.0 * (255.0 * 255.0 / mean_square).log10()).min(ROUND_TRIP_DB_MAX)
}
