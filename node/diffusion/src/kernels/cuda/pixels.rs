//! Rounds and checks a decoded image on the GPU, so that only a quarter of its bytes leave it.

use burn_cuda::Cuda;
use burn_tensor::{DType, Tensor};
use cubecl::prelude::*;

use super::rows::thread;
use super::{BLOCK, CHANNELS_LAST, array, blocks, empty, raw};
use crate::kernels::pixels::{BLACK_MAX, Flaw};
use crate::tap::values;

/// As [`super::Kernels::pixels`].
pub(super) fn pixels(x: Tensor<Cuda, 4>) -> Result<Vec<u8>, Flaw> {
    let count = x.shape().num_elements();
    let (bytes, seen) =
        (empty(&x, [count], DType::U8), Tensor::<Cuda, 1>::zeros([3], (&x.device(), DType::F32)));
    pixels_kernel::launch(
        &bytes.client,
        blocks(count),
        BLOCK,
        array(x.permute(CHANNELS_LAST)),
        bytes.clone().into_array_arg(),
        raw(seen.clone()).into_array_arg(),
    );
    let rgb = bytes.client.read_one(bytes.handle.clone()).expect("the GPU has not failed");
    match values(seen)[..] {
        [0.0, 1.0, 1.0] => Ok(rgb[..count].to_vec()),
        [0.0, ..] => Err(Flaw::Blank),
        _ => Err(Flaw::NotFinite),
    }
}

/// Sets the values of `seen` to 1 for one that is not finite, one that is not black, and one unlike the first pixel's.
#[cube(launch)]
fn pixels_kernel(x: &Array<f32>, bytes: &mut Array<u8>, seen: &mut Array<f32>) {
    let at = min(thread(), bytes.len() - 1);
    let value = x[at];
    let level = (clamp(value / 2.0f32 + 0.5f32, 0.0f32, 1.0f32) * 255.0f32).round();
    bytes[at] = u8::cast_from(u32::cast_from(level));
    note(seen, 0usize, u32::reinterpret(value) & 0x7F80_0000u32 == 0x7F80_0000u32);
    note(seen, 1usize, value > BLACK_MAX);
    note(seen, 2usize, value != x[at % 3]);
}

/// It reads first, since writes of all warps to one address would wait for each other.
#[cube]
fn note(seen: &mut Array<f32>, kind: usize, is_seen: bool) {
    if is_seen && seen[kind] == 0.0f32 {
        seen[kind] = 1.0f32;
    }
}
