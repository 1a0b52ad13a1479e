//! A fixed-size write-ahead journal of a tree's latest batches.
//!
//! sled makes a batch durable by two syncs, a change of its file's size, and by waking each thread of its pool: with
//! three peers on two cores that was the larger part of what an entry cost. A record here costs one write and one sync of
//! a file that never grows. What has gathered goes into the database in one piece, and the file begins anew.
//!
//! Layout: records from the file's start on, each `length checksum sequence changes`. The checksum goes on from that of
//! the record before, and sequences are without a gap, so what an earlier turn left behind the newest record is never
//! taken for one that follows it. Each is durable before the next is written, so a crash spoils the last alone: one that
//! is not whole and has a newer one behind it is damaged. That the end is missing is for `floor` to tell.

use atelier_ports::Batch;
use atelier_ports::store::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use bytes::Bytes;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;

const FILE: &str = "journal";
const UNFINISHED: &str = "journal.unfinished";
/// Bytes of the file. Filled by batches; one that does not fit goes into the database with all before it.
const BYTES: usize = 256 * 1024;
/// Bytes of a record before its changes.
const HEAD_BYTES: usize = 16;
/// Stands for the length of a value where a key was removed.
const REMOVED: u32 = u32::MAX;

const _: () = assert!(KEY_BYTES_MAX <= u8::MAX as usize);
const _: () = assert!(VALUE_BYTES_MAX < REMOVED as usize);

/// The file, open for records.
pub(super) struct Journal {
    file: File,
    end: usize,
    // Of the last record.
    checksum: u32,
}

/// A batch with the number that it has in its tree.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) sequence: u64,
    pub(super) batch: Batch,
}

