//! The calls of `libcudnn.so` that the engine makes: descriptors that keep their attributes, and two graphs.
//!
//! It has one kernel for each, and takes any sizes. Numbers are those of `cudnn_graph.h`.

use std::collections::BTreeMap;
use std::slice::from_raw_parts;

use crate::cublas::{Handle, cublasCreate_v2, cublasSetStream_v2};
use crate::driver::{Out, answer, in_stream, setting};
use crate::memory::{self, Array, Memory};
use crate::ptx::Type;

const POINTWISE_MODE: u32 = 0;
const CONVOLUTION_MODE: u32 = 101;
const CONVOLUTION_STRIDES: u32 = 103;
const CONVOLUTION_PADDINGS: u32 = 105;
const HEURISTICS_GRAPH: u32 = 201;
const HEURISTICS_RESULTS: u32 = 202;
const PLAN_CONFIG: u32 = 401;
const PLAN_WORKSPACE_BYTES: u32 = 402;
const FORWARD_CONVOLUTION: u32 = 702;
const FORWARD_W: u32 = 703;
const FORWARD_X: u32 = 704;
const FORWARD_Y: u32 = 705;
const POINTWISE_OPERATION: u32 = 750;
const POINTWISE_X: u32 = 751;
const POINTWISE_B: u32 = 752;
const POINTWISE_Y: u32 = 753;
const GRAPH_OPERATIONS: u32 = 801;
const TENSOR_ALIGNMENT: u32 = 900;
const TENSOR_TYPE: u32 = 901;
const TENSOR_DIMS: u32 = 902;
const TENSOR_STRIDES: u32 = 903;
const TENSOR_ID: u32 = 906;
const PACK_IDS: u32 = 1000;
const PACK_ADDRESSES: u32 = 1001;
const PACK_WORKSPACE: u32 = 1003;
/// Those of keys, values and the output follow.
const ATTENTION_Q: u32 = 2800;
const ATTENTION_SCALE: u32 = 2805;

/// The first version that has the attention operation.
const ATTENTION_VERSION_MIN: usize = 91_301;
const BF16: u64 = 9;
/// What the real one asks for attention on an H200.
const WORKSPACE_BYTES: usize = 256;

#[derive(Default)]
struct Descriptor(BTreeMap<u32, Vec<u64>>);

#[unsafe(no_mangle)]
extern "C" fn cudnnGetVersion() -> usize {
    setting("CARD_CUDNN", ATTENTION_VERSION_MIN)
}

#[unsafe(no_mangle)]
extern "C" fn cudnnCreate(handle: Out<&mut Handle>) -> u32 {
    cublasCreate_v2(handle)
}

#[unsafe(no_mangle)]
extern "C" fn cudnnSetStream(handle: &mut Handle, stream: usize) -> u32 {
    cublasSetStream_v2(handle, stream)
}

#[unsafe(no_mangle)]
extern "C" fn cudnnBackendCreateDescriptor(_kind: u32, descriptor: Out<Box<Descriptor>>) -> u32 {
    answer(descriptor, Box::default())
}

#[unsafe(no_mangle)]
extern "C" fn cudnnBackendDestroyDescriptor(_: Box<Descriptor>) -> u32 {
    0
}

