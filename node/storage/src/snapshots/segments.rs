//! Cuts a snapshot into segments that the next snapshots share.
//!
//! The boundaries follow the content (FastCDC), and jobs are encoded in the order of their ids, which
//! begin with the time. So a new or a deleted job changes only the segments around it.

use super::{LoadError, corrupt};
use atelier_ports::store::SegmentStore;
use atelier_ports::{Store, StoreError};
use atelier_state::Digest;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use fastcdc::v2020::FastCDC;
use std::sync::Arc;

const SEGMENT_BYTES_MIN: usize = 32 * 1024;
const SEGMENT_BYTES_MEAN: usize = 64 * 1024;
pub(super) const SEGMENT_BYTES_MAX: usize = 256 * 1024;

/// The segments of a snapshot. Encoded, it is their total size and then their digests.
#[derive(Debug, Default)]
pub(super) struct Index {
    pub(super) bytes: u64,
    pub(super) digests: Vec<Digest>,
}

/// Stores the segments of bytes that come in parts.
pub(super) struct Cutter<'s> {
    store: &'s dyn SegmentStore,
    rest: BytesMut,
    index: Index,
}

impl Cutter<'_> {
    pub(super) fn new(store: &dyn SegmentStore) -> Cutter<'_> {
        Cutter { store, rest: BytesMut::new(), index: Index::default() }
    }

    pub(super) fn put(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        for piece in bytes.chunks(SEGMENT_BYTES_MAX) {
            self.rest.put_slice(piece);
            // With fewer bytes, a boundary could depend on the sizes of the parts.
            while self.rest.len() >= SEGMENT_BYTES_MAX {
                self.cut()?;
            }
        }
        Ok(())
    }

    /// All segments are durable on return.
    pub(super) fn finish(mut self) -> Result<Index, StoreError> {
        while !self.rest.is_empty() {
            self.cut()?;
        }
        self.store.sync()?;
        Ok(self.index)
    }

    fn cut(&mut self) -> Result<(), StoreError> {
        let mut cuts =
            FastCDC::new(&self.rest, SEGMENT_BYTES_MIN, SEGMENT_BYTES_MEAN, SEGMENT_BYTES_MAX);
        let length = cuts.next().expect("the rest is not empty").length;
        let segment = self.rest.split_to(length);

        let digest = Digest(blake3::hash(&segment).into());
        self.index.bytes += length as u64;
        self.index.digests.push(digest);
        self.store.put(digest, &segment)
    }
}

impl Index {
    pub(super) fn encode(&self) -> Vec<u8> {
        let digests = self.digests.iter().flat_map(|digest| digest.0);
        self.bytes.to_be_bytes().into_iter().chain(digests).collect()
    }

    pub(super) fn decode(mut encoded: Bytes) -> Option<Arc<Index>> {
        let bytes = encoded.try_get_u64().ok()?;
        let (digests, []) = encoded.as_chunks() else { return None };
        Some(Arc::new(Index { bytes, digests: digests.iter().copied().map(Digest).collect() }))
    }

    pub(super) fn segment(&self, store: &dyn Store, number: u32) -> Result<Bytes, LoadError> {
        let at = format!("snapshot segment {number} of {}", self.digests.len());
        let missing = || corrupt(store, &at, "the segment is missing".to_owned());
        let digest = *self.digests.get(number as usize).ok_or_else(missing)?;
        let bytes = store.segments().ok_or_else(missing)?.get(digest)?.ok_or_else(missing)?;
        if *blake3::hash(&bytes).as_bytes() != digest.0 {
            return Err(corrupt(store, &at, format!("the file {digest} is damaged")));
        }
        Ok(bytes)
    }
}
