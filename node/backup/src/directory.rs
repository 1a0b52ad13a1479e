//! Finds, lists and prunes the backups in `backup.directory`.
//!
//! The first cluster to use a node's folder records its id there, and every later one with that
//! name gets a subfolder. Each image is stored once, however many backups name it.

use super::file::Head;
use super::owner::{
    Chosen, Found, Owner, Preference, choose, format_id, id_of_folder, is_complete, parse_id,
};
use super::summary::Summaries;
use super::{RestoreError, blocking};
use atelier_artifacts::DirectoryShelf;
use atelier_blobs::DirectoryBlobs;
use atelier_files::atomic::UNFINISHED;
use atelier_files::{group, private};
use atelier_ports::backups::{Standing, StoredBackup};
use atelier_ports::blob_store::Shelf;
use atelier_ports::blobs::{BlobError, BlobFault};
use atelier_ports::lineage::{base_of, generation_of};
use atelier_state::{Digest, LogIndex, NodeId};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

/// The extension of a backup file.
const BACKUP: &str = "backup";
/// The extension of an empty file beside a backup that lacks a LoRA.
const LACKS_LORA: &str = "lacks-lora";
/// The folder of the images.
pub(super) const PICTURES: &str = "pictures";
/// The file with the id of the cluster that a node's folder belongs to.
const CLUSTER_ID: &str = "cluster-id";

/// The folder that one node of one cluster backs up to.
#[derive(Clone)]
pub(super) struct Place {
    directory: PathBuf,
    shelf: DirectoryShelf,
}

/// A folder whose files are all shared, with the group and the mode that `backup.directory` had.
pub(super) type Sharing = (PathBuf, u32, u32);

impl Place {
    /// Opens or creates the folder, and removes what unfinished writes left. Blocks.
    ///
    /// # Errors
    /// When it cannot be created or read.
    pub(super) fn open(of_node: &Path, owner: Owner) -> io::Result<Place> {
        fs::create_dir_all(of_node)?;
        if owner.id != 0 && own_folder(of_node, owner) == of_node {
            claim(of_node, owner)?;
        }
        // Another cluster may have claimed it first.
        let directory = own_folder(of_node, owner);
        let shelf = DirectoryShelf::open(directory.join(PICTURES)).map_err(io::Error::other)?;
        files(&directory, UNFINISHED)?.iter().try_for_each(fs::remove_file)?;
        Ok(Place { directory, shelf })
    }

    /// Names the backup of the state at an entry. Names sort by age.
    pub(super) fn backup_at(&self, index: LogIndex) -> PathBuf {
        self.directory.join(format!("{:020}.{BACKUP}", index.0))
    }

    /// Returns the log index of the newest backup; 0 if there is none. Blocks.
    pub(super) fn newest_index(&self) -> io::Result<u64> {
        Ok(files(&self.directory, BACKUP)?.last().map_or(0, |newest| index_of(newest)))
    }

    /// Returns the store of the LoRAs.
    pub(super) fn loras(&self) -> DirectoryBlobs {
        DirectoryBlobs::new(&self.directory)
    }

    /// Lists the stored images.
    pub(super) async fn pictures(&self) -> io::Result<BTreeSet<Digest>> {
        let folder = self.directory.join(PICTURES);
        blocking(move || images_in(&folder)).await
    }

    /// Stores an image durably.
    pub(super) async fn put(&self, picture: Digest, bytes: Bytes) -> io::Result<()> {
        self.shelf.put(picture, bytes).await.map_err(io::Error::other)
    }

    /// Gives the group of the `shared` directory access, since another node's user may have to
    /// restore. Of the images, it visits only the `added` ones if the others were shared `before`.
    /// Blocks.
    pub(super) fn share(
        &self,
        shared: &Metadata,
        of_node: &Path,
        added: &BTreeSet<Digest>,
        before: Option<Sharing>,
    ) -> io::Result<Sharing> {
        let sharing = (self.directory.clone(), shared.gid(), shared.mode());
        if before.as_ref() != Some(&sharing) {
            group::share_all(shared, of_node);
            return Ok(sharing);
        }

        // The store of the LoRAs shares its own files.
        for entry in fs::read_dir(&self.directory)? {
            group::share(shared, &entry?.path());
        }
        for image in added {
            group::share(shared, &self.directory.join(PICTURES).join(image.to_string()));
        }
        Ok(sharing)
    }

    /// Records the image counts of all backups. Blocks.
    pub(super) fn summarize(&self) -> io::Result<()> {
        Summaries::record(&self.directory, &files(&self.directory, BACKUP)?)
    }

