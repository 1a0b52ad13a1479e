//! The first phase of an attempt: fetches its checkpoint, its input images and its weights.

use super::{Attempt, unfit};
use crate::worker::checkpointer::Checkpointer;
use crate::worker::overlap::ADVANCE_WAIT_MAX;
use crate::worker::uploads::FILES_AT_ONCE;
use atelier_engine::port::{EngineState, Inputs, Work, WorkError};
use atelier_engine::text_to_image::{loras_of, pictures_of};
use atelier_state::Digest;
use atelier_state::blame::Cause;
use bytes::Bytes;
use futures_util::future::try_join3;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

/// How long work that has not begun waits for a restarting engine. Another worker then gets it.
const RESTART_MAX: Duration = Duration::from_secs(3);

impl Attempt<'_> {
    /// Returns the work for the engine, once it is this attempt's turn.
    pub(super) async fn fetch(
        self,
        checkpointer: &mut Checkpointer<'_>,
    ) -> Result<Work, WorkError> {
        let resume = async {
            tokio::select! {
                biased;
                error = self.slow_restart() => Err(error),
                resume = checkpointer.find() => Ok(resume),
            }
        };
        let resume = self.unless_stopped(resume).await??;

        let files = try_join3(self.inputs(), self.weights(), self.turn());
        let (inputs, lora_paths, ()) = self.unless_stopped(files).await??;
        Ok(Work {
            work: self.parts.work,
            token: Some(self.job.token),
            kind: self.job.kind.clone(),
            parameters: self.job.parameters.clone(),
            inputs,
            lora_paths,
            checkpoint_steps: self.parts.checkpoint_steps,
            resume,
        })
    }

    /// Returns an error once the engine has been loading for too long.
    pub(super) async fn slow_restart(self) -> WorkError {
        let mut state = self.parts.engine.ready();
        let is_loading = |state: &EngineState| matches!(state, EngineState::Loading { .. });
        loop {
            if state.wait_for(is_loading).await.is_err() {
                // The engine has ended, and reports that itself.
                std::future::pending::<()>().await;
            }

            let loaded = state.wait_for(|state| !is_loading(state));
            if self.parts.clock.timeout(RESTART_MAX, loaded).await.is_none() {
                return unfit("it is being started again");
            }
        }
    }

    /// Waits for the job before this one, if this one was leased in advance.
    async fn turn(self) -> Result<(), WorkError> {
        match self.parts.clock.timeout(ADVANCE_WAIT_MAX, self.parts.turn.wait()).await {
            Some(true) => Ok(()),
            Some(false) => Err(unfit("the job before this one has failed")),
            None => Err(unfit("the job before this one has not ended")),
        }
    }

    async fn inputs(self) -> Result<Inputs, WorkError> {
        let digests = pictures_of(&self.job.kind, &self.job.parameters);
        let fetches = stream::iter(digests).map(|digest| self.input(digest));
        fetches.buffered(FILES_AT_ONCE).try_collect().await.map(Inputs)
    }

    /// If no reachable node has the input, the job waits, unless every node says that it is lost.
    async fn input(self, digest: Digest) -> Result<(Digest, Bytes), WorkError> {
        let leases = &self.parts.leases;
        let error = match leases.fetch_image(self.lease(), digest).await {
            Ok(bytes) => return Ok((digest, bytes)),
            Err(error) => error,
        };

        let error = WorkError::storage(match self.job.is_of_pool() {
            true => format!("cannot fetch an input: {error}"),
            false => format!("cannot fetch an input image: {error}"),
        });
        match leases.is_lost(self.lease(), digest).await {
            true => Err(error.caused_by(Cause::Request)),
            false => Err(error),
        }
    }

    /// Fetches the files of the job's LoRAs and ControlNets.
    async fn weights(self) -> Result<BTreeMap<Digest, PathBuf>, WorkError> {
        let loras = loras_of(&self.job.kind, &self.job.parameters);
        let blobs: BTreeSet<_> = loras.iter().flat_map(|files| files.blobs()).collect();
        let Some(store) = self.parts.models.as_ref().filter(|_| !blobs.is_empty()) else {
            return Ok(BTreeMap::new());
        };

        if let Err(error) = store.fetch(blobs.clone()).await {
            return Err(WorkError::storage(format!("cannot fetch a LoRA or ControlNet: {error}")));
        }
        Ok(blobs.into_iter().map(|blob| (blob.digest, store.path(blob))).collect())
    }
}
