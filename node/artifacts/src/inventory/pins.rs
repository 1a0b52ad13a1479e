//! Keeps the blobs of a running backup from being collected.
//!
//! A pin is in the memory of the node that makes the backup, so it ends with that process. Every
//! node asks the others before it deletes. The question names the asker's log entry, and is answered
//! only from that entry on: a backup that starts later cannot need what the asker no longer does.

use super::service::DIGESTS_MAX;
use super::{Care, Owner, needs};
use crate::models::blocking;
use crate::{Artifacts, FetchError};
use atelier_proto::peer::v1::FindArtifactsRequest;
use atelier_state::mutants::FeatureBug;
use atelier_state::{Digest, LogIndex, NodeId, State};
use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use tonic::Code;

/// How often a member is asked before collection goes on without its answer.
const ATTEMPTS: usize = 3;

/// The digests of each pin on this node. It is locked while a pin is taken.
pub(crate) type Pins = tokio::sync::Mutex<Vec<Weak<Mutex<BTreeSet<Digest>>>>>;

/// A state whose blobs no member collects until this is dropped.
pub struct Pin<'a> {
    artifacts: &'a Artifacts,
    state: State,
    images: BTreeSet<Digest>,
    pinned: Arc<Mutex<BTreeSet<Digest>>>,
}

impl Pin<'_> {
    /// Returns the state.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Returns the images that a backup of the state needs.
    pub fn images(&self) -> &BTreeSet<Digest> {
        &self.images
    }

    /// As [`Artifacts::fetch`], also for an image that was archived, evicted and purged since.
    ///
    /// # Errors
    /// As [`Artifacts::fetch`].
    pub async fn fetch(&self, image: Digest) -> Result<Bytes, FetchError> {
        let error = match self.artifacts.fetch(image).await {
            Err(error) => error,
            fetched => return fetched,
        };
        let tenant = self.state.artifact_jobs(image).next().map(|job| &*job.submit.tenant);
        self.artifacts.fetch_archived_of(image, tenant).await.map(|it| it.bytes).or(Err(error))
    }

    /// Lets an image be collected, once the backup has it.
    pub fn release(&self, image: Digest) {
        self.pinned.lock().remove(&image);
    }
}

impl Artifacts {
    /// Pins the applied state.
    pub async fn pin(&self) -> Pin<'_> {
        let mut pins = self.pins.lock().await;
        let state = self.state();
        let walk = move || {
            let (mut images, mut pinned) = (BTreeSet::new(), BTreeSet::new());
            for need in needs(&state).filter(|need| need.care >= Care::BackedUp) {
                let is_omitted =
                    FeatureBug::BackupOmitsInputs.is_on() && matches!(need.owner, Owner::Input(_));
                images.extend((need.file.is_none() && !is_omitted).then_some(need.digest));
                pinned.insert(need.digest);
            }
            (state, images, Arc::new(Mutex::new(pinned)))
        };
        let (state, images, pinned) = blocking(walk).await;
        pins.retain(|pin| pin.strong_count() > 0);
        pins.push(Arc::downgrade(&pinned));
        Pin { artifacts: self, state, images, pinned }
    }

    /// Returns those of some unneeded blobs that a backup on any member has pinned.
    pub async fn pinned(&self, digests: &BTreeSet<Digest>) -> BTreeSet<Digest> {
        if FeatureBug::CollectionIgnoresBackups.is_on() {
            return BTreeSet::new();
        }
        let (digests, index) = (Vec::from_iter(digests.iter().copied()), self.state().applied());
        let status = self.parts.status.borrow().clone();
        let here = self.pinned_here(&digests, index).await;
        let here = digests.iter().zip(here).filter_map(|(it, is_pinned)| is_pinned.then_some(*it));
        let others = status.addresses.keys().filter(|node| **node != status.node);
        let others = join_all(others.map(|node| self.pinned_on(*node, &digests, index))).await;
        others.into_iter().flatten().chain(here).collect()
    }

    async fn pinned_on(&self, node: NodeId, digests: &[Digest], index: LogIndex) -> Vec<Digest> {
        let (mut pinned, mut failures) = (Vec::new(), 0);
        let mut batches = digests.chunks(DIGESTS_MAX).peekable();
        while let Some(batch) = batches.peek().copied() {
            let question = self.question(batch.iter().copied());
            let question = FindArtifactsRequest { pinned_at: Some(index.0), ..question };
            match self.ask(node, question, self.settings.call).await {
                Ok(reply) => {
                    let answers = batch.iter().zip(reply.pinned);
                    pinned.extend(answers.filter_map(|(it, is_pinned)| is_pinned.then_some(*it)));
                    batches.next();
                }
                Err(status) if status.code() == Code::Unimplemented => break,
                // A member that is down must not stop collection, or the disks would fill.
                Err(_) if failures + 1 == ATTEMPTS || self.unresponsive().contains(&node) => break,
                Err(_) => failures += 1,
            }
        }
        pinned
    }

    pub(super) async fn pinned_here(&self, digests: &[Digest], index: LogIndex) -> Vec<bool> {
        let mut view = self.view.clone();
        let caught_up = view.until(|view| view.state.applied() >= index);
        // A node that is this far behind starts no scheduled backup.
        self.parts.clock.timeout(self.settings.call / 2, caught_up).await;

        let pins: Vec<_> = self.pins.lock().await.iter().filter_map(Weak::upgrade).collect();
        digests.iter().map(|digest| pins.iter().any(|pin| pin.lock().contains(digest))).collect()
    }
}
