//! Packed weights, on the GPU and streamed to it, compared with what the host widens them to.

use atelier_diffusion::kernels::Kernels;
use atelier_diffusion::noise::{Purpose, normal};
use atelier_diffusion::weights::Encoding::{self, *};
use atelier_diffusion::weights::{PackedMatrix, Scales};
use burn_cuda::{Cuda, CudaDevice};
use burn_tensor::{DType, Tensor, TensorData};
use half::bf16;

use super::device;

/// A matrix of random bits. Blocks with a value that is huge or not finite are generated again.
fn random(encoding: Encoding, shape: [usize; 2], tile: Option<[usize; 2]>) -> PackedMatrix {
    let (values, size) = encoding.block().expect("a readable encoding");
    let mut bits = blake3::Hasher::new().update(encoding.to_string().as_bytes()).finalize_xof();
    let mut bytes = vec![0; encoding.bytes(shape[0] * shape[1])];
    for block in bytes.chunks_mut(size) {
        let mut widened = vec![f32::NAN; values];
        while !widened.iter().all(|value| value.abs() < 1e30) {
            bits.fill(block);
            encoding.widen(block, 1.0, &mut widened);
        }
    }
    let scales = tile.map(|tile| {
        let count = shape[0].div_ceil(tile[0]) * shape[1].div_ceil(tile[1]);
        Scales { values: normal(1, 0, Purpose::Latents, count), tile }
    });
    PackedMatrix::new(encoding, shape, bytes, scales)
}

/// A product with the identity returns the stacked weights, which must be rounded exactly once.
#[track_caller]
fn check(parts: &[PackedMatrix]) {
    check_placed(parts, <Cuda>::packed, 0);
    check_placed(parts, <Cuda>::streamed, 0);
    check_placed(parts, <Cuda>::streamed, u64::MAX);
}

#[track_caller]
fn check_placed(
    parts: &[PackedMatrix],
    place: fn(PackedMatrix, &CudaDevice) -> <Cuda as Kernels>::Matrix,
    mut spare_bytes: u64,
) {
    let columns = parts[0].shape()[1];
    let matrix = <Cuda>::stack(parts.iter().map(|part| place(part.clone(), device())).collect());
    <Cuda>::keep_resident(&matrix, &mut spare_bytes);
    let ones = (0..columns * columns).map(|at| f32::from(at / columns == at % columns)).collect();
    let identity = TensorData::new(ones, [columns; 2]);
    let product = <Cuda>::project(Tensor::from_data(identity, (device(), DType::BF16)), &matrix);
    let ours: Vec<f32> = product.into_data().iter().collect();
    let rows = parts.iter().flat_map(|part| (0..part.shape()[0]).map(move |row| (part, row)));
    let count = rows.clone().count();
    assert_eq!(ours.len(), count * columns);
    for (at, (part, row)) in rows.enumerate() {
        let mut expected = vec![0.0; columns];
        part.widen_row(row, &mut expected);
        for (column, expected) in expected.into_iter().enumerate() {
            let (ours, expected) = (ours[column * count + at], bf16::from_f32(expected).to_f32());
            // Tensor cores may flush subnormal numbers.
            let is_equal = (ours - expected).abs() <= f32::MIN_POSITIVE;
            assert!(is_equal, "{part:?} has {ours} at {row}, {column}, expected {expected}");
        }
    }
}

#[test]
fn widening_matches_the_host_for_every_encoding_in_one_layer() {
    let all =
        [F32, Bf16, F16, F8E4M3, F8E5M2, I8, Q8_0, Q4_0, Q4_1, Q5_0, Q5_1, Q2K, Q3K, Q4K, Q5K, Q6K];
    check(&all.map(|encoding| random(encoding, [3, 256], None)));
}

#[test]
fn widening_applies_scales_by_tensor_row_and_block() {
    for shape @ [_, columns] in [[5, 40], [3, 7]] {
        for encoding in [F8E4M3, F8E5M2, I8] {
            let tiles = [shape, [1, columns], [2, 16], [2, 3]];
            check(&tiles.map(|tile| random(encoding.clone(), shape, Some(tile))));
        }
    }
}
