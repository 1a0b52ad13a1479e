//! Which model a simulated device has, and whether it is ready.

use super::engine::{MADE, STEPS};
use super::versions::Defect;
use crate::checkers::pools::POOL;
use atelier_engine::model_files::ModelFiles;
use atelier_engine::port::{EngineInfo, EngineState, ImageDefaults};
use atelier_state::registry::Manifest;
use std::sync::Arc;

/// The model's name in plans without versions.
pub(crate) const UNVERSIONED: &str = "none";

/// The model of a device.
#[derive(Clone, Debug, Default)]
pub(crate) enum Loaded {
    /// The plan has no versions.
    #[default]
    Unversioned,
    /// No model is configured, or one is being loaded.
    Nothing,
    /// The model of the machine's configuration.
    Configured(Arc<ModelFiles>),
    /// A version from the store.
    Stored(Manifest),
    /// The last load failed, for this reason.
    Failed(&'static str),
    /// It is the pool's server, whose models are no versions.
    Pool,
}

impl Loaded {
    /// Returns the label of the model, if there is one.
    pub(super) fn label(&self) -> Option<&str> {
        match self {
            Loaded::Unversioned => Some(UNVERSIONED),
            _ => self.manifest().map(|manifest| &**manifest.label()),
        }
    }

    pub(super) fn defect(&self) -> Option<Defect> {
        Defect::of(self.manifest()?.blobs())
    }

    /// Returns the state of a working engine of a class that has this model.
    pub(super) fn state(&self, class: String) -> EngineState {
        if let Loaded::Failed(reason) = self {
            return EngineState::Unfit(format!("{MADE}: {reason}"));
        }
        if matches!(self, Loaded::Pool) {
            let (model, serves, files) = (String::new(), Some(POOL.into()), Arc::default());
            return EngineState::Ready(EngineInfo { class, model, serves, images: None, files });
        }
        let Some(label) = self.label() else { return EngineState::Loading { bytes: 0, total: 0 } };
        let (manifest, is_stored) = (self.manifest().cloned(), matches!(self, Loaded::Stored(_)));
        let files = match self {
            Loaded::Configured(files) => files.clone(),
            _ => Arc::new(ModelFiles { manifest, is_stored, ..ModelFiles::default() }),
        };
        EngineState::Ready(EngineInfo {
            class,
            model: label.to_owned(),
            serves: None,
            images: Some(ImageDefaults { width: 64, height: 64, steps: STEPS, guided: false }),
            files,
        })
    }

    fn manifest(&self) -> Option<&Manifest> {
        match self {
            Loaded::Configured(files) => files.manifest.as_ref(),
            Loaded::Stored(manifest) => Some(manifest),
            Loaded::Unversioned | Loaded::Nothing | Loaded::Failed(_) | Loaded::Pool => None,
        }
    }
}
