//! Distinguishes a Hugging Face id from a local path.

use std::fmt;
use std::path::Path;

/// Marks a name as an id even if a local path has the same name.
const SCHEME: &str = "hf://";
/// The hub's limit for the name of an owner or a repository.
const NAME_BYTES_MAX: usize = 96;
const DEFAULT_REVISION: &str = "main";
/// Extensions of the single files that an id may name.
const EXTENSIONS: [&str; 4] = ["safetensors", "sft", "gguf", "json"];

/// A model repository on the hub, or one file in it: `OWNER/NAME[/FILE][@REVISION]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HubId {
    /// `OWNER/NAME`.
    pub repository: String,
    /// A path within the repository.
    pub file: Option<String>,
    /// A branch, tag or commit.
    pub revision: String,
}

impl HubId {
    /// Reads a setting as an id, unless its first component exists locally. A mistyped
    /// `models/z-imgae` is therefore reported as a missing path and is not sent to the hub.
    #[must_use]
    pub fn of_path(path: &Path) -> Option<HubId> {
        let text = path.to_str()?;
        let first = text.split('/').next()?;
        let is_local = !text.starts_with(SCHEME) && Path::new(first).symlink_metadata().is_ok();
        if is_local { None } else { HubId::parse(text) }
    }

    /// Parses an id without looking at the disk.
    #[must_use]
    pub fn parse(text: &str) -> Option<HubId> {
        let text = text.strip_prefix(SCHEME).unwrap_or(text);
        let (path, revision) = text.split_once('@').unwrap_or((text, DEFAULT_REVISION));
        let mut parts = path.splitn(3, '/');
        let (owner, name, file) = (parts.next()?, parts.next()?, parts.next());
        let is_file = |file: &str| {
            let extension = file.rsplit_once('.').map_or("", |(_, extension)| extension);
            HubId::is_safe_path(file) && EXTENSIONS.contains(&&*extension.to_ascii_lowercase())
        };
        let is_valid = is_name(owner)
            && is_name(name)
            && file.is_none_or(is_file)
            && HubId::is_safe_path(revision);
        is_valid.then(|| HubId {
            repository: format!("{owner}/{name}"),
            file: file.map(str::to_owned),
            revision: revision.to_owned(),
        })
    }

    /// Returns whether a relative path stays inside the directory that it is joined to.
    #[must_use]
    pub fn is_safe_path(path: &str) -> bool {
        path.split('/').all(|part| !["", ".", ".."].contains(&part))
            && !path.contains(|c: char| c.is_control() || c == '\\')
    }
}

impl fmt::Display for HubId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.repository)?;
        if let Some(file) = &self.file {
            write!(f, "/{file}")?;
        }
        if self.revision == DEFAULT_REVISION { Ok(()) } else { write!(f, "@{}", self.revision) }
    }
}

/// `--` separates owner and name in the cache, so the hub does not allow it.
fn is_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
        && name.trim_matches(['-', '.']) == name
        && !name.contains("--")
        && !name.contains("..")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_names_a_repository_and_optionally_a_file_and_a_revision() {
        let id = HubId::parse("a/b-1.0/q/z.gguf@refs/pr/1").expect("an id");
        let parts = (&*id.repository, id.file.as_deref(), &*id.revision);
        assert_eq!(parts, ("a/b-1.0", Some("q/z.gguf"), "refs/pr/1"));
        assert_eq!(id.to_string(), "a/b-1.0/q/z.gguf@refs/pr/1");
        assert_eq!(HubId::parse("hf://a/b"), HubId::parse("a/b@main"));
        let paths = ["model", "/a/b", "./a", "../a", "~/a", "a/", "a/b/c", "a b/c", "a--b/c"];
        for text in paths.into_iter().chain(["a/b@", "a/b@../c", "a/b/../c.gguf"]) {
            assert_eq!(HubId::parse(text), None, "{text}");
        }
    }

    #[test]
    fn a_name_in_a_local_directory_is_a_path() {
        // Tests run in the crate's directory, which has `src`.
        assert_eq!(HubId::of_path(Path::new("src/typo")), None);
        assert!(HubId::of_path(Path::new("hf://src/typo")).is_some());
        assert!(HubId::of_path(Path::new("Tongyi-MAI/Z-Image-Turbo")).is_some());
    }
}
