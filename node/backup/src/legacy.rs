//! What only programs written against a release use.

use crate::{Backup, Pictures};

/// A [`Restoration`] without the condition of the model files.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct Restored {
    /// The cluster's name with its new lineage.
    pub cluster: String,
    /// The condition of the images; only intact ones are restored.
    pub pictures: Pictures,
}

impl Backup {
    /// Superseded by [`Backup::check`].
    #[doc(hidden)]
    pub async fn check_pictures(&self) -> Pictures {
        let missing = || self.head.pictures.iter().copied().collect();
        let unread = |_| Pictures { missing: missing(), ..Pictures::default() };
        self.check().await.map_or_else(unread, |contents| contents.pictures)
    }
}
