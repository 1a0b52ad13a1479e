//! Writes a kept job's files and index objects. No object that is intact is ever replaced.

use super::document::{self, Image};
use super::layout::{self, Entry, Key};
use super::{Archiver, Failure};
use crate::bucket::put_verified;
use atelier_artifacts::{FetchError, digest_of};
use atelier_state::{Digest, Job};
use bytes::Bytes;

impl Archiver {
    pub(super) async fn write(&self, job: &Job) -> Result<(), Failure> {
        let images = self.available_images(job).await?;
        let json = document::encode(job, &images);
        let version = format!("{:.16}", digest_of(&json).await);
        let claim = format!("{}/{version}", layout::claims(job));
        let (directory, json) = match self.claim(job, &images, &claim).await? {
            Use::Free => (layout::directory(job), json),
            Use::SameResult(json) => (layout::directory(job), json),
            Use::Taken => (format!("{}~{version}", layout::directory(job)), json),
        };
        for Image { file, digest, .. } in &images {
            let object = format!("{directory}/{file}");
            if self.digest_at(&object).await? != Some(*digest) {
                self.put(&object, self.parts.artifacts.fetch(*digest).await?).await?;
            }
            let entry = Entry::new(job, object, *digest);
            self.index(job, Key::Image(*digest), &version, &entry).await?;
        }
        let (object, digest) = (format!("{directory}/job.json"), digest_of(&json).await);
        if self.digest_at(&object).await? != Some(digest) {
            self.put(&object, json).await?;
        }
        let entry = Entry::new(job, object, digest);
        self.index(job, Key::Job(job.id()), &version, &entry).await?;
        if let Err(error) = self.parts.blobs.delete(&claim).await {
            tracing::debug!(%error, "cannot delete a claim, which does no harm");
        }
        Ok(())
    }

    /// Lists the job's images without the inputs that are lost, which must not cost the results.
    async fn available_images(&self, job: &Job) -> Result<Vec<Image>, Failure> {
        let mut images = Vec::new();
        for image in document::images(job) {
            match self.parts.artifacts.fetch(image.digest).await {
                Err(FetchError::NotFound(_)) if image.seed.is_none() => {}
                fetched => images.push(fetched.map(|_| image)?),
            }
        }
        Ok(images)
    }

    /// Finds out whether the job may use the directory of its id.
    ///
    /// Each writer stores a claim and then lists the claims, so at most one finds itself alone. A
    /// claim is withdrawn only after `job.json` is written.
    async fn claim(&self, job: &Job, images: &[Image], claim: &str) -> Result<Use, Failure> {
        if atelier_state::mutants::FeatureBug::KeptResultOverwritten.is_on() {
            return Ok(Use::Free);
        }
        let (blobs, directory) = (&self.parts.blobs, layout::directory(job));
        blobs.put(claim, Bytes::from_static(b"archiving\n")).await?;
        let is_alone = blobs.list(&layout::claims(job)).await?.iter().all(|it| it.name == claim);
        if let Some(json) = blobs.get(&format!("{directory}/job.json")).await? {
            let is_same = document::is_of(&json, job, images);
            return Ok(if is_same { Use::SameResult(json) } else { Use::Taken });
        }
        for Image { file, digest, .. } in images {
            let found = self.digest_at(&format!("{directory}/{file}")).await?;
            if found.is_some_and(|found| found != *digest) {
                return Ok(Use::Taken);
            }
        }
        Ok(if is_alone { Use::Free } else { Use::Taken })
    }

    /// Writes the run, and the tenant's and the shared index object where there is no usable one.
    async fn index(
        &self,
        job: &Job,
        key: Key,
        version: &str,
        entry: &Entry,
    ) -> Result<(), Failure> {
        // Only the name of an image's run is read, and jobs that share the image may write it together.
        let run =
            if matches!(key, Key::Job(_)) { entry.encode() } else { Bytes::from_static(b"{}") };
        self.put(&self.writer().run(key, job, version), run).await?;
        for tenant in [Some(&*job.submit.tenant), None] {
            let name = key.name(tenant);
            let first = self.parts.blobs.get(&name).await?.and_then(|bytes| Entry::decode(&bytes));
            let is_usable = match (first, key) {
                (None, _) => false,
                (Some(first), Key::Image(image)) if first.object != entry.object => {
                    self.digest_at(&first.object).await? == Some(image)
                }
                (Some(first), Key::Job(id)) if first.tenant != entry.tenant => {
                    self.put(&format!("{}/{id}", layout::REUSED), Bytes::from_static(b"{}"))
                        .await?;
                    true
                }
                (Some(_), _) => true,
            };
            if !is_usable {
                self.put(&name, entry.encode()).await?;
            }
        }
        Ok(())
    }

    async fn digest_at(&self, name: &str) -> Result<Option<Digest>, Failure> {
        match self.parts.blobs.get(name).await? {
            Some(bytes) => Ok(Some(digest_of(&bytes).await)),
            None => Ok(None),
        }
    }

    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), Failure> {
        Ok(put_verified(&*self.parts.blobs, name, bytes).await?)
    }
}

/// What the directory of a job's id holds.
enum Use {
    Free,
    /// The same request with the same images, and this `job.json`.
    SameResult(Bytes),
    Taken,
}
