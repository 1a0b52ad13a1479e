//! Our kernels for Hopper. Where they are in use, the other tests of attention and INT8 run them too.

use atelier_diffusion::backend::Card;
use atelier_diffusion::kernels::{Kernels, Mask, hopper_ptx, plain};
use atelier_diffusion::tap::values;
use burn_cuda::Cuda;

use super::{among_others, assert_near, exact, random, sent};

/// Else the other tests would pass by the kernels that stand in for them.
#[test]
fn they_are_used_on_hopper_unless_they_are_named() {
    let card = Card::first().expect("a GPU");
    let without = std::env::var("ATELIER_CUDA_WITHOUT").unwrap_or_default();
    let is_hopper = ["H100", "H200", "H800"].iter().any(|name| card.name.contains(name));
    if is_hopper || card.name.contains("Simulated") {
        assert_eq!(card.kind.ends_with("-hopper"), is_hopper && !without.contains("hopper"));
    }
    assert_eq!(card.check_fp8_attention().is_ok(), card.kind.ends_with("-hopper"));
}

/// `make card` assembles what this writes.
#[test]
fn they_compile() {
    let kernels = hopper_ptx().expect("NVRTC takes them");
    assert_eq!(
        kernels.iter().filter(|ptx| ptx.contains("wgmma.mma_async")).count(),
        kernels.len() - 1
    );
    if let Some(folder) = std::env::var_os("CARD_PTX") {
        for (at, ptx) in kernels.iter().enumerate() {
            let path = std::path::Path::new(&folder).join(format!("hopper-{at}.ptx"));
            std::fs::write(path, ptx).expect("a file");
        }
    }
}

/// Large enough for Hopper's own product, with a rest of tokens, of columns and of inputs.
#[test]
fn a_large_gated_product_is_that_of_the_cpu() {
    let is_emulated = Card::first().expect("a GPU").name.contains("Simulated");
    let [tokens, d_in, d_out] = if is_emulated { [5, 24, 32] } else { [2050, 2056, 2064] };
    let (x, weight) = (random(1, [tokens, d_in]), random(2, [d_out, d_in]) / 32.0);
    let (expected, matrix) =
        (x.clone().matmul(weight.clone().transpose()), Cuda::matrix(sent(&weight)));
    assert_near(Cuda::project(sent(&x), &matrix), expected.clone(), 1.0);
    assert_near(Cuda::project_gated(sent(&x), &matrix), plain::swiglu(expected), 4.0);
}

#[test]
fn attention_in_fp8_follows_values_of_any_size_or_is_that_of_bf16() {
    let has_fp8 = Card::first().expect("a GPU").check_fp8_attention().is_ok();
    let (tokens, mask) = (300, Mask::Lengths(vec![129, 297]));
    let [q, k, v] = [1, 2, 3].map(|seed| random(seed, [2, tokens, 2, 128]));
    // Far beyond FP8's range, and another scale for each tile of keys.
    let tile = v.clone().narrow(1, 128, 128) * 4.0;
    let v = v.slice_assign([0..2, 128..256, 0..2, 0..128], tile) * 131_072.0;

    let ours = values(Cuda::attend_in_fp8([sent(&q), sent(&k), among_others(&v)], &mask));

    let expected = values(plain::attend(q, k, v, &mask));
    let apart: f32 = ours.iter().zip(&expected).map(|(a, b)| (a - b).powi(2)).sum();
    let error = (apart / expected.iter().map(|value| value * value).sum::<f32>()).sqrt();
    println!("the relative error is {error:.4}");
    let allowed = if has_fp8 { 0.02..0.08 } else { 0.0..0.005 };
    assert!(allowed.contains(&error));
}

/// Each of many equal terms is too small for the tensor cores' own sums in FP8.
#[test]
fn attention_in_fp8_keeps_the_mean_of_many_values() {
    let is_emulated = Card::first().expect("a GPU").name.contains("Simulated");
    let keys = if is_emulated { 200 } else { 16_416 };
    let [q, k, v] =
        [(1, 4), (2, keys), (3, keys)].map(|(seed, rows)| random(seed, [1, rows, 1, 128]));
    let v = exact(v + 4.0);

    let ours = Cuda::attend_in_fp8([&q, &k, &v].map(sent), &Mask::None);

    assert_near(ours, plain::attend(q, k, v, &Mask::None), 2.0);
}
