//! What a change does to the computations that a picture is made of, on the CPU and in half a minute.
//!
//! `cargo bench -p atelier-diffusion --bench kernels` compares with its last run, `-- --save-baseline NAME` and
//! `-- --baseline NAME` with a named one; a word behind `--` runs only what has it in its name. Sizes are those of
//! the bundled model at 128×128 and of the medium one at 256×256. Whole stages beside PyTorch: `make bench-engine`.

use std::hint::black_box;
use std::path::Path;
use std::time::Duration;

use atelier_diffusion::Pipeline;
use atelier_diffusion::kernels::{ConvKind, Kernels, Mask};
use atelier_diffusion::noise::{Purpose, normal};
use atelier_diffusion::synthetic::{self, Recipe, Scale};
use atelier_diffusion::tap::Tap;
use atelier_diffusion::weights::Precision;
use burn::backend::flex::{Flex, FlexDevice};
use burn::tensor::{DType, Tensor, TensorData};
use criterion::Criterion;

/// Tokens of the prompt, with padding.
const CAPTION: usize = 32;

fn main() {
    // Short rounds: a change that matters here is one of several hundredths.
    let (warm_up, measured) = (Duration::from_millis(500), Duration::from_secs(2));
    let quick = Criterion::default().sample_size(20).warm_up_time(warm_up);
    let mut criterion = quick.measurement_time(measured).configure_from_args();
    block(&mut criterion);
    attention(&mut criterion);
    convolution(&mut criterion);
    criterion.final_summary();
}

fn random<const D: usize>(shape: [usize; D]) -> Tensor<Flex, D> {
    let drawn = normal(1, 0, Purpose::Latents, shape.iter().product());
    Tensor::from_data(TensorData::new(drawn, shape), (&FlexDevice, DType::F32))
}

/// A whole block of the transformer: modulation, attention and feed-forward.
fn block(criterion: &mut Criterion) {
    let toy = Path::new(env!("CARGO_MANIFEST_DIR")).join("../diffusion/toy/model");
    let folder = tempfile::tempdir().expect("a temporary folder");
    let medium = folder.path().join("medium");
    let mut settings = Scale::Medium.settings();
    settings.push("transformer.n_layers=1".parse().expect("a setting"));
    let recipe = Recipe { settings, transformer: Precision::F32, seed: 0 };
    synthetic::write(&medium, &recipe, &mut |_, _| {}).expect("a generated model");
    let mut group = criterion.benchmark_group("block");
    for (name, directory, edge) in [("toy", &toy, 128), ("medium", &medium, 256)] {
        let model = Pipeline::<Flex>::load(directory, &FlexDevice, &mut |_| {}).expect("a model");
        let (transformer, config) = (&model.transformer, &model.config.transformer);
        let features = random([CAPTION, config.cap_feat_dim]);
        let caption = transformer.embed_caption(features, &mut Tap::closed());
        let sequence =
            transformer.sequence(model.latents_size(edge, edge), &[&caption], &FlexDevice);
        let tokens = sequence.image_tokens_padded() + CAPTION;
        let (x, c) = (random([1, tokens, config.dim]), random([1, config.modulation_dim()]));
        group.bench_function(format!("{name} {tokens}x{}", config.dim), |bench| {
            bench.iter(|| black_box(transformer.block(x.clone(), &c, &sequence)));
        });
    }
}

/// Attention by tokens, heads and channels of a head; the last is the autoencoder's.
fn attention(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("attention");
    for [tokens, heads, width] in [[96, 6, 32], [288, 6, 64], [1024, 1, 128]] {
        let x = random([1, tokens, heads, width]);
        group.bench_function(format!("{tokens}x{heads}x{width}"), |bench| {
            bench.iter(|| {
                black_box(Flex::attend(x.clone(), x.clone(), x.clone(), &Mask::None));
            });
        });
    }
}

/// Convolutions of 3×3 by channels and edge, as the decoder has them at its begin and at its end.
fn convolution(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("conv");
    for [channels, edge] in [[64, 16], [16, 128], [128, 32], [32, 256]] {
        let x = random([1, channels, edge, edge]);
        let (weight, bias) = (random([channels, channels, 3, 3]), random([channels]));
        group.bench_function(format!("{channels}x{edge}x{edge}"), |bench| {
            bench.iter(|| {
                black_box(Flex::convolve(x.clone(), weight.clone(), bias.clone(), ConvKind::Same));
            });
        });
    }
}
