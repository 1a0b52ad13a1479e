//! Continues the folders that do not have a cluster's id in their name.
//!
//! Up to 0.2.0, the first cluster with a name wrote its weeks directly to `backups/<cluster>/`. A
//! cluster below feature level 14 has no id, and uses the id 0. If its descriptions prove that such
//! a folder is a cluster's own, its weeks count as that cluster's oldest. They get no new objects.

use super::BucketError;
use super::layout::{BACKUPS, Catalog, Week};
use crate::owner::Owner;
use atelier_ports::blobs::BlobStore;
use atelier_state::{State, features};

impl Catalog {
    /// Returns one catalog for each cluster that has a folder in a lineage.
    pub(super) async fn of_lineage(
        store: &dyn BlobStore,
        lineage: &str,
    ) -> Result<Vec<Catalog>, BucketError> {
        let mut folders = vec![Catalog::read(store, lineage).await?];
        for folder in folders[0].subfolders.clone() {
            folders.push(Catalog::read(store, &folder).await?);
        }
        folders.sort_by(|one, other| one.folder.cmp(&other.folder));
        let mut catalogs = Vec::new();
        while let Some(mut catalog) = folders.pop() {
            if let Some(owner) = catalog.writer() {
                catalog.adopt(&mut folders, owner);
            }
            catalogs.push(catalog);
        }
        catalogs.reverse();
        Ok(catalogs)
    }

    /// Returns the catalog of a running cluster, whose own folder may still be empty.
    pub(super) async fn of_owner(
        store: &dyn BlobStore,
        lineage: &str,
        owner: Owner,
    ) -> Result<Catalog, BucketError> {
        let [own, without_id] = [owner, Owner::default()].map(|it| Catalog::folder_of(lineage, it));
        let mut earlier = vec![Catalog::read(store, lineage).await?];
        if own != without_id && earlier[0].subfolders.contains(&without_id) {
            earlier.push(Catalog::read(store, &without_id).await?);
        }
        let mut catalog = Catalog::read(store, &own).await?;
        catalog.adopt(&mut earlier, owner);
        Ok(catalog)
    }

    /// Takes over the folders in which `owner` made every readable backup, and at least one.
    fn adopt(&mut self, folders: &mut Vec<Catalog>, owner: Owner) {
        let is_own = |folder: &mut Catalog| {
            folder.newest().is_some()
                && folder.readable().all(|(_, done)| owner.made(done.id(), done.log_index))
        };
        for folder in folders.extract_if(.., is_own) {
            self.finished.extend(folder.finished);
            self.unfinished.extend(folder.unfinished);
            self.weeks.extend(folder.weeks);
        }
    }

    /// Whether a node of an earlier release may still add to a week. It would not notice the later
    /// weeks in another folder, and would finish a backup whose images were deleted.
    pub(super) fn may_have_old_writer(&self, week: &Week, state: &State) -> bool {
        week.folder != self.folder && state.features() < features::KEPT_BY_INDEX
    }
}

/// Returns the directory in which a node of an earlier release shows that it is writing.
pub(super) fn activity(lineage: &str) -> String {
    format!("{BACKUPS}/{lineage}/activity")
}
