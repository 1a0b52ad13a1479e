//! Chooses the kernels for this processor, once.
//!
//! | instruction set | BF16, F16, FP8 | INT8, attention | Q8_0 | Q4_K to Q6_K | other block types |
//! |---|---|---|---|---|---|
//! | AMX | `bf16` | `bf16` | `bf16` | `bytes` | `bytes` |
//! | AVX-512 BF16 | `bf16` | `bf16` | `bytes` | `bytes` | `bytes` |
//! | AVX-512 VNNI, AVX-VNNI | `float` | `words` | `bytes` | `bytes` | `bytes` |
//! | AVX-512 | `float` | `float` | `float` | `k_quants` | `float` |
//! | AVX2 | `float` | `words` | `words` | `k_quants` | `words` |
//! | NEON or SSE2 | `float` | `float` | `float` | `float` | `float` |
//!
//! Rotated INT8 matrices have `int8` on every processor.
//!
//! A kernel is used only after it has computed a small product like the portable one; one of `int8`
//! must give the same bits as plain loops.

use std::sync::{Arc, LazyLock};

use super::super::product::Rows;
use super::attention::FromValues;
use super::int8::{self, Int8};
use super::{DEPTH, Format, Kernel, Product, float};
use crate::isa::{Isa, l2_bytes};
use crate::noise::{Purpose, normal};
use crate::weights::int8::{dot, quantize_row, rescaled};
use crate::weights::{Encoding, PackedMatrix};

type Multiply = dyn Fn(Product) + Send + Sync;
type Attention = dyn Fn([Rows; 3], [usize; 3], &mut [f32]) + Send + Sync;

/// The weights that a kernel is for.
#[derive(Clone, PartialEq)]
pub(super) enum Takes {
    All,
    /// INT8, and GGUF's block types.
    Integers,
    /// This type, without further scales.
    Only(Encoding),
    /// GGUF's types of six bits or fewer.
    FewBits,
    /// Rotated INT8, which no other kernel takes.
    Rotated,
}

impl Takes {
    pub(super) fn includes(&self, weight: &PackedMatrix) -> bool {
        match self {
            Self::Rotated => weight.rotation().is_some(),
            _ if weight.rotation().is_some() => false,
            Self::All => true,
            Self::Integers => {
                let is_blocks = weight.encoding().block().is_some_and(|(count, _)| count > 1);
                is_blocks || *weight.encoding() == Encoding::I8
            }
            Self::Only(encoding) => encoding == weight.encoding() && weight.scales().is_none(),
            Self::FewBits => weight.encoding().block().is_some_and(|(count, bytes)| bytes < count),
        }
    }
}

/// A kernel that this processor has.
pub(super) struct Candidate {
    pub(super) name: &'static str,
    pub(super) takes: Takes,
    product: Box<Multiply>,
    pub(super) attention: Option<Box<Attention>>,
}

impl Candidate {
    pub(super) fn new<F: Format>(name: &'static str, takes: Takes, kernel: Kernel<F>) -> Self {
        let product: Box<Multiply> = Box::new(move |product| kernel.product(product));
        Self { name, takes, product, attention: None }
    }

    /// One that computes attention too.
    pub(super) fn general<F: FromValues>(
        name: &'static str,
        takes: Takes,
        kernel: Kernel<F>,
    ) -> Self {
        let kernel = Arc::new(kernel);
        let same = Arc::clone(&kernel);
        Self {
            name,
            takes,
            product: Box::new(move |product| kernel.product(product)),
            attention: Some(Box::new(move |qkv, heads, out| same.attend(qkv, heads, out))),
        }
    }

    pub(super) fn exact<const SPLITS: bool>(kernel: Kernel<Int8<SPLITS>>) -> Self {
        let product: Box<Multiply> = Box::new(move |product| kernel.exact_product(product));
        Self { name: "int8", takes: Takes::Rotated, product, attention: None }
    }

    pub(super) fn portable() -> Self {
        Self::general("f32", Takes::All, float::kernel())
    }

    /// Returns `x Wᵀ` for one weight.
    pub(super) fn multiply(&self, x: &[f32], weight: &PackedMatrix) -> Vec<f32> {
        self.multiply_with_cache(x, weight, l2_bytes())
    }

