//! Implements [`Store`] on sled 0.34.7.
//!
//! sled alone does not keep them. What was found, and what is done here:
//!
//! 1. `flush` writes with `sync_file_range`, which neither commits the file's size nor empties the disk's cache: after
//!    a power cut the database was gone. So each batch is followed by our own `fdatasync` on `<dir>/db`.
//! 2. `conf`, the `db` file and the directories are created without a sync. So they are synced once at open.
//! 3. A crash while sled writes its own snapshot at open leaves `snap.*.generating`, and sled then refuses to open.
//!    The final name comes by rename, so such a file is never needed: it is removed before open.
//! 4. A page of more than 128 KiB, a quarter of a segment, goes to a file in `blobs/` that is never synced. A page is
//!    a leaf of up to 19 pairs, so a bound of 64 KiB for each value does not help. So a value is cut into pieces of
//!    4 KiB under keys of their own. Should a blob appear in spite of that, it is synced before the batch returns.
//! 5. The background flusher would sync at moments of its own. It is off.
//! 6. Some damage makes sled panic at open. The panic becomes an error that names the tree.
//! 7. All other damage, be it one flipped bit or a file cut short, makes sled forget what came after it, and open
//!    without a word: votes and acknowledged entries were gone in 91 of 120 trials. So each batch carries a census of
//!    all pairs, and `floor` notes the last durable batch outside of sled. At open the pairs are walked: a database
//!    that is below its floor, or does not come to its census, is refused.
//! 8. sled mends a file that it takes for torn as it opens it. So its files are copied first, and put back when the
//!    database is refused: nothing that could be saved is lost to a restart.
//! 9. sled reuses the space of removed pairs inside of its file, which never shrinks, and its memory follows the file.
//!    So a tree whose file has grown far above what lives in it is written anew, slice by slice: see [`RewriteBounds`]
//!    and `renewal`. The new generation is durable before `CURRENT` names it, and the old one goes after that.
//! 10. Each start would copy and read a file that is three times a snapshot. So large values, as its chunks are, lie in
//!     files of their own: see `values`.
//! 11. A batch costs sled two syncs and wakes each thread of its pool. So the log's batches go to a `journal` first, and
//!     into the database many at a time. The census counts them all, so that an end that is missing is still found.

use super::compaction::Renewal;
use super::current;
use super::generation::{Count, Generation, guarded};
use super::high_water_mark::Floor;
use super::journal::{self, Journal};
use super::preopen_copy::Untouched;
use super::retired;
use super::segment_files::SegmentFiles;
use atelier_ports::store::{COME_BACK, SegmentStore};
use atelier_ports::{Batch, Store, StoreError, Tree};
use bytes::Bytes;
use std::fmt::Display;
use std::fs::{self, File, TryLockError};
use std::io;
use std::mem;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

const LOCK: &str = "lock";
/// Batches between two looks at the size of a tree's file.
const LOOK_EVERY: u32 = 256;
/// Batches until a tree that could not be written anew is looked at again.
const LOOK_AGAIN: u32 = 16 * LOOK_EVERY;

/// When a tree is written anew: once its file takes more than `bytes_min` and more than `factor` times what lives in it.
///
/// The file is filled by what is written and removed again. Beyond the bound it grows until what lives is copied, which
/// is the log's few thousand entries or two snapshots: by at most half of that, since each batch copies more than itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RewriteBounds {
    /// Bytes below which a file is left alone; default 256 MiB.
    pub bytes_min: u64,
    /// How many times the living bytes; default 8.
    pub factor: u64,
}

impl Default for RewriteBounds {
    fn default() -> RewriteBounds {
        RewriteBounds { bytes_min: 256 * 1024 * 1024, factor: 8 }
    }
}

/// Two sled databases below one directory, `log` and `state`.
pub struct SledStore {
    log: Database,
    state: Database,
    segments: SegmentFiles,
}

/// Why a store could not be opened. Nothing was deleted.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has it open.
    #[error("{0} is used by another process; end that one first")]
    Busy(String),
    /// The system refused.
    #[error(
        "{place} cannot be opened: {reason}; check the disk, its free space and its permissions"
    )]
    Io {
        /// Which tree.
        place: String,
        /// What the system said.
        reason: String,
    },
    /// The database is damaged.
    #[error("{place} is corrupted: {reason}; {}", COME_BACK)]
    Corrupt {
        /// Which tree.
        place: String,
        /// What sled said.
        reason: String,
    },
}

