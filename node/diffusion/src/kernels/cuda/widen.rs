//! Widens packed weights to BF16 on the GPU.
//!
//! Each value is computed in F32 exactly as [`Encoding::widen`] computes it, and rounded once. A
//! thread writes a *run* of up to eight neighbouring values. A run never crosses a block, a
//! sub-block or a tile, so its values share their scales and bit positions.
//!
//! Source: the block layouts of GGUF, as `gguf/quants.py` in llama.cpp reads them.

use burn_cuda::CudaDevice;
use burn_tensor::{DType, TensorData};
use cubecl::prelude::*;
use cubecl::server::Handle;
use half::{bf16, f16};

use super::rows::thread;
use super::{BLOCK, Raw, blocks, raw, sent, upload_bytes, vector_width};
use crate::weights::{Encoding, PackedMatrix};

/// Rows of a weight in one encoding, on the GPU.
#[derive(Debug, Clone)]
pub struct Part {
    pub(super) encoding: Encoding,
    /// `[out, in]`
    pub(super) shape: [usize; 2],
    /// Row after row; the tensor's type and shape mean nothing.
    pub(super) bytes: Raw,
    /// One F32 for each tile, and the rows and columns of a tile.
    pub(super) scales: Option<(Raw, [usize; 2])>,
}

impl Part {
    pub(super) fn upload(weight: &PackedMatrix, device: &CudaDevice) -> Self {
        let scales = weight.scales().map(|scales| {
            let values = TensorData::new(scales.values.clone(), [scales.values.len()]);
            (raw(sent(values, device)), scales.tile)
        });
        let bytes = raw(upload_bytes(weight.bytes(), DType::BF16, device));
        Self { encoding: weight.encoding().clone(), shape: weight.shape(), bytes, scales }
    }

    /// Wraps a contiguous BF16 tensor.
    pub(super) fn of_bf16(shape: [usize; 2], bytes: Raw) -> Self {
        Self { encoding: Encoding::Bf16, shape, bytes, scales: None }
    }

    /// Writes the values to the start of `output`.
    pub(super) fn widen(&self, output: Handle) {
        let [rows, columns] = self.shape;
        let tile = self.scales.as_ref().map_or(self.shape, |(_, tile)| *tile);
        let [tile_rows, tile_columns] = [tile[0].min(rows), tile[1].min(columns)];
        let width = vector_width(columns, DType::BF16).min(vector_width(tile_columns, DType::BF16));
        let (count, bytes) = (rows * columns, self.bytes.handle.clone());
        let (block_values, block_bytes) = self.encoding.block().expect("a readable encoding");
        assert!(output.size_in_used() >= (count * size_of::<bf16>()) as u64);
        assert!(bytes.size_in_used() >= (count / block_values * block_bytes) as u64);
        // SAFETY: both buffers are long enough, as asserted, and a `PackedMatrix` has whole blocks
        // and a scale for each tile.
        unsafe {
            widen_kernel::launch_unchecked(
                &self.bytes.client,
                blocks(count / width),
                BLOCK,
                width,
                ArrayArg::from_raw_parts(bytes, count / block_values * block_bytes),
                self.scales.clone().map(|(scales, _)| scales.into_array_arg()).into(),
                ArrayArg::from_raw_parts(output, count),
                columns,
                tile_rows,
                tile_columns,
                self.encoding.clone(),
                block_values,
                block_bytes,
            );
        }
    }
}

#[cube(launch_unchecked)]
fn widen_kernel<N: Size>(
    bytes: &Array<u8>,
    scales: &ComptimeOption<Array<f32>>,
    output: &mut Array<Vector<bf16, N>>,
    columns: usize,
    tile_rows: usize,
    tile_columns: usize,
    #[comptime] encoding: Encoding,
    #[comptime] block_values: usize,
    #[comptime] block_bytes: usize,
) {
    let (run, width) = (thread(), output.vector_size().comptime());
    if run >= output.len() {
        terminate!();
    }
    let first = run * width;
    let (block, i) = (first / block_values * block_bytes, first % block_values);
    let mut values = Vector::<f32, N>::empty();
    #[unroll]
    for j in 0..width {
        values[j] = value(bytes, block, i, j, comptime![encoding.clone()]);
    }
    #[comptime]
    if let ComptimeOption::Some(scales) = scales {
        let tiles_in_row = (columns - 1) / tile_columns + 1;
        let tile = first / columns / tile_rows * tiles_in_row + first % columns / tile_columns;
        values *= Vector::new(scales[tile]);
    }
    output[run] = Vector::cast_from(values);
}

