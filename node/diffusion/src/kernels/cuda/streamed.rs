//! A weight that the host keeps, and the GPU too while it has the memory.
//!
//! The host's copy is pinned, so the GPU fetches it in stream order and the host never waits. A weight
//! that is not resident goes into the [shared buffer](super::matrix::buffer) before each product.
//! Either way the product has the bytes of an uploaded weight's.

use std::path::Path;
use std::slice;
use std::sync::{Arc, Mutex, Once, PoisonError};

use burn_cubecl::ops::numeric::empty_device_contiguous_dtype;
use burn_cuda::CudaDevice;
use burn_tensor::DType;
use cubecl::Runtime;
use cubecl::client::ComputeClient;
use cubecl::cuda::CudaRuntime;
use cudarc::driver::result as driver;
use pulp::bytemuck::cast_slice;

use super::int8::Weight;
use super::libraries::{address, copy_to_gpu, in_turn, stream};
use super::matrix::{ALIGNMENT, Matrix, buffer, some_rows};
use super::widen::Part;
use super::{Raw, tensor};
use crate::weights::{Encoding, PackedMatrix};

/// The GPU's device file in WSL2, and in its containers. Windows may let it pin as little as 0.5 GB,
/// and CubeCL's own transfers need that memory.
const WSL2_DEVICE: &str = "/dev/dxg";

/// The weight of a linear layer, in the host's memory.
#[derive(Debug, Clone)]
pub struct Streamed {
    /// Of the same `in`, one after another along `out`.
    parts: Vec<Arc<HostPart>>,
    device: CudaDevice,
    residence: Arc<Mutex<Residence>>,
}

#[derive(Debug, Default)]
struct Residence {
    /// Whether the next product leaves the weight on the GPU.
    is_allowed: bool,
    held: Option<Matrix>,
}

impl Streamed {
    pub(super) fn new(weight: &PackedMatrix, device: &CudaDevice) -> Self {
        let parts = vec![Arc::new(HostPart::new(weight, device))];
        Self { parts, device: device.clone(), residence: Arc::default() }
    }

    /// Joins weights along `out`.
    pub(super) fn stack(all: Vec<Self>) -> Self {
        let device = all[0].device.clone();
        let parts: Vec<_> = all.into_iter().flat_map(|one| one.parts).collect();
        assert!(
            parts.iter().all(|part| part.rotation.is_none()),
            "rotated matrices are not stacked"
        );
        Self { parts, device, residence: Arc::default() }
    }

    /// As [`PackedMatrix::rotation`].
    pub(super) fn rotation(&self) -> Option<usize> {
        self.parts[0].rotation
    }

    /// As [`super::Kernels::keep_resident`].
    pub(super) fn keep_resident(&self, spare_bytes: &mut u64) {
        let bytes = self.parts.iter().map(|part| part.bytes.len() as u64).sum();
        let left = spare_bytes.checked_sub(bytes);
        *spare_bytes = left.unwrap_or(*spare_bytes);
        let mut residence = self.residence.lock().unwrap_or_else(PoisonError::into_inner);
        residence.is_allowed = left.is_some();
        residence.held.take_if(|_| left.is_none());
    }

    /// Returns the weight on the GPU, for activations of `dtype`. Drop it before the next layer's.
    pub(super) fn fetch(&self, dtype: DType) -> Matrix {
        let mut residence = self.residence.lock().unwrap_or_else(PoisonError::into_inner);
        match residence.is_allowed {
            true => residence.held.get_or_insert_with(|| self.copy(dtype, true)).clone(),
            false => self.copy(dtype, false),
        }
    }

    /// Copies the weight into memory of its own if it stays, else into the shared buffer.
    fn copy(&self, dtype: DType, stays: bool) -> Matrix {
        let Self { parts, device, .. } = self;
        let allocate = |shape: [usize; 2], dtype| match stays {
            true => {
                let client = CudaRuntime::client(device);
                empty_device_contiguous_dtype(client, device.clone(), shape.into(), dtype)
            }
            false => buffer(device, shape, dtype, 0).0,
        };
        let staged = |part: &HostPart| part.stage(&allocate([1, part.bytes.len()], DType::U8));
        let shape = [parts.iter().map(|part| part.shape[0]).sum(), parts[0].shape[1]];
        let are_all = |encoding| parts.iter().all(|part| part.is_dense(&encoding));
        if let Some(group) = parts[0].rotation {
            let Part { bytes, scales, .. } = staged(&parts[0]);
            let (scales, _) = scales.expect("a rotated matrix has scales");
            return Matrix::Int8(Weight::new(&bytes, scales, shape, group));
        }
        let is_f32 = dtype == DType::F32 && are_all(Encoding::F32);
        let (weight, staging) = if is_f32 || are_all(Encoding::Bf16) {
            (allocate(shape, if is_f32 { DType::F32 } else { DType::BF16 }), None)
        } else if stays {
            return Matrix::Packed(parts.iter().map(|part| staged(part)).collect());
        } else {
            // Each part is copied behind the weight, and widened from there.
            let longest = parts.iter().map(|part| part.bytes.len()).max().unwrap_or(0);
            let (weight, staging) = buffer(device, shape, DType::BF16, longest);
            (weight, Some(staging))
        };
        let mut first = 0;
        for part in parts {
            let rows = some_rows(&weight, first..first + part.shape[0]);
            match &staging {
                Some(staging) => part.stage(staging).widen(rows.handle),
                None => part.bytes.copy_to(&rows),
            }
            first += part.shape[0];
        }
        Matrix::Dense(tensor::<2>(weight).cast(dtype))
    }
}

