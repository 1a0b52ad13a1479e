//! The checks that NVIDIA's libraries must pass at startup.
//!
//! A library chooses its kernel by the shapes, so these are the shapes of a 1024×1024 job of the
//! published model, and three of 512×512 that get other kernels; `node/scripts/card plans` verifies
//! that with the real cuDNN. All operands are views of one buffer of known values, and some results
//! in three rows are computed again on the host.

use burn_cuda::{Cuda, CudaDevice};
use burn_tensor::ops::ConvOptions;
use burn_tensor::{DType, Tensor};
use half::bf16;

use super::attention::by_items;
use super::cublas::Cublas;
use super::cudnn::Cudnn;
use super::libraries::copy_to_gpu;
use super::{CHANNELS_SECOND, ConvKind, Mask, Raw, raw, view};
use crate::noise::{Purpose, normal};
use crate::plan::gigabytes;
use crate::plan::vae::Route;
use crate::tap::values;
use crate::weights::Precision;

/// How far a library's value may be from the host's, of that one and a typical one: four roundings to BF16.
const TOLERANCE: f32 = 4.0 / 256.0;
/// Results that are compared in each of the three rows.
const COLUMNS: usize = 8;

/// Tokens of the image with a short prompt.
pub(super) const TOKENS: usize = 4128;
const HEADS: usize = 30;
pub(super) const HEAD_DIM: usize = 128;
/// Inputs and outputs of a block's linear layers.
pub(super) const PRODUCTS: [[usize; 2]; 4] =
    [[3840, 11_520], [3840, 3840], [3840, 20_480], [10_240, 3840]];
/// Queries and keys: of a small image, of the image alone, with its prompt, and beside a longer negative prompt.
const ATTENTIONS: [[usize; 2]; 4] =
    [[1024, 1024], [4096, 4096], [TOKENS, TOKENS], [TOKENS + 32, TOKENS]];
/// The autoencoder's layers: channels in and out, in whole vectors, and the edge of the larger of their two images.
const CONVOLUTIONS: [(ConvKind, [usize; 3]); 24] = [
    (ConvKind::Same, [512, 32, 64]),
    (ConvKind::Same, [512, 512, 64]),
    (ConvKind::Same, [16, 512, 128]),
    (ConvKind::Same, [512, 32, 128]),
    (ConvKind::Same, [512, 512, 128]),
    (ConvKind::Same, [256, 512, 256]),
    (ConvKind::Same, [512, 512, 256]),
    (ConvKind::Same, [128, 256, 512]),
    (ConvKind::Same, [256, 256, 512]),
    (ConvKind::Same, [512, 256, 512]),
    (ConvKind::Same, [128, 128, 1024]),
    (ConvKind::Same, [256, 128, 1024]),
    (ConvKind::Same, [128, 8, 1024]),
    (ConvKind::Same, [8, 128, 1024]),
    (ConvKind::Point, [256, 512, 256]),
    (ConvKind::Point, [128, 256, 512]),
    (ConvKind::Point, [512, 256, 512]),
    (ConvKind::Point, [256, 128, 1024]),
    (ConvKind::Up, [512, 512, 256]),
    (ConvKind::Up, [512, 512, 512]),
    (ConvKind::Up, [256, 256, 1024]),
    (ConvKind::Down, [512, 512, 256]),
    (ConvKind::Down, [256, 256, 512]),
    (ConvKind::Down, [128, 128, 1024]),
];

/// Values after which the operands repeat. It is prime, so that no two rows are alike.
pub(super) const PERIOD: usize = 65_521;
/// Where the second and the third operand begin; the first begins at 0.
const SECOND: usize = 1024;
const THIRD: usize = 2048;

/// Returns the rows of a strip in an image with this edge.
fn strip_rows(edge: usize) -> usize {
    Route::usual(Precision::Bf16, false).striping.rows(edge).min(edge)
}

/// Returns the values of the largest operand: the widest weight, or the largest strip.
fn length() -> usize {
    SECOND + (3840 * 20_480).max((strip_rows(1024) + 4) * 1024 * 256)
}

