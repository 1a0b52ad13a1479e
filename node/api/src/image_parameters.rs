//! The generation parameters of an existing image: reads them, and decides how they are reused.
//!
//! ```text
//!   file or text ──► reader ──► the webui's text ──┬──► request: gRPC and /api/v1
//!                      │                           └──► reuse: /sdapi's `infotext`
//!                      └──► comfyui, other_tools ──► recipe
//! ```

mod comfyui;
pub(crate) mod import;
#[cfg(test)]
mod invariants;
mod other_tools;
mod reader;
mod recipe;
mod request;
mod reuse;
#[cfg(test)]
mod tests;

pub use reader::{ImageParameters, read, read_text};
pub use reuse::ReusedParameters;
