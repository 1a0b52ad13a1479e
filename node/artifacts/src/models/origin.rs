//! The store of an ephemeral worker, which has no peers: files come from and go to an [`Origin`].

use super::fetch::PIECES_IN_FLIGHT;
use super::{ModelParts, Models, disk_error, unavailable};
use atelier_net::channel_pool::Lines;
use atelier_ports::model_store::ModelStoreError;
use atelier_ports::view::View;
use atelier_ports::{Clock, Dial, DialError, Line, Purpose, RaftStatus};
use atelier_proto::pieces;
use atelier_state::registry::Blob;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::watch;
use tonic::Status;

/// The permanent nodes as a worker's store sees them. Each request has its own timeout, and fails
/// with the status of its RPC.
pub trait Origin: Send + Sync + 'static {
    /// Returns the limit for downloads; 0 for none.
    fn mb_per_s(&self) -> u64;

    /// Fetches the hashes of a file's pieces.
    fn outline(&self, file: Blob) -> BoxFuture<'_, Result<Bytes, Status>>;

    /// Fetches a piece. With `verify`, the sender checks it first.
    fn piece(&self, file: Blob, piece: u32, verify: bool) -> BoxFuture<'_, Result<Bytes, Status>>;

    /// Starts or resumes an upload, and returns the pieces that are missing.
    fn begin_file(&self, file: Blob, outline: Bytes) -> BoxFuture<'_, Result<Vec<u32>, Status>>;

    /// Uploads a piece.
    fn put_piece(&self, file: Blob, piece: u32, data: Bytes) -> BoxFuture<'_, Result<(), Status>>;

    /// Returns when the uploaded files have their copies.
    fn finish_files(&self, files: BTreeSet<Blob>) -> BoxFuture<'_, Result<(), Status>>;
}

struct NoPeers;

impl Dial for NoPeers {
    fn line(&self, address: &str, _: Purpose) -> Result<Line, DialError> {
        let reason = "an ephemeral worker has no peers".to_owned();
        Err(DialError::Address { address: address.to_owned(), reason })
    }
}

impl Models {
    /// Creates a worker's store; the paths are as in [`ModelParts`]. Nothing is uploaded to it, so
    /// its `collect` deletes every unwanted file at once.
    pub fn with_origin(
        directory: PathBuf,
        configured: PathBuf,
        clock: Arc<dyn Clock>,
        origin: Arc<dyn Origin>,
    ) -> Arc<Models> {
        let models = Models::new(ModelParts {
            cluster: String::new(),
            directory,
            configured,
            lines: Arc::new(Lines::new(Arc::new(NoPeers))),
            status: watch::channel(RaftStatus::default()).1,
            view: watch::channel(View::default()).1,
            clock,
        });
        models.origin.get_or_init(|| origin);
        models
    }

    /// Lets a fetch that lacks space delete the least recently used files of `cache`, which may be
    /// this store. All of them must be available at the origin.
    pub fn take_space_from(&self, cache: &Models) {
        self.cache.get_or_init(|| cache.store.clone());
    }

    /// Deletes the files that have not been used for a day.
    pub async fn collect_unused(&self) {
        self.store.collect(BTreeSet::new(), Some(BTreeSet::new())).await;
    }

    /// Uploads the pieces that the origin lacks.
    pub(super) async fn push(
        &self,
        origin: &dyn Origin,
        files: BTreeSet<Blob>,
    ) -> Result<(), ModelStoreError> {
        for file in files.clone() {
            let outline = self.store.locked(file.digest, move |store| store.outline(file)).await;
            let outline = outline.ok_or_else(|| unreadable(file, "it was changed or removed"))?;
            stream::iter(origin.begin_file(file, outline).await.map_err(not_uploaded)?)
                .map(|piece| self.push_piece(origin, file, piece))
                .buffer_unordered(PIECES_IN_FLIGHT)
                .try_collect::<()>()
                .await?;
        }
        origin.finish_files(files).await.map_err(not_uploaded)
    }

    async fn push_piece(
        &self,
        origin: &dyn Origin,
        file: Blob,
        piece: u32,
    ) -> Result<(), ModelStoreError> {
        let range = pieces::range(file.bytes, piece);
        self.pace.admit(&*self.parts.clock, range.end - range.start, origin.mb_per_s()).await;
        let data = self.store.run(move |store| store.read(file.digest, range)).await;
        let data = data.map_err(|error| unreadable(file, &error.to_string()))?;
        origin.put_piece(file, piece, data.into()).await.map_err(not_uploaded)
    }
}

fn unreadable(file: Blob, cause: &str) -> ModelStoreError {
    disk_error(format!("cannot read the file {:.12}: {cause}; check engine.model", file.digest))
}

fn not_uploaded(status: Status) -> ModelStoreError {
    unavailable(status.message().to_owned())
}
