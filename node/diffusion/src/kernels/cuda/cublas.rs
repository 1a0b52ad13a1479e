//! Matrix products by cuBLAS: BF16 factors with sums in F32, or INT8 factors with sums in INT32.
//!
//! One version gives the same bits at each run on one kind of card, as long as it is used in one stream.
//!
//! Source: NVIDIA, *cuBLAS*, "cublasGemmEx" and "Results reproducibility".

use std::ffi::{c_int, c_void};

use burn_cuda::Cuda;
use burn_tensor::{DType, Tensor};
use cudarc::cublas::result::{self, CublasError};
use cudarc::cublas::sys::cublasComputeType_t::{CUBLAS_COMPUTE_32F, CUBLAS_COMPUTE_32I};
use cudarc::cublas::sys::cublasGemmAlgo_t::CUBLAS_GEMM_DFALT;
use cudarc::cublas::sys::cublasMath_t::CUBLAS_MATH_DISALLOW_REDUCED_PRECISION_REDUCTION;
use cudarc::cublas::sys::cublasOperation_t::{self, CUBLAS_OP_N, CUBLAS_OP_T};
use cudarc::cublas::sys::cudaDataType_t::{CUDA_R_8I, CUDA_R_16BF, CUDA_R_32F, CUDA_R_32I};
use cudarc::cublas::sys::{self, cublasHandle_t};

use super::libraries::{address, in_turn};
use super::{Raw, empty, raw, tensor};

pub(super) struct Cublas {
    handle: cublasHandle_t,
    pub(super) version: usize,
}

// SAFETY: once it is made, the handle is used on CubeCL's thread alone.
unsafe impl Send for Cublas {}
// SAFETY: as above.
unsafe impl Sync for Cublas {}

impl Cublas {
    /// For the life of the process.
    pub(super) fn open(stream: *mut c_void) -> Result<Self, String> {
        // SAFETY: loading the library runs nothing but its own initialisers.
        if !unsafe { sys::is_culib_present() } {
            return Err("there is no libcublas.so; `atelierd plan` shows how to install it".into());
        }
        let refused = |error: CublasError| format!("it answers {:?}", error.0);
        let (handle, mut version) = (result::create_handle().map_err(refused)?, 0);
        // SAFETY: the handle was just made, and the stream is CubeCL's, which is never destroyed.
        unsafe {
            result::set_stream(handle, stream.cast()).map_err(refused)?;
            // Else a sum that is split over several blocks is joined in BF16.
            sys::cublasSetMathMode(handle, CUBLAS_MATH_DISALLOW_REDUCED_PRECISION_REDUCTION)
                .result()
                .map_err(refused)?;
            sys::cublasGetVersion_v2(handle, &raw mut version).result().map_err(refused)?;
        }
        Ok(Self { handle, version: version as usize })
    }

    /// As [`super::product`]; none for a batch, for F32, and for a factor whose rows and columns both have gaps.
    ///
    /// # Panics
    /// When the card fails.
    pub(super) fn product<const D: usize>(
        &self,
        left: &Tensor<Cuda, D>,
        right: &Tensor<Cuda, D>,
        dtype: DType,
    ) -> Option<Tensor<Cuda, D>> {
        let factors = self.factors(left, right)?;
        let mut dims = left.dims();
        dims[D - 1] = right.dims()[D - 1];
        let output = empty(left, dims, dtype);
        factors.multiply(&output, [0, dims[D - 1]], 0.0);
        Some(tensor(output))
    }

    /// `sums = x · weightᵀ`, of contiguous matrices. With the weight transposed and the activations
    /// not, this is the one layout in which cuBLAS has INT8 kernels for the tensor cores.
    ///
    /// # Shapes
    /// - x: `[tokens, in]`, i8; weight: `[out, in]`, i8; sums: `[tokens, out]`, i32
    pub(super) fn multiply_int8(
        &self,
        x: &Raw,
        weight: &Raw,
        sums: &Raw,
    ) -> Result<(), CublasError> {
        let ([tokens, d_in], [d_out, columns]) =
            (x.meta.shape().dims(), weight.meta.shape().dims());
        assert_eq!((columns, sums.meta.shape().dims()), (d_in, [tokens, d_out]));
        let [tokens, d_in, d_out] =
            [tokens, d_in, d_out].map(|count| c_int::try_from(count).expect("fewer than 2³¹"));
        let cublas = self;
        in_turn(&sums.client, move || {
            let (alpha, beta) = (1_i32, 0_i32);
            let [at_x, at_weight, at_sums] = [x, weight, sums].map(|x| address(x, &x.handle));
            // SAFETY: the sizes are those of the tensors, which stay until it has run.
            unsafe {
                result::gemm_ex(
                    cublas.handle,
                    CUBLAS_OP_T,
                    CUBLAS_OP_N,
                    d_out,
                    tokens,
                    d_in,
                    (&raw const alpha).cast(),
                    at_weight,
                    CUDA_R_8I,
                    d_in,
                    at_x,
                    CUDA_R_8I,
                    d_in,
                    (&raw const beta).cast(),
                    at_sums,
                    CUDA_R_32I,
                    d_out,
                    CUBLAS_COMPUTE_32I,
                    CUBLAS_GEMM_DFALT,
                )
            }
        })
    }

