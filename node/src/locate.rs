//! Turns the configured model paths and hub ids into local files.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use atelier_diffusion::{LoadError, ModelPaths, ModelSource, SourceError};
use atelier_peer::config::HubId;

use crate::download;
use crate::hub::{Hub, HubError, Part, Progress};

/// Supplies the tokenizer for single files, which come without one.
const TOKENIZER_REPOSITORY: &str = "Tongyi-MAI/Z-Image-Turbo";

/// Finds a model's files and downloads those that are missing.
///
/// # Errors
/// A path does not exist, a download fails, or the files are not a usable model.
pub(crate) fn locate(given: &ModelPaths, progress: Progress) -> Result<ModelSource> {
    let hub = Hub::from_environment();
    let mut local = |path: &Option<PathBuf>, part| {
        path.as_deref().map(|path| resolve(&hub, path, &part, progress)).transpose()
    };
    let except = overrides(given).filter(|(_, is_set)| *is_set).map(|(name, _)| name).collect();
    // The model comes last, so that a mistyped override is reported before the longest download.
    let mut paths = ModelPaths {
        tokenizer: local(&given.tokenizer, Part::Component("tokenizer"))?,
        vae: local(&given.vae, Part::Component("vae"))?,
        text_encoder: local(&given.text_encoder, Part::Component("text_encoder"))?,
        transformer: local(&given.transformer, Part::Component("transformer"))?,
        model: local(&given.model, Part::Model { except })?,
    };
    match ModelSource::locate(&paths) {
        Err(missing @ LoadError::Source(SourceError::NoTokenizer { .. }))
            if given.tokenizer.is_none() =>
        {
            let id = HubId::parse(TOKENIZER_REPOSITORY).expect("a valid id");
            paths.tokenizer = match hub.get(&id, &Part::Component("tokenizer"), progress) {
                Ok(path) => Some(path),
                Err(HubError::Offline { .. }) => return Err(missing.into()),
                Err(error) => bail!("{missing}; downloading it failed: {error}"),
            };
            Ok(ModelSource::locate(&paths)?)
        }
        located => Ok(located?),
    }
}

/// Like [`locate`], for a command that a user waits for: shows downloads and warnings on standard
/// error. A skipped file can change which model is chosen.
pub(crate) fn in_foreground(given: &ModelPaths) -> Result<ModelSource> {
    let warnings = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_ansi(false);
    warnings.without_time().with_target(false).with_writer(std::io::stderr).init();
    download::with_progress_bar(|progress| locate(given, progress))
}

/// Each component's folder in a diffusers directory, and whether it is overridden.
fn overrides(given: &ModelPaths) -> impl Iterator<Item = (&'static str, bool)> {
    let paths = [&given.transformer, &given.text_encoder, &given.vae, &given.tokenizer];
    ["transformer", "text_encoder", "vae", "tokenizer"].into_iter().zip(paths.map(Option::is_some))
}

fn resolve(hub: &Hub, path: &Path, part: &Part, progress: Progress) -> Result<PathBuf> {
    if let Some(id) = HubId::of_path(path) {
        let context = || format!("{id} is not a local path, and getting it from the hub failed");
        return hub.get(&id, part, progress).with_context(context);
    }
    if !path.try_exists().with_context(|| format!("cannot read {}", path.display()))? {
        let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        bail!(
            "{} does not exist; give a directory, a file, or a Hugging Face id as hf://OWNER/NAME",
            absolute.display()
        );
    }
    Ok(path.to_owned())
}
