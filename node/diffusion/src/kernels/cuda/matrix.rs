//! The weight of a linear layer on the GPU: dense, or packed as in its file.
//!
//! A packed weight is widened to BF16 just before its product, into a buffer that the next layer
//! reuses. The product is then the same as that of a dense weight with the widened values.

use burn_cuda::{Cuda, CudaDevice};
use burn_tensor::{DType, Tensor};

use super::widen::Part;
use super::{Raw, into_contiguous, raw, tensor, upload_bytes};
use crate::plan::WIDENING_BYTES_STEP;
use crate::weights::{Encoding, PackedMatrix};

/// Layers up to this size in BF16 get a buffer of their own size.
const SMALL_BYTES_MAX: usize = 16 << 20;
/// Larger layers ask for a multiple of this. The memory pool keeps one buffer for each size, so
/// all layers of Z-Image share a single one.
const SHARED_BYTES: usize = WIDENING_BYTES_STEP as usize;

/// The weight of a linear layer.
#[derive(Debug, Clone)]
#[allow(clippy::large_enum_variant, reason = "there is one for each layer, and it is never moved")]
pub enum Matrix {
    /// `[out, in]`, in the type of the activations.
    Dense(Tensor<Cuda, 2>),
    /// One or more parts of the same `in`, one after another along `out`.
    Packed(Vec<Part>),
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
        Self::Packed(matrices.into_iter().flat_map(Self::into_parts).collect())
    }

    /// The weight as `[out, in]` in `dtype`. Drop it before the next layer is widened.
    pub(super) fn widened(&self, dtype: DType) -> Tensor<Cuda, 2> {
        let parts = match self {
            Self::Dense(weight) => return weight.clone(),
            Self::Packed(parts) => parts,
        };
        let Raw { client, device, .. } = parts[0].bytes.clone();
        let shape = [parts.iter().map(|part| part.shape[0]).sum(), parts[0].shape[1]];
        let row_bytes = shape[1] * DType::BF16.size();
        let bytes = shape[0] * row_bytes;
        let reserved =
            if bytes > SMALL_BYTES_MAX { bytes.next_multiple_of(SHARED_BYTES) } else { bytes };
        let buffer = client.empty(reserved).offset_end((reserved - bytes) as u64);
        let mut first = 0;
        for part in parts {
            part.widen(buffer.clone().offset_start((first * row_bytes) as u64));
            first += part.shape[0];
        }
        tensor(Raw::new_contiguous(client, device, shape.into(), buffer, DType::BF16)).cast(dtype)
    }

    fn into_parts(self) -> Vec<Part> {
        match self {
            Self::Dense(weight) => {
                vec![Part::of_bf16(weight.dims(), into_contiguous(raw(weight.cast(DType::BF16))))]
            }
            Self::Packed(parts) => parts,
        }
    }
}
