//! `atelierd files`: the files that an engine would use, for `atelier model add`.

use std::path::Path;
use std::process::ExitCode;

use anyhow::Result;
use atelier_state::registry::VariantOrigin;
use serde::Serialize;

use crate::cli::Files;
use crate::model::{self, ManifestBuilder};
use crate::{bucket, download, locate};

#[derive(Serialize)]
struct Report<'a> {
    family: &'a str,
    variant: String,
    /// Absent for an uploaded version whose origin was not recorded.
    #[serde(skip_serializing_if = "Option::is_none")]
    variant_origin: Option<&'static str>,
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
pub(crate) fn run(arguments: &Files) -> Result<ExitCode> {
    let mut paths = arguments.model.paths();
    let url = paths.model.as_deref().and_then(bucket::url_of);
    let is_version = url.and_then(bucket::split_version).is_some();
    let overrides =
        [&mut paths.tokenizer, &mut paths.vae, &mut paths.text_encoder, &mut paths.transformer];
    let is_whole_version = is_version && overrides.iter().all(|path| path.is_none());
    let mut uploaded = None;
    for path in overrides.into_iter().chain([&mut paths.model]).flatten() {
        if let Some(url) = bucket::url_of(path) {
            (*path, uploaded) = bucket::download(url, &arguments.sources()?)?;
        }
    }

    // The model was downloaded last. Its variant says nothing of another transformer.
    let setting = arguments.model.variant;
    let uploaded =
        uploaded.filter(|_| is_version && paths.transformer.is_none() && setting.is_none());
    let variant = setting.or_else(|| uploaded.as_ref()?.variant()?.parse().ok());

    download::log_to_stderr();
    let source = locate::in_foreground(&paths, variant, &|_| Ok(()))?;
    source.check()?;
    let family = model::family(&source);
    // An uploaded version keeps exactly its files, and so its id.
    let stored = paths.model.as_deref().filter(|_| is_whole_version).map(model::stored_files);
    let files = stored.as_deref().unwrap_or(source.portable_files());
    let manifest = ManifestBuilder::new(family, source.root(), files)?;
    let mut files: Vec<_> = manifest.paths().map(|(path, source)| File { path, source }).collect();
    files.sort_by_key(|file| file.path);

    let origin = uploaded.map_or(Some(model::variant_origin(&source)), |it| it.variant_origin());
    let report = Report {
        family,
        variant: source.variant().to_string(),
        variant_origin: origin.map(VariantOrigin::code),
        files,
    };
    println!("{}", serde_json::to_string(&report)?);
    Ok(ExitCode::SUCCESS)
}
