//! Finds a backup in a bucket, and reads its state, images and models.

use super::encryption::{DecryptError, Identities};
use super::layout::{BACKUPS, Catalog, Done, IN_FLIGHT, Name, Piece, url};
use super::{BucketError, reuse};
use crate::file;
use crate::owner::{Chosen, Found, Preference, choose, cluster_id_of, latest_lineage, passed_over};
use crate::restore::{Backup, Origin, Pictures, RestoreError, Selected};
use atelier_artifacts::digest_of;
use atelier_artifacts::models::bucket as models;
use atelier_ports::blobs::{BlobFault, BlobStore};
use atelier_ports::lineage::base_of;
use atelier_state::{Digest, State};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Selects a backup in a bucket.
#[derive(Default)]
pub struct Selection<'a> {
    /// The storage's URL, or that of a cluster, a week or a backup in it.
    pub url: &'a str,
    /// The last segment of a backup's URL.
    pub name: Option<&'a str>,
    /// Leaves out clusters with other names, if one has this name.
    pub cluster: Option<&'a str>,
    /// The keys for an encrypted backup.
    pub identities: Option<Identities>,
    /// Tolerates images and model files that were damaged or deleted after the backup.
    pub allows_missing: bool,
}

/// A backup in a bucket.
pub(crate) struct Source {
    store: Arc<dyn BlobStore>,
    catalog: Catalog,
    name: Name,
    identities: Option<Identities>,
    allows_missing: bool,
    /// Whether an image or a model file had the wrong content.
    has_found_damage: AtomicBool,
}

impl Backup {
    /// Reads the state of the newest selected backup that lacks nothing, or with `allows_missing`
    /// of the newest. `open` returns the store at a URL.
    ///
    /// # Errors
    /// [`RestoreError::Bucket`] and [`RestoreError::Fallback`]; the text names the remedy.
    pub async fn fetch(
        selection: Selection<'_>,
        open: impl Fn(&str) -> Result<Arc<dyn BlobStore>, String>,
    ) -> Result<Backup, RestoreError> {
        let wish =
            Preference { takes_incomplete: selection.allows_missing, ..Preference::default() };
        Backup::fetch_preferred(selection, &wish, open).await
    }

    /// As [`Backup::fetch`], with a preference among the selected backups.
    ///
    /// # Errors
    /// As [`Backup::fetch`].
    pub async fn fetch_preferred(
        selection: Selection<'_>,
        wish: &Preference,
        open: impl Fn(&str) -> Result<Arc<dyn BlobStore>, String>,
    ) -> Result<Backup, RestoreError> {
        let (source, chosen) = Source::choose(selection, wish, open).await?;
        source.read(chosen).await
    }

    /// As [`Backup::fetch_preferred`], but does not pass over a newer backup unless `wish` says so.
    ///
    /// # Errors
    /// As [`Backup::fetch`].
    pub async fn select_in_bucket(
        selection: Selection<'_>,
        wish: &Preference,
        open: impl Fn(&str) -> Result<Arc<dyn BlobStore>, String>,
    ) -> Result<Selected, RestoreError> {
        let (source, chosen) = Source::choose(selection, wish, open).await?;
        Ok(match chosen.choices.is_empty() {
            true => Selected::Backup(Box::new(source.read(chosen).await?)),
            false => Selected::Undecided(chosen.choices),
        })
    }

    /// Whether a restore or a check of this backup has found an object that a full backup may reuse
    /// to be damaged.
    pub fn has_found_damage(&self) -> bool {
        matches!(&self.origin, Origin::Bucket(it) if it.has_found_damage.load(Ordering::Relaxed))
    }

    /// Makes the cluster's next full backup upload every image and read every model file, if a
    /// restore or a check of this backup has found one of them damaged. Returns whether it did.
    ///
    /// # Errors
    /// When the bucket refuses a deletion.
    pub async fn report_damage(&self) -> Result<bool, BucketError> {
        let Origin::Bucket(source) = &self.origin else { return Ok(false) };
        if !self.has_found_damage() {
            return Ok(false);
        }

        // A new week may have begun during the reading.
        let catalog = Catalog::read(&*source.store, &source.catalog.folder).await?;
        reuse::forget(&*source.store, &catalog).await.map(|()| true)
    }
}

