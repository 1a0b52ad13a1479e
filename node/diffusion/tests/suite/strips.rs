//! Strips do not change an image. Tiles do, and are used only where strips do not fit.

use atelier_diffusion::autoencoder::{AutoencoderKL, Striping};
use atelier_diffusion::layout::Layout;
use atelier_diffusion::noise::{Purpose, normal};
use atelier_diffusion::tap::{Tap, values};
use atelier_diffusion::weights::Weights;
use atelier_diffusion::{
    Image, MemoryPlan, Options, Pipeline, Placement, Precision, Request, synthetic,
};
use burn_flex::{Flex, FlexDevice};
use burn_tensor::{Tensor, TensorData};

use crate::runs::{load_within, toy};
use crate::support::load;

fn random<const D: usize>(seed: u64, shape: [usize; D]) -> Tensor<Flex, D> {
    let drawn = normal(seed, 0, Purpose::Latents, shape.iter().product());
    Tensor::from_data(TensorData::new(drawn, shape), &FlexDevice)
}

/// An autoencoder whose widths take each of the CPU's three convolutions.
fn autoencoder() -> AutoencoderKL<Flex> {
    let settings =
        ["block_out_channels=[8, 32, 128, 128]", "norm_num_groups=4", "layers_per_block=1"]
            .map(|setting| format!("vae.{setting}").parse().expect("a setting"));
    let folder = tempfile::tempdir().expect("a temporary folder");
    let config = synthetic::write_configs(folder.path(), &settings).expect("a configuration");
    let mut weights =
        Weights::made(&Layout::of(&config).vae, &FlexDevice, Precision::F32, |count| {
            random(count as u64, [count]) / if count <= 128 { 1.0 } else { 16.0 }
        });
    AutoencoderKL::load(&mut weights, &config.autoencoder).expect("all weights were made")
}

#[test]
fn strips_of_any_height_and_place_give_the_bits_of_the_whole() {
    let (vae, tap) = (autoencoder(), &mut Tap::closed());
    // Brighter towards the bottom, so that no strip has the statistics of the whole.
    let uneven = |shape: [usize; 4]| random(1, shape) + random(2, [1, 1, shape[2], 1]).cumsum(2);
    let (z, x) = (uneven([2, 16, 11, 5]), uneven([2, 3, 88, 40]));
    let decoded = values(vae.decode(z.clone(), tap));
    let encoded = values(vae.encode(x.clone(), tap).mean);
    assert!(decoded.iter().chain(&encoded).all(|value| value.is_finite()));
    for (pixels, placement) in
        [(1, Placement::Device), (500, Placement::Device), (300, Placement::Host)]
    {
        let striping = Striping::new(pixels, placement);
        assert!(values(vae.decode_in(striping, z.clone(), tap)) == decoded, "{striping:?}");
        assert!(values(vae.encode_in(striping, x.clone(), tap).mean) == encoded, "{striping:?}");
    }
}

const SIZE: [u32; 2] = [544, 832];

/// Returns the toy with plenty of memory, with just enough for strips at [`SIZE`], and with a byte less.
fn toys() -> [Pipeline<Flex>; 3] {
    let plenty = load(&toy()).expect("the bundled model");
    let (config, layout) = (&plenty.config, Layout::of(&plenty.config));
    let bytes =
        MemoryPlan::new(config, &layout, Precision::F32, Placement::Device, SIZE).device_bytes();
    [plenty, load_within(&toy(), bytes), load_within(&toy(), bytes - 1)]
}

/// A ramp from top left to bottom right, whose parts all differ in their colour.
fn ramp() -> Image {
    let [height, width] = SIZE;
    let pixel = |at: u32| [at / width * 255 / height, at % width * 255 / width, at / 24 % 2 * 90];
    let rgb = (0..height * width).flat_map(pixel).map(|level| level as u8).collect();
    Image { width, height, rgb }
}

#[test]
fn little_memory_does_not_change_the_image_unless_tiles_are_reported() {
    let (request, shape) = (Request::new("a cat", SIZE[1], SIZE[0]), [1, 16, 68, 104]);
    let [plenty, little, too_little] = toys().map(|model| {
        assert_eq!(model.validate(&request), Ok(()));
        let latents = model.encode(&ramp(), &vec![0.0; shape.iter().product()]).expect("its size");
        let planes = model.decode(latents, shape).expect("an image");
        (model.needs_tiles(&request, &Options::default()), planes)
    });
    assert_eq!([plenty.0, little.0, too_little.0], [false, false, true]);
    assert!(little.1 == plenty.1);
    let apart = plenty.1.iter().zip(&too_little.1).map(|(a, b)| f64::from((a - b).abs()));
    let mean = apart.sum::<f64>() / plenty.1.len() as f64;
    assert!(mean > 0.0 && mean < 0.1, "tiles change a value by {mean} on average");
}
