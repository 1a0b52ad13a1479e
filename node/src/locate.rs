//! Turns the configured model paths and hub ids into local files.
//!
//! A model that is not cached is located twice: first in outlines, which have only the headers, and
//! again after the download. Between the two, the caller can refuse it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use atelier_diffusion::{LoadError, ModelPaths, ModelSource, SourceError, Variant};
use atelier_peer::config::HubId;
use tracing::subscriber::{NoSubscriber, with_default};

use crate::download;
use crate::hub::{Found, Hub, HubError, Part, Progress};

/// Supplies the tokenizer, the text encoder and the VAE of a model that comes without them.
const DEFAULT_REPOSITORY: &str = "Tongyi-MAI/Z-Image-Turbo";

/// Checks the device and the memory for a model whose weights are not downloaded yet.
pub(crate) type Check<'a> = &'a dyn Fn(&ModelSource) -> Result<(), LoadError>;

/// Finds a model's files and downloads those that are missing.
///
/// # Errors
/// A path does not exist, `check` or a download fails, or the files are not a usable model.
pub(crate) fn locate(
    hub: &mut Hub,
    given: &ModelPaths,
    variant: Option<Variant>,
    check: Check,
    progress: Progress,
) -> Result<ModelSource> {
    let mut locator = Locator { hub, variant, progress, reported: BTreeSet::new() };
    let source = locator.source(given);
    if !locator.hub.has_pending_downloads() {
        return source;
    }

    if let Err(error) = source.and_then(|outline| Ok(check(&outline)?)) {
        match (error.downcast_ref::<LoadError>(), error.downcast_ref::<HubError>()) {
            (Some(refusal), _) if is_certain(refusal) => return Err(error),
            // The fault may be that of the outlines, so the whole files decide.
            (Some(error), _) => tracing::debug!(%error, "cannot plan from the headers"),
            (_, Some(error @ HubError::Outline(_))) => {
                tracing::warn!(%error, "cannot check the memory before the download");
            }
            _ => return Err(error),
        }
    }

    locator.hub.download(locator.progress).context("cannot download the model")?;
    locator.source(given)
}

/// Whether an error that the outlines give would also come from the whole files.
fn is_certain(error: &LoadError) -> bool {
    match error {
        LoadError::Device(_) | LoadError::Memory(_) => true,
        LoadError::Source(SourceError::WrongComponent { .. }) => true,
        LoadError::Source(SourceError::NotFound { unreadable, .. }) => unreadable.is_empty(),
        _ => false,
    }
}

/// Like [`locate`], for a command that a user waits for: shows the progress on standard error.
pub(crate) fn in_foreground(
    given: &ModelPaths,
    variant: Option<Variant>,
    check: Check,
) -> Result<ModelSource> {
    let mut hub = Hub::from_environment();
    download::with_progress_bar(|progress| locate(&mut hub, given, variant, check, progress))
}

struct Locator<'a> {
    hub: &'a mut Hub,
    variant: Option<Variant>,
    progress: Progress<'a>,
    /// The choices that are in the log already.
    reported: BTreeSet<String>,
}

