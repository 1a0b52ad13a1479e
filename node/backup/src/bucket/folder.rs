//! Finds the folder that a cluster backs up to.
//!
//! The first cluster with a name gets `backups/<name>`, and every later one a subfolder with its id.
//! No two clusters share a week, so retention never meets another cluster's backups.

use super::layout::{BACKUPS, Catalog};
use super::{BucketBackups, BucketError};
use crate::owner::{Owner, format_id};
use bytes::Bytes;

impl BucketBackups {
    /// Reads the catalog of this cluster's folder. It is empty while the cluster has no id.
    pub(super) async fn catalog(&self) -> Result<Catalog, BucketError> {
        match self.owner() {
            Some(owner) => self.catalog_of(owner).await,
            None => Ok(Catalog::default()),
        }
    }

    async fn catalog_of(&self, owner: Owner) -> Result<Catalog, BucketError> {
        let (first, own) =
            (Catalog::read(&*self.store, &self.cluster).await?, self.subfolder(owner));
        let is_taken = !first.finished.is_empty() && !first.belongs_to(owner);
        // Without an id, a lagging node cannot tell its own cluster's later backups from others.
        if owner.id != 0 && (is_taken || first.subfolders.contains(&own)) {
            return Catalog::read(&*self.store, &own).await;
        }
        Ok(first)
    }

    /// As [`BucketBackups::catalog`], for writing.
    ///
    /// Two new clusters may begin their first backups together. Each stores a claim and then lists
    /// the claims, so at most one finds itself alone. Not every service has a conditional write.
    pub(super) async fn claim(&self, owner: Owner) -> Result<Catalog, BucketError> {
        let catalog = self.catalog_of(owner).await?;
        if owner.id == 0 && catalog.newest().is_some() && !catalog.belongs_to(owner) {
            return Err(BucketError::Settings(
                "the storage has backups with a cluster id, and this node has none yet; retry when \
                 every member is upgraded and this node has caught up"
                    .to_owned(),
            ));
        }
        if owner.id == 0 || !catalog.finished.is_empty() || catalog.folder != self.cluster {
            return Ok(catalog);
        }
        let claim = self.claim_of(owner);
        self.store.put(&claim, Bytes::from_static(b"first backup in progress\n")).await?;
        if self.store.list(&self.claims()).await?.iter().all(|other| other.name == claim) {
            // Another cluster withdraws its claim only after its first backup.
            return self.catalog_of(owner).await;
        }
        Catalog::read(&*self.store, &self.subfolder(owner)).await
    }

    /// Removes the claim once a backup shows whose folder it is.
    pub(super) async fn withdraw_claim(&self, owner: Owner) {
        if let Err(error) = self.store.delete(&self.claim_of(owner)).await {
            tracing::debug!(%error, "cannot delete a claim, which does no harm");
        }
    }

    fn subfolder(&self, owner: Owner) -> String {
        format!("{}/{}", self.cluster, owner.folder())
    }

    fn claims(&self) -> String {
        format!("{BACKUPS}/{}/claims", self.cluster)
    }

    fn claim_of(&self, owner: Owner) -> String {
        format!("{}/{}", self.claims(), format_id(owner.id))
    }
}
