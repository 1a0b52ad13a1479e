//! Attention and convolutions by cuDNN: BF16 values, sums in F32.
//!
//! shapes → [`Graph`] → the first kernel that cuDNN's heuristics name and that is deterministic → [`Plan`], kept
//!
//! Nothing is timed, so the choice is the same at each start. For a new length of attention cuDNN
//! compiles for most of a second, which [`compiler`] does on its own thread.
//!
//! Source: NVIDIA, *cuDNN Backend API*, "Graph API".

mod compiler;
mod graph;
mod plans;

use std::ffi::c_void;
use std::ptr::null_mut;

use burn_cuda::Cuda;
use burn_tensor::ops::ConvOptions;
use burn_tensor::{DType, Tensor};
use cudarc::cudnn::result::CudnnError;
use cudarc::cudnn::sys::{self, cudnnHandle_t};

use self::graph::{Graph, Plan};
use self::plans::Plans;
use super::attention::{Item, suits_cudnn};
use super::libraries::{address, in_turn};
use super::{CHANNELS_LAST, CHANNELS_SECOND, Raw, empty, into_contiguous, raw, tensor};
use crate::planner::{AttentionCompiler, AttentionShape, Priority};

/// 9.0.0. Earlier versions number their status codes differently.
const VERSION_MIN: usize = 90_000;
/// The first that has attention as one operation: 9.13.1.
pub(super) const ATTENTION_VERSION_MIN: usize = 91_301;
/// burn copies a slice unless it begins at a multiple of so many bytes.
const SLICE_ALIGNMENT: usize = 512;
/// Its kernels take channels in whole vectors of sixteen bytes.
const CHANNELS_STEP: usize = 8;
/// Convolution plans that are kept. A new image size takes up to forty.
const PLANS_MAX: usize = 768;

pub(super) struct Cudnn {
    /// Used on CubeCL's thread alone.
    handle: Handle,
    pub(super) version: usize,
    convolutions: Plans,
}

/// A cuDNN handle, for the life of the process.
struct Handle(cudnnHandle_t);

// SAFETY: cuDNN allows a handle on any thread, one at a time, and each is used by one thread alone.
unsafe impl Send for Handle {}
// SAFETY: as above.
unsafe impl Sync for Handle {}

impl Handle {
    fn new(stream: *mut c_void) -> Result<Self, String> {
        let mut handle = null_mut();
        // SAFETY: the first call writes the handle, and CubeCL's stream is never destroyed.
        let made = unsafe {
            sys::cudnnCreate(&raw mut handle)
                .result()
                .and_then(|()| sys::cudnnSetStream(handle, stream.cast()).result())
        };
        made.map(|()| Self(handle)).map_err(|error| format!("it answers {:?}", error.0))
    }
}

impl Cudnn {
    /// For the life of the process.
    pub(super) fn open(stream: *mut c_void) -> Result<Self, String> {
        // SAFETY: loading the library runs nothing but its own initialisers, and the call reads a number.
        let version = unsafe { sys::is_culib_present().then(|| sys::cudnnGetVersion()) };
        let version =
            version.ok_or("there is no libcudnn.so.9; `atelierd plan` shows how to install it")?;
        if version < VERSION_MIN {
            return Err(format!(
                "its version is {version}, expected {VERSION_MIN} or more; install a newer one"
            ));
        }
        compiler::start(Handle::new(stream)?)?;
        Ok(Self { handle: Handle::new(stream)?, version, convolutions: Plans::new(PLANS_MAX) })
    }

    /// Answers the queries of an item, each by all keys that are seen; whether it has a kernel for that.
    pub(super) fn attend(&self, item: &Item) -> bool {
        let Item { inputs: [q, k, v], output, .. } = item;
        let Item { tokens, keys, heads, kv_heads, head_dim, .. } = *item;
        let shape = AttentionShape { tokens, keys, heads, head_dim };
        let graph = attention(shape, kv_heads, [q.pitch, k.pitch, v.pitch]);
        let Some(plan) = expect(compiler::plan(graph), graph) else { return false };
        let (tensors, scale) = ([&q.held, &k.held, &v.held, output], Some(item.scale()));
        expect(in_turn(&output.client, || self.start(&plan, tensors, scale)), graph);
        true
    }

