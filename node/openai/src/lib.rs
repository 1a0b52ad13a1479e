//! Reads and rewrites OpenAI requests and streams, so that another server can continue a response.
//!
//! ```text
//!   client's body ──► Request ──────────────► body for an attempt
//!                        ▲ text sent so far
//!   client's events ◄── Transcript ◄── sse ◄── upstream's bytes
//!                        ▼
//!                   completeness ◄──────────── buffered response
//! ```
//!
//! It does no I/O and knows nothing of jobs, workers or HTTP.

#![forbid(unsafe_code)]

mod completeness;
mod object;
mod options;
mod probe;
mod request;
mod sse;
mod tokens;
mod transcript;

pub use completeness::{Defect, check_completion, check_embeddings, check_no_error, error_message};
pub use object::with_model;
pub use probe::{ContinuationProbe, fingerprint};
pub use request::{InvalidRequest, Request};
pub use tokens::response_tokens;
pub use transcript::{Next, StreamError, Transcript};
