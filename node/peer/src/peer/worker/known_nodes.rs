//! Keeps the nodes' addresses over a worker's restart, because those in its token may be gone.

use atelier_files::atomic::{self, Durability};
use atelier_ports::dial::address_of;
use atelier_ports::tasks;
use atelier_state::limits::NODES_MAX;
use std::path::{Path, PathBuf};

/// A file with the worker's configured addresses on its first line, and a node on each further one.
pub(super) struct KnownNodes {
    path: PathBuf,
    configured: String,
    pub(super) addresses: Vec<String>,
}

impl KnownNodes {
    /// Ignores a file that was written for other addresses, which may be another cluster's.
    pub(super) fn load(data: &Path, configured: &[String]) -> KnownNodes {
        let (path, configured) = (data.join("nodes"), configured.join(","));
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        let mut lines = text.lines();
        let addresses = match lines.next() == Some(&configured) {
            true => lines.filter_map(address_of).take(NODES_MAX).collect(),
            false => Vec::new(),
        };
        KnownNodes { path, configured, addresses }
    }

    pub(super) async fn save(&mut self, addresses: Vec<String>) {
        if addresses == self.addresses || addresses.is_empty() {
            return;
        }
        self.addresses = addresses;

        let path = self.path.clone();
        let text = format!("{}\n{}\n", self.configured, self.addresses.join("\n"));
        let write =
            move || atomic::write(&path, text.as_bytes(), atomic::SECRET, Durability::Contents);
        if let Ok(Err(error)) = tasks::blocking(write).await {
            tracing::warn!(%error, "cannot save the nodes' addresses for the next start");
        }
    }
}
