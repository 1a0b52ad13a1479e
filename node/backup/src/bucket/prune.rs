//! Deletes the weeks that are not kept, and the remains of unfinished backups.

use super::layout::{Catalog, Done, IN_FLIGHT, Name, Week, url};
use super::read::get_piece;
use super::{BucketBackups, BucketError};
use crate::blocking;
use atelier_artifacts::inventory::{Care, needs};
use atelier_ports::blobs::BlobStore;
use atelier_state::mutants::FeatureBug;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeSet;

/// Another node's unfinished backup may still be in progress until it is this old.
const ABANDONED_MS: u64 = 86_400_000;

impl BucketBackups {
    /// Only weeks with a backup that lacks nothing count towards `backup.keep_full`.
    pub(super) async fn prune(&self, catalog: &Catalog) -> Result<(), BucketError> {
        let Some((newest, done)) = catalog.newest() else { return Ok(()) };
        let store = &*self.store;
        // Read after `newest` was finished: a backup that this misses will not end in an older week.
        let current = self.catalog().await?;
        let mut in_progress = BTreeSet::new();
        for name in &current.unfinished {
            let is_abandoned = name.made_ms.saturating_add(ABANDONED_MS) <= done.made_ms;
            if name.node == self.node().0 || is_abandoned {
                delete_below(store, &name.directory()).await?;
            } else {
                in_progress.insert(&name.week);
            }
        }
        let counts_any = FeatureBug::IncompleteBackupCounts.is_on();
        let whole = || catalog.readable().filter(|(_, done)| counts_any || done.lacks_nothing());
        let counted: BTreeSet<&Week> = whole().map(|(name, _)| &name.week).collect();
        let oldest_kept = counted.iter().rev().nth(self.settings.keep_full.saturating_sub(1));
        let is_unwanted = |week: &&Week| {
            let is_finished = catalog.finished.keys().any(|name| name.week == **week);
            oldest_kept.is_some_and(|kept| week.precedes(kept))
                || !is_finished && week.precedes(&newest.week)
        };
        let state = self.view.state();
        let mut unwanted: Vec<&Week> = catalog.weeks.iter().filter(is_unwanted).collect();
        unwanted.retain(|week| !catalog.may_have_old_writer(week, &state));
        if unwanted.is_empty() {
            return Ok(());
        }
        let (relied_on, done) = whole().next_back().unwrap_or((newest, done));
        read_back(store, relied_on, done).await?;
        let named = blocking(move || {
            let images = needs(&state).filter(|it| it.file.is_none() && it.care >= Care::BackedUp);
            Ok(images.map(|it| it.digest).collect())
        });
        let named: BTreeSet<_> = named.await?;
        let at_risk = relied_on.week.lacking(store, &named).await?;
        for week in unwanted {
            let names = || current.finished.keys().filter(|name| name.week == *week);
            if in_progress.contains(week) || names().any(|it| it.log_index > relied_on.log_index) {
                tracing::info!(week = week.directory(), "old backups kept for a concurrent one");
                continue;
            }
            let may_be_needed = !at_risk.is_empty() && !counts_any;
            if may_be_needed && week.lacking(store, &at_risk).await? != at_risk {
                tracing::info!(week = week.directory(), "old backups kept for a job's image");
                continue;
            }
            // `done` first, so that an interruption leaves nothing that looks complete.
            for done in names().map(Name::done).collect::<Vec<_>>() {
                store.delete(&done).await?;
            }
            delete_below(store, &week.directory()).await?;
            tracing::info!(week = week.directory(), "old backups deleted");
        }
        Ok(())
    }
}

/// Checks that a backup's state is intact and that its week still has enough images. Their content
/// was read back when they were uploaded.
async fn read_back(store: &dyn BlobStore, name: &Name, done: &Done) -> Result<(), BucketError> {
    for (number, piece) in done.state.iter().enumerate() {
        get_piece(store, &name.piece(number), piece).await?;
    }
    let images = name.week.images();
    if store.list(&images).await?.len() + done.missing_images.len() < done.images as usize {
        return Err(BucketError::damaged(url(store, &images), "images have disappeared from it"));
    }
    Ok(())
}

async fn delete_below(store: &dyn BlobStore, directory: &str) -> Result<(), BucketError> {
    let objects = stream::iter(store.list(directory).await?);
    let deletes = objects.map(|object| async move { store.delete(&object.name).await });
    Ok(deletes.buffer_unordered(IN_FLIGHT).try_collect().await?)
}
