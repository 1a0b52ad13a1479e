//! The directories from which engines load stored versions.

use super::store::{Store, VERSIONS};
use atelier_state::job::Digest;
use atelier_state::registry::Manifest;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

impl Store {
    /// Makes a directory with exactly the manifest's paths. A correct one is left untouched,
    /// because an engine may be reading it.
    pub(super) fn link_version(&self, manifest: &Manifest) -> io::Result<PathBuf> {
        let _guard = self.versions.lock();
        let directory = self.directory.join(VERSIONS).join(manifest.id().to_string());
        let files = manifest.files().iter();
        let links: BTreeMap<_, _> =
            files.map(|(path, blob)| (directory.join(path), self.blob_path(blob.digest))).collect();
        if directory.exists() {
            if links_below(&directory)? == links {
                return Ok(directory);
            }
            fs::remove_dir_all(&directory)?;
        }
        for (link, target) in links {
            link.parent().map_or(Ok(()), fs::create_dir_all)?;
            std::os::unix::fs::symlink(target, link)?;
        }
        Ok(directory)
    }

    /// Deletes the directories that lack a file which will not be fetched again.
    pub(super) fn collect_versions(&self, wanted: &BTreeSet<Digest>) -> io::Result<()> {
        let _guard = self.versions.lock();
        let is_gone = |target: &PathBuf| {
            let digest = target.file_name().and_then(|name| name.to_str()?.parse().ok());
            digest.is_some_and(|digest| !wanted.contains(&digest) && self.is_absent(digest))
        };
        for id in self.digests_in(VERSIONS) {
            let directory = self.directory.join(VERSIONS).join(id.to_string());
            if links_below(&directory)?.values().any(is_gone) {
                fs::remove_dir_all(directory)?;
            }
        }
        Ok(())
    }
}

/// Maps each file below a directory to its target, which is empty if it is not a link.
fn links_below(directory: &Path) -> io::Result<BTreeMap<PathBuf, PathBuf>> {
    let (mut links, mut folders) = (BTreeMap::new(), vec![directory.to_owned()]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                folders.push(entry.path());
            } else {
                links.insert(entry.path(), fs::read_link(entry.path()).unwrap_or_default());
            }
        }
    }
    Ok(links)
}
