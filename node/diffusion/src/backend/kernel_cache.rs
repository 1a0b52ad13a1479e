//! The directory in which compiled kernels wait for the next start.
//!
//! CubeCL knows a kernel there by its name alone, has no checksums, and does not expect a second writer. So a card has a
//! directory of its own, which one process holds at a time, and which is emptied when another program, driver or compiler
//! filled it, or when the last process panicked. Without it everything works, and kernels are compiled at each start.
//!
//! The name leaves out which variant of an enum an argument is, so two kernels could pass for one. `make card` holds that
//! none of the real model's do.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

/// CubeCL reads all of it at a start; where there is more, it is emptied then.
const BYTES_MAX: u64 = 256 << 20;

/// A directory that this process holds.
#[derive(Debug)]
pub(super) struct KernelCache {
    directory: PathBuf,
    _lock: File,
}

impl KernelCache {
    /// That of a card under `$XDG_CACHE_HOME/atelier`, or `~/.cache/atelier`; none, with a warning, where it cannot be had.
    #[cfg(feature = "cuda")]
    pub(super) fn of_user(card: &str, kind: &str) -> Option<Self> {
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
        let cache = Self { directory: directory.to_owned(), _lock: lock };
        let program = fs::metadata(std::env::current_exe()?)?;
        let built = program.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
        let maker =
            format!("{kind}\nprogram of {} bytes, built at {}\n", program.len(), built.as_nanos());
        let is_ours = fs::read_to_string(cache.maker()).is_ok_and(|known| known == maker);
        if !is_ours || bytes(&cache.kernels()) > BYTES_MAX {
            if cache.kernels().exists() {
                fs::remove_dir_all(cache.kernels())?;
            }
            fs::write(cache.maker(), maker)?;
        }
        Ok(cache)
    }

    /// Where CubeCL may write.
    pub(super) fn kernels(&self) -> PathBuf {
        self.directory.join("kernels")
    }

    /// Has the next process begin without kernels.
    pub(super) fn distrust(&self) {
        // It is gone already, or nothing can be done about it here.
        let _ = fs::remove_file(self.maker());
    }

    /// The file that says what made the kernels.
    fn maker(&self) -> PathBuf {
        self.directory.join("maker")
    }
}

/// Of all files in a directory and below it.
fn bytes(directory: &Path) -> u64 {
    let of_entry = |entry: fs::DirEntry| match entry.metadata() {
        Ok(known) if known.is_dir() => bytes(&entry.path()),
        known => known.map_or(0, |known| known.len()),
    };
    fs::read_dir(directory).into_iter().flatten().flatten().map(of_entry).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a kernel of so many bytes is still there after `end`, for a process with that kind of card.
    fn is_kept(bytes: u64, end: fn(KernelCache), kind: &str) -> bool {
        let directory = tempfile::tempdir().expect("a temporary folder");
        let cache = KernelCache::open(directory.path(), "H200").expect("a cache");
        let kernel = cache.kernels().join("ptx/chunk");
        fs::create_dir_all(cache.kernels().join("ptx")).expect("a folder");
        File::create(&kernel).and_then(|file| file.set_len(bytes)).expect("a file");
        assert!(KernelCache::open(directory.path(), "A100").is_err(), "held by two at a time");
        end(cache);
        KernelCache::open(directory.path(), kind).expect("a cache that is free again");
        kernel.exists()
    }

    #[test]
    fn kernels_are_kept_only_for_their_maker_and_within_the_bound() {
        assert!(is_kept(BYTES_MAX, drop, "H200"));
        assert!(!is_kept(BYTES_MAX + 1, drop, "H200"));
        assert!(!is_kept(1, drop, "H200 with another driver"));
        assert!(!is_kept(1, |cache| cache.distrust(), "H200"));
    }
}
