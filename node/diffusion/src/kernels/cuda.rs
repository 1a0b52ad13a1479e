//! An NVIDIA card's own paths, for `burn-cuda`.
//!
//! Which kernel runs follows from shapes and types alone, so that the same request gives the same bytes. That rules out
//! burn's autotuning, and what burn does without it is of no use here: attention keeps all its scores, in BF16, and a
//! convolution sums in BF16.
//!
//! | | where NVIDIA's [`libraries`] are | else |
//! |---|---|---|
//! | products | [`cublas`] | burn's kernel for tensor cores, see [`fallback`] |
//! | convolutions | [`cudnn`] | the same |
//! | attention | [`cudnn`] | ours, in CubeCL |
//! | packed weights | ours: widened to BF16 before each product, see [`matrix`] | the same |
//! | rotated INT8 weights | [`int8`] | not used |
//! | weights on the host | copied to the GPU before each product, see [`streamed`] | the same |
//! | what lies between | ours: one pass each, rounded where the reference rounds | |
//!
//! Pictures lie with their channels last, as convolutions want them, behind a view that has them second. F32 is for the
//! parity check: it stays off the tensor cores, which would cut it to TF32.

mod attention;
mod checks;
mod cublas;
mod cudnn;
mod fallback;
mod group_norm;
mod int8;
pub(crate) mod libraries;
mod matrix;
mod pixels;
mod reading;
mod reductions;
mod rows;
mod streamed;
mod widen;

use std::ops::Range;
use std::sync::OnceLock;

use burn_cubecl::kernel::into_contiguous;
use burn_cubecl::ops::numeric::empty_device_contiguous_dtype;
use burn_cubecl::tensor::CubeTensor;
use burn_cuda::{Cuda, CudaDevice};
use burn_tensor::{DType, Shape, Tensor, TensorData, TensorPrimitive};
use cubecl::cuda::CudaRuntime;
use cubecl::prelude::{ArrayArg, CubeCount, CubeDim};

pub(crate) use self::int8::check::run as check_int8;
use self::matrix::{Matrix, Operand};
use self::streamed::Streamed;
use super::cache::KernelCache;
use super::fused::Fused;
use super::pixels::Flaw;
use super::window::Window;
use super::{ConvKind, Kernels, Mask, Pairs, Reading, Rope, Then, pitch, plain};
use crate::planner::AttentionCompiler;
use crate::weights::PackedMatrix;

/// Threads of a warp.
const LANES: usize = 32;
/// Warps of a block.
const WARPS: usize = 4;
const THREADS: usize = WARPS * LANES;
/// The block of most of our kernels: `UNIT_POS_X` is the lane and `UNIT_POS_Y` the warp.
const BLOCK: CubeDim = CubeDim::new_2d(LANES as u32, WARPS as u32);

/// Bytes of the widest vector that a kernel loads; a view begins at a multiple.
const VIEW_ALIGNMENT: usize = 32;

const CHANNELS_LAST: [isize; 4] = [0, 2, 3, 1];
const CHANNELS_SECOND: [isize; 4] = [0, 3, 1, 2];

/// Where CubeCL was told to keep its kernels, if anywhere.
pub(crate) static CACHE: OnceLock<KernelCache> = OnceLock::new();

type Raw = CubeTensor<CudaRuntime>;

impl Kernels for Cuda {
    type Matrix = Matrix;

    fn upload(data: TensorData, device: &Self::Device) -> Tensor<Self, 1> {
        let values = raw(Tensor::<Cuda, 1>::empty([data.num_elements()], (device, data.dtype)));
        libraries::start_copy_to_gpu(data.bytes, &values);
        tensor(values)
    }

    fn matrix(weight: Tensor<Self, 2>) -> Self::Matrix {
        Matrix::Dense(weight)
    }

    fn packed(weight: PackedMatrix, device: &Self::Device) -> Self::Matrix {
        Matrix::upload(&weight, device)
    }

    fn can_stream() -> bool {
        true
    }

    fn streamed(weight: PackedMatrix, device: &Self::Device) -> Self::Matrix {
        Matrix::Streamed(Streamed::new(&weight, device))
    }

