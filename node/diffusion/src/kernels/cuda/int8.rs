//! Products in [INT8](crate::weights::int8) on the tensor cores.
//!
//! ```text
//! row kernel ─ bytes, scales ─▶ cuBLAS ─ INT32 sums ─▶ row kernel
//! (rotates and rounds)                                 (rescales first)
//! ```
//!
//! Sums take twice the memory of BF16 values. So tokens are multiplied in chunks whose sums fit into
//! the buffer that other formats widen their weights in, and INT8 needs no other memory plan.
//!
//! Values are rounded to BF16 wherever separate kernels would store them, so fusing changes no result.

pub(super) mod check;
mod quantize;

use std::ops::Range;

use burn_cuda::{Cuda, CudaDevice};
use burn_tensor::{DType, Tensor, TensorData};

use self::quantize::Quantized;
use super::matrix::{Matrix, Operand, buffer, some_rows};
use super::rows::{self, Input};
use super::{Pairs, Raw, Rope, empty, libraries, raw, sent, tensor, upload_bytes, view};
use crate::kernels::fused::{Fused, RowNorm};
use crate::plan::WIDENING_BYTES_STEP;
use crate::weights::PackedMatrix;

/// cuBLAS gets a multiple of this many tokens, because some GPUs have no INT8 kernel for others.
const TOKENS_STEP: usize = 32;

/// A rotated matrix on the GPU.
#[derive(Debug, Clone)]
pub struct Weight {
    /// `[out, in]`, i8
    values: Raw,
    /// `[out]`, f32
    scales: Raw,
    pub(super) group: usize,
    /// The most multiples of [`TOKENS_STEP`] whose sums fit into the shared buffer.
    steps_max: usize,
}

impl Weight {
    /// Wraps memory that begins with the bytes of a rotated matrix, and memory with its scales.
    pub(super) fn new(bytes: &Raw, scales: Raw, shape: [usize; 2], group: usize) -> Self {
        let Raw { client, device, handle, .. } = bytes.clone();
        let values = Raw::new_contiguous(client, device, shape.into(), handle, DType::I8);
        let steps_max = WIDENING_BYTES_STEP as usize / (TOKENS_STEP * shape[0] * size_of::<i32>());
        Self { values, scales, group, steps_max: steps_max.max(1) }
    }

    pub(super) fn upload(weight: &PackedMatrix, group: usize, device: &CudaDevice) -> Self {
        let scales = TensorData::new(weight.row_scales().to_vec(), [weight.shape()[0]]);
        let bytes = raw(upload_bytes(weight.bytes(), DType::BF16, device));
        Self::new(&bytes, raw(sent(scales, device)), weight.shape(), group)
    }

    fn d_out(&self) -> usize {
        self.values.meta.shape()[0]
    }

    /// As [`super::Kernels::project`].
    pub(super) fn project(&self, x: Tensor<Cuda, 2>) -> Tensor<Cuda, 2> {
        let (dtype, output) = (x.dtype(), empty(&x, [x.dims()[0], self.d_out()], DType::BF16));
        let x = Quantized::of(x.cast(DType::BF16).unsqueeze(), None, self.group);
        self.multiply(&x, |sums| rows::rescale_into(&sums, &output, self.d_out()));
        tensor(output).cast(dtype)
    }

    /// Cuts tokens into the fewest chunks, of about equal size.
    fn chunks(&self, tokens: usize) -> impl Iterator<Item = Range<usize>> {
        let steps = tokens.div_ceil(TOKENS_STEP).max(1);
        let length = steps.div_ceil(steps.div_ceil(self.steps_max)) * TOKENS_STEP;
        (0..tokens).step_by(length).map(move |first| first..tokens.min(first + length))
    }

