//! Records on the disk whose each file is.
//!
//! The state knows a file only while a job or a name refers to it. The records also cover uploads,
//! the outputs of running and interrupted attempts, and what a purge has left. They travel with every
//! copy. A file of an earlier release has none, and belongs to the jobs that name it.

mod record;

pub(crate) use record::{FileOwner, Holder};

use crate::Artifacts;
use crate::inventory::Care;
use atelier_ports::blob_store::ShelfError;
use atelier_proto::peer::v1::FindArtifactsRequest;
use atelier_state::{Digest, JobId, LogIndex, NodeId, State};
use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use tokio::sync::MutexGuard;

/// The records of one file beyond which those of ended attempts, and of earlier jobs and originals,
/// are dropped. Each tenant's last job stays, so that erasing all jobs of an upload erases it.
const RECORDS_MAX: usize = 32;

/// A file that is being stored or copied.
pub(crate) struct Transfer {
    pub(crate) digest: Digest,
    pub(crate) owners: Vec<FileOwner>,
    /// The tenant against whose upload limit the receivers count it.
    pub(crate) uploader: Option<Arc<str>>,
    /// Whether it waits to write this node's copy. Transfers of one file share a write.
    is_unwritten: AtomicBool,
}

/// The transfers and the deletions of this node.
#[derive(Default)]
pub(crate) struct Traffic {
    transfers: Mutex<Vec<Weak<Transfer>>>,
    /// By a digest's first byte. A file and its owners change under one of them.
    locks: [tokio::sync::Mutex<()>; 32],
}

/// Whose a file is, to a caller that sees some tenants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Ownership {
    /// No member has a record of it.
    Unrecorded,
    /// None of those tenants has uploaded it.
    Foreign,
    /// The same, as far as the members have responded.
    Unknown,
    /// An erasure of one of those tenants covers it.
    Erased,
    /// One of them has uploaded it, and no erasure covers that upload.
    Uploaded,
}

impl Traffic {
    pub(crate) fn transfers(&self) -> Vec<Arc<Transfer>> {
        self.transfers.lock().iter().filter_map(Weak::upgrade).collect()
    }

    pub(crate) async fn lock(&self, file: Digest) -> MutexGuard<'_, ()> {
        self.locks[usize::from(file.0[0]) % self.locks.len()].lock().await
    }
}

impl Artifacts {
    /// Finds out whose a file is. It asks the other members unless this node shows an upload.
    pub async fn ownership(&self, file: Digest, sees: impl Fn(&str) -> bool) -> Ownership {
        let judge = |records: Option<Vec<String>>| {
            let Some(records) = records else { return Ownership::Unknown };
            let state = self.state();
            let of_owner = |owner: FileOwner| match sees(&owner.tenant) {
                true if owner.is_erased(&state, file) => Ownership::Erased,
                true if owner.is_upload() => Ownership::Uploaded,
                _ => Ownership::Foreign,
            };
            decoded(&records).map(of_owner).max().unwrap_or(Ownership::Unrecorded)
        };
        let mut found = judge(self.parts.shelf.owners(file).await.ok().map(Vec::from_iter));

        let (status, unresponsive) = (self.parts.status.borrow().clone(), self.unresponsive());
        let ask = |node| {
            let is_down = unresponsive.contains(node);
            let question =
                FindArtifactsRequest { owners: true, ..self.question([file].into_iter()) };
            let reply = self.ask(*node, question, self.settings.call);
            async move { if is_down { None } else { reply.await.ok().map(|it| it.owners) } }
        };
        let others = status.addresses.keys().filter(|node| **node != status.node);
        let mut replies = FuturesUnordered::from_iter(others.map(ask));
        while found != Ownership::Uploaded
            && let Some(records) = replies.next().await
        {
            found = found.max(judge(records));
        }
        found
    }

    /// Records that an accepted job owns its inputs, so that its erasure finds them after its purge.
    /// Returns once two nodes have each record, or all have responded.
    pub async fn note_inputs(
        &self,
        tenant: &str,
        job: JobId,
        accepted: LogIndex,
        files: &[Digest],
    ) {
        if files.is_empty() {
            return;
        }

        let owner = FileOwner { tenant: tenant.into(), holder: Holder::Job(job, accepted) };
        let mut records =
            Vec::from_iter(self.add_owner(&owner, files).await.into_iter().map(u8::from));

        let (status, unresponsive) = (self.parts.status.borrow().clone(), self.unresponsive());
        let question = self.question(files.iter().copied());
        let request = FindArtifactsRequest { new_owner: owner.encode(), ..question };
        let others =
            status.addresses.keys().filter(|it| **it != status.node && !unresponsive.contains(it));
        let ask = |node: &NodeId| self.ask(*node, request.clone(), self.settings.call);

        let mut replies = FuturesUnordered::from_iter(others.map(ask));
        while records.iter().any(|count| *count < 2)
            && let Some(reply) = replies.next().await
        {
            for (count, is_added) in records.iter_mut().zip(reply.unwrap_or_default().stored) {
                *count += u8::from(is_added);
            }
        }
    }

    /// Adds an owner to the files that this node has, and returns for each whether it did.
    pub(crate) async fn add_owner(&self, owner: &FileOwner, files: &[Digest]) -> Vec<bool> {
        let mut added = Vec::new();
        for file in files {
            let _lock = self.traffic.lock(*file).await;
            let before = self.owners_here(*file).await.unwrap_or_default();
            let owners = merged(&self.state(), &before, std::slice::from_ref(owner));
            added.push(!before.is_empty() && self.set_owners(*file, &owners).await.is_ok());
        }
        added
    }

