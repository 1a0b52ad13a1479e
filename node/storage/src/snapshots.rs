//! Stores snapshots as chunks, and switches to a new snapshot atomically.
//!
//! Layout in [`Tree::State`]: `c generation number` holds a chunk, `snapshot` says which generation holds, how many
//! chunks it has and how many bytes. A new generation is written beside the old one, then one batch flips `snapshot`,
//! then the old chunks are removed, but for those that somebody still reads. So a crash at any moment leaves the old
//! snapshot or the new one, whole.
//!
//! The chunks of a segmented snapshot hold only its index, and `snapshot` has one more byte, which says so. Its bytes are
//! in [`segments`], which are durable before the index is written, and are removed after it.

mod segments;
#[cfg(test)]
mod tests;

use super::LoadError;
use super::frame;
use atelier_ports::{Batch, Store, StoreError, Tree};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use segments::{Cutter, Index, SEGMENT_BYTES_MAX};
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::{iter, mem};

/// Bytes of a chunk; with its frame it fits into a value.
const CHUNK_BYTES: usize = 48 * 1024;
/// Chunks of one batch, 768 KiB: larger batches would hold sled's pages in memory for longer.
const BATCH_CHUNKS: usize = 16;
const CURRENT: &[u8] = b"snapshot";
/// The last byte of the head of a segmented snapshot.
const SEGMENTED: u8 = 1;

/// The snapshots of one store.
pub struct Snapshots {
    current: Current,
    // Of the current one, if it is segmented.
    index: Option<Arc<Index>>,
    // The highest generation of which chunks may be left: a crash may have come before its switch.
    generation: u64,
    // Generations that are held. Each peer that is sent a snapshot holds one.
    held: Vec<(u64, Weak<Option<Arc<Index>>>)>,
}

/// A snapshot on the disk, which stays there for as long as this is held, whichever is current by then.
#[derive(Clone)]
pub struct Stored {
    place: Current,
    index: Arc<Option<Arc<Index>>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Current {
    generation: u64,
    chunks: u32,
    bytes: u64,
    is_segmented: bool,
}

impl Snapshots {
    /// Reads the current snapshot, if there is one. Blocks, and writes nothing.
    ///
    /// # Errors
    /// When the store fails, or a chunk is damaged or missing.
    pub fn load(store: &dyn Store) -> Result<(Snapshots, Option<Bytes>), LoadError> {
        let mut snapshots = Snapshots::open(store)?;
        let is_there = snapshots.current != Current::default();
        let chunks = is_there.then(|| snapshots.stored().read(store)).transpose()?;
        Ok((snapshots, chunks.map(|chunks| chunks.concat().into())))
    }

    /// Finds the current snapshot, and reads at most its index. Blocks, and writes nothing.
    ///
    /// # Errors
    /// When the store fails, or its head is damaged.
    pub fn open(store: &dyn Store) -> Result<Snapshots, LoadError> {
        let generation = last_generation(store)?;
        let Some(value) = store.read(Tree::State, CURRENT)? else {
            return Ok(Snapshots::new(Current::default(), generation));
        };
        let corrupt = |reason: String| corrupt(store, "snapshot head", reason);
        let head = frame::open(CURRENT, &value);
        let head = head.map_err(|error| corrupt(error.to_string()))?;
        let current = Current::decode(head).ok_or_else(|| corrupt("not a head".to_owned()))?;
        let generation = generation.max(current.generation);

        let mut snapshots = Snapshots::new(current, generation);
        if current.is_segmented {
            let index = Index::decode(current.read(store)?);
            snapshots.index = Some(index.ok_or_else(|| corrupt("not an index".to_owned()))?);
        }
        Ok(snapshots)
    }

    fn new(current: Current, generation: u64) -> Snapshots {
        Snapshots { current, index: None, generation, held: Vec::new() }
    }

    /// Makes bytes the current snapshot, and removes the others; they are durable on return. Blocks.
    ///
    /// # Errors
    /// When the store fails. Then the old snapshot holds, and the node must not go on.
    pub fn save(&mut self, store: &dyn Store, bytes: &[u8]) -> Result<(), StoreError> {
        self.save_parts(store, |put| put(bytes))?;
        self.remove_others(store)
    }

