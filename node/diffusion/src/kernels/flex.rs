//! The CPU's own paths, for `burn-flex` in f32; BF16 takes the plain path, but for its linear layers.
//!
//! burn-flex composes norms, rotations and activations of several operations, each a pass over
//! memory and most of them on one thread. Here each is one pass, in the widest vectors that the
//! processor has; closures get those only where they are inlined, hence the attributes. Linear layers,
//! attention and convolutions share one matrix product.
//!
//! The result must not depend on the number of threads or on other load, or a job that is run again
//! on the same kind of machine would give other bytes. So work is cut at fixed places, and every sum
//! is taken inside one piece, in a fixed order. For the same reason the exponential is our own: the
//! system's differs between versions.

mod attention;
mod convolution;
mod images;
pub(crate) mod packed;
mod panels;
mod product;
#[cfg(test)]
mod tests;
mod winograd;
mod winograd_2d;

use std::array::from_fn;
use std::sync::Arc;

use burn_flex::{Flex, FlexTensor, Layout};
use burn_tensor::{Bytes, DType, Shape, Tensor, TensorPrimitive};
use rayon::prelude::*;

use self::images::Prepared;
pub(crate) use self::images::{attention_scratch_bytes, convolution_scratch_bytes};
use self::panels::Panels;
use self::product::Rows;
use super::window::Window;
use super::{ConvKind, Kernels, Mask, Pairs, Rope, pitch, plain};
use crate::isa::vectorised;
use crate::weights::PackedMatrix;

/// Values that one task works on; fixed, so that nothing depends on the number of threads.
const TASK_VALUES: usize = 1 << 14;

/// Sums kept beside each other, which the compiler makes vectors of.
const LANES: usize = 16;

/// The weight of a linear layer on the CPU.
#[derive(Debug, Clone)]
pub enum Matrix {
    /// Of f32.
    Panels(Panels),
    /// For activations in BF16, as the parity check has them; or only imagined. `[out, in]`
    Narrow(Tensor<Flex, 2>),
    /// Packed parts, one after another along `out`, for activations in f32.
    Packed(Arc<Vec<PackedMatrix>>),
}

impl Kernels for Flex {
    type Matrix = Matrix;

    fn matrix(weight: Tensor<Self, 2>) -> Matrix {
        let [d_out, d_in] = weight.dims();
        if weight.dtype() != DType::F32 || d_in == 0 {
            return Matrix::Narrow(weight);
        }
        Matrix::Panels(Panels::new(Values::of(weight).slice(), [d_in, d_out], [1, d_in]))
    }

    fn packed(weight: PackedMatrix, _device: &Self::Device) -> Matrix {
        Matrix::Packed(Arc::new(vec![weight]))
    }

    fn stack(parts: Vec<Matrix>) -> Matrix {
        let parts = parts.into_iter().flat_map(|part| match part {
            Matrix::Packed(parts) => Arc::unwrap_or_clone(parts),
            _ => panic!("only packed matrices are stacked"),
        });
        Matrix::Packed(Arc::new(parts.collect()))
    }

    fn project(x: Tensor<Self, 2>, weight: &Matrix) -> Tensor<Self, 2> {
        match weight {
            Matrix::Packed(parts) => {
                let shape = [x.dims()[0], parts.iter().map(|part| part.shape()[0]).sum()];
                let (dtype, x) = (x.dtype(), Values::of(x.cast(DType::F32)));
                let mut output = buffer(shape[0] * shape[1]);
                packed::linear(x.slice(), parts, &mut output);
                tensor(output, shape.into()).cast(dtype)
            }
            // burn's own product would transpose and widen the whole weight. Here it is the left factor, which is read
            // as it lies: yᵀ = weight · xᵀ.
            Matrix::Narrow(weight) => {
                let ([rows, d_in], d_out) = (x.dims(), weight.dims()[0]);
                let x =
                    Panels::new(Values::of(x.cast(DType::F32)).slice(), [d_in, rows], [1, d_in]);
                let y = x.linear_narrow(Values::of(weight.clone()).0.storage());
                tensor::<2>(y, [d_out, rows].into()).transpose().cast(DType::BF16)
            }
            Matrix::Panels(weight) => {
                let shape = [x.dims()[0], weight.columns];
                tensor(weight.linear(Values::of(x).slice()), shape.into())
            }
        }
    }

    // On a thread of the pool: from outside each kernel would wake one, sleep, and be woken.
    fn pass<T: Send>(kernels: impl FnOnce() -> T + Send) -> T {
        rayon::scope(|_| kernels())
    }

