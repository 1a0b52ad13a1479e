//! Backs up the state and the images that it references to a directory or to object storage
//! ([`BucketBackups`]), and restores them.
//!
//! ```text
//!   every backup.every_s, or asked ──► pin ───► pictures that are not there yet ──► state ──► what is not kept goes
//!
//!   <backup.directory>/<cluster>-node-<id>/<log index>.backup   the state at that entry, and which pictures belong to it
//!                                         /pictures/<digest>    each once, however many backups name it
//!                                         /models/              the LoRAs, as in a bucket
//!                                         /summaries.json       each backup's image counts
//!                                         /cluster-id           the cluster that owns this folder
//! ```
//!
//! Owns that directory and the way back from it ([`restore_to`]). It must not know what a state holds, but for the names of
//! pictures. Peers share no picture: one could remove what another is about to name. One task makes all backups, one
//! after another, and its disk is touched from threads that may block: a disk that hangs holds up nothing else.

#![forbid(unsafe_code)]

mod agreement;
pub mod archive;
mod bucket;
mod directory;
mod file;
mod legacy;
mod mount_check;
mod owner;
mod restore;
mod summary;
#[cfg(test)]
mod tests;

pub use bucket::{BucketBackups, BucketError, BucketParts, Identities, Recipients, Selection};
pub use directory::find_in;
pub use file::Head;
#[doc(hidden)]
pub use legacy::Restored;
pub use owner::{Preference, Running, condition};
pub use restore::{
    Backup, CACHE_FOLDER, Contents, Pictures, Restoration, RestoreError, RestoreTarget, Selected,
    check_empty, check_whole, restore_into, restore_to,
};

pub use atelier_ports::backups::{StoredBackup, age};

use atelier_artifacts::Artifacts;
use atelier_artifacts::inventory::Pin;
use atelier_artifacts::models::{Models, bucket as models};
use atelier_blobs::DirectoryBlobs;
use atelier_files::private;
use atelier_ports::backups::{BackupService, Made, Notices, Standing};
use atelier_ports::blobs::BlobStore;
use atelier_ports::mount::Mount;
use atelier_ports::tasks;
use atelier_ports::view::{View, ViewHandle};
use atelier_ports::{Clock, RaftStatus};
use atelier_state::cluster::ClusterChange;
use atelier_state::{Command, Digest, State, features};
use directory::{Place, Scope, Sharing};
use futures_util::future::BoxFuture;
use owner::Owner;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

/// Operators that wait for a backup; further ones are refused. They pile up where the directory hangs.
const ASKS_MAX: usize = 8;
/// Before a backup that failed is tried again, where the next one is not due earlier.
const RETRY: Duration = Duration::from_secs(600);
/// Before the first one that nobody asked for: a process that has just started does not know what is agreed upon.
const SETTLE: Duration = Duration::from_secs(60);
/// For the directory to respond at all.
const RESPONSE_MAX: Duration = Duration::from_secs(30);
/// For a check to look for other clusters. A slow folder leaves the last known ones.
const LOOK_MAX: Duration = Duration::from_secs(1);
/// For the log to record that the directory is shared.
const RECORD_MAX: Duration = Duration::from_secs(5);

/// Copies that outlive this peer's machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSettings {
    /// Where they go; empty for nowhere.
    pub directory: PathBuf,
    /// Seconds from one to the next.
    pub every_s: u64,
    /// How many are kept.
    pub keep: usize,
    /// Whether they go to object storage; `None` means yes unless there is a directory.
    pub storage: Option<bool>,
    /// The keys that backups in object storage are encrypted to.
    pub recipients: Recipients,
    /// Seconds between full backups in object storage.
    pub full_every_s: u64,
    /// How many full backups are kept there, each with its incremental ones.
    pub keep_full: usize,
}

impl BackupSettings {
    /// Whether backups go to a directory.
    #[must_use]
    pub fn has_directory(&self) -> bool {
        !self.directory.as_os_str().is_empty()
    }
}

impl Default for BackupSettings {
    fn default() -> BackupSettings {
        BackupSettings {
            directory: PathBuf::new(),
            every_s: 86_400,
            keep: 7,
            storage: None,
            recipients: Recipients::default(),
            full_every_s: 7 * 86_400,
            keep_full: 4,
        }
    }
}

/// What backups are made of.
pub struct BackupParts {
    /// The artifact store.
    pub artifacts: Arc<Artifacts>,
    /// Raft's status.
    pub status: watch::Receiver<RaftStatus>,
    /// The applied state.
    pub view: watch::Receiver<View>,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
    /// Told when the newest backup was made, by the wall clock in milliseconds; 0 for never.
    pub told: Arc<dyn Fn(u64) + Send + Sync>,
}

