//! Products and convolutions that NVIDIA's libraries do not take: burn's kernels for tensor cores in
//! BF16, and plain sums in F32.
//!
//! Each routine is named directly. burn's entry points choose among about fifty at run time, so
//! calling one compiles them all, which takes half an hour. `Tensor::matmul` and `conv2d` are such
//! entry points: do not use them on a GPU.

use burn_cubecl::ops::numeric::empty_device_dtype;
use burn_cuda::Cuda;
use burn_tensor::ops::ConvOptions;
use burn_tensor::{DType, Tensor};
use cubecl::prelude::*;
use cubek::convolution::components::{ConvolutionOperation, ConvolutionProblem, Dimensionality};
use cubek::convolution::forward::launch_kernel;
use cubek::convolution::routines::Routine;
use cubek::convolution::routines::simple::SimpleSyncCyclicConv;
use cubek::matmul::definition::{MatmulElems, MatmulGlobalElems};
use cubek::matmul::launch::{launch_naive, launch_tiling};
use cubek::matmul::routines::BlueprintStrategy;
use cubek::matmul::routines::simple::{SimpleAlgorithm, SimpleArgs};
use cubek::std::{InputBinding, MatrixLayout};

use super::rows::thread;
use super::{BLOCK, CHANNELS_LAST, CHANNELS_SECOND, Raw, array, blocks, empty, raw, tensor};

const HAS_TENSOR_CORES: &str = "a GPU that was accepted has tensor cores for BF16";

/// `output = left · right` over the last two axes, summed in F32.
pub(super) fn multiply(left: Raw, right: Raw, output: &Raw) {
    let factors = left.dtype;
    let mut types = MatmulElems::from_globals(&MatmulGlobalElems {
        lhs: factors.into(),
        rhs: factors.into(),
        out: output.dtype.into(),
    });
    let [left, right] = [left, right].map(|x| InputBinding::new(x.binding(), factors.into()));
    let (client, output) = (&output.client, output.clone().binding());

    let launched = if factors == DType::F32 {
        launch_naive::launch_ref(client, left, right, output, &types)
    } else {
        let routine = BlueprintStrategy::<(), SimpleAlgorithm>::Inferred(SimpleArgs::default());
        launch_tiling::launch_ref(client, left, right, output, &routine, &mut types)
    };
    launched.expect(HAS_TENSOR_CORES);
}

/// A convolution with a square filter and its bias, summed in F32.
///
/// # Shapes
/// As [`super::Kernels::convolve`].
pub(super) fn convolve(
    [x, weight]: [Tensor<Cuda, 4>; 2],
    bias: Tensor<Cuda, 1>,
    options: &ConvOptions<2>,
) -> Tensor<Cuda, 4> {
    let [x, weight] = [x, weight].map(|x| x.permute(CHANNELS_LAST));
    let ([batch, height, width, _], [c_out, edge, ..]) = (x.dims(), weight.dims());
    let (stride, padding) = (options.stride[0], options.padding[0]);
    let [rows, columns] = [height, width].map(|length| (length + 2 * padding - edge) / stride + 1);

    let convolve = if x.dtype() == DType::F32 { convolve_directly } else { convolve_as_product };
    let output = convolve([x, weight], bias, [batch, rows, columns, c_out], [stride, padding]);
    tensor::<4>(output).permute(CHANNELS_SECOND)
}

