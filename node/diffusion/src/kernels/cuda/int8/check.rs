//! The check that a GPU must pass before it computes in INT8.
//!
//! Integer sums are exact, so the GPU must give the bits of the host: cuBLAS at the shapes of a
//! 1024×1024 job, and the row kernels at the published model's widths.

use burn_cuda::{Cuda, CudaDevice};
use burn_tensor::{DType, Tensor, TensorData};
use half::bf16;

use super::super::checks::{HEAD_DIM, PERIOD, PRODUCTS, TOKENS, repeated, sampled};
use super::super::cublas::Cublas;
use super::super::matrix::{Matrix, buffer, some_rows};
use super::super::{Pairs, Raw, Rope, libraries, raw, rows, sent, view};
use super::{Int8, TOKENS_STEP, Weight};
use crate::kernels::fused::{Fused, RowNorm};
use crate::noise::{Purpose, normal};
use crate::plan::gigabytes;
use crate::tap::values;
use crate::weights::int8::{GROUP_MAX, dot, quantize_row, rescaled};

/// The GPU memory that the check takes: the widest weight, the buffer of sums, and rounding.
const MEMORY_BYTES: u64 = 400_000_000;
/// The tokens that the row kernels are checked with.
const FEW_TOKENS: usize = 2 * TOKENS_STEP;
/// The relative distance of a fused result from that of separate kernels. The compiler may join a
/// product and a sum in one of them only, which then rounds some bytes the other way.
const FUSED_ERROR_MAX: f32 = 0.03;

/// Returns why this GPU cannot compute in INT8, if it cannot.
pub(crate) fn run(device: &CudaDevice, free_bytes: u64) -> Result<(), String> {
    let cublas = libraries::cublas().ok_or("it needs cuBLAS, which is not in use")?;
    // A kernel that cannot start ends the process, so the log must have the remedy by then.
    tracing::info!("checking INT8; if the engine ends now, use --precision auto");
    if free_bytes < MEMORY_BYTES {
        let [needed, free] = [MEMORY_BYTES, free_bytes].map(gigabytes);
        return Err(format!("its check needs {needed} and the GPU has {free} free"));
    }
    let bytes = Bytes::new(device);
    PRODUCTS.into_iter().try_for_each(|widths| bytes.check_sums(cublas, widths))?;
    PRODUCTS.into_iter().try_for_each(|widths| bytes.check_product(widths))?;
    bytes.check_fused()
}

/// Bytes of every value on the GPU, which the host knows too.
struct Bytes {
    period: Vec<u8>,
    buffer: Raw,
}

impl Bytes {
    fn new(device: &CudaDevice) -> Self {
        let mut period = vec![0; PERIOD];
        blake3::Hasher::new().finalize_xof().fill(&mut period);
        let length = PRODUCTS.iter().map(|[d_in, d_out]| d_in * d_out).max().unwrap_or(0);
        Self { buffer: repeated(&period, length, device), period }
    }

    fn row(&self, row: usize, d_in: usize) -> Vec<u8> {
        (row * d_in..(row + 1) * d_in).map(|at| self.period[at % PERIOD]).collect()
    }

    fn scale(row: usize) -> f32 {
        (1 + row % 7) as f32 / 16_000.0
    }

    fn weight(&self, [d_in, d_out]: [usize; 2]) -> Weight {
        let scales = TensorData::new((0..d_out).map(Self::scale).collect(), [d_out]);
        Weight::new(&self.buffer, raw(sent(scales, &self.buffer.device)), [d_out, d_in], GROUP_MAX)
    }

    /// Returns normal values that BF16 has exactly, and those on the GPU.
    fn random<const D: usize>(&self, seed: u64, dims: [usize; D]) -> (Vec<f32>, Tensor<Cuda, D>) {
        let values = normal(seed, 0, Purpose::Latents, dims.iter().product());
        let values: Vec<_> = values.into_iter().map(bf16::from_f32).collect();
        let on_gpu = sent(TensorData::new(values.clone(), [values.len()]), &self.buffer.device);
        (values.into_iter().map(bf16::to_f32).collect(), view(&raw(on_gpu), 0, dims))
    }