    fn keep_resident(weight: &Self::Matrix, spare_bytes: &mut u64) {
        if let Matrix::Streamed(weight) = weight {
            weight.keep_resident(spare_bytes);
        }
    }

    fn fused(weights: [&Self::Matrix; 4]) -> Option<&'static dyn Fused<Self>> {
        weights.iter().all(|weight| weight.rotation().is_some()).then_some(&int8::Int8)
    }

    fn stack(parts: Vec<Self::Matrix>) -> Self::Matrix {
        Matrix::stack(parts)
    }

    fn project(x: Tensor<Self, 2>, weight: &Self::Matrix) -> Tensor<Self, 2> {
        let weight = match weight.operand(x.dtype()) {
            Operand::Float(weight) => weight,
            Operand::Int8(weight) => return weight.project(x),
        };
        let dtype = weight.dtype();
        // Transposed as a view: the checkpoint is not shuffled in memory.
        product(x, weight.transpose(), dtype)
    }

    fn matmul(left: Tensor<Self, 2>, right: Tensor<Self, 2>) -> Tensor<Self, 2> {
        let dtype = left.dtype();
        product(left, right, dtype)
    }

    fn add_projection(
        y: Tensor<Self, 2>,
        first: usize,
        x: Tensor<Self, 2>,
        weight: &Self::Matrix,
    ) -> Tensor<Self, 2> {
        let weight = match weight.operand(x.dtype()) {
            Operand::Float(weight) => weight.transpose(),
            Operand::Int8(weight) => return plain::add_to_columns(y, first, weight.project(x)),
        };
        let Some(factors) = libraries::cublas().and_then(|cublas| cublas.factors(&x, &weight))
        else {
            let dtype = weight.dtype();
            return plain::add_to_columns(y, first, product(x, weight, dtype));
        };
        // A shared tensor is copied and takes the same path, so that sharing never changes the bytes.
        let y = into_contiguous(raw(y));
        let y = if y.can_mut() { y } else { into_contiguous(y.copy()) };
        factors.add_to(&y, first);
        tensor(y)
    }

    // On CubeCL's own thread no launch waits in a channel, and no library's call for an answer.
    fn pass<T: Send>(kernels: impl FnOnce() -> T + Send) -> T {
        let mut output = None;
        libraries::in_turn(libraries::client(), || {
            output = Some(kernels());
            // A pass may have compiled kernels, which this thread writes.
            if let Some(cache) = CACHE.get() {
                cache.seal();
            }
        });
        output.expect("the call has returned")
    }

    const IS_QUEUED: bool = true;

    fn start_reading(x: Tensor<Self, 4>) -> Reading {
        reading::start(x)
    }

    fn convolve(
        x: Tensor<Self, 4>,
        weight: Tensor<Self, 4>,
        bias: Tensor<Self, 1>,
        kind: ConvKind,
    ) -> Tensor<Self, 4> {
        let (x, options) = plain::resampled(x, kind);
        libraries::cudnn_for_convolutions()
            .and_then(|cudnn| cudnn.convolve([&x, &weight], &bias, &options))
            .unwrap_or_else(|| fallback::convolve([x, weight], bias, &options))
    }

    fn convolution_of_windows(
        weight: Tensor<Self, 4>,
        bias: Tensor<Self, 1>,
        kind: ConvKind,
    ) -> Box<dyn Fn(Tensor<Self, 4>) -> Tensor<Self, 4>> {
        // A view keeps its halo's memory. Around the decoder's peak, strips must have their exact
        // size instead, so that two narrow ones fit into the gap that a wide one leaves.
        let [c_out, c_in, ..] = weight.dims();
        let is_copied = kind == ConvKind::Up || (kind == ConvKind::Same && c_in == 2 * c_out);
        // Once, instead of for each strip.
        let weight = tensor::<4>(into_contiguous(raw(weight.permute(CHANNELS_LAST))));
        Box::new(move |x| {
            let y = Self::convolve(x, weight.clone().permute(CHANNELS_SECOND), bias.clone(), kind);
            let rows = kind.own_rows(y.dims()[2]);
            match is_copied {
                true => group_norm::gather(Window::of(y, rows, None)),
                false => some_rows(y, rows),
            }
        })
    }

    fn row_moments(x: Tensor<Self, 4>, groups: usize) -> Tensor<Self, 2> {
        group_norm::row_moments(x, groups)
    }

    fn statistics(
        moments: Tensor<Self, 2>,
        channels: usize,
        groups: usize,
        eps: f64,
    ) -> Tensor<Self, 1> {
        group_norm::statistics(moments, channels, groups, eps)
    }

    fn pixels(x: Tensor<Self, 4>) -> Result<Vec<u8>, Flaw> {
        pixels::pixels(x)
    }

    fn gather(window: Window<Self>) -> Tensor<Self, 4> {
        group_norm::gather(window)
    }

    fn add_pictures(x: Tensor<Self, 4>, y: Tensor<Self, 4>) -> Tensor<Self, 4> {
        (x.permute(CHANNELS_LAST) + y.permute(CHANNELS_LAST)).permute(CHANNELS_SECOND)
    }

    fn rms_norm<const D: usize>(
        x: Tensor<Self, D>,
        weight: Tensor<Self, 1>,
        eps: f64,
    ) -> Tensor<Self, D> {
        let (dims, [dim]) = (x.dims(), weight.dims());
        let rows = dims.iter().product::<usize>() / dim;
        rows::rms_norm(x.reshape([1, rows, dim]), weight, eps, None, None).reshape(dims)
    }

    fn rms_norm_modulated(
        x: Tensor<Self, 3>,
        weight: Tensor<Self, 1>,
        eps: f64,
        factor: Option<Tensor<Self, 3>>,
        residual: Option<Tensor<Self, 3>>,
    ) -> Tensor<Self, 3> {
        rows::rms_norm(x, weight, eps, factor, residual)
    }

    fn standardize(x: Tensor<Self, 3>, eps: f64) -> Tensor<Self, 3> {
        reductions::layer_norm(x, eps)
    }

    fn rms_norm_rotated(
        x: Tensor<Self, 4>,
        weight: Tensor<Self, 1>,
        eps: f64,
        rope: &Rope<Self>,
        pairs: Pairs,
    ) -> Tensor<Self, 4> {
        rows::rms_norm_rotated(x, weight, eps, rope, pairs)
    }

    fn attend(
        q: Tensor<Self, 4>,
        k: Tensor<Self, 4>,
        v: Tensor<Self, 4>,
        mask: &Mask,
    ) -> Tensor<Self, 3> {
        attention::attend([q, k, v], mask).flatten(2, 3)
    }

    fn attention_compiler() -> Option<&'static dyn AttentionCompiler> {
        Some(libraries::cudnn_for_attention()?)
    }

    fn silu<const D: usize>(x: Tensor<Self, D>) -> Tensor<Self, D> {
        rows::silu(x, false)
    }

    fn swiglu<const D: usize>(x: Tensor<Self, D>) -> Tensor<Self, D> {
        rows::silu(x, true)
    }
}

