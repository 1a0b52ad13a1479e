//! The names and descriptions of backups in a bucket, and the catalog that a listing yields.

use super::BucketError;
use atelier_ports::backups::StoredBackup;
use atelier_ports::blobs::BlobStore;
use atelier_state::Digest;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The directory of all backups.
pub(super) const BACKUPS: &str = "backups";
/// Objects that are transferred at a time.
pub(super) const IN_FLIGHT: usize = 4;
/// The version of [`Done`] and of the layout.
pub(super) const FORMAT: u32 = 1;

/// Whether a backup starts a week.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    Full,
    Incremental,
}

/// The description of a backup. It is written last, is never encrypted, and holds no user data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Done {
    pub(super) format: u32,
    pub(super) kind: Kind,
    pub(super) node: u64,
    pub(super) made_ms: u64,
    /// The start of the interval that it was made in. The schedule counts from this, so a late
    /// backup does not delay the next.
    pub(super) scheduled_ms: u64,
    pub(super) log_index: u64,
    pub(super) state_digest: String,
    pub(super) recipients: Vec<String>,
    /// The pieces of the state, as stored.
    pub(super) state: Vec<Piece>,
    pub(super) images: u64,
    pub(super) missing_images: BTreeSet<String>,
    pub(super) missing_model_files: u64,
}

/// A stored object's size and BLAKE3 digest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Piece {
    pub(super) bytes: u64,
    pub(super) digest: String,
}

/// A full backup, the incremental ones after it, and their images.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Week {
    pub(super) cluster: String,
    /// Counts up, so that the order of weeks does not depend on a clock.
    pub(super) number: u64,
    /// Identifies the recipients, so that a week never mixes images for different ones.
    pub(super) encryption: String,
}

impl Week {
    fn parse(cluster: &str, name: &str) -> Option<Week> {
        let (number, encryption) = name.split_once('-')?;
        let (cluster, encryption) = (cluster.to_owned(), encryption.to_owned());
        let week = Week { cluster, number: number.parse::<u32>().ok()?.into(), encryption };
        week.directory().ends_with(&format!("/{name}")).then_some(week)
    }

    pub(super) fn directory(&self) -> String {
        format!("{BACKUPS}/{}/{:06}-{}", self.cluster, self.number, self.encryption)
    }

    pub(super) fn image(&self, image: Digest) -> String {
        format!("{}/images/{image}", self.directory())
    }
}

/// The name of a backup. Names sort by age.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name {
    pub(super) week: Week,
    pub(super) log_index: u64,
    pub(super) made_ms: u64,
    pub(super) node: u64,
}

impl Name {
    fn parse(week: Week, name: &str) -> Option<Name> {
        let numbers: Option<Vec<u64>> = name.split('-').map(|part| part.parse().ok()).collect();
        let [made_ms, log_index, node] = numbers?.try_into().ok()?;
        Some(Name { week, log_index, made_ms, node })
    }

    pub(super) fn directory(&self) -> String {
        format!("{}/{}-{}-{}", self.week.directory(), self.made_ms, self.log_index, self.node)
    }

    /// Padded, so that a shell's wildcard yields the pieces in order.
    pub(super) fn piece(&self, number: usize) -> String {
        format!("{}/state/{number:06}", self.directory())
    }

    pub(super) fn done(&self) -> String {
        format!("{}/done", self.directory())
    }
}

/// What a bucket holds below a directory. Objects with foreign names are ignored.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    /// Backups that have a `done`, with its content or the reason why it is unreadable.
    pub(super) finished: BTreeMap<Name, Result<Done, String>>,
    /// Backups without one.
    pub(super) unfinished: BTreeSet<Name>,
    pub(super) weeks: BTreeSet<Week>,
}

impl Catalog {
    pub(super) async fn read(store: &dyn BlobStore, below: &str) -> Result<Catalog, BucketError> {
        let (mut catalog, mut finished) = (Catalog::default(), Vec::new());
        for object in store.list(below).await? {
            let segments: Vec<&str> = object.name.split('/').collect();
            let [BACKUPS, cluster, week, backup, rest @ ..] = &segments[..] else { continue };
            let Some(week) = Week::parse(cluster, week) else { continue };
            catalog.weeks.insert(week.clone());
            let Some(name) = Name::parse(week, backup) else { continue };
            if rest == ["done"] {
                finished.push(name.clone());
            }
            catalog.unfinished.insert(name);
        }
        let reads = stream::iter(finished)
            .map(|name| async move { store.get(&name.done()).await.map(|bytes| (name, bytes)) });
        let read: Vec<_> = reads.buffered(IN_FLIGHT).try_collect().await?;
        for (name, bytes) in read {
            // Pruned since the listing.
            let Some(bytes) = bytes else { continue };
            catalog.unfinished.remove(&name);
            catalog.finished.insert(name, parse_done(&bytes));
        }
        Ok(catalog)
    }

    /// Returns the backups with a readable description, oldest first.
    pub(super) fn complete(&self) -> impl DoubleEndedIterator<Item = (&Name, &Done)> {
        self.finished.iter().filter_map(|(name, done)| Some((name, done.as_ref().ok()?)))
    }

    pub(super) fn newest(&self) -> Option<(&Name, &Done)> {
        self.complete().next_back()
    }
}

fn parse_done(bytes: &[u8]) -> Result<Done, String> {
    let done: Done = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    match done.format {
        FORMAT => Ok(done),
        other => Err(format!("its format is {other}, which needs a newer atelierd")),
    }
}

/// Returns the URL of an object or directory.
pub(super) fn url(store: &dyn BlobStore, name: &str) -> String {
    format!("{}/{name}", store.location().trim_end_matches('/'))
}

pub(super) fn describe(place: String, done: Result<&Done, &String>) -> StoredBackup {
    let done = match done {
        Ok(done) => done,
        Err(why) => return StoredBackup { place, damage: why.clone(), ..StoredBackup::default() },
    };
    StoredBackup {
        place,
        is_full: done.kind == Kind::Full,
        node: done.node,
        made_ms: done.made_ms,
        log_index: done.log_index,
        bytes: done.state.iter().fold(0, |sum, piece| piece.bytes.saturating_add(sum)),
        images: done.images,
        missing_images: done.missing_images.len() as u64,
        missing_model_files: done.missing_model_files,
        is_encrypted: !done.recipients.is_empty(),
        state_digest: done.state_digest.clone(),
        damage: String::new(),
    }
}
