//! The directory in which compiled kernels wait for the next start.
//!
//! CubeCL knows a kernel there by its name alone, only appends, has no checksums, and does not expect a second writer. So a
//! card has a directory of its own, which one process holds at a time, with a *seal*: the program, driver and compiler
//! that filled it, and the length and digest of each file. What was written after the seal is cut off; if anything else
//! differs, the directory is emptied. Without it everything works, and kernels are compiled at each start.
//!
//! The name leaves out which variant of an enum an argument is, so two kernels could pass for one. `make card` holds that
//! none of the real model's do.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::UNIX_EPOCH;

/// CubeCL reads all of it at a start; where there is more, it is emptied then. On a disk that has less room there is no
/// cache, since CubeCL panics when it cannot write.
const BYTES_MAX: u64 = 256 << 20;

const SEAL: &str = "seal";

/// A directory that this process holds.
#[derive(Debug)]
pub(crate) struct KernelCache {
    directory: PathBuf,
    /// The first line of its seal.
    maker: String,
    /// What its files had when it was last sealed.
    sealed_bytes: AtomicU64,
    _lock: File,
}

impl KernelCache {
    /// That of a card under `$XDG_CACHE_HOME/atelier`, or `~/.cache/atelier`; none, with a warning, where it cannot be had.
    #[cfg(feature = "cuda")]
    pub(crate) fn of_user(card: &str, kind: &str) -> Option<Self> {
        let named = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
        let root = named
            .filter(|root| root.is_absolute())
            .or_else(|| Some(std::env::home_dir()?.join(".cache")))?;
        let directory = root.join("atelier").join(card);
        let refused = |error: &io::Error| {
            tracing::warn!(directory = %directory.display(), %error, "kernels are not kept for the next start");
        };
        Self::open(&directory, kind).inspect_err(refused).ok()
    }

    fn open(directory: &Path, kind: &str) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        let lock = File::create(directory.join("lock"))?;
        lock.try_lock()?;
        let disk = rustix::fs::statvfs(directory)?;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < BYTES_MAX {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let program = fs::metadata(std::env::current_exe()?)?;
        let built = program.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
        let maker =
            format!("{kind}, a program of {} bytes, built at {}", program.len(), built.as_nanos());
        let cache = Self {
            directory: directory.to_owned(),
            maker,
            sealed_bytes: AtomicU64::new(0),
            _lock: lock,
        };
        if !cache.is_as_sealed().unwrap_or(false) && cache.kernels().exists() {
            fs::remove_dir_all(cache.kernels())?;
        }
        cache.sealed_bytes.store(cache.bytes(), Ordering::Relaxed);
        Ok(cache)
    }

    /// Where CubeCL may write.
    pub(crate) fn kernels(&self) -> PathBuf {
        self.directory.join("kernels")
    }

    /// Vouches for the kernels that have come since the last time; not while CubeCL writes one.
    pub(crate) fn seal(&self) {
        let bytes = self.bytes();
        if self.sealed_bytes.swap(bytes, Ordering::Relaxed) != bytes
            && let Err(error) =
                self.contents().and_then(|seal| fs::write(self.directory.join(SEAL), seal))
        {
            tracing::warn!(%error, "new kernels are not kept for the next start");
        }
    }

    /// Cuts the files back to their sealed lengths, and compares.
    fn is_as_sealed(&self) -> io::Result<bool> {
        let seal = fs::read_to_string(self.directory.join(SEAL))?;
        for (path, line) in files(&self.kernels()).iter().zip(seal.lines().skip(1)) {
            let length = line.split(' ').next().and_then(|length| length.parse().ok());
            let file = File::options().write(true).open(path)?;
            file.set_len(file.metadata()?.len().min(length.unwrap_or(0)))?;
        }
        Ok(self.bytes() <= BYTES_MAX && self.contents()? == seal)
    }

    /// What a seal would say now.
    fn contents(&self) -> io::Result<String> {
        let mut text = self.maker.clone();
        for path in files(&self.kernels()) {
            let bytes = fs::read(&path)?;
            text += &format!("\n{} {} {}", bytes.len(), blake3::hash(&bytes), path.display());
        }
        Ok(text)
    }

    fn bytes(&self) -> u64 {
        files(&self.kernels()).iter().flat_map(fs::metadata).map(|file| file.len()).sum()
    }
}

/// Those in a directory and below it, in order.
fn files(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut all: Vec<_> =
        paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    all.sort();
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a process with that kind of card finds of a file that was sealed with "kernel" in it, and then had `later`.
    fn found(later: &str, kind: &str) -> Option<String> {
        let directory = tempfile::tempdir().expect("a temporary folder");
        let cache = KernelCache::open(directory.path(), "H200").expect("a cache");
        let file = cache.kernels().join("ptx/chunk");
        fs::create_dir_all(cache.kernels().join("ptx")).expect("a folder");
        fs::write(&file, "kernel").expect("a file");
        cache.seal();
        fs::write(&file, later).expect("a file");
        assert!(KernelCache::open(directory.path(), kind).is_err(), "held by two at a time");
        drop(cache);
        KernelCache::open(directory.path(), kind).expect("a cache that is free again");
        fs::read_to_string(file).ok()
    }

    #[test]
    fn only_what_the_same_maker_has_sealed_is_kept() {
        assert_eq!(found("kernel", "H200").as_deref(), Some("kernel"));
        assert_eq!(found("kernel and half of one", "H200").as_deref(), Some("kernel"));
        assert_eq!(found("kennel", "H200"), None);
        assert_eq!(found("kern", "H200"), None);
        assert_eq!(found("kernel", "H200 with another driver"), None);
    }

    #[test]
    fn a_cache_beyond_its_bound_is_emptied() {
        for (bytes, is_kept) in [(BYTES_MAX, true), (BYTES_MAX + 1, false)] {
            let directory = tempfile::tempdir().expect("a temporary folder");
            let cache = KernelCache::open(directory.path(), "H200").expect("a cache");
            let path = cache.kernels().join("chunk");
            fs::create_dir(cache.kernels()).expect("a folder");
            File::create(&path).and_then(|file| file.set_len(bytes)).expect("a file");
            cache.seal();
            drop(cache);
            KernelCache::open(directory.path(), "H200").expect("a cache that is free again");
            assert_eq!(path.exists(), is_kept, "{bytes}");
        }
    }
}
