//! The names and descriptions of backups in a bucket, and the catalog that a listing yields.

use super::BucketError;
use crate::owner::{Found, Owner, id_of_folder, parse_id};
use atelier_ports::backups::StoredBackup;
use atelier_ports::blobs::BlobStore;
use atelier_state::Digest;
use atelier_state::mutants::FeatureBug;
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
    /// In hexadecimal; empty or 0 before the cluster had one.
    #[serde(default)]
    pub(super) cluster_id: String,
    /// The entry at which an upgrade gave the cluster its id; 0 for none.
    #[serde(default)]
    pub(super) upgraded_at: u64,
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

impl Done {
    pub(super) fn id(&self) -> u64 {
        parse_id(&self.cluster_id).unwrap_or(0)
    }

    pub(super) fn lacks_nothing(&self) -> bool {
        self.missing_images.is_empty() && self.missing_model_files == 0
    }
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
    /// Below [`BACKUPS`]: the cluster's name with its lineage, and its subfolder. Its earlier
    /// folders sort first.
    pub(super) folder: String,
    /// Counts up, so that the order of weeks does not depend on a clock.
    pub(super) number: u64,
    /// Identifies the recipients, so that a week never mixes images for different ones.
    pub(super) encryption: String,
}

impl Week {
    fn parse(folder: &str, name: &str) -> Option<Week> {
        let (number, encryption) = name.split_once('-')?;
        let (folder, encryption) = (folder.to_owned(), encryption.to_owned());
        let week = Week { folder, number: number.parse::<u32>().ok()?.into(), encryption };
        week.directory().ends_with(&format!("/{name}")).then_some(week)
    }

    pub(super) fn directory(&self) -> String {
        format!("{BACKUPS}/{}/{:06}-{}", self.folder, self.number, self.encryption)
    }

    /// Whether it was begun before `other`. Concurrent weeks differ only in their recipients.
    pub(super) fn precedes(&self, other: &Week) -> bool {
        (&self.folder, self.number) < (&other.folder, other.number)
    }

    pub(super) fn images(&self) -> String {
        format!("{}/images", self.directory())
    }

    pub(super) fn image(&self, image: Digest) -> String {
        format!("{}/{image}", self.images())
    }

    /// Returns those of `images` that the week does not have.
    pub(super) async fn lacking(
        &self,
        store: &dyn BlobStore,
        images: &BTreeSet<Digest>,
    ) -> Result<BTreeSet<Digest>, BucketError> {
        // A service that does not know copies stores an empty object instead.
        let listed = store.list(&self.images()).await?.into_iter().filter(|it| it.bytes > 0);
        let stored: BTreeSet<String> = listed.map(|object| object.name).collect();
        Ok(images.iter().copied().filter(|image| !stored.contains(&self.image(*image))).collect())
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

    pub(super) fn fingerprints(&self) -> String {
        format!("{}/fingerprints", self.directory())
    }

    pub(super) fn done(&self) -> String {
        format!("{}/done", self.directory())
    }
}

/// One cluster's backups. Objects with foreign names are ignored, and images are not listed.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    /// The folder that gets its new weeks.
    pub(super) folder: String,
    /// Backups that have a `done`, with its content or the reason why it is unreadable.
    pub(super) finished: BTreeMap<Name, Result<Done, String>>,
    /// Backups without one.
    pub(super) unfinished: BTreeSet<Name>,
    pub(super) weeks: BTreeSet<Week>,
    /// The folders of clusters, if this is a lineage's folder.
    pub(super) subfolders: Vec<String>,
}

impl Catalog {
    /// Returns the folder that a cluster writes to.
    pub(super) fn folder_of(lineage: &str, owner: Owner) -> String {
        let owner =
            if FeatureBug::EmptyClusterAdoptsBackups.is_on() { Owner::default() } else { owner };
        format!("{lineage}/{}", owner.folder())
    }

