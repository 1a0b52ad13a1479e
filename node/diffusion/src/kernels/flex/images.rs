//! The autoencoder's kernels in F32: moments of rows, windows, and the choice of a convolution.
//!
//! A row of a result has the same bits in whichever strip it is computed, if strips begin at
//! multiples of four rows, as Winograd's tiles do.

use burn_flex::Flex;
use burn_tensor::Tensor;
use rayon::prelude::*;

use super::convolution::{self, Convolution};
use super::{Values, buffer, silu, sum, tensor, vectorised, winograd, winograd_2d};
use crate::kernels::window::Window;
use crate::kernels::{ConvKind, Then};

/// As [`crate::kernels::Kernels::row_moments`].
pub(super) fn row_moments(x: Tensor<Flex, 4>, groups: usize) -> Tensor<Flex, 2> {
    let ([batch, channels, height, width], x) = (x.dims(), Values::of(x));
    let (members, x) = (channels / groups, x.slice());
    let mut moments = vec![0.0; batch * height * groups * 2];
    moments.par_chunks_mut(groups * 2).enumerate().for_each(|(number, moments)| {
        let (item, row) = (number / height, number % height);
        let line = |channel| &x[((item * channels + channel) * height + row) * width..][..width];
        let count = (members * width) as f64;
        vectorised(
            #[inline(always)]
            || {
                for (group, moments) in moments.as_chunks_mut().0.iter_mut().enumerate() {
                    let (mut total, mut squares) = (0.0, 0.0);
                    for member in 0..members {
                        total += sum(line(group * members + member), |v| v);
                    }
                    let mean = (total / count) as f32;
                    for member in 0..members {
                        squares += sum(line(group * members + member), |v| (v - mean) * (v - mean));
                    }
                    *moments = [mean, (squares / count) as f32];
                }
            },
        );
    });
    tensor(moments, [batch, height * groups * 2].into())
}

/// As [`crate::kernels::Kernels::gather`].
pub(super) fn gather(window: Window<Flex>) -> Tensor<Flex, 4> {
    let dims @ [_, channels, height, width] = window.dims();
    let Window { parts, padding, norm } = window;
    let parts: Vec<_> =
        parts.into_iter().map(|(x, rows)| (x.dims()[2], Values::of(x), rows)).collect();
    let norm = norm.map(|norm| {
        let [weight, bias] = norm.affine.clone();
        ([norm.statistics.clone(), weight, bias].map(Values::of), norm.then)
    });
    let mut output = buffer(dims.iter().product());
    output.par_chunks_mut(height * width).enumerate().for_each(|(plane, output)| {
        let (item, channel) = (plane / channels, plane % channels);
        let mut rest = &mut output[padding[0] * width..];
        for (held_rows, x, rows) in &parts {
            let x = &x.slice()[(plane * held_rows + rows.start) * width..][..rows.len() * width];
            let out = rest.split_off_mut(..x.len()).expect("the window has the rows of its parts");
            let Some(([statistics, weight, bias], then)) = &norm else {
                out.copy_from_slice(x);
                continue;
            };
            let [mean, factor] =
                [0, 1].map(|which| statistics.slice()[(2 * item + which) * channels + channel]);
            let (scale, shift) = (factor * weight.slice()[channel], bias.slice()[channel]);
            vectorised(
                #[inline(always)]
                || {
                    for (y, x) in out.iter_mut().zip(x) {
                        let normal = (x - mean) * scale + shift;
                        *y = if *then == Then::Silu { silu(normal) } else { normal };
                    }
                },
            );
        }
    });
    tensor(output, dims.into())
}

/// A convolution whose weight has been transformed for the fastest algorithm.
pub(super) enum Prepared {
    Direct(Convolution),
    Winograd(winograd::Filters),
    Winograd2d(winograd_2d::Filters),
}

impl Prepared {
    /// # Shapes
    /// - weight: `[out, in, edge, edge]`; bias: `[out]`
    pub(super) fn new(weight: Tensor<Flex, 4>, bias: Tensor<Flex, 1>, kind: ConvKind) -> Self {
        let ([c_out, c_in, ..], held) = (weight.dims(), [Values::of(weight), Values::of(bias)]);
        let (weight, bias) = (held[0].slice(), held[1].slice().to_vec());
        let is_wide = c_in.min(c_out) >= winograd_2d::CHANNELS_MIN;
        match kind {
            ConvKind::Same if is_wide => {
                Self::Winograd2d(winograd_2d::Filters::new(weight, bias, 1))
            }
            ConvKind::Up if is_wide => Self::Winograd2d(winograd_2d::Filters::new(weight, bias, 2)),
            ConvKind::Same if c_in.min(c_out) >= winograd::CHANNELS_MIN => {
                Self::Winograd(winograd::Filters::new(weight, bias))
            }
            ConvKind::Up => Self::Direct(Convolution::doubling(weight, bias)),
            ConvKind::Down => Self::Direct(Convolution::halving(weight, bias)),
            _ => Self::Direct(Convolution::same(weight, kind.edge(), bias)),
        }
    }

    /// Convolves an image, whose first and last `halo` rows are only read as neighbours.
    pub(super) fn apply(&self, x: Tensor<Flex, 4>, halo: [usize; 2]) -> Tensor<Flex, 4> {
        let (dims, x) = (x.dims(), Values::of(x));
        let (output, shape) = match self {
            Self::Direct(convolution) => convolution.apply(x.slice(), dims, halo),
            Self::Winograd(filters) => filters.apply(x.slice(), dims, halo),
            Self::Winograd2d(filters) => filters.apply(x.slice(), dims, halo),
        };
        tensor(output, shape.into())
    }
}

/// Returns the memory that a convolution of at most `channels` needs beside its tensors, for a
/// strip of `rows`: its transformed weight, and scratch memory for each thread that finds work.
pub(crate) fn convolution_scratch_bytes(channels: usize, rows: usize, threads: usize) -> u64 {
    // Winograd's algorithm in one dimension needs less than these two.
    let [shared, each] = winograd_2d::scratch_values(channels);
    let each = each.max(convolution::scratch_values(channels));
    ((shared + each * threads.min(rows.div_ceil(4))) * size_of::<f32>()) as u64
}

/// Returns the memory for the scores of all threads in attention over `keys`.
pub(crate) fn attention_scratch_bytes(keys: usize, threads: usize) -> u64 {
    (keys.min(threads * super::attention::QUERIES) * keys * size_of::<f32>()) as u64
}
