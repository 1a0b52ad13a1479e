//! ComfyUI's noise schedules.
//!
//! Source: ComfyUI `comfy/samplers.py`: `simple_scheduler`, `beta_scheduler`, `normal_scheduler` and
//! `KSampler.set_steps`.

use super::{Schedule, dynamic_mu};
use crate::config::SchedulerConfig;
use crate::options::Scheduler;

/// The noise levels in ComfyUI's table of a flow model.
const LEVELS: f64 = 1000.0;

impl Schedule {
    /// Returns the schedule of `steps` steps with this spacing; `Linear` is [`Self::new`].
    ///
    /// Above 50 steps, the beta schedules can have fewer steps, because repeated levels are dropped.
    #[must_use]
    pub fn spaced(
        config: &SchedulerConfig,
        scheduler: Scheduler,
        steps: usize,
        image_tokens: usize,
    ) -> Self {
        let (shift, n) = (shift(config, image_tokens), steps as f64);
        let indices = (0..steps).map(|i| i as f64);
        let mut levels: Vec<f64> = match scheduler {
            Scheduler::Linear => return Self::new(config, steps, image_tokens),
            // The quotient is rounded first, as in ComfyUI; integers would differ at 38 steps.
            Scheduler::Simple => {
                indices.map(|i| 1.0 - (i * (LEVELS / n)).floor() / LEVELS).collect()
            }
            Scheduler::Beta => indices.map(|i| beta_level([0.6, 0.6], 1.0 - i / n)).collect(),
            Scheduler::Beta57 => indices.map(|i| beta_level([0.5, 0.7], 1.0 - i / n)).collect(),
            Scheduler::SgmUniform => {
                indices.map(|i| 1.0 - (1.0 - shifted(shift, 1.0 / LEVELS)) * i / n).collect()
            }
        };
        levels.dedup();
        let sigmas = levels.into_iter().map(|level| shifted(shift, level) as f32);
        Self::ending_in_zero(sigmas.collect(), config)
    }

    /// Keeps only the last `steps` steps.
    pub(crate) fn last(mut self, steps: usize) -> Self {
        self.sigmas.drain(..self.steps().saturating_sub(steps));
        self
    }

    /// Lowers a first sigma of 1, where the logarithm of the signal-to-noise ratio is infinite.
    pub(crate) fn start_below_one(&mut self, config: &SchedulerConfig, image_tokens: usize) {
        let highest = shifted(shift(config, image_tokens), 0.9999) as f32;
        self.sigmas[0] = self.sigmas[0].min(highest);
    }
}

/// A dynamic shift by `mu` equals a static one by `exp(mu)`.
fn shift(config: &SchedulerConfig, image_tokens: usize) -> f64 {
    if config.use_dynamic_shifting {
        libm::exp(dynamic_mu(config, image_tokens))
    } else {
        config.shift
    }
}

fn shifted(shift: f64, level: f64) -> f64 {
    shift * level / (1.0 + (shift - 1.0) * level)
}

/// Returns the level nearest to a quantile of the beta distribution.
fn beta_level([a, b]: [f64; 2], probability: f64) -> f64 {
    // The median of a symmetric one is exactly between two levels, where bisection could go either way.
    let is_tie = a == b && probability == 0.5;
    let quantile = if is_tie { 0.5 } else { beta_quantile([a, b], probability) };
    (((LEVELS - 1.0) * quantile).round() + 1.0) / LEVELS
}

fn beta_quantile([a, b]: [f64; 2], probability: f64) -> f64 {
    let whole = incomplete_beta([a, b], 0.5) + incomplete_beta([b, a], 0.5);
    let distribution = |x: f64| match x <= 0.5 {
        true => incomplete_beta([a, b], x) / whole,
        false => 1.0 - incomplete_beta([b, a], 1.0 - x) / whole,
    };
    let (mut low, mut high) = (0.0, 1.0);
    for _ in 0..48 {
        let middle = (low + high) / 2.0;
        if distribution(middle) < probability { low = middle } else { high = middle }
    }
    low
}

/// Integrates `t^(a-1) (1-t)^(b-1)` from 0 to `x`, term by term of the binomial series.
///
/// For `x` up to 0.5 and `b` below 1, each term is less than half of the one before.
fn incomplete_beta([a, b]: [f64; 2], x: f64) -> f64 {
    let (mut sum, mut term) = (0.0, libm::pow(x, a));
    for n in (0..56).map(f64::from) {
        sum += term / (a + n);
        term *= x * (n + 1.0 - b) / (n + 1.0);
    }
    sum
}
