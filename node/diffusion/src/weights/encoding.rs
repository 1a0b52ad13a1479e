//! The number formats of checkpoints, and their values as f32.
//!
//! Owns the list of formats, their block sizes and their names. The block layouts of GGUF are in
//! `blocks`, and the conversion from f32 is in `quantize`.

use safetensors::Dtype;

use super::{blocks, gguf};
use crate::isa::vectorised;

/// How the values of a tensor are stored.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Encoding {
    /// IEEE 754, 32 bits.
    F32,
    /// The upper half of [`Encoding::F32`].
    Bf16,
    /// IEEE 754, 16 bits.
    F16,
    /// `torch.float8_e4m3fn`: four bits of exponent, no infinity.
    F8E4M3,
    /// The upper half of [`Encoding::F16`].
    F8E5M2,
    /// Signed bytes, which need a scale.
    I8,
    /// GGUF: 32 values of eight bits and one scale.
    Q8_0,
    /// GGUF: 32 values of four bits and one scale.
    Q4_0,
    /// GGUF: 32 values of four bits, one scale and one offset.
    Q4_1,
    /// GGUF: 32 values of five bits and one scale.
    Q5_0,
    /// GGUF: 32 values of five bits, one scale and one offset.
    Q5_1,
    /// GGUF: 256 values of two bits, with a scale and an offset for each 16.
    Q2K,
    /// GGUF: 256 values of three bits, with a scale for each 16.
    Q3K,
    /// GGUF: 256 values of four bits, with a scale and an offset for each 32.
    Q4K,
    /// GGUF: 256 values of five bits, with a scale and an offset for each 32.
    Q5K,
    /// GGUF: 256 values of six bits, with a scale for each 16.
    Q6K,
    /// An unsupported format, by name.
    Other(String),
}

/// The supported types of GGUF, by their numbers. Source: ggml `include/ggml.h`, `ggml_type`.
const GGUF_TYPES: [(u32, Encoding); 13] = [
    (0, Encoding::F32),
    (1, Encoding::F16),
    (2, Encoding::Q4_0),
    (3, Encoding::Q4_1),
    (6, Encoding::Q5_0),
    (7, Encoding::Q5_1),
    (8, Encoding::Q8_0),
    (10, Encoding::Q2K),
    (11, Encoding::Q3K),
    (12, Encoding::Q4K),
    (13, Encoding::Q5K),
    (14, Encoding::Q6K),
    (30, Encoding::Bf16),
];

impl Encoding {
    /// The encoding of a safetensors type.
    pub(crate) fn of(dtype: Dtype) -> Self {
        match dtype {
            Dtype::F32 => Self::F32,
            Dtype::BF16 => Self::Bf16,
            Dtype::F16 => Self::F16,
            Dtype::F8_E4M3 => Self::F8E4M3,
            Dtype::F8_E5M2 => Self::F8E5M2,
            Dtype::I8 => Self::I8,
            other => Self::Other(format!("{other:?}")),
        }
    }

    /// Returns the encoding of a GGUF type number.
    #[must_use]
    pub fn from_gguf(number: u32) -> Self {
        let known = GGUF_TYPES.into_iter().find(|(known, _)| *known == number);
        known.map_or_else(|| Self::Other(gguf::type_name(number)), |(_, encoding)| encoding)
    }

    /// Returns its GGUF type number, if it has one.
    #[must_use]
    pub fn gguf_type(&self) -> Option<u32> {
        GGUF_TYPES.into_iter().find(|(_, known)| known == self).map(|(number, _)| number)
    }

    /// Returns the values and the bytes of one block; `None` for an unsupported format.
    #[must_use]
    #[inline]
    pub fn block(&self) -> Option<(usize, usize)> {
        Some(match self {
            Self::F32 => (1, 4),
            Self::Bf16 | Self::F16 => (1, 2),
            Self::F8E4M3 | Self::F8E5M2 | Self::I8 => (1, 1),
            Self::Q8_0 => (32, 34),
            Self::Q4_0 => (32, 18),
            Self::Q4_1 => (32, 20),
            Self::Q5_0 => (32, 22),
            Self::Q5_1 => (32, 24),
            Self::Q2K => (256, 84),
            Self::Q3K => (256, 110),
            Self::Q4K => (256, 144),
            Self::Q5K => (256, 176),
            Self::Q6K => (256, 210),
            Self::Other(_) => return None,
        })
    }

    /// Returns the bytes of a number of values that fill whole blocks; 0 for an unsupported format.
    #[must_use]
    #[inline]
    pub fn bytes(&self, count: usize) -> usize {
        self.block().map_or(0, |(values, bytes)| (count >> values.trailing_zeros()) * bytes)
    }

    /// Whether a value takes less than 16 bits.
    #[must_use]
    pub fn is_quantized(&self) -> bool {
        self.block().is_some_and(|(values, bytes)| bytes < 2 * values)
    }

