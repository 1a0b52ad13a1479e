//! What a node knows of an engine: the trait, a job's parameters and the child process behind it.
//!
//! ```text
//!   worker ──► port::Engine ──► process::pool ──► process::child ══ pipe ══► process::serve
//!                  text_to_image: parameters        model_files: what was loaded
//! ```
//!
//! It must not know the model's arithmetic, nor leases or other nodes.

#![forbid(unsafe_code)]

pub mod gpu;
mod legacy;
pub mod model_files;
pub mod pool;
pub mod port;
pub mod process;
#[cfg(any(test, feature = "testing"))]
#[allow(missing_docs)]
pub mod testing;
pub mod text_to_image;
