//! The files that count towards a model's name, and their digests.
//!
//! Owns the account that the peer compares with the disk later on. It must not know what is in the
//! files.

mod inventory;

pub(crate) use inventory::Inventory;

use std::fs;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use atelier_peer::model_files::{FileStamp, ModelFile, ModelFiles, NOT_HASHED};
use inventory::{Entry, Role};

/// Read at a time.
const PIECE_BYTES: usize = 1 << 20;
/// The end of a sampled LoRA that counts towards the name. LoRAs of one rank share their size and
/// often their header, but not their last values.
const SAMPLE_BYTES: u64 = 16 << 10;

/// The account of a model while its files are loaded.
///
/// The loader reads most bytes, and shows them file by file. What it does not show is read here. So
/// nothing is read twice.
pub(crate) struct Account {
    directory: PathBuf,
    files: Vec<Entry>,
    /// Set if a whole directory counts. Its name is one hash over all files in the order of their
    /// paths, which is the loader's order too.
    all: Option<blake3::Hasher>,
    /// The digests of the first files, in order.
    done: Vec<[u8; 32]>,
    /// The file behind them, as far as it was shown.
    open: Option<(blake3::Hasher, u64)>,
    failed: Option<anyhow::Error>,
}

impl Account {
    /// Begins the account of these files.
    pub(crate) fn new(inventory: Inventory) -> Account {
        let Inventory { directory, files, is_whole } = inventory;
        let all = is_whole.then(blake3::Hasher::new);
        Account { directory, files, all, done: Vec::new(), open: None, failed: None }
    }

    /// Sees bytes that the loader has read.
    pub(crate) fn see(&mut self, path: &Path, bytes: &[u8]) {
        let Some(at) = self.files.iter().position(|file| file.source == path) else { return };
        // A file that holds several components is shown once for each.
        if at < self.done.len() || self.failed.is_some() {
            return;
        }
        self.failed = self.take(at, bytes).err();
    }

    /// The model's name with a digest of everything in it, and the account of each file. Peers that say the same draw
    /// from equal weights.
    ///
    /// # Errors
    /// A file in use cannot be read, or was written to since it was looked at: then nobody knows
    /// which content was loaded.
    pub(crate) fn finish(mut self, name: &str) -> Result<(String, ModelFiles)> {
        if let Some(error) = self.failed.take() {
            return Err(error);
        }
        let shown = self.done.len();
        self.close_up_to(self.files.len())?;
        let all = self.all.take().unwrap_or_else(|| self.hash_of_contents(shown));
        let name = format!("{name}@{}", &all.finalize().to_hex()[..12]);
        let file = |(Entry { path, stamp, role, .. }, digest)| {
            let digest = if role == Role::SampledLora { NOT_HASHED } else { digest };
            ModelFile { path, stamp, digest }
        };
        let files = self.files.into_iter().zip(self.done).map(file).collect();
        Ok((name, ModelFiles { directory: self.directory, files }))
    }

    /// Hashes the digests without the paths, which differ between machines: the weights in the
    /// order of their components, then the other files in use, then the LoRAs with their names.
    fn hash_of_contents(&self, shown: usize) -> blake3::Hasher {
        let mut parts = Vec::new();
        for (file, digest) in self.files.iter().zip(&self.done) {
            parts.push((if file.role == Role::InUse { Path::new("") } else { &file.path }, digest));
        }
        parts[shown..].sort();
        let mut all = blake3::Hasher::new();
        for (name, digest) in parts {
            all.update(name.as_os_str().as_encoded_bytes()).update(&[0]).update(digest);
        }
        all
    }

    fn take(&mut self, mut at: usize, bytes: &[u8]) -> Result<()> {
        if self.all.is_none() && at > self.done.len() {
            let next = self.done.len() + usize::from(self.open.is_some());
            self.files[next..=at].rotate_right(1);
            at = next;
        }
        self.close_up_to(at)?;
        self.feed(bytes);
        let is_complete =
            self.open.as_ref().is_some_and(|(_, seen)| *seen >= self.files[at].stamp.bytes);
        if is_complete { self.close_up_to(at + 1) } else { Ok(()) }
    }

    /// Finishes the files before one: what was shown of them, and by reading the others.
    fn close_up_to(&mut self, at: usize) -> Result<()> {
        while self.done.len() < at {
            let file = self.files[self.done.len()].clone();
            let completed = self.complete(&file);
            let (digest, _) = self.open.take().unwrap_or_else(|| self.start());
            self.done.push(digest.finalize().into());
            match completed {
                Err(error) if file.role != Role::InUse => {
                    tracing::warn!(error = format!("{error:#}"), "a file's digest is unreliable");
                }
                completed => completed?,
            }
        }
        Ok(())
    }