    /// Removes the backups before the newest `keep` that lack nothing, and then the images
    /// that no remaining backup names.
    ///
    /// # Errors
    /// When the system fails. If a remaining backup cannot be read, all images stay.
    pub(super) async fn clean(&self, keep: usize) -> io::Result<()> {
        let (directory, pictures) = (self.directory.clone(), self.pictures().await?);
        for picture in blocking(move || prune(&directory, keep, &pictures)).await? {
            self.shelf.remove(picture).await.map_err(io::Error::other)?;
        }
        Ok(())
    }
}

/// Returns a node's folder in `backup.directory`.
pub(super) fn of_node(above: &Path, cluster: &str, node: NodeId) -> PathBuf {
    above.join(format!("{cluster}-node-{node}"))
}

/// Returns the folder that has, or will have, a cluster's backups. Blocks.
fn own_folder(of_node: &Path, owner: Owner) -> PathBuf {
    let subfolder = of_node.join(owner.folder());
    let is_own = match fs::read_to_string(of_node.join(CLUSTER_ID)) {
        Ok(id) => parse_id(&id) == Some(owner.id),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let backups = files(of_node, BACKUP).unwrap_or_default();
            backups.iter().all(|backup| owner.made(0, index_of(backup)))
        }
        Err(_) => false,
    };
    if is_own && !subfolder.exists() { of_node.to_owned() } else { subfolder }
}

fn claim(of_node: &Path, owner: Owner) -> io::Result<()> {
    match File::create_new(of_node.join(CLUSTER_ID)) {
        Ok(mut file) => {
            file.write_all(format!("{}\n", format_id(owner.id)).as_bytes())?;
            file.sync_all()
        }
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
    }
}

/// Creates a node's folder for its user alone, or for the group that shares the directory. Blocks.
pub(super) fn create_below(shared: &Path, of_node: &Path) -> io::Result<()> {
    let permissions = shared.metadata()?;
    let folders = Vec::from_iter(of_node.ancestors().take_while(|folder| *folder != shared));
    for folder in folders.into_iter().rev() {
        private::create_folder(folder).map_err(|error| group::explain(folder, error))?;
        group::share(&permissions, folder);
    }
    Ok(())
}

/// Lists a node's backups, oldest first, without disturbing one that is being written. Blocks.
///
/// # Errors
/// When the folder cannot be read.
pub(super) fn list(of_node: &Path, owner: Owner) -> io::Result<Vec<StoredBackup>> {
    let directory = own_folder(of_node, owner);
    if !directory.exists() {
        return Ok(Vec::new());
    }
    let mut summaries = Summaries::read(&directory);
    Ok(files(&directory, BACKUP)?.iter().map(|path| describe(path, &mut summaries).1).collect())
}

/// Returns the status of a node's newest backup. Blocks.
///
/// # Errors
/// When it cannot be read.
pub(super) fn newest(of_node: &Path, owner: Owner) -> io::Result<Standing> {
    let directory = own_folder(of_node, owner);
    let newest = files(&directory, BACKUP).unwrap_or_default().pop();
    let newest = newest.map(|it| describe(&it, &mut Summaries::read(&directory)).1);
    let newest = newest.unwrap_or_default();
    if !newest.damage.is_empty() {
        return Err(io::Error::other(newest.damage));
    }
    let (missing, missing_model_files) =
        (newest.missing_images as usize, newest.missing_model_files as usize);
    Ok(Standing { newest_ms: newest.made_ms, missing, missing_model_files, failed: None })
}

/// Records whether a backup lacks a LoRA, which only its whole state would show. Blocks.
pub(super) fn note_loras(backup: &Path, lacks: bool) -> io::Result<()> {
    let marker = backup.with_extension(LACKS_LORA);
    match (lacks, marker.exists()) {
        (true, _) => File::create(marker)?.sync_all(),
        (false, true) => fs::remove_file(marker),
        (false, false) => Ok(()),
    }
}

fn lacks_lora(backup: &Path) -> bool {
    backup.with_extension(LACKS_LORA).exists()
}

/// Returns the cluster that a backup names, and its description.
fn describe(backup: &Path, summaries: &mut Summaries) -> (Option<String>, StoredBackup) {
    let (place, log_index) = (backup.display().to_string(), index_of(backup));
    let summary = match summaries.of(backup) {
        Ok(summary) => summary,
        Err(why) => {
            let made = || backup.metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok();
            let (made_ms, damage) = (made().map_or(0, |it| it.as_millis() as u64), why.to_string());
            return (
                None,
                StoredBackup { place, made_ms, log_index, damage, ..Default::default() },
            );
        }
    };
    let described = StoredBackup {
        place,
        is_full: true,
        node: summary.node,
        made_ms: summary.made_ms,
        log_index,
        bytes: summary.bytes,
        images: summary.images,
        missing_images: summary.missing_images,
        missing_model_files: lacks_lora(backup).into(),
        ..StoredBackup::default()
    };
    (Some(summary.cluster), described)
}

