//! The weight of a linear layer for the GPU: dense, packed as in its file, in INT8, or on the host.
//!
//! A packed weight is widened to BF16 just before its product, into a buffer that the next layer
//! reuses. The product is then the same as that of a dense weight with the widened values.

use std::ops::Range;

use burn_cuda::{Cuda, CudaDevice};
use burn_tensor::{DType, Tensor};
use cubecl::Runtime;
use cubecl::cuda::CudaRuntime;

use super::int8::Weight;
use super::streamed::Streamed;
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
    /// Rotated, for products in INT8.
    Int8(Weight),
    /// Any of these, in the host's memory.
    Streamed(Streamed),
}

impl Matrix {
    /// Uploads a weight without changing its encoding.
    pub(super) fn upload(weight: &PackedMatrix, device: &CudaDevice) -> Self {
        if let Some(group) = weight.rotation() {
            return Self::Int8(Weight::upload(weight, group, device));
        }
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
        let (mut resident, mut streamed) = (Vec::new(), Vec::new());
        for matrix in matrices {
            match matrix {
                Self::Dense(weight) => {
                    let shape = weight.dims();
                    let bytes = into_contiguous(raw(weight.cast(DType::BF16)));
                    resident.push(Part::of_bf16(shape, bytes));
                }
                Self::Packed(parts) => resident.extend(parts),
                Self::Int8(_) => panic!("rotated matrices are not stacked"),
                Self::Streamed(weight) => streamed.push(weight),
            }
        }
        if streamed.is_empty() {
            return Self::Packed(resident);
        }
        assert!(resident.is_empty(), "either all parts of a layer are streamed, or none");
        Self::Streamed(Streamed::stack(streamed))
    }

    /// As [`PackedMatrix::rotation`].
    pub(super) fn rotation(&self) -> Option<usize> {
        match self {
            Self::Dense(_) | Self::Packed(_) => None,
            Self::Int8(weight) => Some(weight.group),
            Self::Streamed(weight) => weight.rotation(),
        }
    }

    /// The weight for a product with activations of `dtype`. Drop it before the next layer's.
    pub(super) fn operand(&self, dtype: DType) -> Operand {
        match self {
            Self::Dense(weight) => Operand::Float(weight.clone()),
            Self::Packed(parts) => Operand::Float(widen(parts).cast(dtype)),
            Self::Int8(weight) => Operand::Int8(weight.clone()),
            Self::Streamed(weight) => weight.fetch(dtype).operand(dtype),
        }
    }
}

/// A weight as a product takes it.
#[allow(clippy::large_enum_variant, reason = "it lives for one product")]
pub(super) enum Operand {
    /// `[out, in]`
    Float(Tensor<Cuda, 2>),
    Int8(Weight),
}

fn widen(parts: &[Part]) -> Tensor<Cuda, 2> {
    let shape = [parts.iter().map(|part| part.shape[0]).sum(), parts[0].shape[1]];
    let (weight, _) = buffer(&parts[0].bytes.device, shape, DType::BF16, 0);
    let mut first = 0;
    for part in parts {
        part.widen(some_rows(&weight, first..first + part.shape[0]).handle);
        first += part.shape[0];
    }
    tensor(weight)
}

/// Returns an uninitialised weight, and `staging_bytes` of the same buffer behind it.
pub(super) fn buffer(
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

/// Returns some rows of a contiguous matrix.
pub(super) fn some_rows(matrix: &Raw, rows: Range<usize>) -> Raw {
    let [_, columns] = matrix.meta.shape().dims();
    let Raw { client, device, handle, dtype, .. } = matrix.clone();
    let [start, end] = [rows.start, rows.end].map(|row| (row * columns * dtype.size()) as u64);
    let after = handle.size_in_used().checked_sub(end).expect("the rows lie in their matrix");
    let handle = handle.offset_start(start).offset_end(after);
    Raw::new_contiguous(client, device, [rows.len(), columns].into(), handle, dtype)
}