/// Reads the records of a directory's journal, in order; none where there is no file. Changes nothing. `held` is the
/// number of the last batch that the database has.
///
/// # Errors
/// When the file cannot be read or is damaged, or a record that is whole makes no sense.
pub(super) fn read(directory: &Path, held: u64) -> io::Result<Vec<Record>> {
    let damaged = |reason| io::Error::new(ErrorKind::InvalidData, reason);
    let bytes = match fs::read(directory.join(FILE)) {
        Ok(bytes) => Bytes::from(bytes),
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut records: Vec<Record> = Vec::new();
    let (mut at, mut before) = (0, 0);
    while let Some((sequence, checksum, changes)) = record_at(&bytes, at, before) {
        if records.last().is_some_and(|last| last.sequence + 1 != sequence) {
            break;
        }
        at += HEAD_BYTES + changes.len();
        before = checksum;
        let batch = decode(changes);
        let batch =
            batch.ok_or_else(|| damaged("the file `journal` holds no changes where some are"))?;
        records.push(Record { sequence, batch });
    }
    let newest = records.last().map_or(held, |last| last.sequence.max(held));
    match goes_on(&bytes, at, before, newest) {
        true => Err(damaged("a batch in the file `journal` is not whole, and newer ones follow")),
        false => Ok(records),
    }
}

impl Journal {
    /// Opens the journal of a directory, or makes one, to begin anew: the database has what was in it.
    ///
    /// # Errors
    /// When the system fails.
    pub(super) fn begin(directory: &Path) -> io::Result<Journal> {
        let (path, unfinished) = (directory.join(FILE), directory.join(UNFINISHED));
        let mut options = OpenOptions::new();
        options.write(true);
        if !fs::metadata(&path).is_ok_and(|found| found.len() == BYTES as u64) {
            // Written, not only made long, so that a sync has nothing but the record to write.
            fs::write(&unfinished, vec![0; BYTES])?;
            options.open(&unfinished)?.sync_all()?;
            fs::rename(&unfinished, &path)?;
            File::open(directory)?.sync_all()?;
        }
        Ok(Journal { file: options.open(&path)?, end: 0, checksum: 0 })
    }

    /// Writes a batch; it is durable on return. Says no, and writes nothing, where it does not fit.
    ///
    /// # Errors
    /// When the system fails; the node must not go on.
    pub(super) fn append(&mut self, sequence: u64, batch: &Batch) -> io::Result<bool> {
        let Some(record) = encode(sequence, batch, self.checksum, BYTES - self.end) else {
            return Ok(false);
        };
        self.file.write_all_at(&record, self.end as u64)?;
        self.file.sync_data()?;
        self.end += record.len();
        self.checksum = u32_at(&record, 4).expect("a record has a head");
        Ok(true)
    }

    /// Begins at the file's start again: the database has what is in it.
    pub(super) fn clear(&mut self) {
        (self.end, self.checksum) = (0, 0);
    }

    /// As [`Journal::clear`], and overwrites what earlier records have left.
    pub(super) fn wipe(&mut self) -> io::Result<()> {
        self.clear();
        self.file.write_all_at(&vec![0; BYTES], 0)?;
        self.file.sync_data()
    }
}

/// Makes a record; none where it takes more than there is room for.
fn encode(sequence: u64, batch: &Batch, before: u32, room: usize) -> Option<Vec<u8>> {
    let sizes = batch.changes().map(|(key, value)| 5 + key.len() + value.map_or(0, Bytes::len));
    let length = sizes.sum::<usize>();
    if HEAD_BYTES + length > room {
        return None;
    }
    let mut record = Vec::with_capacity(HEAD_BYTES + length);
    record.extend(u32::try_from(length).expect("less than the file").to_be_bytes());
    record.extend([0; 4]);
    record.extend(sequence.to_be_bytes());
    for (key, value) in batch.changes() {
        record.push(u8::try_from(key.len()).expect("its size was checked"));
        let length = value
            .map_or(REMOVED, |value| u32::try_from(value.len()).expect("its size was checked"));
        record.extend(length.to_be_bytes());
        record.extend_from_slice(key);
        record.extend_from_slice(value.map_or(&[], |value| value));
    }
    let checksum = checksum(&record, before);
    record[4..8].copy_from_slice(&checksum.to_be_bytes());
    Some(record)
}

/// Finds the record at an offset: its sequence, its checksum and its changes; none where there is none that is whole.
fn record_at(bytes: &Bytes, at: usize, before: u32) -> Option<(u64, u32, Bytes)> {
    let length = u32_at(bytes, at)? as usize;
    let end = at.checked_add(HEAD_BYTES)?.checked_add(length)?;
    let record = bytes.get(at..end).filter(|_| length > 0)?;
    let expected = u32_at(record, 4)?;
    let sequence = u64::from_be_bytes(record.get(8..16)?.try_into().ok()?);
    let is_whole = checksum(record, before) == expected;
    is_whole.then(|| (sequence, expected, bytes.slice(at + HEAD_BYTES..end)))
}

/// Whether a newer record follows the one at an offset, which is not whole.
fn goes_on(bytes: &Bytes, at: usize, before: u32, newest: u64) -> bool {
    let length = u32_at(bytes, at).unwrap_or(0) as usize;
    let record = bytes.get(at..at.saturating_add(HEAD_BYTES + length));
    // The next one goes on from its checksum; where that is what was damaged, from what it should be.
    let sums = [u32_at(bytes, at + 4), record.map(|record| checksum(record, before))];
    let newer = newest + 1..=newest.saturating_add(BYTES as u64);
    let follows = |next: usize| {
        let sequence = bytes.get(next + 8..next + HEAD_BYTES)?;
        let sequence = u64::from_be_bytes(sequence.try_into().ok()?);
        newer.contains(&sequence).then_some(next)
    };
    let mut behind = (at + HEAD_BYTES..bytes.len()).filter_map(follows);
    behind.any(|next| sums.iter().flatten().any(|sum| record_at(bytes, next, *sum).is_some()))
}

/// Sums a record up without its checksum, from the one before on.
fn checksum(record: &[u8], before: u32) -> u32 {
    let sum = crc32c::crc32c_append(before, &record[..4]);
    crc32c::crc32c_append(sum, &record[8..])
}

fn decode(changes: Bytes) -> Option<Batch> {
    let (mut batch, mut at) = (Batch::new(), 0);
    while at < changes.len() {
        let key_end = at + 5 + usize::from(changes[at]);
        let length = u32_at(&changes, at + 1)?;
        let key = changes.get(at + 5..key_end).map(|key| changes.slice_ref(key))?;
        at = key_end;
        if length == REMOVED {
            batch.remove(key);
        } else {
            let value = changes.get(at..at.checked_add(length as usize)?)?;
            batch.set(key, changes.slice_ref(value));
            at += value.len();
        }
    }
    Some(batch)
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    let bytes = bytes.get(at..at.checked_add(4)?)?;
    Some(u32::from_be_bytes(bytes.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(number: u64) -> Batch {
        let mut batch = Batch::new();
        batch.set(number.to_be_bytes().to_vec(), vec![number as u8; 100 * number as usize]);
        batch.remove(&b"gone"[..]);
        batch.set(&b"empty"[..], &b""[..]);
        batch
    }

    fn sequences(directory: &Path) -> Vec<u64> {
        let records = read(directory, 0).expect("read");
        for record in &records {
            assert_eq!(record.batch, batch(record.sequence));
        }
        records.into_iter().map(|record| record.sequence).collect()
    }

    #[test]
    fn records_come_back_in_order_and_an_earlier_turn_does_not() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        assert!(sequences(directory.path()).is_empty());
        let mut journal = Journal::begin(directory.path()).expect("begin");
        assert!(sequences(directory.path()).is_empty());
        for sequence in 1..=9 {
            assert!(journal.append(sequence, &batch(sequence)).expect("append"));
        }
        assert_eq!(sequences(directory.path()), (1..=9).collect::<Vec<_>>());
        // Records of the same size take the place of the first two, so that the third follows them.
        journal.clear();
        assert_eq!(sequences(directory.path()).len(), 9);
        for (sequence, same) in [(10, 1), (11, 2)] {
            assert!(journal.append(sequence, &batch(same)).expect("append"));
        }
        let records = read(directory.path(), 9).expect("read");
        assert_eq!(records.iter().map(|it| it.sequence).collect::<Vec<_>>(), [10, 11]);
    }

    #[test]
    fn what_does_not_fit_is_not_written() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut journal = Journal::begin(directory.path()).expect("begin");
        let mut large = Batch::new();
        (0..4_u8).for_each(|key| large.set(vec![key], vec![key; VALUE_BYTES_MAX]));
        assert!(!journal.append(1, &large).expect("append"));
        let mut written = 0;
        while journal.append(written + 1, &batch(9)).expect("append") {
            written += 1;
        }
        assert!(written > 200, "{written}");
        assert_eq!(read(directory.path(), 0).expect("read").len() as u64, written);
    }

    #[test]
    fn damage_is_never_read_and_only_the_last_record_may_lack_a_part() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut journal = Journal::begin(directory.path()).expect("begin");
        let mut last = 0;
        for sequence in 1..=3 {
            last = journal.end;
            assert!(journal.append(sequence, &batch(sequence)).expect("append"));
        }
        let path = directory.path().join(FILE);
        let whole = fs::read(&path).expect("read");
        for at in 0..journal.end {
            let mut damaged = whole.clone();
            damaged[at] ^= 1 << (at % 8);
            fs::write(&path, damaged).expect("write");
            match read(directory.path(), 0) {
                Ok(records) => assert!(at >= last && records.len() == 2, "byte {at}"),
                Err(error) => assert!(at < last, "byte {at}: {error}"),
            }
        }
        fs::write(&path, &whole[..journal.end - 1]).expect("cut");
        assert_eq!(sequences(directory.path()), [1, 2]);
    }
}