    /// Prepares `left · right`; none where [`Self::product`] gives none.
    pub(super) fn factors<const D: usize>(
        &self,
        left: &Tensor<Cuda, D>,
        right: &Tensor<Cuda, D>,
    ) -> Option<Factors<'_>> {
        let (a, b) = (Factor::of(left)?, Factor::of(right)?);
        assert_eq!(a.columns, b.rows, "factors that do not fit");
        Some(Factors { cublas: self, a, b })
    }
}

/// Two matrices that cuBLAS can multiply.
pub(super) struct Factors<'a> {
    cublas: &'a Cublas,
    a: Factor,
    b: Factor,
}

impl Factors<'_> {
    /// Adds the product in place to the columns of a contiguous matrix from `first` on.
    pub(super) fn add_to(&self, output: &Raw, first: usize) {
        let [rows, columns] = output.meta.shape().dims();
        assert_eq!(rows, self.a.rows as usize);
        assert!(first + self.b.columns as usize <= columns);
        self.multiply(output, [first, columns], 1.0);
    }

    /// `output = a · b + beta · output`, from column `first` on, in rows that are `pitch` values apart.
    fn multiply(&self, output: &Raw, [first, pitch]: [usize; 2], beta: f32) {
        let Self { cublas, a, b } = self;
        let kind = if output.dtype == DType::F32 { CUDA_R_32F } else { CUDA_R_16BF };
        let pitch = c_int::try_from(pitch).expect("a row has fewer than 2³¹ values");
        // cuBLAS counts by columns, so to it each matrix is the transposed one: outputᵀ = rightᵀ · leftᵀ.
        let answer = in_turn(&output.client, || {
            let alpha = 1.0_f32;
            let [at_a, at_b, at_output] = [&a.held, &b.held, output].map(|x| address(x, &x.handle));
            // SAFETY: sizes and strides are those of the tensors, which stay until it has run.
            unsafe {
                result::gemm_ex(
                    cublas.handle,
                    b.operation,
                    a.operation,
                    b.columns,
                    a.rows,
                    a.columns,
                    (&raw const alpha).cast(),
                    at_b,
                    CUDA_R_16BF,
                    b.pitch,
                    at_a,
                    CUDA_R_16BF,
                    a.pitch,
                    (&raw const beta).cast(),
                    at_output.wrapping_byte_add(first * output.dtype.size()),
                    kind,
                    pitch,
                    CUBLAS_COMPUTE_32F,
                    CUBLAS_GEMM_DFALT,
                )
            }
        });
        answer.expect("cuBLAS multiplies any two matrices of BF16");
    }
}

/// A matrix, and how cuBLAS gets at its transposed one.
struct Factor {
    held: Raw,
    rows: c_int,
    columns: c_int,
    operation: cublasOperation_t,
    /// The leading dimension.
    pitch: c_int,
}

impl Factor {
    fn of<const D: usize>(x: &Tensor<Cuda, D>) -> Option<Self> {
        let (dims, held) = (x.dims(), raw(x.clone()));
        if held.dtype != DType::BF16 || dims[..D - 2].iter().any(|dim| *dim != 1) {
            return None;
        }
        let ([rows, columns], strides) = ([dims[D - 2], dims[D - 1]], held.meta.strides());
        let (operation, pitch) = match [strides[D - 2], strides[D - 1]] {
            [down, 1] if down >= columns => (CUBLAS_OP_N, down),
            [1, right] if right >= rows => (CUBLAS_OP_T, right),
            _ => return None,
        };
        let [rows, columns, pitch] =
            [rows, columns, pitch].map(|count| c_int::try_from(count).ok());
        Some(Self { held, rows: rows?, columns: columns?, operation, pitch: pitch? })
    }
}
