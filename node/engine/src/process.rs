//! The pipe between a node and its engine process: engine.v1 frames over stdin and stdout.
//!
//! ```text
//!   peer: ChildEngine ── Draw, Stop, Plan ────────────────► serve: engine (blocking thread)
//!            ▲                                                  │
//!            └──── Loading, Ready, Step, Checkpoint, Picture, Done
//! ```
//!
//! Owns the frames ([`frame`]), the peer's side ([`child`]), several of them as one ([`pool`]) and the
//! engine's side ([`serve`]). It must not know jobs, leases or peers. A CUDA fault, a hang or a torn
//! frame ends the child process alone; the peer's side answers `Crashed` and starts another.

pub mod child;
mod convert;
pub mod frame;
mod keeper;
mod log_relay;
mod order;
mod order_error;
mod pipes;
pub mod pool;
mod released_draw;
mod resource_usage;
pub mod serve;
mod watchdog;
mod work;

#[doc(hidden)]
pub use crate::legacy::serve::{DrawOrder, DrawSource};
pub use child::{ChildEngine, ChildSettings};
pub use order::Order;
pub use order_error::OrderError;
pub use pool::{Fleet, OwnCards};
pub use serve::{DrawFailure, Encoder, EngineServer, ServeError, Teller, Told};

/// The variable that gives an engine process the variant of the version that `--stored` names. A
/// flag would stop an engine program that does not know it.
pub const STORED_VARIANT: &str = "ATELIERD_STORED_VARIANT";
