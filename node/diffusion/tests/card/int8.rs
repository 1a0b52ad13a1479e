//! Products in INT8: the bits of the CPU, and fused kernels that equal the separate ones.

use atelier_diffusion::config::PipelineConfig;
use atelier_diffusion::kernels::Kernels;
use atelier_diffusion::layout::Layout;
use atelier_diffusion::lora::Lora;
use atelier_diffusion::tap::{Tap, values};
use atelier_diffusion::transformer::ZImageTransformer2DModel;
use atelier_diffusion::weights::{PackedMatrix, Wanted, Weights};
use atelier_diffusion::{
    AnyPipeline, BackendChoice, LoadSettings, ModelSource, Precision, PrecisionChoice, Request,
    Watch, synthetic,
};
use burn_cuda::Cuda;
use burn_flex::{Flex, FlexDevice};
use burn_tensor::Tensor;
use safetensors::{Dtype, tensor::TensorView};

use super::{assert_near, assert_same_image, device, exact, random, sent};

use crate::TOY;

fn quantised(seed: u64, shape: [usize; 2]) -> PackedMatrix {
    PackedMatrix::int8(values(random(seed, shape) / 16.0), shape).expect("a shape for INT8")
}

fn toy(backend: BackendChoice) -> AnyPipeline {
    let (source, watch) = (
        ModelSource::of_directory(TOY.as_ref()).expect("the toy"),
        &mut Watch { progress: &mut |_| {}, bytes: None },
    );
    let settings = LoadSettings { backend, ..LoadSettings::default() };
    let model = AnyPipeline::load_in(&settings, PrecisionChoice::Int8, &source, watch);
    let model = model.expect("the toy");
    assert!(model.class().contains("-int8/"), "{}", model.class());
    model
}

#[test]
fn a_product_has_the_same_bits_as_on_the_cpu() {
    // The real widths; groups of 64 and of 16; more tokens than cuBLAS's step, and fewer.
    for [tokens, d_in, d_out] in
        [[130, 64, 504], [3, 10_240, 8], [37, 3840, 24], [64, 192, 40], [1, 160, 16]]
    {
        // One huge channel, as trained models have.
        let x = random(1, [tokens, d_in]).slice_fill([0..tokens, 5..6], 768.0);
        let weight = quantised(2, [d_out, d_in]);
        let expected = Flex::project(x.clone(), &Flex::packed(weight.clone(), &FlexDevice));
        for place in [<Cuda>::packed, <Cuda>::streamed] {
            let ours = Cuda::project(sent(&x), &place(weight.clone(), device()));
            assert_near(ours, exact(expected.clone()), 0.0);
        }
    }
}

#[test]
fn zeros_stay_zeros_and_a_value_that_is_not_finite_reaches_its_own_token() {
    let weight = <Cuda>::packed(quantised(2, [8, 512]), device());
    for bad in [f32::NAN, f32::INFINITY] {
        let x = Tensor::zeros([2, 512], &FlexDevice).slice_fill([1..2, 300..301], bad);
        let y = values(Cuda::project(sent(&x), &weight));
        assert!(y[..8] == [0.0; 8] && y[8..].iter().all(|y| !y.is_finite()), "{y:?}");
    }
}

fn transformer(config: &PipelineConfig) -> ZImageTransformer2DModel<Cuda> {
    let layout = Layout::of(config).transformer;
    let is_int8 = |one: &Wanted| one.name.contains(".to_") || one.name.contains(".feed_forward.");
    let (int8, dense): (Vec<_>, Vec<_>) = layout.into_iter().partition(is_int8);
    let mut weights = Weights::made(&dense, device(), Precision::Bf16, |count| {
        sent(&(random(count as u64, [count]) / if count <= 384 { 1.0 } else { 16.0 }))
    });
    for (seed, one) in (0..).zip(&int8) {
        weights.keep_packed(one, quantised(seed, [one.shape[0], one.shape[1]]));
    }
    ZImageTransformer2DModel::load(&mut weights, &config.transformer).expect("all were made")
}

/// An open tap needs the values between the kernels, so the first layer then runs the separate ones.
#[test]
fn a_fused_block_has_the_bits_of_the_separate_kernels() {
    let narrow = ["dim=384", "n_heads=3", "n_kv_heads=3", "n_layers=1", "n_refiner_layers=1"];
    let settings = narrow.map(|set| format!("transformer.{set}").parse().expect("a setting"));
    let folder = tempfile::tempdir().expect("a temporary folder");
    let config = synthetic::write_configs(folder.path(), &settings).expect("a configuration");
    let (model, width) = (transformer(&config), config.transformer.cap_feat_dim);
    let captions = [5, 40]
        .map(|tokens| model.embed_caption(sent(&random(1, [tokens, width])), &mut Tap::closed()));
    let (captions, latents) = (captions.each_ref(), sent(&random(2, [2, 16, 6, 10])));
    let sequence = model.sequence([6, 10], &captions, device());

    let mut look = |_: &str, _, _| {};
    let [fused, separate] = [Tap::closed(), Tap::open(&mut look)].map(|mut tap| {
        values(model.forward(latents.clone(), &[0.1, 0.7], &captions, &sequence, &mut tap))
    });

    assert!(fused.iter().all(|value| value.is_finite()) && fused[0] != fused[1]);
    assert!(fused == separate);
}

#[test]
fn the_gpu_generates_the_image_of_the_cpu_also_with_a_lora() {
    let [mut gpu, mut cpu] = [BackendChoice::Cuda, BackendChoice::Cpu].map(toy);
    assert_same_image(&gpu, &cpu);

    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("lora.safetensors");
    let factors = [
        ("attention.to_v.lora_A.weight", [4, 192], 0.0),
        ("attention.to_v.lora_B.weight", [192, 4], 0.0),
        ("attention.to_k.diff", [192, 192], 0.0),
        ("attention.to_out.0.lora_A.weight", [4, 192], 0.0),
        ("attention.to_out.0.lora_B.weight", [192, 4], 0.0),
        ("attention.to_out.0.dora_scale", [192, 1], 1.0),
        ("feed_forward.w1.lora_A.weight", [4, 192], 0.0),
        ("feed_forward.w1.lora_B.weight", [512, 4], 0.0),
        ("feed_forward.w1.dora_scale", [1, 192], 1.0),
        ("ffn_norm1.diff", [1, 192], 0.0),
    ]
    .map(|(name, shape, centre)| {
        let values = random(shape[0] as u64, shape) / 8.0 + centre;
        (format!("transformer.layers.1.{name}"), shape, values.into_data().bytes.to_vec())
    });
    let views = factors.iter().map(|(name, shape, bytes)| {
        (name, TensorView::new(Dtype::F32, shape.to_vec(), bytes).expect("a tensor"))
    });
    safetensors::serialize_to_file(views, None, &path).expect("a file");
    let lora = [Lora::read(&path, 1.0).expect("a LoRA")];
    let step = |model: &AnyPipeline| {
        let mut run =
            model.begin(&Request { steps: 1, ..Request::new("a cat", 64, 64) }).expect("valid");
        run.step().expect("finite latents");
        run.latents()
    };
    let plain = step(&cpu);
    let [ours, expected] = [&mut gpu, &mut cpu].map(|model| {
        model.adapt(&lora).expect("it fits the toy");
        step(model)
    });
    let apart = |a: &[f32]| a.iter().zip(&expected).map(|(a, b)| (a - b).abs()).sum::<f32>();
    assert!(apart(&ours) < apart(&plain) / 3.0, "{}, {}", apart(&ours), apart(&plain));
}
