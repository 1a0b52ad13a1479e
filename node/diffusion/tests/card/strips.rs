//! The autoencoder in strips has the bits of the whole on a GPU too.

use atelier_diffusion::autoencoder::Striping;
use atelier_diffusion::tap::{Tap, values};
use atelier_diffusion::{LoadOptions, Pipeline, Placement, Precision, Watch};
use burn_cuda::Cuda;

use crate::{device, random};

/// A real cuDNN may sum in another order for other shapes, so only the emulator has equal bits for
/// strips and the whole. Wherever the strips wait, any GPU has.
#[test]
fn strips_on_the_gpu_or_the_host_give_the_image_of_the_whole() {
    let toy = crate::TOY.as_ref();
    let (options, watch) =
        (LoadOptions::new(Precision::Bf16), &mut Watch { progress: &mut |_| {}, bytes: None });
    let model = Pipeline::<Cuda>::load_with(toy, device(), options, watch).expect("the toy");
    // Brighter towards the bottom, so that no strip has the statistics of the whole.
    let shape = [1, 3, 80, 16];
    let x = values((random(1, shape) + random(2, [1, 1, 80, 1]).cumsum(2)).tanh());
    let stripings =
        [Striping::WHOLE, Striping::new(96, Placement::Device), Striping::new(96, Placement::Host)];
    let [whole, resident, offloaded] = stripings.map(|striping| {
        let (vae, tap) = (&model.autoencoder, &mut Tap::closed());
        let z = vae.encode_in(striping, model.tensor(x.clone(), shape), tap).mean;
        values(vae.decode_in(striping, z, tap))
    });
    assert!(resident == offloaded);
    let worst = whole.iter().zip(&resident).map(|(a, b)| (a - b).abs() * 127.5).fold(0.0, f32::max);
    println!("strips are at most {worst} of 255 from the whole");
    let is_emulated =
        atelier_diffusion::backend::Card::first().expect("a GPU").name.contains("Simulated");
    assert!(whole.iter().all(|value| value.is_finite()));
    assert!(worst <= if is_emulated { 0.0 } else { 8.0 });
}
