//! The object names that every store accepts.

use atelier_ports::blobs::BlobFault;

/// The folder in which a directory store writes objects before it renames them.
pub(crate) const PARTIAL: &str = ".partial";

/// A failure and its detail, before the object's URL is added.
pub(crate) type Failure = (BlobFault, String);

/// Rejects a name that could leave the store, or that stores would read differently.
pub(crate) fn check_name(name: &str) -> Result<(), Failure> {
    let is_invalid = |segment: &str| {
        ["", ".", "..", PARTIAL].contains(&segment) || segment.contains(char::is_control)
    };
    if name.split('/').any(is_invalid) {
        let detail = "invalid name: a segment is empty, is reserved or has a control character";
        return Err((BlobFault::Other, detail.to_owned()));
    }
    Ok(())
}

/// Like [`check_name`], but accepts the empty name of the root.
pub(crate) fn check_directory(name: &str) -> Result<(), Failure> {
    if name.is_empty() { Ok(()) } else { check_name(name) }
}

/// Joins two names, either of which may be empty.
pub(crate) fn join(parent: &str, name: &str) -> String {
    let separator = if parent.is_empty() || name.is_empty() { "" } else { "/" };
    format!("{parent}{separator}{name}")
}
