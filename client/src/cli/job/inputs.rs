//! Uploads input images and masks.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use atelier_client::{Artifact, Client, JobRequest};

use super::options::JobOptions;
use crate::cli::failure::{Exit, Failure};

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
            let bytes = std::fs::read(path).map_err(|error| {
                Failure::new(Exit::Usage, format!("cannot read {}: {error}", path.display()))
            })?;
            let stored = client.put_artifact(bytes).await.map_err(|error| {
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
