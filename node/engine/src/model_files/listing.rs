//! Lists a model's directory and its LoRA library. Follows links, and skips what cannot be used.

use super::loras::{self, FOLDER};
use super::{DIRECTORY_FILES_MAX, FileStamp, LORA_FILES_MAX};
use std::collections::VecDeque;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Directory entries that one listing visits, previews and notes included. Bounds the time spent
/// behind a link to a large tree.
const ENTRIES_MAX: usize = 200_000;

/// The result of listing a directory tree.
#[derive(Debug, Default)]
pub struct Listing {
    /// Regular files, relative to the model's directory, sorted by path.
    pub files: Vec<(PathBuf, FileStamp)>,
    /// Dead links, link cycles and unreadable folders, each with the reason.
    pub skipped: Vec<(PathBuf, String)>,
    /// Whether the listing stopped at a limit.
    pub is_truncated: bool,
}

/// A folder to visit, with the canonical paths of the folders that lead to it.
type Pending = (PathBuf, Vec<PathBuf>);

impl Listing {
    /// Lists every file that is not hidden and not in `loras/`, up to [`DIRECTORY_FILES_MAX`].
    #[must_use]
    pub fn of_model(directory: &Path) -> Listing {
        let wanted = |path: &Path, _| path != Path::new(FOLDER);
        Listing::walk(directory, (PathBuf::new(), Vec::new()), DIRECTORY_FILES_MAX, wanted)
    }

    /// Lists the weights and PEFT configurations below `loras/`, up to [`LORA_FILES_MAX`].
    #[must_use]
    pub fn of_loras(directory: &Path) -> Listing {
        if directory.join(FOLDER).symlink_metadata().is_err() {
            return Listing::default();
        }
        let above = directory.canonicalize().into_iter().collect();
        let wanted = |path: &Path, is_folder| is_folder || loras::is_library_file(path);
        Listing::walk(directory, (FOLDER.into(), above), LORA_FILES_MAX, wanted)
    }

    /// Visits breadth first and in sorted order, so that a truncated listing is reproducible.
    fn walk(
        directory: &Path,
        first: Pending,
        files_max: usize,
        wanted: impl Fn(&Path, bool) -> bool,
    ) -> Listing {
        let (mut listing, mut visited) = (Listing::default(), 0);
        let mut pending = VecDeque::from([first]);
        'walk: while let Some((folder, mut above)) = pending.pop_front() {
            let names = enter(&directory.join(&folder), &mut above).unwrap_or_else(|error| {
                listing.skipped.push((folder.clone(), error.to_string()));
                Vec::new()
            });
            for path in names.into_iter().map(|name| folder.join(name)) {
                visited += 1;
                if visited > ENTRIES_MAX || listing.files.len() > files_max {
                    break 'walk;
                }
                match fs::metadata(directory.join(&path)) {
                    Err(error) => listing.skipped.push((path, error.to_string())),
                    Ok(found) if !wanted(&path, found.is_dir()) => {}
                    Ok(found) if found.is_dir() => pending.push_back((path, above.clone())),
                    Ok(found) if found.is_file() => {
                        listing.files.push((path, FileStamp::of(&found)));
                    }
                    // Opening a named pipe would block.
                    Ok(_) => listing.skipped.push((path, "not a regular file".to_owned())),
                }
            }
        }
        listing.is_truncated = visited > ENTRIES_MAX || listing.files.len() > files_max;
        listing.files.truncate(files_max);
        listing.files.sort();
        listing
    }
}

/// Returns the sorted names in a folder and appends it to `above`. Hidden names are left out: a
/// download leaves `.cache` or `.git`, which differ between machines.
fn enter(folder: &Path, above: &mut Vec<PathBuf>) -> io::Result<Vec<PathBuf>> {
    let canonical = folder.canonicalize()?;
    if above.iter().any(|parent| parent.starts_with(&canonical)) {
        return Err(io::Error::other("a link to a folder that contains it"));
    }
    above.push(canonical);
    let names = fs::read_dir(folder)?.flatten().map(|entry| entry.file_name());
    let visible = names.filter(|name| !name.as_encoded_bytes().starts_with(b"."));
    let mut names: Vec<PathBuf> = visible.take(ENTRIES_MAX + 1).map(PathBuf::from).collect();
    names.sort();
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    fn paths<T>(entries: &[(PathBuf, T)]) -> Vec<String> {
        entries.iter().map(|(path, _)| path.display().to_string()).collect()
    }

    #[test]
    fn a_library_lists_weights_and_skips_dead_links_and_cycles() -> io::Result<()> {
        let folder = tempfile::tempdir()?;
        let root = folder.path();
        fs::create_dir_all(root.join("loras/styles"))?;
        for file in ["index", "loras/a.SFT", "loras/a.png", "loras/styles/b.safetensors"] {
            fs::write(root.join(file), b"x")?;
        }
        symlink("nowhere", root.join("loras/dead.safetensors"))?;
        symlink("..", root.join("loras/styles/cycle"))?;
        symlink("..", root.join("loras/up"))?;
        let library = Listing::of_loras(root);
        assert_eq!(paths(&library.files), ["loras/a.SFT", "loras/styles/b.safetensors"]);
        let skipped = ["loras/dead.safetensors", "loras/up", "loras/styles/cycle"];
        assert_eq!(paths(&library.skipped), skipped);
        assert_eq!(paths(&Listing::of_model(root).files), ["index"]);
        Ok(())
    }

    #[test]
    fn a_listing_stops_at_its_limit() -> io::Result<()> {
        let folder = tempfile::tempdir()?;
        ["a", "b", "c"].iter().try_for_each(|name| fs::write(folder.path().join(name), b""))?;
        let list = |limit| Listing::walk(folder.path(), Pending::default(), limit, |_, _| true);
        assert!(!list(3).is_truncated);
        assert!(list(2).is_truncated);
        assert_eq!(paths(&list(2).files), ["a", "b"]);
        Ok(())
    }
}
