//! A kept result is written once, every object has an owner, and retention keeps its promise.
//!
//! The checker sees each write and delete in the bucket, and which cluster made it. It knows only
//! the documented layout.

use super::ensure;
use crate::cluster::erasure::LEAVER;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// A backup whose description says that it lacks nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Complete {
    /// Its directory in the bucket.
    pub(crate) directory: String,
    pub(crate) log_index: u64,
}

/// What a finished backup says about itself.
#[derive(Clone, Debug)]
pub(crate) struct Description {
    /// Its directory in the bucket.
    pub(crate) directory: String,
    pub(crate) log_index: u64,
    pub(crate) missing_images: BTreeSet<String>,
    pub(crate) missing_model_files: u64,
}

impl Description {
    /// Returns `None` for any other object than a backup's `done`.
    pub(crate) fn of(name: &str, bytes: &[u8]) -> Option<Description> {
        let directory = name.strip_suffix("/done").filter(|it| it.starts_with("backups/"))?;
        let done: Value = serde_json::from_slice(bytes).ok()?;
        Some(Description {
            directory: directory.to_owned(),
            log_index: done["log_index"].as_u64()?,
            missing_images: serde_json::from_value(done["missing_images"].clone()).ok()?,
            missing_model_files: done["missing_model_files"].as_u64()?,
        })
    }
}

#[derive(Debug)]
pub(crate) struct Storage {
    keep_full: usize,
    /// By directory, which sorts a cluster's weeks by age.
    weeks: BTreeMap<String, Week>,
    /// The first name that each writer has used in each folder that should name its cluster.
    folders: BTreeMap<(u64, String), String>,
}

#[derive(Debug, Default)]
struct Week {
    writer: u64,
    /// Whether a backup was finished in it. Until then, it has only the remains of attempts.
    is_owned: bool,
    /// The log index of each complete backup, by its directory.
    complete: BTreeMap<String, u64>,
    objects: BTreeSet<String>,
}

impl Storage {
    pub(crate) fn new(keep_full: usize) -> Storage {
        Storage { keep_full, weeks: BTreeMap::new(), folders: BTreeMap::new() }
    }

    /// Checks a write that replaces `before`, and returns the backup that it completes.
    pub(crate) fn put(
        &mut self,
        writer: u64,
        name: &str,
        before: Option<&[u8]>,
        bytes: &[u8],
    ) -> Result<Option<Complete>, String> {
        let is_changed = before.is_some_and(|before| before != bytes);
        ensure(!(is_changed && name.starts_with("results/")), || {
            format!("cluster {writer} changed the kept result {name}")
        })?;
        if let Some(folder) = owner_folder(name) {
            self.folders.entry((writer, folder.to_owned())).or_insert_with(|| name.to_owned());
        }
        let Some(directory) = week_of(name) else { return Ok(None) };
        let week = self.weeks.entry(directory.to_owned()).or_default();
        if !week.is_owned {
            (week.writer, week.is_owned) = (writer, name.ends_with("/done"));
        }
        ensure(week.writer == writer, || {
            format!("cluster {writer} wrote {name} among the backups of cluster {}", week.writer)
        })?;
        week.objects.insert(name.to_owned());
        let is_complete =
            |it: &Description| it.missing_images.is_empty() && it.missing_model_files == 0;
        let Some(Description { directory, log_index, .. }) =
            Description::of(name, bytes).filter(is_complete)
        else {
            return Ok(None);
        };
        week.complete.insert(directory.clone(), log_index);
        Ok(Some(Complete { directory, log_index }))
    }

    /// Checks that a writer has written only below its cluster's ids, or under a content's name.
    pub(crate) fn check_owner(&self, writer: u64, ids: &[u64]) -> Result<(), String> {
        let own = Vec::from_iter(ids.iter().map(|id| format!("cluster-{id:016x}")));
        let mut written = self.folders.iter().filter(|((it, _), _)| *it == writer);
        match written.find(|((_, folder), _)| !own.contains(folder)) {
            Some((_, name)) => Err(format!("cluster {writer} wrote {name}, outside {own:?}")),
            None => Ok(()),
        }
    }

