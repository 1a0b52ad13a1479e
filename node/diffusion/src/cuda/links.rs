//! Presents scattered libraries and headers as one toolkit, in a folder of links.

use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};

use super::sets::{Machine, entries, file_name};
use super::trust::Trust;

pub(super) const NVRTC: &str = "libnvrtc";
/// The libraries that make the engine faster.
pub(super) const OPTIONAL: [&str; 2] = ["libcublas", "libcudnn"];
/// All that the engine loads, directly or through another library.
pub(super) const LIBRARIES: [&str; 5] =
    [NVRTC, OPTIONAL[0], OPTIONAL[1], "libcudart", "libnvJitLink"];

/// The parts of a toolkit.
#[derive(Clone, Default)]
pub(super) struct Links {
    /// The main file of each library.
    pub(super) libraries: BTreeMap<&'static str, PathBuf>,
    pub(super) headers: Vec<PathBuf>,
}

impl Links {
    /// Returns the major CUDA release, from a name such as `libnvrtc.so.12.4.127`.
    pub(super) fn release(&self) -> Option<u32> {
        major_version(self.libraries.get(NVRTC)?)
    }

    /// Creates the toolkit in the first cache or temporary directory that is private and writable.
    pub(super) fn create(&self, machine: &Machine, trust: &Trust) -> Result<PathBuf, String> {
        let links = self.list();
        let name = blake3::hash(format!("{links:?}").as_bytes()).to_hex();

        let mut reasons = Vec::new();
        for parent in parents(machine) {
            let toolkit = parent.join(&name[..16]);
            match write(&toolkit, &links, trust) {
                Ok(()) => return Ok(toolkit),
                Err(error) => reasons.push(format!("{}: {error}", parent.display())),
            }
        }
        Err(format!(
            "cannot create links to CUDA's libraries ({}); set XDG_CACHE_HOME to a private folder",
            reasons.join(", ")
        ))
    }

    /// Returns each link's path in the toolkit, and its target.
    fn list(&self) -> BTreeMap<String, PathBuf> {
        let mut links = BTreeMap::new();
        for (library, main) in &self.libraries {
            // Its parts, such as libnvrtc-builtins, are loaded by name.
            for file in main.parent().map(entries).unwrap_or_default() {
                if file_name(&file).starts_with(library) && file.exists() {
                    links.insert(format!("lib/{}", file_name(&file)), file);
                }
            }
            // cudarc tries this name first. Wheels lack it, so another toolkit would be loaded.
            links.insert(format!("lib/{library}.so"), main.clone());
        }

        for header in self.headers.iter().flat_map(|folder| entries(folder)) {
            links.entry(format!("include/{}", file_name(&header))).or_insert(header);
        }
        links
    }
}

/// Returns a library's main file among the sorted files of a folder.
pub(super) fn find(library: &str, files: &[PathBuf]) -> Option<PathBuf> {
    let name = format!("{library}.so");
    let is_too_old =
        |file: &Path| library == "libcudnn" && matches!(major_version(file), Some(..9));
    let mut named = files.iter().filter(|file| file_name(file).starts_with(&name));
    named.find(|file| file.exists() && !is_too_old(file)).cloned()
}

fn major_version(library: &Path) -> Option<u32> {
    let file = library.canonicalize().ok()?;
    let (_, version) = file_name(&file).split_once(".so.")?;
    version.split('.').next()?.parse().ok()
}

/// A container's volume is often writable by all, and the cache is on it, hence the alternatives.
fn parents(machine: &Machine) -> Vec<PathBuf> {
    let mut caches = machine.paths("XDG_CACHE_HOME");
    caches.extend(machine.paths("HOME").iter().map(|home| home.join(".cache")));
    caches.retain(|cache| cache.is_absolute() && cache.to_str().is_some());

    let temporary = ["tmp", "dev/shm"]
        .map(|folder| machine.root.join(format!("{folder}/atelier-cuda-{}", machine.user)));
    caches.iter().map(|cache| cache.join("atelier/cuda")).chain(temporary).collect()
}

/// The folder's name is the digest of its links, so several engines can write it at once.
fn write(toolkit: &Path, links: &BTreeMap<String, PathBuf>, trust: &Trust) -> io::Result<()> {
    for name in ["lib", "include"] {
        let folder = toolkit.join(name);
        DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
        trust.path(&folder).map_err(io::Error::other)?;
    }

    for (name, target) in links {
        if let Err(error) = symlink(target, toolkit.join(name))
            && error.kind() != ErrorKind::AlreadyExists
        {
            return Err(error);
        }
    }
    Ok(())
}