    /// Whether the exponents in whole blocks show that all values are finite, which is much faster
    /// than widening them. Always false for FP8.
    pub(super) fn is_surely_finite(&self, bytes: &[u8]) -> bool {
        const BF16: u16 = 0x7F80;
        const F16: u16 = 0x7C00;

        // A quantised value is small integers times the F16 scales of its block.
        match self {
            Self::F32 => are_finite::<4>(bytes, &[2], BF16),
            Self::Bf16 => are_finite::<2>(bytes, &[0], BF16),
            Self::F16 => are_finite::<2>(bytes, &[0], F16),
            Self::I8 => true,
            Self::Q8_0 => are_finite::<34>(bytes, &[0], F16),
            Self::Q4_0 => are_finite::<18>(bytes, &[0], F16),
            Self::Q4_1 => are_finite::<20>(bytes, &[0, 2], F16),
            Self::Q5_0 => are_finite::<22>(bytes, &[0], F16),
            Self::Q5_1 => are_finite::<24>(bytes, &[0, 2], F16),
            Self::Q2K => are_finite::<84>(bytes, &[80, 82], F16),
            Self::Q3K => are_finite::<110>(bytes, &[108], F16),
            Self::Q4K => are_finite::<144>(bytes, &[0, 2], F16),
            Self::Q5K => are_finite::<176>(bytes, &[0, 2], F16),
            Self::Q6K => are_finite::<210>(bytes, &[208], F16),
            Self::F8E4M3 | Self::F8E5M2 | Self::Other(_) => false,
        }
    }

    /// Converts whole blocks to f32 and multiplies by `scale`; `out` has one place for each value.
    pub fn widen(&self, bytes: &[u8], scale: f32, out: &mut [f32]) {
        vectorised(
            #[inline(always)]
            || {
                self.convert(bytes, out);
                if scale != 1.0 {
                    out.iter_mut().for_each(|value| *value *= scale);
                }
            },
        );
    }

    /// As [`Self::widen`] without a scale, for code that is vectorised itself.
    #[inline(always)]
    pub(crate) fn convert(&self, bytes: &[u8], out: &mut [f32]) {
        match self {
            Self::F32 => each(bytes, out, f32::from_le_bytes),
            Self::Bf16 => {
                each(bytes, out, |b| f32::from_bits(u32::from(u16::from_le_bytes(b)) << 16))
            }
            Self::F16 => each(bytes, out, |b| from_f16(u16::from_le_bytes(b))),
            Self::F8E4M3 => each(bytes, out, |[b]| from_e4m3(b)),
            Self::F8E5M2 => each(bytes, out, |[b]| from_f16(u16::from(b) << 8)),
            Self::I8 => each(bytes, out, |[b]| f32::from(b.cast_signed())),
            Self::Q8_0 => blocks::q8_0(bytes, out),
            Self::Q4_0 => blocks::legacy::<18>(bytes, out),
            Self::Q4_1 => blocks::legacy::<20>(bytes, out),
            Self::Q5_0 => blocks::legacy::<22>(bytes, out),
            Self::Q5_1 => blocks::legacy::<24>(bytes, out),
            Self::Q2K => blocks::q2_k(bytes, out),
            Self::Q3K => blocks::q3_k(bytes, out),
            Self::Q4K => blocks::q4_k_or_q5_k::<144>(bytes, out),
            Self::Q5K => blocks::q4_k_or_q5_k::<176>(bytes, out),
            Self::Q6K => blocks::q6_k(bytes, out),
            Self::Other(_) => {}
        }
    }
}

impl std::fmt::Display for Encoding {
    fn fmt(&self, f: &mut std::fmt::Formatter) -> std::fmt::Result {
        match self {
            Self::Other(name) => f.write_str(name),
            known => f.write_str(&format!("{known:?}").replace('K', "_K")),
        }
    }
}

/// Whether the 16-bit floats at `offsets` in each block are finite; `mask` selects their exponent.
#[inline(always)]
fn are_finite<const SIZE: usize>(bytes: &[u8], offsets: &[usize], mask: u16) -> bool {
    // Without an early return, so that the loop becomes vector code.
    let mut largest = 0;
    for block in bytes.as_chunks::<SIZE>().0 {
        for &at in offsets {
            largest = largest.max(u16::from_le_bytes([block[at], block[at + 1]]) & mask);
        }
    }
    largest != mask
}

#[inline(always)]
fn each<const N: usize>(bytes: &[u8], out: &mut [f32], widen: impl Fn([u8; N]) -> f32) {
    let (values, _) = bytes.as_chunks::<N>();
    for (out, value) in out.iter_mut().zip(values) {
        *out = widen(*value);
    }
}

