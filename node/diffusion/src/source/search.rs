//! Finds a component's weights among other files, by the contents of their headers.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::component::{Component, TRANSFORMER};
use super::error::explain;
use super::shapes::{Shapes, is_lookalike};
use super::{SourceError, quantization};
use crate::loading::LoadError;
use crate::weights::files::{FileSet, Files, Listing, choose};
use crate::weights::{WeightsError, names};

/// Levels of subfolders that are searched below a folder such as `diffusion_models`.
const DEPTH_MAX: usize = 3;

/// A `config.json` entry that a candidate's shapes must imply, so that it fits the transformer.
pub(super) type Requirement = Option<(&'static str, usize)>;

/// The weights in a folder that is meant for this component alone.
///
/// Refuses a second model beside the standard files, such as a fine-tune, instead of ignoring it.
pub(super) fn in_own_folder(component: &Component, folder: &Path) -> Result<FileSet, LoadError> {
    let (chosen, others) = match choose(folder, component.stem) {
        Ok(found) => found,
        Err(error @ WeightsError::NoIndex { .. }) => {
            let mut search = Search::new(component, None);
            search.visit(folder, 0);
            return search.only()?.ok_or_else(|| error.into());
        }
        Err(error) => return Err(error.into()),
    };
    let mut rivals = Vec::new();
    for set in others {
        if !is_variant(component, &set) && contains(component, &set) {
            rivals.push(set);
        } else {
            tracing::warn!(path = %set.path.display(), "ignoring an extra file of weights");
        }
    }
    if rivals.is_empty() {
        return Ok(chosen);
    }
    rivals.insert(0, chosen);
    Err(component.ambiguous(rivals).into())
}

/// Whether a name marks the same weights in another precision, as `model.fp16.safetensors` does.
fn is_variant(component: &Component, set: &FileSet) -> bool {
    let name = set.name();
    let is_precision = |part: &str| matches!(part, "fp32" | "fp16" | "bf16" | "fp8");
    set.is_numbered_shard() || name.starts_with(component.stem) && name.split('.').any(is_precision)
}

/// Whether the files can be read and contain the component.
pub(super) fn contains(component: &Component, set: &FileSet) -> bool {
    Files::of(set).is_ok_and(|files| Shapes::of(component, &files.only(component.name)).is_some())
}

/// The only match in the first of `bases` that has one, directly or in the component's subfolders.
pub(super) fn in_shared_folders(
    component: &Component,
    bases: &[PathBuf],
    requirement: Requirement,
) -> Result<FileSet, LoadError> {
    let mut search = Search::new(component, requirement);
    for base in bases {
        search.visit(base, 0);
        for names in component.folders {
            for folder in names.iter().map(|name| base.join(name)).filter(|f| f.is_dir()) {
                search.visit(&folder, DEPTH_MAX);
            }
            if let Some(set) = search.only()? {
                return Ok(set);
            }
        }
    }
    Err(LoadError::Source(SourceError::NotFound {
        component: component.label,
        folder: bases.last().cloned().unwrap_or_default(),
        flag: component.flag,
        unreadable: search.unreadable,
    }))
}

struct Search<'a> {
    component: &'a Component,
    requirement: Requirement,
    /// Resolved paths, so that links to one file or folder count once.
    seen: BTreeSet<PathBuf>,
    matches: Vec<FileSet>,
    unreadable: Vec<String>,
}

impl<'a> Search<'a> {
    fn new(component: &'a Component, requirement: Requirement) -> Self {
        let (seen, matches, unreadable) = Default::default();
        Self { component, requirement, seen, matches, unreadable }
    }

    fn visit(&mut self, folder: &Path, depth: usize) {
        let listing = match Listing::read(folder) {
            Ok(listing) => listing,
            Err(error) => return self.skip(error),
        };
        for (_, error) in listing.broken {
            self.skip(error);
        }
        for set in listing.sets {
            if set.is_numbered_shard() || !self.is_new(&set.path) {
                continue;
            }
            match Files::of(&set).and_then(|files| self.accepts(files)) {
                Ok(true) => self.matches.push(set),
                Ok(false) => {}
                Err(error) => self.skip(error),
            }
        }
        for folder in listing.folders {
            if depth > 0 && self.is_new(&folder) {
                self.visit(&folder, depth - 1);
            }
        }
    }

    fn is_new(&mut self, path: &Path) -> bool {
        self.seen.insert(path.canonicalize().unwrap_or_else(|_| path.into()))
    }

    fn accepts(&self, files: Files) -> Result<bool, WeightsError> {
        // Another model's all-in-one file may have a VAE of the same shapes but other latents.
        let is_bundle =
            files.stored.iter().any(|stored| names::owner(&stored.name) == Some(TRANSFORMER.name));
        if is_bundle && self.component.name != TRANSFORMER.name {
            return Ok(false);
        }
        let files = files.only(self.component.name);
        let fits = |shapes: Shapes| self.requirement.is_none_or(|(key, n)| shapes.has(key, n));
        let Some(shapes) = Shapes::of(self.component, &files) else {
            // An unsupported quantisation can hide the shapes, so report why the file is skipped.
            return quantization::check_tensors(self.component, &files).map(|()| false);
        };
        Ok(fits(shapes) && !is_lookalike(&files))
    }

    fn skip(&mut self, error: WeightsError) {
        let error = explain(error.into()).to_string();
        tracing::warn!(error, "skipping a file that cannot be read");
        self.unreadable.push(error);
    }

    /// The match so far, if any; an error if there are several.
    fn only(&mut self) -> Result<Option<FileSet>, SourceError> {
        match self.matches.len() {
            0 | 1 => Ok(self.matches.pop()),
            _ => Err(self.component.ambiguous(std::mem::take(&mut self.matches))),
        }
    }
}