/// burn's implicit GEMM. All tensors have their channels last.
fn convolve_as_product(
    [x, weight]: [Tensor<Cuda, 4>; 2],
    bias: Tensor<Cuda, 1>,
    shape @ [batch, rows, columns, c_out]: [usize; 4],
    [stride, padding]: [usize; 2],
) -> Raw {
    let ([_, height, width, c_in], [_, edge, ..]) = (x.dims(), weight.dims());
    let Raw { client, device, dtype, .. } = raw(x.clone());
    let output = empty_device_dtype(client.clone(), device, shape.into(), dtype);

    let (kind, operation) = (dtype.into(), ConvolutionOperation::Forward);
    let [x, weight] = [x, weight].map(|x| {
        SimpleSyncCyclicConv::correct_layout(&client, raw(x).binding(), kind, operation)
            .expect("the GPU copies a tensor that the plan has room for")
    });
    let types = MatmulElems::from_globals(&MatmulGlobalElems { lhs: kind, rhs: kind, out: kind });
    let target = output.clone().binding();
    let address_type = |x: &TensorBinding<_>| x.required_address_type(dtype.size());
    let problem = ConvolutionProblem {
        m: batch * rows * columns,
        n: c_out,
        k: c_in * edge * edge,
        lhs_strides: x.strides.clone(),
        rhs_strides: weight.strides.clone(),
        lhs_layout: MatrixLayout::RowMajor,
        rhs_layout: MatrixLayout::ColMajor,
        kernel_size: vec![edge as u32; 2],
        stride: vec![stride as u32; 2],
        padding: vec![padding as i32; 2],
        dilation: vec![1; 2],
        batches: batch,
        channels: c_in,
        out_channels: c_out,
        in_shape: [height, width].into(),
        out_shape: [rows, columns].into(),
        padded_channels: c_in,
        operation,
        dimensionality: Dimensionality::Dim2,
        global_dtypes: types.as_global_elems(),
        address_type: address_type(&x).max(address_type(&target)),
    };

    let [x, weight, bias] = [x, weight, raw(bias).binding()].map(|x| InputBinding::new(x, kind));
    let routine = BlueprintStrategy::Inferred(SimpleArgs::default());
    launch_kernel::<_, SimpleSyncCyclicConv>(
        &client,
        x,
        weight,
        Some(bias),
        target,
        problem,
        &routine,
        types,
    )
    .expect(HAS_TENSOR_CORES);
    output
}

/// A thread for each value. All tensors have their channels last.
fn convolve_directly(
    [x, weight]: [Tensor<Cuda, 4>; 2],
    bias: Tensor<Cuda, 1>,
    shape @ [_, rows, columns, _]: [usize; 4],
    [stride, padding]: [usize; 2],
) -> Raw {
    let ([_, height, width, c_in], [_, edge, ..]) = (x.dims(), weight.dims());
    let output = empty(&x, shape, DType::F32);
    direct_kernel::launch(
        &output.client,
        blocks(shape.iter().product()),
        BLOCK,
        array(x),
        array(weight),
        array(bias),
        output.clone().into_array_arg(),
        ExtentLaunch::new(height, width),
        ExtentLaunch::new(rows, columns),
        c_in,
        edge,
        stride,
        padding,
    );
    output
}

#[derive(CubeLaunch, CubeType)]
struct Extent {
    rows: usize,
    columns: usize,
}

#[cube(launch)]
fn direct_kernel(
    x: &Array<f32>,
    weight: &Array<f32>,
    bias: &Array<f32>,
    output: &mut Array<f32>,
    from: Extent,
    to: Extent,
    c_in: usize,
    edge: usize,
    stride: usize,
    padding: usize,
) {
    if thread() >= output.len() {
        terminate!();
    }
    let (pixel, channel) = (thread() / bias.len(), thread() % bias.len());
    let item = pixel / (to.rows * to.columns);

    let taps = edge * edge;
    let mut sum = bias[channel];
    for tap in 0..taps {
        // In the padded image.
        let row = pixel / to.columns % to.rows * stride + tap / edge;
        let column = pixel % to.columns * stride + tap % edge;
        let is_past_start = row >= padding && column >= padding;
        if is_past_start && row < from.rows + padding && column < from.columns + padding {
            let first =
                ((item * from.rows + row - padding) * from.columns + column - padding) * c_in;
            let filter = (channel * taps + tap) * c_in;
            for i in 0..c_in {
                sum += x[first + i] * weight[filter + i];
            }
        }
    }
    output[thread()] = sum;
}