impl Source {
    async fn choose(
        selection: Selection<'_>,
        wish: &Preference,
        open: impl Fn(&str) -> Result<Arc<dyn BlobStore>, String>,
    ) -> Result<(Source, Chosen), BucketError> {
        let (store, catalogs, below) = locate(selection.url.trim_end_matches('/'), open).await?;
        let no_backup = || {
            let name = selection.name.map(|name| format!(" named {name}")).unwrap_or_default();
            BucketError::NoBackup(format!("{}{name}", selection.url))
        };
        let chosen = choose(&select(&*store, &catalogs, &below, &selection), wish)?;
        let chosen = chosen.ok_or_else(no_backup)?;
        let with_name = |catalog: Catalog| {
            let is_chosen = |name: &&Name| url(&*store, &name.directory()) == chosen.place;
            let name = catalog.finished.keys().find(is_chosen)?.clone();
            Some((catalog, name))
        };
        let (catalog, name) = catalogs.into_iter().find_map(with_name).ok_or_else(no_backup)?;
        let Selection { identities, allows_missing, .. } = selection;
        let has_found_damage = AtomicBool::new(false);
        Ok((Source { store, catalog, name, identities, allows_missing, has_found_damage }, chosen))
    }

    async fn read(self, Chosen { place, mut notes, .. }: Chosen) -> Result<Backup, RestoreError> {
        let (head, state) = self.read_state().await.map_err(|error| self.offer(error, |_| true))?;
        let mut found = self.catalog.found(&*self.store);
        let cluster_id = cluster_id_of(&found, &place);
        let newest = found.pop().map(|it| it.backup);
        notes.extend(newest.filter(|it| it.place != place).as_ref().map(passed_over));
        let lineages = self.store.folders(BACKUPS).await.map_err(BucketError::from)?;
        let latest = latest_lineage(&head.cluster, lineages);
        if latest != head.cluster {
            let folder = url(&*self.store, &format!("{BACKUPS}/{latest}"));
            notes.push(format!("a later lineage has backups, which may be newer: {folder}"));
        }
        let origin = Origin::Bucket(Box::new(self));
        Ok(Backup { path: place.into(), head, state, origin, notes, latest, cluster_id })
    }
}

/// Splits a URL into the storage's root and a directory below it. The prefix itself may have a
/// segment `backups`, so each possible split is tried.
async fn locate(
    from: &str,
    open: impl Fn(&str) -> Result<Arc<dyn BlobStore>, String>,
) -> Result<(Arc<dyn BlobStore>, Vec<Catalog>, String), BucketError> {
    let whole = format!("{from}/");
    let splits = whole.rmatch_indices('/').map(|(at, _)| (&whole[..at], &whole[at + 1..]));
    let splits = splits.filter(|(root, below)| {
        (below.is_empty() || below.split('/').next() == Some(BACKUPS)) && !root.ends_with('/')
    });
    let mut failure = BucketError::NoBackup(from.to_owned());
    for (root, below) in splits {
        let store = open(root).map_err(BucketError::Settings)?;
        let named = below.split('/').nth(1).filter(|lineage| !lineage.is_empty());
        match Catalog::read_all(&*store, |lineage| named.is_none_or(|it| it == lineage)).await {
            Ok(catalogs) if catalogs.iter().all(|catalog| catalog.finished.is_empty()) => {
                failure = BucketError::NoBackup(from.to_owned());
            }
            Ok(catalogs) => return Ok((store, catalogs, below.to_owned())),
            Err(BucketError::Store(error)) if error.cause != BlobFault::Unreachable => {
                failure = error.into();
            }
            Err(error) => return Err(error),
        }
    }
    Err(failure)
}

fn select(
    store: &dyn BlobStore,
    catalogs: &[Catalog],
    below: &str,
    selection: &Selection<'_>,
) -> Vec<Found> {
    let (start, mut found) = (url(store, below), Vec::new());
    for catalog in catalogs {
        // A cluster's folder stands for the earlier ones that it continues.
        let is_named = below == format!("{BACKUPS}/{}/", catalog.folder);
        found.extend(catalog.found(store).into_iter().filter(|Found { backup, .. }| {
            (is_named || format!("{}/", backup.place).starts_with(&start))
                && selection.name.is_none_or(|last| backup.place.rsplit('/').next() == Some(last))
        }));
    }
    let has_name = |it: &Found| selection.cluster.map(base_of) == Some(base_of(&it.lineage));
    if found.iter().any(has_name) {
        found.retain(has_name);
    }
    found
}

impl Source {
    fn done(&self) -> Result<&Done, BucketError> {
        let damaged = |why| BucketError::damaged(url(&*self.store, &self.name.done()), why);
        self.catalog.finished[&self.name].as_ref().map_err(damaged)
    }

