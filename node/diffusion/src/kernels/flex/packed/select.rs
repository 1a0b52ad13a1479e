//! Chooses the kernels for this processor, once.
//!
//! A kernel is used only after it has computed a small product like the portable one.

use std::sync::LazyLock;

use pulp::Arch;

use super::float::Float;
use super::{DEPTH, Kernel, product};
use crate::noise::{Purpose, normal};
use crate::weights::{Encoding, PackedMatrix};

type Product = Box<dyn Fn(&[f32], &[PackedMatrix]) -> Vec<f32> + Send + Sync>;

/// A kernel that this processor has.
struct Candidate {
    name: &'static str,
    /// Whether it is only for GGUF's block types.
    is_integer: bool,
    product: Product,
}

impl Candidate {
    fn new(name: &'static str, is_integer: bool, kernel: impl Kernel + Send + 'static) -> Self {
        Self { name, is_integer, product: Box::new(move |x, parts| product(kernel, x, parts)) }
    }

    /// Whether it agrees with the F32 kernel, within the rounding of its activations.
    fn is_right(&self) -> bool {
        let x = normal(1, 0, Purpose::Latents, 40 * 2 * DEPTH);
        let parts = [random(&Encoding::Q8_0, [40, 2 * DEPTH])];
        let error = distance(&(self.product)(&x, &parts), &product(Float(Arch::new()), &x, &parts));
        let is_right = error < 0.01;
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
    let mut kernels = detect();
    kernels.retain(Candidate::is_right);
    kernels.push(Candidate::new("f32", false, Float(Arch::new())));
    kernels
});

fn detect() -> Vec<Candidate> {
    #[cfg(target_arch = "x86_64")]
    let found = [
        super::amx::hardware::detect().map(|kernel| Candidate::new("amx", false, kernel)),
        super::vnni::detect().map(|kernel| Candidate::new("vnni", true, kernel)),
        super::bf16::detect().map(|kernel| Candidate::new("bf16", false, kernel)),
    ];
    #[cfg(not(target_arch = "x86_64"))]
    let found: [Option<Candidate>; 0] = [];
    found.into_iter().flatten().collect()
}

fn kernel(is_integer: bool) -> &'static Candidate {
    let found = KERNELS.iter().find(|kernel| is_integer || !kernel.is_integer);
    found.expect("the F32 kernel takes every weight")
}

/// Returns the names of the kernels for other weights and for GGUF's block types, as `bf16+vnni`.
pub(crate) fn instructions() -> String {
    format!("{}+{}", kernel(false).name, kernel(true).name)
}

/// As [`product`], with the fastest kernel for the weight.
pub(in super::super) fn linear(x: &[f32], parts: &[PackedMatrix]) -> Vec<f32> {
    let is_blocks =
        |part: &PackedMatrix| part.encoding().block().is_some_and(|(values, _)| values > 1);
    (kernel(parts.iter().all(is_blocks)).product)(x, parts)
}

fn random(encoding: &Encoding, shape: [usize; 2]) -> PackedMatrix {
    let values = normal(shape[0] as u64, 0, Purpose::Posterior, shape[0] * shape[1]);
    let mut bytes = vec![0; encoding.bytes(values.len())];
    encoding.quantize(&values, &mut bytes);
    PackedMatrix::new(encoding.clone(), shape, bytes, None)
}

/// Returns `|got - expected| / |expected|`.
fn distance(got: &[f32], expected: &[f32]) -> f32 {
    let error: f32 = got.iter().zip(expected).map(|(a, b)| (a - b) * (a - b)).sum();
    (error / expected.iter().map(|value| value * value).sum::<f32>()).sqrt()
}

#[cfg(test)]
mod tests {
    use super::super::{amx, bf16, vnni};
    use super::*;

    /// Each kernel on a model of its instructions, and on the real ones where the processor has them.
    fn kernels() -> Vec<Candidate> {
        let tiles = bf16::Pairs(|rows, panels, sums| {
            amx::accumulate(&mut [[[0_u32; 16]; 16]; 8], rows, panels, sums);
        });
        let mut kernels = vec![
            Candidate::new("f32", false, Float(Arch::new())),
            Candidate::new("f32, portable", false, Float(Arch::Scalar)),
            Candidate::new("amx, model", false, tiles),
            Candidate::new("bf16, model", false, bf16::Pairs(bf16::accumulate::<[u32; 16]>)),
            Candidate::new("vnni, model", true, vnni::Bytes(vnni::accumulate::<[u32; 16]>)),
        ];
        #[cfg(target_arch = "x86_64")]
        kernels.extend(
            pulp::x86::V3::try_new()
                .map(|v3| Candidate::new("f32, avx2", false, Float(Arch::V3(v3)))),
        );
        kernels.extend(detect());
        kernels
    }

    fn exact(x: &[f32], parts: &[PackedMatrix]) -> Vec<f32> {
        let d_in = parts[0].shape()[1];
        let rows = parts.iter().flat_map(|part| (0..part.shape()[0]).map(move |row| (part, row)));
        let mut weight = vec![0.0; rows.clone().count() * d_in];
        weight.chunks_mut(d_in).zip(rows).for_each(|(out, (part, row))| part.widen_row(row, out));
        let dot =
            |x: &[f32], w: &[f32]| x.iter().zip(w).map(|(x, w)| f64::from(x * w)).sum::<f64>();
        x.chunks(d_in).flat_map(|x| weight.chunks(d_in).map(move |w| dot(x, w) as f32)).collect()
    }

    #[test]
    fn every_kernel_gives_the_product_of_every_shape() {
        use Encoding::{Bf16, Q4K, Q6K, Q8_0};
        // Less than a tile; several tasks and parts; several blocks of tokens; a last, short span.
        let cases = [
            (1, 5, vec![(Bf16, 1)]),
            (33, 512, vec![(Q8_0, 150), (Q4K, 37), (Q6K, 20), (Bf16, 9)]),
            (401, 32, vec![(Q8_0, 13)]),
            (7, 288, vec![(Bf16, 35), (Q8_0, 3)]),
        ];
        for (tokens, d_in, parts) in cases {
            let parts: Vec<_> =
                parts.iter().map(|(kind, rows)| random(kind, [*rows, d_in])).collect();
            // Beyond the range of F16, as this model's activations are.
            let x = normal(3, 0, Purpose::Latents, tokens * d_in);
            let x: Vec<f32> = x.into_iter().map(|value| value * 1e8).collect();
            let expected = exact(&x, &parts);
            for Candidate { name, product, .. } in kernels() {
                let got = product(&x, &parts);
                let bound = if name.starts_with("f32") { 1e-6 } else { 0.02 };
                assert_eq!(got.len(), expected.len());
                assert!(distance(&got, &expected) < bound, "{name}, {tokens} tokens, {parts:?}");
            }
        }
    }

    #[test]
    fn a_value_that_is_not_finite_reaches_its_own_token_only() {
        for bad in [f32::NAN, f32::INFINITY] {
            let mut x = vec![1.0; 2 * 64];
            x[70] = bad;
            for Candidate { name, product, .. } in kernels() {
                let y = product(&x, &[random(&Encoding::Q8_0, [3, 64])]);
                let finite: Vec<bool> = y.iter().map(|value| value.is_finite()).collect();
                assert_eq!(finite, [true, true, true, false, false, false], "{name}, {bad}");
            }
        }
    }

    #[test]
    fn only_a_kernel_that_miscomputes_fails_the_check() {
        assert!(kernels().iter().all(Candidate::is_right));
        assert!(!Candidate::new("idle", false, bf16::Pairs::<12>(|_, _, _| {})).is_right());
    }
}