    /// Checks the deletion of an object that exists.
    pub(crate) fn delete(&mut self, writer: u64, name: &str) -> Result<(), String> {
        let may_go = !name.starts_with("results/") || name.contains(&format!("/{LEAVER}/"));
        ensure(may_go, || format!("cluster {writer} deleted {name}"))?;
        let Some(directory) = week_of(name) else { return Ok(()) };
        let is_newer = |(other, week): &(&String, &Week)| {
            other.as_str() > directory && week.writer == writer && !week.complete.is_empty()
        };
        let newer = self.weeks.iter().filter(is_newer).count();
        let Some(week) = self.weeks.get_mut(directory) else { return Ok(()) };
        ensure(week.writer == writer || !week.is_owned, || {
            format!("cluster {writer} deleted {name}, which belongs to cluster {}", week.writer)
        })?;
        let (is_shared, count) = (name.contains("/images/"), week.complete.len());
        week.complete.retain(|backup, _| !is_shared && !name.starts_with(&format!("{backup}/")));
        ensure(week.complete.len() == count || newer >= self.keep_full, || {
            let wanted = self.keep_full;
            format!("{name} of a complete backup was deleted with {newer} of {wanted} newer ones")
        })?;
        week.objects.remove(name);
        if week.objects.is_empty() {
            self.weeks.remove(directory);
        }
        Ok(())
    }

    /// Lists a cluster's complete backups of which nothing was deleted, oldest first.
    pub(crate) fn retained(&self, writer: u64) -> Vec<Complete> {
        let own = self.weeks.values().filter(|week| week.writer == writer);
        let mut backups: Vec<_> = own
            .flat_map(|week| &week.complete)
            .map(|(directory, index)| Complete { directory: directory.clone(), log_index: *index })
            .collect();
        backups.sort_by_key(|backup| backup.log_index);
        backups
    }
}

/// Returns the directory of a full backup and its incremental ones, such as `backups/a/000001-plain`.
fn week_of(name: &str) -> Option<&str> {
    let (before, _) = name.split_once("-plain/").filter(|_| name.starts_with("backups/"))?;
    Some(&name[..before.len() + "-plain".len()])
}

/// Returns the segment of a name that should have the cluster's id; `None` for a model's object.
fn owner_folder(name: &str) -> Option<&str> {
    match Vec::from_iter(name.split('/'))[..] {
        ["models", "blobs" | "versions", _, ..] => None,
        ["backups", _, folder, _, ..] | ["results" | "index", folder, _, ..] => Some(folder),
        [marker] if marker.ends_with(".marker") => marker.get(.."cluster-".len() + 16),
        _ => Some(""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn back_up(
        storage: &mut Storage,
        writer: u64,
        week: u64,
        missing: &str,
    ) -> Result<bool, String> {
        let done = format!(
            r#"{{"log_index":{week},"missing_images":[{missing}],"missing_model_files":0}}"#
        );
        let name = format!("backups/a/00000{week}-plain/1-2-3/done");
        storage.put(writer, &name, None, done.as_bytes()).map(|complete| complete.is_some())
    }

    #[test]
    fn only_its_writer_deletes_a_complete_backup_and_only_behind_a_complete_one() {
        let deleted = |writer, missing| {
            let mut storage = Storage::new(1);
            assert_eq!(back_up(&mut storage, 0, 1, ""), Ok(true));
            assert_eq!(back_up(&mut storage, writer, 2, missing), Ok(missing.is_empty()));
            assert!(back_up(&mut storage, 1, 1, "").is_err(), "another cluster's week");
            storage.delete(writer, "backups/a/000001-plain/1-2-3/done").is_ok()
        };
        assert!(deleted(0, ""));
        assert!(!deleted(0, "\"an image\""));
        assert!(!deleted(1, ""));
    }

    #[test]
    fn a_cluster_writes_only_below_its_id_or_under_a_content_name() {
        let is_allowed = |name: &str| {
            let mut storage = Storage::new(1);
            assert_eq!(
                storage.put(0, &name.replace("ID", "00000000000000ab"), None, b""),
                Ok(None)
            );
            storage.check_owner(0, &[0xab]).is_ok()
        };
        for name in ["results/cluster-ID/a/j", "backups/a/cluster-ID/b", "models/blobs/d/0"] {
            assert!(is_allowed(name), "{name}");
        }
        for name in ["results/a/job/0.png", "index/cluster-00000000000000ac/j", "probe"] {
            assert!(!is_allowed(name), "{name}");
        }
    }

    #[test]
    fn a_kept_result_is_neither_changed_nor_deleted() {
        let (mut storage, name) = (Storage::new(1), "results/a/job/0.png");
        assert_eq!(storage.put(0, name, Some(b"png"), b"png"), Ok(None));
        assert!(storage.put(0, name, Some(b"png"), b"other").is_err());
        assert!(storage.delete(0, name).is_err());
    }
}
