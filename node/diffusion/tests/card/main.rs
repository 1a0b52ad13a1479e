//! The card's kernels beside the CPU's plain ones in F32: on a card, or on the simulated one. `make card` runs them
//! with NVIDIA's libraries and without.

mod control;
mod int8;
mod packed;
mod plans_at_startup;
mod startup;
mod streaming;
mod strips;

use std::cell::Cell;

use atelier_diffusion::backend::Card;
use atelier_diffusion::config::PipelineConfig;
use atelier_diffusion::kernels::{ConvKind, Kernels, Mask, Pairs, Rope, Then, plain};
use atelier_diffusion::layout::Layout;
use atelier_diffusion::noise::{Purpose, normal};
use atelier_diffusion::tap::{Tap, values};
use atelier_diffusion::transformer::ZImageTransformer2DModel;
use atelier_diffusion::weights::Weights;
use atelier_diffusion::{
    AnyPipeline, BackendChoice, LoadSettings, ModelSource, Precision, PrecisionChoice, Request,
    synthetic,
};
use burn_cuda::{Cuda, CudaDevice};
use burn_flex::{Flex, FlexDevice};
use burn_tensor::{DType, Tensor, TensorData};
use cubek::matmul::components::tile::TileMatmulKind;
use cubek::matmul::definition::{MatmulElems, MatmulGlobalElems};
use cubek::matmul::launch::launch_tiling::launch_ref;
use cubek::matmul::routines::BlueprintStrategy;
use cubek::matmul::routines::simple::{SimpleAlgorithm, SimpleArgs};
use cubek::std::InputBinding;

/// Relative to the working directory, which is this crate or the GPU kit.
const TOY: &str = "toy/model";
/// Wrong values that a failure shows.
const SHOWN_MAX: usize = 8;
/// What one rounding to BF16 may cost, of the value.
const ROUNDING: f32 = 1.0 / 256.0;

fn device() -> &'static CudaDevice {
    &Card::first().expect("a card; `make card` simulates one").device
}

/// Normal values that BF16 has exactly.
fn random<const D: usize>(seed: u64, shape: [usize; D]) -> Tensor<Flex, D> {
    let drawn = normal(seed, 0, Purpose::Latents, shape.iter().product());
    exact(Tensor::from_data(TensorData::new(drawn, shape), &FlexDevice))
}

/// Not by `cast`, which drops the last three bits first and so rounds some values the wrong way.
fn exact<const D: usize>(x: Tensor<Flex, D>) -> Tensor<Flex, D> {
    let dims = x.dims();
    let rounded = values(x).into_iter().map(|value| half::bf16::from_f32(value).to_f32());
    Tensor::from_data(TensorData::new(rounded.collect(), dims), &FlexDevice)
}

fn sent<const D: usize>(x: &Tensor<Flex, D>) -> Tensor<Cuda, D> {
    Tensor::from_data(x.to_data(), (device(), DType::BF16))
}

/// As the heads of a fused product lie: with others before and behind them in each row.
fn among_others(x: &Tensor<Flex, 4>) -> Tensor<Cuda, 4> {
    let [batch, tokens, heads, head_dim] = x.dims();
    let others = Tensor::full([batch, tokens, 2, head_dim], f32::NAN, &FlexDevice);
    let all = Tensor::cat(vec![others.clone(), x.clone(), others], 2);
    sent(&all.clone().flatten::<1>(0, 3)).reshape(all.dims()).narrow(2, 2, heads)
}

/// Each value is within so many roundings of itself and of a typical one.
#[track_caller]
fn assert_near<const D: usize>(ours: Tensor<Cuda, D>, plain: Tensor<Flex, D>, roundings: f32) {
    let dims = plain.dims();
    assert_eq!((ours.dims(), ours.dtype()), (dims, DType::BF16));
    let typical = plain.clone().square().mean().sqrt().into_scalar();
    let is_near = |a: f32, b: f32| (a - b).abs() <= roundings * ROUNDING * (b.abs() + typical);
    let pairs = values(ours).into_iter().zip(values(plain)).enumerate();
    let wrong: Vec<_> = pairs.filter(|(_, (a, b))| !is_near(*a, *b)).collect();
    let first = wrong.iter().take(SHOWN_MAX).map(|(at, (a, b))| format!("\n{at} is {a}, not {b}"));
    let first: String = first.collect();
    assert!(wrong.is_empty(), "{} values of {dims:?} are wrong:{first}", wrong.len());
}

