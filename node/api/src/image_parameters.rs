//! The generation parameters of an existing image: reads them, and decides how they are reused.

#[cfg(test)]
mod invariants;
mod reader;
mod reuse;

pub use reader::{ImageParameters, read};
pub use reuse::ReusedParameters;