    pub(super) fn multiply_with_cache(
        &self,
        x: &[f32],
        weight: &PackedMatrix,
        cache_bytes: usize,
    ) -> Vec<f32> {
        let [d_out, d_in] = weight.shape();
        let mut output = vec![0.0; x.len() / d_in * d_out];
        let mut tokens: Vec<_> = output.chunks_mut(d_out).collect();
        let parts = std::slice::from_ref(weight);
        (self.product)(Product { x, parts, output: &mut tokens, cache_bytes });
        output
    }

    /// Whether it agrees with the F32 kernel, within the rounding of its factors; or in every bit with
    /// [`exact_product`].
    pub(super) fn is_right(&self) -> bool {
        let encoding = if let Takes::Only(only) = &self.takes { only } else { &Encoding::Q4K };
        let x = normal(1, 0, Purpose::Latents, 40 * 2 * DEPTH);
        let (weight, expected, error_max) = if self.takes == Takes::Rotated {
            let weight = random_int8([40, 2 * DEPTH]);
            (weight.clone(), exact_product(&x, &weight), 0.0)
        } else {
            let weight = random(encoding, [40, 2 * DEPTH]);
            (weight.clone(), Self::portable().multiply(&x, &weight), 0.015)
        };
        let error = distance(&self.multiply(&x, &weight), &expected);
        let is_right = error <= error_max;
        if !is_right {
            tracing::warn!(
                kernel = self.name,
                error,
                "a CPU kernel fails its check and is not used"
            );
        }
        is_right
    }
}

/// The fastest first.
static KERNELS: LazyLock<Vec<Candidate>> = LazyLock::new(|| {
    let mut kernels = candidates(Isa::current());
    kernels.retain(Candidate::is_right);
    kernels.extend([Candidate::exact(int8::portable()), Candidate::portable()]);
    kernels
});

/// Returns the kernels of an instruction set; none if the processor lacks it.
#[cfg(target_arch = "x86_64")]
pub(super) fn candidates(isa: Isa) -> Vec<Candidate> {
    use super::amx::hardware as amx;
    use super::bf16::Bf16;
    use super::bytes::Bytes;
    use super::k_quants::KQuant;
    use super::vector::hardware::{avx_vnni, avx2, avx512, avx512_bf16, avx512_vnni};
    use super::words::Words;

    let q8 = |run| Candidate::new("q8", Takes::Only(Encoding::Q8_0), Kernel::<Bytes<32>>::of(run));
    let i8 = |run| Candidate::new("i8", Takes::FewBits, Kernel::<Bytes<256>>::of(run));
    let i16 = |run| Candidate::general("i16", Takes::Integers, Kernel::<Words>::of(run));
    let q4 = |run| Candidate::new("q4", Takes::Only(Encoding::Q4K), Kernel::<KQuant<4>>::of(run));
    let q5 = |run| Candidate::new("q5", Takes::Only(Encoding::Q5K), Kernel::<KQuant<5>>::of(run));
    let q6 = |run| Candidate::new("q6", Takes::Only(Encoding::Q6K), Kernel::<KQuant<6>>::of(run));
    let split = |run| Candidate::exact(Kernel::<Int8<true>>::of(run));
    let int8 = |run| Candidate::exact(Kernel::<Int8<false>>::of(run));
    match isa {
        _ if !isa.is_supported() => Vec::new(),
        Isa::Base => Vec::new(),
        Isa::Avx2 => vec![q4(avx2), q5(avx2), q6(avx2), i16(avx2), split(avx2)],
        Isa::AvxVnni => vec![q8(avx_vnni), i8(avx_vnni), i16(avx_vnni), int8(avx_vnni)],
        // Without VNNI, 16-bit products take two instructions on the two ports that F32 has too.
        Isa::Avx512 => vec![q4(avx512), q5(avx512), q6(avx512), split(avx512)],
        Isa::Avx512Vnni => {
            vec![q8(avx512_vnni), i8(avx512_vnni), i16(avx512_vnni), int8(avx512_vnni)]
        }
        Isa::Avx512Bf16 => {
            let bf16 = Candidate::general("bf16", Takes::All, Kernel::<Bf16>::of(avx512_bf16));
            vec![q8(avx512_vnni), i8(avx512_vnni), bf16, int8(avx512_vnni)]
        }
        Isa::Amx => vec![
            Candidate::new("amx-i8", Takes::FewBits, amx::BYTES),
            Candidate::general("amx-bf16", Takes::All, amx::BF16),
            Candidate::exact(amx::INT8),
        ],
    }
}