/// Returns some rows of an image with its channels last: a view of them, if they lie together and aligned.
fn some_rows(x: Tensor<Cuda, 4>, rows: Range<usize>) -> Tensor<Cuda, 4> {
    let [batch, channels, _, width] = x.dims();
    let line = width * channels;
    if batch != 1 || !(line * x.dtype().size()).is_multiple_of(VIEW_ALIGNMENT) {
        return group_norm::gather(Window::of(x, rows, None));
    }
    let held = into_contiguous(raw(x.permute(CHANNELS_LAST)));
    view(&held, rows.start * line, [1, rows.len(), width, channels]).permute(CHANNELS_SECOND)
}

/// Reads the memory of a contiguous tensor, from the value `first` on, as one of another shape.
fn view<const D: usize>(x: &Raw, first: usize, dims: [usize; D]) -> Tensor<Cuda, D> {
    let [start, length] =
        [first, dims.iter().product()].map(|count| (count * x.dtype.size()) as u64);
    let after =
        x.handle.size_in_used().checked_sub(start + length).expect("a view lies in its tensor");
    let handle = x.handle.clone().offset_start(start).offset_end(after);
    tensor(Raw::new_contiguous(x.client.clone(), x.device.clone(), dims.into(), handle, x.dtype))
}

/// Uploads values of any type, as [`upload_bytes`].
fn sent(data: TensorData, device: &CudaDevice) -> Tensor<Cuda, 1> {
    upload_bytes(&data.bytes, data.dtype, device)
}