impl SledStore {
    /// Opens the store of a directory, or makes one. Blocks for as long as sled replays its file.
    ///
    /// # Errors
    /// As the variants of [`OpenError`] say; the directory is left as it is.
    pub fn open(directory: &Path) -> Result<SledStore, OpenError> {
        SledStore::open_with(directory, RewriteBounds::default())
    }

    /// Opens as [`SledStore::open`] does, with other bounds.
    ///
    /// # Errors
    /// As the variants of [`OpenError`] say; the directory is left as it is.
    pub fn open_with(directory: &Path, bounds: RewriteBounds) -> Result<SledStore, OpenError> {
        // Snapshots are written in large batches as it is.
        let log = Database::open(directory.join("log"), bounds, true)?;
        let state = Database::open(directory.join("state"), bounds, false)?;
        let segments = SegmentFiles::open(state.directory.join("segments"));
        let segments = segments.map_err(|error| io_error(&state.directory, &error))?;
        Ok(SledStore { log, state, segments })
    }

    fn database(&self, tree: Tree) -> &Database {
        match tree {
            Tree::Log => &self.log,
            Tree::State => &self.state,
        }
    }
}

impl Store for SledStore {
    fn read(&self, tree: Tree, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.database(tree).reading(|generation| generation.read(key))
    }

    fn scan(
        &self,
        tree: Tree,
        from: &[u8],
        below: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        self.database(tree).reading(|generation| generation.scan(from, below, limit))
    }

    fn keys(
        &self,
        tree: Tree,
        from: &[u8],
        below: &[u8],
        limit: usize,
    ) -> Result<Vec<Bytes>, StoreError> {
        self.database(tree).reading(|generation| generation.keys(from, below, limit))
    }

    fn write(&self, tree: Tree, batch: Batch) -> Result<(), StoreError> {
        batch.check_sizes()?;
        self.database(tree).write(batch)
    }

    fn scrub(&self, tree: Tree) -> Result<(), StoreError> {
        self.database(tree).scrub()
    }

    fn segments(&self) -> Option<&dyn SegmentStore> {
        Some(&self.segments)
    }

    fn bytes_on_disk(&self, tree: Tree) -> Result<u64, StoreError> {
        let segments = if tree == Tree::State { self.segments.bytes_on_disk() } else { 0 };
        Ok(self.database(tree).generation().bytes_on_disk()? + segments)
    }

    fn place(&self, tree: Tree) -> String {
        self.database(tree).directory.display().to_string()
    }
}

struct Database {
    directory: PathBuf,
    bounds: RewriteBounds,
    has_journal: bool,
    // Taken for one call by readers, which a switch to another generation does not disturb.
    current: RwLock<Arc<Generation>>,
    // Held over a whole write, so that batches reach the disk one after another. Nothing async waits for it.
    writer: Mutex<Writer>,
    _lock: File,
}

struct Writer {
    // As the database has it.
    count: Count,
    // The last batch's, which the journal may have and the database not.
    sequence: u64,
    // What the journal has and the database not.
    pending: Batch,
    journal: Option<Journal>,
    floor: Floor,
    // What takes the database's place, while it is written.
    renewal: Option<Renewal>,
    // The first failure; later writes return it again.
    failed: Option<StoreError>,
    // Batches until the file's size is looked at.
    look_in: u32,
}

impl Database {
    fn open(
        directory: PathBuf,
        bounds: RewriteBounds,
        has_journal: bool,
    ) -> Result<Database, OpenError> {
        let io = |error| io_error(&directory, &error);
        fs::create_dir_all(&directory).map_err(io)?;
        let lock = lock(&directory)?;
        let number = current::read(&directory).map_err(io)?;
        let Found { generation, floor, mut count, sequence, pending } =
            open_untouched(&directory, number)?;
        // Only now: had this one been damaged, another one might be of use to whoever inspects it.
        current::remove_others(&directory, number).map_err(io)?;
        if !pending.is_empty() {
            count = generation.write(&pending, count, sequence)?;
        }
        let journal = has_journal.then(|| Journal::begin(&directory)).transpose().map_err(io)?;
        let writer = Mutex::new(Writer {
            count,
            sequence,
            pending: Batch::new(),
            journal,
            floor,
            renewal: None,
            failed: None,
            look_in: 0,
        });
        let current = RwLock::new(Arc::new(generation));
        Ok(Database { directory, bounds, has_journal, current, writer, _lock: lock })
    }

