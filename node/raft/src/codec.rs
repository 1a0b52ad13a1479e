//! The protobuf encoding of entries, votes, snapshots and RPCs, on disk and on the wire.
//!
//! Decoding is total: bytes that are wrong give an error that names what is wrong with them, and never a panic. What
//! this version does not know, such as a command of a later one, is an error too: an entry that a peer cannot apply
//! must not enter its log, since skipping it would make the peer's state another one.
//!
//! `tests/golden/entry.txt` holds the bytes of one of each kind. Generated types do not pass beyond here.

mod chunks;
mod entry;
mod rpc;
mod snapshot;
#[cfg(test)]
mod tests;

pub use atelier_codec::{
    COMMAND_FORMAT, DecodeError, command_from_proto, command_to_proto, reply_from_proto,
    reply_to_proto,
};
pub use entry::entry_commands;
pub use snapshot::{decode_job, encode_job};

pub(crate) use entry::{
    decode_entry, decode_log_id, decode_vote, encode_commands, encode_entry, encode_log_id,
    encode_vote, join_commands,
};
pub(crate) use rpc::{
    SnapshotHead, Target, append_reply_from_proto, append_reply_to_proto,
    append_request_from_proto, append_request_to_proto, snapshot_head_from_proto,
    snapshot_head_to_proto, transfer_request_from_proto, transfer_request_to_proto,
    vote_from_proto, vote_reply_from_proto, vote_reply_to_proto, vote_request_from_proto,
    vote_request_to_proto, vote_to_proto,
};
pub(crate) use snapshot::{decode_snapshot, encode_snapshot};

/// The latest format of a snapshot that this version reads. It writes the format of the cluster's feature level.
pub const SNAPSHOT_FORMAT: u32 = atelier_state::limits::FEATURES;