/// The backups of one peer.
pub struct Backups {
    parts: BackupParts,
    view: ViewHandle,
    settings: BackupSettings,
    /// The cluster's name with its lineage.
    cluster: String,
    asks: mpsc::Sender<Ask>,
    // Taken by the task that makes backups.
    asked: Mutex<Option<mpsc::Receiver<Ask>>>,
    standing: Mutex<Standing>,
    notices: watch::Sender<Notices>,
    /// Set while the last backup has shared all that it wrote.
    sharing: Mutex<Option<Sharing>>,
    models: Option<Arc<Models>>,
    mount: Mount,
    data: Option<PathBuf>,
    propose: Option<archive::Propose>,
}

/// Somebody who waits for a backup.
type Ask = oneshot::Sender<Result<Made, String>>;

impl Backups {
    /// Makes the backups of a peer whose configuration names a directory.
    pub fn new(parts: BackupParts, settings: BackupSettings, cluster: String) -> Backups {
        // Told at once: a directory that hangs must not look like none.
        (parts.told)(0);
        let (asks, asked) = mpsc::channel(ASKS_MAX);
        let asked = Mutex::new(Some(asked));
        let (standing, notices, sharing, mount) = Default::default();
        Backups {
            view: parts.view.clone().into(),
            parts,
            settings,
            cluster,
            asks,
            asked,
            standing,
            notices,
            sharing,
            models: None,
            mount,
            data: None,
            propose: None,
        }
    }

    /// Includes the LoRAs in the backups.
    #[must_use]
    pub fn with_models(self, models: Option<Arc<Models>>) -> Backups {
        Backups { models, ..self }
    }

    /// Records in a data directory and in the log where the backups are, so that an unmounted
    /// directory gets none.
    #[must_use]
    pub fn with_records(self, data: Option<PathBuf>, propose: archive::Propose) -> Backups {
        Backups { data, propose: Some(propose), ..self }
    }

    fn since(&self, standing: &Standing) -> Duration {
        Duration::from_millis(self.parts.clock.wall_ms().saturating_sub(standing.newest_ms))
    }

    /// Makes backups when they are due or asked for, until `shutdown`. It is called once.
    pub async fn run(self: Arc<Self>, shutdown: CancellationToken) {
        let asked = self.asked.lock().take();
        let asked = asked.expect("one task makes backups");
        tokio::select! {
            biased;
            () = shutdown.cancelled() => {}
            never = self.make_all(asked) => match never {},
        }
    }

    async fn make_all(&self, mut asked: mpsc::Receiver<Ask>) -> Infallible {
        // What an earlier process has made.
        self.note(self.read_own(Standing::default(), directory::newest).await);
        self.record_folder().await;
        self.look_for_other_clusters().await;
        let mut pause = SETTLE;
        loop {
            let ask = tokio::select! {
                biased;
                Some(ask) = asked.recv() => Some(ask),
                () = self.due(pause) => None,
                () = self.gets_id() => None,
            };
            let made = self.make().await.map_err(|error| error.to_string());
            pause = if made.is_ok() { Duration::ZERO } else { RETRY };
            if let Err(error) = &made {
                self.note(Err(io::Error::other(error.clone())));
            }
            self.look_for_other_clusters().await;
            if let Some(ask) = ask {
                // Whoever asked may have gone.
                let _ = ask.send(made);
            }
        }
    }

