//! The exit code of a command that is sent to every node.

use crate::cli::failure::Exit;

/// How a command ends that every peer was asked for, by whether each has failed.
pub(super) fn exit_of(failed: impl ExactSizeIterator<Item = bool>) -> Exit {
    let all = failed.len();
    match failed.filter(|failed| *failed).count() {
        0 => Exit::Ok,
        some if some < all => Exit::Partial,
        _ => Exit::Unavailable,
    }
}
