//! Resolves the names of a job's LoRAs to their files.

use super::Library;
use crate::adapters::Adapters;
use crate::messages::{describe_unknown_lora, errors};
use crate::models::not_stored;
use crate::replica::level_needed;
use crate::{RequestContext, beside};
use atelier_adapters::lora::Lora;
use atelier_engine::model_files::loras;
use atelier_engine::text_to_image::{JobSpec, LORAS_MAX, lora_files_to_wire};
use atelier_proto::client::v1 as wire;
use atelier_state::registry::LoraFiles;
use atelier_state::{State, Submit, features};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::Mutex;
use tonic::{Code, Status};

/// The shortest time between two refreshes for unknown names. Each one lists every node's folder.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// When an unknown name last caused a refresh. It is locked while one runs.
#[derive(Debug, Default)]
pub(crate) struct LastRefresh(Mutex<Option<Duration>>);

impl Adapters {
    /// Sets the files of a job's LoRAs, replacing any that the client sent.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for a name that is unknown or private to other tenants,
    /// FAILED_PRECONDITION below feature level 5.
    pub(crate) async fn resolve_loras(
        &self,
        state: &State,
        tenant: &str,
        asked: &mut [wire::Lora],
    ) -> Result<(), Status> {
        asked.iter_mut().for_each(|lora| lora.files = None);
        // Validation refuses too many.
        if !(1..=LORAS_MAX).contains(&asked.len()) {
            return Ok(());
        }
        level_needed(state, features::LORAS, errors::loras_need_level)?;
        if state.features() >= features::MODEL_REGISTRY {
            for lora in asked {
                let files = self.lora_files(state, tenant, &lora.name).await?;
                lora.files = Some(lora_files_to_wire(files));
            }
        } else {
            self.check_lora_names(asked).await?;
        }
        Ok(())
    }

    /// Refuses the retry of a job with a LoRA that has since become private to other tenants.
    pub(crate) async fn check_retry(
        &self,
        context: &RequestContext,
        submit: &Submit,
    ) -> Result<(), Status> {
        let Ok(spec) = JobSpec::decode(&submit.kind, &submit.parameters) else { return Ok(()) };
        for lora in &spec.loras {
            self.replica.freshen(context).await?;
            let state = self.replica.state();
            let all = self.lora_names(&state).await;

            // A job keeps a LoRA that was removed.
            if loras::resolve(&lora.name, &all).is_ok() {
                find(&lora.name, &admitted(&state, &submit.tenant, all))?;
            }
        }
        Ok(())
    }

    /// Lists the names of all tenants' LoRAs, in order.
    pub(crate) async fn lora_names(&self, state: &State) -> Vec<String> {
        names(state, self.library(false).await)
    }

    async fn lora_files(
        &self,
        state: &State,
        tenant: &str,
        name: &str,
    ) -> Result<LoraFiles, Status> {
        if let Some(files) = state.registry().lora(name)
            && state.settings().lora_admits(name, tenant)
        {
            return Ok(files);
        }
        let mut known = admitted(state, tenant, self.lora_names(state).await);
        if loras::resolve(name, &known).is_err() {
            known = admitted(state, tenant, names(state, self.refreshed_library().await));
        }
        let found = find(name, &known)?;
        match state.registry().lora(&known[found]) {
            Some(files) => Ok(files),
            None => self.import_lora(state, &known[found]).await,
        }
    }

    /// Takes a LoRA from a node's folder, unless the job could go to an engine too old for it.
    async fn import_lora(&self, state: &State, name: &str) -> Result<LoraFiles, Status> {
        let files = self.models.model_store()?.import_lora(name).await.map_err(not_stored)?;
        if state.features() < features::FRAMING
            && let Ok(head) = self.uploaded_head(files).await
        {
            let recognize = move || Lora::recognize(head.as_ref(), files.weights.bytes, None);
            if beside(recognize).await?.is_ok_and(|lora| lora.is_extended()) {
                self.require_newer_kinds()?;
            }
        }
        Ok(files)
    }

    async fn refreshed_library(&self) -> Library {
        let mut last = self.last_lora_refresh.0.lock().await;
        let is_due = last.is_none_or(|at| self.clock.now() >= at + REFRESH_INTERVAL);
        let library = self.library(is_due).await;
        if is_due {
            *last = Some(self.clock.now());
        }
        library
    }

    /// Checks names below feature level 8. If no engine responds, the worker checks them.
    async fn check_lora_names(&self, asked: &[wire::Lora]) -> Result<(), Status> {
        let drawer = self.drawer().await;
        match drawer.steps {
            0 => Ok(()),
            _ => asked.iter().try_for_each(|lora| find(&lora.name, &drawer.loras).map(drop)),
        }
    }
}

fn find(name: &str, known: &[String]) -> Result<usize, Status> {
    loras::resolve(name, known)
        .map_err(|error| describe_unknown_lora(name, &error, known).status(Code::InvalidArgument))
}

fn admitted(state: &State, tenant: &str, mut names: Vec<String>) -> Vec<String> {
    names.retain(|name| state.settings().lora_admits(name, tenant));
    names
}

fn names(state: &State, library: Library) -> Vec<String> {
    let registered = state.registry().named_loras().map(|(name, _)| name.to_owned());
    let names = library.into_keys().chain(registered);
    names.collect::<BTreeSet<_>>().into_iter().collect()
}
