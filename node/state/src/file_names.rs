//! The names of the files that each tenant has uploaded for its workflows, from feature level 26 on.
//!
//! A name keeps its file stored. Beyond a tenant's limit, the least recently used name expires: it
//! loses its file, and stays known, so that it does not come to mean a server's own file of that name.
//! An erased name expires too, and only its hash stays.

use crate::job::Digest;
use crate::mutants::FeatureBug;
use crate::reply::LogIndex;
use crate::state::State;
use imbl::OrdMap;
use std::sync::Arc;

/// Names of one tenant, expired ones too; at the limit its least recently used one is dropped.
pub const TENANT_NAMES_MAX: usize = 4_096;
/// Names of all tenants; at the limit the tenant that has most loses one.
pub(crate) const NAMES_MAX: usize = 16 * TENANT_NAMES_MAX;

/// The files of one tenant, by name.
pub type FileNames = OrdMap<Arc<str>, NamedFile>;

/// What a name stands for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NamedFile {
    /// The name by which a job refers to the file, which begins with its digest; empty once expired.
    pub input: String,
    /// The size of the file; 0 once expired.
    pub bytes: u64,
    /// The last entry that has set or renewed the name.
    pub used: LogIndex,
    /// No job has named it since it got this file. From here on feature level 27.
    pub is_unused: bool,
    /// It has lost another file to this one before any job had used that.
    pub replaced_unused: bool,
}

/// Gives a file a name, or renews that name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NameFile {
    /// Whose name it is.
    pub tenant: String,
    /// Such as `input/faces/a.png`.
    pub name: String,
    /// As in [`NamedFile`].
    pub input: String,
    /// The size of the file.
    pub bytes: u64,
    /// The input that may lose the name. Any other keeps it, so a late repeat undoes no newer upload.
    pub replaces: String,
    /// The size of the tenant's named files above which some expire.
    pub tenant_bytes_max: u64,
}

impl NameFile {
    /// Creates an order that replaces no file, and lets no name expire.
    pub fn new(tenant: String, name: String, input: String, bytes: u64) -> NameFile {
        NameFile { tenant, name, input, bytes, replaces: String::new(), tenant_bytes_max: u64::MAX }
    }
}

impl NamedFile {
    /// Returns the digest of the file; `None` once the name has expired.
    pub fn digest(&self) -> Option<Digest> {
        self.input.split('-').next()?.parse().ok()
    }
}

impl State {
    /// Returns the names of a tenant's files.
    pub fn file_names(&self, tenant: &str) -> Option<&FileNames> {
        self.file_names.get(tenant)
    }

    /// Returns what a tenant's name stands for.
    pub fn named_file(&self, tenant: &str, name: &str) -> Option<&NamedFile> {
        let names = self.file_names(tenant)?;
        names.get(name).or_else(|| names.get(&hashed(name)))
    }

    /// Walks the digests of all named files.
    pub fn named_digests(&self) -> impl Iterator<Item = Digest> + '_ {
        self.file_names.values().flat_map(FileNames::values).filter_map(NamedFile::digest)
    }

    pub(crate) fn file_names_count(&self) -> usize {
        self.file_names.values().map(FileNames::len).sum()
    }

    pub(crate) fn name_file(&mut self, index: LogIndex, order: &NameFile) {
        let records_facts = self.records_facts();
        let names = self.file_names.entry(order.tenant.as_str().into()).or_default();
        let mut file = names.get(order.name.as_str()).cloned().unwrap_or_default();
        let may_replace = file.input == order.replaces && !FeatureBug::OverwriteIgnored.is_on();
        if !(file.input.is_empty() || file.input == order.input || may_replace) {
            return;
        }

        if file.input != order.input {
            file.input.clone_from(&order.input);
            file.replaced_unused = file.is_unused;
            file.is_unused = records_facts;
        }
        file.bytes = order.bytes;
        file.used = index;
        names.insert(order.name.as_str().into(), file);
        expire_beyond(names, order);

        let is_tenant_full = names.len() > TENANT_NAMES_MAX;
        if is_tenant_full || self.file_names_count() > NAMES_MAX {
            let largest = self.file_names.iter().max_by_key(|(_, names)| names.len());
            let tenant = Arc::clone(largest.expect("a name was just added").0);
            self.drop_oldest_name(&tenant);
        }
    }

    pub(crate) fn use_name(&mut self, index: LogIndex, order: &NameFile) {
        let names = self.file_names.get_mut(order.tenant.as_str());
        let file = names.and_then(|names| names.get_mut(order.name.as_str()));
        if let Some(file) = file.filter(|file| file.input == order.input && file.bytes > 0) {
            file.is_unused = false;
            file.used = index;
        }
    }

    /// Lets a tenant's names of some files expire, unless they were set or used at or after `since`.
    /// Returns whether there were any.
    pub(crate) fn erase_names(&mut self, tenant: &str, files: &[Digest], since: LogIndex) -> bool {
        let Some(names) = self.file_names.get_mut(tenant) else { return false };
        let is_erased = |file: &NamedFile| {
            file.used < since && file.digest().is_some_and(|digest| files.contains(&digest))
        };
        let erased = names.iter().filter(|(_, file)| is_erased(file));
        let erased = Vec::from_iter(erased.map(|(name, file)| (Arc::clone(name), file.used)));

        for (name, used) in &erased {
            names.remove(name);
            names.insert(hashed(name), NamedFile { used: *used, ..NamedFile::default() });
        }
        !erased.is_empty()
    }

    /// Erases all of a tenant's names, and returns them. From level 27 on, their hashes stay.
    pub(crate) fn take_names(&mut self, tenant: &Arc<str>) -> FileNames {
        let names = self.file_names.remove(tenant).unwrap_or_default();
        if self.records_facts() && !names.is_empty() {
            let erased = names.iter().map(|(name, file)| {
                let name = if name.starts_with(ERASED) { Arc::clone(name) } else { hashed(name) };
                (name, NamedFile { used: file.used, ..NamedFile::default() })
            });
            self.file_names.insert(Arc::clone(tenant), erased.collect());
        }
        names
    }

    fn drop_oldest_name(&mut self, tenant: &Arc<str>) {
        let names = &mut self.file_names[tenant];
        let oldest = names.iter().min_by_key(|(_, file)| file.used).expect("it has a name");
        names.remove(&Arc::clone(oldest.0));
        if names.is_empty() {
            self.file_names.remove(tenant);
        }
    }
}

/// Precedes the hash of an erased name. Other names begin with their type, such as `input/`.
const ERASED: &str = "erased/";

/// Returns what stays of an erased name.
fn hashed(name: &str) -> Arc<str> {
    format!("{ERASED}{}", blake3::hash(name.as_bytes())).into()
}

/// Lets the least recently used names expire until the tenant is within its limit, but never the new one.
fn expire_beyond(names: &mut FileNames, order: &NameFile) {
    let mut bytes: u64 = names.values().map(|file| file.bytes).sum();
    if bytes <= order.tenant_bytes_max {
        return;
    }

    let others = names.iter().filter(|(name, file)| ***name != *order.name && file.bytes > 0);
    let mut others = Vec::from_iter(others.map(|(name, file)| (file.used, Arc::clone(name))));
    others.sort();
    for (used, name) in others {
        if bytes <= order.tenant_bytes_max {
            break;
        }
        bytes -= names[&name].bytes;
        names.insert(name, NamedFile { used, ..NamedFile::default() });
    }
}
