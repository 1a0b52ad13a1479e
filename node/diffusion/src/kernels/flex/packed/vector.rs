//! The AVX-512 instructions of the BF16 and VNNI kernels.
//!
//! Tests have a model of them, so that the kernels are checked on processors that lack them.
//!
//! Source: Intel 64 and IA-32 Software Developer's Manual, `VDPBF16PS` and `VPDPBUSD`.

/// Sixteen lanes of 32 bits.
///
/// # Safety
/// Each method requires a processor with its instruction.
pub(super) trait Vector: Copy {
    unsafe fn load(lanes: [u32; 16]) -> Self;
    unsafe fn splat(bits: u32) -> Self;
    /// Adds the lanes, as f32, to `sums`.
    unsafe fn add_to(self, sums: &mut [f32; 16]);
    /// `self + a · b · integers`, where all but `integers` are f32.
    unsafe fn add_scaled(self, integers: Self, a: Self, b: Self) -> Self;
    /// Adds the dot product of each lane's two BF16 values to its f32.
    unsafe fn dot_bf16(self, a: Self, b: Self) -> Self;
    /// Adds the dot product of each lane's four bytes to its i32.
    unsafe fn dot_bytes(self, unsigned: Self, signed: Self) -> Self;
}

#[cfg(target_arch = "x86_64")]
mod hardware {
    use std::arch::x86_64::*;
    use std::mem::transmute;

    impl super::Vector for __m512 {
        #[inline(always)]
        unsafe fn load(lanes: [u32; 16]) -> Self {
            // SAFETY: both types are 64 bytes, and every bit pattern is valid.
            unsafe { transmute::<[u32; 16], Self>(lanes) }
        }

        #[inline(always)]
        unsafe fn splat(bits: u32) -> Self {
            // SAFETY: the caller guarantees AVX-512.
            unsafe { _mm512_castsi512_ps(_mm512_set1_epi32(bits.cast_signed())) }
        }

        #[inline(always)]
        unsafe fn add_to(self, sums: &mut [f32; 16]) {
            let at = sums.as_mut_ptr();
            // SAFETY: the caller guarantees AVX-512, and `sums` has 16 values.
            unsafe { _mm512_storeu_ps(at, _mm512_add_ps(_mm512_loadu_ps(at), self)) }
        }

        #[inline(always)]
        unsafe fn add_scaled(self, integers: Self, a: Self, b: Self) -> Self {
            // SAFETY: the caller guarantees AVX-512.
            unsafe {
                let values = _mm512_cvtepi32_ps(_mm512_castps_si512(integers));
                _mm512_fmadd_ps(values, _mm512_mul_ps(a, b), self)
            }
        }

        #[inline(always)]
        unsafe fn dot_bf16(self, a: Self, b: Self) -> Self {
            // SAFETY: the caller guarantees AVX-512 BF16; the types differ only in their meaning.
            unsafe {
                _mm512_dpbf16_ps(
                    self,
                    transmute::<Self, __m512bh>(a),
                    transmute::<Self, __m512bh>(b),
                )
            }
        }

        #[inline(always)]
        unsafe fn dot_bytes(self, unsigned: Self, signed: Self) -> Self {
            // SAFETY: the caller guarantees AVX-512 VNNI.
            unsafe {
                let (a, b) = (_mm512_castps_si512(unsigned), _mm512_castps_si512(signed));
                _mm512_castsi512_ps(_mm512_dpbusd_epi32(_mm512_castps_si512(self), a, b))
            }
        }
    }
}

#[cfg(test)]
pub(super) mod model {
    use std::array::from_fn;

    /// `sum + a · b` over the two BF16 values of each word.
    pub(in super::super) fn dot_pair(sum: f32, a: u32, b: u32) -> f32 {
        let product = |a: u32, b: u32| f32::from_bits(a) * f32::from_bits(b);
        sum + product(a >> 16 << 16, b >> 16 << 16) + product(a << 16, b << 16)
    }

    impl super::Vector for [u32; 16] {
        unsafe fn load(lanes: [u32; 16]) -> Self {
            lanes
        }

        unsafe fn splat(bits: u32) -> Self {
            [bits; 16]
        }

        unsafe fn add_to(self, sums: &mut [f32; 16]) {
            sums.iter_mut().zip(self).for_each(|(sum, lane)| *sum += f32::from_bits(lane));
        }

        unsafe fn add_scaled(self, integers: Self, a: Self, b: Self) -> Self {
            from_fn(|i| {
                let [sum, a, b] = [self[i], a[i], b[i]].map(f32::from_bits);
                (sum + integers[i].cast_signed() as f32 * (a * b)).to_bits()
            })
        }

        unsafe fn dot_bf16(self, a: Self, b: Self) -> Self {
            from_fn(|i| dot_pair(f32::from_bits(self[i]), a[i], b[i]).to_bits())
        }

        unsafe fn dot_bytes(self, unsigned: Self, signed: Self) -> Self {
            from_fn(|i| {
                let pairs = unsigned[i].to_le_bytes().into_iter().zip(signed[i].to_le_bytes());
                let products = pairs.map(|(a, b)| i32::from(a) * i32::from(b.cast_signed()));
                self[i].wrapping_add_signed(products.sum())
            })
        }
    }
}
