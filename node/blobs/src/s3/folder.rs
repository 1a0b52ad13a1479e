//! Reads files of any size that a user has put in a bucket, one range at a time.

use super::{S3Blobs, within};
use crate::credentials::Credentials;
use crate::names::{Failure, check_directory};
use crate::s3_errors::failure;
use crate::settings::{ConfigError, Location, StorageSettings};
use crate::{TIMEOUT, transfer_time};
use atelier_ports::blobs::{BlobError, BlobFault};
use bytes::Bytes;
use futures_util::StreamExt;
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt};
use std::ops::Range;
use std::time::Duration;

/// A folder or a single object in a bucket, read-only.
pub struct S3Folder(S3Blobs);

/// An object as it was listed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct S3File {
    /// Its path below the folder; empty if the URL names the object itself.
    pub name: String,
    /// Its size.
    pub bytes: u64,
    /// Changes with its content.
    pub etag: Option<String>,
}

impl S3Folder {
    /// Opens the `s3://` URL of the settings. It reads the credentials, but sends no request.
    ///
    /// # Errors
    /// [`ConfigError`] names the setting to correct.
    pub fn open(settings: &StorageSettings) -> Result<S3Folder, ConfigError> {
        let Location::Bucket(bucket) = Location::parse(&settings.url)? else {
            return Err(ConfigError::new("url", "expected s3://BUCKET/PREFIX"));
        };
        let credentials = Credentials::resolve(settings, |name| std::env::var(name).ok())?;
        S3Blobs::open(settings, bucket, credentials, TIMEOUT).map(S3Folder)
    }

    /// Lists the objects below the URL, or else the object that it names.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn files(&self) -> Result<Vec<S3File>, BlobError> {
        self.0.call("", check_directory, list).await
    }

    /// Reads a range of a file, which must not be empty.
    ///
    /// # Errors
    /// The storage fails, or the object has been replaced since it was listed.
    pub async fn read(&self, file: &S3File, range: Range<u64>) -> Result<Bytes, BlobError> {
        let (length, if_match) = (range.end - range.start, file.etag.clone());
        let options = GetOptions { if_match, range: Some(range.into()), ..GetOptions::default() };
        let request = |client, path, timeout| read(client, path, timeout, options.clone(), length);
        self.0.call(&file.name, check_directory, request).await
    }
}

async fn read(
    client: AmazonS3,
    path: Path,
    timeout: Duration,
    options: GetOptions,
    length: u64,
) -> Result<Bytes, Failure> {
    let read = async { client.get_opts(&path, options).await?.bytes().await };
    match within(timeout + transfer_time(length), read).await? {
        Ok(bytes) if bytes.len() as u64 == length => Ok(bytes),
        Ok(_) | Err(object_store::Error::Precondition { .. }) => {
            Err((BlobFault::Other, "the object changed during the download".to_owned()))
        }
        Err(error) => Err(failure(&error)),
    }
}

async fn list(client: AmazonS3, path: Path, timeout: Duration) -> Result<Vec<S3File>, Failure> {
    let file = |name: &str, object: &ObjectMeta| S3File {
        name: name.to_owned(),
        bytes: object.size,
        etag: object.e_tag.clone(),
    };
    let prefix = if path.as_ref().is_empty() { String::new() } else { format!("{path}/") };
    let (mut files, mut objects) = (Vec::new(), client.list(Some(&path)));
    while let Some(object) = within(timeout, objects.next()).await? {
        let object = object.map_err(|error| failure(&error))?;
        files.extend(object.location.as_ref().strip_prefix(&prefix).map(|it| file(it, &object)));
    }
    if files.is_empty() && !prefix.is_empty() {
        match within(timeout, client.head(&path)).await? {
            Ok(object) => files.push(file("", &object)),
            // A response to HEAD has no error code, but the listing has shown that the bucket exists.
            Err(object_store::Error::NotFound { .. }) => {}
            Err(error) => return Err(failure(&error)),
        }
    }
    Ok(files)
}
