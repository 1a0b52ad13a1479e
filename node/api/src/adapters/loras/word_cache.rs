//! Reads the trigger words of the listed LoRAs from their files, and remembers them on this node.

use super::trigger_words;
use crate::adapters::Adapters;
use crate::beside;
use atelier_artifacts::models::{LoraLocation, Models};
use bytes::BytesMut;
use futures_util::{StreamExt, stream};
use std::collections::BTreeMap;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

/// How long a list waits for words that are not known yet. The next list reads the rest.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// How long a file that was unreachable, or is in a `loras/` folder, is not looked at again.
const RECHECK_AFTER: Duration = Duration::from_secs(30);
/// Headers that are in memory at once.
const READS_MAX: usize = 4;
/// `lora add` refuses a longer header.
const HEADER_BYTES_MAX: u64 = 16 << 20;

/// The words by the LoRA's name. Each list drops the names that are gone.
#[derive(Default)]
pub(crate) struct WordCache {
    known: std::sync::Mutex<BTreeMap<String, Known>>,
    /// Held while files are read, so that concurrent lists share the work.
    reading: tokio::sync::Mutex<()>,
}

#[derive(Clone)]
struct Known {
    location: LoraLocation,
    checked_at: Duration,
    /// The file's modification time; `None` if it could not be read.
    modified_ns: Option<u64>,
    words: Vec<String>,
}

impl WordCache {
    fn known(&self) -> MutexGuard<'_, BTreeMap<String, Known>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Adapters {
    /// Returns the words that are known, or can be read in time. `refresh` looks at folders again.
    pub(super) async fn trigger_words(
        &self,
        loras: BTreeMap<String, LoraLocation>,
        refresh: bool,
    ) -> BTreeMap<String, Vec<String>> {
        let Some(models) = &self.store else { return BTreeMap::new() };
        let cache = &self.lora_words;
        let read_all = async {
            let _reading = cache.reading.lock().await;
            cache.known().retain(|name, _| loras.contains_key(name));
            let update = |(name, location)| self.update_words(models, name, location, refresh);
            stream::iter(loras.clone()).for_each_concurrent(READS_MAX, update).await;
        };
        self.clock.timeout(WAIT_MAX, read_all).await;
        let known = cache.known();
        let current = known.iter().filter(|(name, it)| loras.get(*name) == Some(&it.location));
        current.map(|(name, it)| (name.clone(), it.words.clone())).collect()
    }

    async fn update_words(
        &self,
        models: &Models,
        name: String,
        location: LoraLocation,
        refresh: bool,
    ) {
        let checked_at = self.clock.now();
        let before = self.lora_words.known().get(&name).cloned();
        let before = before.filter(|it| it.location == location);
        let is_current = before.as_ref().is_some_and(|it| {
            let is_immutable = matches!(location, LoraLocation::Stored(_));
            (is_immutable && it.modified_ns.is_some())
                || (!refresh && checked_at < it.checked_at + RECHECK_AFTER)
        });
        if is_current {
            return;
        }
        let (modified_ns, words) = read_words(models, &location, before).await.unzip();
        let known = Known { location, checked_at, modified_ns, words: words.unwrap_or_default() };
        self.lora_words.known().insert(name, known);
    }
}

/// Returns a file's modification time and words. The header of an unchanged file is not read.
async fn read_words(
    models: &Models,
    location: &LoraLocation,
    before: Option<Known>,
) -> Option<(u64, Vec<String>)> {
    let start = models.read_lora(location, 0, 8).await?;
    let modified_ns = start.modified_ns;
    if let Some(before) = before.filter(|it| it.modified_ns == Some(modified_ns)) {
        return Some((modified_ns, before.words));
    }
    let length = start.data.first_chunk().map(|length| u64::from_le_bytes(*length));
    let Some(length) = length.filter(|length| *length <= HEADER_BYTES_MAX) else {
        return Some((modified_ns, Vec::new()));
    };
    let (mut head, end) = (BytesMut::from(&start.data[..]), 8 + length);
    while (head.len() as u64) < end {
        let at = head.len() as u64;
        let data = models.read_lora(location, at, end - at).await?.data;
        if data.is_empty() {
            break;
        }
        head.extend_from_slice(&data);
    }
    Some((modified_ns, beside(move || trigger_words::of_head(&head)).await.ok()?))
}
