//! Implements openraft's log storage on the durable log, with a cache of entries.
//!
//! All entries that are not purged are in memory, so that replication and apply never read the disk. They are bounded
//! by the snapshot policy: a snapshot every few thousand entries or [`super::node`]'s number of bytes, and a purge
//! behind it.
//!
//! Order: one core calls the writing methods one after another, each puts its operation into the writer's one queue
//! before it returns, and the writer keeps the order. So a vote never overtakes an append.

use super::codec::{self, DecodeError};
use super::disk_identity::OwnDisk;
use super::invariants;
use super::types::{Entry, LogId, TypeConfig, Vote};
use atelier_ports::{Store, Tree};
use atelier_state::Command;
use atelier_state::mutants::{self, Mutant};
use atelier_storage::log::{self, Extent, Hard, LogWriter};
use atelier_storage::{LoadError, frame};
use bytes::Bytes;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend, RaftLogReader};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds, RangeInclusive};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;

/// Bytes of entries that one append to a follower carries; at least one entry is always taken.
/// Appends are pipelined, and only their replies show progress, so a slow link needs small ones.
const READ_BYTES: usize = atelier_state::limits::ENTRY_BYTES_MAX;

/// The log of this node.
#[derive(Clone)]
pub(super) struct LogStorage {
    memory: Arc<Mutex<Memory>>,
    writer: LogWriter,
    bytes: LogBytes,
    /// The last entry that this process has purged from the disk. It is locked while a purge is queued.
    disk_purged: Arc<tokio::sync::Mutex<Option<LogId>>>,
    /// Is retired if a leader would remove committed entries. `None` unless Raft runs on this log.
    own_disk: Option<OwnDisk>,
}

/// Bytes of the entries in memory, as others may watch them.
#[derive(Clone, Default)]
pub(super) struct LogBytes(Arc<AtomicU64>);

#[derive(Default)]
struct Memory {
    entries: BTreeMap<u64, Stored>,
    vote: Option<Vote>,
    purged: Option<LogId>,
    committed: Option<LogId>,
}

struct Stored {
    entry: Entry,
    bytes: usize,
}

impl LogStorage {
    /// Reads the log and starts its writer. Blocks.
    ///
    /// # Errors
    /// When anything in it is damaged, or does not fit together; nothing is changed then.
    pub(super) fn open(store: &Arc<dyn Store>) -> Result<(LogStorage, JoinHandle<()>), LoadError> {
        let (memory, bytes, extent) = Memory::read(store)?;
        let (writer, thread) = LogWriter::start(store.clone(), extent).map_err(|error| {
            let (place, at) = (store.place(Tree::Log), "start".to_owned());
            LoadError::Corrupt { place, at, reason: error.to_string() }
        })?;
        Ok((LogStorage::new(memory, writer, bytes), thread))
    }

    /// Opens as [`LogStorage::open`] does, with a writer that is a task of this one's group.
    ///
    /// # Errors
    /// As [`LogStorage::open`].
    pub(super) fn open_here(store: &Arc<dyn Store>) -> Result<LogStorage, LoadError> {
        let (memory, bytes, extent) = Memory::read(store)?;
        let writer = LogWriter::start_here(store.clone(), extent);
        Ok(LogStorage::new(memory, writer, bytes))
    }

    fn new(memory: Memory, writer: LogWriter, bytes: LogBytes) -> LogStorage {
        LogStorage {
            memory: Arc::new(Mutex::new(memory)),
            writer,
            bytes,
            disk_purged: Arc::default(),
            own_disk: None,
        }
    }

    pub(super) fn with_disk(self, disk: OwnDisk) -> LogStorage {
        LogStorage { own_disk: Some(disk), ..self }
    }

    /// Purges the entries up to an index from the disk alone. A durable snapshot must cover them.
    ///
    /// openraft postpones its own purge for as long as a follower is being sent these entries, which
    /// may be forever. It reads them from memory, and after a restart finds them purged.
    pub(super) async fn purge_disk_through(&self, index: u64) {
        let last = self.memory().entries.get(&index).map(|stored| stored.entry.log_id);
        if let Some(last) = last {
            self.purge_disk(last).await;
        }
    }

    async fn purge_disk(&self, last: LogId) {
        let mut purged = self.disk_purged.lock().await;
        if *purged < Some(last) {
            self.writer.purge(last.index(), codec::encode_log_id(&last)).await;
            *purged = Some(last);
        }
    }

    /// Returns how many bytes the entries in memory have.
    pub(super) fn bytes(&self) -> LogBytes {
        self.bytes.clone()
    }

    /// Returns the id of the last purged entry.
    pub(super) fn purged(&self) -> Option<LogId> {
        self.memory().purged
    }