    /// Reads the next file unless it was shown, and checks that it has not changed.
    fn complete(&mut self, file: &Entry) -> Result<()> {
        let is_sampled = file.role == Role::SampledLora;
        let skipped = if is_sampled { file.stamp.bytes.saturating_sub(SAMPLE_BYTES) } else { 0 };
        let unreadable = || format!("cannot read {}", file.source.display());
        if self.open.is_none() {
            self.read(&file.source, skipped).with_context(unreadable)?;
        }
        let seen = self.open.as_ref().map_or(0, |(_, seen)| *seen);
        let now = FileStamp::of(&fs::metadata(&file.source).with_context(unreadable)?);
        if !now.is_unmodified_since(file.stamp) || skipped + seen != file.stamp.bytes {
            bail!(
                "{} was written to while it was loaded; restart when the write has finished",
                file.source.display()
            );
        }
        Ok(())
    }

    /// Opens the next file in the account.
    fn start(&mut self) -> (blake3::Hasher, u64) {
        let Entry { path, stamp, .. } = &self.files[self.done.len()];
        if let Some(all) = &mut self.all {
            let name = path.to_string_lossy();
            all.update(name.as_bytes()).update(&[0]).update(&stamp.bytes.to_le_bytes());
        }
        (blake3::Hasher::new(), 0)
    }

    /// Hashes a piece of the open file, alone and as a part of all.
    fn feed(&mut self, bytes: &[u8]) {
        let (mut alone, before) = self.open.take().unwrap_or_else(|| self.start());
        if let Some(all) = &mut self.all {
            all.update(bytes);
        }
        alone.update(bytes);
        self.open = Some((alone, before + bytes.len() as u64));
    }