    /// Waits until the next backup is to be made, at least for a pause, and its state would be what is agreed upon.
    async fn due(&self, pause: Duration) {
        let (standing, _) = self.standing();
        let every = Duration::from_secs(self.settings.every_s);
        let left = every.saturating_sub(self.since(&standing));
        self.parts.clock.sleep(left.max(pause.min(every))).await;
        if self.parts.status.clone().wait_for(RaftStatus::follows_closely).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Waits until an upgrade gives the cluster its id. A restore learns the id from the next backup,
    /// and finds the kept results by it.
    async fn gets_id(&self) {
        let mut view = self.view.clone();
        let has_id = |view: &View| Owner::of(&view.state).map(|owner| owner.id != 0);
        let is_upgraded = view.until(|view| has_id(view) == Some(false)).await.is_ok()
            && view.until(|view| has_id(view) == Some(true)).await.is_ok();
        if !is_upgraded {
            std::future::pending::<()>().await;
        }
    }

    /// Notes the newest backup, or why there is no newer one.
    fn note(&self, newest: io::Result<Standing>) {
        let mut standing = self.standing.lock();
        match newest {
            Ok(newest) => *standing = newest,
            Err(error) => {
                let directory = self.directory().display().to_string();
                tracing::warn!(directory, %error, "backup failed");
                standing.failed = Some(error.to_string());
            }
        }
        (self.parts.told)(standing.newest_ms);
    }

    /// Returns this node's folder, if `backup.directory` is mounted and responds.
    async fn folder(&self) -> io::Result<PathBuf> {
        let (above, mount) = (self.settings.directory.clone(), self.mount.clone());
        if !blocking(move || mount.run(&above, RESPONSE_MAX, |above| Ok(above.is_dir()))).await? {
            let why = "there is no such directory; create it, or mount its storage";
            return Err(io::Error::new(io::ErrorKind::NotFound, why));
        }

        if let Some(data) = self.data.clone() {
            let folder = self.folder_path();
            blocking(move || mount_check::check(&data, &folder)).await?;
        }
        if self.is_marked_as_shared() && self.is_local().await && self.folders().await?.is_empty() {
            return Err(mount_check::unmounted("the other nodes' backups", &self.folder_path()));
        }
        Ok(self.folder_path())
    }

    fn is_marked_as_shared(&self) -> bool {
        let location = mount_check::shared_location(self.directory(), &self.cluster);
        self.view.state().marker_of(&location).is_some()
    }

    async fn is_local(&self) -> bool {
        DirectoryBlobs::new(self.directory()).may_be_unmounted().await
    }

    async fn folders(&self) -> io::Result<Vec<PathBuf>> {
        let (directory, cluster) = (self.directory().to_owned(), self.cluster.clone());
        blocking(move || mount_check::node_folders(&directory, &cluster)).await
    }

    /// Records that nodes share the directory, if it shows that. The next backup tries again.
    async fn mark_as_shared(&self) {
        let is_due =
            self.view.state().features() >= features::RECORDED_FACTS && !self.is_marked_as_shared();
        let Some(propose) = self.propose.as_ref().filter(|_| is_due) else { return };

        // The folder of a node that this one has replaced may be on the same disk.
        let status = self.parts.status.borrow().clone();
        let others = status.addresses.keys().filter(|node| **node != status.node);
        let mut others = others.map(|it| directory::of_node(self.directory(), &self.cluster, *it));
        let folders = self.folders().await.unwrap_or_default();
        if !others.any(|folder| folders.contains(&folder)) && self.is_local().await {
            return;
        }

        let location = mount_check::shared_location(self.directory(), &self.cluster);
        let mark =
            propose(Command::ChangeCluster(ClusterChange::MarkStorage(status.node, location)));
        if let Some(Err(error)) = self.parts.clock.timeout(RECORD_MAX, mark).await {
            tracing::debug!(error, "cannot record that the backup directory is shared");
        }
    }

    fn folder_path(&self) -> PathBuf {
        directory::of_node(self.directory(), &self.cluster, self.parts.status.borrow().node)
    }

    /// Records this node's folder, if it has a backup.
    async fn record_folder(&self) {
        let has_backup = self.standing.lock().newest_ms > 0;
        let Some(data) = self.data.clone().filter(|_| has_backup) else { return };
        let folder = self.folder_path();
        if let Err(error) = blocking(move || mount_check::write(&data, &folder)).await {
            tracing::warn!(%error, "cannot record the folder of the backups");
        }
    }

    /// Reads this cluster's backups; returns `none` while it has no id.
    async fn read_own<T: Send + 'static>(
        &self,
        none: T,
        read: fn(&Path, Owner) -> io::Result<T>,
    ) -> io::Result<T> {
        let folder = self.folder().await?;
        match Owner::wait(&self.view, &*self.parts.clock).await {
            Ok(owner) => blocking(move || read(&folder, owner)).await,
            Err(_) => Ok(none),
        }
    }

    async fn look_for_other_clusters(&self) {
        let owner = Owner::of(&self.view.state());
        let is_known = owner.is_some() || self.parts.status.borrow().follows_closely();
        if !is_known || self.folder().await.is_err() {
            return;
        }
        let (above, cluster) = (self.settings.directory.clone(), self.cluster.clone());
        let look = move || {
            let found = directory::namesakes(&above, &cluster, Scope::NewestOfOthers(owner));
            Ok(owner::other_clusters(&found, &cluster, owner))
        };
        let others = blocking(look).await.unwrap_or_default();
        self.notices.send_modify(|notices| notices.other_clusters = others);
    }

