//! Object storage in memory, with latency and faults. Its checker sees every write and delete.

use super::files::blob_of;
use crate::checkers::storage::{Complete, Description, Storage};
use crate::world::Rng;
use atelier_ports::blobs::{BlobError, BlobFault, BlobStore, Listed, MemoryBlobs};
use atelier_state::{Digest, JobId};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::sleep;

/// The value of `storage.url`.
const LOCATION: &str = "s3://simulated-bucket";
/// What both locations contain.
pub(super) const NAME: &str = "simulated-bucket";
/// The location where the storage is a directory.
const DIRECTORY: &str = "file:///simulated-bucket";
/// The number of the live cluster among the writers.
pub(super) const LIVE: u64 = 0;

/// The longest latency of a fast bucket, each way.
pub(super) const FAST_MS: u64 = 15;

/// How the object storage fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum BucketFault {
    /// Every call fails.
    Outage,
    /// Calls take up to four seconds.
    Slow,
    /// A fifth of the calls fail.
    FailedCalls,
    /// A fifth of the calls take effect and then fail.
    LostReplies,
    /// It is a directory, and the live cluster sees only its bare mount point.
    Unmounted,
}

impl BucketFault {
    pub(super) const ALL: [BucketFault; 4] = [
        BucketFault::Outage,
        BucketFault::Slow,
        BucketFault::FailedCalls,
        BucketFault::LostReplies,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            BucketFault::Outage => "bucket outage",
            BucketFault::Slow => "slow bucket",
            BucketFault::FailedCalls => "failed bucket calls",
            BucketFault::LostReplies => "lost bucket replies",
            BucketFault::Unmounted => "unmounted storage",
        }
    }
}

/// One cluster's access to a bucket. Clones share the objects.
#[derive(Clone)]
pub(crate) struct Bucket {
    shared: Arc<Mutex<Shared>>,
    writer: u64,
    location: &'static str,
}

struct Shared {
    objects: BTreeMap<String, Bytes>,
    /// What was written while the storage was unmounted.
    mount_point: MemoryBlobs,
    /// `None` in a copy, which responds at once.
    rng: Option<Rng>,
    /// The longest latency without a fault, each way.
    latency_ms: u64,
    fault: Option<BucketFault>,
    checker: Storage,
    /// The live cluster's complete backups, each with the bucket as it was when that was finished.
    completed: Vec<(Complete, Bucket)>,
    /// The live cluster's finished backups that have not been checked.
    finished: Vec<Description>,
    violation: Option<String>,
}

impl Bucket {
    pub(super) fn new(seed: u64, keep_full: usize) -> Bucket {
        Bucket::holding(BTreeMap::new(), Some(Rng::of(seed, "bucket")), keep_full)
    }

    fn holding(objects: BTreeMap<String, Bytes>, rng: Option<Rng>, keep_full: usize) -> Bucket {
        let shared = Shared {
            objects,
            mount_point: MemoryBlobs::default(),
            rng,
            latency_ms: FAST_MS,
            fault: None,
            checker: Storage::new(keep_full),
            completed: Vec::new(),
            finished: Vec::new(),
            violation: None,
        };
        Bucket { shared: Arc::new(Mutex::new(shared)), writer: LIVE, location: LOCATION }
    }

    /// Makes it a directory, which can be unmounted.
    pub(super) fn into_directory(self) -> Bucket {
        Bucket { location: DIRECTORY, ..self }
    }

    /// Returns another cluster's access to the same objects.
    pub(super) fn for_writer(&self, writer: u64) -> Bucket {
        Bucket { writer, ..self.clone() }
    }

    /// Returns a copy that has no faults.
    pub(super) fn copy(&self) -> Bucket {
        Bucket {
            location: self.location,
            ..Bucket::holding(self.shared().objects.clone(), None, 0)
        }
    }

    pub(super) fn set_fault(&self, fault: Option<BucketFault>) {
        self.shared().fault = fault;
    }

    pub(super) fn set_latency(&self, longest_ms: u64) {
        self.shared().latency_ms = longest_ms;
    }

    /// Returns the live cluster's backups that were finished since the last call.
    pub(super) fn take_finished(&self) -> Vec<Description> {
        std::mem::take(&mut self.shared().finished)
    }

    /// Returns the digests of the archived objects with a job's id in their name, except those of
    /// restored copies.
    pub(super) fn results_of(&self, job: JobId) -> BTreeMap<String, Digest> {
        let (shared, id) = (self.shared(), job.to_string());
        let is_of_job =
            |name: &str| name.starts_with("results/") && name.contains(&id) && !name.contains('@');
        let objects = shared.objects.iter().filter(|(name, _)| is_of_job(name));
        objects.map(|(name, bytes)| (name.clone(), blob_of(bytes).digest)).collect()
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.shared().objects.keys().cloned().collect()
    }

    /// Checks that this writer has written only below the ids that its cluster has had.
    pub(super) fn check_owner(&self, ids: &[u64]) -> Result<(), String> {
        self.shared().checker.check_owner(self.writer, ids)
    }

