//! The file names that rows choose for their images. All stay below the target directory.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};

use super::index;
use crate::cli::output::files::{check_format, numbered};

/// The limit of most file systems for one component of a path.
const COMPONENT_BYTES_MAX: usize = 255;
/// Each directory of a path is remembered by its whole path, so the cost is quadratic in the depth.
const COMPONENTS_MAX: usize = 32;

/// The names that are taken. It grows with the rows that have one.
pub(super) struct Names {
    directory: PathBuf,
    /// By the path in lower case, because many file systems ignore case.
    taken: HashMap<String, Owner>,
    /// The existing files that rows read, and those that they replace, by canonical path.
    inputs: HashSet<PathBuf>,
    replaced: HashSet<PathBuf>,
}

#[derive(Clone, Copy)]
struct Owner {
    row: u64,
    is_directory: bool,
}

impl Names {
    pub(super) fn new(directory: &Path) -> Self {
        let (taken, inputs, replaced) = Default::default();
        Self { directory: directory.to_owned(), taken, inputs, replaced }
    }

    /// Keeps every row from replacing an input image or a mask.
    pub(super) fn protect(&mut self, input: &Path) -> Result<(), String> {
        let Ok(path) = input.canonicalize() else { return Ok(()) };
        if self.replaced.contains(&path) {
            return Err(replaces_input(input));
        }
        self.inputs.insert(path);
        Ok(())
    }

    /// Reserves the files of a row, and returns their paths relative to the directory.
    pub(super) fn reserve(
        &mut self,
        name: &str,
        images: usize,
        unit: &str,
        row: u64,
    ) -> Result<Vec<PathBuf>, String> {
        let name = relative_png(name)?;
        let files: Vec<_> = (0..images).map(|at| numbered(&name, at, images)).collect();
        for file in &files {
            if file.iter().any(|component| component.len() > COMPONENT_BYTES_MAX) {
                return Err(format!(
                    "it is too long; expected at most {COMPONENT_BYTES_MAX} bytes"
                ));
            }
            check_place(&self.directory, file)?;
            if let Ok(path) = self.directory.join(file).canonicalize() {
                if self.inputs.contains(&path) {
                    return Err(replaces_input(file));
                }
                self.replaced.insert(path);
            }
            for path in file.ancestors().filter(|path| !path.as_os_str().is_empty()) {
                let owner = Owner { row, is_directory: path != file };
                let key = path.to_string_lossy().to_lowercase();
                if let Some(earlier) = self.taken.insert(key, owner)
                    && !(earlier.is_directory && owner.is_directory)
                {
                    let (path, row) = (path.display(), earlier.row);
                    return Err(format!(
                        "{path} is taken by {unit} {row}; names must differ in more than case"
                    ));
                }
            }
        }
        Ok(files)
    }
}

fn replaces_input(file: &Path) -> String {
    format!("a result would replace the input {}; use another --to directory", file.display())
}

/// Refuses a path that leads through a symbolic link or a file, or that names a directory. A link
/// at its end is harmless: writing replaces the link, not its target.
pub(super) fn check_place(directory: &Path, file: &Path) -> Result<(), String> {
    for path in file.ancestors().filter(|path| !path.as_os_str().is_empty()) {
        let Ok(found) = directory.join(path).symlink_metadata() else { continue };
        let what = match path == file {
            true if found.is_dir() => "a directory",
            false if found.is_symlink() => "a symbolic link, which may leave the directory",
            false if !found.is_dir() => "not a directory",
            _ => continue,
        };
        return Err(format!("{} is {what}", directory.join(path).display()));
    }
    Ok(())
}

/// Turns a cell into a relative path that ends with `.png`. Both kinds of slash separate directories.
fn relative_png(name: &str) -> Result<PathBuf, String> {
    let parts: Vec<_> = name.split(['/', '\\']).map(str::trim).collect();
    let has_drive = matches!(parts[0].as_bytes(), [letter, b':'] if letter.is_ascii_alphabetic());
    if parts[0].is_empty() || parts[0] == "~" || has_drive || parts.contains(&"..") {
        return Err(format!("expected a path below the --to directory, got {name:?}"));
    }
    if matches!(parts.last(), Some(&("" | "."))) || name.contains(char::is_control) {
        return Err(format!("expected a file name, got {name:?}"));
    }
    let mut path: PathBuf = parts.into_iter().filter(|part| !matches!(*part, "" | ".")).collect();
    if path.iter().count() > COMPONENTS_MAX {
        return Err(format!("it is too deep; expected fewer than {COMPONENTS_MAX} directories"));
    }
    if path.iter().next().is_some_and(|first| first.eq_ignore_ascii_case(index::FILE)) {
        return Err(format!("{} is the index of the batch; use another name", index::FILE));
    }
    check_format(&path).map_err(|failure| failure.what)?;
    if !path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("png")) {
        path.as_mut_os_string().push(".png");
    }
    Ok(path)
}
