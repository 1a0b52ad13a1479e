//! The samplers: how latents move from one sigma to the next, given the model's prediction.
//!
//! With `P` the predicted clean latents, `P⁻` those of the step before and `z` fresh noise, every
//! sampler is `x' = a·x + b·P + k·(P - P⁻) + d·z`. The coefficients are computed in f64 with `libm`
//! and combined on the host in a fixed order, so they add no dependence on the machine.
//!
//! Source: ComfyUI `comfy/k_diffusion/sampling.py`, with its defaults for flow models: eta 1, noise
//! scale 1, and the midpoint form of `dpmpp_2m_sde`.

use libm::{exp, expm1, log, sqrt};

use crate::noise::{self, Pass};
use crate::options::Sampler;

impl Sampler {
    /// Whether a step needs the prediction of the step before, which a checkpoint must then hold.
    pub(crate) fn is_multistep(self) -> bool {
        matches!(self, Self::ResMultistep | Self::Dpmpp2m | Self::Dpmpp2mSde)
    }

    /// Returns `[a, b, k, d]` of the step from `sigma` to `next`; `before` is the sigma of `P⁻`.
    fn coefficients(self, before: Option<f64>, sigma: f64, next: f64) -> [f64; 4] {
        if next == 0.0 {
            return [0.0, 1.0, 0.0, 0.0];
        }
        let (q, h) = (next / sigma, log(sigma / next));
        let per_last_step = |k: f64| before.map_or(0.0, |before| k / log(before / sigma));
        match self {
            Self::Euler => [q, 1.0 - q, 0.0, 0.0],
            Self::ResMultistep => [q, 1.0 - q, per_last_step(h - 1.0 + q), 0.0],
            Self::Dpmpp2m => [q, 1.0 - q, per_last_step((1.0 - q) * h / 2.0), 0.0],
            Self::Dpmpp2mSde => {
                let lambda = |sigma: f64| log((1.0 - sigma) / sigma);
                let h = lambda(next) - lambda(sigma);
                let fresh = -expm1(-2.0 * h);
                let b = (1.0 - next) * fresh;
                let k =
                    before.map_or(0.0, |before| b * h / (2.0 * (lambda(sigma) - lambda(before))));
                [q * exp(-h), b, k, next * sqrt(fresh)]
            }
            Self::EulerAncestral => {
                // A flow scales the clean part by 1 - sigma; `gain` restores that after going down.
                let gain = (1.0 - next) / (1.0 - q * next);
                let fresh = 1.0 - (gain * q) * (gain * q);
                [gain * q * q, gain * (1.0 - q * q), 0.0, next * sqrt(fresh)]
            }
            Self::Lcm => [0.0, 1.0 - next, 0.0, next],
        }
    }
}

/// A sampler, and what selects its fresh noise.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Sampling {
    pub(crate) sampler: Sampler,
    pub(crate) seed: u64,
    pub(crate) image_index: u32,
    pub(crate) pass: Pass,
}

impl Sampling {
    /// Returns the latents after `step`.
    ///
    /// # Shapes
    /// - latents, prediction, previous, output: the same; no previous prediction on the first step run
    pub(crate) fn advance(
        &self,
        sigmas: &[f32],
        step: usize,
        latents: &[f32],
        prediction: &[f32],
        previous: Option<&[f32]>,
    ) -> Vec<f32> {
        let sigma = |step: usize| f64::from(sigmas[step]);
        let before = previous.map(|_| sigma(step - 1));
        let [a, b, k, d] =
            self.sampler.coefficients(before, sigma(step), sigma(step + 1)).map(|c| c as f32);
        let mut next: Vec<f32> =
            latents.iter().zip(prediction).map(|(x, p)| a * x + b * p).collect();
        if let Some(previous) = previous {
            for ((x, p), previous) in next.iter_mut().zip(prediction).zip(previous) {
                *x += k * (p - previous);
            }
        }
        if d != 0.0 {
            let fresh = noise::of_step(self.seed, self.image_index, self.pass, step, next.len());
            next.iter_mut().zip(fresh).for_each(|(x, z)| *x += d * z);
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEPS: [[f64; 3]; 3] = [[0.99, 0.95, 0.9], [0.64, 0.5, 0.3], [0.3, 0.1, 0.003]];

    #[test]
    fn every_sampler_keeps_the_shares_of_image_and_noise() {
        for sampler in Sampler::ALL {
            for [before, sigma, next] in STEPS {
                let [a, b, _, d] = sampler.coefficients(Some(before), sigma, next);
                assert!((a * (1.0 - sigma) + b - (1.0 - next)).abs() < 1e-12, "{sampler}");
                assert!(((a * sigma).hypot(d) - next).abs() < 1e-12, "{sampler}");
            }
        }
    }

    /// With `P = -ln sigma`, the flow is `x = -ln sigma - 1 + C · sigma`.
    #[test]
    fn res_multistep_is_exact_for_a_prediction_that_is_linear_in_its_time() {
        let x = |sigma: f64| -sigma.ln() - 1.0 + 0.7 * sigma;
        for [before, sigma, next] in STEPS {
            let [a, b, k, _] = Sampler::ResMultistep.coefficients(Some(before), sigma, next);
            let got = a * x(sigma) - b * sigma.ln() + k * (before.ln() - sigma.ln());
            assert!((got - x(next)).abs() < 1e-12, "{got} is not {}", x(next));
        }
    }
}
