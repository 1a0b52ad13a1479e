//! ComfyUI's workflows and their results, read within limits.
//!
//! ```text
//!   client's JSON ──► Request { Graph } ──► stored ──► worker ──► ComfyUI
//!   client ◄── files + Manifest ◄── stored ◄── worker ◄── history entry
//! ```
//!
//! It does no I/O, and knows no node class: only a server can validate a graph. Whatever it does not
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
mod manifest;
pub mod media;
mod request;

pub use error::WorkflowError;
pub use graph::{Graph, INPUT_FILES_MAX, NODES_MAX, Node};
pub use input_name::InputName;
pub use manifest::{FILES_MAX, MANIFEST_BYTES_MAX, Manifest, OutputFile};
pub use request::{CLIENT_ID_BYTES_MAX, REQUEST_BYTES_MAX, Request};

#[cfg(test)]
mod tests;
