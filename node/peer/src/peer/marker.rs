//! Lets a node use its object storage only if that has the cluster's marker.
//!
//! A bare mount point looks like an empty storage. What is written to it is hidden once the file
//! system is mounted, and what is not found in it is not gone.
//!
//! | The state has | The storage is used if | Before the first write |
//! |---|---|---|
//! | a marker | it has that object | |
//! | a storage of an earlier release | it has the oldest archived job; without one, if it has data or was never written to | the node writes a marker, and records it |
//! | no storage, but is older than the records of them | it has the oldest archived job; without one, if it has data | the same |
//! | nothing | always, as a new one | the same |
//!
//! A marker is an empty object, so an operator accepts an emptied storage by creating it. Its name
//! has the node that wrote it: if two mark at once, and one lacks the mount, only one counts.

use super::{Shared, Stage};
use atelier_api::Leader as WayToLeader;
use atelier_artifacts::is_indexed;
use atelier_cluster::proposer::Proposer;
use atelier_ports::blobs::{BlobError, BlobFault, BlobStore, Listed};
use atelier_ports::view::ViewHandle;
use atelier_state::cluster::{ClusterChange, Marker};
use atelier_state::mutants::FeatureBug;
use atelier_state::{Archive, Command, Digest, NodeId, State, features};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;

/// The folders that a cluster writes.
const FOLDERS: [&str; 4] = ["backups", "index", "models", "results"];
/// How long a bucket's marker counts as seen. Unlike a directory, a bucket hides nothing later.
const BUCKET_VERIFIED_FOR: Duration = Duration::from_secs(60);
/// The timeout of a request to the leader.
const REQUEST_MAX: Duration = Duration::from_secs(5);
/// Between two attempts to mark a storage.
const RETRY: Duration = Duration::from_secs(1);

/// A storage whose every call verifies the marker.
pub(super) struct MarkedStorage {
    store: Arc<dyn BlobStore>,
    view: ViewHandle,
    node: NodeId,
    leader: WayToLeader,
    proposer: Proposer,
    /// By the node's clock, in seconds.
    verified_until_s: AtomicU64,
    /// An image of the oldest archived job, and whether the storage had it.
    proof: Mutex<Option<(Digest, bool)>>,
}

#[derive(Clone, Copy, PartialEq)]
enum Access {
    Read,
    Write,
}

enum Unverified {
    /// The storage lacks the object with this name.
    Missing(String),
    Failed(BlobError),
}

impl From<BlobError> for Unverified {
    fn from(error: BlobError) -> Unverified {
        Unverified::Failed(error)
    }
}

impl Shared {
    /// Marks the storage, so that this does not wait for the first write.
    pub(super) fn start_marking(&self) {
        let Some(storage) = self.storage.clone() else { return };
        self.tasks.spawn_loop(Stage::Loops, "storage marker", async move {
            while !storage.try_to_mark().await {
                storage.leader.clock.sleep(RETRY).await;
            }
            std::future::pending().await
        });
    }
}

impl MarkedStorage {
    pub(super) fn new(
        store: Arc<dyn BlobStore>,
        node: NodeId,
        leader: WayToLeader,
        proposer: Proposer,
    ) -> Arc<MarkedStorage> {
        let (view, verified_until_s) = (leader.log.view_handle(), AtomicU64::new(0));
        let proof = Mutex::new(None);
        Arc::new(MarkedStorage { store, view, node, leader, proposer, verified_until_s, proof })
    }

    /// Marks a new directory while the state cannot record markers. Once a node has reported it,
    /// it would look like an old one that is unmounted.
    pub(super) async fn mark_before_report(&self) {
        let marking = async {
            let state = self.current_state().await.ok()?;
            let is_new = !has_markers(&state) && self.is_new(&state);
            let name = marker_name(&state, Marker::Awaited);
            drop(state);

            (is_new && self.store.may_be_unmounted().await).then_some(())?;
            self.store.put(&name, Bytes::new()).await.ok()
        };
        if !has_markers(&self.view.state()) {
            self.leader.clock.timeout(REQUEST_MAX, marking).await;
        }
    }

    /// Returns whether the storage has a marker by now.
    async fn try_to_mark(&self) -> bool {
        let (state, location) = (self.view.state(), self.location());
        if state.marker_of(location).and_then(Marker::writer).is_some() {
            return true;
        }

        let cluster = state.cluster();
        let is_due = has_markers(&state)
            && cluster.storage.get(&self.node).is_some_and(|it| it.location == location)
            && cluster.other_location(self.node, location).is_none();
        drop(state);
        if is_due && let Err(error) = self.check(Access::Write).await {
            tracing::debug!(%error, "the storage has no marker yet");
        }
        false
    }