impl Locator<'_> {
    fn source(&mut self, given: &ModelPaths) -> Result<ModelSource> {
        // The model comes last, so that a mistyped override is reported without a request.
        let except = overrides(given).filter(|(_, is_set)| *is_set).map(|(name, _)| name).collect();
        let mut paths = given.clone();
        self.resolve(&mut paths.tokenizer, &Part::Component("tokenizer"))?;
        self.resolve(&mut paths.vae, &Part::Component("vae"))?;
        self.resolve(&mut paths.text_encoder, &Part::Component("text_encoder"))?;
        self.resolve(&mut paths.transformer, &Part::Component("transformer"))?;
        let model = self.resolve(&mut paths.model, &Part::Model { except })?;

        // A search of the snapshot would find whichever variants happen to be cached.
        if let Some((origin, found)) = &model
            && found.is_chosen
        {
            for (name, path) in [("text_encoder", &mut paths.text_encoder), ("vae", &mut paths.vae)]
            {
                if path.is_none() {
                    *path = self.companion(origin, name)?;
                }
            }
        }

        self.complete(paths, model.map(|(origin, _)| origin).as_ref())
    }

    /// Adds the components that the files lack. A local model, which has no `origin`, gets only the
    /// tokenizer: its owner does not expect gigabytes to be downloaded.
    fn complete(&mut self, mut paths: ModelPaths, origin: Option<&HubId>) -> Result<ModelSource> {
        loop {
            let missing = match self.read_headers(&paths) {
                Err(LoadError::Source(missing)) => missing,
                located => return Ok(located?),
            };
            let flag = match missing {
                SourceError::NoTokenizer { .. } => "--tokenizer",
                SourceError::NotFound { flag, .. } | SourceError::Ambiguous { flag, .. } => flag,
                _ => return Err(LoadError::from(missing).into()),
            };

            let remedy =
                || format!("the model lacks the file for {flag}, and downloading it failed");
            match (flag, origin) {
                ("--tokenizer", _) if paths.tokenizer.is_none() => {
                    paths.tokenizer = Some(self.tokenizer(missing)?);
                }
                ("--text-encoder-file", Some(origin)) if paths.text_encoder.is_none() => {
                    paths.text_encoder =
                        Some(self.supply(origin, "text_encoder").with_context(remedy)?);
                }
                ("--vae", Some(origin)) if paths.vae.is_none() => {
                    paths.vae = Some(self.supply(origin, "vae").with_context(remedy)?);
                }
                _ => return Err(LoadError::from(missing).into()),
            }
        }
    }

    fn read_headers(&self, paths: &ModelPaths) -> Result<ModelSource, LoadError> {
        if !self.hub.has_pending_downloads() {
            return ModelSource::locate_as(paths, self.variant);
        }

        // The same lines are logged after the download, with the real paths.
        with_default(NoSubscriber::new(), || ModelSource::locate_as(paths, self.variant))
    }

    fn tokenizer(&mut self, missing: SourceError) -> Result<PathBuf> {
        match self.get(&default_repository(), &Part::Component("tokenizer")) {
            Ok(found) => Ok(found.path()),
            Err(HubError::Offline { .. }) => Err(LoadError::from(missing).into()),
            Err(error) => Err(error).context(format!("{missing}; downloading it failed")),
        }
    }

    /// Gets a component from the model's own repository, or else from the default one.
    fn supply(&mut self, origin: &HubId, component: &'static str) -> Result<PathBuf> {
        if let Some(path) = self.companion(origin, component)? {
            return Ok(path);
        }

        let repository = &origin.repository;
        self.report(format!("{repository} has no {component}; using that of {DEFAULT_REPOSITORY}"));
        Ok(self.get(&default_repository(), &Part::Component(component))?.path())
    }

    fn companion(&mut self, origin: &HubId, component: &'static str) -> Result<Option<PathBuf>> {
        let context = || format!("cannot get the {component} of {}", origin.repository);
        let found = self.get(origin, &Part::Companion(component)).with_context(context)?;
        Ok((!found.entry.is_empty()).then(|| found.path()))
    }

    /// Replaces a hub id by a local path. Returns the id of its commit and what was found there.
    fn resolve(
        &mut self,
        path: &mut Option<PathBuf>,
        part: &Part,
    ) -> Result<Option<(HubId, Found)>> {
        let Some(path) = path else { return Ok(None) };
        let Some(id) = HubId::of_path(path) else {
            check_exists(path)?;
            return Ok(None);
        };

        let context = || format!("{id} is not a local path, and getting it from the hub failed");
        let found = self.get(&id, part).with_context(context)?;
        *path = found.path();
        Ok(Some((HubId { file: None, revision: found.commit.clone(), ..id }, found)))
    }

    fn get(&mut self, id: &HubId, part: &Part) -> Result<Found, HubError> {
        let found = self.hub.get(id, part, self.progress)?;
        if found.is_chosen && !found.entry.is_empty() {
            self.report(format!("chose {}/{}", id.repository, found.entry));
        }
        Ok(found)
    }

    fn report(&mut self, choice: String) {
        if !self.reported.contains(&choice) {
            tracing::info!("{choice}");
            self.reported.insert(choice);
        }
    }
}

fn default_repository() -> HubId {
    HubId::parse(DEFAULT_REPOSITORY).expect("a valid id")
}

/// Each component's folder in a diffusers directory, and whether it is overridden.
fn overrides(given: &ModelPaths) -> impl Iterator<Item = (&'static str, bool)> {
    let paths = [&given.transformer, &given.text_encoder, &given.vae, &given.tokenizer];
    ["transformer", "text_encoder", "vae", "tokenizer"].into_iter().zip(paths.map(Option::is_some))
}

fn check_exists(path: &Path) -> Result<()> {
    if !path.try_exists().with_context(|| format!("cannot read {}", path.display()))? {
        let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        bail!(
            "{} does not exist; give a directory, a file, or a Hugging Face id as hf://OWNER/NAME",
            absolute.display()
        );
    }
    Ok(())
}