    /// A convolution with its bias, as burn's; none where it has no kernel, and for F32.
    pub(super) fn convolve(
        &self,
        [x, weight]: [&Tensor<Cuda, 4>; 2],
        bias: &Tensor<Cuda, 1>,
        options: &ConvOptions<2>,
    ) -> Option<Tensor<Cuda, 4>> {
        let (of_x @ [batch, _, height, width], of_weight @ [c_out, c_in, edge, _]) =
            (x.dims(), weight.dims());
        if x.dtype() != DType::BF16 {
            return None;
        }
        if !c_in.is_multiple_of(CHANNELS_STEP) || !c_out.is_multiple_of(CHANNELS_STEP) {
            let x = padded(x.clone().permute(CHANNELS_LAST), 3).permute(CHANNELS_SECOND);
            let (weight, bias) = (padded(padded(weight.clone(), 0), 1), padded(bias.clone(), 0));
            return Some(self.convolve([&x, &weight], &bias, options)?.narrow(1, 0, c_out));
        }
        let (stride, padding) = (options.stride[0], options.padding[0]);
        let [rows, columns] =
            [height, width].map(|length| (length + 2 * padding - edge) / stride + 1);
        let output = empty(x, [batch, rows, columns, c_out], DType::BF16);
        let [x, weight] =
            [x, weight].map(|x| into_contiguous(raw(x.clone().permute(CHANNELS_LAST))));
        let tensors = [of_x, of_weight, [1, c_out, 1, 1], [batch, c_out, rows, columns]]
            .map(|dims @ [_, c, h, w]| [dims, [h * w * c, 1, w * c, c]]);
        let operands = [&x, &weight, &into_contiguous(raw(bias.clone())), &output];
        let graph = Graph::Convolution { tensors, stride, padding };
        let has_run = in_turn(&output.client, || {
            let plan = self.convolutions.get_or_make(&self.handle, graph)?;
            plan.map_or(Ok(false), |plan| self.start(&plan, operands, None).map(|()| true))
        });
        expect(has_run, graph).then(|| tensor(output).permute(CHANNELS_SECOND))
    }

    /// Starts the plan that was made for these tensors. Must be called on CubeCL's thread.
    fn start(&self, plan: &Plan, tensors: [&Raw; 4], scale: Option<f32>) -> Result<(), CudnnError> {
        let beside = tensors[0];
        let mut addresses = tensors.map(|x| address(x, &x.handle)).to_vec();
        addresses.extend(scale.as_ref().map(|scale| (&raw const *scale).cast_mut().cast()));
        let workspace = beside.client.empty(plan.workspace_bytes.max(1));
        // SAFETY: the graph has the sizes and strides of the tensors, which stay until it has run.
        unsafe { plan.start(self.handle.0, &addresses, address(beside, &workspace)) }
    }
}

impl AttentionCompiler for Cudnn {
    fn queue(&self, shape: AttentionShape, priority: Priority) {
        if suits_cudnn(shape.tokens, shape.head_dim) {
            let width = shape.heads * shape.head_dim;
            // Values stay in the fused product if they are aligned, as at the published width.
            let is_view = (2 * width * DType::BF16.size()).is_multiple_of(SLICE_ALIGNMENT);
            let pitches = [width, width, if is_view { 3 * width } else { width }];
            let graph = attention(shape, shape.heads, pitches);
            compiler::plan_ahead(graph, priority);
        }
    }

    fn wait(&self) {
        compiler::wait();
    }
}

/// Appends zeros to an axis of channels, up to whole vectors.
fn padded<const D: usize>(x: Tensor<Cuda, D>, axis: usize) -> Tensor<Cuda, D> {
    let mut dims = x.dims();
    dims[axis] = dims[axis].next_multiple_of(CHANNELS_STEP);
    if dims == x.dims() {
        return x;
    }
    let place = x.dims().map(|length| 0..length);
    Tensor::zeros(dims, (&x.device(), x.dtype())).slice_assign(place, x)
}

/// Returns the graph of attention whose queries, keys and values have these pitches.
fn attention(shape: AttentionShape, kv_heads: usize, [q, k, v]: [usize; 3]) -> Graph {
    let AttentionShape { tokens, keys, heads, head_dim } = shape;
    let of =
        |heads, tokens, pitch| [[1, heads, tokens, head_dim], [tokens * pitch, head_dim, pitch, 1]];
    Graph::Attention([
        of(heads, tokens, q),
        of(kv_heads, keys, k),
        of(kv_heads, keys, v),
        of(heads, tokens, heads * head_dim),
    ])
}

/// # Panics
/// When the GPU fails. To go on with other kernels would give other bytes.
fn expect<T>(answer: Result<T, CudnnError>, graph: Graph) -> T {
    answer.unwrap_or_else(|error| panic!("cuDNN answers {:?} to {graph:?}", error.0))
}