pub(super) fn index_of(backup: &Path) -> u64 {
    backup.file_stem().and_then(|stem| stem.to_str()?.parse().ok()).unwrap_or(0)
}

/// Which backups of a folder are described.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    All,
    /// The newest, unless this cluster made it.
    NewestOfOthers(Option<Owner>),
}

/// Describes the backups in a node's folder and in its subfolders, oldest first in each. Blocks.
fn found_in(of_node: &Path, scope: Scope) -> Vec<Found> {
    let id_of = |folder: &Path| {
        let recorded = fs::read_to_string(folder.join(CLUSTER_ID)).ok();
        recorded
            .and_then(|id| parse_id(&id))
            .or_else(|| id_of_folder(folder.file_name()?.to_str()?))
    };
    let entries = fs::read_dir(of_node).into_iter().flatten().flatten();
    let subfolders = entries.filter(|it| it.file_name().to_str().and_then(id_of_folder).is_some());
    let mut found = Vec::new();
    for folder in subfolders.map(|entry| entry.path()).chain([of_node.to_owned()]) {
        let id = id_of(&folder).unwrap_or(0);
        let mut backups = files(&folder, BACKUP).unwrap_or_default();
        if let Scope::NewestOfOthers(owner) = scope {
            let is_own = |it: &PathBuf| owner.is_some_and(|owner| owner.made(id, index_of(it)));
            backups = Vec::from_iter(backups.pop().filter(|newest| !is_own(newest)));
        }

        let mut summaries = Summaries::read(&folder);
        let described: Vec<_> = backups.iter().map(|it| describe(it, &mut summaries)).collect();
        let usual = described.iter().find_map(|(lineage, _)| lineage.clone());
        let usual = usual.or_else(|| lineage_of(of_node)).unwrap_or_default();
        let to_found = |(lineage, backup): (Option<String>, _)| Found {
            lineage: lineage.unwrap_or_else(|| usual.clone()),
            id,
            backup,
        };
        found.extend(described.into_iter().map(to_found));
    }
    found
}

/// Returns the lineage in the name of a node's folder.
fn lineage_of(of_node: &Path) -> Option<String> {
    Some(of_node.file_name()?.to_str()?.rsplit_once("-node-")?.0.to_owned())
}

/// Describes the backups of all nodes of all clusters with a name, oldest first. Blocks.
pub(super) fn namesakes(above: &Path, cluster: &str, scope: Scope) -> Vec<Found> {
    let is_namesake =
        |it: &PathBuf| lineage_of(it).is_some_and(|of| base_of(&of) == base_of(cluster));
    let nodes = fs::read_dir(above).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut found: Vec<Found> =
        nodes.filter(is_namesake).flat_map(|it| found_in(&it, scope)).collect();
    found.sort_by_key(|Found { backup, .. }| {
        (backup.log_index, is_complete(backup), backup.made_ms)
    });
    found
}

/// Finds a cluster's newest backup in `backup.directory`, or the newest with a file name. Blocks.
///
/// # Errors
/// [`RestoreError::Missing`], and [`RestoreError::Bucket`] if several clusters have the name.
pub fn find_in(above: &Path, cluster: &str, name: Option<&str>) -> Result<PathBuf, RestoreError> {
    let wish = Preference { takes_incomplete: true, ..Preference::default() };
    Ok(choose_in(above, cluster, name, &wish)?.place.into())
}

pub(super) fn choose_in(
    above: &Path,
    cluster: &str,
    name: Option<&str>,
    wish: &Preference,
) -> Result<Chosen, RestoreError> {
    let mut found = namesakes(above, cluster, Scope::All);
    found.retain(|it| name.is_none_or(|name| Path::new(&it.backup.place).ends_with(name)));
    choose(&found, wish)?.ok_or_else(|| RestoreError::Missing(above.join(name.unwrap_or_default())))
}

/// Selects a backup in a node's folder. Blocks.
pub(super) fn choose_of_node(of_node: &Path, wish: &Preference) -> Result<Chosen, RestoreError> {
    choose(&found_in(of_node, Scope::All), wish)?
        .ok_or_else(|| RestoreError::Missing(of_node.to_owned()))
}

