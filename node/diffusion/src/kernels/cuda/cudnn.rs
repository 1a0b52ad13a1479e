//! Attention and convolutions by cuDNN: BF16 values, sums in F32.
//!
//! shapes → [`Graph`] → the first kernel that cuDNN's heuristics name and that is deterministic → [`Plan`], kept
//!
//! Nothing is timed, so the choice is the same at each start. For a new length of attention cuDNN compiles, most of a second.
//!
//! Source: NVIDIA, *cuDNN Backend API*, "Graph API".

mod graph;

use std::collections::VecDeque;
use std::ffi::c_void;
use std::ptr::null_mut;
use std::sync::{Mutex, PoisonError};

use burn::backend::cuda::Cuda;
use burn::tensor::ops::ConvOptions;
use burn::tensor::{DType, Tensor};
use cudarc::cudnn::result::CudnnError;
use cudarc::cudnn::sys::{self, cudnnHandle_t};

use self::graph::{Graph, Plan};
use super::attention::Item;
use super::libraries::{address, in_turn};
use super::{CHANNELS_LAST, CHANNELS_SECOND, Raw, empty, into_contiguous, raw, tensor};

/// 9.0.0. Earlier versions number their status codes differently.
const VERSION_MIN: usize = 90_000;
/// The first that has attention as one operation: 9.13.1.
pub(super) const ATTENTION_VERSION_MIN: usize = 91_301;
/// Plans that are kept; the one that was not used for longest is dropped. A new size of picture takes up to forty.
const PLANS_MAX: usize = 768;

pub(super) struct Cudnn {
    handle: cudnnHandle_t,
    pub(super) version: usize,
    /// The one that was used last is the first; none where cuDNN has no kernel.
    plans: Mutex<VecDeque<(Graph, Option<Plan>)>>,
}

// SAFETY: once it is made, the handle and the plans are used on CubeCL's thread alone.
unsafe impl Send for Cudnn {}
// SAFETY: as above.
unsafe impl Sync for Cudnn {}

impl Cudnn {
    /// For the life of the process.
    pub(super) fn open(stream: *mut c_void) -> Result<Self, String> {
        // SAFETY: loading the library runs nothing but its own initialisers, and the call reads a number.
        let version = unsafe { sys::is_culib_present().then(|| sys::cudnnGetVersion()) };
        let version =
            version.ok_or("there is no libcudnn.so.9; install cuDNN, or set LD_LIBRARY_PATH")?;
        if version < VERSION_MIN {
            return Err(format!(
                "its version is {version}, expected {VERSION_MIN} or more; install a newer one"
            ));
        }
        let mut handle = null_mut();
        // SAFETY: the first call writes the handle, and the stream is CubeCL's, which is never destroyed.
        let made = unsafe {
            sys::cudnnCreate(&raw mut handle)
                .result()
                .and_then(|()| sys::cudnnSetStream(handle, stream.cast()).result())
        };
        made.map_err(|error| format!("it answers {:?}", error.0))?;
        Ok(Self { handle, version, plans: Mutex::default() })
    }

    /// Answers the queries of an item, each by all keys that are seen; whether it has a kernel for that.
    pub(super) fn attend(&self, item: &Item) -> bool {
        let Item { inputs: [q, k, v], output, tokens, keys, heads, kv_heads, head_dim } = item;
        let of = |heads, tokens, pitch| {
            [[1, heads, tokens, *head_dim], [tokens * pitch, *head_dim, pitch, 1]]
        };
        let graph = Graph::Attention([
            of(*heads, *tokens, q.pitch),
            of(*kv_heads, *keys, k.pitch),
            of(*kv_heads, *keys, v.pitch),
            of(*heads, *tokens, heads * head_dim),
        ]);
        self.run(graph, [&q.held, &k.held, &v.held, output], Some(item.scale()))
    }

    /// A convolution with its bias, as burn's; none where it has no kernel, for F32, and for channels that are not whole
    /// vectors of sixteen bytes.
    pub(super) fn convolve(
        &self,
        [x, weight]: [&Tensor<Cuda, 4>; 2],
        bias: &Tensor<Cuda, 1>,
        options: &ConvOptions<2>,
    ) -> Option<Tensor<Cuda, 4>> {
        let (of_x @ [batch, _, height, width], of_weight @ [c_out, c_in, edge, _]) =
            (x.dims(), weight.dims());
        if x.dtype() != DType::BF16 || !c_in.is_multiple_of(8) || !c_out.is_multiple_of(8) {
            return None;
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
        let has_run = self.run(Graph::Convolution { tensors, stride, padding }, operands, None);
        has_run.then(|| tensor(output).permute(CHANNELS_SECOND))
    }

    /// Whether it has a kernel for the graph, which is then started.
    ///
    /// # Panics
    /// When the card fails. To go on with other kernels would give other bytes.
    fn run(&self, graph: Graph, tensors: [&Raw; 4], scale: Option<f32>) -> bool {
        let beside = tensors[0];
        let answer = in_turn(&beside.client, || {
            let mut addresses = tensors.map(|x| address(x, &x.handle)).to_vec();
            addresses.extend(scale.as_ref().map(|scale| (&raw const *scale).cast_mut().cast()));
            let mut plans = self.plans.lock().unwrap_or_else(PoisonError::into_inner);
            let known =
                plans.iter().position(|(known, _)| *known == graph).and_then(|at| plans.remove(at));
            let plan = known.map_or_else(|| self.plan(graph), |(_, plan)| Ok(plan))?;
            plans.truncate(PLANS_MAX - 1);
            plans.push_front((graph, plan));
            let Some(plan) = &plans[0].1 else { return Ok(false) };
            let workspace = beside.client.empty(plan.workspace_bytes.max(1));
            // SAFETY: the graph has the sizes and strides of the tensors, which stay until it has run.
            unsafe { plan.start(self.handle, &addresses, address(beside, &workspace)) }?;
            Ok::<_, CudnnError>(true)
        });
        answer.unwrap_or_else(|error| panic!("cuDNN answers {:?} to {graph:?}", error.0))
    }

    fn plan(&self, graph: Graph) -> Result<Option<Plan>, CudnnError> {
        let plan = Plan::new(self.handle, graph)?;
        if plan.is_none() {
            tracing::info!(?graph, "cuDNN has no kernel for this; a slower one is taken");
        }
        Ok(plan)
    }
}