/// Returns the GPU memory that the checks take: the operands, a result of about their size, and rounding.
fn memory_bytes() -> u64 {
    (2 * length() * size_of::<bf16>()) as u64 + 65_000_000
}

/// Normal values on the GPU, which the host knows too.
pub(super) struct Operands {
    period: Vec<f32>,
    buffer: Raw,
}

impl Operands {
    pub(super) fn new(device: &CudaDevice, free_bytes: u64) -> Result<Self, String> {
        if free_bytes < memory_bytes() {
            let [needed, free] = [memory_bytes(), free_bytes].map(gigabytes);
            return Err(format!(
                "its check needs {needed} and the GPU has {free} free; stop other programs that use it"
            ));
        }
        let period = normal(1, 0, Purpose::Latents, PERIOD).into_iter().map(bf16::from_f32);
        let bytes: Vec<_> = period.clone().flat_map(bf16::to_le_bytes).collect();
        let buffer = repeated(&bytes, 2 * length(), device);
        Ok(Self { period: period.map(bf16::to_f32).collect(), buffer })
    }

    pub(super) fn check_products(&self, cublas: &Cublas) -> Result<(), String> {
        PRODUCTS.into_iter().try_for_each(|[d_in, d_out]| {
            let x = view(&self.buffer, 0, [TOKENS, d_in]);
            let weight = view(&self.buffer, SECOND, [d_out, d_in]).transpose();
            let output = cublas.product(&x, &weight, DType::BF16).map(raw);
            let expected = |row, column| self.dot(row * d_in, SECOND + column * d_in, d_in);
            agree(&format!("a product of {d_in} inputs"), output, [TOKENS, d_out], expected)
        })
    }

    pub(super) fn check_attention(&self, cudnn: &Cudnn) -> Result<(), String> {
        const WIDTH: usize = HEADS * HEAD_DIM;
        ATTENTIONS.into_iter().try_for_each(|[tokens, keys]| {
            let heads = |first, heads| view(&self.buffer, first, [1, tokens, heads, HEAD_DIM]);
            // Values stay columns of the fused product; queries and keys come from their norms.
            let v = heads(THIRD, 3 * HEADS).narrow(2, 0, HEADS);
            let (qkv, mut has_run) = ([heads(0, HEADS), heads(SECOND, HEADS), v], false);
            let output =
                by_items(qkv, &Mask::Lengths(vec![keys]), |item| has_run = cudnn.attend(item));
            let expected = |token: usize, column: usize| {
                let head = column / HEAD_DIM * HEAD_DIM;
                let (mut sum, mut total) = (0.0, 0.0);
                for key in 0..keys {
                    let score =
                        self.dot(token * WIDTH + head, SECOND + key * WIDTH + head, HEAD_DIM);
                    let share = (score / (HEAD_DIM as f32).sqrt()).exp();
                    sum += share * self.value(THIRD + key * 3 * WIDTH + column);
                    total += share;
                }
                sum / total
            };
            agree(
                &format!("attention over {keys} keys"),
                has_run.then(|| raw(output)),
                [tokens, WIDTH],
                expected,
            )
        })
    }

    pub(super) fn check_convolutions(&self, cudnn: &Cudnn) -> Result<(), String> {
        CONVOLUTIONS
            .into_iter()
            .try_for_each(|(kind, layer)| self.check_convolution(cudnn, kind, layer))
    }