    fn read(&mut self, path: &Path, skipped: u64) -> io::Result<()> {
        let mut file = fs::File::open(path)?;
        file.seek(SeekFrom::Start(skipped))?;
        let mut piece = vec![0; PIECE_BYTES];
        loop {
            let bytes = file.read(&mut piece)?;
            if bytes == 0 {
                return Ok(());
            }
            self.feed(&piece[..bytes]);
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use super::*;

    fn model() -> tempfile::TempDir {
        let folder = tempfile::Builder::new().prefix("toy").tempdir().expect("a folder");
        fs::create_dir(folder.path().join("vae")).expect("a folder");
        fs::write(folder.path().join("vae/weights"), b"weights").expect("a file");
        fs::write(folder.path().join("index"), b"index").expect("a file");
        folder
    }

    fn whole(root: &Path) -> Account {
        Account::new(Inventory::list(root, &[root.join("vae/weights")], true).unwrap())
    }

    /// Names a model that consists of the files that the loader shows, in that order.
    fn selected(root: &Path, shown: &[&str]) -> (String, ModelFiles) {
        let mut in_use: Vec<_> = shown.iter().map(|name| root.join(name)).collect();
        in_use.sort();
        in_use.dedup();
        let mut account = Account::new(Inventory::list(root, &in_use, false).unwrap());
        for path in shown.iter().map(|name| root.join(name)) {
            fs::read(&path).unwrap().chunks(2).for_each(|piece| account.see(&path, piece));
        }
        account.finish("toy").unwrap()
    }

    #[test]
    fn single_files_are_named_by_content_and_role_and_not_by_path() {
        let (here, there) = (model(), model());
        fs::rename(there.path().join("index"), there.path().join("z")).unwrap();
        fs::write(there.path().join("another model"), b"unused").unwrap();
        let (name, files) = selected(here.path(), &["index", "vae/weights"]);
        assert_eq!(files.files[1].path, here.path().join("vae/weights"));
        assert_eq!(files.files[1].digest, *blake3::hash(b"weights").as_bytes());
        assert_eq!(selected(there.path(), &["z", "vae/weights"]).0, name);
        assert_eq!(selected(there.path(), &["z", "z", "vae/weights"]).0, name, "shown twice");
        assert_ne!(selected(there.path(), &["vae/weights", "z"]).0, name, "roles are swapped");
        fs::create_dir(there.path().join("loras")).unwrap();
        fs::write(there.path().join("loras/ink.sft"), b"ink").unwrap();
        assert_ne!(selected(there.path(), &["z", "vae/weights"]).0, name, "LoRAs count");
    }

    #[test]
    fn a_large_library_is_sampled_instead_of_hashed() {
        use std::os::unix::fs::FileExt;
        let folder = model();
        fs::create_dir(folder.path().join("loras")).unwrap();
        // A sparse file, which takes no disk space.
        let lora = fs::File::create(folder.path().join("loras/ink.sft")).unwrap();
        let named = |last: &[u8]| {
            lora.write_all_at(last, inventory::HASHED_BYTES_MAX).unwrap();
            whole(folder.path()).finish("toy").unwrap()
        };
        let (name, files) = named(b"a");
        assert_eq!(files.lora("ink").unwrap().digest, NOT_HASHED);
        lora.write_all_at(b"not read", 0).unwrap();
        assert_eq!(named(b"a").0, name);
        assert_ne!(named(b"b").0, name);
    }

    #[test]
    fn dead_links_and_stray_files_do_not_stop_a_load() {
        let folder = model();
        let (name, _) = whole(folder.path()).finish("toy").unwrap();
        std::os::unix::fs::symlink("nowhere", folder.path().join("dead")).unwrap();
        assert_eq!(whole(folder.path()).finish("toy").unwrap().0, name);
        let account = whole(folder.path());
        fs::remove_file(folder.path().join("index")).unwrap();
        account.finish("toy").expect("`index` is not in use");
    }

    #[test]
    fn a_model_is_named_by_everything_in_it() {
        let folder = model();
        let (name, files) = whole(folder.path()).finish("toy").unwrap();
        let mut all = blake3::Hasher::new();
        for (path, content) in [("index", &b"index"[..]), ("vae/weights", b"weights")] {
            all.update(path.as_bytes()).update(&[0]).update(&(content.len() as u64).to_le_bytes());
            all.update(content);
        }
        assert_eq!(name, format!("toy@{}", &all.finalize().to_hex()[..12]));
        let paths: Vec<_> = files.files.iter().map(|file| file.path.to_str().unwrap()).collect();
        assert_eq!(paths, ["index", "vae/weights"]);
        assert_eq!(files.files[1].digest, *blake3::hash(b"weights").as_bytes());

        fs::write(folder.path().join("vae/weights"), b"Weights").unwrap();
        let (other, _) = whole(folder.path()).finish("toy").unwrap();
        assert_ne!(other, name);
    }

    #[test]
    fn what_a_download_hides_is_no_part_of_a_model() {
        let folder = model();
        let named = || whole(folder.path()).finish("toy").unwrap();
        let bare = named();
        fs::create_dir(folder.path().join(".cache")).unwrap();
        fs::write(folder.path().join(".cache/weights.metadata"), b"today").unwrap();
        fs::write(folder.path().join("vae/.DS_Store"), b"icons").unwrap();
        assert_eq!(named(), bare);
    }

    #[test]
    fn what_the_loader_shows_is_not_read_again() {
        let folder = model();
        let path = folder.path().join("vae/weights");
        let (name, files) = whole(folder.path()).finish("toy").unwrap();
        let mut account = whole(folder.path());
        account.see(&path, b"wei");
        account.see(&path, b"ghts");
        // A second pass, and what lies elsewhere, change nothing.
        account.see(&folder.path().join("index"), b"index");
        account.see(Path::new("/elsewhere"), b"bytes");
        assert_eq!(account.finish("toy").unwrap(), (name.clone(), files));

        let mut account = whole(folder.path());
        account.see(&path, b"WEIGHTS");
        let (other, files) = account.finish("toy").unwrap();
        assert_ne!(other, name, "the account is of what was loaded");
        assert_eq!(files.files[1].digest, *blake3::hash(b"WEIGHTS").as_bytes());

        let mut account = whole(folder.path());
        account.see(&path, b"half");
        let error = format!("{:#}", account.finish("toy").expect_err("a part of it"));
        assert!(error.contains("vae/weights was written to"), "{error}");
    }

    #[test]
    fn a_model_that_is_written_to_while_it_is_loaded_is_refused() {
        let folder = model();
        let looked = whole(folder.path());
        fs::write(folder.path().join("vae/weights"), b"longer weights").unwrap();
        let error = format!("{:#}", looked.finish("toy").expect_err("which one was loaded?"));
        assert!(error.contains("vae/weights was written to"), "{error}");
        fs::remove_dir_all(folder.path().join("vae")).unwrap();
        fs::remove_file(folder.path().join("index")).unwrap();
        let in_use = [folder.path().join("vae/weights")];
        let error = Inventory::list(folder.path(), &in_use, true).map(drop).expect_err("gone");
        assert!(format!("{error:#}").contains("vae"), "{error:#}");
    }
}
