//! Classifies the path given as the model, and selects each component's files within it.

use std::path::{Component as PathPart, Path, PathBuf};

use super::component::{Component, TEXT_ENCODER, TRANSFORMER, VAE};
use super::search::{self, Requirement};
use super::{ModelPaths, SourceError};
use crate::loading::LoadError;
use crate::weights::files::{FileSet, Listing};

/// Where the `models` folder is: in an installation of ComfyUI or Forge, in its portable build, in
/// Comfy-Org's repositories, and in an installation of SwarmUI.
const MODELS_FOLDERS: [&str; 4] = ["models", "ComfyUI/models", "split_files", "Models"];
/// Levels that are searched upwards for the `models` folder that contains a path.
const ANCESTORS_MAX: usize = 5;

/// Where a model's components are looked for.
#[derive(Debug)]
pub(super) struct Layout {
    /// The diffusers directory, ComfyUI's `models` folder, or the folder of the files.
    pub(super) root: PathBuf,
    pub(super) is_diffusers: bool,
    /// The path given as the model, if it names the transformer and not a whole directory.
    transformer: Option<PathBuf>,
    /// The folders to search, nearest first.
    bases: Vec<PathBuf>,
}

/// The files of one component.
#[derive(Debug)]
pub(super) struct Selection {
    pub(super) set: FileSet,
    /// Whether they are a diffusers directory's own, and so are described by its `config.json`.
    pub(super) is_standard: bool,
}

impl Layout {
    pub(super) fn of(paths: &ModelPaths) -> Result<Self, LoadError> {
        let path = match (&paths.model, &paths.transformer) {
            (Some(model), _) => existing(model, "--model")?,
            (None, Some(transformer)) => existing(transformer, TRANSFORMER.flag)?,
            (None, None) => return Err(SourceError::NoModel.into()),
        };
        let path = snapshot(path)?;
        if is_diffusers(&path) {
            return Ok(Self::diffusers(path, None));
        }
        let path = absolute(&path);
        let folder = if path.is_dir() { &*path } else { folder_of(&path) };
        if folder.ends_with(TRANSFORMER.name) && is_diffusers(folder_of(folder)) {
            return Ok(Self::diffusers(folder_of(folder).into(), Some(path.clone())));
        }
        let mut bases = vec![folder.to_path_buf()];
        let below = MODELS_FOLDERS.iter().map(|name| path.join(name)).find(|f| has_components(f));
        bases.extend(below.or_else(|| enclosing_models_folder(folder)));
        let root = bases.last().expect("there is at least one").clone();
        let transformer = (!path.is_dir()).then_some(path);
        Ok(Self { root, is_diffusers: false, transformer, bases })
    }

    fn diffusers(root: PathBuf, transformer: Option<PathBuf>) -> Self {
        Self { root, is_diffusers: true, transformer, bases: Vec::new() }
    }

    /// Selects the transformer's files.
    pub(super) fn transformer(&self, given: Option<&Path>) -> Result<Selection, LoadError> {
        self.select(&TRANSFORMER, given.or(self.transformer.as_deref()), None)
    }

    /// Selects the text encoder's or the VAE's files. An all-in-one file provides its own.
    pub(super) fn companion(
        &self,
        component: &Component,
        given: Option<&Path>,
        transformer: &FileSet,
        requirement: Requirement,
    ) -> Result<Selection, LoadError> {
        if given.is_none() && !self.is_diffusers {
            let model = self.transformer.as_deref().map(FileSet::named).transpose()?;
            let mut bundles = model.iter().chain([transformer]);
            if let Some(set) = bundles.find(|set| search::contains(component, set)) {
                return Ok(Selection { set: set.clone(), is_standard: false });
            }
        }
        self.select(component, given, requirement)
    }

    fn select(
        &self,
        component: &Component,
        given: Option<&Path>,
        requirement: Requirement,
    ) -> Result<Selection, LoadError> {
        let set = match given {
            Some(path) => named(component, path)?,
            None if self.is_diffusers => {
                search::in_own_folder(component, &self.root.join(component.name))?
            }
            None => search::in_shared_folders(component, &self.bases, requirement)?,
        };
        Ok(Selection { set, is_standard: given.is_none() && self.is_diffusers })
    }
}

/// The files that a component's flag names: a file, its folder, or a whole diffusers directory.
fn named(component: &Component, path: &Path) -> Result<FileSet, LoadError> {
    let path = snapshot(existing(path, component.flag)?)?;
    if is_diffusers(&path) {
        search::in_own_folder(component, &path.join(component.name))
    } else if path.is_dir() {
        search::in_own_folder(component, &path)
    } else {
        Ok(FileSet::named(&absolute(&path))?)
    }
}

/// Checks that a path given by the user exists.
pub(super) fn existing<'a>(path: &'a Path, flag: &'static str) -> Result<&'a Path, SourceError> {
    match path.metadata() {
        Ok(_) => Ok(path),
        Err(source) => Err(SourceError::Read { path: path.into(), flag, source }),
    }
}

/// The folder that contains a path.
pub(super) fn folder_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

/// An absolute path without `..`, so that its ancestors are its enclosing folders.
///
/// A link to a file is kept: its name and neighbors describe the model, and its target's may not.
fn absolute(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.into());
    if !path.components().any(|part| part == PathPart::ParentDir) {
        return path;
    }
    let resolved = match path.file_name() {
        Some(name) => folder_of(&path).canonicalize().map(|folder| folder.join(name)),
        None => path.canonicalize(),
    };
    resolved.unwrap_or(path)
}

/// A directory that lacks only `model_index.json` also counts, so that the error names that file.
fn is_diffusers(path: &Path) -> bool {
    path.join("model_index.json").symlink_metadata().is_ok()
        || path.join("scheduler").is_dir() && path.join("transformer/config.json").exists()
}

fn has_components(folder: &Path) -> bool {
    let mut names = [TRANSFORMER, TEXT_ENCODER, VAE].into_iter().flat_map(|c| c.folders.concat());
    names.any(|name| folder.join(name).is_dir())
}

/// The `models` folder above a folder such as `models/diffusion_models/z-image`.
fn enclosing_models_folder(folder: &Path) -> Option<PathBuf> {
    let is_inside = |folder: &&Path| {
        let mut siblings = [TEXT_ENCODER, VAE].into_iter().flat_map(|c| c.folders.concat());
        TRANSFORMER.folders.concat().iter().any(|name| folder.ends_with(name))
            && siblings.any(|name| folder_of(folder).join(name).is_dir())
    };
    folder.ancestors().take(ANCESTORS_MAX).find(is_inside).map(|found| folder_of(found).into())
}

/// Resolves a repository in the Hugging Face cache (`models--org--name`) to the snapshot of `main`,
/// or to its only snapshot. Returns any other path unchanged.
fn snapshot(path: &Path) -> Result<PathBuf, LoadError> {
    let snapshots = path.join("snapshots");
    if is_diffusers(path) || has_components(path) || !snapshots.is_dir() {
        return Ok(path.into());
    }
    let mut candidates = Listing::read(&snapshots)?.folders;
    let main = std::fs::read_to_string(path.join("refs/main")).unwrap_or_default();
    let main = snapshots.join(main.trim());
    if candidates.contains(&main) {
        return Ok(main);
    }
    if candidates.len() > 1 {
        let ambiguous =
            SourceError::Ambiguous { component: "snapshot", candidates, flag: "--model" };
        return Err(ambiguous.into());
    }
    Ok(candidates.pop().unwrap_or_else(|| path.into()))
}
