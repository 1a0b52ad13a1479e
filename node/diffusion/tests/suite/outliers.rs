//! Generated outliers are as large as the trained model's, and break the same 8-bit format.

use atelier_diffusion::noise::{Purpose, normal};
use atelier_diffusion::synthetic::{self, Channels};
use atelier_diffusion::tap::{Tap, values};
use burn_flex::{Flex, FlexDevice};
use burn_tensor::{Tensor, TensorData};
use tempfile::TempDir;

use crate::precision::distance;
use crate::support::load;
use crate::synthetic::{SMALL, recipe};

/// One block of the published width, since a token's largest value is at most √10,240 times its RMS.
const REAL_WIDTH: [&str; 6] = [
    "transformer.dim=3840",
    "transformer.n_heads=30",
    "transformer.n_kv_heads=30",
    "transformer.axes_dims=[32, 48, 48]",
    "transformer.n_layers=1",
    "transformer.n_refiner_layers=0",
];
const HIDDEN: usize = 10_240;
/// The largest value of E4M3.
const FP8_MAX: f32 = 448.0;

fn random<const D: usize>(seed: u64, shape: [usize; D]) -> Tensor<Flex, D> {
    let values = normal(seed, 0, Purpose::Latents, shape.iter().product());
    Tensor::from_data(TensorData::new(values, shape), &FlexDevice)
}

/// Returns the inputs of `layers.0.feed_forward.w2` for 64 image tokens and a prompt of 12.
fn hidden_values() -> Vec<f32> {
    let folder = TempDir::new().expect("a folder");
    let recipe = recipe(&[&SMALL[..], &REAL_WIDTH].concat());
    synthetic::write_with(folder.path(), &recipe, Channels::WithOutliers, &mut |_, _| {})
        .expect("a checkpoint");
    let model = load(folder.path()).expect("a model").transformer;

    let mut hidden = Vec::new();
    let mut look = |name: &str, _, values| {
        if name == "layers.0.feed_forward.hidden" {
            hidden = values;
        }
    };
    let caption = model.embed_caption(random(1, [12, 32]), &mut Tap::closed());
    let sequence = model.sequence([16, 16], &[&caption], &FlexDevice);
    model.forward(
        random(2, [1, 16, 16, 16]),
        &[0.3],
        &[&caption],
        &sequence,
        &mut Tap::open(&mut look),
    );
    hidden
}

fn largest(values: &[f32]) -> f32 {
    values.iter().fold(0.0, |most, value| value.abs().max(most))
}

fn median(values: impl Iterator<Item = f32>) -> f32 {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f32::total_cmp);
    values[values.len() / 2]
}

/// Rounds to E4M3, with one scale for each group of so many values.
fn through_fp8(values: &[f32], group: usize) -> Vec<f32> {
    let rounded = |value: f32| {
        // Three bits follow the leading one, and the least exponent is -6.
        let step = (value.abs().log2().floor().max(-6.0) - 3.0).exp2();
        (value / step).round_ties_even() * step
    };
    let groups = values.chunks(group).map(|group| (group, largest(group) / FP8_MAX));
    groups
        .flat_map(|(group, scale)| group.iter().map(move |it| rounded(it / scale) * scale))
        .collect()
}

#[test]
fn the_inputs_of_w2_need_a_scale_for_each_token() {
    let hidden = hidden_values();
    let rms = |token: &[f32]| (token.iter().map(|it| it * it).sum::<f32>() / HIDDEN as f32).sqrt();
    let peak = largest(&hidden);
    let ratio = median(hidden.chunks(HIDDEN).map(|token| largest(token) / rms(token)));
    println!("the largest input is {peak}, and a token's is {ratio} times its RMS");
    assert!((300_000.0..380_000.0).contains(&peak));
    assert!((96.0..100.0).contains(&ratio));

    // A norm follows `w2`, so each token counts alike, however small it is.
    let (tokens, w2) = (hidden.len() / HIDDEN, random(3, [HIDDEN, 256]));
    let product = |x: Vec<f32>| {
        values(
            Tensor::from_data(TensorData::new(x, [tokens, HIDDEN]), &FlexDevice).matmul(w2.clone()),
        )
    };
    let exact = product(hidden.clone());
    let error = |group: usize| {
        let lossy = product(through_fp8(&hidden, group));
        let errors = lossy.chunks(256).zip(exact.chunks(256)).map(|(a, b)| distance(a, b));
        errors.sum::<f32>() / tokens as f32
    };
    let (of_tensor, of_rows) = (error(hidden.len()), error(HIDDEN));
    println!("one scale costs {of_tensor} of a token's output, and row scales {of_rows}");
    assert!(of_tensor > 0.2);
    assert!(of_rows < 0.03);
}