/// Value `j` of the run that starts at value `i` of the block at byte `block`.
#[cube]
fn value(
    bytes: &Array<u8>,
    block: usize,
    i: usize,
    j: usize,
    #[comptime] encoding: Encoding,
) -> f32 {
    match encoding {
        Encoding::F32 => {
            f32::reinterpret(pair(bytes, block + 4 * j) | (pair(bytes, block + 4 * j + 2) << 16))
        }
        Encoding::Bf16 => f32::reinterpret(pair(bytes, block + 2 * j) << 16),
        Encoding::F16 => float16(bytes, block + 2 * j),
        Encoding::F8E4M3 => e4m3(byte(bytes, block + j)),
        Encoding::F8E5M2 => from_f16(byte(bytes, block + j) << 8),
        Encoding::I8 => signed(bytes, block + j),
        Encoding::Q8_0 => float16(bytes, block) * signed(bytes, block + 2 + i + j),
        Encoding::Q4_0 => float16(bytes, block) * (four_bits(bytes, block + 2, i, j) - 8.0),
        Encoding::Q4_1 => {
            float16(bytes, block) * four_bits(bytes, block + 4, i, j) + float16(bytes, block + 2)
        }
        Encoding::Q5_0 => float16(bytes, block) * (five_bits(bytes, block + 2, i, j) - 16.0),
        Encoding::Q5_1 => {
            float16(bytes, block) * five_bits(bytes, block + 4, i, j) + float16(bytes, block + 2)
        }
        Encoding::Q2K => q2_k(bytes, block, i, j),
        Encoding::Q3K => q3_k(bytes, block, i, j),
        Encoding::Q4K => scaled_k(bytes, block, i, four_bits_k(bytes, block + 16, i, j)),
        Encoding::Q5K => q5_k(bytes, block, i, j),
        Encoding::Q6K => q6_k(bytes, block, i, j),
        Encoding::Other(_) => panic!("a `PackedMatrix` has a readable encoding"),
    }
}

/// 16 bytes: their low halves are the first 16 numbers, their high halves the rest.
#[cube]
fn four_bits(bytes: &Array<u8>, at: usize, i: usize, j: usize) -> f32 {
    f32::cast_from(field(bytes, at + i % 16 + j, i / 16 * 4, 15u32))
}

/// 4 bytes with the fifth bit of each number, then [`four_bits`].
#[cube]
fn five_bits(bytes: &Array<u8>, at: usize, i: usize, j: usize) -> f32 {
    let high = field(bytes, at + i / 8, i % 8 + j, 1u32);
    four_bits(bytes, at + 4, i, j) + f32::cast_from(high << 4)
}

/// 16 bytes of scale and minimum, 64 of numbers, and the factors of scales and minimums.
#[cube]
fn q2_k(bytes: &Array<u8>, block: usize, i: usize, j: usize) -> f32 {
    let both = byte(bytes, block + i / 16);
    let scale = float16(bytes, block + 80) * f32::cast_from(both & 15);
    let minimum = float16(bytes, block + 82) * f32::cast_from(both >> 4);
    scale * f32::cast_from(two_bits_k(bytes, block + 16, i, j)) - minimum
}

/// 32 bytes of third bits, 64 of low bits, 12 with 16 scales of six bits, and their factor.
#[cube]
fn q3_k(bytes: &Array<u8>, block: usize, i: usize, j: usize) -> f32 {
    let sub = i / 16;
    let scale_low = field(bytes, block + 96 + sub % 8, sub / 8 * 4, 15u32);
    let scale_high = field(bytes, block + 104 + sub % 4, sub / 4 * 2, 3u32);
    let scale =
        float16(bytes, block + 108) * (f32::cast_from(scale_low | (scale_high << 4)) - 32.0);
    let number = two_bits_k(bytes, block + 32, i, j) | (one_bit_k(bytes, block, i, j) << 2);
    scale * (f32::cast_from(number) - 4.0)
}

