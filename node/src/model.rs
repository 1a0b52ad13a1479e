//! Builds a model's manifest from the bytes that the loader reads, so weights are read only once.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use atelier_diffusion::{ModelSource, VariantOrigin as Found};
use atelier_engine::model_files::{
    Blob, Digest, FileStamp, Listing, Manifest, ModelFile, ModelFiles,
};
use atelier_state::registry::VariantOrigin;

/// Returns the family that a model's label begins with.
pub(crate) fn family(source: &ModelSource) -> &'static str {
    if source.is_guided() { "z-image" } else { "z-image-turbo" }
}

/// Returns what decided a model's variant, as the cluster records it.
pub(crate) fn variant_origin(source: &ModelSource) -> VariantOrigin {
    match source.variant_origin() {
        Found::Setting => VariantOrigin::Setting,
        Found::Schedule => VariantOrigin::Schedule,
        Found::FileName => VariantOrigin::FileName,
        _ => VariantOrigin::Guess,
    }
}

/// Lists every file of a stored version, after its path in the manifest.
pub(crate) fn stored_files(directory: &Path) -> Vec<(String, PathBuf)> {
    let files = Listing::of_model(directory).files.into_iter();
    files.map(|(path, _)| (path.to_string_lossy().into_owned(), directory.join(path))).collect()
}

/// Hashes a model's files while they are loaded.
pub(crate) struct ManifestBuilder {
    family: &'static str,
    pub(crate) variant_origin: Option<VariantOrigin>,
    root: PathBuf,
    entries: Vec<Entry>,
    /// Links to one file share an element.
    contents: Vec<Content>,
}

struct Entry {
    /// The path in the manifest.
    path: String,
    /// The absolute path of the file.
    source: PathBuf,
    /// An index into `contents`.
    content: usize,
}

struct Content {
    /// The path without links.
    path: PathBuf,
    /// Taken before the file was read.
    stamp: FileStamp,
    hasher: blake3::Hasher,
}

impl ManifestBuilder {
    /// Starts a manifest of `files`, each after its path in the manifest. Reads none of them.
    ///
    /// # Errors
    /// A file is missing, or the paths are not valid in a manifest.
    pub(crate) fn new(
        family: &'static str,
        root: &Path,
        files: &[(String, PathBuf)],
    ) -> Result<ManifestBuilder> {
        let root = root.canonicalize().unwrap_or_else(|_| root.to_owned());
        let mut builder = ManifestBuilder {
            family,
            variant_origin: None,
            root,
            entries: Vec::new(),
            contents: Vec::new(),
        };
        for (path, source) in files {
            builder.add(path, source).with_context(|| unreadable(source))?;
        }
        // Invalid paths are reported before the load, which takes minutes.
        builder.manifest()?;
        Ok(builder)
    }

    fn add(&mut self, path: &str, source: &Path) -> io::Result<()> {
        let (target, stamp) = (source.canonicalize()?, FileStamp::of(&fs::metadata(source)?));
        let known = self.contents.iter().position(|content| content.path == target);
        let content = known.unwrap_or_else(|| {
            self.contents.push(Content { path: target, stamp, hasher: blake3::Hasher::new() });
            self.contents.len() - 1
        });
        let source = std::path::absolute(source)?;
        self.entries.push(Entry { path: path.to_owned(), source, content });
        Ok(())
    }

    /// Returns each file's path in the manifest and its absolute path.
    pub(crate) fn paths(&self) -> impl Iterator<Item = (&str, &Path)> {
        self.entries.iter().map(|entry| (&*entry.path, &*entry.source))
    }

    /// Returns the size of the distinct files.
    pub(crate) fn bytes(&self) -> u64 {
        self.contents.iter().map(|content| content.stamp.bytes).sum()
    }