    /// Begins a transfer, which an erasure of its file waits for.
    ///
    /// # Errors
    /// If an erasure covers all of its owners. Its receiver may have cleared that erasure already.
    pub(crate) fn begin_transfer(
        &self,
        digest: Digest,
        owners: Vec<FileOwner>,
        uploader: Option<Arc<str>>,
    ) -> Result<Arc<Transfer>, ShelfError> {
        let transfer = Arc::new(Transfer { digest, owners, uploader, is_unwritten: false.into() });
        let mut transfers = self.traffic.transfers.lock();
        transfers.retain(|known| known.strong_count() > 0);
        transfers.push(Arc::downgrade(&transfer));
        drop(transfers);

        self.refuse_erased(&transfer)?;
        Ok(transfer)
    }

    /// Writes a file to this node's store, after its owners.
    pub(crate) async fn write(&self, transfer: &Transfer, bytes: Bytes) -> Result<(), ShelfError> {
        let (shelf, digest, length) = (&self.parts.shelf, transfer.digest, bytes.len() as u64);
        if transfer.owners.is_empty() {
            let _lock = self.traffic.lock(digest).await;
            return shelf.put(digest, bytes).await;
        }

        transfer.is_unwritten.store(true, Ordering::Relaxed);
        let _lock = self.traffic.lock(digest).await;
        if !transfer.is_unwritten.load(Ordering::Relaxed) {
            return Ok(());
        }
        let mut group = self.traffic.transfers();
        group.retain(|it| it.digest == digest && it.is_unwritten.load(Ordering::Relaxed));
        let added = Vec::from_iter(group.iter().flat_map(|it| it.owners.iter().cloned()));

        let before = self.owners_here(digest).await?;
        self.set_owners(digest, &merged(&self.state(), &before, &added)).await?;
        if let Err(error) = shelf.put(digest, bytes.clone()).await {
            // The first error says more.
            let _ = self.set_owners(digest, &before).await;
            return Err(error);
        }
        shelf.note_hashed(digest, bytes);
        for written in group {
            written.is_unwritten.store(false, Ordering::Relaxed);
            self.lease_files.note(&written, length);
        }
        Ok(())
    }

    pub(crate) async fn owners_here(&self, file: Digest) -> Result<Vec<FileOwner>, ShelfError> {
        Ok(decoded(&self.parts.shelf.owners(file).await?).collect())
    }

    /// Returns the records that travel with a copy of a file. A needed file goes without them if they
    /// cannot be read, because it must not be lost, and an erasure lists it anyway.
    pub(crate) async fn records_for_copy(
        &self,
        file: Digest,
    ) -> Result<BTreeSet<String>, ShelfError> {
        match self.parts.shelf.owners(file).await {
            Err(error) if self.is_needed(file).await => {
                tracing::warn!(%file, %error, "cannot read the owners; the copy will lack them");
                Ok(BTreeSet::new())
            }
            records => records,
        }
    }

    pub(crate) async fn is_needed(&self, file: Digest) -> bool {
        self.without_needed([file].into(), Care::Retained).await.is_empty()
    }

    pub(crate) async fn set_owners(
        &self,
        file: Digest,
        owners: &[FileOwner],
    ) -> Result<(), ShelfError> {
        self.parts.shelf.set_owners(file, owners.iter().map(FileOwner::encode).collect()).await
    }
}

/// Reads records, and skips those of a later release.
pub(crate) fn decoded<'a>(
    records: impl IntoIterator<Item = &'a String>,
) -> impl Iterator<Item = FileOwner> {
    records.into_iter().filter_map(|record| FileOwner::decode(record))
}

/// Adds owners to a file's. Of a tenant's uploads, only the newest stays.
fn merged(state: &State, before: &[FileOwner], added: &[FileOwner]) -> Vec<FileOwner> {
    let is_crowded = before.len() >= RECORDS_MAX;
    let is_fitted = |owner: &FileOwner| matches!(owner.holder, Holder::FittedFrom(_));
    let mut last_jobs = BTreeMap::new();
    for owner in before.iter().chain(added) {
        let last = last_jobs.entry(&owner.tenant).or_insert(None);
        *last = owner.accepted().max(*last);
    }

    let stays = |owner: &&FileOwner| {
        let is_last_original = is_fitted(owner) && !added.iter().any(is_fitted);
        let is_last_job = owner.accepted().is_some_and(|it| last_jobs[&owner.tenant] == Some(it));
        !is_crowded
            || owner.is_upload()
            || owner.is_running(state)
            || is_last_original
            || is_last_job
    };
    let all = BTreeSet::from_iter(before.iter().filter(stays).chain(added));

    let mut owners = Vec::from_iter(all.into_iter().rev().cloned());
    owners.dedup_by(|older, newer| {
        older.is_upload() && newer.is_upload() && older.tenant == newer.tenant
    });
    owners
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenants_last_job_stays_however_many_other_jobs_use_the_file() {
        let job = |tenant: &str, index: u64| FileOwner {
            tenant: tenant.into(),
            holder: Holder::Job(JobId(index.into()), LogIndex(index)),
        };

        let mut owners = vec![job("ada", 1), job("ada", 2)];
        for index in 3..100 {
            owners = merged(&State::default(), &owners, &[job("bob", index)]);
        }

        assert!(owners.len() <= RECORDS_MAX);
        assert!(owners.contains(&job("ada", 2)) && owners.contains(&job("bob", 99)), "{owners:?}");
    }
}