    /// Returns what recovery must know of a log that nobody writes: entries in order, vote, and the last entry that was
    /// known to be committed.
    pub(super) fn contents(&self) -> (Vec<Entry>, Option<Vote>, Option<LogId>) {
        let memory = self.memory();
        let entries = memory.entries.values().map(|stored| stored.entry.clone()).collect();
        (entries, memory.vote, memory.committed)
    }

    // Never held across an await, and never while the disk is written.
    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    fn read(&self, range: impl RangeBounds<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let memory = self.memory();
        let mut found: Vec<Entry> = Vec::new();
        let mut bytes = 0;
        if is_empty(&range) {
            return Ok(found);
        }
        for (index, stored) in memory.entries.range((range.start_bound(), range.end_bound())) {
            bytes += stored.bytes;
            if bytes > bytes_max && !found.is_empty() {
                break;
            }
            if found.last().is_some_and(|last| last.index() + 1 != *index) {
                return Err(io::Error::other(format!("log index {} is missing", index - 1)));
            }
            found.push(stored.entry.clone());
        }
        Ok(found)
    }
}

impl LogBytes {
    pub(super) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Memory {
    /// Reads a log and checks that it fits together.
    fn read(store: &Arc<dyn Store>) -> Result<(Memory, LogBytes, Extent), LoadError> {
        let image = log::load(store.as_ref())?;
        let corrupt = |at: String, reason: String| LoadError::Corrupt {
            place: store.place(Tree::Log),
            at,
            reason,
        };
        let undecodable = |at: &str| {
            let at = at.to_owned();
            move |error: DecodeError| (at, error.to_string())
        };
        let hard = |hard: Hard| image.hard.get(&hard).cloned();
        let log_id =
            |which, at| hard(which).map(codec::decode_log_id).transpose().map_err(undecodable(at));
        let mut memory = Memory {
            vote: hard(Hard::Vote)
                .map(codec::decode_vote)
                .transpose()
                .map_err(undecodable("vote"))
                .map_err(|(at, reason)| corrupt(at, reason))?,
            purged: log_id(Hard::Purged, "purged").map_err(|(at, r)| corrupt(at, r))?,
            committed: log_id(Hard::Committed, "committed").map_err(|(at, r)| corrupt(at, r))?,
            entries: BTreeMap::new(),
        };
        let purged = memory.purged.map(|id| id.index());
        let extent = image.extent(purged);
        let bytes = LogBytes::default();
        for (index, body) in image.entries {
            let length = body.len();
            let entry = codec::decode_entry(body)
                .map_err(|error| corrupt(format!("log index {index}"), error.to_string()))?;
            if entry.index() != index {
                let reason = format!("the entry says that it is {}", entry.index());
                return Err(corrupt(format!("log index {index}"), reason));
            }
            if extent.kept.contains(&index) {
                memory.insert(entry, length, &bytes);
            }
        }
        memory.check().map_err(|(at, reason)| corrupt(at, reason))?;
        Ok((memory, bytes, extent))
    }

    fn insert(&mut self, entry: Entry, bytes: usize, total: &LogBytes) {
        let before = self.entries.insert(entry.index(), Stored { entry, bytes });
        let before = before.map_or(0, |stored| stored.bytes as u64);
        total.0.fetch_add(bytes as u64, Ordering::Relaxed);
        total.0.fetch_sub(before, Ordering::Relaxed);
    }

    fn drop_all(&mut self, dropped: BTreeMap<u64, Stored>, total: &LogBytes) {
        let bytes = dropped.values().map(|stored| stored.bytes as u64).sum();
        total.0.fetch_sub(bytes, Ordering::Relaxed);
    }

    fn last(&self) -> Option<LogId> {
        self.entries.last_key_value().map(|(_, stored)| stored.entry.log_id).or(self.purged)
    }

    /// Whether one of these entries changes the access policy.
    fn changes_access(&self, indexes: RangeInclusive<u64>) -> bool {
        let is_change = |command: &Command| matches!(command.action(), Command::ChangeAuth(_));
        !indexes.is_empty()
            && self.entries.range(indexes).any(|(_, stored)| match &stored.entry.payload {
                EntryPayload::Normal(commands) => commands.iter().any(is_change),
                EntryPayload::Blank | EntryPayload::Membership(_) => false,
            })
    }

    /// Says what does not fit together: where, and why.
    fn check(&self) -> Result<(), (String, String)> {
        let first = self.purged.map_or(0, |purged| purged.index() + 1);
        if let Some((_, missing)) =
            self.entries.keys().zip(first..).find(|(index, expected)| **index != *expected)
        {
            return Err((format!("log index {missing}"), "the entry is missing".to_owned()));
        }
        if let Some(committed) = self.committed
            && self.last().is_none_or(|last| last.index() < committed.index())
        {
            let reason = "the entry was committed and is missing".to_owned();
            return Err((format!("log index {}", committed.index()), reason));
        }
        Ok(())
    }
}

fn is_empty(range: &impl RangeBounds<u64>) -> bool {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    match range.end_bound() {
        Bound::Included(end) => start > *end,
        Bound::Excluded(end) => start >= *end,
        Bound::Unbounded => false,
    }
}

impl RaftLogReader<TypeConfig> for LogStorage {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        self.read(range, usize::MAX)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start..end, READ_BYTES)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.memory().vote)
    }
}

