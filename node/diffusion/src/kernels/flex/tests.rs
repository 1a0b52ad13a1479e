//! Each kernel against the plain one.

use super::*;
use crate::kernels::Then;
use crate::noise::{Purpose, normal};
use crate::tap::values;
use burn_flex::FlexDevice;
use burn_tensor::TensorData;

fn random<const D: usize>(seed: u64, shape: [usize; D]) -> Tensor<Flex, D> {
    let drawn = normal(seed, 0, Purpose::Latents, shape.iter().product());
    Tensor::from_data(TensorData::new(drawn, shape), (&FlexDevice, DType::F32))
}

fn assert_near<const D: usize>(ours: Tensor<Flex, D>, plain: Tensor<Flex, D>) {
    assert_eq!(ours.dims(), plain.dims());
    for (a, b) in values(ours).into_iter().zip(values(plain)) {
        assert!((a - b).abs() <= 4e-6 * b.abs().max(1.0), "{a} is not {b}");
    }
}

#[test]
fn exp_is_within_two_units_of_the_last_place() {
    let mut worst = 0.0_f64;
    for i in -870_000..880_000_i32 {
        let x = i as f32 * 1e-4;
        let exact = f64::from(x).exp();
        worst = worst.max((f64::from(exp(x)) - exact).abs() / exact);
    }
    assert!(worst < 2.0 * f64::from(f32::EPSILON), "{worst:e}");
    assert!(exp(f32::NAN).is_nan());
    assert!(exp(1e30).is_finite());
    assert!(exp(f32::NEG_INFINITY) < 1.3e-38);
}

#[test]
fn each_kernel_means_what_the_plain_one_does() {
    let x = random(1, [2, 37, 6, 10]);
    let (w, b) = (random(2, [10]), random(3, [6]));
    assert_near(
        Flex::rms_norm(x.clone(), w.clone(), 1e-5),
        plain::rms_norm(x.clone(), w.clone(), 1e-5),
    );
    assert_near(Flex::silu(x.clone()), plain::silu(x.clone()));
    assert_near(Flex::swiglu(x.clone()), plain::swiglu(x.clone()));
    let heads = x.clone().narrow(2, 2, 3);
    for batch in [1, 2] {
        let rope = Rope { cos: random(5, [batch, 37, 5]), sin: random(6, [batch, 37, 5]) };
        for pairs in [Pairs::Adjacent, Pairs::Halves] {
            let plain = plain::rotate(plain::rms_norm(heads.clone(), w.clone(), 0.1), &rope, pairs);
            assert_near(Flex::rms_norm_rotated(heads.clone(), w.clone(), 0.1, &rope, pairs), plain);
        }
    }
    let pixels = x.swap_dims(1, 2);
    for then in [Then::Nothing, Then::Silu] {
        let affine = [b.clone(), random(7, [6])];
        let plain = plain::group_norm(pixels.clone(), affine.clone(), 3, 1e-6, then);
        assert_near(Flex::group_norm(pixels.clone(), affine, 3, 1e-6, then), plain);
    }
}

#[test]
fn a_linear_layer_means_what_the_plain_one_does() {
    for [rows, d_in, d_out] in [[1, 1, 1], [7, 33, 64], [203, 300, 150]] {
        let (x, weight) = (random(1, [rows, d_in]), random(2, [d_out, d_in]).mul_scalar(0.03));
        let plain = x.clone().matmul(weight.clone().transpose());
        assert_near(Flex::project(x, &Flex::matrix(weight)), plain);
    }
}

#[test]
fn a_linear_layer_in_bf16_is_rounded_once() {
    for [rows, d_in, d_out] in [[1, 1, 1], [7, 300, 24], [70, 33, 53]] {
        let [x, weight] =
            [random(1, [rows, d_in]), random(2, [d_out, d_in])].map(|x| x.cast(DType::BF16));
        let ours = Flex::project(x.clone(), &Flex::matrix(weight.clone()));
        let exact = x.cast(DType::F32).matmul(weight.cast(DType::F32).transpose());
        assert_eq!((ours.dims(), ours.dtype()), (exact.dims(), DType::BF16));
        for (a, b) in values(ours).into_iter().zip(values(exact)) {
            assert!((a - b).abs() <= b.abs() / 256.0 + 1e-4, "{a} is not {b}");
        }
    }
}

/// With `out` channels, and weights of a deviation.
fn check_convolution(dims: [usize; 4], kind: ConvKind, out: usize, deviation: f32) {
    let weight = random(2, [out, dims[1], kind.edge(), kind.edge()]).mul_scalar(deviation);
    let [ours, plain] = [Flex::convolve, plain::convolve::<Flex>]
        .map(|convolve| convolve(random(1, dims), weight.clone(), random(3, [out]), kind));
    assert_near(ours, plain);
}