    fn convolve(
        x: Tensor<Self, 4>,
        weight: Tensor<Self, 4>,
        bias: Tensor<Self, 1>,
        kind: ConvKind,
    ) -> Tensor<Self, 4> {
        match x.dtype() {
            DType::F32 => Prepared::new(weight, bias, kind).apply(x, [0; 2]),
            _ => plain::convolve(x, weight, bias, kind),
        }
    }

    fn convolution_of_windows(
        weight: Tensor<Self, 4>,
        bias: Tensor<Self, 1>,
        kind: ConvKind,
    ) -> Box<dyn Fn(Tensor<Self, 4>) -> Tensor<Self, 4>> {
        if weight.dtype() != DType::F32 {
            return plain::convolution_of_windows(weight, bias, kind);
        }
        let prepared = Prepared::new(weight, bias, kind);
        Box::new(move |x| prepared.apply(x, kind.halo()))
    }

    fn row_moments(x: Tensor<Self, 4>, groups: usize) -> Tensor<Self, 2> {
        images::row_moments(x.cast(DType::F32), groups)
    }

    fn gather(window: Window<Self>) -> Tensor<Self, 4> {
        match window.parts[0].0.dtype() {
            DType::F32 => images::gather(window),
            _ => plain::gather(window),
        }
    }

    fn rms_norm<const D: usize>(
        x: Tensor<Self, D>,
        weight: Tensor<Self, 1>,
        eps: f64,
    ) -> Tensor<Self, D> {
        if x.dtype() != DType::F32 {
            return plain::rms_norm(x, weight, eps);
        }
        let weight = Values::of(weight);
        let (weight, dim) = (weight.slice(), weight.slice().len());
        map_rows(
            x,
            dim,
            #[inline(always)]
            |_, row, out| rms_norm(row, weight, eps, out),
        )
    }

    fn rms_norm_modulated(
        x: Tensor<Self, 3>,
        weight: Tensor<Self, 1>,
        eps: f64,
        factor: Option<Tensor<Self, 3>>,
        residual: Option<Tensor<Self, 3>>,
    ) -> Tensor<Self, 3> {
        if x.dtype() != DType::F32 {
            let y = factor.into_iter().fold(plain::rms_norm(x, weight, eps), Tensor::mul);
            return residual.into_iter().fold(y, Tensor::add);
        }
        let ([_, tokens, dim], weight) = (x.dims(), Values::of(weight));
        let [factor, residual] = [factor, residual].map(|x| x.map(|x| Columns::of(x, dim)));
        map_rows(
            x,
            dim,
            #[inline(always)]
            |at, row, out| {
                rms_norm(row, weight.slice(), eps, out);
                if let Some(factor) = &factor {
                    let factor = factor.rows(at / tokens, 1).values;
                    out.iter_mut().zip(factor).for_each(|(y, factor)| *y *= factor);
                }
                if let Some(residual) = &residual {
                    out.iter_mut().zip(residual.rows(at, 1).values).for_each(|(y, x)| *y += x);
                }
            },
        )
    }

    fn rms_norm_rotated(
        x: Tensor<Self, 4>,
        weight: Tensor<Self, 1>,
        eps: f64,
        rope: &Rope<Self>,
        pairs: Pairs,
    ) -> Tensor<Self, 4> {
        if x.dtype() != DType::F32 {
            return plain::rotate(plain::rms_norm(x, weight, eps), rope, pairs);
        }
        let [batch, tokens, heads, head_dim] = x.dims();
        let half = head_dim / 2;
        let held = [Values::of(weight), Values::of(rope.cos.clone()), Values::of(rope.sin.clone())];
        let [weight, cos, sin] = held.each_ref().map(Values::slice);
        // The angles of one item serve a whole batch.
        let rows = cos.len() / half;
        debug_assert!(rows == tokens || rows == batch * tokens);
        map_rows(
            x,
            heads * head_dim,
            #[inline(always)]
            |token, row, out| {
                let at = token % rows * half;
                let (cos, sin) = (&cos[at..at + half], &sin[at..at + half]);
                for (row, out) in row.chunks_exact(head_dim).zip(out.chunks_exact_mut(head_dim)) {
                    rms_norm(row, weight, eps, out);
                    turn(out, cos, sin, pairs);
                }
            },
        )
    }

    fn attend(
        q: Tensor<Self, 4>,
        k: Tensor<Self, 4>,
        v: Tensor<Self, 4>,
        mask: &Mask,
    ) -> Tensor<Self, 3> {
        let is_causal = matches!(mask, Mask::Causal);
        attend([q, k, v], mask, |qkv, heads, out| attention::attend(qkv, heads, is_causal, out))
    }

