//! The rotary position embedding of the transformer.

use std::collections::BTreeMap;

use burn_tensor::backend::Backend;
use burn_tensor::{DType, Tensor, TensorData};

use crate::config::TransformerConfig;
use crate::kernels::Rope;

/// Rotary angles for positions with three axes.
#[derive(Debug)]
pub(super) struct RopeEmbedder {
    theta: f64,
    axes_dims: Vec<usize>,
}

impl RopeEmbedder {
    pub(super) fn new(config: &TransformerConfig) -> Self {
        Self { theta: config.rope_theta, axes_dims: config.axes_dims.clone() }
    }

    /// Cosines and sines for each pair of channels of each token: frame pairs, row pairs, column
    /// pairs.
    pub(super) fn angles(&self, positions: &[[usize; 3]]) -> [Vec<f32>; 2] {
        // Tokens share their places, and a card would wait while each computed its own.
        let mut known = BTreeMap::new();
        let [mut cos, mut sin] = [Vec::new(), Vec::new()];
        for position in positions {
            for (&place, &dim) in position.iter().zip(&self.axes_dims) {
                let axis = known.entry([place, dim]).or_insert_with(|| self.axis(place, dim));
                cos.extend_from_slice(&axis.0);
                sin.extend_from_slice(&axis.1);
            }
        }
        [cos, sin]
    }

    /// Those of a place on an axis of `dim` channels.
    ///
    /// The angle is computed in f64 and rounded to f32 before its cosine is taken, as in the
    /// reference.
    fn axis(&self, place: usize, dim: usize) -> (Vec<f32>, Vec<f32>) {
        let pair = |k: usize| {
            let frequency = libm::pow(self.theta, -((2 * k) as f64) / dim as f64);
            let angle = f64::from((place as f64 * frequency) as f32);
            (libm::cos(angle) as f32, libm::sin(angle) as f32)
        };
        (0..dim / 2).map(pair).unzip()
    }

    /// # Shapes
    /// - positions: `[batch][tokens]`
    pub(super) fn rope<B: Backend>(
        &self,
        positions: &[Vec<[usize; 3]>],
        device: &B::Device,
    ) -> Rope<B> {
        let batch = positions.len();
        let tokens = positions.first().map_or(0, Vec::len);
        let half = self.axes_dims.iter().sum::<usize>() / 2;
        let [cos, sin] = self.angles(&positions.concat());
        let tensor = |values| {
            let data = TensorData::new(values, [batch, tokens, half]);
            Tensor::<B, 3>::from_data(data, (device, DType::F32))
        };
        Rope { cos: tensor(cos), sin: tensor(sin) }
    }
}
