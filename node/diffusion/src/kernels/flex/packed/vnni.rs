//! The kernel for AVX-512 VNNI: both factors are blocks of 32 bytes with one F32 scale.
//!
//! Q8_0 weights are used as they are; other types are requantised to eight bits, which adds less
//! error than they have. The instruction wants one factor unsigned, so 128 is added to the
//! activations, and each block's sum starts at -128 times the sum of its weights.

use pulp::bytemuck::cast_slice_mut;

use super::super::vectorised;
use super::vector::Vector;
use super::{Aligned, DEPTH, Kernel, Span, Sums, TOKENS};
use crate::weights::Encoding;
use crate::weights::encoding::from_f16;
use crate::weights::quantize::{inverse, magnitude, to_byte};

const ROWS: usize = 6;
/// Values with one scale.
const BLOCK: usize = 32;
const BLOCKS: usize = DEPTH / BLOCK;

/// One block of each token.
#[derive(Clone, Copy)]
#[repr(C, align(64))]
pub(super) struct Tokens {
    /// For each four columns, their bytes of each token.
    quads: [[u32; TOKENS]; BLOCK / 4],
    scales: [u32; TOKENS],
}

/// One block of a weight row.
#[derive(Clone, Copy)]
pub(super) struct Block {
    quads: [u32; BLOCK / 4],
    scale: f32,
    start: i32,
}

type Panel = [Tokens; BLOCKS];
type Row = [Block; BLOCKS];

#[derive(Clone, Copy)]
pub(super) struct Bytes(pub(super) unsafe fn(&[Row; ROWS], &[Panel], &mut [Sums]));

impl Kernel for Bytes {
    const ROWS: usize = ROWS;
    type Panel = Panel;
    type Row = Row;
    const ZERO_PANEL: Panel =
        [Tokens { quads: [[0; TOKENS]; BLOCK / 4], scales: [0; TOKENS] }; BLOCKS];
    const ZERO_ROW: Row = [Block { quads: [0; BLOCK / 4], scale: 0.0, start: 0 }; BLOCKS];

    fn put_token(panel: &mut Panel, token: usize, values: &[f32; DEPTH]) {
        let mut blocks = Self::ZERO_ROW;
        quantize(values, &mut blocks);
        for (tokens, block) in panel.iter_mut().zip(blocks) {
            tokens.scales[token] = block.scale.to_bits();
            for (line, quad) in tokens.quads.iter_mut().zip(block.quads) {
                line[token] = quad ^ 0x8080_8080;
            }
        }
    }

    fn put_row(row: &mut Row, span: Span) {
        let matrix = span.matrix;
        if *matrix.encoding() == Encoding::Q8_0 && matrix.scales().is_none() && span.len() == DEPTH
        {
            for (block, stored) in row.iter_mut().zip(span.bytes().as_chunks::<34>().0) {
                block.scale = from_f16(u16::from_le_bytes([stored[0], stored[1]]));
                cast_slice_mut(&mut block.quads).copy_from_slice(&stored[2..]);
            }
        } else {
            let mut values = Aligned([0.0; DEPTH]);
            span.widen(&mut values.0);
            quantize(&values.0, row);
        }
        for block in row {
            let bytes: &[u8] = cast_slice_mut(&mut block.quads);
            let shifted: i32 = bytes.iter().map(|byte| i32::from(byte ^ 0x80)).sum();
            block.start = -128 * (shifted - 128 * BLOCK as i32);
        }
    }

    fn accumulate(self, rows: &[Row], panels: &[Panel], sums: &mut [Sums]) {
        // SAFETY: a kernel is only built from a function whose instructions the processor has.
        unsafe { self.0(rows.try_into().expect("the kernel's own rows"), panels, sums) }
    }
}

/// Quantises to signed bytes. Scales are F32, because activations exceed the range of F16; a value
/// that is not finite makes its block's scale so too.
fn quantize(values: &[f32; DEPTH], blocks: &mut Row) {
    vectorised(
        #[inline(always)]
        || {
            for (block, values) in blocks.iter_mut().zip(values.as_chunks::<BLOCK>().0) {
                block.scale = magnitude(values) / 127.0;
                let (factor, bytes) =
                    (inverse(block.scale), cast_slice_mut::<_, u8>(&mut block.quads));
                bytes
                    .iter_mut()
                    .zip(values)
                    .for_each(|(byte, value)| *byte = to_byte(value * factor));
            }
        },
    );
}

/// Returns the kernel, if the processor has its instructions.
#[cfg(target_arch = "x86_64")]
pub(super) fn detect() -> Option<Bytes> {
    #[target_feature(enable = "avx512f,avx512vnni")]
    unsafe fn hardware(rows: &[Row; ROWS], panels: &[Panel], sums: &mut [Sums]) {
        // SAFETY: this function requires the instructions that it uses.
        unsafe { accumulate::<std::arch::x86_64::__m512>(rows, panels, sums) }
    }
    is_x86_feature_detected!("avx512vnni").then_some(Bytes(hardware))
}

/// As [`Kernel::accumulate`].
///
/// # Safety
/// As [`Vector`].
#[inline(always)]
pub(super) unsafe fn accumulate<V: Vector>(
    rows: &[Row; ROWS],
    panels: &[Panel],
    sums: &mut [Sums],
) {
    for (panel, sums) in panels.iter().zip(sums.as_chunks_mut::<ROWS>().0) {
        // SAFETY: the caller guarantees the instructions.
        unsafe {
            let mut tile = [[V::splat(0); 2]; ROWS];
            for (b, tokens) in panel.iter().enumerate() {
                let mut dots = tile;
                for i in 0..ROWS {
                    dots[i] = [V::splat(rows[i][b].start.cast_unsigned()); 2];
                }
                for (k, line) in tokens.quads.iter().enumerate() {
                    let line = line.as_chunks().0;
                    let x = [V::load(line[0]), V::load(line[1])];
                    for i in 0..ROWS {
                        let weights = V::splat(rows[i][b].quads[k]);
                        dots[i] = [
                            dots[i][0].dot_bytes(x[0], weights),
                            dots[i][1].dot_bytes(x[1], weights),
                        ];
                    }
                }
                for j in 0..2 {
                    let scales = V::load(tokens.scales.as_chunks().0[j]);
                    for i in 0..ROWS {
                        let scale = V::splat(rows[i][b].scale.to_bits());
                        tile[i][j] = tile[i][j].add_scaled(dots[i][j], scales, scale);
                    }
                }
            }
            for i in 0..ROWS {
                let sums = sums[i].0.as_chunks_mut().0;
                tile[i][0].add_to(&mut sums[0]);
                tile[i][1].add_to(&mut sums[1]);
            }
        }
    }
}