    async fn verify(&self, access: Access) -> Result<(), Unverified> {
        let mut state = self.view.state();
        if state.cluster().id == 0 {
            return Ok(());
        }

        if state.marker_of(self.location()).and_then(Marker::writer).is_none() {
            if access == Access::Read || !has_markers(&state) {
                return self.recognise(&state).await;
            }
            drop(state);
            state = self.mark().await?;
        }

        let name = marker_name(&state, state.marker_of(self.location()).unwrap_or(Marker::Awaited));
        drop(state);
        self.require(name).await?;
        if !self.is_directory() {
            let until = self.leader.clock.now() + BUCKET_VERIFIED_FOR;
            self.verified_until_s.store(until.as_secs(), Ordering::Relaxed);
        }
        Ok(())
    }

    /// Checks that a storage without a marker is not the bare mount point of one with data.
    async fn recognise(&self, state: &State) -> Result<(), Unverified> {
        if self.is_new(state) || !self.store.may_be_unmounted().await {
            return Ok(());
        }

        let name = marker_name(state, Marker::Awaited);
        let is_own = match self.has_oldest_result(state).await {
            Ok(Some(has_it)) => has_it,
            Ok(None) if !may_have_written(state) => true,
            Ok(None) => self.store.folders("").await?.iter().any(|it| FOLDERS.contains(&&**it)),
            Err(error) => return Err(self.explain(error, name)),
        };
        if is_own { Ok(()) } else { self.require(name).await }
    }

    /// Returns `None` if no job is archived. Later jobs prove nothing, since an earlier release
    /// may have archived them to the bare mount point.
    async fn has_oldest_result(&self, state: &State) -> Result<Option<bool>, BlobError> {
        let known = *self.proof.lock().await;
        if let Some((image, was_found)) = known {
            let is_found = is_indexed(&*self.store, state, image).await?;
            // One that was never found stays the proof, also if its job is erased meanwhile.
            if is_found || !was_found {
                *self.proof.lock().await = Some((image, is_found));
                return Ok(Some(is_found));
            }
        }

        let archived = state.jobs().filter(|(_, job)| job.archive == Archive::Archived);
        let images =
            archived.filter_map(|(_, job)| Some((job.accepted, job.artifacts.first()?.digest)));
        let Some((_, image)) = images.min() else { return Ok(None) };
        let is_found = is_indexed(&*self.store, state, image).await?;
        *self.proof.lock().await = Some((image, is_found));
        Ok(Some(is_found))
    }

    async fn require(&self, marker: String) -> Result<(), Unverified> {
        match self.store.get(&marker).await {
            Ok(None) if FeatureBug::MarkerUnchecked.is_on() => Ok(()),
            Ok(found) => found.map(drop).ok_or(Unverified::Missing(marker)),
            Err(error) => Err(self.explain(error, marker)),
        }
    }

    /// A directory that was in use and is missing lacks its marker too.
    fn explain(&self, error: BlobError, marker: String) -> Unverified {
        match error.cause {
            BlobFault::Missing if self.is_directory() => Unverified::Missing(marker),
            _ => Unverified::Failed(error),
        }
    }

    /// Writes and records a marker, unless another node has. Returns a state that has one.
    async fn mark(&self) -> Result<State, Unverified> {
        let (state, location) = (self.current_state().await?, self.location());
        if state.marker_of(location).and_then(Marker::writer).is_some() {
            return Ok(state);
        }
        self.recognise(&state).await?;
        let name = marker_name(&state, Marker::WrittenBy(self.node));
        drop(state);

        self.store.put(&name, Bytes::new()).await?;
        let record = Command::ChangeCluster(ClusterChange::MarkStorage(self.node, location.into()));
        let recorded = self.proposer.propose_within(record, REQUEST_MAX).await;
        recorded.map_err(|error| self.not_recorded(error))?;
        Ok(self.current_state().await?)
    }

    async fn current_state(&self) -> Result<State, BlobError> {
        let index = self.leader.last_index(REQUEST_MAX).await;
        let index = index.map_err(|_| self.not_recorded("no leader responds"))?;

        let mut view = self.view.clone();
        let reached = self.leader.clock.timeout(REQUEST_MAX, view.reached(index)).await;
        reached.and_then(Result::ok).ok_or_else(|| self.not_recorded("this node is behind"))?;
        Ok(view.state())
    }

    async fn check(&self, access: Access) -> Result<(), BlobError> {
        if self.leader.clock.now().as_secs() < self.verified_until_s.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.check_now(access).await
    }

