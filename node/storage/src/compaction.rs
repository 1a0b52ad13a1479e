//! Compacts a database by copying it to a new one, a slice with each batch.
//!
//! ```text
//!   old    a b c d e f g h
//!   next   a b c d            both hold the same below `from`, here e
//! ```
//!
//! A change below `from` goes to both; one behind it goes to the old database, from where it is copied later. Nobody
//! waits for the whole copy: of a log that held up the writes of three peers on two cores for 1.4 s.

use super::generation::{Count, Generation};
use atelier_ports::{Batch, StoreError};
use bytes::Bytes;

/// Bytes that are copied with a batch, beside twice the batch's own: so the copy reaches the end, however fast that moves.
const SLICE_BYTES: usize = 1024 * 1024;

/// The new database, as far as it goes.
pub(super) struct Renewal {
    next: Generation,
    count: Count,
    from: Bytes,
}

impl Renewal {
    /// Begins with an empty database.
    pub(super) fn new(next: Generation) -> Renewal {
        Renewal { next, count: Count::default(), from: Bytes::new() }
    }

    /// Copies the next slice, once the old database has taken in some changes and come to `count`. Says whether both
    /// hold the same now, durably.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] when the old one is damaged, [`StoreError::Io`] when the new one cannot be written.
    pub(super) fn advance(
        &mut self,
        old: &Generation,
        changes: &Batch,
        count: Count,
    ) -> Result<bool, StoreError> {
        let mut batch = Batch::new();
        for (key, value) in changes.changes().filter(|(key, _)| **key < self.from) {
            match value {
                Some(value) => batch.set(key.clone(), value.clone()),
                None => batch.remove(key.clone()),
            }
        }
        let changed: usize = changes.changes().map(|(_, value)| value.map_or(0, Bytes::len)).sum();
        let (slice, is_last) = old.slice(&self.from, SLICE_BYTES + 2 * changed)?;
        if let Some((last, _)) = slice.last() {
            self.from = [last, &[0][..]].concat().into();
        }
        slice.into_iter().for_each(|(key, value)| batch.set(key, value));
        self.count = self.next.write(&batch, self.count, count.census.sequence)?;
        if is_last && self.count.census != count.census {
            let (found, expected) = (self.count.census.pairs, count.census.pairs);
            return Err(old.corrupt(&format!("it gave {found} values where {expected} are")));
        }
        Ok(is_last)
    }

    /// Gives the new database.
    pub(super) fn into_generation(self) -> Generation {
        self.next
    }
}