/// Our attention and the simulated card might share a wrong idea of where `mma` and `ldmatrix` have their values. This
/// product of burn's uses both, and was made on real cards.
#[test]
fn the_card_lays_out_fragments_as_burn_expects() {
    let (left, right) = (random(1, [48, 64]), random(2, [64, 32]));
    let bound = |x: Tensor<Cuda, 2>| x.into_primitive().tensor().binding();
    for laid_out in [sent(&right), sent(&right.clone().transpose()).transpose()] {
        let (out, kind) = (sent(&random(3, [48, 32])), DType::BF16.into());
        let client = out.clone().into_primitive().tensor().client;
        let [a, b] = [sent(&left), laid_out].map(|x| InputBinding::new(bound(x), kind));
        let mut types =
            MatmulElems::from_globals(&MatmulGlobalElems { lhs: kind, rhs: kind, out: kind });
        let arguments = SimpleArgs { tile_matmul: TileMatmulKind::Mma, multi_rows: false };
        let routine = BlueprintStrategy::<(), SimpleAlgorithm>::Inferred(arguments);
        launch_ref(&client, a, b, bound(out.clone()), &routine, &mut types).expect("tensor cores");
        assert_near(out, left.clone().matmul(right.clone()), 1.0);
    }
}

/// Else the other tests would pass by the kernels that stand in for them.
#[test]
fn the_libraries_are_used_unless_they_are_named() {
    let (kind, without) = (
        &Card::first().expect("a card").kind,
        std::env::var("ATELIER_CUDA_WITHOUT").unwrap_or_default(),
    );
    for library in ["cublas", "cudnn"] {
        assert_eq!(kind.contains(library), !without.contains(library), "{kind}");
    }
}

#[test]
fn a_large_weight_arrives_whole() {
    let count = (4 << 20) + 1000;
    let data = TensorData::new((0..count).map(|i| i as f32).collect(), [count]);
    assert!(Cuda::<f32>::upload(data.clone(), device()).into_data() == data);
}

#[test]
fn a_linear_layer_is_rounded_once() {
    for [rows, d_in, d_out] in [[1, 256, 96], [37, 3840, 64], [5, 3, 7]] {
        let (x, weight) = (random(1, [rows, d_in]), random(2, [d_out, d_in]));
        for laid_out in [sent(&x), sent(&x.clone().transpose()).transpose()] {
            let ours = Cuda::project(laid_out, &Cuda::matrix(sent(&weight)));
            assert_near(ours, x.clone().matmul(weight.clone().transpose()), 1.0);
        }
    }
}

#[test]
fn a_projection_is_added_to_its_own_columns_of_its_own_tensor() {
    let (x, weight, y) = (random(1, [5, 16]), random(2, [24, 16]), random(3, [5, 72]));
    let (matrix, shared) = (Cuda::matrix(sent(&weight)), sent(&y));
    for first in [0, 25, 48] {
        let sum = y.clone().narrow(1, first, 24) + x.clone().matmul(weight.clone().transpose());
        let expected = y.clone().slice_assign([0..5, first..first + 24], sum);
        for target in [sent(&y), shared.clone(), sent(&y.clone().transpose()).transpose()] {
            let ours = Cuda::add_projection(target, first, sent(&x), &matrix);
            assert_near(ours, expected.clone(), 2.0);
        }
    }
    assert_near(shared, y, 0.0);
}