    fn generation(&self) -> Arc<Generation> {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn reading<T>(
        &self,
        read: impl Fn(&Generation) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        if self.has_journal {
            // The log is read at start alone.
            self.writing(|writer, generation| self.take_in(writer, generation))?;
        }
        let mut generation = self.generation();
        loop {
            let found = guarded(|| read(&generation));
            let found = found.unwrap_or_else(|panic| Err(generation.corrupt(&panic)));
            let newest = self.generation();
            if found.is_ok() || Arc::ptr_eq(&newest, &generation) {
                return found;
            }
            // Its files of large values may have gone since, which are opened for each of them.
            generation = newest;
        }
    }

    fn write(&self, batch: Batch) -> Result<(), StoreError> {
        self.writing(|writer, generation| self.write_durably(batch, writer, generation))
    }

    /// Runs what writes, one after another, and nothing more after the first failure.
    fn writing(
        &self,
        write: impl FnOnce(&mut Writer, &Arc<Generation>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let mut writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(failed) = &writer.failed {
            return Err(failed.clone());
        }
        let generation = self.generation();
        let written = guarded(|| write(&mut writer, &generation));
        let result = written.unwrap_or_else(|panic| Err(generation.corrupt(&panic)));
        if let Err(error) = &result {
            writer.failed = Some(error.clone());
        }
        result
    }

    fn write_durably(
        &self,
        batch: Batch,
        writer: &mut Writer,
        generation: &Arc<Generation>,
    ) -> Result<(), StoreError> {
        if batch.is_empty() {
            return Ok(());
        }
        writer.sequence += 1;
        let in_journal = match &mut writer.journal {
            Some(journal) => journal.append(writer.sequence, &batch).map_err(|e| self.io(&e))?,
            None => false,
        };
        writer.pending.append(batch);
        if !in_journal {
            self.take_in(writer, generation)?;
        }
        writer.floor.raise(writer.sequence).map_err(|error| self.io(&error))?;
        writer.look_in = match writer.look_in.checked_sub(1) {
            Some(left) => left,
            None if writer.renewal.is_none() && self.is_due(writer, generation)? => {
                self.begin_anew(writer, generation.number + 1)
            }
            None => LOOK_EVERY,
        };
        Ok(())
    }

    /// Brings the database up to the last batch; that is durable on return, and the journal begins anew.
    fn take_in(&self, writer: &mut Writer, generation: &Generation) -> Result<(), StoreError> {
        if writer.pending.is_empty() {
            return Ok(());
        }
        self.write_pending(writer, generation)
    }

    fn write_pending(
        &self,
        writer: &mut Writer,
        generation: &Generation,
    ) -> Result<(), StoreError> {
        let changes = mem::take(&mut writer.pending);
        writer.count = generation.write(&changes, writer.count, writer.sequence)?;
        if let Some(journal) = &mut writer.journal {
            journal.clear();
        }
        self.go_on_anew(writer, generation, &changes)
    }

    /// Empties the journal, and copies what lives to a new generation. Other writes continue meanwhile.
    fn scrub(&self) -> Result<(), StoreError> {
        let mut old = 0;
        self.writing(|writer, generation| {
            old = generation.number;
            if writer.renewal.take().is_some() {
                self.give_up(old + 1, "its copy may hold erased data, and begins again");
            }
            self.take_in(writer, generation)?;
            if let Some(journal) = &mut writer.journal {
                journal.wipe().map_err(|error| self.io(&error))?;
            }
            writer.look_in = self.begin_anew(writer, old + 1);
            Ok(())
        })?;

        // A slice is copied with each batch, so empty ones drive the copy.
        let mut is_copying = true;
        while is_copying {
            self.writing(|writer, generation| {
                is_copying = writer.renewal.is_some();
                writer.sequence += 1;
                self.write_pending(writer, generation)
            })?;
        }

        if current::place(&self.directory, old).join("db").exists() {
            return Err(
                self.io(&io::Error::other("it could not be rewritten; free some disk space"))
            );
        }
        Ok(())
    }

    fn is_due(&self, writer: &Writer, generation: &Generation) -> Result<bool, StoreError> {
        let bytes = generation.sled_bytes()?;
        let living = writer.count.bytes.saturating_mul(self.bounds.factor);
        Ok(bytes > self.bounds.bytes_min && bytes > living)
    }

    /// Begins a new generation. Gives the batches until the next look.
    fn begin_anew(&self, writer: &mut Writer, number: u64) -> u32 {
        let place = current::place(&self.directory, number);
        if place.exists() {
            // A copy that failed before, in this life, and could not be removed then.
            return self.give_up(number, "an earlier copy was left");
        }
        match Generation::open(&self.directory, place, number) {
            Ok(next) => {
                writer.renewal = Some(Renewal::new(next));
                LOOK_EVERY
            }
            Err(error) => self.give_up(number, error),
        }
    }

    /// Copies a slice of what lives into the new generation, if there is one, and makes that the current one once it
    /// is whole.
    ///
    /// Where the copy fails the old generation goes on: it is whole, and a full disk is told of by the next batch that
    /// does not fit. Once `CURRENT` may have changed, a failure is one of the tree.
    fn go_on_anew(
        &self,
        writer: &mut Writer,
        old: &Generation,
        changes: &Batch,
    ) -> Result<(), StoreError> {
        let Some(mut renewal) = writer.renewal.take() else { return Ok(()) };
        match renewal.advance(old, changes, writer.count) {
            Ok(false) => writer.renewal = Some(renewal),
            Ok(true) => {
                self.switch(writer, old, renewal.into_generation())?;
                writer.look_in = LOOK_EVERY;
            }
            Err(error @ StoreError::Corrupt { .. }) => return Err(error),
            Err(error) => {
                drop(renewal);
                writer.look_in = self.give_up(old.number + 1, error);
            }
        }
        Ok(())
    }

    fn switch(
        &self,
        writer: &mut Writer,
        old: &Generation,
        next: Generation,
    ) -> Result<(), StoreError> {
        let number = next.number;
        current::switch(&self.directory, number).map_err(|error| self.io(&error))?;
        writer.floor.raise_now(writer.count.census.sequence).map_err(|error| self.io(&error))?;
        let (before, after) = (old.sled_bytes()?, next.sled_bytes()?);
        let file = old.file_to_shrink();
        let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
        let old = mem::replace(&mut *current, Arc::new(next));
        drop(current);
        // Readers that hold the old one read on, since a file that is open outlives its name, or turn to the new one.
        if let Err(error) = current::remove_others(&self.directory, number) {
            tracing::warn!(%error, "an old generation is left until the next start");
        }
        if let Err(error) = file.and_then(|file| retired::give_back(old, file)) {
            tracing::warn!(%error, "the space of an old database is given back at once");
        }
        let tree = self.directory.display();
        tracing::info!(%tree, generation = number, before, after, "database compacted");
        Ok(())
    }

    /// Removes half a copy, which must not take the space that the old generation may need. Gives the batches until the
    /// next look.
    fn give_up(&self, number: u64, error: impl Display) -> u32 {
        tracing::warn!(%error, "cannot compact the database");
        if let Err(error) = fs::remove_dir_all(current::place(&self.directory, number)) {
            tracing::warn!(%error, "half a copy is left until the next start");
        }
        LOOK_AGAIN
    }

    fn io(&self, error: &io::Error) -> StoreError {
        StoreError::Io { place: self.directory.display().to_string(), reason: error.to_string() }
    }
}

impl Drop for Database {
    /// Leaves nothing in the journal, so that a version that knows none can go on from here.
    fn drop(&mut self) {
        if let Err(error) = self.writing(|writer, generation| self.take_in(writer, generation)) {
            tracing::warn!(%error, "the journal is left to the next start");
        }
    }
}

/// A database that was found whole.
struct Found {
    generation: Generation,
    floor: Floor,
    count: Count,
    sequence: u64,
    /// What its journal has and it has not.
    pending: Batch,
}

/// Keeps other processes out of a tree's directory for as long as the file is open.
fn lock(directory: &Path) -> Result<File, OpenError> {
    let file = File::create(directory.join(LOCK)).map_err(|error| io_error(directory, &error))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(OpenError::Busy(directory.display().to_string())),
        Err(TryLockError::Error(error)) => Err(io_error(directory, &error)),
    }
}

/// Opens a generation and checks it. One that is damaged is left as it was found, whatever sled did to it.
fn open_untouched(directory: &Path, number: u64) -> Result<Found, OpenError> {
    let place = current::place(directory, number);
    let untouched = match Untouched::copy(&place) {
        Ok(untouched) => Some(untouched),
        Err(error) => {
            let tree = directory.display();
            tracing::warn!(%tree, %error, "no copy of a database could be made before it is opened");
            None
        }
    };
    let opened = guarded(|| check_floor(directory, Generation::open(directory, place, number)?));
    let opened = opened.unwrap_or_else(|reason| {
        Err(OpenError::Corrupt { place: directory.display().to_string(), reason })
    });
    let Some(untouched) = untouched else { return opened };
    let settled = match opened {
        Err(OpenError::Corrupt { .. }) => untouched.put_back(),
        _ => untouched.forget(),
    };
    if let Err(error) = settled {
        tracing::warn!(%error, "the copy of a database from before it was opened is left");
    }
    opened
}

/// Compares what the database and its journal hold with what they held when they were last heard of.
fn check_floor(directory: &Path, generation: Generation) -> Result<Found, OpenError> {
    let place = directory.display().to_string();
    let lost = |reason: String| OpenError::Corrupt { place: place.clone(), reason };
    let io = |error| io_error(directory, &error);
    let stored = generation.stored_census()?;
    let expected = stored.unwrap_or_default();
    let count = generation.count(expected.sequence)?;
    if count.census != expected {
        let (found, expected) = (count.census.pairs, expected.pairs);
        return Err(lost(format!("its {found} values are not the {expected} that were written")));
    }
    let (mut sequence, mut pending) = (expected.sequence, Batch::new());
    let journal = journal::read(directory, expected.sequence).map_err(io)?.into_iter();
    for record in journal.filter(|record| record.sequence > expected.sequence) {
        if record.sequence != sequence + 1 {
            let next = record.sequence;
            return Err(lost(format!(
                "it holds {sequence} batches, but its journal continues at {next}"
            )));
        }
        sequence = record.sequence;
        pending.append(record.batch);
    }
    let floor = match (Floor::open(directory).map_err(io)?, sequence) {
        (Some((floor, noted)), sequence) if sequence >= noted && stored.is_some() => floor,
        (Some((_, noted)), sequence) => {
            return Err(lost(format!(
                "it holds {sequence} batches where {noted} were acknowledged: its end is lost"
            )));
        }
        (None, 0) => {
            // New, or a crash came before the floor was made.
            generation.begin()?;
            Floor::create(directory, 0).map_err(io)?
        }
        (None, sequence) => {
            let text = format!("it holds {sequence} batches, and the file `floor` is missing");
            return Err(lost(text));
        }
    };
    Ok(Found { generation, floor, count, sequence, pending })
}

fn io_error(place: &Path, error: &io::Error) -> OpenError {
    let (place, reason) = (place.display().to_string(), error.to_string());
    match error.kind() {
        io::ErrorKind::InvalidData => OpenError::Corrupt { place, reason },
        _ => OpenError::Io { place, reason },
    }
}

impl From<StoreError> for OpenError {
    fn from(error: StoreError) -> OpenError {
        match error {
            StoreError::Io { place, reason } => OpenError::Io { place, reason },
            StoreError::Corrupt { place, reason } => OpenError::Corrupt { place, reason },
            size @ StoreError::Size { .. } => {
                OpenError::Corrupt { place: "the store".to_owned(), reason: size.to_string() }
            }
        }
    }
}
