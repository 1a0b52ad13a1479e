//! Object storage: the [`BlobStore`] port on an S3 bucket or a directory.
//!
//! ```text
//!   StorageSettings ──► open ──┬─ file:// ──► DirectoryBlobs
//!                              └─ s3://   ──► credentials ──► S3Blobs, on its own threads
//! ```
//!
//! It must not know what the objects contain. The settings hold no secret, and no error shows one.

#![forbid(unsafe_code)]

mod credentials;
mod directory;
mod names;
mod s3;
mod s3_errors;
mod settings;

pub use directory::DirectoryBlobs;
pub use s3::folder::{S3File, S3Folder};
pub use settings::{ConfigError, CredentialSource, StorageSettings, Style};

use atelier_ports::blobs::BlobStore;
use credentials::Credentials;
use s3::S3Blobs;
use settings::Location;
use std::sync::Arc;
use std::time::Duration;

/// How long a call may take without transferring data.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The slowest transfer that succeeds. Four at a time fit a link of 1 Mbit/s.
const BYTES_PER_SECOND_MIN: u64 = 30_000;

/// Opens the store that the settings name. It reads the credentials, but sends no request.
///
/// # Errors
/// [`ConfigError`] names the setting to correct.
pub fn open(settings: &StorageSettings) -> Result<Arc<dyn BlobStore>, ConfigError> {
    match Location::parse(&settings.url)? {
        Location::Directory(root) => Ok(Arc::new(DirectoryBlobs::new(root))),
        Location::Bucket(bucket) => {
            let credentials = Credentials::resolve(settings, |name| std::env::var(name).ok())?;
            Ok(Arc::new(S3Blobs::open(settings, bucket, credentials, TIMEOUT)?))
        }
    }
}

/// Returns the time that a transfer may take on top of the timeout.
fn transfer_time(bytes: u64) -> Duration {
    Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)
}

#[cfg(test)]
mod tests;
