//! What only programs written against a release use. Each item is re-exported at its old path.

#![allow(missing_docs)]

pub(crate) mod draw;
pub(crate) mod parameters;
pub(crate) mod serve;
#[cfg(test)]
mod tests;

pub use crate::port::{Inputs as Pictures, Output as Picture, Work as DrawRequest};

use crate::port::{EngineError, WorkError};
use atelier_state::features;

/// The former name of [`DIRECTORY_FILES_MAX`](crate::model_files::DIRECTORY_FILES_MAX).
pub const FILES_MAX: usize = crate::model_files::DIRECTORY_FILES_MAX;
/// The feature level of guidance and input images.
pub const PICTURES_LEVEL: u32 = features::INPUT_IMAGES;
/// The feature level of LoRAs.
pub const LORAS_LEVEL: u32 = features::LORAS;

/// Ends the error of an engine that got a SIGKILL which its node did not send.
const KILLED: &str = "it was killed from outside, possibly for lack of memory";

impl WorkError {
    /// Whether the kernel or another process has killed the engine. Use `symptom` instead.
    pub fn was_killed_from_outside(&self) -> bool {
        matches!(&self.error, EngineError::Crashed(text) if text.ends_with(KILLED))
    }
}
