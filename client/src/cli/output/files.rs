//! Validates output paths and writes images atomically.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use atelier_client::{Image, Preview};
use atelier_files::atomic::{self, Durability};

use crate::cli::failure::{Exit, Failure};

/// Writes each image under its name, replacing what was there, and returns the names.
///
/// # Errors
/// When a file cannot be written; files before it stay, the file itself is as it was.
pub(crate) fn write(output: &Path, images: &[Image]) -> anyhow::Result<Vec<PathBuf>> {
    let paths: Vec<_> = (0..images.len()).map(|at| numbered(output, at, images.len())).collect();
    for (path, image) in paths.iter().zip(images) {
        atomic::write(path, &image.bytes, atomic::ORDINARY, Durability::Contents)
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(paths)
}

/// Writes a preview, replacing the one before. It need not outlive a power cut.
///
/// # Errors
/// When the file cannot be written; it is as it was.
pub(crate) fn write_preview(path: &Path, preview: &Preview) -> anyhow::Result<()> {
    atomic::write(path, &preview.png, atomic::ORDINARY, Durability::Unsynced)
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Returns a warning if an image is no PNG, although its file's name says so.
pub(crate) fn format_warning(images: &[Image]) -> Option<String> {
    let other = images.iter().map(|it| &it.artifact.media_type).find(|it| *it != "image/png")?;
    Some(format!("the pool's server returned {other} instead of a PNG; it is saved unchanged"))
}

/// `cat.png` for one image; `cat-0.png`, `cat-1.png` for several.
pub(crate) fn numbered(output: &Path, at: usize, images: usize) -> PathBuf {
    if images == 1 {
        return output.to_owned();
    }
    let mut name: OsString = output.file_stem().unwrap_or_default().to_owned();
    name.push(format!("-{at}"));
    if let Some(extension) = output.extension() {
        name.push(".");
        name.push(extension);
    }
    output.with_file_name(name)
}

/// `-o` of this is standard output.
pub(crate) const STDOUT: &str = "-";
/// Ends of names that promise another format than the one that engines write.
const OTHER_FORMATS: [&str; 10] =
    ["jpg", "jpeg", "jxl", "webp", "avif", "heic", "gif", "bmp", "tif", "tiff"];

/// Refuses a place for a picture as [`check_output`] does, and a name that promises another format.
pub(crate) fn check_picture(output: &Path) -> Result<(), Failure> {
    check_format(output)?;
    check_output(output)
}

/// Refuses a name that promises another format than PNG.
pub(crate) fn check_format(output: &Path) -> Result<(), Failure> {
    let ending = output.extension().map(|ending| ending.to_string_lossy().to_lowercase());
    if let Some(ending) = ending.filter(|ending| OTHER_FORMATS.contains(&ending.as_str())) {
        let what = format!("cannot write {} as .{ending}: images are PNG", output.display());
        let png = output.with_extension("png");
        return Err(Failure::new(Exit::Usage, what).hint(format!("use {}", png.display())));
    }
    Ok(())
}

/// Refuses a place for pictures that cannot be one, before anything is drawn for it.
pub(crate) fn check_output(output: &Path) -> Result<(), Failure> {
    if output == Path::new(STDOUT) {
        return Ok(());
    }
    let refuse = |why, hint: String| {
        let what = format!("cannot write {}: {why}", output.display());
        Err(Failure::new(Exit::Usage, what).hint(hint))
    };
    if output.is_dir() || output.as_os_str().as_encoded_bytes().ends_with(b"/") {
        let file = output.join("image.png");
        return refuse(
            "it is a directory",
            format!("give a file name, such as {}", file.display()),
        );
    }
    let directory = atomic::directory_of(output);
    if !directory.is_dir() {
        return refuse(
            "its directory does not exist",
            format!("create it: mkdir -p {}", directory.display()),
        );
    }
    Ok(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use super::*;

    #[test]
    fn a_preview_replaces_the_one_before() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("preview.png");
        for png in [b"first".to_vec(), b"second".to_vec()] {
            write_preview(&path, &Preview { png: png.clone() }).unwrap();
            assert_eq!(std::fs::read(&path).unwrap(), png);
        }
        assert_eq!(std::fs::read_dir(&folder).unwrap().count(), 1, "nothing is left beside it");
        let nowhere = folder.path().join("missing/preview.png");
        assert!(write_preview(&nowhere, &Preview { png: Vec::new() }).is_err());
    }

    #[test]
    fn several_images_are_numbered_before_the_extension() {
        let name = |output: &str, at, images| numbered(Path::new(output), at, images);
        assert_eq!(name("a/cat.png", 0, 1), Path::new("a/cat.png"));
        assert_eq!(name("a/cat.png", 1, 2), Path::new("a/cat-1.png"));
        assert_eq!(name("cat", 0, 2), Path::new("cat-0"));
        assert_eq!(name("a.b.png", 0, 2), Path::new("a.b-0.png"));
    }
}