    fn attend_for(
        weight: &Matrix,
        [q, k, v]: [Tensor<Self, 4>; 3],
        mask: &Mask,
    ) -> Tensor<Self, 3> {
        match (weight, mask) {
            (Matrix::Packed(_), Mask::None | Mask::Lengths(_)) => {
                attend([q, k, v], mask, packed::attend)
            }
            _ => Self::attend(q, k, v, mask),
        }
    }

    fn silu<const D: usize>(x: Tensor<Self, D>) -> Tensor<Self, D> {
        if x.dtype() != DType::F32 {
            return plain::silu(x);
        }
        map_rows(
            x,
            TASK_VALUES,
            #[inline(always)]
            |_, x, y| {
                for (y, x) in y.iter_mut().zip(x) {
                    *y = silu(*x);
                }
            },
        )
    }

    fn swiglu<const D: usize>(x: Tensor<Self, D>) -> Tensor<Self, D> {
        if x.dtype() != DType::F32 {
            return plain::swiglu(x);
        }
        let dim = x.dims()[D - 1] / 2;
        let up = Columns::of(x.clone().narrow(D - 1, dim, dim), dim);
        map_rows(
            x.narrow(D - 1, 0, dim),
            dim,
            #[inline(always)]
            |row, gate, out| {
                for ((y, gate), up) in out.iter_mut().zip(gate).zip(up.rows(row, 1).values) {
                    *y = silu(*gate) * up;
                }
            },
        )
    }
}

/// As [`Kernels::attend`], with a kernel for one item of the batch.
fn attend(
    [q, k, v]: [Tensor<Flex, 4>; 3],
    mask: &Mask,
    kernel: impl Fn([Rows; 3], [usize; 3], &mut [f32]),
) -> Tensor<Flex, 3> {
    if q.dtype() != DType::F32 {
        return plain::attend(q, k, v, mask);
    }
    let [batch, tokens, heads, head_dim] = q.dims();
    let [_, keys, kv_heads, _] = k.dims();
    let q = Columns::of(q, heads * head_dim);
    let [k, v] = [k, v].map(|x| Columns::of(x, kv_heads * head_dim));
    let mut output = buffer(batch * tokens * heads * head_dim);
    for (item, output) in output.chunks_mut(tokens * heads * head_dim).enumerate() {
        let [k, v] = [&k, &v].map(|x| x.rows(item * keys, mask.length(item, keys)));
        kernel([q.rows(item * tokens, tokens), k, v], [heads, kv_heads, head_dim], output);
    }
    tensor(output, [batch, tokens, heads * head_dim].into())
}

/// Normalises one row.
#[inline(always)]
fn rms_norm(x: &[f32], weight: &[f32], eps: f64, out: &mut [f32]) {
    let square = sum(x, |v| v * v) / x.len() as f64;
    let factor = (1.0 / (square + eps).sqrt()) as f32;
    for ((y, x), w) in out.iter_mut().zip(x).zip(weight) {
        *y = x * factor * w;
    }
}

/// Turns the pairs of one head.
#[inline(always)]
fn turn(x: &mut [f32], cos: &[f32], sin: &[f32], pairs: Pairs) {
    let turned = |[a, b]: [f32; 2], j: usize| [a * cos[j] - b * sin[j], a * sin[j] + b * cos[j]];
    let half = cos.len();
    match pairs {
        Pairs::Adjacent => {
            for (j, pair) in x.as_chunks_mut().0[..half].iter_mut().enumerate() {
                *pair = turned(*pair, j);
            }
        }
        Pairs::Halves => {
            for j in 0..half {
                [x[j], x[j + half]] = turned([x[j], x[j + half]], j);
            }
        }
    }
}

/// The values of a tensor, in order, shared where they already lie so.
struct Values(FlexTensor);

impl Values {
    fn of<const D: usize>(tensor: Tensor<Flex, D>) -> Self {
        Self(tensor.into_primitive().tensor().to_contiguous())
    }

    fn slice(&self) -> &[f32] {
        self.0.storage()
    }
}

/// The rows of a tensor, shared also where it is some columns of a wider one.
struct Columns {
    held: FlexTensor,
    pitch: usize,
}

