//! Opens the node's object storage, which its parts share as [`super::Outside::blobs`].

use atelier_blobs::{ConfigError, StorageSettings};
use atelier_ports::blobs::BlobStore;
use std::sync::Arc;

/// Opens the configured store. It sends no request, so a node starts while its bucket is down.
/// A witness starts without the keys too, since it stores nothing.
pub(super) fn open(
    settings: Option<&StorageSettings>,
    is_witness: bool,
) -> Result<Option<Arc<dyn BlobStore>>, ConfigError> {
    match settings.map(atelier_blobs::open).transpose() {
        Err(error) if is_witness && error.key == "credentials_file" => {
            tracing::warn!(%error, "this witness runs without object storage, and finds no kept results");
            Ok(None)
        }
        opened => opened,
    }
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

    #[test]
    fn only_a_witness_starts_without_the_keys() {
        let (url, endpoint) = ("s3://bucket".to_owned(), "http://127.0.0.1:1".to_owned());
        let credentials_file = "/absent".into();
        let settings = StorageSettings { url, endpoint, credentials_file, ..Default::default() };

        assert!(super::open(Some(&settings), false).is_err());
        assert!(super::open(Some(&settings), true).is_ok_and(|store| store.is_none()));
    }
}