#[test]
fn a_convolution_is_rounded_once() {
    use ConvKind::{Down, Point, Same, Up};
    let cases = [
        (Same, 512, 16),
        (Same, 3, 16),
        (Same, 16, 3),
        (Up, 16, 16),
        (Down, 16, 16),
        (Point, 32, 16),
    ];
    for (kind, c_in, c_out) in cases {
        let (x, bias) = (random(1, [2, c_in, 6, 10]), random(3, [c_out]));
        let weight = random(2, [c_out, c_in, kind.edge(), kind.edge()]);
        println!("{kind:?} from {c_in} to {c_out} channels");
        let ours = Cuda::convolve(sent(&x), sent(&weight), sent(&bias), kind);
        assert_near(ours, plain::convolve(x, weight, bias, kind), 1.0);
    }
}

#[test]
fn a_norm_takes_its_own_items_factor_and_its_residual() {
    for dim in [3840, 10] {
        let (x, residual) = (random(1, [2, 3, dim]), random(2, [2, 3, dim]));
        let (weight, factor) = (random(3, [dim]), random(4, [2, 1, dim]));
        let normal = plain::rms_norm(x.clone(), weight.clone(), 0.1);
        assert_near(Cuda::rms_norm(sent(&x), sent(&weight), 0.1), normal.clone(), 2.0);
        let [by, to] = [&factor, &residual].map(sent).map(Some);
        let ours = |by, to| Cuda::rms_norm_modulated(sent(&x), sent(&weight), 0.1, by, to);
        assert_near(ours(by.clone(), None), normal.clone() * factor.clone(), 3.0);
        assert_near(ours(None, to.clone()), residual.clone() + normal.clone(), 3.0);
        assert_near(ours(by, to), residual + normal * factor, 4.0);
    }
}

#[test]
fn a_layer_norm_far_from_zero_keeps_its_variance() {
    for dim in [3840, 10] {
        let x = exact(random(1, [2, 3, dim]) + random(2, [2, 3, 1]) + 100.0);
        assert_near(Cuda::standardize(sent(&x), 0.1), plain::layer_norm(x, 0.1), 1.0);
    }
}

#[test]
fn pixels_and_their_flaws_are_those_of_the_cpu() {
    let image = random(1, [1, 3, 9, 15]);
    let one =
        |x: &Tensor<Flex, 4>, value: f32| x.clone().slice_fill([0..1, 2..3, 8..9, 14..15], value);
    let (flat, black) =
        (random(2, [1, 3, 1, 1]).expand(image.dims()), image.clone().abs().neg() - 1.0);
    let images = [image.clone(), one(&flat, 0.25), one(&black, -0.98)];
    let flawed = [one(&image, f32::NAN), one(&image, f32::NEG_INFINITY), flat, black];
    for (at, x) in images.into_iter().chain(flawed).enumerate() {
        let x = exact(x);
        let (ours, expected) = (Cuda::<f32>::pixels(sent(&x).cast(DType::F32)), Flex::pixels(x));
        assert_eq!((expected.is_ok(), ours), (at < 3, expected));
    }
}

#[test]
fn heads_are_normalised_and_turned() {
    use Pairs::{Adjacent, Halves};
    // More heads than a block takes at once; a head of 70 has more vectors than a warp has lanes.
    let cases = [(2, 128), (1, 10), (1, 70)]
        .map(|(batch, dim)| [Adjacent, Halves].map(|it| (it, batch, dim)));
    for (pairs, batch, head_dim) in cases.into_iter().flatten() {
        let (x, weight) = (random(1, [2, 5, 11, head_dim]), random(2, [head_dim]));
        let angles = random(3, [batch, 5, head_dim / 2]);
        let rope = Rope { cos: angles.clone().cos(), sin: angles.sin() };
        let [cos, sin] = [&rope.cos, &rope.sin].map(|x| Tensor::from_data(x.to_data(), device()));
        let ours =
            Cuda::rms_norm_rotated(among_others(&x), sent(&weight), 0.1, &Rope { cos, sin }, pairs);
        assert_near(ours, plain::rotate(plain::rms_norm(x, weight, 0.1), &rope, pairs), 3.0);
    }
}