    async fn check_now(&self, access: Access) -> Result<(), BlobError> {
        self.verify(access).await.map_err(|failure| match failure {
            Unverified::Failed(error) => error,
            Unverified::Missing(name) => self.failure(format!(
                "it lacks the marker {name}, so it is unmounted or was emptied; see `atelier doctor`"
            )),
        })
    }

    /// Makes a call. A directory is verified afterwards too, since it may be unmounted meanwhile.
    fn call<'a, T: Send + 'a>(
        &'a self,
        access: Access,
        call: impl FnOnce() -> BoxFuture<'a, Result<T, BlobError>> + Send + 'a,
    ) -> BoxFuture<'a, Result<T, BlobError>> {
        Box::pin(async move {
            self.check(access).await?;
            let output = call().await?;
            if self.is_directory() {
                self.check(access).await?;
            }
            Ok(output)
        })
    }

    fn is_new(&self, state: &State) -> bool {
        state.marker_of(self.location()).is_none() && !may_have_unrecorded_storage(state)
    }

    fn is_directory(&self) -> bool {
        self.location().starts_with("file:")
    }

    fn not_recorded(&self, cause: impl std::fmt::Display) -> BlobError {
        self.failure(format!("its marker is not recorded yet: {cause}"))
    }

    fn failure(&self, detail: String) -> BlobError {
        BlobError { object: self.location().to_owned(), cause: BlobFault::Other, detail }
    }
}

impl BlobStore for MarkedStorage {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), BlobError>> {
        self.call(Access::Write, || self.store.put(name, bytes))
    }

    fn put_as<'a>(
        &'a self,
        name: &'a str,
        bytes: Bytes,
        media_type: Option<&'static str>,
    ) -> BoxFuture<'a, Result<(), BlobError>> {
        self.call(Access::Write, move || self.store.put_as(name, bytes, media_type))
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Bytes>, BlobError>> {
        self.call(Access::Read, || self.store.get(name))
    }

    fn list<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Vec<Listed>, BlobError>> {
        self.call(Access::Read, || self.store.list(directory))
    }

    fn list_page<'a>(
        &'a self,
        directory: &'a str,
        after: &'a str,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<String>, BlobError>> {
        self.call(Access::Read, move || self.store.list_page(directory, after, limit))
    }

    fn folders<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Vec<String>, BlobError>> {
        self.call(Access::Read, || self.store.folders(directory))
    }

    fn list_tags<'a>(
        &'a self,
        directory: &'a str,
    ) -> BoxFuture<'a, Result<BTreeMap<String, String>, BlobError>> {
        self.call(Access::Read, || self.store.list_tags(directory))
    }

    fn copy<'a>(&'a self, from: &'a str, to: &'a str) -> BoxFuture<'a, Result<(), BlobError>> {
        self.call(Access::Write, || self.store.copy(from, to))
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), BlobError>> {
        self.call(Access::Write, || self.store.delete(name))
    }

    fn keeps_deleted<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, bool> {
        self.store.keeps_deleted(directory)
    }

    fn has_versions(&self) -> BoxFuture<'_, bool> {
        self.store.has_versions()
    }

    fn missing_marker(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(async {
            let Err(Unverified::Missing(name)) = self.verify(Access::Read).await else {
                return None;
            };
            self.verified_until_s.store(0, Ordering::Relaxed);
            Some(format!("{}/{name}", self.location()))
        })
    }

    fn verify_marker(&self) -> BoxFuture<'_, Result<(), BlobError>> {
        self.verified_until_s.store(0, Ordering::Relaxed);
        Box::pin(self.check_now(Access::Read))
    }

    fn location(&self) -> &str {
        self.store.location()
    }
}

fn has_markers(state: &State) -> bool {
    state.features() >= features::RECORDED_FACTS
}

fn marker_name(state: &State, marker: Marker) -> String {
    let writer = marker.writer().map(|node| format!("-{node}")).unwrap_or_default();
    format!("cluster-{:016x}{writer}.marker", state.cluster().id)
}

/// Whether the cluster may have backups or kept results in its storage. A purged job leaves no trace
/// of whether it was kept.
fn may_have_written(state: &State) -> bool {
    state.forgotten_count() > 0
        || may_have_unrecorded_storage(state)
        || state.cluster().storage.values().any(|it| it.encryption.is_some())
}

/// Whether the cluster has run without an id, when no node reported its storage, and none is known yet.
fn may_have_unrecorded_storage(state: &State) -> bool {
    let cluster = state.cluster();
    // The other markers are those of backup directories, which have paths.
    let is_storage = |location: &String| location.contains("://");
    cluster.upgraded_at.0 > 0 && !cluster.markers.keys().any(is_storage)
}
