//! One sled database, with checked opening, checked reads and durable writes.
//!
//! Layout, in its default tree: `0 key` holds the number of further pieces, the checksum of key and value, and the
//! first piece; `1 length key number` holds a further piece; `2` holds the census. So the first pieces lie in the
//! order of their keys. A large value is not in the tree: in place of the number there is [`FAR`], and in place of the first
//! piece its [`Place`].

use super::blob_files::{Place, Values};
use super::sled_store::OpenError;
use super::stats::Census;
use atelier_ports::{Batch, StoreError};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

/// Bytes of a piece. Nineteen pairs, the fullest leaf after a merge, stay far below sled's 128 KiB for a page.
const PIECE_BYTES: usize = 4096;
/// Bytes from which on a value lies in a file beside the tree. Chunks of snapshots do, and the largest entries.
const FAR_BYTES_MIN: usize = 32 * 1024;
/// In place of a number of pieces: the value is not in the tree.
const FAR: u8 = u8::MAX;
/// Bytes that sled may cache for each tree.
const CACHE_BYTES: u64 = 32 * 1024 * 1024;
const HEAD: u8 = 0;
const PIECE: u8 = 1;
const CENSUS: &[u8] = &[2];
/// Bytes of a head before the first piece.
const HEAD_BYTES: usize = 5;

const _: () = assert!(FAR_BYTES_MIN / PIECE_BYTES < FAR as usize);
const _: () = assert!(atelier_ports::store::KEY_BYTES_MAX < u8::MAX as usize);
const _: () = assert!(19 * (PIECE_BYTES + 128) < 128 * 1024);

/// One database of a tree. A tree has one that is current.
pub(super) struct Generation {
    pub(super) number: u64,
    // For people: the tree, whichever generation it is.
    place: String,
    directory: PathBuf,
    sled: sled::Db,
    file: File,
    values: Values,
    blobs_synced: Mutex<BTreeSet<PathBuf>>,
}

/// What the heads of a database come to.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Count {
    pub(super) census: Census,
    /// Bytes of all pairs, as sled is given them.
    pub(super) bytes: u64,
}

impl Generation {
    /// Opens the database of a directory, or makes one. Blocks for as long as sled replays its file.
    ///
    /// # Errors
    /// As the variants of [`OpenError`] say; nothing but sled's own unfinished snapshot is removed.
    ///
    /// # Panics
    /// Where sled does, on some kinds of damage; so the caller calls it inside [`guarded`].
    pub(super) fn open(
        place: &Path,
        directory: PathBuf,
        number: u64,
    ) -> Result<Generation, OpenError> {
        let place = place.display().to_string();
        let io =
            |error: io::Error| OpenError::Io { place: place.clone(), reason: error.to_string() };
        fs::create_dir_all(&directory).map_err(io)?;
        remove_unfinished_snapshots(&directory).map_err(io)?;
        let config = sled::Config::new()
            .path(&directory)
            .mode(sled::Mode::HighThroughput)
            .cache_capacity(CACHE_BYTES)
            .use_compression(false)
            .flush_every_ms(None);
        let sled = config.open().map_err(|error| open_error(&place, error))?;
        let file = File::open(directory.join("db")).map_err(io)?;
        file.sync_all().map_err(io)?;
        sync_surroundings(&directory).map_err(io)?;
        let values = Values::open(&directory).map_err(io)?;
        let blobs_synced = Mutex::default();
        Ok(Generation { number, place, directory, sled, file, values, blobs_synced })
    }

    /// Reads the census that was written last; none in a new database.
    pub(super) fn stored_census(&self) -> Result<Option<Census>, StoreError> {
        let stored = self.sled.get(CENSUS).map_err(|error| self.error(error))?;
        let decode = |bytes: sled::IVec| {
            Census::decode(&bytes).ok_or_else(|| self.corrupt("the census is damaged"))
        };
        stored.map(decode).transpose()
    }

    /// Walks all pairs and counts them, once after the database was opened.
    pub(super) fn count(&self, sequence: u64) -> Result<Count, StoreError> {
        let mut count = Count { census: Census { sequence, ..Census::default() }, bytes: 0 };
        for pair in self.sled.scan_prefix([HEAD]) {
            let (key, head) = pair.map_err(|error| self.error(error))?;
            let head = self.split(&head)?;
            if head.place().is_some_and(|place| !self.values.is_there(place)) {
                return Err(self.corrupt("a large value is missing, or its file is cut short"));
            }
            count.add(key.len() - 1, &head);
        }
        Ok(count)
    }

