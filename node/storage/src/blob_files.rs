//! Stores large values in files beside the database.
//!
//! ```text
//!   db         key ──► file 7, from byte 98304 on, 49157 bytes
//!   values/7   …[value][value][value]…
//! ```
//!
//! sled copies what it holds again and again, and its file has three times what lives in it, all of which is read at
//! each start. A snapshot is written once and removed as a whole, so only the place of each of its chunks is in sled.
//!
//! Files are only appended to. One that is full is removed once the database names no place in it any more. The bytes are
//! durable before they are named, so what a crash leaves behind the last place is nobody's, and goes with its file.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Bytes after which a file is full. One that is removed is given back to the disk at once, and larger ones would hold up
/// those who sync meanwhile.
const FILE_BYTES: u64 = 8 * 1024 * 1024;

/// Where a value lies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place {
    file: u64,
    from: u64,
    bytes: u32,
}

/// The files of one database.
pub(super) struct Values {
    directory: PathBuf,
    files: Mutex<Files>,
}

#[derive(Default)]
struct Files {
    known: BTreeMap<u64, Extent>,
    // The last one, if it was begun in this life. It is never removed.
    open: Option<File>,
    is_synced: bool,
}

#[derive(Clone, Copy, Default)]
struct Extent {
    bytes: u64,
    // Places that the database names.
    named: u64,
}

impl Place {
    /// Bytes of an encoded place.
    pub(super) const BYTES: usize = 20;

    pub(super) fn encode(self) -> Vec<u8> {
        let (file, from) = (self.file.to_be_bytes(), self.from.to_be_bytes());
        [&file[..], &from, &self.bytes.to_be_bytes()].concat()
    }

    /// Reads what [`Place::encode`] made; none for another number of bytes.
    pub(super) fn decode(bytes: &[u8]) -> Option<Place> {
        let bytes: &[u8; Place::BYTES] = bytes.try_into().ok()?;
        let number = |at: usize| Some(u64::from_be_bytes(bytes.get(at..at + 8)?.try_into().ok()?));
        let (file, from) = (number(0)?, number(8)?);
        Some(Place { file, from, bytes: u32::from_be_bytes(bytes[16..].try_into().ok()?) })
    }
}

impl Values {
    /// Finds the files of a database's directory, and changes nothing.
    ///
    /// # Errors
    /// When the system fails.
    pub(super) fn open(database: &Path) -> io::Result<Values> {
        let directory = database.join("values");
        let mut files = Files { is_synced: true, ..Files::default() };
        let entries = match fs::read_dir(&directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            entries => Some(entries?),
        };
        for entry in entries.into_iter().flatten() {
            let entry = entry?;
            if let Some(number) = entry.file_name().to_str().and_then(|name| name.parse().ok()) {
                files.known.insert(number, Extent { bytes: entry.metadata()?.len(), named: 0 });
            }
        }
        Ok(Values { directory, files: Mutex::new(files) })
    }

    /// Counts a place that the database names. Says whether there are that many bytes.
    pub(super) fn is_there(&self, place: Place) -> bool {
        let mut files = self.lock();
        let Some(extent) = files.known.get_mut(&place.file) else { return false };
        extent.named += 1;
        place.from.checked_add(place.bytes.into()).is_some_and(|end| end <= extent.bytes)
    }

    /// Appends a value, which counts as named from now on. It is durable after [`Values::sync`].
    ///
    /// # Errors
    /// When the system fails; the node must not go on.
    pub(super) fn append(&self, value: &[u8]) -> io::Result<Place> {
        let mut files = self.lock();
        let full = |extent: &Extent| extent.bytes >= FILE_BYTES;
        if files.open.is_none() || files.known.last_key_value().is_some_and(|(_, it)| full(it)) {
            files.begin(&self.directory)?;
        }
        let Files { known, open: Some(open), is_synced } = &mut *files else {
            return Err(io::Error::other("no file for values is open"));
        };
        let Some(mut last) = known.last_entry() else {
            return Err(io::Error::other("the open file for values is unknown"));
        };
        let bytes = u32::try_from(value.len()).map_err(io::Error::other)?;
        let place = Place { file: *last.key(), from: last.get().bytes, bytes };
        *is_synced = false;
        open.write_all_at(value, place.from)?;
        let extent = last.get_mut();
        (extent.bytes, extent.named) = (place.from + u64::from(bytes), extent.named + 1);
        Ok(place)
    }

    /// Makes what was appended durable.
    ///
    /// # Errors
    /// As [`Values::append`].
    pub(super) fn sync(&self) -> io::Result<()> {
        self.lock().sync()
    }

