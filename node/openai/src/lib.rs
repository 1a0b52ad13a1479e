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
#[cfg(test)]
mod invariants;
mod object;
mod options;
mod probe;
mod request;
mod size;
mod speech;
mod sse;
mod stream_usage;
mod tokens;
mod transcript;

pub use completeness::{Defect, check_completion, check_embeddings, check_no_error, error_message};
pub use object::with_model;
pub use probe::{ContinuationProbe, fingerprint};
pub use request::{InvalidRequest, Request};
pub use size::RequestSize;
pub use speech::SpeechStream;
pub use stream_usage::UsageLevel;
pub use tokens::response_tokens;
pub use transcript::{Next, StreamError, Transcript};