impl Columns {
    fn of<const D: usize>(tensor: Tensor<Flex, D>, width: usize) -> Self {
        let (dims, held) = (tensor.dims(), tensor.into_primitive().tensor());
        // What runs backwards counts as repeated, which has no pitch either.
        let strides: [usize; D] = from_fn(|axis| held.layout().strides()[axis].max(0) as usize);
        match pitch(&dims, &strides, width) {
            Some(pitch) => Self { held, pitch },
            None => Self { held: held.to_contiguous(), pitch: width },
        }
    }

    #[inline(always)]
    fn rows(&self, first: usize, count: usize) -> Rows<'_> {
        let start = self.held.layout().start_offset() + first * self.pitch;
        Rows { values: &self.held.storage()[start..], count, stride: self.pitch }
    }
}

fn tensor<const D: usize>(values: Vec<f32>, shape: Shape) -> Tensor<Flex, D> {
    let (bytes, layout) = (Bytes::from_elems(values), Layout::contiguous(shape));
    Tensor::from_primitive(TensorPrimitive::Float(FlexTensor::new(bytes, layout, DType::F32)))
}

/// Maps each row of `width` values, which is told with its number.
fn map_rows<const D: usize>(
    x: Tensor<Flex, D>,
    width: usize,
    map: impl Fn(usize, &[f32], &mut [f32]) + Sync,
) -> Tensor<Flex, D> {
    let (shape, input) = (x.shape(), Columns::of(x, width));
    let mut output = buffer(shape.num_elements());
    let rows = (TASK_VALUES / width).max(1);
    output.par_chunks_mut(rows * width).enumerate().for_each(|(task, output)| {
        vectorised(
            #[inline(always)]
            || {
                for (row, y) in (task * rows..).zip(output.chunks_mut(width)) {
                    map(row, &input.rows(row, 1).values[..y.len()], y);
                }
            },
        );
    });
    tensor(output, shape)
}

/// Cuts rows of equal length into numbered strips of `columns`, for tasks that each write a part of every row.
fn strips<'a>(
    rows: impl ExactSizeIterator<Item = &'a mut [f32]>,
    columns: usize,
) -> impl ParallelIterator<Item = (usize, Vec<&'a mut [f32]>)> {
    let (count, mut strips) = (rows.len(), Vec::new());
    for row in rows {
        strips.resize_with(row.len().div_ceil(columns), || Vec::with_capacity(count));
        strips.iter_mut().zip(row.chunks_mut(columns)).for_each(|(strip, part)| strip.push(part));
    }
    strips.into_par_iter().enumerate().with_max_len(1)
}

/// Returns zeros for a result.
fn buffer(count: usize) -> Vec<f32> {
    super::pages::reused_zeros(count)
}

/// Sums `term` of all values: lanes of f32 over short stretches, those in f64.
#[inline(always)]
fn sum(values: &[f32], term: impl Fn(f32) -> f32) -> f64 {
    let mut total = 0.0;
    for stretch in values.chunks(64 * LANES) {
        let mut lanes = [0.0_f32; LANES];
        let (whole, rest) = stretch.as_chunks::<LANES>();
        for chunk in whole {
            for (lane, value) in lanes.iter_mut().zip(chunk) {
                *lane += term(*value);
            }
        }
        for (lane, value) in lanes.iter_mut().zip(rest) {
            *lane += term(*value);
        }
        total += lanes.iter().map(|&lane| f64::from(lane)).sum::<f64>();
    }
    total
}

#[inline(always)]
fn silu(x: f32) -> f32 {
    x / (1.0 + exp(-x))
}

/// The exponential, within two units of the last place; finite for every finite value.
///
/// x = n ln 2 + r, and `e^r` is a polynomial: the one of Cephes' `expf`. No branch, so that loops
/// over it become vector code, and no fused multiplication, so that every machine gives these bits.
#[inline(always)]
fn exp(x: f32) -> f32 {
    // Adding and taking away 1.5 · 2^23 rounds to a whole number.
    const ROUND: f32 = 12_582_912.0;
    let x = x.clamp(-87.3, 88.3);
    let shifted = x * std::f32::consts::LOG2_E + ROUND;
    let n = shifted - ROUND;
    let r = x - n * 0.693_359_4 - n * -2.121_944_4e-4;
    let p = ((((1.987_569_1e-4 * r + 1.398_2e-3) * r + 8.333_452e-3) * r + 4.166_579_6e-2) * r
        + 0.166_666_65)
        * r
        + 0.5;
    // The low bits of `shifted` are n; moved up, they are the exponent of 2^n.
    let power = f32::from_bits(shifted.to_bits().wrapping_add(127) << 23);
    (p * r * r + r + 1.0) * power
}
