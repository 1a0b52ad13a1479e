//! The sanity check is quiet on the trained toy, and names the component that was damaged.

use std::path::Path;

use atelier_diffusion::PrecisionChoice::{self, Bf16, F32, Int8, Q8_0};

use crate::precision::load;
use crate::runs::toy;
use crate::support::{Copy, Stored, golden};

/// Whether the transformer is suspected, and whether the VAE is.
fn suspects(model: &Path, precision: PrecisionChoice) -> (bool, bool) {
    let check = load(model, precision).sanity_check(&mut |_| {}).expect("it can run");
    println!("{precision}: {:.2}, {:.1} dB", check.direction, check.round_trip_db);
    (check.suspects_transformer(), check.suspects_vae())
}

fn damaged(component: &str, damage: impl Fn(&mut Stored)) -> (bool, bool) {
    let copy = Copy::of(&toy());
    let mut tensors = copy.tensors(component);
    tensors.iter_mut().for_each(damage);
    copy.replace(component, "model.safetensors", &tensors);
    suspects(&copy.path(""), F32)
}

/// As a converter would that packs 4-bit values in the other order.
fn swap_neighbours(tensor: &mut Stored) {
    let value_bytes = tensor.dtype.bitsize() / 8;
    tensor.bytes.chunks_exact_mut(2 * value_bytes).for_each(|pair| pair.rotate_left(value_bytes));
}

#[test]
fn the_toy_is_not_suspected_in_any_precision() {
    for precision in [F32, Bf16, Q8_0, Int8] {
        assert_eq!(suspects(&toy(), precision), (false, false), "{precision}");
    }
}

#[test]
fn a_scrambled_transformer_is_suspected() {
    let scrambled = damaged("transformer", |tensor| {
        let is_in_block =
            [".attention.", ".feed_forward."].iter().any(|it| tensor.name.contains(it));
        if is_in_block && tensor.shape.len() == 2 {
            swap_neighbours(tensor);
        }
    });
    let exchanged = damaged("transformer", |tensor| {
        let (from, to) =
            if tensor.name.contains(".to_q.") { ("to_q", "to_v") } else { ("to_v", "to_q") };
        tensor.name = tensor.name.replace(from, to);
    });

    assert_eq!([scrambled, exchanged], [(true, false); 2]);
}

#[test]
fn a_damaged_decoder_is_suspected_even_if_its_image_is_blank() {
    let scrambled = damaged("vae", |tensor| {
        if tensor.name.starts_with("decoder.") && tensor.shape.len() == 4 {
            swap_neighbours(tensor);
        }
    });
    let blank = damaged("vae", |tensor| {
        if tensor.name.starts_with("decoder.conv_out") {
            tensor.bytes.fill(0);
        }
    });

    assert_eq!([scrambled, blank], [(false, true); 2]);
}

#[test]
fn random_weights_are_suspected_in_both() {
    assert_eq!(suspects(&golden().join("pipeline"), F32), (true, true));
}