    pub(super) fn read(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        match self.sled.get(head_key(key)).map_err(|error| self.error(error))? {
            Some(head) => Ok(Some(self.assemble(key, &head)?)),
            None => Ok(None),
        }
    }

    pub(super) fn scan(
        &self,
        from: &[u8],
        below: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        if from >= below {
            return Ok(Vec::new());
        }
        self.pairs(head_key(from)..head_key(below)).take(limit).collect()
    }

    pub(super) fn keys(
        &self,
        from: &[u8],
        below: &[u8],
        limit: usize,
    ) -> Result<Vec<Bytes>, StoreError> {
        if from >= below {
            return Ok(Vec::new());
        }
        let keys = self.sled.range(head_key(from)..head_key(below)).keys().take(limit);
        let key = |stored: sled::IVec| Bytes::copy_from_slice(stored.get(1..).unwrap_or_default());
        keys.map(|stored| stored.map(key).map_err(|error| self.error(error))).collect()
    }

    /// Reads pairs from a key on until they come to some bytes, and says whether there are no more.
    pub(super) fn slice(
        &self,
        from: &[u8],
        bytes: usize,
    ) -> Result<(Vec<(Bytes, Bytes)>, bool), StoreError> {
        let (mut found, mut gathered) = (Vec::new(), 0);
        for pair in self.pairs(head_key(from)..vec![PIECE]) {
            let (key, value) = pair?;
            gathered += key.len() + value.len();
            found.push((key, value));
            if gathered >= bytes {
                return Ok((found, false));
            }
        }
        Ok((found, true))
    }

