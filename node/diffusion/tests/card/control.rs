//! A ControlNet on the GPU.

use atelier_diffusion::synthetic::{self, ControlLayout};
use atelier_diffusion::{
    AnyPipeline, BackendChoice, Control, Image, LoadSettings, ModelSource, Options,
    PrecisionChoice, Request, Sampler, Watch,
};

#[test]
fn the_gpu_generates_the_controlled_image_of_the_cpu() {
    let directory = crate::TOY.as_ref();
    let source = ModelSource::of_directory(directory).expect("the toy");
    let folder = tempfile::tempdir().expect("a temporary folder");
    let paths = [folder.path().join("lite")];
    synthetic::write_controlnet(source.config(), ControlLayout::Lite, &paths[0]).expect("a file");
    let rgb = (0..3 * 64 * 64).map(|at| (at % 251) as u8).collect();
    let mut options = Options::default();
    options.sampler = Sampler::ResMultistep;
    let control = options.control.insert(Control::new(0));
    (control.scale, control.image) = (3.0, Some(Image { width: 64, height: 64, rgb }));

    use PrecisionChoice::{Bf16, Int8, Q8_0};
    for precision in [Bf16, Q8_0, Int8] {
        let [gpu, cpu] = [BackendChoice::Cuda, BackendChoice::Cpu].map(|backend| {
            let settings = LoadSettings { backend, ..LoadSettings::default() };
            let watch = &mut Watch { progress: &mut |_| {}, bytes: None };
            let mut model =
                AnyPipeline::load_in(&settings, precision, &source, watch).expect("the toy");
            model.set_controlnets(&paths, &mut |_, _| {}).expect("a ControlNet for the toy");
            model
        });
        let expected = generate(&cpu, &options);
        let error = difference(&generate(&gpu, &options), &expected);
        let effect = difference(&generate(&cpu, &Options::default()), &expected);
        println!(
            "{precision}: the GPU is {error:.2} of 255 from the CPU; control moves it by {effect:.2}"
        );
        assert!(error < 2.0 && 4.0 * error < effect);
    }
}

fn generate(model: &AnyPipeline, options: &Options) -> Vec<u8> {
    let request = Request { steps: 2, ..Request::new("a cat on a blue background", 64, 64) };
    let mut run = model.begin_with(&request, options).expect("valid options");
    while run.step().expect("a finite step").is_some() {}
    run.decode().expect("an image").rgb
}

fn difference(a: &[u8], b: &[u8]) -> f64 {
    a.iter().zip(b).map(|(a, b)| f64::from(a.abs_diff(*b))).sum::<f64>() / a.len() as f64
}