    pub(super) fn completed(&self) -> Vec<(Complete, Bucket)> {
        self.shared().completed.clone()
    }

    /// Lists the live cluster's complete backups that have not been pruned.
    pub(super) fn retained(&self) -> Vec<Complete> {
        self.shared().checker.retained(LIVE)
    }

    pub(super) fn violation(&self) -> Option<String> {
        self.shared().violation.clone()
    }

    /// Returns the bare mount point, if this cluster sees that instead of the objects.
    fn mount_point(&self) -> Option<MemoryBlobs> {
        let shared = self.shared();
        let is_bare = self.writer == LIVE && shared.fault == Some(BucketFault::Unmounted);
        is_bare.then(|| shared.mount_point.clone())
    }

    async fn call<T>(
        &self,
        name: &str,
        work: impl FnOnce(&mut Shared) -> T,
    ) -> Result<T, BlobError> {
        let (mut latency, fault) = self.shared().fate();
        // A file system has it in its cache.
        if name.ends_with(".marker") && self.location == DIRECTORY {
            latency = Duration::ZERO;
        }
        let failed = || {
            let (object, detail) = (format!("{LOCATION}/{name}"), "simulated".to_owned());
            Err(BlobError { object, cause: BlobFault::Unreachable, detail })
        };
        let travel = async || {
            if !latency.is_zero() {
                sleep(latency).await;
            }
        };
        travel().await;
        if matches!(fault, Some(BucketFault::Outage | BucketFault::FailedCalls)) {
            return failed();
        }
        let result = work(&mut self.shared());
        travel().await;
        if fault == Some(BucketFault::LostReplies) { failed() } else { Ok(result) }
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shared {
    /// Returns a call's latency each way, and the fault that hits it.
    fn fate(&mut self) -> (Duration, Option<BucketFault>) {
        let Some(rng) = &mut self.rng else { return (Duration::ZERO, None) };
        let longest_ms =
            if self.fault == Some(BucketFault::Slow) { 2_000 } else { self.latency_ms };
        let fault = self.fault.filter(|it| *it == BucketFault::Outage || rng.chance(20));
        (Duration::from_millis(rng.between(1..=longest_ms)), fault)
    }

    fn put(&mut self, writer: u64, name: &str, bytes: Bytes) {
        let before = self.objects.insert(name.to_owned(), bytes.clone());
        self.finished.extend(Description::of(name, &bytes).filter(|_| writer == LIVE));
        match self.checker.put(writer, name, before.as_deref(), &bytes) {
            Ok(Some(backup)) if writer == LIVE => {
                self.completed.push((backup, Bucket::holding(self.objects.clone(), None, 0)));
            }
            Ok(_) => {}
            Err(detail) => drop(self.violation.get_or_insert(detail)),
        }
    }

    fn delete(&mut self, writer: u64, name: &str) {
        if self.objects.remove(name).is_some()
            && let Err(detail) = self.checker.delete(writer, name)
        {
            self.violation.get_or_insert(detail);
        }
    }

    fn list(&self, directory: &str) -> Vec<Listed> {
        let prefix = if directory.is_empty() { String::new() } else { format!("{directory}/") };
        let below =
            self.objects.range(prefix.clone()..).take_while(|(it, _)| it.starts_with(&prefix));
        below
            .map(|(name, bytes)| Listed { name: name.clone(), bytes: bytes.len() as u64 })
            .collect()
    }
}

impl BlobStore for Bucket {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), BlobError>> {
        match self.mount_point() {
            Some(bare) => Box::pin(async move { bare.put(name, bytes).await }),
            None => Box::pin(self.call(name, move |shared| shared.put(self.writer, name, bytes))),
        }
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Bytes>, BlobError>> {
        match self.mount_point() {
            Some(bare) => Box::pin(async move { bare.get(name).await }),
            None => Box::pin(self.call(name, move |shared| shared.objects.get(name).cloned())),
        }
    }

    fn list<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Vec<Listed>, BlobError>> {
        match self.mount_point() {
            Some(bare) => Box::pin(async move { bare.list(directory).await }),
            None => Box::pin(self.call(directory, move |shared| shared.list(directory))),
        }
    }

    fn list_page<'a>(
        &'a self,
        directory: &'a str,
        after: &'a str,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<String>, BlobError>> {
        if let Some(bare) = self.mount_point() {
            return Box::pin(async move { bare.list_page(directory, after, limit).await });
        }
        Box::pin(self.call(directory, move |shared| {
            let names = shared.list(directory).into_iter().map(|it| it.name);
            names.filter(|name| name.as_str() > after).take(limit).collect()
        }))
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), BlobError>> {
        match self.mount_point() {
            Some(bare) => Box::pin(async move { bare.delete(name).await }),
            None => Box::pin(self.call(name, move |shared| shared.delete(self.writer, name))),
        }
    }

    fn location(&self) -> &str {
        self.location
    }
}