    /// Makes a backup, and drops what is not kept.
    async fn make(&self) -> io::Result<Made> {
        let folder = self.folder().await?;
        let owner = Owner::wait(&self.view, &*self.parts.clock).await.map_err(io::Error::other)?;
        let pin = self.parts.artifacts.pin().await;
        let (state, pictures) = (pin.state().clone(), pin.images().clone());
        let shared = self.directory().to_owned();
        let open = move || {
            directory::create_below(&shared, &folder)?;
            let place = Place::open(&folder, Owner::of(&state).unwrap_or(owner))?;
            owner::check_current(&state, place.newest_index()?).map_err(io::Error::other)?;
            Ok((place, state))
        };
        let (place, state) = blocking(open).await?;

        let shared_before = self.sharing.lock().take();
        let added = &pictures - &place.pictures().await?;
        let missing = copy_images(&place, &pin, &added).await?;
        let missing_model_files = self.copy_loras(&place, &state).await?;
        drop(pin);

        let (node, made_ms) = (self.parts.status.borrow().node, self.parts.clock.wall_ms());
        let (log_index, count) = (state.applied().0, pictures.len());
        let head = Head { cluster: self.cluster.clone(), node, made_ms, pictures };
        let path = place.backup_at(state.applied());
        let (written, shared, own) =
            (path.clone(), self.directory().to_owned(), self.folder_path());
        let to_share = place.clone();
        let write = move || {
            directory::note_loras(&written, missing_model_files > 0)?;
            let bytes = file::write(&written, &head, &state)?;
            Ok((bytes, to_share.share(&shared.metadata()?, &own, &added, shared_before)?))
        };
        let (bytes, sharing) = blocking(write).await?;
        *self.sharing.lock() = Some(sharing);

        let file = path.display().to_string();
        tracing::info!(file, index = log_index, bytes, missing, "backup complete");
        self.note(Ok(Standing { newest_ms: made_ms, missing, missing_model_files, failed: None }));
        self.record_folder().await;
        self.mark_as_shared().await;
        let failed = place.clean(self.settings.keep).await.err().map(|it| it.to_string());
        if let Some(error) = &failed {
            tracing::warn!(error, "cannot remove old backups or their images");
        }
        self.notices.send_modify(|notices| notices.prune_failed = failed);
        if let Err(error) = blocking(move || place.summarize()).await {
            tracing::warn!(%error, "cannot record the image counts of the backups");
        }
        Ok(Made { place: path, made_ms, log_index, bytes, pictures: count, missing })
    }

    /// Copies the LoRAs that are not there yet, and returns 1 if no node supplied one of them.
    async fn copy_loras(&self, place: &Place, state: &State) -> io::Result<usize> {
        let Some(local) = &self.models else { return Ok(0) };
        match models::upload_loras(local, &place.loras(), state).await {
            Ok(_) => Ok(0),
            Err(models::BucketError::Storage(error)) => Err(io::Error::other(error)),
            Err(error) => {
                tracing::warn!(%error, "a LoRA is missing from the backup");
                Ok(1)
            }
        }
    }
}

impl BackupService for Backups {
    fn directory(&self) -> &Path {
        &self.settings.directory
    }

    fn standing(&self) -> (Standing, bool) {
        let standing = self.standing.lock().clone();
        let late = match standing.newest_ms {
            // The first comes soon after the start.
            0 => self.parts.clock.now() > RETRY,
            _ => self.since(&standing) > 2 * Duration::from_secs(self.settings.every_s),
        };
        (standing, late)
    }

    fn back_up(&self) -> BoxFuture<'_, Result<Made, String>> {
        Box::pin(async {
            let (ask, made) = oneshot::channel();
            let waiting = self.asks.try_send(ask);
            waiting.map_err(|_| format!("{ASKS_MAX} backups are already pending; retry later"))?;
            made.await.unwrap_or_else(|_| Err("the node is shutting down".to_owned()))
        })
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<StoredBackup>, String>> {
        Box::pin(async move {
            let listed = self.read_own(Vec::new(), directory::list).await;
            listed.map_err(|error| format!("{}: {error}", self.settings.directory.display()))
        })
    }

    fn kept_until_ms(&self, backup: &StoredBackup) -> u64 {
        backup.made_ms + self.settings.keep as u64 * self.settings.every_s * 1_000
    }

    fn refresh(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let folder = self.folder().await.map_err(|error| error.to_string())?;
            let public = blocking(move || Ok(Some(folder).filter(|it| private::is_public(it))));
            let public = public.await.unwrap_or_default();
            self.notices.send_modify(|notices| notices.public_folder = public);
            self.parts.clock.timeout(LOOK_MAX, self.look_for_other_clusters()).await;
            Ok(())
        })
    }

    fn notices(&self) -> Notices {
        self.notices.borrow().clone()
    }
}

/// Copies the `new` images, and returns how many no node supplied.
async fn copy_images(place: &Place, pin: &Pin<'_>, new: &BTreeSet<Digest>) -> io::Result<usize> {
    pin.images().difference(new).for_each(|image| pin.release(*image));

    let mut missing = 0;
    for image in new {
        match pin.fetch(*image).await {
            Ok(bytes) => place.put(*image, bytes).await?,
            Err(error) => {
                tracing::debug!(%error, "an image is missing from the backup");
                missing += 1;
            }
        }
        pin.release(*image);
    }
    Ok(missing)
}

/// Does work that blocks, on a thread for such work.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tasks::blocking(work).await.unwrap_or_else(|error| Err(io::Error::other(error)))
}