impl RaftLogStorage<TypeConfig> for LogStorage {
    type LogReader = LogStorage;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let memory = self.memory();
        Ok(LogState { last_purged_log_id: memory.purged, last_log_id: memory.last() })
    }

    async fn get_log_reader(&mut self) -> LogStorage {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        invariants::vote_rises(self.memory().vote.as_ref(), vote)?;
        if !mutants::is(Mutant::VoteNotPersisted) {
            self.writer
                .put(Hard::Vote, codec::encode_vote(vote))
                .await
                .map_err(io::Error::other)?;
        }
        self.memory().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let before = std::mem::replace(&mut self.memory().committed, committed);
        let Some(committed) = committed else { return Ok(()) };
        let value = codec::encode_log_id(&committed);
        self.writer.note_committed(committed.index(), value.clone());
        // The entries are applied after this returns. A restart applies them again before the node
        // serves, so it never has a weaker access policy than it had.
        let first = before.map_or(0, |before| before.index() + 1);
        let is_skipped = mutants::FeatureBug::RestartReopensCluster.is_on();
        if !is_skipped && self.memory().changes_access(first..=committed.index()) {
            self.writer.put(Hard::Committed, value).await.map_err(io::Error::other)?;
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.memory().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let encode = |entry: Entry| {
            let body = codec::encode_entry(&entry);
            (entry, body)
        };
        let encoded: Vec<(Entry, Bytes)> = entries.into_iter().map(encode).collect();
        if let Some((entry, body)) =
            encoded.iter().find(|(_, body)| body.len() > frame::BODY_BYTES_MAX)
        {
            // Proposals and appends of other peers were checked; openraft would have had to make it.
            let (index, bytes) = (entry.index(), body.len());
            return Err(io::Error::other(format!("log index {index} has {bytes} bytes, too many")));
        }
        let writes = encoded.iter().map(|(entry, body)| (entry.index(), body.clone())).collect();
        {
            let mut memory = self.memory();
            for (entry, body) in encoded {
                invariants::follows(memory.last().as_ref(), &entry.log_id)?;
                memory.insert(entry, body.len(), &self.bytes);
            }
        }
        let done = |result: Result<_, _>| callback.io_completed(result.map_err(io::Error::other));
        self.writer.append(writes, Box::new(done)).await;
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let first = last.map_or(0, |last| last.index() + 1);
        let end = {
            let mut memory = self.memory();
            if let Err(error) = invariants::keeps_committed(memory.committed.as_ref(), first) {
                self.own_disk.iter().for_each(|disk| disk.retire(error.to_string()));
                return Err(error);
            }
            let dropped = memory.entries.split_off(&first);
            let end = dropped.last_key_value().map(|(index, _)| *index);
            memory.drop_all(dropped, &self.bytes);
            end
        };
        match end {
            Some(_) if mutants::is(Mutant::TruncationNotPersisted) => Ok(()),
            Some(end) => self.writer.truncate(first, end).await.map_err(io::Error::other),
            None => Ok(()),
        }
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        {
            let mut memory = self.memory();
            let kept = memory.entries.split_off(&(log_id.index() + 1));
            let dropped = std::mem::replace(&mut memory.entries, kept);
            memory.drop_all(dropped, &self.bytes);
            memory.purged = memory.purged.max(Some(log_id));
        }
        self.purge_disk(log_id).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_storage::{DiskId, SledStore, identity};
    use openraft::impls::leader_id_adv::LeaderId;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_truncation_of_committed_entries_retires_the_directory() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let store: Arc<dyn Store> = Arc::new(SledStore::open(directory.path()).expect("open"));
        let id = DiskId::from_bytes(&[7; 16]).expect("an id");
        let disk = OwnDisk::new(1, id, id, store.clone());
        let (log, _thread) = LogStorage::open(&store).expect("open the log");
        let mut log = log.with_disk(disk.clone());
        log.memory().committed = Some(LogId::new(LeaderId { term: 1, node_id: 1 }, 7));

        assert!(log.truncate_after(None).await.is_err());

        disk.finish_marking().await;
        assert!(disk.unfit().is_some_and(|reason| reason.contains("the only copy")));
        assert_eq!(identity::is_retired(store.as_ref()), Ok(true));
    }
}
