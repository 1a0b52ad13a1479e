//! Writes a kept job's files, and then its index objects.
//!
//! The bytes under each name follow from the job alone, so concurrent writers cannot disagree.

use super::document::{self, Image};
use super::layout::Layout;
use super::{Archiver, Failure};
use crate::BucketError;
use atelier_artifacts::{FetchError, digest_of, image_index};
use atelier_state::Job;
use bytes::Bytes;
use serde_json::json;

impl Archiver {
    /// With `is_repeat`, an earlier attempt may have written objects, which are not written again.
    pub(super) async fn write(&self, job: &Job, is_repeat: bool) -> Result<(), Failure> {
        let (state, tenant) = (&self.state(), &*job.submit.tenant);
        let layout = Layout::new(state, &self.cluster);
        let (result, mut index) = (layout.result(job), Vec::new());
        for Image { file, digest, is_input, .. } in document::images(job) {
            let bytes = match self.parts.artifacts.fetch(digest).await {
                // A lost input must not cost the results.
                Err(FetchError::NotFound(_)) if is_input => continue,
                fetched => fetched?,
            };
            let object = layout.object(&result, &file);
            self.put(&object, bytes, is_repeat).await?;
            index.push((format!("{}/{result}.{file}", image_index(state, digest, None)), object));
        }
        let (object, json) = (layout.object(&result, "job.json"), document::encode(job));
        let entry = format!("{result}.{:.32}", digest_of(&json).await);
        self.put(&object, json, is_repeat).await?;
        for scope in [Some(tenant), None] {
            index.push((format!("{}/{entry}", layout.job(job.id(), scope)), object.clone()));
        }
        for (name, object) in index {
            let entry = json!({ "object": object, "job": job.id().to_string(), "tenant": tenant });
            self.put(&name, entry.to_string().into(), is_repeat).await?;
        }
        Ok(())
    }

    /// An object that is read back wrongly is not deleted: another node may have written it intact.
    async fn put(&self, name: &str, bytes: Bytes, is_repeat: bool) -> Result<(), Failure> {
        let blobs = &self.parts.blobs;
        if is_repeat && blobs.get(name).await?.as_ref() == Some(&bytes) {
            return Ok(());
        }
        blobs.put(name, bytes.clone()).await?;
        let damaged =
            || BucketError::damaged(name.to_owned(), "it differs from what was just written");
        Ok((blobs.get(name).await? == Some(bytes)).then_some(()).ok_or_else(damaged)?)
    }
}
