//! From what the decoder gives to pixels, with the checks that an image must pass.

use super::first_not_finite;
use crate::image::interleaved;

/// Values up to this one become black.
pub(super) const BLACK_MAX: f32 = -1.0 + 1.0 / 255.0;

/// Why decoded values are no image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    /// One is no finite number.
    NotFinite,
    /// All are black, or each plane has one value alone.
    Blank,
}

/// Checks planes `[3, height, width]` of about -1..1, and maps them to 0..1.
pub(crate) fn finish(planes: &mut [f32]) -> Result<(), Flaw> {
    // Before the clamp, which would make a NaN black.
    if first_not_finite(planes).is_some() {
        return Err(Flaw::NotFinite);
    }
    let is_flat = |plane: &[f32]| plane.iter().all(|value| *value == plane[0]);
    if planes.iter().all(|value| *value <= BLACK_MAX)
        || planes.chunks(planes.len() / 3).all(is_flat)
    {
        return Err(Flaw::Blank);
    }
    for value in planes {
        *value = (*value / 2.0 + 0.5).clamp(0.0, 1.0);
    }
    Ok(())
}

/// As [`super::Kernels::pixels`], on the host.
pub(crate) fn of_planes(mut planes: Vec<f32>) -> Result<Vec<u8>, Flaw> {
    finish(&mut planes).map(|()| interleaved(&planes))
}
