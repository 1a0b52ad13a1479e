//! Applies a LoKr on the device without forming the Kronecker product.
//!
//! With one token's input viewed as a matrix `X` of shape `[outer in, inner in]`,
//! `(outer ⊗ inner) x` is `outer · X · innerᵀ`, read row by row.

use std::ops::Range;

use burn_tensor::{DType, Tensor};

use super::delta::Factor;
use super::matrix::Matrix;
use crate::kernels::Kernels;

/// Values in an intermediate tensor; more tokens are processed in batches.
const VALUES_MAX: usize = 1 << 22;
/// The width that narrower matrices are counted at, because kernels pad them.
const WIDTH_MIN: usize = 8;

/// What a LoKr adds to a layer, beside its weight.
#[derive(Debug, Clone)]
pub(super) struct Kronecker<B: Kernels> {
    outer: Chain<B>,
    inner: Chain<B>,
    /// The product's outputs that belong to this layer: all, unless it is part of a fused one.
    outputs: Range<usize>,
}

/// A product of one or two matrices, in the order in which they are applied.
#[derive(Debug, Clone)]
pub(super) struct Chain<B: Kernels> {
    matrices: Vec<B::Matrix>,
    d_in: usize,
    d_out: usize,
}

impl<B: Kernels> Kronecker<B> {
    pub(super) fn new(
        [outer, inner]: [&Factor; 2],
        outputs: Range<usize>,
        scale: f32,
        place: (&B::Device, DType),
    ) -> Self {
        Self {
            outer: Chain::new(outer.down.as_ref(), &outer.up, 1.0, place),
            inner: Chain::new(inner.down.as_ref(), &inner.up, scale, place),
            outputs,
        }
    }

    /// x → `x (outer ⊗ inner)ᵀ`
    ///
    /// # Shapes
    /// - x: `[rows, in]`; output: `[rows, out]`
    pub(super) fn forward(&self, x: &Tensor<B, 2>) -> Tensor<B, 2> {
        let widest = self.outer.d_in.max(self.outer.d_out).max(WIDTH_MIN) * self.inner.d_in;
        let ([rows, _], batch) = (x.dims(), (VALUES_MAX / widest).max(1));
        if rows <= batch {
            return self.forward_batch(x.clone());
        }
        let part = |first| self.forward_batch(x.clone().narrow(0, first, batch.min(rows - first)));
        Tensor::cat((0..rows).step_by(batch).map(part).collect(), 0)
    }

    /// The outer factor goes first: the parts of a fused layer each have only some of its rows,
    /// so they do not repeat the larger product with the inner factor.
    fn forward_batch(&self, x: Tensor<B, 2>) -> Tensor<B, 2> {
        let (Self { outer, inner, outputs }, [rows, _]) = (self, x.dims());
        let x = x.reshape([rows, outer.d_in, inner.d_in]).swap_dims(1, 2);
        let x = outer.forward(x.reshape([rows * inner.d_in, outer.d_in]));
        let x = x.reshape([rows, inner.d_in, outer.d_out]).swap_dims(1, 2);
        let x = inner.forward(x.reshape([rows * outer.d_out, inner.d_in]));
        x.reshape([rows, outer.d_out * inner.d_out]).narrow(1, outputs.start, outputs.len())
    }
}

impl<B: Kernels> Chain<B> {
    /// Copies `scale · up · down` to a device.
    pub(super) fn new(
        down: Option<&Matrix>,
        up: &Matrix,
        scale: f32,
        place: (&B::Device, DType),
    ) -> Self {
        let first = down.iter().map(|down| down.tensor::<B>(1.0, place));
        let matrices = first.chain([up.tensor::<B>(scale, place)]).map(B::matrix).collect();
        Self { matrices, d_in: down.unwrap_or(up).columns, d_out: up.rows }
    }

    pub(super) fn forward(&self, x: Tensor<B, 2>) -> Tensor<B, 2> {
        self.matrices.iter().fold(x, B::project)
    }
}

#[cfg(test)]
mod tests {
    use burn_flex::{Flex, FlexDevice};

    use super::*;
    use crate::noise::{Purpose, normal};
    use crate::tap::values;

    fn random(seed: u64, rows: usize, columns: usize) -> Matrix {
        Matrix { values: normal(seed, 0, Purpose::Latents, rows * columns), rows, columns }
    }

    #[test]
    fn batches_of_tokens_equal_the_full_product_in_both_precisions() {
        let (outer, inner) = (random(1, 3, 2), random(2, 5, 512));
        let x = random(3, VALUES_MAX / (WIDTH_MIN * 512) + 7, 1024);
        let entry = |row: usize, column: usize| {
            outer.values[row / 5 * 2 + column / 512] * inner.values[row % 5 * 512 + column % 512]
        };
        let full = (2..13).flat_map(|row| (0..1024).map(move |column| entry(row, column)));
        let full = Matrix { values: full.collect(), rows: 11, columns: 1024 };
        let expected: Vec<_> = x.values.chunks(1024).flat_map(|x| full.apply(x)).collect();
        let [outer, inner] = [outer, inner].map(|up| Factor { down: None, up });

        for (dtype, tolerance) in [(DType::F32, 1e-3), (DType::BF16, 2.0)] {
            let place = (&FlexDevice, dtype);
            let product = Kronecker::<Flex>::new([&outer, &inner], 2..13, 1.0, place);
            let got = product.forward(&x.tensor(1.0, place));
            assert_eq!((got.dims(), got.dtype()), ([x.rows, 11], dtype));
            // The outputs are sums of 1,024 terms, typically 30 in size.
            for (got, expected) in values(got).into_iter().zip(&expected) {
                assert!((got - expected).abs() < tolerance, "{dtype:?}: {got}, not {expected}");
            }
        }
    }
}