/// Converts without a branch or a call, so that loops over it become vector code.
#[inline(always)]
pub(crate) fn from_f16(bits: u16) -> f32 {
    let (sign, size) = (u32::from(bits & 0x8000) << 16, u32::from(bits & 0x7FFF));
    let subnormal = (size.cast_signed() as f32 / 16_777_216.0).to_bits();
    let normal = (size << 13) + if size >= 0x7C00 { 224 << 23 } else { 112 << 23 };
    f32::from_bits(sign | if size < 0x400 { subnormal } else { normal })
}

#[inline(always)]
pub(super) fn from_e4m3(bits: u8) -> f32 {
    let (sign, size) = (u32::from(bits & 0x80) << 24, u32::from(bits & 0x7F));
    let subnormal = (size.cast_signed() as f32 / 512.0).to_bits();
    let normal = if size == 0x7F { f32::NAN.to_bits() } else { (size << 20) + (120 << 23) };
    f32::from_bits(sign | if size < 8 { subnormal } else { normal })
}

#[cfg(test)]
mod tests {
    use half::f16;

    use super::*;

    fn widened(encoding: Encoding, bytes: &[u8]) -> Vec<f32> {
        let (values, size) = encoding.block().expect("it can be read");
        let mut out = vec![0.0; bytes.len() / size * values];
        encoding.widen(bytes, 1.0, &mut out);
        out
    }

    /// The values that `torch.float8_e4m3fn` and `torch.float8_e5m2` have for these bits.
    #[test]
    fn eight_bits_mean_what_torch_means() {
        let bits = [0x00, 0x01, 0x07, 0x08, 0x38, 0x3C, 0x7E, 0xFE, 0xB8];
        let told = [0.0, 0.001_953_125, 0.013_671_875, 0.015_625, 1.0, 1.5, 448.0, -448.0, -1.0];
        assert_eq!(widened(Encoding::F8E4M3, &bits), told);
        assert!(widened(Encoding::F8E4M3, &[0x7F, 0xFF]).iter().all(|v| v.is_nan()));
        let bits = [0x00, 0x01, 0x3C, 0x3E, 0x7B, 0xBC];
        let told = [0.0, 1.525_878_9e-5, 1.0, 1.5, 57_344.0, -1.0];
        assert_eq!(widened(Encoding::F8E5M2, &bits), told);
    }

    #[test]
    fn quantised_blocks_are_factor_times_number() {
        let mut block = f16::from_f32(0.5).to_le_bytes().to_vec();
        block.extend((0..32_i8).map(|i| (i - 16).cast_unsigned()));
        let told: Vec<f32> = (0..32_i8).map(|i| 0.5 * f32::from(i - 16)).collect();
        assert_eq!(widened(Encoding::Q8_0, &block), told);

        let mut block = f16::from_f32(2.0).to_le_bytes().to_vec();
        block.extend((0..16_u8).map(|i| i | (15 - i) << 4));
        let low = (0..16_u8).map(|i| 2.0 * (f32::from(i) - 8.0));
        let high = (0..16_u8).map(|i| 2.0 * (f32::from(15 - i) - 8.0));
        assert_eq!(widened(Encoding::Q4_0, &block), low.chain(high).collect::<Vec<_>>());
    }

    #[test]
    fn the_reader_of_headers_supports_the_same_gguf_types() {
        for number in 0..64 {
            let encoding = Encoding::from_gguf(number);
            assert_eq!(encoding.block(), gguf::block(number), "{encoding}");
        }
    }

    #[test]
    fn exponents_show_exactly_the_blocks_that_widen_to_finite_values() {
        for (_, encoding) in GGUF_TYPES {
            let (_, size) = encoding.block().expect("it can be read");
            for at in (size..2 * size).step_by(2) {
                for bits in [0x7BFF_u16, 0x7C00, 0x7F80, 0xFFFF] {
                    let mut bytes = vec![1; 2 * size];
                    bytes[at..at + 2].copy_from_slice(&bits.to_le_bytes());

                    let is_finite =
                        widened(encoding.clone(), &bytes).into_iter().all(f32::is_finite);
                    assert_eq!(encoding.is_surely_finite(&bytes), is_finite, "{encoding} at {at}");
                }
            }
        }
    }

    #[test]
    fn every_f16_is_converted_exactly() {
        for bits in 0..=u16::MAX {
            let (ours, exact) = (from_f16(bits), f16::from_bits(bits).to_f32());
            assert!(ours.to_bits() == exact.to_bits() || ours.is_nan() && exact.is_nan(), "{bits}");
        }
    }

    #[test]
    fn a_scale_multiplies_every_value() {
        let bytes = [0x38; 7];
        let mut out = vec![0.0; bytes.len()];
        Encoding::F8E4M3.widen(&bytes, 0.25, &mut out);
        assert!(out.iter().all(|v| v.to_bits() == 0.25_f32.to_bits()));
    }
}