    /// Hashes the next bytes that the loader has read from a file.
    pub(crate) fn see(&mut self, path: &Path, bytes: &[u8]) {
        let Ok(path) = std::path::absolute(path) else { return };
        let Some(entry) = self.entries.iter().find(|entry| entry.source == path) else { return };
        let Content { stamp, hasher, .. } = &mut self.contents[entry.content];
        // A file that holds several components is read once for each.
        if hasher.count() < stamp.bytes {
            hasher.update_rayon(bytes);
        }
    }

    /// Hashes the files that the loader did not show, and returns the model's label and files.
    ///
    /// # Errors
    /// A file cannot be read, or was written to meanwhile, so that the loaded content is unknown.
    pub(crate) fn finish(mut self) -> Result<(String, ModelFiles)> {
        self.contents.iter_mut().try_for_each(Content::complete)?;
        let manifest = self.manifest()?.with_variant_origin(self.variant_origin);
        let mut files: Vec<ModelFile> = Vec::new();
        for Entry { source, content, .. } in self.entries {
            if files.iter().all(|file| file.path != source) {
                let Content { stamp, hasher, .. } = &self.contents[content];
                let digest = hasher.finalize().into();
                files.push(ModelFile { path: source, stamp: *stamp, digest });
            }
        }
        let (label, manifest) = (manifest.label().to_string(), Some(manifest));
        Ok((label, ModelFiles { directory: self.root, files, manifest, ..ModelFiles::default() }))
    }

    fn manifest(&self) -> Result<Manifest> {
        let files = self.entries.iter().map(|entry| {
            let Content { stamp, hasher, .. } = &self.contents[entry.content];
            let digest = Digest(hasher.finalize().into());
            (entry.path.clone(), Blob { digest, bytes: stamp.bytes })
        });
        Manifest::new(self.family, files).context("cannot use the model's files")
    }
}

impl Content {
    /// Reads the file unless the loader showed it, and checks that it has not changed.
    fn complete(&mut self) -> Result<()> {
        let Content { path, stamp, hasher } = self;
        if hasher.count() == 0 {
            let read = File::open(&*path).and_then(|file| hasher.update_reader(file).map(drop));
            read.with_context(|| unreadable(path))?;
        }
        let now = FileStamp::of(&fs::metadata(&*path).with_context(|| unreadable(path))?);
        ensure!(
            now.is_unmodified_since(*stamp) && hasher.count() == stamp.bytes,
            "{} was written to while it was loaded; restart when the write has finished",
            path.display()
        );
        Ok(())
    }
}

fn unreadable(path: &Path) -> String {
    format!("cannot read {}", path.display())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use super::*;

    fn model() -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("weights"), b"weights").unwrap();
        std::os::unix::fs::symlink("weights", folder.path().join("link")).unwrap();
        folder
    }

    fn builder(root: &Path) -> ManifestBuilder {
        ManifestBuilder::new("toy", root, &stored_files(root)).unwrap()
    }

    #[test]
    fn the_digest_is_of_what_the_loader_read_first() {
        let folder = model();
        let digests = |shown: &[(&str, &str)]| {
            let mut builder = builder(folder.path());
            for (name, text) in shown {
                builder.see(&folder.path().join(name), text.as_bytes());
            }
            let sources = builder.finish().unwrap().1.sources();
            sources.into_iter().map(|(blob, ..)| blob.digest.0).collect::<Vec<_>>()
        };
        assert_eq!(digests(&[]), [*blake3::hash(b"weights").as_bytes(); 2]);
        let shown = [("weights", "WEI"), ("other", "x"), ("weights", "GHTS"), ("link", "weights")];
        assert_eq!(digests(&shown), [*blake3::hash(b"WEIGHTS").as_bytes(); 2]);
    }

    #[test]
    fn a_model_that_is_written_to_while_it_is_loaded_is_refused() {
        let folder = model();
        let builder = builder(folder.path());
        fs::write(folder.path().join("weights"), b"longer weights").unwrap();
        let error = builder.finish().unwrap_err().to_string();
        assert!(error.contains("weights was written to"), "{error}");
    }
}