#[test]
fn convolutions_mean_what_the_plain_ones_do() {
    // Less than a block, exactly one, and several with a rest each way.
    for dims in [[1, 1, 1, 1], [2, 3, 2, 5], [1, 4, 8, 64], [2, 21, 19, 131]] {
        for kind in [ConvKind::Same, ConvKind::Up, ConvKind::Point] {
            check_convolution(dims, kind, 7, 0.03);
        }
    }
    for dims in [[1, 1, 2, 2], [2, 3, 4, 5], [1, 4, 16, 128], [2, 21, 19, 263]] {
        check_convolution(dims, ConvKind::Down, 7, 0.03);
    }
    // Channels enough for Winograd's way.
    for dims in [[1, 32, 1, 1], [2, 33, 19, 131]] {
        check_convolution(dims, ConvKind::Same, 35, 0.02);
    }
}

#[test]
fn convolutions_of_many_channels_mean_what_the_plain_ones_do() {
    // One pixel; several runs in a band, with a rest each way; more runs across than one product takes.
    for dims in [[1, 128, 1, 1], [2, 131, 19, 7], [1, 128, 5, 135], [1, 128, 2, 261]] {
        for kind in [ConvKind::Same, ConvKind::Up] {
            let weight = random(2, [133, dims[1], 3, 3]).mul_scalar(0.03);
            let [ours, plain] = [Flex::convolve, plain::convolve::<Flex>]
                .map(|convolve| convolve(random(1, dims), weight.clone(), random(3, [133]), kind));
            assert_eq!(ours.dims(), plain.dims());
            let worst = (ours - plain).abs().max().into_scalar();
            assert!(worst < 1e-4, "{dims:?}, {kind:?}: {worst}");
        }
    }
}

#[test]
fn a_modulated_norm_has_the_bytes_of_its_parts() {
    let (x, weight, residual) = (random(1, [2, 37, 50]), random(2, [50]), random(3, [2, 37, 50]));
    let factor = random(4, [6, 1, 50]).narrow(0, 2, 2);
    let parts = Flex::rms_norm(x.clone(), weight.clone(), 1e-5) * factor.clone() + residual.clone();
    let fused = Flex::rms_norm_modulated(x, weight, 1e-5, Some(factor), Some(residual));
    assert_eq!(values(fused), values(parts));
}

#[test]
fn attention_means_what_the_plain_one_does() {
    for (batch, heads, kv_heads) in [(1, 4, 4), (2, 4, 2), (1, 1, 1)] {
        // Each is some heads of a wider tensor.
        let [q, k, v] = [(9, heads), (10, kv_heads), (11, kv_heads)].map(|(seed, heads)| {
            random(seed, [batch, 37, heads + 2, 16]).mul_scalar(3.0).narrow(2, 1, heads)
        });
        for mask in [Mask::None, Mask::Causal, Mask::Lengths((21..21 + batch).collect())] {
            let [ours, plain] = [Flex::attend, plain::attend::<Flex>]
                .map(|attend| attend(q.clone(), k.clone(), v.clone(), &mask));
            assert_near(ours, plain);
        }
    }
}

#[test]
fn attention_in_parts_is_the_whole() {
    // More queries than a task has, and a last part that is shorter.
    let [q, k, v] = [12, 13, 14].map(|seed| random(seed, [1, 2100, 1, 8]));
    for mask in [Mask::None, Mask::Causal] {
        let plain = plain::attend(q.clone(), k.clone(), v.clone(), &mask);
        assert_near(Flex::attend(q.clone(), k.clone(), v.clone(), &mask), plain);
    }
}

#[test]
fn a_value_that_is_no_number_stays_one_through_attention() {
    let mut drawn = vec![0.5_f32; 32];
    drawn[5] = f32::NAN;
    let q = Tensor::<Flex, 4>::from_data(TensorData::new(drawn, [1, 8, 1, 4]), &FlexDevice);
    let out = values(Flex::attend(q.clone(), q.clone(), q, &Mask::None));
    assert!(out.iter().any(|value| value.is_nan()));
}

#[test]
fn a_group_norm_of_many_values_is_exact() {
    // Far from zero, where a sum in f32 alone would lose the variance.
    let x = random(8, [1, 1, 256, 256]).mul_scalar(0.01).add_scalar(3.0);
    let affine = [Tensor::ones([1], &FlexDevice), Tensor::zeros([1], &FlexDevice)];
    let ours = values(Flex::group_norm(x.clone(), affine, 1, 1e-6, Then::Nothing));
    let x: Vec<f64> = values(x).into_iter().map(f64::from).collect();
    let mean = x.iter().sum::<f64>() / x.len() as f64;
    let variance = x.iter().map(|v| (v - mean).powi(2)).sum::<f64>() / x.len() as f64;
    let exact = x.iter().map(|v| (v - mean) / (variance + 1e-6).sqrt());
    let worst = exact.zip(ours).map(|(a, b)| (a - f64::from(b)).abs()).fold(0.0, f64::max);
    assert!(worst < 3e-5, "{worst}");
}
