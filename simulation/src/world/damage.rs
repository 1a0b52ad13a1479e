//! What a disk may do to what it holds, beyond losing what was not synced: copies of a whole disk, and
//! single values that were written wrong.

use super::Rng;
use atelier_ports::Tree;
use atelier_storage::frame;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const VOTE: &[u8] = b"hvote";
const SNAPSHOT: &[u8] = b"snapshot";

/// What survives a crash, tree by tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image(pub(super) BTreeMap<Tree, BTreeMap<Bytes, Bytes>>);

impl Image {
    /// Whether any value has these bytes.
    pub(crate) fn contains(&self, bytes: &[u8]) -> bool {
        let mut values = self.0.values().flat_map(BTreeMap::values);
        values.any(|value| value.windows(bytes.len()).any(|it| it == bytes))
    }
}

/// A write that went wrong though the disk said that it was done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Damage {
    /// It ended in the middle.
    Torn,
    /// It never happened.
    Lost,
    /// It happened somewhere else.
    Misdirected,
    /// A bit is another one.
    Corrupted,
}

impl Damage {
    /// All of them.
    pub const ALL: [Damage; 4] =
        [Damage::Torn, Damage::Lost, Damage::Misdirected, Damage::Corrupted];

    /// The word for it.
    pub fn name(self) -> &'static str {
        match self {
            Damage::Torn => "torn write",
            Damage::Lost => "lost write",
            Damage::Misdirected => "misdirected write",
            Damage::Corrupted => "corrupted write",
        }
    }

    /// Does it to an entry of the log above an index, below which a purge may go on, to the vote or to the snapshot, and
    /// tells what it has spoilt. The last entry is spared, and so are the vote and the snapshot's head from being lost: that
    /// something is missing there shows in the real store's own count of batches, which this disk has not.
    pub(super) fn befall(
        self,
        log: &mut BTreeMap<Bytes, Bytes>,
        state: &mut BTreeMap<Bytes, Bytes>,
        above: u64,
        rng: &mut Rng,
    ) -> Option<&'static str> {
        let least = [&b"e"[..], &(above + 1).to_be_bytes()].concat();
        let is_entry = |key: &&Bytes| key.first() == Some(&b'e') && **key >= least[..];
        let mut entries: Vec<Bytes> = log.keys().filter(is_entry).cloned().collect();
        entries.pop();
        let (vote, chunks) = (Bytes::from_static(VOTE), chunks(state));
        if !chunks.is_empty() && rng.chance(30) {
            self.spoil(state, &chunks, &[Bytes::from_static(SNAPSHOT)], rng);
            return Some("a damaged snapshot");
        }
        if entries.len() < 2 {
            return None;
        }
        let stays = matches!(self, Damage::Torn | Damage::Corrupted);
        if stays && log.contains_key(&vote) && rng.chance(25) {
            self.spoil(log, &[vote], &[], rng);
            return Some("a damaged vote");
        }
        self.spoil(log, &entries, &entries, rng);
        Some("a damaged entry")
    }

    /// Does it to one of these values. What goes astray lands on another one, or elsewhere.
    fn spoil(
        self,
        tree: &mut BTreeMap<Bytes, Bytes>,
        keys: &[Bytes],
        elsewhere: &[Bytes],
        rng: &mut Rng,
    ) {
        let key = rng.pick(keys).clone();
        let value = tree[&key].clone();
        match self {
            Damage::Torn => drop(tree.insert(key, value.slice(..value.len() / 2))),
            Damage::Lost => drop(tree.remove(&key)),
            Damage::Misdirected => {
                let others: Vec<_> = elsewhere.iter().filter(|other| **other != key).collect();
                tree.remove(&key);
                tree.insert((*rng.pick(&others)).clone(), value);
            }
            Damage::Corrupted => {
                let mut bytes = value.to_vec();
                let bit = rng.below(8 * bytes.len() as u64) as usize;
                bytes[bit / 8] ^= 1 << (bit % 8);
                tree.insert(key, bytes.into());
            }
        }
    }
}

/// The keys of the current snapshot's chunks; none where there is no snapshot. Its head names them, as
/// `node/storage/src/snapshots.rs` lays them out.
fn chunks(state: &BTreeMap<Bytes, Bytes>) -> Vec<Bytes> {
    let head = state.get(SNAPSHOT).and_then(|head| frame::open(SNAPSHOT, head).ok());
    let Some(generation) = head.as_ref().and_then(|head| head.get(..8)) else { return Vec::new() };
    let begin = [b"c", generation].concat();
    state.keys().filter(|key| key.starts_with(&begin)).cloned().collect()
}
