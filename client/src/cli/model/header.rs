//! Refuses a file that the cluster would refuse for its header, before it is hashed and uploaded.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use atelier_prompt::safetensors::{Fault, HEAD_BYTES_MAX};

use crate::cli::failure::{Exit, Failure};

/// Passes the start of a file and its length to `check`.
pub(crate) fn check<T>(
    path: &Path,
    check: fn(&[u8], u64) -> Result<T, Fault>,
) -> Result<T, Failure> {
    let (head, file_bytes) = read(path).map_err(|error| {
        Failure::new(Exit::Usage, format!("cannot read {}: {error}", path.display()))
    })?;
    check(&head, file_bytes)
        .map_err(|fault| Failure::new(Exit::Usage, format!("{}: {fault}", path.display())))
}

fn read(path: &Path) -> io::Result<(Vec<u8>, u64)> {
    let (metadata, mut head) = (std::fs::metadata(path)?, Vec::new());
    // Opening a pipe may wait for ever.
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    File::open(path)?.take(HEAD_BYTES_MAX as u64).read_to_end(&mut head)?;
    Ok((head, metadata.len()))
}
