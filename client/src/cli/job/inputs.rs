//! Uploads input images and masks.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use atelier_client::{Artifact, Client, JobRequest};

use super::options::JobOptions;
use crate::cli::failure::{Exit, Failure};

/// The largest image file that a node accepts.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Uploaded images, by path. Each batch uploads its own, because the cluster soon deletes an image
/// that no job refers to.
#[derive(Default)]
pub(super) struct InputImages(BTreeMap<PathBuf, Artifact>);

impl InputImages {
    /// Adds the images that `options` name to a request.
    pub(super) async fn attach(
        &mut self,
        client: &Client,
        mut request: JobRequest,
        options: &JobOptions,
    ) -> Result<JobRequest, Failure> {
        if let Some(path) = &options.image {
            request = request.input_image(self.upload(client, path).await?);
        }
        if let Some(path) = &options.mask {
            request = request.mask(self.upload(client, path).await?);
        }
        if let Some(path) = &options.named.control_image {
            request = request.control_image(self.upload(client, path).await?);
        }
        Ok(request)
    }

    async fn upload(&mut self, client: &Client, path: &Path) -> Result<&Artifact, Failure> {
        if !self.0.contains_key(path) {
            let stored = client.put_artifact(read(path)?).await.map_err(|error| {
                let failure = Failure::from(error);
                // The node calls every upload `image`.
                match failure.what.strip_prefix("image: ") {
                    Some(what) => {
                        Failure { what: format!("{}: {what}", path.display()), ..failure }
                    }
                    None => failure,
                }
            })?;
            self.0.insert(path.to_owned(), stored);
        }
        Ok(&self.0[path])
    }
}

/// Refuses an image file that is missing or too large, without reading it.
pub(super) fn check(path: &Path) -> Result<(), Failure> {
    let metadata = std::fs::metadata(path).map_err(|error| unreadable(path, &error))?;
    match metadata.len() {
        ..=FILE_BYTES_MAX => Ok(()),
        bytes => Err(too_large(path, &bytes.to_string())),
    }
}

fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    check(path)?;
    // The size of a pipe is not known in advance.
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|it| it.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    match read.map_err(|error| unreadable(path, &error))? as u64 {
        ..=FILE_BYTES_MAX => Ok(bytes),
        _ => Err(too_large(path, "more")),
    }
}

fn unreadable(path: &Path, error: &io::Error) -> Failure {
    Failure::new(Exit::Usage, format!("cannot read {}: {error}", path.display()))
}

fn too_large(path: &Path, got: &str) -> Failure {
    let what = format!("{}: expected at most {FILE_BYTES_MAX} bytes, got {got}", path.display());
    Failure::new(Exit::Usage, what).hint("scale the image down, or save it as JPEG or WebP")
}