    fn check_sums(&self, cublas: &Cublas, [d_in, d_out]: [usize; 2]) -> Result<(), String> {
        let weight = self.weight([d_in, d_out]);
        weight.chunks(TOKENS).try_for_each(|rows| {
            let x = some_rows(&self.weight([d_in, TOKENS]).values, rows.clone());
            let (sums, _) = buffer(&self.buffer.device, [rows.len(), d_out], DType::I32, 0);
            let multiplied = cublas.multiply_int8(&x, &weight.values, &sums);
            multiplied.map_err(|error| format!("cuBLAS answers {:?}", error.0))?;
            sampled([rows.len(), d_out]).try_for_each(|[row, column]| {
                let read = sums.client.read_one(some_rows(&sums, row..row + 1).handle);
                let read = read.map_err(|error| error.to_string())?;
                let got = i32::from_le_bytes(read.as_chunks().0[column]);
                let expected = dot(&self.row(rows.start + row, d_in), &self.row(column, d_in));
                (got == expected)
                    .then_some(())
                    .ok_or(format!("cuBLAS sums to {got}, expected {expected}"))
            })
        })
    }

    fn check_product(&self, widths @ [d_in, d_out]: [usize; 2]) -> Result<(), String> {
        let (x, on_gpu) = self.random(1, [FEW_TOKENS, d_in]);
        let (output, mut bytes) =
            (values(in_short_chunks(&self.weight(widths)).project(on_gpu)), vec![0; d_in]);
        sampled([FEW_TOKENS, d_out]).try_for_each(|[row, column]| {
            let scale = quantize_row(&mut x[row * d_in..][..d_in].to_vec(), GROUP_MAX, &mut bytes);
            let exact = rescaled(dot(&bytes, &self.row(column, d_in)), scale, Self::scale(column));
            let (got, expected) = (output[row * d_out + column], bf16::from_f32(exact).to_f32());
            (got == expected)
                .then_some(())
                .ok_or(format!("a product is {got}, expected {expected}"))
        })
    }

    /// Compares the fused operations, in two chunks, with the separate kernels in one.
    fn check_fused(&self) -> Result<(), String> {
        let [qkv, _, up, down] = PRODUCTS.map(|widths| self.weight(widths));
        let matrices = [&qkv, &up, &down].map(|weight| Matrix::Int8(in_short_chunks(weight)));
        let (dim, heads) = (PRODUCTS[0][0], PRODUCTS[0][0] / HEAD_DIM);
        let [x, factor] =
            [(1, TOKENS_STEP), (2, 1)].map(|(seed, rows)| self.random(seed, [2, rows, dim]).1);
        let [weight, of_head] = [dim, HEAD_DIM].map(|length| self.random(3, [length]).1);
        let norm = || RowNorm { weight: weight.clone(), eps: 1e-5, factor: Some(factor.clone()) };
        let apply =
            |x, residual| rows::rms_norm(x, weight.clone(), 1e-5, Some(factor.clone()), residual);
        let normal = apply(x.clone(), None).reshape([FEW_TOKENS, dim]);

        let angles = self.random(4, [2, TOKENS_STEP, HEAD_DIM / 2]).1.cast(DType::F32);
        let rope = Rope { cos: angles.clone(), sin: angles };
        let head_norms =
            [(); 2].map(|()| RowNorm { weight: of_head.clone(), eps: 1e-5, factor: None });
        let fused = Int8.heads(x.clone(), norm(), &matrices[0], head_norms, &rope);
        let all = view(&raw(qkv.project(normal.clone())), 0, [2, TOKENS_STEP, 3 * heads, HEAD_DIM]);
        let [q, k, v] = [0, 1, 2].map(|part| all.clone().narrow(2, part * heads, heads));
        let [q, k] = [q, k]
            .map(|x| rows::rms_norm_rotated(x, of_head.clone(), 1e-5, &rope, Pairs::Adjacent));
        fused.into_iter().zip([q, k, v]).try_for_each(|(a, b)| agree(values(a), values(b)))?;

        let fused = Int8.feed_forward(x.clone(), norm(), [&matrices[1], &matrices[2]], norm());
        let y = down.project(rows::silu(up.project(normal), true));
        agree(values(fused), values(apply(y.reshape(x.dims()), Some(x))))
    }
}

/// Makes [`FEW_TOKENS`] two chunks, as a job's tokens are.
fn in_short_chunks(weight: &Weight) -> Weight {
    Weight { steps_max: 1, ..weight.clone() }
}

/// Compares the first, the middle and the last token.
fn agree(fused: Vec<f32>, separate: Vec<f32>) -> Result<(), String> {
    let width = fused.len() / FEW_TOKENS;
    let places = [0, FEW_TOKENS / 2, FEW_TOKENS - 1].map(|row| row * width..(row + 1) * width);
    let squares = |of: &dyn Fn(usize) -> f32| {
        places.iter().cloned().flatten().map(|at| of(at).powi(2)).sum::<f32>()
    };
    let error = (squares(&|at| fused[at] - separate[at]) / squares(&|at| separate[at])).sqrt();
    match error <= FUSED_ERROR_MAX {
        true => Ok(()),
        false => Err(format!("a fused kernel differs from the separate ones by {error}")),
    }
}
