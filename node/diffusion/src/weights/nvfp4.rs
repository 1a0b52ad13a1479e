//! ComfyUI's NVFP4, which is widened while it loads.
//!
//! Two E2M1 values share a byte, the first in the high half. Each block of 16 has a scale in FP8,
//! and the whole matrix has one more. The blocks' scales are stored in cuBLAS's tiles.

use std::ops::Range;

use super::encoding::{Encoding, from_e4m3};
use super::files::{Files, Stored};

/// The value of each code.
const E2M1: [f32; 16] =
    [0.0, 0.5, 1.0, 1.5, 2.0, 3.0, 4.0, 6.0, -0.0, -0.5, -1.0, -1.5, -2.0, -3.0, -4.0, -6.0];
pub(super) const VALUES_PER_BYTE: usize = 2;
const BLOCK_VALUES: usize = 16;
const BLOCK_BYTES: usize = BLOCK_VALUES / VALUES_PER_BYTE;
/// A tile has the scales of this many rows, and of [`TILE_BLOCKS`] blocks in each.
const TILE_ROWS: usize = 128;
const TILE_BLOCKS: usize = 4;
/// A tile interleaves its bands of this many rows.
const BAND_ROWS: usize = 32;

/// The scales of one matrix. Those of its blocks stay in the file: in F32, a model's take 1.5 GB.
#[derive(Debug, Clone)]
pub(super) struct Nvfp4 {
    shard: usize,
    block_scales: Range<usize>,
    tensor_scale: f32,
    blocks_per_row: usize,
}

impl Nvfp4 {
    /// Checks the types and shapes of a weight and of its blocks' scales.
    pub(super) fn new(weight: &Stored, scales: &Stored, tensor_scale: f32) -> Result<Self, String> {
        let bytes = Encoding::of(safetensors::Dtype::U8);
        let Stored { encoding, shape, .. } = weight;
        if *encoding != bytes || shape.len() != 2 || !shape[1].is_multiple_of(BLOCK_BYTES) {
            return Err(format!("it is {encoding} {shape:?}, but nvfp4 has rows of blocks in U8"));
        }
        // The file's length bounds the shape only of a tensor that has values.
        if weight.bytes.is_empty() {
            return Err("it is empty".to_owned());
        }

        let blocks_per_row = shape[1] / BLOCK_BYTES;
        let tiled =
            [shape[0].next_multiple_of(TILE_ROWS), blocks_per_row.next_multiple_of(TILE_BLOCKS)];
        let Stored { name, encoding, shape, .. } = scales;
        if ![Encoding::F8E4M3, bytes].contains(encoding) || *shape != tiled {
            return Err(format!(
                "its scale {name} is {encoding} {shape:?}, expected F8E4M3 {tiled:?}"
            ));
        }
        Ok(Self {
            shard: scales.shard,
            block_scales: scales.bytes.clone(),
            tensor_scale,
            blocks_per_row,
        })
    }

    /// Converts whole blocks to f32, from the matrix's element `first` on.
    pub(super) fn widen(&self, files: &Files, first: usize, bytes: &[u8], out: &mut [f32]) {
        let scales = &files.shards[self.shard].bytes()[self.block_scales.clone()];
        let blocks =
            bytes.as_chunks::<BLOCK_BYTES>().0.iter().zip(out.as_chunks_mut::<BLOCK_VALUES>().0);
        for (block, (codes, out)) in (first / BLOCK_VALUES..).zip(blocks) {
            let scale = self.tensor_scale * from_e4m3(scales[self.scale_index(block)]);
            for (byte, pair) in codes.iter().zip(out.as_chunks_mut().0) {
                *pair = [byte >> 4, byte & 15].map(|code| E2M1[usize::from(code)] * scale);
            }
        }
    }

    fn scale_index(&self, block: usize) -> usize {
        let row = block / self.blocks_per_row;
        let column = block % self.blocks_per_row;
        let tile =
            row / TILE_ROWS * self.blocks_per_row.div_ceil(TILE_BLOCKS) + column / TILE_BLOCKS;
        let row_in_tile = row % BAND_ROWS * (TILE_ROWS / BAND_ROWS) + row % TILE_ROWS / BAND_ROWS;
        (tile * TILE_ROWS + row_in_tile) * TILE_BLOCKS + column % TILE_BLOCKS
    }
}