    /// Reads a value; its checksum is the caller's.
    ///
    /// # Errors
    /// `NotFound` and `UnexpectedEof` where it is not there, and when the system fails.
    pub(super) fn read(&self, place: Place) -> io::Result<Vec<u8>> {
        let mut value = vec![0; place.bytes as usize];
        File::open(path(&self.directory, place.file))?.read_exact_at(&mut value, place.from)?;
        Ok(value)
    }

    /// Takes back places that the database names no more, durably so, and removes files of which it names none.
    pub(super) fn release(&self, places: &[Place]) {
        let mut files = self.lock();
        for place in places {
            if let Some(extent) = files.known.get_mut(&place.file) {
                extent.named = extent.named.saturating_sub(1);
            }
        }
        let open = files.open.is_some().then(|| files.last()).flatten();
        files.known.retain(|number, extent| {
            let is_kept = extent.named > 0 || Some(*number) == open;
            if !is_kept && let Err(error) = fs::remove_file(path(&self.directory, *number)) {
                tracing::warn!(%error, "a file of old values is left until the next start");
            }
            is_kept
        });
    }

    /// Bytes of all files.
    pub(super) fn bytes_on_disk(&self) -> u64 {
        self.lock().known.values().map(|extent| extent.bytes).sum()
    }

    fn lock(&self) -> MutexGuard<'_, Files> {
        // Counts are changed behind what may fail.
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Files {
    fn last(&self) -> Option<u64> {
        self.known.last_key_value().map(|(number, _)| *number)
    }

    /// Begins the next file; that it is there is durable on return.
    fn begin(&mut self, directory: &Path) -> io::Result<()> {
        self.sync()?;
        if !directory.exists() {
            fs::create_dir(directory)?;
            File::open(directory.parent().unwrap_or(directory))?.sync_all()?;
        }
        let number = self.last().map_or(1, |last| last + 1);
        let file = File::create_new(path(directory, number))?;
        file.sync_all()?;
        File::open(directory)?.sync_all()?;
        self.known.insert(number, Extent::default());
        self.open = Some(file);
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        if let Some(open) = self.open.as_ref().filter(|_| !self.is_synced) {
            open.sync_data()?;
            self.is_synced = true;
        }
        Ok(())
    }
}

fn path(directory: &Path, number: u64) -> PathBuf {
    directory.join(number.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    static VALUE: [u8; 1024 * 1024] = [7; 1024 * 1024];

    fn files(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory.join("values")).expect("list");
        let name = |entry: io::Result<fs::DirEntry>| entry.expect("list").file_name();
        let mut names: Vec<_> =
            entries.map(|entry| name(entry).into_string().expect("a number")).collect();
        names.sort();
        names
    }

    #[test]
    fn a_file_goes_when_nothing_in_it_is_named() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let values = Values::open(directory.path()).expect("open");
        let places: Vec<Place> = (0..9).map(|_| values.append(&VALUE).expect("append")).collect();
        values.sync().expect("sync");
        assert_eq!(files(directory.path()), ["1", "2"]);
        assert_eq!(values.bytes_on_disk(), 9 * VALUE.len() as u64);
        values.release(&places[1..]);
        assert_eq!(
            files(directory.path()),
            ["1", "2"],
            "one place of the first is named, the second is open"
        );
        assert_eq!(values.read(places[0]).expect("read"), VALUE);
        values.release(&places[..1]);
        assert_eq!(files(directory.path()), ["2"]);
        assert!(values.read(places[0]).is_err());
    }

    #[test]
    fn the_next_life_writes_into_files_of_its_own() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let place =
            Values::open(directory.path()).and_then(|it| it.append(b"one")).expect("append");
        let values = Values::open(directory.path()).expect("open");
        assert!(values.is_there(place));
        assert!(!values.is_there(Place { bytes: 4, ..place }), "it is longer than its file");
        assert!(!values.is_there(Place { file: 9, ..place }));
        assert!(!values.is_there(Place { from: u64::MAX, ..place }));
        values.append(b"two").expect("append");
        assert_eq!(files(directory.path()), ["1", "2"]);
        assert_eq!(values.read(place).expect("read"), b"one");
    }

    #[test]
    fn a_place_comes_back() {
        let place = Place { file: 1, from: u64::MAX - 1, bytes: 3 };
        assert_eq!(Place::decode(&place.encode()), Some(place));
        assert_eq!(Place::decode(&place.encode()[1..]), None);
    }
}
