//! Writes a set of generated files, without overwriting any.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use crate::cli::failure::{Exit, Failure};

/// A file that is yet to be written.
pub(crate) struct NewFile {
    pub(crate) name: String,
    pub(crate) text: String,
    mode: u32,
}

impl NewFile {
    /// A file that only its owner can read.
    pub(crate) fn secret(name: &str, text: String) -> NewFile {
        NewFile { name: name.to_owned(), text, mode: 0o600 }
    }

    pub(crate) fn public(name: &str, text: String) -> NewFile {
        NewFile { name: name.to_owned(), text, mode: 0o644 }
    }
}

/// Writes the files and returns their paths. Writes none if one of them exists.
pub(crate) fn write_all(directory: &Path, files: &[NewFile]) -> Result<Vec<String>, Failure> {
    std::fs::create_dir_all(directory).map_err(|error| {
        let what = format!("cannot create the directory {}: {error}", directory.display());
        Failure::new(Exit::Failed, what).hint("choose another --directory")
    })?;
    let paths: Vec<_> = files.iter().map(|file| directory.join(&file.name)).collect();
    if let Some(path) = paths.iter().find(|path| path.symlink_metadata().is_ok()) {
        return Err(not_written(path, &"it already exists"));
    }
    for (file, path) in files.iter().zip(&paths) {
        let opened = OpenOptions::new().write(true).create_new(true).mode(file.mode).open(path);
        let written = opened.and_then(|mut opened| opened.write_all(file.text.as_bytes()));
        written.map_err(|error| not_written(path, &error))?;
    }
    Ok(paths.iter().map(|path| path.display().to_string()).collect())
}

fn not_written(path: &Path, why: &dyn std::fmt::Display) -> Failure {
    Failure::new(Exit::Conflict, format!("{} was not written: {why}", path.display()))
        .hint("choose another --directory, or move the file; existing files are never overwritten")
}