    /// Makes bytes that come in parts the current snapshot, one chunk in memory after another. Blocks.
    ///
    /// The one before stays on the disk until [`Snapshots::remove_others`].
    ///
    /// # Errors
    /// As [`Snapshots::save`].
    pub fn save_parts(
        &mut self,
        store: &dyn Store,
        parts: impl FnOnce(&mut Put<'_>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        // A node that is killed over each of its snapshots must not fill its disk with their beginnings.
        self.remove_others(store)?;
        self.switch(store, parts, None)
    }

    /// As [`Snapshots::save_parts`], but writes only the segments that the store lacks, if it can
    /// keep segments. Releases before feature level 27 cannot read such a snapshot.
    ///
    /// # Errors
    /// As [`Snapshots::save`].
    pub fn save_segments(
        &mut self,
        store: &dyn Store,
        parts: impl FnOnce(&mut Put<'_>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let Some(segments) = store.segments() else { return self.save_parts(store, parts) };
        self.remove_others(store)?;

        let mut cutter = Cutter::new(segments);
        parts(&mut |bytes| cutter.put(bytes))?;
        let index = Arc::new(cutter.finish()?);
        self.switch(store, |put| put(&index.encode()), Some(index.clone()))
    }

    /// Writes the chunks of a new generation, and makes it the current one.
    fn switch(
        &mut self,
        store: &dyn Store,
        parts: impl FnOnce(&mut Put<'_>) -> Result<(), StoreError>,
        index: Option<Arc<Index>>,
    ) -> Result<(), StoreError> {
        self.generation += 1;
        let mut draft = Draft::new(store, self.generation);
        parts(&mut |bytes| draft.put(bytes))?;
        let next = Current { is_segmented: index.is_some(), ..draft.finish()? };
        let mut batch = Batch::new();
        batch.set(CURRENT, frame::seal(CURRENT, &next.encode()));
        store.write(Tree::State, batch)?;
        (self.current, self.index) = (next, index);
        Ok(())
    }

    /// Holds the current snapshot.
    pub fn stored(&mut self) -> Stored {
        let index = Arc::new(self.index.clone());
        self.held.push((self.current.generation, Arc::downgrade(&index)));
        Stored { place: self.current, index }
    }

    /// Whether an earlier snapshot than the current one is held.
    pub fn holds_earlier(&self) -> bool {
        let mut held = self.held.iter().filter(|(_, held)| held.strong_count() > 0);
        held.any(|(generation, _)| *generation != self.current.generation)
    }

    /// Removes all that is neither current nor held. Blocks.
    ///
    /// # Errors
    /// When the store fails; the node must not go on.
    pub fn remove_others(&mut self, store: &dyn Store) -> Result<(), StoreError> {
        self.held.retain(|(_, held)| held.strong_count() > 0);
        if let Some(segments) = store.segments() {
            let held = self.held.iter().filter_map(|(_, held)| (*held.upgrade()?).clone());
            let mut kept = BTreeSet::new();
            held.chain(self.index.clone()).for_each(|index| kept.extend(&index.digests));
            segments.retain(&kept)?;
        }

        let held = self.held.iter().map(|(generation, _)| *generation);
        let kept: BTreeSet<u64> = held.chain([self.current.generation]).collect();
        let firsts = iter::once(0).chain(kept.iter().map(|generation| generation + 1));
        let ends = kept.iter().copied().chain([u64::MAX]);
        for (from, below) in firsts.zip(ends) {
            let (from, below) = (chunk_key(from, 0), chunk_key(below, 0));
            loop {
                // Whether they are damaged no longer matters.
                let keys = store.keys(Tree::State, &from, &below, BATCH_CHUNKS)?;
                if keys.is_empty() {
                    break;
                }
                let mut batch = Batch::new();
                keys.into_iter().for_each(|key| batch.remove(key));
                store.write(Tree::State, batch)?;
            }
        }
        Ok(())
    }
}

impl Stored {
    /// Bytes of the snapshot.
    pub fn bytes(&self) -> u64 {
        self.index().map_or(self.place.bytes, |index| index.bytes)
    }

    /// Chunks of the snapshot, numbered from 0.
    pub fn chunks(&self) -> u32 {
        self.index().map_or(self.place.chunks, |index| index.digests.len() as u32)
    }

    /// Bytes of its largest possible chunk.
    pub fn chunk_bytes_max(&self) -> usize {
        self.index().map_or(CHUNK_BYTES, |_| SEGMENT_BYTES_MAX)
    }

    /// Reads one of its chunks. Blocks.
    ///
    /// # Errors
    /// When the store fails, or the chunk is damaged or missing.
    pub fn chunk(&self, store: &dyn Store, number: u32) -> Result<Bytes, LoadError> {
        match self.index() {
            Some(index) => index.segment(store, number),
            None => self.place.chunk(store, number),
        }
    }

    /// Reads all of it, in chunks; none where there is no snapshot. Blocks.
    ///
    /// # Errors
    /// As [`Snapshots::load`].
    pub fn read(&self, store: &dyn Store) -> Result<Vec<Bytes>, LoadError> {
        match self.index() {
            Some(index) => (0..self.chunks()).map(|number| index.segment(store, number)).collect(),
            None => self.place.read_chunks(store),
        }
    }

    fn index(&self) -> Option<&Index> {
        self.index.as_deref()
    }
}

impl Current {
    fn encode(self) -> BytesMut {
        let mut body = BytesMut::new();
        body.put_u64(self.generation);
        body.put_u32(self.chunks);
        body.put_u64(self.bytes);
        body.extend(self.is_segmented.then_some(SEGMENTED));
        body
    }

    fn decode(mut body: Bytes) -> Option<Current> {
        let generation = body.try_get_u64().ok()?;
        let chunks = body.try_get_u32().ok()?;
        let bytes = body.try_get_u64().ok()?;
        let is_segmented = body[..] == [SEGMENTED];
        (is_segmented || body.is_empty()).then_some(Current {
            generation,
            chunks,
            bytes,
            is_segmented,
        })
    }

    fn read(self, store: &dyn Store) -> Result<Bytes, LoadError> {
        Ok(self.read_chunks(store)?.concat().into())
    }

    fn read_chunks(self, store: &dyn Store) -> Result<Vec<Bytes>, LoadError> {
        let chunks = (0..self.chunks).map(|number| self.chunk(store, number));
        let chunks = chunks.collect::<Result<Vec<Bytes>, LoadError>>()?;
        let bytes: u64 = chunks.iter().map(|chunk| chunk.len() as u64).sum();
        if bytes != self.bytes {
            let reason = format!("{bytes} bytes where {} were written", self.bytes);
            return Err(corrupt(store, "snapshot", reason));
        }
        Ok(chunks)
    }

    fn chunk(self, store: &dyn Store, number: u32) -> Result<Bytes, LoadError> {
        let at = || format!("snapshot chunk {number} of {}", self.chunks);
        let corrupt = |reason: String| corrupt(store, &at(), reason);
        let key = chunk_key(self.generation, number);
        let value = store.read(Tree::State, &key)?;
        let value = value.ok_or_else(|| corrupt("the chunk is missing".to_owned()))?;
        frame::open(&key, &value).map_err(|error| corrupt(error.to_string()))
    }
}

/// Takes the next bytes of a snapshot.
pub type Put<'p> = dyn FnMut(&[u8]) -> Result<(), StoreError> + 'p;

/// The chunks of a generation that is not current yet.
struct Draft<'s> {
    store: &'s dyn Store,
    next: Current,
    chunk: BytesMut,
    batch: Batch,
}

impl Draft<'_> {
    fn new(store: &dyn Store, generation: u64) -> Draft<'_> {
        let next = Current { generation, ..Current::default() };
        let chunk = BytesMut::with_capacity(CHUNK_BYTES);
        Draft { store, next, chunk, batch: Batch::new() }
    }

