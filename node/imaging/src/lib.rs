//! Decodes, converts, resizes and encodes images and masks.
//!
//! ```text
//! file ─ decode ─► upright sRGB with alpha ─┬─ flatten ─┬─ cover ─ to_png ─► engine
//!                      (what is stored)     └─ Mask ────┘
//! ```
//!
//! Every function is synchronous and deterministic. The crate knows nothing of requests or of
//! storage. Files come from clients, so decoding has limits on pixels and memory.

#![forbid(unsafe_code)]

mod color;
mod container;
mod decode;
mod edges;
mod encode;
mod error;
mod format;
pub mod label;
mod legacy;
mod levels;
#[cfg(test)]
mod limit_tests;
mod mask;
#[cfg(test)]
mod mask_tests;
pub mod metadata;
#[cfg(test)]
mod png_tests;
mod resize;
#[cfg(test)]
mod tests;
mod upload;
pub mod webui;

pub use color::{flatten, flatten_map};
pub use decode::{
    INPUT_PIXELS_MAX, INPUT_SIDE_MAX, INPUT_SIDE_MIN, WHOLE_PIXELS_MAX, decode, decode_whole,
    with_stored_pixels,
};
pub use edges::canny;
pub use encode::{mask_to_png, to_jpeg, to_png, to_webp};
pub use error::Error;
pub use legacy::mask;
pub use levels::{Contrast, Greys, contrast, greys};
pub use mask::{Mask, MaskDoubt, loses_transparency, mask_of_transparency, selects_nothing};
pub use resize::{Crop, cover, cover_mask, thumbnail};
pub use upload::{Header, header, is_plain, is_reduced, normalize, normalize_whole, tenant_of};
