//! Reads a list of chunks as one buffer, and frees each chunk after reading it.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::collections::VecDeque;

/// What is left to read. No chunk is empty.
pub(super) struct Chunks {
    chunks: VecDeque<Bytes>,
    remaining: usize,
}

impl Chunks {
    /// Walks what is left, and leaves it there.
    pub(super) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.chunks.iter().map(|chunk| &chunk[..])
    }
}

impl From<Vec<Bytes>> for Chunks {
    fn from(chunks: Vec<Bytes>) -> Chunks {
        let chunks: VecDeque<Bytes> = chunks.into_iter().filter(|it| !it.is_empty()).collect();
        let remaining = chunks.iter().map(Bytes::len).sum();
        Chunks { chunks, remaining }
    }
}

impl Buf for Chunks {
    fn remaining(&self) -> usize {
        self.remaining
    }

    fn chunk(&self) -> &[u8] {
        self.chunks.front().map_or(&[], |chunk| &chunk[..])
    }

    /// # Panics
    /// When fewer bytes are left, as the trait demands.
    fn advance(&mut self, mut count: usize) {
        assert!(count <= self.remaining, "{count} bytes where {} are left", self.remaining);
        self.remaining -= count;
        while let Some(chunk) = self.chunks.front_mut().filter(|_| count > 0) {
            let here = count.min(chunk.len());
            chunk.advance(here);
            count -= here;
            if chunk.is_empty() {
                self.chunks.pop_front();
            }
        }
    }

    /// Shares the bytes of a chunk, and copies what lies in several.
    fn copy_to_bytes(&mut self, count: usize) -> Bytes {
        if let Some(chunk) = self.chunks.front().filter(|chunk| chunk.len() >= count) {
            let bytes = chunk.slice(..count);
            self.advance(count);
            return bytes;
        }
        let mut bytes = BytesMut::with_capacity(count);
        bytes.put(self.take(count));
        bytes.freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_are_read_as_one_piece() {
        let all: Vec<u8> = (0..40).collect();
        for size in 1..=all.len() {
            for step in 1..=all.len() {
                let chunks = all.chunks(size).map(Bytes::copy_from_slice).chain([Bytes::new()]);
                let mut chunks = Chunks::from(chunks.collect::<Vec<_>>());
                let mut read = Vec::new();
                while chunks.has_remaining() {
                    let next = chunks.copy_to_bytes(step.min(chunks.remaining()));
                    read.extend_from_slice(&next);
                    assert_eq!(chunks.remaining(), all.len() - read.len());
                }
                assert_eq!(read, all, "chunks of {size}, steps of {step}");
            }
        }
    }
}
