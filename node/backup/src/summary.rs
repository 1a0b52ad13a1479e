//! Records the image counts of the backups in a folder, so that a list need not count again.
//!
//! A summary holds only while its backup file and the folder of the images are unchanged. Otherwise
//! the images are counted from the backup's header and one listing of that folder.

use crate::directory::{PICTURES, images_in, index_of};
use crate::file::Head;
use atelier_files::atomic::{self, Durability};
use atelier_files::group;
use atelier_state::Digest;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The file with a folder's summaries, by log index.
const SUMMARIES: &str = "summaries.json";

/// What a list shows of a backup.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Summary {
    pub(super) cluster: String,
    pub(super) node: u64,
    pub(super) made_ms: u64,
    pub(super) bytes: u64,
    pub(super) images: u64,
    pub(super) missing_images: u64,
    /// When the backup file and the folder of the images were last modified.
    modified: (SystemTime, Option<SystemTime>),
}

/// The summaries of one folder. Every method blocks.
#[derive(Default)]
pub(super) struct Summaries {
    recorded: BTreeMap<u64, Summary>,
    images_folder: PathBuf,
    images_modified: Option<SystemTime>,
    /// Listed when the first backup is counted.
    stored: Option<BTreeSet<Digest>>,
}

impl Summaries {
    /// Reads the record. Earlier releases wrote none.
    pub(super) fn read(folder: &Path) -> Summaries {
        let json = fs::read(folder.join(SUMMARIES)).unwrap_or_default();
        let recorded = serde_json::from_slice(&json).unwrap_or_default();
        Summaries { recorded, ..Summaries::empty(folder) }
    }

    /// Counts the images of the readable ones among `backups`, and replaces the record.
    pub(super) fn record(folder: &Path, backups: &[PathBuf]) -> io::Result<()> {
        let mut summaries = Summaries::empty(folder);
        // A failed listing must not be recorded as missing images.
        summaries.stored = Some(images_in(&summaries.images_folder)?);
        let mut counted = BTreeMap::new();
        for backup in backups {
            if let Ok(summary) = summaries.of(backup) {
                counted.insert(index_of(backup), summary);
            }
        }

        let path = folder.join(SUMMARIES);
        atomic::write(
            &path,
            &serde_json::to_vec(&counted)?,
            atomic::ORDINARY,
            Durability::Contents,
        )?;
        group::share(&folder.metadata()?, &path);
        Ok(())
    }

    fn empty(folder: &Path) -> Summaries {
        let images_folder = folder.join(PICTURES);
        let images_modified = images_folder.metadata().and_then(|it| it.modified()).ok();
        Summaries { images_folder, images_modified, ..Summaries::default() }
    }

    /// Returns the summary of a backup in the folder, or why it cannot be read.
    pub(super) fn of(&mut self, backup: &Path) -> io::Result<Summary> {
        let mut file = File::open(backup)?;
        let found = file.metadata()?;
        let (bytes, modified) = (found.len(), (found.modified()?, self.images_modified));
        if let Some(recorded) = self.recorded.get(&index_of(backup))
            && (recorded.bytes, recorded.modified) == (bytes, modified)
        {
            return Ok(recorded.clone());
        }

        let Head { cluster, node, made_ms, pictures } = Head::read(&mut file)?;
        let stored =
            self.stored.get_or_insert_with(|| images_in(&self.images_folder).unwrap_or_default());
        let images = pictures.len() as u64;
        let missing_images = pictures.difference(stored).count() as u64;
        Ok(Summary { cluster, node: node.0, made_ms, bytes, images, missing_images, modified })
    }
}
