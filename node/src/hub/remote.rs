//! One commit on the hub, and the files that are wanted from it.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use atelier_peer::config::HubId;

use super::api::{Api, Tree};
use super::blob::Download;
use super::cache::Repository;
use super::select::{self, Found, Part, is_weights};
use super::{HubError, Progress, outline, transfer};

/// A revision is resolved once, so the files that are checked are those that are downloaded.
pub(super) struct Remote {
    api: Api,
    repository: Repository,
    commit: String,
    tree: Tree,
    wanted: BTreeSet<String>,
    /// Whether a part was found. Otherwise the cached revision stays where it is.
    is_used: bool,
}

impl Remote {
    /// Asks the hub for the revision's commit and its files.
    pub(super) fn list(
        api: Api,
        repository: Repository,
        progress: Progress,
    ) -> Result<Remote, HubError> {
        let commit = api.commit(progress)?;
        let tree = api.tree(&commit, progress)?;
        Ok(Remote { api, repository, commit, tree, wanted: BTreeSet::new(), is_used: false })
    }

    pub(super) fn is_named_by(&self, id: &HubId) -> bool {
        let own = &self.api.id;
        id.repository == own.repository
            && (id.revision == own.revision || id.revision == self.commit)
    }

    /// Adds a part to the wanted files, and returns where the cache will have it.
    pub(super) fn want(&mut self, id: &HubId, part: &Part) -> Result<Found, HubError> {
        let names: Vec<&str> = self.tree.keys().map(String::as_str).collect();
        let selection = select::select(&names, id, part).map_err(HubError::Unavailable)?;

        self.repository.create(&self.commit)?;
        self.is_used = true;
        self.wanted.extend(selection.files.iter().map(|name| (*name).to_owned()));
        Ok(selection.found_in(self.repository.snapshot(&self.commit), &self.commit))
    }

    pub(super) fn downloads(&self) -> impl Iterator<Item = Download<'_>> {
        self.wanted.iter().map(|name| self.download(name))
    }

    /// Makes `folder` look like the snapshot after the download, with outlines for missing weights.
    pub(super) fn outline(&self, folder: &Path, progress: Progress) -> Result<(), HubError> {
        let small = self.downloads().filter(|download| !is_weights(download.name));
        transfer::run(small.collect(), progress)?;

        fs::create_dir_all(folder).map_err(HubError::Outline)?;
        let snapshot = self.repository.snapshot(&self.commit);
        for (name, file) in &self.tree {
            let path = folder.join(name);
            let is_needed = self.wanted.contains(name) || snapshot.join(name).is_file();
            if !is_needed || path.exists() {
                continue;
            }

            fs::create_dir_all(path.parent().unwrap_or(folder)).map_err(HubError::Outline)?;
            let cached = snapshot.join(name).canonicalize();
            match cached.or_else(|_| self.repository.blob(file).canonicalize()) {
                Ok(cached) => symlink(cached, path).map_err(HubError::Outline)?,
                Err(_) => outline::write(&self.download(name), &path, progress)?,
            }
        }
        Ok(())
    }

    /// Adds the downloaded files to the snapshot, and points the revision at it.
    pub(super) fn publish(&self) -> Result<(), HubError> {
        if !self.is_used {
            return Ok(());
        }

        // Another process that finds the weights must also find their configuration.
        let mut names = Vec::from_iter(&self.wanted);
        names.sort_by_key(|name| is_weights(name));
        for name in names {
            self.repository.link(&self.commit, name, &self.tree[name])?;
        }

        self.repository.publish(&self.api.id.revision, &self.commit, &self.tree)
    }

    fn download<'a>(&'a self, name: &'a str) -> Download<'a> {
        let Remote { api, repository, commit, tree, .. } = self;
        Download { api, repository, commit, name, file: &tree[name] }
    }
}
