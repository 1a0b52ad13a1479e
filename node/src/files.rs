//! `atelierd files`: the files that an engine would use, for `atelier model add`.

use std::path::Path;
use std::process::ExitCode;

use anyhow::Result;
use atelier_diffusion::ModelPaths;
use serde::Serialize;

use crate::locate;
use crate::model::{self, ManifestBuilder};

#[derive(Serialize)]
struct Report<'a> {
    family: &'a str,
    files: Vec<File<'a>>,
}

#[derive(Serialize)]
struct File<'a> {
    /// The path in the manifest.
    path: &'a str,
    /// The absolute path on this machine.
    source: &'a Path,
}

/// Prints the model's family and files as JSON.
///
/// # Errors
/// A download fails, or the files are not a usable model. Memory is not checked: the model may be
/// meant for other machines.
pub(crate) fn run(paths: &ModelPaths) -> Result<ExitCode> {
    let source = locate::in_foreground(paths)?;
    source.check()?;
    let family = model::family(&source);
    let manifest = ManifestBuilder::new(family, source.root(), source.portable_files())?;
    let mut files: Vec<_> = manifest.paths().map(|(path, source)| File { path, source }).collect();
    files.sort_by_key(|file| file.path);
    println!("{}", serde_json::to_string(&Report { family, files })?);
    Ok(ExitCode::SUCCESS)
}
