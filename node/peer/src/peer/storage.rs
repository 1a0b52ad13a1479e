//! Opens the node's object storage, which its parts share as [`super::Outside::blobs`].

use atelier_blobs::{ConfigError, StorageSettings};
use atelier_ports::blobs::BlobStore;
use std::sync::Arc;

/// Opens the configured store. It sends no request, so a node starts while its bucket is down.
pub(super) fn open(
    settings: Option<&StorageSettings>,
) -> Result<Option<Arc<dyn BlobStore>>, ConfigError> {
    settings.map(atelier_blobs::open).transpose()
}

#[cfg(test)]
mod tests {
    use crate::config::{Config, StorageSettings};
    use crate::peer::Outside;

    #[tokio::test]
    async fn a_node_starts_with_unavailable_storage_but_not_with_incomplete_settings() {
        let data = tempfile::tempdir().expect("a temporary directory");
        let incomplete = StorageSettings { region: "eu-west-1".to_owned(), ..Default::default() };
        let url = format!("file://{}/unmounted", data.path().display());
        let unavailable = incomplete.with_url(&url);
        let mut config = Config { node: 1, data: data.path().into(), ..Config::default() };
        config.storage = Some(incomplete);
        let refused = Outside::open(&config, None).await.err().expect("refused").to_string();
        assert!(refused.starts_with("storage.url: "), "{refused}");
        config.storage = Some(unavailable);
        let outside = Outside::open(&config, None).await.expect("the node starts");
        assert_eq!(outside.blobs.expect("the store is open").location(), url);
    }
}
