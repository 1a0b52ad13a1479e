//! What only programs written against a release use. Each item is re-exported at its old path.

#![allow(missing_docs)]

pub(crate) mod parameters;
pub(crate) mod serve;
#[cfg(test)]
mod tests;

pub use crate::port::{Inputs as Pictures, Output as Picture, Work as DrawRequest};

use atelier_state::features;

/// The former name of [`DIRECTORY_FILES_MAX`](crate::model_files::DIRECTORY_FILES_MAX).
pub const FILES_MAX: usize = crate::model_files::DIRECTORY_FILES_MAX;
/// The feature level of guidance and input images.
pub const PICTURES_LEVEL: u32 = features::INPUT_IMAGES;
/// The feature level of LoRAs.
pub const LORAS_LEVEL: u32 = features::LORAS;