    fn pairs(
        &self,
        heads: Range<Vec<u8>>,
    ) -> impl Iterator<Item = Result<(Bytes, Bytes), StoreError>> + '_ {
        self.sled.range(heads).map(|pair| {
            let (stored_key, head) = pair.map_err(|error| self.error(error))?;
            let key = stored_key.get(1..).unwrap_or_default();
            Ok((Bytes::copy_from_slice(key), self.assemble(key, &head)?))
        })
    }

    /// Writes all changes up to a batch of this number, and what there is after it; both are durable on return. Gives
    /// the new count.
    pub(super) fn write(
        &self,
        batch: &Batch,
        before: Count,
        sequence: u64,
    ) -> Result<Count, StoreError> {
        assert!(sequence > before.census.sequence);
        let mut count = before;
        count.census.sequence = sequence;
        let mut left = Vec::new();
        let mut changes = self.to_sled(batch, &mut count, &mut left)?;
        changes.insert(CENSUS, count.census.encode());
        self.values.sync().map_err(|error| self.error(error.into()))?;
        self.sled.apply_batch(changes).map_err(|error| self.error(error))?;
        self.sync()?;
        self.values.release(&left);
        Ok(count)
    }

    /// Bytes of sled's own file, which grows by what is written and removed.
    pub(super) fn sled_bytes(&self) -> Result<u64, StoreError> {
        self.sled.size_on_disk().map_err(|error| self.error(error))
    }

    pub(super) fn bytes_on_disk(&self) -> Result<u64, StoreError> {
        Ok(self.sled_bytes()? + self.values.bytes_on_disk())
    }

    /// Opens its file for whoever cuts it, once nobody reads it any more.
    pub(super) fn file_to_shrink(&self) -> io::Result<File> {
        File::options().write(true).open(self.directory.join("db"))
    }

    pub(super) fn corrupt(&self, reason: &str) -> StoreError {
        StoreError::Corrupt { place: self.place.clone(), reason: reason.to_owned() }
    }

    /// Makes an empty database durable with its first census.
    pub(super) fn begin(&self) -> Result<(), StoreError> {
        let none = Census::default().encode();
        self.sled.insert(CENSUS, none).map_err(|error| self.error(error))?;
        self.sync()
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.sled.flush().map_err(|error| self.error(error))?;
        let io = |error: io::Error| self.error(sled::Error::Io(error));
        self.file.sync_data().map_err(io)?;
        let mut synced = self.blobs_synced.lock().unwrap_or_else(PoisonError::into_inner);
        sync_blobs(&self.directory.join("blobs"), &mut synced).map_err(io)
    }

    fn assemble(&self, key: &[u8], head: &[u8]) -> Result<Bytes, StoreError> {
        let head = self.split(head)?;
        let value = match head.place() {
            Some(place) => self.values.read(place).map_err(|error| self.error(error.into()))?,
            None => self.join(key, &head)?,
        };
        if checksum(key, &value) != head.checksum {
            return Err(self.corrupt("a value is not the one that was written"));
        }
        Ok(value.into())
    }

    fn join(&self, key: &[u8], head: &Head<'_>) -> Result<Vec<u8>, StoreError> {
        let bytes = head.first.len() + usize::from(head.pieces) * PIECE_BYTES;
        let mut value = Vec::with_capacity(bytes);
        value.extend_from_slice(head.first);
        for number in 1..=head.pieces {
            let piece = self.sled.get(piece_key(key, number)).map_err(|error| self.error(error))?;
            let piece = piece.ok_or_else(|| self.corrupt("a piece of a value is missing"))?;
            value.extend_from_slice(&piece);
        }
        Ok(value)
    }

    /// Turns changes into sled's. Large values are appended to their files; `left` gets the places of those that go.
    fn to_sled(
        &self,
        batch: &Batch,
        count: &mut Count,
        left: &mut Vec<Place>,
    ) -> Result<sled::Batch, StoreError> {
        // The last change of each key; sled's own batch has no order.
        let last: BTreeMap<&Bytes, Option<&Bytes>> = batch.changes().collect();
        let mut changes = sled::Batch::default();
        for (key, value) in last {
            let before = self.sled.get(head_key(key)).map_err(|error| self.error(error))?;
            let mut pieces_before = 0;
            if let Some(head) = &before {
                let head = self.split(head)?;
                count.remove(key.len(), &head);
                left.extend(head.place());
                pieces_before = head.pieces_here();
            }
            let pieces = match value {
                Some(value) if value.len() >= FAR_BYTES_MIN => {
                    let place =
                        self.values.append(value).map_err(|error| self.error(error.into()))?;
                    let (checksum, first) = (checksum(key, value), &place.encode()[..]);
                    let head = Head { pieces: FAR, checksum, first };
                    count.add(key.len(), &head);
                    changes.insert(head_key(key), head.encode());
                    0
                }
                Some(value) => {
                    let head = Head::of(key, value);
                    count.add(key.len(), &head);
                    insert_pieces(&mut changes, key, value, &head);
                    head.pieces
                }
                None => {
                    if before.is_some() {
                        changes.remove(head_key(key));
                    }
                    0
                }
            };
            for number in pieces + 1..=pieces_before {
                changes.remove(piece_key(key, number));
            }
        }
        Ok(changes)
    }

    fn split<'h>(&self, head: &'h [u8]) -> Result<Head<'h>, StoreError> {
        Head::split(head).ok_or_else(|| self.corrupt("the head of a value is damaged"))
    }

    fn error(&self, error: sled::Error) -> StoreError {
        match error {
            sled::Error::Io(error) if is_of_the_system(&error) => {
                StoreError::Io { place: self.place.clone(), reason: error.to_string() }
            }
            other => self.corrupt(&describe(&other)),
        }
    }
}

impl Count {
    fn add(&mut self, key_bytes: usize, head: &Head<'_>) {
        self.census.add(head.checksum);
        self.bytes += head.stored_bytes(key_bytes);
    }

    fn remove(&mut self, key_bytes: usize, head: &Head<'_>) {
        self.census.remove(head.checksum);
        self.bytes = self.bytes.saturating_sub(head.stored_bytes(key_bytes));
    }
}

/// The pair under which a value is found.
struct Head<'h> {
    pieces: u8,
    checksum: u32,
    first: &'h [u8],
}