#[test]
fn the_activation_is_gated() {
    let (gate, up) = (random(1, [7, 200]) * 4.0, random(2, [7, 200]));
    assert_near(Cuda::silu(sent(&gate)), plain::silu(gate.clone()), 1.0);
    assert_near(
        Cuda::swiglu(sent(&Tensor::cat(vec![gate.clone(), up.clone()], 1))),
        plain::silu(gate) * up,
        2.0,
    );
}

#[test]
fn a_group_norm_far_from_zero_keeps_its_variance() {
    for (channels, groups, then) in [(128, 32, Then::Silu), (6, 3, Then::Nothing)] {
        let x = exact(random(1, [2, channels, 9, 13]) + random(2, [2, channels, 1, 1]) + 100.0);
        let affine = [random(3, [channels]), random(4, [channels])];
        let ours = Cuda::group_norm(sent(&x), affine.each_ref().map(sent), groups, 0.1, then);
        assert_near(ours, plain::group_norm(x, affine, groups, 0.1, then), 2.0);
    }
}

/// Three uneven stripes of 32 channels: every lane of a group's warp has three moments to join.
#[test]
fn a_group_norm_joins_more_moments_than_a_warp_has_lanes() {
    let x = exact(random(1, [2, 64, 9, 70]) * random(2, [2, 64, 1, 1]) + random(3, [2, 1, 9, 70]));
    let affine = [random(4, [64]), random(5, [64])];
    let ours = Cuda::group_norm(sent(&x), affine.each_ref().map(sent), 2, 0.1, Then::Nothing);
    assert_near(ours, plain::group_norm(x, affine, 2, 0.1, Then::Nothing), 1.0);
}

#[test]
fn attention_has_wide_scores_and_values_beyond_f16() {
    // Several blocks with a rest, less than one, a head that is too wide for the registers, and enough for cuDNN.
    for [tokens, heads, kv_heads, head_dim] in
        [[150, 4, 2, 128], [9, 2, 2, 16], [40, 1, 1, 512], [520, 2, 2, 128]]
    {
        let [q, k, v] = [(1, heads, 4.0), (2, kv_heads, 1.0), (3, kv_heads, 131_072.0)]
            .map(|(seed, heads, size)| random(seed, [2, tokens, heads, head_dim]) * size);
        for mask in [Mask::None, Mask::Causal, Mask::Lengths(vec![tokens / 2, tokens - 3])] {
            println!("{heads} heads of {head_dim}, {kv_heads} of keys, mask {mask:?}");
            let ours = Cuda::attend(sent(&q), sent(&k), among_others(&v), &mask);
            assert_near(ours, plain::attend(q.clone(), k.clone(), v.clone(), &mask), 2.0);
        }
    }
}

#[test]
fn a_key_that_is_no_number_stays_one_through_attention() {
    for head_dim in [16, 128, 512] {
        let x = random(1, [1, 9, 1, head_dim]);
        let k = x.clone().slice_fill([0..1, 4..5, 0..1, 0..1], f32::NAN);
        let ours = Cuda::attend(sent(&x), sent(&k), sent(&x), &Mask::None);
        assert!(values(ours).iter().all(|value| value.is_nan()), "{head_dim}");
    }
}

