//! Writes a kept job's files, and then its index objects.
//!
//! The bytes under each name follow from the job alone, so concurrent writers cannot disagree.

use super::document::{self, Image};
use super::layout::Layout;
use super::{Archiver, Failure};
use crate::BucketError;
use atelier_artifacts::{FetchError, digest_of, image_index};
use atelier_state::Job;
use atelier_workflow::media;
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
            self.put(&object, bytes, media_type(&object), is_repeat).await?;
            index.push((format!("{}/{result}.{file}", image_index(state, digest, None)), object));
        }
        let (object, json) = (layout.object(&result, "job.json"), document::encode(job));
        let entry = format!("{result}.{:.32}", digest_of(&json).await);
        self.put(&object, json, media_type(&object), is_repeat).await?;
        for scope in [Some(tenant), None] {
            index.push((format!("{}/{entry}", layout.job(job.id(), scope)), object.clone()));
        }
        for (name, object) in index {
            let entry = json!({ "object": object, "job": job.id().to_string(), "tenant": tenant });
            self.put(&name, entry.to_string().into(), None, is_repeat).await?;
        }
        Ok(())
    }

    /// An object that is read back wrongly is not deleted: another node may have written it intact.
    async fn put(
        &self,
        name: &str,
        bytes: Bytes,
        media_type: Option<&'static str>,
        is_repeat: bool,
    ) -> Result<(), Failure> {
        let blobs = &self.parts.blobs;
        if is_repeat && blobs.get(name).await?.as_ref() == Some(&bytes) {
            return Ok(());
        }
        blobs.put_as(name, bytes.clone(), media_type).await?;
        let damaged =
            || BucketError::damaged(name.to_owned(), "it differs from what was just written");
        Ok((blobs.get(name).await? == Some(bytes)).then_some(()).ok_or_else(damaged)?)
    }
}

/// Returns a file's media type, for clients that read results straight from the bucket.
fn media_type(name: &str) -> Option<&'static str> {
    media::of_extension(&media::extension_of_name(name)?)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_file_that_a_browser_would_run_has_no_media_type() {
        assert_eq!(super::media_type("results/0.mp4"), Some("video/mp4"));
        assert_eq!(super::media_type("results/input-0.html"), None);
    }
}
