//! The third phase of an attempt: stores its outputs, and makes the command that names them.

use super::Attempt;
use super::run::Generated;
use crate::worker::checkpointer::Checkpointer;
use crate::worker::delivery::PoolDelivery;
use crate::worker::labels;
use atelier_artifacts::KeepError;
use atelier_engine::port::{EngineError, EngineState, Output, WorkError};
use atelier_engine::text_to_image::JobSpec;
use atelier_state::part::Part;
use atelier_state::pools::Protocol;
use atelier_state::{Command, Complete, Warning, features, warning};
use atelier_workflow::Manifest;
use futures_util::StreamExt;
use std::time::Duration;

/// The wait for the state to get the defaults of a model that has just been loaded.
const DEFAULTS_WAIT_MAX: Duration = Duration::from_secs(5);

impl Attempt<'_> {
    pub(super) async fn store(
        self,
        Generated { mut outputs, mut consumed }: Generated,
        checkpointer: &mut Checkpointer<'_>,
        delivery: &PoolDelivery,
    ) -> Result<Command, WorkError> {
        let parts = self.parts;
        parts.clock.settled().await;
        self.await_defaults().await;

        // The checkpointer labels the built-in engine's images, and may have stored some already.
        let is_of_pool = self.job.is_of_pool();
        for file in outputs.iter_mut().filter(|_| is_of_pool) {
            labels::apply(&*parts.link, file).await;
        }
        let warnings = warnings(&parts.link.part(&[]), &outputs);
        let is_workflow = Protocol::of_kind(&self.job.kind) == Some(Protocol::ComfyUi);
        if is_workflow && parts.link.part(&[]).features >= features::RECORDED_FACTS {
            consumed.packed_files = packed_files(&outputs);
        }

        let stored = async {
            match is_of_pool {
                true => delivery.finish(outputs).await,
                false => checkpointer.finish(outputs).await.map_err(|error| storage_error(&error)),
            }
        };
        let artifacts = match self.orders.stop.run_until_cancelled(stored).await {
            Some(stored) => stored?,
            None => return Err(EngineError::Stopped.into()),
        };

        let (job, token) = self.lease();
        let finished_ms = parts.clock.wall_ms();
        let complete = Command::Complete(Complete { job, token, artifacts, warnings, finished_ms });
        Ok(match parts.link.part(&[]).features >= features::FLEET {
            true => Command::Metered(consumed, Box::new(complete)),
            false => complete,
        })
    }

    /// Waits for the stored defaults of the job's model, if the job has left its size or steps to
    /// them. A fast first job would otherwise succeed, and show 0 for them.
    async fn await_defaults(self) {
        let parts = self.parts;
        let job = JobSpec::decode(&self.job.kind, &self.job.parameters);
        let is_open = job.is_ok_and(|job| [job.width, job.height, job.steps].contains(&0));
        let has_files = matches!(
            &*parts.engine.ready().borrow(),
            EngineState::Ready(info) if info.files.manifest.is_some()
        );
        let Some(model) = parts.model.as_deref().filter(|_| is_open && has_files) else { return };

        let mut changes = parts.link.changes();
        let is_expected = || expects_defaults(&parts.link.part(&[]), model);
        let stored = async { while is_expected() && changes.next().await.is_some() {} };
        parts.clock.timeout(DEFAULTS_WAIT_MAX, stored).await;
    }
}

pub(in crate::worker) fn storage_error(error: &KeepError) -> WorkError {
    tracing::warn!(%error, "cannot store the images");
    match error {
        KeepError::TooLarge(_) => EngineError::Refused(error.to_string()).into(),
        _ => WorkError::storage(error.to_string()),
    }
}

/// Counts the packed files of a workflow's result, whose last output is its manifest.
fn packed_files(outputs: &[Output]) -> u32 {
    let manifest = outputs.last().and_then(|last| Manifest::parse(&last.data).ok());
    manifest.map_or(0, |manifest| manifest.packed.len() as u32)
}

/// Whether a model's defaults are missing, and it is a version or is about to become the first.
fn expects_defaults(part: &Part, model: &str) -> bool {
    let becomes_first = part.registry.active.is_none() && part.may_add_model;
    part.features >= features::FLEET
        && !part.defaults.contains(model)
        && (becomes_first || part.registry.find(model).is_some())
}

/// Returns the warnings of the engine and of its model, or none while some node could not store them.
fn warnings(part: &Part, outputs: &[Output]) -> Vec<Warning> {
    if part.features < features::WARNINGS {
        return Vec::new();
    }

    let of_outputs = outputs.iter().flat_map(|output| output.warnings.iter().cloned());
    warning::bounded(of_outputs.chain(guessed_variant(part)))
}

/// Warns if the variant of the node's model is a guess. The registry decides, not the engine: another
/// node may have the variant in its configuration.
fn guessed_variant(part: &Part) -> Option<Warning> {
    let loaded = &part.node.as_ref()?.model;
    let mut manifests = part.registry.versions.iter().map(|version| &version.manifest);
    let variant = manifests.find(|manifest| **manifest.label() == **loaded)?.guessed_variant()?;

    Some(Warning {
        code: "variant_guessed".to_owned(),
        field: String::new(),
        message: format!(
            "the model ran as the variant {variant}, which is a guess; a wrong one gives poor \
             images, so the operator should set engine.variant, or --variant of `atelier model add`"
        ),
    })
}
