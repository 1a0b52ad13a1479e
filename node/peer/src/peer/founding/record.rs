//! Records a founder's fellow members outside its data directory, so that the fact outlives that.
//!
//! The file has the cluster's name in its first line, and one address in each further line.

use crate::config::Config;
use atelier_files::atomic::{self, Durability};
use atelier_ports::lineage::base_of;
use atelier_ports::{RaftStatus, tasks};
use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;

/// The packages create it on the system's disk, since the service cannot write beside its data.
const SYSTEM_DIRECTORY: &str = "/var/lib/atelier-members";
/// Between two attempts to write the file.
const RETRY: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(super) struct Record {
    cluster: String,
    data: PathBuf,
    /// Where the file may be, in the order of preference.
    places: [PathBuf; 2],
}

impl Record {
    pub(super) fn of(config: &Config) -> Record {
        let data = std::path::absolute(&config.data).unwrap_or_else(|_| config.data.clone());
        let data: PathBuf = data.components().collect();
        let name = data.to_string_lossy().trim_matches('/').replace('/', "-");
        let places = [Path::new(SYSTEM_DIRECTORY).join(name), data.with_added_extension("members")];
        Record { cluster: base_of(&config.cluster).to_owned(), data, places }
    }

    /// Returns the recorded addresses; none if the file is missing, or is of another cluster.
    ///
    /// # Errors
    /// If the file exists but cannot be read: it may name members that hold the cluster's data.
    pub(super) async fn read(&self) -> io::Result<BTreeSet<String>> {
        let record = self.clone();
        let read = move || record.find().map(|path| atelier_files::text::read(&path)).transpose();
        let text = tasks::blocking(read).await.map_err(|it| io::Error::other(it.to_string()))?;
        let text = text.map_err(io::Error::other)?.unwrap_or_default();

        let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        if lines.next() != Some(&self.cluster) {
            return Ok(BTreeSet::new());
        }
        Ok(lines.map(str::to_owned).collect())
    }

    /// Returns the place of the file.
    pub(super) async fn path(&self) -> PathBuf {
        let record = self.clone();
        let found = tasks::blocking(move || record.find()).await;
        found.ok().flatten().unwrap_or_else(|| self.places[0].clone())
    }

    /// Returns the first place that has the file, or that cannot be searched for it. Blocks.
    fn find(&self) -> Option<PathBuf> {
        let may_exist = |place: &&PathBuf| match place.try_exists() {
            Ok(exists) => exists,
            // No file has a name that is too long.
            Err(error) if error.kind() == io::ErrorKind::InvalidFilename => false,
            Err(_) => **place != self.places[0] || self.uses_system_directory(),
        };
        self.places.iter().find(may_exist).cloned()
    }

    /// A node of another user, such as root, leaves the service's directory alone. Blocks.
    fn uses_system_directory(&self) -> bool {
        let owner = |path: &Path| path.metadata().ok().map(|it| it.uid());
        self.places[0].parent().and_then(owner) == owner(&self.data)
    }

    /// Writes the file whenever the members change.
    pub(super) async fn keep_current(&self, mut status: watch::Receiver<RaftStatus>) {
        let mut written = None;
        loop {
            let is_new = |it: &RaftStatus| {
                it.addresses.contains_key(&it.node) && written.as_ref() != Some(&it.addresses)
            };
            let Ok(now) = status.wait_for(is_new).await.map(|it| it.clone()) else { return };

            let others = now.addresses.iter().filter(|(node, _)| **node != now.node);
            let others = Vec::from_iter(others.map(|(_, address)| address.clone()));
            let record = self.clone();
            match tasks::blocking(move || record.write(&others)).await {
                Ok(Err(error)) => {
                    tracing::warn!(
                        %error,
                        "cannot record the members outside the data directory, so with an empty \
                         one this node could found a second cluster; create {SYSTEM_DIRECTORY} for \
                         the node's user"
                    );
                    tokio::time::sleep(RETRY).await;
                }
                _ => written = Some(now.addresses),
            }
        }
    }

    /// Writes the first place that is writable. A node without fellow members has no file. Blocks.
    fn write(&self, others: &[String]) -> io::Result<()> {
        let [system, beside] = &self.places;
        if others.is_empty() {
            return self.places.iter().filter(|it| it.exists()).try_for_each(std::fs::remove_file);
        }

        let text = format!("{}\n{}\n", self.cluster, others.join("\n"));
        let write = |path| atomic::write(path, text.as_bytes(), atomic::SECRET, Durability::Full);

        if !self.uses_system_directory() || write(system).is_err() {
            return write(beside);
        }
        drop(std::fs::remove_file(beside));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_unreadable_record_is_not_a_missing_one() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = directory.path().join("data");
        let places = ["system", "beside"].map(|name| directory.path().join(name));
        let record = Record { cluster: "studio".to_owned(), data, places };
        assert!(record.read().await.expect("it is missing").is_empty());

        std::fs::create_dir(&record.places[1]).expect("it is new");

        assert!(record.read().await.is_err());
    }

    /// A link to itself stands for a missing permission, which does not stop root.
    #[tokio::test]
    async fn a_place_that_cannot_be_searched_is_not_an_empty_one() {
        for place in 0..2 {
            let directory = tempfile::tempdir().expect("a directory");
            let places = ["system", "beside"].map(|name| directory.path().join(name));
            std::os::unix::fs::symlink(&places[place], &places[place]).expect("it is new");
            let record = Record { cluster: "studio".into(), data: directory.path().into(), places };

            assert!(record.read().await.is_err(), "place {place}");
        }
    }
}