impl<'h> Head<'h> {
    fn of(key: &[u8], value: &'h [u8]) -> Head<'h> {
        let (first, rest) = value.split_at(value.len().min(PIECE_BYTES));
        let pieces = rest.len().div_ceil(PIECE_BYTES) as u8;
        Head { pieces, checksum: checksum(key, value), first }
    }

    fn split(head: &'h [u8]) -> Option<Head<'h>> {
        let (&[pieces, ref checksum @ ..], first) = head.split_first_chunk::<HEAD_BYTES>()?;
        let is_whole = pieces != FAR || first.len() == Place::BYTES;
        is_whole.then_some(Head { pieces, checksum: u32::from_be_bytes(*checksum), first })
    }

    fn encode(&self) -> Vec<u8> {
        [&[self.pieces], &self.checksum.to_be_bytes()[..], self.first].concat()
    }

    /// Where the value lies, unless it is in the tree.
    fn place(&self) -> Option<Place> {
        if self.pieces == FAR { Place::decode(self.first) } else { None }
    }

    /// Further pieces in the tree.
    fn pieces_here(&self) -> u8 {
        if self.pieces == FAR { 0 } else { self.pieces }
    }

    /// Bytes of all pairs of the value; the last piece is taken for a full one.
    fn stored_bytes(&self, key_bytes: usize) -> u64 {
        let head = 1 + key_bytes + HEAD_BYTES + self.first.len();
        let pieces = usize::from(self.pieces_here()) * (3 + key_bytes + PIECE_BYTES);
        (head + pieces) as u64
    }
}

fn insert_pieces(changes: &mut sled::Batch, key: &[u8], value: &[u8], head: &Head<'_>) {
    changes.insert(head_key(key), head.encode());
    for (number, piece) in (1..).zip(value[head.first.len()..].chunks(PIECE_BYTES)) {
        changes.insert(piece_key(key, number), piece);
    }
}

fn checksum(key: &[u8], value: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(key), value)
}

fn head_key(key: &[u8]) -> Vec<u8> {
    [&[HEAD], key].concat()
}

fn piece_key(key: &[u8], number: u8) -> Vec<u8> {
    [&[PIECE, key.len() as u8], key, &[number]].concat()
}

fn remove_unfinished_snapshots(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with("snap.") && name.ends_with(".generating") {
            tracing::warn!(file = %path.display(), "removed a snapshot that sled had not finished");
            fs::remove_file(&path)?;
        }
    }
    Ok(())
}

/// Syncs what sled creates without a sync, and the directories up to the root.
fn sync_surroundings(directory: &Path) -> io::Result<()> {
    File::open(directory.join("conf"))?.sync_all()?;
    File::open(directory.join("blobs"))?.sync_all()?;
    for ancestor in fs::canonicalize(directory)?.ancestors() {
        match File::open(ancestor) {
            Ok(opened) => opened.sync_all()?,
            // A directory that we may not read existed before us.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => break,
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn sync_blobs(blobs: &Path, synced: &mut BTreeSet<PathBuf>) -> io::Result<()> {
    let mut new = false;
    for entry in fs::read_dir(blobs)? {
        let path = entry?.path();
        if synced.contains(&path) {
            continue;
        }
        match File::open(&path) {
            Ok(blob) => blob.sync_all()?,
            // sled collects blobs that nothing refers to any more.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        }
        tracing::warn!(file = %path.display(), "sled made a blob in spite of small values");
        synced.insert(path);
        new = true;
    }
    if new {
        File::open(blobs)?.sync_all()?;
    }
    Ok(())
}

fn open_error(place: &str, error: sled::Error) -> OpenError {
    let place = place.to_owned();
    match error {
        sled::Error::Io(error) if is_of_the_system(&error) => {
            OpenError::Io { place, reason: error.to_string() }
        }
        other => OpenError::Corrupt { place, reason: describe(&other) },
    }
}

/// sled's own text for corruption is the debug output of an internal pointer.
fn describe(error: &sled::Error) -> String {
    match error {
        sled::Error::Corruption { .. } => "the database file has corrupt data".to_owned(),
        other => other.to_string(),
    }
}

/// Says whether the system refused. Where a file ends too early, sled tells of that as an error of input too, and it
/// is damage.
fn is_of_the_system(error: &io::Error) -> bool {
    error.kind() != io::ErrorKind::UnexpectedEof
}

/// Runs what calls sled, which panics on some kinds of damage. `Err` says with what.
pub(super) fn guarded<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|panic| {
        let text = panic.downcast_ref::<&str>().copied();
        let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
        format!("sled panicked: {}", text.unwrap_or("no message"))
    })
}