    fn check_convolution(
        &self,
        cudnn: &Cudnn,
        kind: ConvKind,
        [c_in, c_out, image_edge]: [usize; 3],
    ) -> Result<(), String> {
        let rows = strip_rows(image_edge);
        // A strip with its halo, after it was enlarged or padded.
        let ([height, width], stride, padding) = match kind {
            ConvKind::Same => ([rows + 2, image_edge], 1, 1),
            ConvKind::Up => ([rows + 4, image_edge], 1, 1),
            ConvKind::Down => ([rows + 2, image_edge + 1], 2, 0),
            ConvKind::Point => ([rows, image_edge], 1, 0),
        };
        let edge = kind.edge();
        let x = view(&self.buffer, 0, [1, height, width, c_in]).permute(CHANNELS_SECOND);
        let weight = view(&self.buffer, SECOND, [c_out, edge, edge, c_in]).permute(CHANNELS_SECOND);
        let options = ConvOptions::new([stride; 2], [padding; 2], [1; 2], 1);
        let output = cudnn.convolve([&x, &weight], &view(&self.buffer, THIRD, [c_out]), &options);
        let size = [height, width].map(|length| (length + 2 * padding - edge) / stride + 1);
        let expected = |pixel: usize, channel: usize| {
            let tap = |tap: usize| {
                let y = (pixel / size[1] * stride + tap / edge).checked_sub(padding)?;
                let x = (pixel % size[1] * stride + tap % edge).checked_sub(padding)?;
                let filter = SECOND + (channel * edge * edge + tap) * c_in;
                (y < height && x < width).then(|| self.dot((y * width + x) * c_in, filter, c_in))
            };
            (0..edge * edge).filter_map(tap).sum::<f32>() + self.value(THIRD + channel)
        };
        let what =
            format!("a convolution ({kind:?}) of {height}x{width} pixels in {c_in} channels");
        agree(&what, output.map(raw), [size[0] * size[1], c_out], expected)
    }

    fn value(&self, at: usize) -> f32 {
        self.period[at % PERIOD]
    }

    fn dot(&self, first: usize, second: usize, length: usize) -> f32 {
        (0..length).map(|i| self.value(first + i) * self.value(second + i)).sum()
    }
}

/// Returns a BF16 tensor of `length` bytes that repeat `period`.
pub(super) fn repeated(period: &[u8], length: usize, device: &CudaDevice) -> Raw {
    let piece = period.repeat(128);
    let buffer = raw(Tensor::<Cuda, 1>::empty([length / 2], (device, DType::BF16)));
    for first in (0..length).step_by(piece.len()) {
        let count = (length - first).min(piece.len());
        copy_to_gpu(&piece[..count], &raw(view(&buffer, first / 2, [count / 2])));
    }
    buffer
}

/// Returns the rows and columns of a result that are compared.
pub(super) fn sampled([rows, width]: [usize; 2]) -> impl Iterator<Item = [usize; 2]> {
    let columns = move |row| (0..COLUMNS).map(move |i| [row, i * (width - 1) / (COLUMNS - 1)]);
    [0, rows / 2, rows - 1].into_iter().flat_map(columns)
}

/// Compares some columns of the first, the middle and the last row of a result with `expected`.
fn agree(
    what: &str,
    output: Option<Raw>,
    [rows, width]: [usize; 2],
    expected: impl Fn(usize, usize) -> f32,
) -> Result<(), String> {
    let output = output.ok_or_else(|| format!("it has no kernel for {what} on this GPU"))?;
    let mut pairs = Vec::new();
    for places in sampled([rows, width]).collect::<Vec<_>>().chunks(COLUMNS) {
        let theirs = values(view(&output, places[0][0] * width, [width]));
        pairs.extend(places.iter().map(|&[row, column]| (theirs[column], expected(row, column))));
    }
    let client = output.client.clone();
    drop(output);
    client.memory_cleanup();
    let typical = pairs.iter().map(|(_, ours)| ours.abs()).sum::<f32>() / pairs.len() as f32;
    let is_near =
        |theirs: f32, ours: f32| (theirs - ours).abs() <= TOLERANCE * (ours.abs() + typical);
    let mut compared = sampled([rows, width]).zip(pairs);
    match compared.find(|&(_, (theirs, ours))| !is_near(theirs, ours)) {
        Some((place, (theirs, ours))) => Err(format!(
            "in {what} it computes {theirs}, expected {ours}, at {place:?} of [{rows}, {width}]"
        )),
        None => Ok(()),
    }
}
