//! Converts commands and replies to and from protobuf, for the log and for forwarded proposals.
//!
//! ```text
//!   state::Command ◄─► peer.v1.Command        state::Reply ◄─► peer.v1.Reply
//! ```
//!
//! Decoding never panics: invalid bytes give an error that names the field. A command of a later
//! version is an error too, because a node that skipped it would reach a different state.

#![forbid(unsafe_code)]

pub mod auth;
pub mod cluster;
pub mod command;
pub mod erasure;
pub mod fleet;
pub mod history;
pub mod part;
pub mod pools;
pub mod records;
pub mod regions;
pub mod registry;
mod reply;
pub mod requests;
pub mod setbacks;
pub mod webhooks;

pub use command::{command_from_proto, command_to_proto};
pub use reply::{reply_from_proto, reply_to_proto};

/// The latest format of a command that this version reads. It writes each in the format that it needs.
pub const COMMAND_FORMAT: u32 = atelier_state::features::LATEST;

/// Handles a variant that was added to the state and not here, which the round-trip tests find.
fn without_encoding(value: &impl std::fmt::Debug) -> ! {
    unreachable!("{value:?} has no encoding")
}

/// Why bytes or messages mean nothing here.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}: {reason}")]
pub struct DecodeError {
    /// Which field or message, for example `submit.job`.
    pub what: &'static str,
    /// Expected and got.
    pub reason: String,
    /// A later version may know it.
    pub is_newer: bool,
}

impl DecodeError {
    /// Makes an error about one field or message.
    pub fn new(what: &'static str, reason: impl Into<String>) -> DecodeError {
        DecodeError { what, reason: reason.into(), is_newer: false }
    }

    /// Makes the error for a field that is absent or of an unknown kind.
    pub fn missing(what: &'static str) -> DecodeError {
        DecodeError::new(what, "is missing, or of a kind that this version does not know")
    }

    /// Marks the error as one that a later version may not have.
    #[must_use]
    pub fn newer(self) -> DecodeError {
        DecodeError { is_newer: true, ..self }
    }
}

/// Decodes a protobuf message.
pub fn parse<M: prost::Message + Default>(
    what: &'static str,
    bytes: bytes::Bytes,
) -> Result<M, DecodeError> {
    M::decode(bytes).map_err(|error| DecodeError::new(what, error.to_string()))
}

/// Checks that a format number is one that this version reads.
pub fn check_format(what: &'static str, format: u32, latest: u32) -> Result<(), DecodeError> {
    if format == 0 || format > latest {
        let reason = format!("format {format} is not 1..={latest}; upgrade this node");
        return Err(DecodeError::new(what, reason).newer());
    }
    Ok(())
}

/// Reads bytes of a fixed length.
pub fn array<const N: usize>(what: &'static str, bytes: &[u8]) -> Result<[u8; N], DecodeError> {
    bytes.try_into().map_err(|_| {
        DecodeError::new(what, format!("{} bytes where {N} are expected", bytes.len()))
    })
}