/// A [`PackedMatrix`] as one run of bytes: its values, and then its scales.
#[derive(Debug)]
struct HostPart {
    encoding: Encoding,
    shape: [usize; 2],
    rotation: Option<usize>,
    /// Where the scales begin, and the rows and columns of a tile.
    scales: Option<(usize, [usize; 2])>,
    bytes: HostBytes,
}

impl HostPart {
    fn new(weight: &PackedMatrix, device: &CudaDevice) -> Self {
        let (values, start) = (weight.bytes(), weight.bytes().len().next_multiple_of(ALIGNMENT));
        let padding = &[0; ALIGNMENT][..start - values.len()];
        let pieces = match weight.scales() {
            Some(scales) => vec![values, padding, cast_slice(&scales.values)],
            None => vec![values],
        };
        Self {
            encoding: weight.encoding().clone(),
            shape: weight.shape(),
            rotation: weight.rotation(),
            scales: weight.scales().map(|scales| (start, scales.tile)),
            bytes: HostBytes::new(&pieces, device),
        }
    }

    fn is_dense(&self, encoding: &Encoding) -> bool {
        self.encoding == *encoding && self.scales.is_none()
    }

    /// Copies it to the start of an existing buffer.
    fn stage(&self, buffer: &Raw) -> Part {
        self.bytes.copy_to(buffer);
        let scales = self.scales.map(|(start, tile)| {
            let Raw { client, device, handle, .. } = buffer.clone();
            let count = (self.bytes.len() - start) / size_of::<f32>();
            let handle = handle.offset_start(start as u64);
            (Raw::new_contiguous(client, device, [count].into(), handle, DType::F32), tile)
        });
        Part { encoding: self.encoding.clone(), shape: self.shape, bytes: buffer.clone(), scales }
    }
}

/// Host memory that never changes.
enum HostBytes {
    Pinned {
        address: usize,
        length: usize,
        client: ComputeClient<CudaRuntime>,
    },
    /// In WSL2, and where the system pins no more.
    Pageable(Vec<u8>),
}

impl HostBytes {
    /// Joins some pieces.
    fn new(pieces: &[&[u8]], device: &CudaDevice) -> Self {
        if Path::new(WSL2_DEVICE).exists() {
            return Self::Pageable(pieces.concat());
        }

        let (client, length) =
            (CudaRuntime::client(device), pieces.iter().map(|it| it.len()).sum());
        // SAFETY: the call only allocates, on the thread that has the context.
        let pinned =
            in_turn(&client, || unsafe { driver::malloc_host(length, 0) }.map(|at| at as usize));
        let Ok(address) = pinned else {
            static WARNING: Once = Once::new();
            WARNING.call_once(|| {
                tracing::warn!("cannot pin host memory; streamed weights are copied more slowly");
            });
            return Self::Pageable(pieces.concat());
        };
        let mut next = address as *mut u8;
        for piece in pieces {
            // SAFETY: the allocation is new, and as long as all pieces together.
            unsafe {
                next.copy_from_nonoverlapping(piece.as_ptr(), piece.len());
                next = next.add(piece.len());
            }
        }
        Self::Pinned { address, length, client }
    }

    fn len(&self) -> usize {
        match self {
            Self::Pinned { length, .. } => *length,
            Self::Pageable(bytes) => bytes.len(),
        }
    }

    /// Copies the bytes to the start of a tensor's memory, after the kernels that were launched before.
    fn copy_to(&self, target: &Raw) {
        let (from, length) = match self {
            Self::Pinned { address, length, .. } => (*address, *length),
            Self::Pageable(bytes) => return copy_to_gpu(bytes, target),
        };
        assert!(target.handle.size_in_used() >= length as u64);
        let started = in_turn(&target.client, || {
            let to = address(target, &target.handle) as u64;
            // SAFETY: the target is long enough, and `drop` waits for the copy before it frees the source.
            unsafe {
                let bytes = slice::from_raw_parts(from as *const u8, length);
                driver::memcpy_htod_async(to, bytes, stream().cast())
            }
        });
        started.expect("the GPU accepts a copy into allocated memory");
    }
}

impl Drop for HostBytes {
    fn drop(&mut self) {
        if let Self::Pinned { address, client, .. } = self {
            let address = *address;
            // SAFETY: this value owns the allocation, and no copy reads it once the stream is idle.
            let freed = in_turn(client, || unsafe {
                driver::stream::synchronize(stream().cast())?;
                driver::free_host(address as *mut _)
            });
            if let Err(error) = freed {
                tracing::warn!(?error, "cannot free pinned host memory");
            }
        }
    }
}

impl std::fmt::Debug for HostBytes {
    fn fmt(&self, f: &mut std::fmt::Formatter) -> std::fmt::Result {
        write!(f, "HostBytes({})", self.len())
    }
}