    pub(super) async fn read(store: &dyn BlobStore, folder: &str) -> Result<Catalog, BucketError> {
        let mut catalog = Catalog { folder: folder.to_owned(), ..Catalog::default() };
        for name in store.folders(&format!("{BACKUPS}/{folder}")).await? {
            catalog.weeks.extend(Week::parse(folder, &name));
            catalog.subfolders.extend(id_of_folder(&name).map(|_| format!("{folder}/{name}")));
        }
        let mut names = Vec::new();
        for week in &catalog.weeks {
            let listed = store.folders(&week.directory()).await?;
            names.extend(listed.iter().filter_map(|name| Name::parse(week.clone(), name)));
        }
        let reads = stream::iter(names)
            .map(|name| async move { store.get(&name.done()).await.map(|bytes| (name, bytes)) });
        for (name, bytes) in reads.buffered(IN_FLIGHT).try_collect::<Vec<_>>().await? {
            match bytes {
                Some(bytes) => drop(catalog.finished.insert(name, parse_done(&bytes))),
                None => drop(catalog.unfinished.insert(name)),
            }
        }
        Ok(catalog)
    }

    /// Reads every folder of the lineages that are wanted.
    pub(super) async fn read_all(
        store: &dyn BlobStore,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Vec<Catalog>, BucketError> {
        let mut catalogs = Vec::new();
        for lineage in store.folders(BACKUPS).await? {
            if is_wanted(&lineage) {
                catalogs.extend(Catalog::of_lineage(store, &lineage).await?);
            }
        }
        Ok(catalogs)
    }

    /// Returns the cluster that wrote the folder, as its backups describe it.
    pub(super) fn writer(&self) -> Option<Owner> {
        let upgraded_at = self.readable().map(|(_, done)| done.upgraded_at).max()?;
        Some(Owner { id: self.newest()?.1.id(), upgraded_at })
    }

    /// Describes the backups, oldest first.
    pub(super) fn found(&self, store: &dyn BlobStore) -> Vec<Found> {
        let (lineage, subfolder) = self.folder.split_once('/').unwrap_or((&self.folder, ""));
        let newest = self.newest().map(|(_, done)| done.id());
        let mut id = newest.or_else(|| id_of_folder(subfolder)).unwrap_or(0);
        let mut found = Vec::new();
        for (name, done) in self.finished.iter().rev() {
            // A cluster continues backups without an id only if they are its own.
            id = done.as_ref().map(Done::id).ok().filter(|id| *id != 0).unwrap_or(id);
            let backup = describe(store, name, done.as_ref());
            found.push(Found { lineage: lineage.to_owned(), id, backup });
        }
        found.reverse();
        // A full backup may end after another node's incremental one with a newer state. Without an
        // id, the log may have started again: names order one folder, and only the time orders two.
        let is_split = self.weeks.iter().any(|week| week.folder != self.folder);
        found.sort_by_key(|it| match it.id {
            0 => (0, if is_split { it.backup.made_ms } else { 0 }),
            _ => (it.backup.log_index, 0),
        });
        found
    }

    /// Returns the backups with a readable description, oldest first.
    pub(super) fn readable(&self) -> impl DoubleEndedIterator<Item = (&Name, &Done)> {
        self.finished.iter().filter_map(|(name, done)| Some((name, done.as_ref().ok()?)))
    }

    pub(super) fn newest(&self) -> Option<(&Name, &Done)> {
        self.readable().next_back()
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

pub(super) fn describe(
    store: &dyn BlobStore,
    name: &Name,
    done: Result<&Done, &String>,
) -> StoredBackup {
    let (place, Name { node, made_ms, log_index, .. }) =
        (url(store, &name.directory()), name.clone());
    let named = StoredBackup { place, node, made_ms, log_index, ..StoredBackup::default() };
    let done = match done {
        Ok(done) => done,
        Err(why) => return StoredBackup { damage: why.clone(), ..named },
    };
    StoredBackup {
        is_full: done.kind == Kind::Full,
        made_ms: done.made_ms,
        bytes: done.state.iter().fold(0, |sum, piece| piece.bytes.saturating_add(sum)),
        images: done.images,
        missing_images: done.missing_images.len() as u64,
        missing_model_files: done.missing_model_files,
        is_encrypted: !done.recipients.is_empty(),
        state_digest: done.state_digest.clone(),
        ..named
    }
}