#[cfg(not(target_arch = "x86_64"))]
pub(super) fn candidates(_: Isa) -> Vec<Candidate> {
    Vec::new()
}

/// Returns the names of the kernels in use, as `q8+i8+bf16+f32`. Those of `int8` are left out,
/// because they all give the same bits.
pub(crate) fn instructions() -> String {
    let inexact = KERNELS.iter().filter(|kernel| kernel.takes != Takes::Rotated);
    inexact.map(|kernel| kernel.name).collect::<Vec<_>>().join("+")
}

/// Computes `x Wᵀ`, where `W` is the parts one after another, each with the fastest kernel for it.
///
/// # Shapes
/// - x: `[tokens, in]`; output: `[tokens, out]`
pub(in super::super) fn linear(x: &[f32], parts: &[PackedMatrix], output: &mut [f32]) {
    let kernel = |part: &PackedMatrix| {
        let found = KERNELS.iter().position(|kernel| kernel.takes.includes(part));
        found.expect("the portable kernels take every weight")
    };
    let width = |parts: &[PackedMatrix]| parts.iter().map(|part| part.shape()[0]).sum::<usize>();
    let (d_out, mut first) = (width(parts), 0);
    for parts in parts.chunk_by(|a, b| kernel(a) == kernel(b)) {
        let columns = first..first + width(parts);
        let mut tokens: Vec<_> =
            output.chunks_mut(d_out).map(|token| &mut token[columns.clone()]).collect();
        let product = Product { x, parts, output: &mut tokens, cache_bytes: l2_bytes() };
        (KERNELS[kernel(&parts[0])].product)(product);
        first = columns.end;
    }
}

/// As [`super::super::attention::attend`] without a mask, a block of keys at a time, and in 16
/// bits if that is faster here.
pub(in super::super) fn attend(qkv: [Rows; 3], heads: [usize; 3], output: &mut [f32]) {
    match KERNELS.iter().find_map(|kernel| kernel.attention.as_ref()) {
        Some(attention) if heads[2] <= DEPTH => attention(qkv, heads, output),
        _ => super::super::attention::attend(qkv, heads, false, output),
    }
}

pub(super) fn random(encoding: &Encoding, shape: [usize; 2]) -> PackedMatrix {
    let values = normal(shape[0] as u64, 0, Purpose::Posterior, shape[0] * shape[1]);
    let mut bytes = vec![0; encoding.bytes(values.len())];
    encoding.quantize(&values, &mut bytes);
    PackedMatrix::new(encoding.clone(), shape, bytes, None)
}

pub(super) fn random_int8(shape: [usize; 2]) -> PackedMatrix {
    let values = normal(shape[0] as u64, 0, Purpose::Posterior, shape[0] * shape[1]);
    PackedMatrix::int8(values, shape).expect("a shape for INT8")
}

/// Returns `x Wᵀ` for a rotated weight, by plain loops.
pub(super) fn exact_product(x: &[f32], weight: &PackedMatrix) -> Vec<f32> {
    let (d_in, group) = (weight.shape()[1], weight.rotation().expect("a rotated matrix"));
    let (mut output, mut bytes) = (Vec::new(), vec![0; d_in]);
    for token in x.chunks(d_in) {
        let scale = quantize_row(&mut token.to_vec(), group, &mut bytes);
        let rows = weight.bytes().chunks(d_in).zip(weight.row_scales());
        output.extend(rows.map(|(row, own)| rescaled(dot(&bytes, row), scale, *own)));
    }
    output
}

/// Returns `|got - expected| / |expected|`.
pub(super) fn distance(got: &[f32], expected: &[f32]) -> f32 {
    let error: f32 = got.iter().zip(expected).map(|(a, b)| (a - b) * (a - b)).sum();
    (error / expected.iter().map(|value| value * value).sum::<f32>()).sqrt()
}