/// Selects among all backups of the cluster that a node's folder belongs to: a node's id, and so its
/// folder, changes when it is replaced. A copy of a folder under another name stands alone. Blocks.
pub(super) fn choose_of_cluster(of_node: &Path, wish: &Preference) -> Result<Chosen, RestoreError> {
    let mut found = found_in(of_node, Scope::All);
    let name = of_node.canonicalize().unwrap_or_default().display().to_string();
    let is_copy = name.rsplit_once("-node-").is_none_or(|(_, id)| id.parse::<u64>().is_err());
    if let Some(Found { lineage, id, backup }) = found.last().filter(|_| !is_copy).cloned() {
        let order = |it: &Found| (it.backup.log_index, is_complete(&it.backup), it.lineage.clone());
        let known: BTreeSet<_> = found.iter().map(order).collect();
        let others = related(around(backup.place.as_ref(), &lineage), &lineage, id);
        // Without an id, a higher log index may be that of an earlier cluster.
        let others = others.filter(|it| id != 0 || it.backup.made_ms > backup.made_ms);
        found.extend(others.filter(|it| !known.contains(&order(it))));
        found.sort_by_key(order);
    }
    choose(&found, wish)?.ok_or_else(|| RestoreError::Missing(of_node.to_owned()))
}

/// Keeps the backups with a cluster's id, of its lineage or a later one. Without an id, any cluster
/// may be the same.
pub(super) fn related(found: Vec<Found>, lineage: &str, id: u64) -> impl Iterator<Item = Found> {
    found.into_iter().filter(move |it| {
        let is_later = generation_of(&it.lineage) > generation_of(lineage);
        (it.id == id || id == 0) && (it.lineage == lineage || is_later)
    })
}

/// Describes the backups of a name in the `backup.directory` of a backup, or else in its folder. Blocks.
pub(super) fn around(backup: &Path, cluster: &str) -> Vec<Found> {
    let Ok(backup) = backup.canonicalize() else { return Vec::new() };
    let of_node = backup.ancestors().skip(1).take(2).find(|it| lineage_of(it).is_some());
    match of_node.and_then(Path::parent) {
        Some(above) => namesakes(above, cluster, Scope::All),
        None => backup.parent().map(|folder| found_in(folder, Scope::All)).unwrap_or_default(),
    }
}

/// Lists the folders of all nodes of the cluster that a node's folder belongs to. Blocks.
pub(super) fn beside(of_node: &Path) -> Vec<PathBuf> {
    let of_node = of_node.canonicalize().unwrap_or_default();
    let Some((above, cluster)) = of_node.parent().zip(lineage_of(&of_node)) else {
        return Vec::new();
    };
    super::mount_check::node_folders(above, &cluster).unwrap_or_default()
}

/// Returns why this user may not read a folder, which would otherwise look empty. Blocks.
pub(super) fn denied(folder: &Path) -> Option<BlobError> {
    let error = fs::read_dir(folder).err().filter(|it| it.kind() == ErrorKind::PermissionDenied)?;
    let (object, detail) =
        (folder.display().to_string(), group::explain(folder, error).to_string());
    Some(BlobError { object, cause: BlobFault::Denied, detail })
}

/// Returns the folder of a backup's images.
pub(super) fn pictures_of(backup: &Path) -> PathBuf {
    backup.with_file_name(PICTURES)
}

/// Lists the images in a folder, without a call for each. Blocks.
pub(super) fn images_in(folder: &Path) -> io::Result<BTreeSet<Digest>> {
    let mut images = BTreeSet::new();
    for entry in fs::read_dir(folder)? {
        images.extend(entry?.file_name().to_string_lossy().parse::<Digest>().ok());
    }
    Ok(images)
}

/// Removes old backups, and returns the stored images that no remaining one names.
fn prune(directory: &Path, keep: usize, stored: &BTreeSet<Digest>) -> io::Result<BTreeSet<Digest>> {
    let (mut backups, mut unnamed, mut whole) = (files(directory, BACKUP)?, stored.clone(), 0);
    while whole < keep.max(1)
        && let Some(backup) = backups.pop()
    {
        let head = File::open(&backup).and_then(|mut file| Head::read(&mut file));
        let unreadable = |error| format!("{} is damaged ({error}); delete it", backup.display());
        let named = head.map_err(|error| io::Error::other(unreadable(error)))?.pictures;
        whole += usize::from(named.is_subset(stored) && !lacks_lora(&backup));
        unnamed.retain(|picture| !named.contains(picture));
    }
    backups
        .iter()
        .try_for_each(|old| fs::remove_file(old).and_then(|()| note_loras(old, false)))?;
    Ok(unnamed)
}

/// Lists the files with an extension, in order.
fn files(directory: &Path, ending: &str) -> io::Result<Vec<PathBuf>> {
    let entries = fs::read_dir(directory)?.map(|entry| Ok(entry?.path()));
    let mut files = entries.collect::<io::Result<Vec<PathBuf>>>()?;
    files.retain(|path| path.extension().is_some_and(|found| found == ending));
    files.sort();
    Ok(files)
}
