//! The weight of a linear layer for the GPU: dense, packed as in its file, or streamed from the host.
//!
//! A packed weight is widened to BF16 just before its product, into a buffer that the next layer
//! reuses. A streamed weight is copied into the same buffer. The product is then the same as that of
//! a dense weight with the widened values.

use std::sync::Arc;

use burn::backend::cuda::{Cuda, CudaDevice};
use burn::tensor::{DType, Tensor};
use cubecl::Runtime;
use cubecl::cuda::CudaRuntime;

use super::libraries::copy_to_gpu;
use super::widen::Part;
use super::{Raw, into_contiguous, raw, tensor, upload_bytes};
use crate::plan::{WIDENING_BYTES_STEP, WIDENING_SMALL_BYTES_MAX};
use crate::weights::{Encoding, PackedMatrix};

/// Layers up to this size get a buffer of their own size.
const SMALL_BYTES_MAX: usize = WIDENING_SMALL_BYTES_MAX as usize;
/// Larger layers ask for a multiple of this. The memory pool keeps one buffer for each size, so
/// all layers of Z-Image share a single one.
const SHARED_BYTES: usize = WIDENING_BYTES_STEP as usize;
/// What CubeCL aligns its allocations to.
pub(super) const ALIGNMENT: usize = 512;

/// The weight of a linear layer.
#[derive(Debug, Clone)]
#[allow(clippy::large_enum_variant, reason = "there is one for each layer, and it is never moved")]
pub enum Matrix {
    /// `[out, in]`, in the type of the activations.
    Dense(Tensor<Cuda, 2>),
    /// One or more parts of the same `in`, one after another along `out`.
    Packed(Vec<Part>),
    /// Such parts, in the host's memory.
    Streamed(Vec<Arc<PackedMatrix>>, CudaDevice),
}

impl Matrix {
    /// Uploads a weight without changing its encoding.
    pub(super) fn upload(weight: &PackedMatrix, device: &CudaDevice) -> Self {
        match weight.encoding() {
            Encoding::Bf16 => Self::Dense(
                upload_bytes(weight.bytes(), DType::BF16, device).reshape(weight.shape()),
            ),
            _ => Self::Packed(vec![Part::upload(weight, device)]),
        }
    }

    /// Joins matrices along `out`.
    pub(super) fn stack(mut matrices: Vec<Self>) -> Self {
        if matrices.len() == 1 {
            return matrices.remove(0);
        }
        let (mut resident, mut streamed, mut gpu) = (Vec::new(), Vec::new(), None);
        for matrix in matrices {
            match matrix {
                Self::Dense(weight) => {
                    let shape = weight.dims();
                    let bytes = into_contiguous(raw(weight.cast(DType::BF16)));
                    resident.push(Part::of_bf16(shape, bytes));
                }
                Self::Packed(parts) => resident.extend(parts),
                Self::Streamed(parts, device) => {
                    streamed.extend(parts);
                    gpu = Some(device);
                }
            }
        }
        let Some(device) = gpu else { return Self::Packed(resident) };
        assert!(resident.is_empty(), "either all parts of a layer are streamed, or none");
        Self::Streamed(streamed, device)
    }

    /// The weight as `[out, in]` in `dtype`. Drop it before the next layer is widened.
    pub(super) fn widened(&self, dtype: DType) -> Tensor<Cuda, 2> {
        match self {
            Self::Dense(weight) => weight.clone(),
            Self::Packed(parts) => widen(parts).cast(dtype),
            Self::Streamed(parts, device) => stream(parts, device, dtype).cast(dtype),
        }
    }
}

fn widen(parts: &[Part]) -> Tensor<Cuda, 2> {
    let shape = [parts.iter().map(|part| part.shape[0]).sum(), parts[0].shape[1]];
    let (weight, _) = buffer(&parts[0].bytes.device, shape, DType::BF16, 0);
    let mut first = 0;
    for part in parts {
        part.widen(rows_from(&weight, first).handle);
        first += part.shape[0];
    }
    tensor(weight)
}

/// Copies dense parts straight to their rows. Packed ones are copied behind the weight, one at a
/// time, and widened from there.
fn stream(parts: &[Arc<PackedMatrix>], device: &CudaDevice, dtype: DType) -> Tensor<Cuda, 2> {
    let has = |part: &PackedMatrix, encoding: &Encoding| {
        part.encoding() == encoding && part.scales().is_none()
    };
    let is_f32 = dtype == DType::F32 && parts.iter().all(|part| has(part, &Encoding::F32));
    let (dtype, dense) =
        if is_f32 { (DType::F32, Encoding::F32) } else { (DType::BF16, Encoding::Bf16) };
    let packed = parts.iter().filter(|part| !has(part, &dense));
    let staging_bytes = packed.map(|part| Part::staging_bytes(part)).max().unwrap_or(0);
    let shape = [parts.iter().map(|part| part.shape()[0]).sum(), parts[0].shape()[1]];
    let (weight, staging) = buffer(device, shape, dtype, staging_bytes);
    let mut first = 0;
    for part in parts {
        let rows = rows_from(&weight, first);
        match has(part, &dense) {
            true => copy_to_gpu(part.bytes(), &rows),
            false => Part::stage(part, &staging).widen(rows.handle),
        }
        first += part.shape()[0];
    }
    tensor(weight)
}

/// Returns an uninitialised weight, and `staging_bytes` of the same buffer behind it.
fn buffer(
    device: &CudaDevice,
    shape: [usize; 2],
    dtype: DType,
    staging_bytes: usize,
) -> (Raw, Raw) {
    let client = CudaRuntime::client(device);
    let bytes = shape[0] * shape[1] * dtype.size();
    let staging_start = bytes.next_multiple_of(ALIGNMENT);
    let needed = staging_start + staging_bytes;
    let reserved =
        if bytes > SMALL_BYTES_MAX { needed.next_multiple_of(SHARED_BYTES) } else { needed };
    let whole = client.empty(reserved);
    let weight = whole.clone().offset_end((reserved - bytes) as u64);
    let staging = whole.offset_start(staging_start as u64);
    (
        Raw::new_contiguous(client.clone(), device.clone(), shape.into(), weight, dtype),
        Raw::new_contiguous(client, device.clone(), [staging_bytes].into(), staging, DType::U8),
    )
}

/// Returns the rows of a contiguous matrix from row `first` on.
fn rows_from(matrix: &Raw, first: usize) -> Raw {
    let [rows, columns] = matrix.meta.shape().dims();
    let Raw { client, device, handle, dtype, .. } = matrix.clone();
    let handle = handle.offset_start((first * columns * dtype.size()) as u64);
    Raw::new_contiguous(client, device, [rows - first, columns].into(), handle, dtype)
}
