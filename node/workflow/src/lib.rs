//! ComfyUI's workflows and their results, read within limits.
//!
//! ```text
//!   client's JSON ──► Request { Graph } ──► stored ──► worker ──► ComfyUI
//!   client ◄── files + Manifest ◄── stored ◄── worker ◄── history entry
//! ```
//!
//! It does no I/O, and knows node classes only from a server's catalog. Whatever it does not
//! change reaches the server as it was written, because the order of inputs and the digits of numbers
//! can change a result.

#![forbid(unsafe_code)]

pub mod catalog;
mod error;
mod graph;
mod input_name;
#[cfg(test)]
mod invariants;
pub mod json;
mod legacy;
mod manifest;
pub mod media;
pub mod packing;
mod request;
mod text_inputs;
pub mod validation;

pub use error::WorkflowError;
pub use graph::{Graph, INPUT_FILES_MAX, NODES_MAX, Node, is_model_file};
pub use input_name::InputName;
pub use manifest::{FILES_MAX, Frame, MANIFEST_BYTES_MAX, Manifest, OutputFile};
pub use request::{CLIENT_ID_BYTES_MAX, REQUEST_BYTES_MAX, Request};

#[cfg(test)]
mod tests;
