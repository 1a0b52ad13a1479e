//! Deletes the kept results that an erasure covers.
//!
//! A job's index objects go before its files, because `job.json` says which they are. So a sweep can
//! be interrupted, and several nodes can make it at once.
//!
//! An upload can outlast its `job.json`:
//!
//! 1. Node A writes `job.json`, and is paused.
//! 2. Node B sweeps, and deletes it.
//! 3. Node A writes some of the index objects, and may crash.
//!
//! So every sweep ends by listing the parts of the index in which such objects can be.

use super::layout::Layout;
use super::{Archiver, Failure, IDLE, document};
use atelier_artifacts::{digest_of, image_index};
use atelier_state::erasure::{Erasure, ErasureStep, STEP_FILES_MAX, Scope};
use atelier_state::mutants::FeatureBug;
use atelier_state::{Command, JobId, LogIndex, State};
use futures_util::future::try_join_all;
use std::convert::Infallible;
use std::time::Duration;

/// Objects that are listed, and then deleted concurrently.
const PAGE_NAMES: usize = 32;
/// The same for the index, of which most names stay.
const INDEX_PAGE_NAMES: usize = 1_000;
/// The wait after a failure.
const RETRY: Duration = Duration::from_secs(5);

impl Archiver {
    /// Whether this node has deleted what an erasure covers, and uploads none of it any more.
    pub fn has_erased(&self, scope: &Scope, begun: LogIndex) -> bool {
        // A change may list more files, whose index objects the last sweep could not find.
        let state = self.state();
        let erasure = state.cluster().erasures.get(scope).filter(|it| it.begun == begun);
        erasure.is_some_and(|it| self.erased.lock().get(scope) == Some(&it.changed))
    }

    pub(super) async fn erase_forever(&self) -> Infallible {
        loop {
            let pause = if self.erase_due().await { IDLE } else { RETRY };
            self.parts.clock.sleep(pause).await;
        }
    }

    /// Sweeps for each erasure whose jobs have left the state, and returns whether all succeeded.
    pub(super) async fn erase_due(&self) -> bool {
        let (state, node) = (self.state(), self.parts.status.borrow().node);
        let erasures = &state.cluster().erasures;
        self.erased.lock().retain(|scope, _| erasures.contains_key(scope));

        let mut has_succeeded = true;
        for (scope, erasure) in erasures {
            let is_done = erasure.cleared.contains(&node) || self.has_erased(scope, erasure.begun);
            if is_done || state.jobs_in(scope).any(|job| state.is_erased(job)) {
                continue;
            }
            // An upload that began before its job was deleted must end first.
            drop(self.uploading.lock().await);

            let layout = Layout::new(&state, &self.cluster);
            match (Sweep { archiver: self, state: &state, layout, scope, erasure }).run().await {
                Ok(()) => drop(self.erased.lock().insert(scope.clone(), erasure.changed)),
                Err(error) => {
                    tracing::warn!(%scope, %error, "cannot erase kept results; will retry");
                    has_succeeded = false;
                }
            }
        }
        has_succeeded
    }
}

struct Sweep<'a> {
    archiver: &'a Archiver,
    state: &'a State,
    layout: Layout<'a>,
    scope: &'a Scope,
    erasure: &'a Erasure,
}