    async fn read_state(&self) -> Result<(file::Head, State), BucketError> {
        let (done, mut stored) = (self.done()?, Vec::new());
        if !done.recipients.is_empty() && self.identities.is_none() {
            return Err(BucketError::Encrypted(done.recipients.clone()));
        }
        for (number, piece) in done.state.iter().enumerate() {
            stored.extend(get_piece(&*self.store, &self.name.piece(number), piece).await?);
        }
        let damaged = |why| BucketError::damaged(url(&*self.store, &self.name.done()), why);
        let plain = self.decrypt(done, stored.into()).map_err(|error| match error {
            DecryptError::NoMatchingKey => BucketError::Encrypted(done.recipients.clone()),
            DecryptError::Damaged(why) => damaged(why),
        })?;
        let (head, state) = file::decode(&plain).map_err(|error| damaged(error.to_string()))?;
        let (found, expected) = (state.digest().to_string(), &done.state_digest);
        if found != *expected {
            return Err(damaged(format!("it records the state digest {expected}, not {found}")));
        }
        Ok((head, state))
    }

    fn decrypt(&self, done: &Done, stored: Bytes) -> Result<Bytes, DecryptError> {
        match &self.identities {
            Some(identities) if !done.recipients.is_empty() => identities.decrypt(&stored),
            _ => Ok(stored),
        }
    }

    /// Adds to an error about damage the newest earlier backup that `may_be_intact`.
    fn offer(&self, error: BucketError, may_be_intact: impl Fn(&Name) -> bool) -> RestoreError {
        let names = self.catalog.readable().rev().map(|(name, _)| name);
        let mut earlier = names.filter(|name| **name < self.name && may_be_intact(name));
        match error {
            BucketError::Damaged { .. } => {
                let previous = earlier.next().map(|name| url(&*self.store, &name.directory()));
                RestoreError::Fallback { error, previous }
            }
            _ => error.into(),
        }
    }

    /// Reads every image, and passes the intact ones to `put`.
    pub(crate) async fn read_images(
        &self,
        images: &BTreeSet<Digest>,
        put: impl AsyncFn(Digest, Bytes) -> Result<(), RestoreError>,
    ) -> Result<Pictures, RestoreError> {
        let (done, mut found) = (self.done()?, Pictures::default());
        let reads = stream::iter(images.iter().copied()).map(|image| async move {
            (image, self.store.get(&self.name.week.image(image)).await)
        });
        let mut reads = std::pin::pin!(reads.buffered(IN_FLIGHT));
        while let Some((image, stored)) = reads.next().await {
            let stored = stored.map_err(BucketError::from)?;
            let (lacking, why) = match stored.map(|stored| self.decrypt(done, stored)) {
                Some(Ok(plain)) if digest_of(&plain).await == image => {
                    found.whole += 1;
                    put(image, plain).await?;
                    continue;
                }
                Some(_) => {
                    self.has_found_damage.store(true, Ordering::Relaxed);
                    (&mut found.damaged, "its content does not match its digest")
                }
                None => (&mut found.missing, "it is missing"),
            };
            if !self.allows_missing && !done.missing_images.contains(&image.to_string()) {
                let object = url(&*self.store, &self.name.week.image(image));
                let why = format!("{why}; --allow-missing restores without it");
                let error = BucketError::damaged(object, why);
                // The backups of a week share their images.
                return Err(self.offer(error, |name| name.week != self.name.week));
            }
            lacking.push(image);
        }
        Ok(found)
    }

    /// Downloads the active model and the LoRAs into a directory, or without one only reads them.
    /// Returns why they are incomplete, where that is tolerated.
    pub(crate) async fn read_models(
        &self,
        state: &State,
        directory: Option<&Path>,
    ) -> Result<Option<String>, BucketError> {
        let read = match directory {
            Some(directory) => models::download(&*self.store, state, directory).await.map(drop),
            None => models::verify(&*self.store, state, true).await,
        };
        if matches!(read, Err(models::BucketError::Damaged(_))) {
            self.has_found_damage.store(true, Ordering::Relaxed);
        }
        match read {
            Ok(()) if state.registry().active.is_none() && self.done()?.missing_model_files > 0 => {
                Ok(Some(
                    "the cluster was still loading its first model; set engine.model".to_owned(),
                ))
            }
            Ok(()) => Ok(None),
            Err(models::BucketError::Storage(error)) => Err(error.into()),
            Err(models::BucketError::Local(why)) => Err(BucketError::Model(why)),
            Err(error) if self.allows_missing || self.done()?.missing_model_files > 0 => {
                Ok(Some(error.to_string()))
            }
            Err(error) => {
                Err(BucketError::Model(format!("{error}; --allow-missing restores without it")))
            }
        }
    }
}

/// Reads a piece of a state and checks its digest.
pub(super) async fn get_piece(
    store: &dyn BlobStore,
    name: &str,
    piece: &Piece,
) -> Result<Bytes, BucketError> {
    let why = match store.get(name).await? {
        Some(bytes) if digest_of(&bytes).await.to_string() == piece.digest => return Ok(bytes),
        Some(_) => "its content does not match its digest",
        None => "it is missing",
    };
    Err(BucketError::damaged(url(store, name), why))
}
