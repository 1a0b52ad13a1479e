//! The operands of the kernels that process an image a few rows at a time.
//!
//! strips → moments of each row → [`Norm`] of the whole image → [`Window`] → convolution
//!
//! Moments are taken row by row and then joined, so a norm has the same bits however the
//! image is cut into strips.

use std::ops::Range;

use burn_tensor::Tensor;
use burn_tensor::backend::Backend;

use super::{Kernels, Then};

/// Consecutive rows of an image, in the tensors that hold them.
#[derive(Debug)]
pub struct Window<'a, B: Backend> {
    /// From top to bottom, at least one: a tensor `[batch, channels, rows, width]`, and which of its rows.
    pub(crate) parts: Vec<(Tensor<B, 4>, Range<usize>)>,
    /// Rows of zeros above and below the parts. The norm does not apply to them.
    pub(crate) padding: [usize; 2],
    pub(crate) norm: Option<&'a Norm<B>>,
}

impl<'a, B: Backend> Window<'a, B> {
    /// Returns the window of some rows of one tensor.
    pub(crate) fn of(x: Tensor<B, 4>, rows: Range<usize>, norm: Option<&'a Norm<B>>) -> Self {
        Self { parts: vec![(x, rows)], padding: [0; 2], norm }
    }

    /// Returns the shape of the gathered rows, with the padding.
    pub(crate) fn dims(&self) -> [usize; 4] {
        let [batch, channels, _, width] = self.parts[0].0.dims();
        let rows = self.parts.iter().map(|(_, rows)| rows.len()).chain(self.padding).sum();
        [batch, channels, rows, width]
    }
}

/// A group norm with the statistics of one whole image.
#[derive(Debug)]
pub(crate) struct Norm<B: Backend> {
    /// For each channel its group's mean, then its inverse deviation. `[batch * 2 * channels]`, f32
    pub(crate) statistics: Tensor<B, 1>,
    /// Weight and bias, each `[channels]`.
    pub(crate) affine: [Tensor<B, 1>; 2],
    pub(crate) then: Then,
}

impl<B: Kernels> Norm<B> {
    /// Takes the statistics of an image from its strips.
    pub(crate) fn over(
        strips: impl IntoIterator<Item = Tensor<B, 4>>,
        affine: [Tensor<B, 1>; 2],
        groups: usize,
        eps: f64,
        then: Then,
    ) -> Self {
        let moments = strips.into_iter().map(|strip| B::row_moments(strip, groups));
        let moments = Tensor::cat(moments.collect(), 1);
        let statistics = B::statistics(moments, affine[0].dims()[0], groups, eps);
        Self { statistics, affine, then }
    }
}