impl Sweep<'_> {
    async fn run(&self) -> Result<(), Failure> {
        if FeatureBug::ErasureSkipsArchive.is_on() {
            return Ok(());
        }

        // Other calls trust a bucket for a while, but finding nothing in an emptied one proves nothing.
        let blobs = &self.archiver.parts.blobs;
        blobs.verify_marker().await?;

        self.delete_results().await?;
        let lists_all_files = self.erasure.files.len() < STEP_FILES_MAX;
        match self.scope.job.filter(|_| lists_all_files) {
            Some(job) if !self.is_in_tenant_index(job).await? => self.search_index_of(job).await?,
            _ => self.search(&self.layout.index(), "").await?,
        }
        self.archiver.old.erase(self.state, self.scope).await?;
        Ok(blobs.verify_marker().await?)
    }

    async fn delete_results(&self) -> Result<(), Failure> {
        let blobs = &self.archiver.parts.blobs;
        let folder = self.layout.results_of(&self.scope.tenant);
        let prefix = self.scope.job.map_or(folder.clone(), |job| format!("{folder}/{job}"));

        let mut after = prefix.clone();
        loop {
            let mut names = blobs.list_page(&folder, &after, PAGE_NAMES).await?;
            names.retain(|name| name.starts_with(&prefix));
            let Some(last) = names.last() else { return Ok(()) };
            after.clone_from(last);

            // With a dot, a result's folder reads like the name of an index object.
            names.retain(|name| {
                name.rsplit_once('/').is_some_and(|(folder, _)| self.covers(&format!("{folder}.")))
            });
            let records = names.iter().filter(|name| name.ends_with("/job.json"));
            try_join_all(records.map(|record| self.unindex(record))).await?;
            try_join_all(names.iter().map(|name| blobs.delete(name))).await?;
        }
    }

    /// Deletes the index objects of a `job.json`. A damaged one leaves them to the search.
    async fn unindex(&self, object: &str) -> Result<(), Failure> {
        let parts = &self.archiver.parts;
        let json = parts.blobs.get(object).await?.unwrap_or_default();
        let Some(job) = document::decode(&json) else { return Ok(()) };
        let images = document::images(&job);

        // The nodes may still have the files of a job that was purged a moment ago.
        let files = Vec::from_iter(images.iter().map(|image| image.digest));
        if files.iter().any(|file| !self.erasure.files.contains(file)) {
            for files in files.chunks(STEP_FILES_MAX) {
                let step = ErasureStep::AddFiles(files.to_vec());
                (parts.propose)(Command::erase(self.scope, step)).await.map_err(Failure::Erase)?;
            }
        }

        let result = self.layout.result_in(object);
        for image in images {
            let directory = image_index(self.state, image.digest, None);
            parts.blobs.delete(&format!("{directory}/{result}.{}", image.file)).await?;
        }
        let entry = format!("{result}.{:.32}", digest_of(&json).await);
        for tenant in [None, Some(&*self.scope.tenant)] {
            parts.blobs.delete(&format!("{}/{entry}", self.layout.job(job.id(), tenant))).await?;
        }
        Ok(())
    }

    /// Whether the job is still listed. Its `job.json` may then have been damaged or deleted by hand,
    /// so that its files are unknown.
    async fn is_in_tenant_index(&self, job: JobId) -> Result<bool, Failure> {
        let directory = self.layout.job(job, Some(&self.scope.tenant));
        let left = self.archiver.parts.blobs.list(&directory).await?;
        Ok(left.iter().any(|object| self.covers(&object.name)))
    }

    /// Deletes a job's other index objects, which the erasure's list of files locates.
    async fn search_index_of(&self, job: JobId) -> Result<(), Failure> {
        self.search(&self.layout.job(job, None), "").await?;
        for file in &self.erasure.files {
            let directory = image_index(self.state, *file, Some(&self.scope.tenant));
            self.search(&directory, &job.to_string()).await?;
        }
        Ok(())
    }

    /// Deletes the covered index objects whose names in a directory begin with `start`.
    ///
    /// The tenants' part of the index sorts last, so an interrupted search of all is made again.
    async fn search(&self, directory: &str, start: &str) -> Result<(), Failure> {
        let blobs = &self.archiver.parts.blobs;
        let prefix = format!("{directory}/{start}");

        let mut after = prefix.clone();
        loop {
            let mut names = blobs.list_page(directory, &after, INDEX_PAGE_NAMES).await?;
            names.retain(|name| name.starts_with(&prefix));
            for name in names.iter().filter(|name| self.covers(name)) {
                blobs.delete(name).await?;
            }
            let Some(last) = names.pop() else { return Ok(()) };
            after = last;
        }
    }

    fn covers(&self, name: &str) -> bool {
        self.layout.parse(name).is_some_and(|entry| entry.is_covered(self.scope, self.erasure))
    }
}