    /// Passes the sums of each chunk of tokens to `finish`, which must not keep them.
    fn multiply(&self, x: &Quantized, mut finish: impl FnMut(Input)) {
        let cublas =
            libraries::cublas().expect("INT8 is used only after its check, which needs cuBLAS");
        for rows in self.chunks(x.tokens) {
            let padded = rows.len().next_multiple_of(TOKENS_STEP);
            let (sums, _) = buffer(&self.values.device, [padded, self.d_out()], DType::I32, 0);
            let bytes = some_rows(&x.values, rows.start..rows.start + padded);
            let multiplied = cublas.multiply_int8(&bytes, &self.values, &sums);
            multiplied.expect("cuBLAS multiplies INT8, as it did at startup");
            finish(Input::of_sums(sums, rows, [x.scales.clone(), self.scales.clone()]));
        }
    }

    /// x → `residual + after(weight x)`
    fn project_onto(
        &self,
        x: &Quantized,
        after: &RowNorm<Cuda>,
        residual: Tensor<Cuda, 3>,
    ) -> Tensor<Cuda, 3> {
        let output = empty(&residual, residual.dims(), DType::BF16);
        self.multiply(x, |sums| rows::rms_norm_into(&sums, after, Some(residual.clone()), &output));
        tensor(output)
    }
}

/// The fused operations, for rotated matrices.
pub(super) struct Int8;

/// Returns the weight on the GPU, which copies a streamed one. Drop it before the next layer's.
fn fetch(matrix: &Matrix) -> Weight {
    let Operand::Int8(weight) = matrix.operand(DType::BF16) else {
        unreachable!("only INT8 weights are fused")
    };
    weight
}

impl Fused<Cuda> for Int8 {
    fn heads(
        &self,
        x: Tensor<Cuda, 3>,
        before: RowNorm<Cuda>,
        weight: &Matrix,
        head_norms: [RowNorm<Cuda>; 2],
        rope: &Rope<Cuda>,
    ) -> [Tensor<Cuda, 4>; 3] {
        let (weight, [batch, tokens, _]) = (fetch(weight), x.dims());
        let (width, [head_dim]) = (weight.d_out() / 3, head_norms[0].weight.dims());
        let heads = width / head_dim;
        // Values have the strides of a BF16 product's, so that both formats share cuDNN's plans.
        let [q, k, v] = [heads, heads, 3 * heads]
            .map(|heads| empty(&x, [batch, tokens, heads, head_dim], DType::BF16));
        weight.multiply(&Quantized::of(x, Some(&before), weight.group), |sums| {
            let part = |part: usize| sums.columns(part * width..(part + 1) * width);
            for (at, (norm, output)) in head_norms.iter().zip([&q, &k]).enumerate() {
                rows::rms_norm_rotated_into(&part(at), norm, rope, Pairs::Adjacent, output);
            }
            rows::rescale_into(&part(2), &v, 3 * width);
        });
        let v = view(&v, 0, [batch, tokens, 3 * heads, head_dim]).narrow(2, 0, heads);
        [tensor(q), tensor(k), v]
    }

    fn project_onto(
        &self,
        x: Tensor<Cuda, 3>,
        weight: &Matrix,
        after: RowNorm<Cuda>,
        residual: Tensor<Cuda, 3>,
    ) -> Tensor<Cuda, 3> {
        let weight = fetch(weight);
        weight.project_onto(&Quantized::of(x, None, weight.group), &after, residual)
    }

    fn feed_forward(
        &self,
        x: Tensor<Cuda, 3>,
        before: RowNorm<Cuda>,
        [up, down]: [&Matrix; 2],
        after: RowNorm<Cuda>,
    ) -> Tensor<Cuda, 3> {
        let down_group = down.rotation().expect("only INT8 weights are fused");
        let up = fetch(up);
        let input = Quantized::of(x.clone(), Some(&before), up.group);
        let gated = Quantized::empty(&up.values, [input.tokens, up.d_out() / 2]);
        up.multiply(&input, |sums| gated.fill(&sums, None, down_group));

        // Streamed weights take turns in one buffer.
        drop(up);
        fetch(down).project_onto(&gated, &after, x)
    }
}