#[unsafe(no_mangle)]
extern "C" fn cudnnBackendFinalize() -> u32 {
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn cudnnBackendSetAttribute(
    descriptor: &mut Descriptor,
    name: u32,
    kind: u32,
    count: usize,
    values: *const u8,
) -> u32 {
    assert!(name != ATTENTION_Q || cudnnGetVersion() >= ATTENTION_VERSION_MIN, "no attention yet");
    let size = match kind {
        // A truth value.
        2 => 1,
        // A handle, a count, a pointer, a descriptor.
        0 | 3 | 6 | 15 => 8,
        _ => 4,
    };
    // SAFETY: the caller has so many values there.
    let bytes = unsafe { from_raw_parts(values, count * size) };
    descriptor.0.insert(name, bytes.chunks(size).map(memory::read).collect());
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn cudnnBackendGetAttribute(
    descriptor: &Descriptor,
    name: u32,
    _kind: u32,
    _room: usize,
    count: Out<usize>,
    values: *mut usize,
) -> u32 {
    // SAFETY: the caller has room for a number there, or a blank descriptor.
    unsafe {
        match name {
            HEURISTICS_RESULTS => (*(*values as *mut Descriptor)).0 = descriptor.0.clone(),
            PLAN_WORKSPACE_BYTES => *values = WORKSPACE_BYTES,
            // The kernel's engine, and that there are no notes on it.
            _ => return answer(count, 0),
        }
    }
    answer(count, 1)
}

#[unsafe(no_mangle)]
extern "C" fn cudnnBackendExecute(stream: &Handle, plan: &Descriptor, pack: &Descriptor) -> u32 {
    let graph = plan.linked(PLAN_CONFIG, 0).linked(HEURISTICS_GRAPH, 0);
    let operation = |at| graph.linked(GRAPH_OPERATIONS, at);
    in_stream(*stream, |memory| {
        memory.at(pack.0[&PACK_WORKSPACE][0], WORKSPACE_BYTES, 0).fill(0);
        let broken = setting("CARD_CUDNN_BROKEN", String::new());
        match (graph.0[&GRAPH_OPERATIONS].len(), broken.as_str()) {
            (1, "attention") | (2, "convolutions") => {}
            (1, _) => attend(operation(0), pack, memory),
            _ => convolve(operation(0), operation(1), pack, memory),
        }
    })
}

/// Tensors are `[batch, heads, tokens, head_dim]`.
fn attend(operation: &Descriptor, pack: &Descriptor, memory: &mut Memory) {
    let [q, k, v, output] = [0, 1, 2, 3].map(|i| pack.array(operation.linked(ATTENTION_Q + i, 0)));
    // SAFETY: what is passed by value lies on the host.
    let scale = unsafe { *(pack.address(operation.linked(ATTENTION_SCALE, 0)) as *const f32) };
    let ([_, kv_heads, keys, head_dim], heads) = (k.dims, q.dims[1]);
    let [q, k, v] = [q, k, v].map(|x| x.read(memory));
    let mut shares = Vec::new();
    output.write(memory, |[item, head, token, channel]| {
        let shared = head / (heads / kv_heads);
        if channel == 0 {
            let term = |key, i| q([item, head, token, i]) * k([item, shared, key, i]);
            shares = (0..keys)
                .map(|key| scale * (0..head_dim).map(|i| term(key, i)).sum::<f32>())
                .collect();
            let most = shares.iter().copied().fold(f32::MIN, f32::max);
            shares.iter_mut().for_each(|score| *score = (*score - most).exp());
        }
        let weighed =
            shares.iter().enumerate().map(|(key, share)| share * v([item, shared, key, channel]));
        weighed.sum::<f32>() / shares.iter().sum::<f32>()
    });
}

fn convolve(forward: &Descriptor, addition: &Descriptor, pack: &Descriptor, memory: &mut Memory) {
    let window = &forward.linked(FORWARD_CONVOLUTION, 0).0;
    let modes = [
        window[&CONVOLUTION_MODE][0],
        addition.linked(POINTWISE_OPERATION, 0).0[&POINTWISE_MODE][0],
    ];
    assert_eq!(modes, [1, 0], "a cross-correlation, then a sum");
    assert_eq!(forward.0[&FORWARD_Y], addition.0[&POINTWISE_X]);
    let [stride, padding] =
        [CONVOLUTION_STRIDES, CONVOLUTION_PADDINGS].map(|name| window[&name][0] as usize);
    let [x, weight] = [FORWARD_X, FORWARD_W].map(|name| pack.array(forward.linked(name, 0)));
    let [bias, output] =
        [POINTWISE_B, POINTWISE_Y].map(|name| pack.array(addition.linked(name, 0)));
    let ([_, channels, height, width], edge) = (x.dims, weight.dims[2]);
    let [x, weight, bias] = [x, weight, bias].map(|x| x.read(memory));
    output.write(memory, |[item, out, row, column]| {
        let tap = |down: usize, right: usize| {
            let y = (row * stride + down).checked_sub(padding).filter(|y| *y < height)?;
            let at = (column * stride + right).checked_sub(padding).filter(|at| *at < width)?;
            Some(
                (0..channels)
                    .map(|i| x([item, i, y, at]) * weight([out, i, down, right]))
                    .sum::<f32>(),
            )
        };
        (0..edge * edge).filter_map(|i| tap(i / edge, i % edge)).sum::<f32>() + bias([0, out, 0, 0])
    });
}

impl Descriptor {
    fn linked(&self, name: u32, at: usize) -> &Self {
        // SAFETY: the caller keeps a descriptor as long as others refer to it.
        unsafe { &*(self.0[&name][at] as *const Self) }
    }

    /// Where this pack has a tensor.
    fn address(&self, tensor: &Self) -> u64 {
        let at = self.0[&PACK_IDS].iter().position(|id| *id == tensor.0[&TENSOR_ID][0]);
        let address = self.0[&PACK_ADDRESSES][at.expect("a pack has every tensor")];
        assert!(address.is_multiple_of(tensor.0[&TENSOR_ALIGNMENT][0]), "misaligned: {address:#x}");
        address
    }

    fn array(&self, tensor: &Self) -> Array<4> {
        assert_eq!(tensor.0[&TENSOR_TYPE], [BF16]);
        let [dims, strides] = [TENSOR_DIMS, TENSOR_STRIDES]
            .map(|name| [0, 1, 2, 3].map(|axis| tensor.0[&name][axis] as usize));
        Array { address: self.address(tensor), kind: Type::Bf16, dims, strides }
    }
}