/// Uploads bytes into a tensor of `dtype`, whose last value they need not fill.
///
/// The driver copies straight from `bytes`. CubeCL's uploads first copy them twice on the host.
fn upload_bytes(bytes: &[u8], dtype: DType, device: &CudaDevice) -> Tensor<Cuda, 1> {
    let values =
        raw(Tensor::<Cuda, 1>::empty([bytes.len().div_ceil(dtype.size())], (device, dtype)));
    libraries::copy_to_gpu(bytes, &values);
    tensor(values)
}

/// `left · right` over the last two axes, summed in F32.
fn product<const D: usize>(
    left: Tensor<Cuda, D>,
    right: Tensor<Cuda, D>,
    dtype: DType,
) -> Tensor<Cuda, D> {
    if let Some(output) = libraries::cublas().and_then(|it| it.product(&left, &right, dtype)) {
        return output;
    }

    let mut dims = left.dims();
    dims[D - 1] = right.dims()[D - 1];
    let output = empty(&left, dims, dtype);
    fallback::multiply(raw(left), raw(right), &output);
    tensor(output)
}

fn raw<const D: usize>(x: Tensor<Cuda, D>) -> Raw {
    x.into_primitive().tensor()
}

fn tensor<const D: usize>(x: Raw) -> Tensor<Cuda, D> {
    Tensor::from_primitive(TensorPrimitive::Float(x))
}

/// Its values in order and without gaps, as a kernel's argument; copied only where they do not lie so.
fn array<const D: usize>(x: Tensor<Cuda, D>) -> ArrayArg<CudaRuntime> {
    into_contiguous(raw(x)).into_array_arg()
}

/// The heads of all tokens, left where they are when they are some columns of a wider matrix.
struct Heads {
    held: Raw,
    /// Values from one token to the next: `heads * head_dim`, or more and whole vectors of sixteen bytes.
    pitch: usize,
}

impl Heads {
    /// # Shapes
    /// - x: `[batch, tokens, heads, head_dim]`
    fn of(x: Tensor<Cuda, 4>) -> Self {
        let (dims, held) = (x.dims(), raw(x));
        let width = dims[2] * dims[3];
        let is_aligned = |pitch: &usize| (pitch * held.dtype.size()).is_multiple_of(16);
        match pitch(&dims, held.meta.strides(), width).filter(is_aligned) {
            Some(pitch) => Self { held, pitch },
            None => Self { held: into_contiguous(held), pitch: width },
        }
    }

    /// All from its first value to its last, the gaps too.
    fn array(&self) -> ArrayArg<CudaRuntime> {
        let Raw { handle, dtype, .. } = self.held.clone();
        let length = handle.size_in_used() as usize / dtype.size();
        // SAFETY: the length is what the handle has.
        unsafe { ArrayArg::from_raw_parts(handle, length) }
    }
}

/// Room without gaps, on the card of another tensor.
fn empty<const D: usize>(beside: &Tensor<Cuda, D>, shape: impl Into<Shape>, dtype: DType) -> Raw {
    empty_beside(&raw(beside.clone()), shape, dtype)
}

fn empty_beside(Raw { client, device, .. }: &Raw, shape: impl Into<Shape>, dtype: DType) -> Raw {
    empty_device_contiguous_dtype(client.clone(), device.clone(), shape.into(), dtype)
}

/// Blocks for so many threads.
fn blocks(threads: usize) -> CubeCount {
    CubeCount::new_1d(threads.div_ceil(THREADS) as u32)
}

/// Values that a thread takes at once of rows so long: 16 bytes where they divide it.
fn vector_width(length: usize, dtype: DType) -> usize {
    (16 / dtype.size()).min(1 << length.trailing_zeros())
}