/// The 16 bytes of [`scaled_k`], 32 of fifth bits, and 128 of low bits.
#[cube]
fn q5_k(bytes: &Array<u8>, block: usize, i: usize, j: usize) -> f32 {
    let high = one_bit_k(bytes, block + 16, i, j);
    scaled_k(bytes, block, i, four_bits_k(bytes, block + 48, i, j) | (high << 4))
}

/// 128 bytes of low bits, 64 of high bits, 16 signed scales, and their factor.
#[cube]
fn q6_k(bytes: &Array<u8>, block: usize, i: usize, j: usize) -> f32 {
    let low = field(bytes, block + i / 128 * 64 + i % 64 + j, i / 64 % 2 * 4, 15u32);
    let number = low | (two_bits_k(bytes, block + 128, i, j) << 4);
    let scale = float16(bytes, block + 208) * signed(bytes, block + 192 + i / 16);
    scale * (f32::cast_from(number) - 32.0)
}

/// Applies the header of Q4_K and Q5_K: two factors, then 12 bytes with eight scales and eight
/// minimums of six bits. The last four of each are split, with their top bits above the first four.
#[cube]
fn scaled_k(bytes: &Array<u8>, block: usize, i: usize, number: u32) -> f32 {
    let (at, is_split) = (block + 4 + i / 32 % 4, i >= 128);
    let (scales, minimums, low) = (byte(bytes, at), byte(bytes, at + 4), byte(bytes, at + 8));
    let scale = select(is_split, (low & 15) | ((scales >> 6) << 4), scales & 63);
    let minimum = select(is_split, (low >> 4) | ((minimums >> 6) << 4), minimums & 63);
    float16(bytes, block) * f32::cast_from(scale) * f32::cast_from(number)
        - float16(bytes, block + 2) * f32::cast_from(minimum)
}

/// In K-quants, 32 neighbouring numbers are at the same bit position of 32 neighbouring bytes.
#[cube]
fn one_bit_k(bytes: &Array<u8>, at: usize, i: usize, j: usize) -> u32 {
    field(bytes, at + i % 32 + j, i / 32, 1u32)
}

#[cube]
fn two_bits_k(bytes: &Array<u8>, at: usize, i: usize, j: usize) -> u32 {
    field(bytes, at + i / 128 * 32 + i % 32 + j, i / 32 % 4 * 2, 3u32)
}

#[cube]
fn four_bits_k(bytes: &Array<u8>, at: usize, i: usize, j: usize) -> u32 {
    field(bytes, at + i / 64 * 32 + i % 32 + j, i / 32 % 2 * 4, 15u32)
}

/// Read as an F16, whose exponent bias is larger by 8. All ones is NaN, and there is no infinity.
#[cube]
fn e4m3(code: u32) -> f32 {
    let size = select((code & 127) == 127, 0x7E00u32, (code & 127) << 7);
    from_f16(((code & 128) << 8) | size) * 256.0
}

#[cube]
fn float16(bytes: &Array<u8>, at: usize) -> f32 {
    from_f16(pair(bytes, at))
}

#[cube]
fn from_f16(bits: u32) -> f32 {
    f32::cast_from(f16::reinterpret(u16::cast_from(bits)))
}

/// A byte in two's complement.
#[cube]
fn signed(bytes: &Array<u8>, at: usize) -> f32 {
    f32::cast_from(byte(bytes, at) ^ 128) - 128.0
}

#[cube]
fn field(bytes: &Array<u8>, at: usize, shift: usize, mask: u32) -> u32 {
    (byte(bytes, at) >> u32::cast_from(shift)) & mask
}

/// Two bytes, little-endian.
#[cube]
fn pair(bytes: &Array<u8>, at: usize) -> u32 {
    byte(bytes, at) | (byte(bytes, at + 1) << 8)
}

#[cube]
fn byte(bytes: &Array<u8>, at: usize) -> u32 {
    u32::cast_from(bytes[at])
}
