//! A cache that is limited by bytes, and evicts the least recently used entry.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// What an entry costs besides its value.
const ENTRY_BYTES: usize = 256;

/// Holds values of at most `BYTES_MAX` bytes in all.
pub(crate) struct Cache<K, V, const BYTES_MAX: usize>(Mutex<Entries<K, V>>);

struct Entries<K, V> {
    by_key: BTreeMap<K, Entry<V>>,
    by_use: BTreeMap<u64, K>,
    uses: u64,
    bytes: usize,
}

struct Entry<V> {
    value: V,
    bytes: usize,
    last_use: u64,
}

impl<K, V, const BYTES_MAX: usize> Default for Cache<K, V, BYTES_MAX> {
    fn default() -> Self {
        Cache(Mutex::new(Entries::empty()))
    }
}

impl<K, V> Entries<K, V> {
    fn empty() -> Self {
        Entries { by_key: BTreeMap::new(), by_use: BTreeMap::new(), uses: 0, bytes: 0 }
    }
}

impl<K: Ord + Clone, V: Clone, const BYTES_MAX: usize> Cache<K, V, BYTES_MAX> {
    pub(crate) fn get(&self, key: &K) -> Option<V> {
        let entries = &mut *self.lock();
        let entry = entries.by_key.get_mut(key)?;
        let key = entries.by_use.remove(&entry.last_use)?;
        entries.uses += 1;
        entry.last_use = entries.uses;
        entries.by_use.insert(entries.uses, key);
        Some(entry.value.clone())
    }

    pub(crate) fn insert(&self, key: K, value: V, bytes: usize) {
        let (entries, bytes) = (&mut *self.lock(), bytes + ENTRY_BYTES);
        entries.uses += 1;
        entries.bytes += bytes;
        entries.by_use.insert(entries.uses, key.clone());
        let entry = Entry { value, bytes, last_use: entries.uses };
        if let Some(replaced) = entries.by_key.insert(key, entry) {
            entries.by_use.remove(&replaced.last_use);
            entries.bytes -= replaced.bytes;
        }
        while entries.bytes > BYTES_MAX
            && let Some((_, oldest)) = entries.by_use.pop_first()
        {
            entries.bytes -= entries.by_key.remove(&oldest).map_or(0, |entry| entry.bytes);
        }
    }

    pub(crate) fn clear(&self) {
        *self.lock() = Entries::empty();
    }

    fn lock(&self) -> MutexGuard<'_, Entries<K, V>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_entry_is_evicted() {
        let cache = Cache::<u8, u8, { 2 * (ENTRY_BYTES + 10) }>::default();
        for (key, value) in [(1, 0), (1, 1), (2, 2)] {
            cache.insert(key, value, 10);
        }
        assert_eq!(cache.get(&1), Some(1));
        cache.insert(3, 3, 10);
        assert_eq!([1, 2, 3].map(|key| cache.get(&key)), [Some(1), None, Some(3)]);
    }
}