    fn put(&mut self, mut bytes: &[u8]) -> Result<(), StoreError> {
        while !bytes.is_empty() {
            let room = CHUNK_BYTES - self.chunk.len();
            let (now, later) = bytes.split_at(room.min(bytes.len()));
            self.chunk.put_slice(now);
            bytes = later;
            if self.chunk.len() == CHUNK_BYTES {
                self.end_chunk()?;
            }
        }
        Ok(())
    }

    fn end_chunk(&mut self) -> Result<(), StoreError> {
        let key = chunk_key(self.next.generation, self.next.chunks);
        let value = frame::seal(&key, &self.chunk);
        self.batch.set(key, value);
        self.next.chunks += 1;
        self.next.bytes += self.chunk.len() as u64;
        self.chunk.clear();
        if (self.next.chunks as usize).is_multiple_of(BATCH_CHUNKS) {
            self.store.write(Tree::State, mem::take(&mut self.batch))?;
        }
        Ok(())
    }

    fn finish(mut self) -> Result<Current, StoreError> {
        if !self.chunk.is_empty() {
            self.end_chunk()?;
        }
        self.store.write(Tree::State, mem::take(&mut self.batch))?;
        Ok(self.next)
    }
}

fn corrupt(store: &dyn Store, at: &str, reason: String) -> LoadError {
    LoadError::Corrupt { place: store.place(Tree::State), at: at.to_owned(), reason }
}

/// Finds the highest generation that has chunks. There are few, and each is one scan.
fn last_generation(store: &dyn Store) -> Result<u64, LoadError> {
    let mut last = 0;
    loop {
        let from = chunk_key(last + 1, 0);
        let keys = store.keys(Tree::State, &from, &chunk_key(u64::MAX, u32::MAX), 1)?;
        let Some(key) = keys.first() else { return Ok(last) };
        let generation = key.get(1..9).and_then(|bytes| bytes.try_into().ok());
        last = generation.map_or(last + 1, u64::from_be_bytes);
    }
}

fn chunk_key(generation: u64, number: u32) -> Bytes {
    [&b"c"[..], &generation.to_be_bytes(), &number.to_be_bytes()].concat().into()
}

const _: () = assert!(CHUNK_BYTES <= frame::BODY_BYTES_MAX);