/// The toy's rows are so short that burn copies the parts of a fused product; the real model's stay views.
#[test]
fn a_transformer_with_heads_of_the_real_width_is_that_of_the_cpu() {
    fn velocity<B: Kernels>(
        config: &PipelineConfig,
        device: &B::Device,
        precision: Precision,
    ) -> Vec<f32> {
        let made = |x: Tensor<Flex, 1>| Tensor::from_data(x.to_data(), (device, precision.dtype()));
        let seed = Cell::new(0);
        let mut weights =
            Weights::<B>::made(&Layout::of(config).transformer, device, precision, |count| {
                let values = random(seed.replace(seed.get() + 1), [count]);
                made(if count <= 256 { values } else { values / 16.0 })
            });
        let model = ZImageTransformer2DModel::load(&mut weights, &config.transformer)
            .expect("all were made");
        let (tap, width) = (&mut Tap::closed(), config.transformer.cap_feat_dim);
        let captions = [5, 40].map(|tokens| {
            model.embed_caption(made(random(1, [tokens * width])).reshape([tokens, width]), tap)
        });
        let sequence = model.sequence([6, 10], &captions.each_ref(), device);
        let latents = made(random(2, [2 * 16 * 6 * 10])).reshape([2, 16, 6, 10]);
        values(model.forward(latents, &[0.1, 0.7], &captions.each_ref(), &sequence, tap))
    }
    let narrow = ["dim=256", "n_heads=2", "n_kv_heads=2", "n_layers=1", "n_refiner_layers=1"];
    let settings = narrow.map(|set| format!("transformer.{set}").parse().expect("a setting"));
    let folder = tempfile::tempdir().expect("a temporary folder");
    let config = synthetic::write_configs(folder.path(), &settings).expect("a configuration");
    let ours = velocity::<Cuda>(&config, device(), Precision::Bf16);
    let expected = velocity::<Flex>(&config, &FlexDevice, Precision::F32);
    let apart: f32 = ours.iter().zip(&expected).map(|(a, b)| (a - b).abs()).sum();
    let share = apart / expected.iter().map(|value| value.abs()).sum::<f32>();
    println!("the card's velocity is {share:.4} of the CPU's away from it");
    assert!(share < 8.0 * ROUNDING);
}

#[test]
fn the_card_draws_the_picture_of_the_cpu_and_the_same_bytes_again() {
    let directory = TOY.as_ref();
    let [card, cpu] = [BackendChoice::Cuda, BackendChoice::Cpu]
        .map(|backend| AnyPipeline::load(backend, directory, &mut |_| {}).expect("the toy"));
    assert_same_image(&card, &cpu);
}

#[test]
fn the_gpu_generates_the_image_of_the_cpu_from_q8_0() {
    let directory = TOY.as_ref();
    let source = ModelSource::of_directory(directory).expect("the toy");
    let [gpu, cpu] = [BackendChoice::Cuda, BackendChoice::Cpu].map(|backend| {
        let settings = LoadSettings { backend, ..LoadSettings::default() };
        AnyPipeline::load_in(
            &settings,
            PrecisionChoice::Q8_0,
            &source,
            &mut atelier_diffusion::Watch { progress: &mut |_| {}, bytes: None },
        )
        .expect("the toy")
    });
    assert!(gpu.class().contains("q8_0"), "{}", gpu.class());
    assert_same_image(&gpu, &cpu);
}

#[test]
fn a_step_that_was_started_early_does_not_outlive_a_resume() {
    let model = AnyPipeline::load(BackendChoice::Cuda, TOY.as_ref(), &mut |_| {}).expect("the toy");
    let [mut other, mut resumed] = [1, 2].map(|seed| {
        let request = Request { steps: 2, seed, ..Request::new("a cat", 32, 32) };
        let mut run = model.begin(&request).expect("a sound request");
        run.step().expect("numbers");
        run
    });

    resumed.resume_from(other.latents(), 1).expect("a checkpoint");

    for run in [&mut other, &mut resumed] {
        assert!(run.step().expect("numbers").is_some());
    }
    assert!(resumed.latents() == other.latents());
}

fn assert_same_image(card: &AnyPipeline, cpu: &AnyPipeline) {
    let request = Request { steps: 2, ..Request::new("a cat on a blue background", 64, 64) };
    let [first, again, expected] = [card, card, cpu].map(|model| {
        let mut run = model.begin(&request).expect("a sound request");
        while run.step().expect("numbers").is_some() {}
        run.decode().expect("a picture").rgb
    });
    assert!(first == again, "other bytes the second time");
    let apart: f64 = first.iter().zip(&expected).map(|(a, b)| f64::from(a.abs_diff(*b))).sum();
    let apart = apart / first.len() as f64;
    println!("the card's picture is {apart:.2} of 255 from the CPU's");
    assert!(apart < 2.0);
}
