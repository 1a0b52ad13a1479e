//! Loads an earlier attempt's checkpoint, and replicates the engine's new checkpoints.
//!
//! Owns the pictures that are finished before the job is. Nothing here can fail an attempt: what
//! is lost, foreign or damaged is drawn again.

use super::attempt::AttemptParts;
use super::{Assignment, LeaseKey, labels};
use atelier_artifacts::KeepError;
use atelier_artifacts::checkpoints::{Checkpoint, order_digest};
use atelier_engine::port::{EngineCheckpoint, EngineState, Output, Resume};
use atelier_state::job::ArtifactRef;
use atelier_state::mutants::{self, Mutant};
use bytes::Bytes;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::watch;

/// An image is stored again at this age. Nodes collect one that no job names at twice the age.
const RENEW_AFTER: Duration = Duration::from_secs(300);

/// A finished image, which the state does not name before the job has succeeded.
struct Finished {
    artifact: ArtifactRef,
    data: Bytes,
    stored_at: Duration,
}

/// Carries the checkpoints and the pictures of one attempt.
pub(super) struct Checkpointer<'a> {
    parts: &'a AttemptParts,
    assignment: &'a Assignment,
    // The newest replaces one that was not yet carried.
    told: watch::Receiver<Option<EngineCheckpoint>>,
    /// Of image 0 and on.
    kept: Vec<Finished>,
    /// The first image that this attempt draws.
    first: u32,
}

impl<'a> Checkpointer<'a> {
    /// Makes the checkpointer of an attempt, and the end at which it is told.
    pub(super) fn new(
        parts: &'a AttemptParts,
        assignment: &'a Assignment,
    ) -> (Checkpointer<'a>, watch::Sender<Option<EngineCheckpoint>>) {
        let (teller, told) = watch::channel(None);
        (Checkpointer { parts, assignment, told, kept: Vec::new(), first: 0 }, teller)
    }

    /// Looks for where an earlier attempt stood; none means to begin with the first step.
    pub(super) async fn find(&mut self) -> Option<Resume> {
        if self.assignment.number <= 1 {
            return None;
        }
        let mut state = self.parts.engine.ready();
        let ready = state.wait_for(|state| !matches!(state, EngineState::Loading { .. })).await;
        let EngineState::Ready(info) = ready.ok()?.clone() else { return None };
        // Only image engines make checkpoints.
        info.images?;
        let Assignment { kind, parameters, .. } = self.assignment;
        let order = order_digest(kind, parameters, &info.model);
        let (leases, lease) = (&self.parts.leases, self.lease());
        let Some(found) = leases.find_checkpoint(lease, &info.class, order).await else {
            tracing::info!("no checkpoint found; starting over");
            return None;
        };
        let (image, step) = (found.point.image, found.point.step);
        // The pictures move here, so that the result has as many copies as any other.
        for picture in &found.pictures {
            let bytes = match self.parts.leases.fetch_image(lease, picture.digest).await {
                Ok(bytes) => bytes,
                Err(error) => {
                    tracing::warn!(%error, "a finished image is lost; starting over");
                    self.kept.clear();
                    return None;
                }
            };
            let (media_type, data) = (picture.media_type.clone(), bytes);
            let picture =
                Output { image: self.kept_count(), media_type, data, warnings: Vec::new() };
            if let Err(error) = self.keep(picture).await {
                tracing::warn!(%error, "cannot store a finished image; starting over");
                self.kept.clear();
                return None;
            }
        }
        tracing::info!(image, step, from = %found.token, "resuming from a checkpoint");
        self.first = image;
        let mut point = found.point.clone();
        point.step += u32::from(mutants::is(Mutant::ResumedOneStepLater));
        // A second copy, should the peer that held it die as well before the next one is made.
        self.parts.leases.hold_checkpoint(found);
        Some(Resume { class: info.class, model: info.model, point })
    }

    /// Carries each checkpoint that is told, or the newest of several.
    ///
    /// # Cancel safety
    /// What was under way may be lost; [`Checkpointer::settle`] mends that.
    pub(super) async fn carry(&mut self) -> Infallible {
        loop {
            if self.told.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
            if let Some(checkpoint) = self.settle().await {
                self.parts.leases.send_checkpoint(&checkpoint).await;
            }
        }
    }

    /// Holds the newest checkpoint here, with the pictures that are finished.
    pub(super) async fn settle(&mut self) -> Option<Checkpoint> {
        let told = self.told.borrow_and_update().clone()?;
        let EngineCheckpoint { class, model, point, pictures } = told;
        if let Err(error) = self.keep_all(pictures).await {
            tracing::warn!(%error, "a checkpoint is not kept");
            return None;
        }
        let finished = self.kept.get(..usize::try_from(point.image).expect("a u32 fits"))?;
        let pictures = finished.iter().map(|it| it.artifact.clone()).collect();
        let Assignment { job, token, kind, parameters, .. } = self.assignment;
        let order = order_digest(kind, parameters, &model);
        let checkpoint = Checkpoint { job: *job, token: *token, class, order, point, pictures };
        self.parts.leases.hold_checkpoint(checkpoint.clone());
        Some(checkpoint)
    }

    /// Gives the newest checkpoint to another peer, for a job that this one will not finish.
    pub(super) async fn hand_over(&mut self) {
        let Some(checkpoint) = self.settle().await else { return };
        let (image, step) = (checkpoint.point.image, checkpoint.point.step);
        match self.parts.leases.send_checkpoint(&checkpoint).await {
            Some(peer) => tracing::info!(%peer, image, step, "checkpoint handed over"),
            None => tracing::warn!(image, step, "no peer accepted the checkpoint"),
        }
    }

    /// Keeps the pictures of a finished drawing, and names those of the whole job.
    pub(super) async fn finish(
        &mut self,
        pictures: Vec<Output>,
    ) -> Result<Vec<ArtifactRef>, KeepError> {
        self.keep_all(pictures).await?;
        Ok(self.kept.drain(..).map(|it| it.artifact).collect())
    }

    /// Keeps those pictures, in order from the first one of this drawing, that are not kept yet.
    async fn keep_all(&mut self, pictures: Vec<Output>) -> Result<(), KeepError> {
        let begun_at = pictures.first().map_or(self.first, |picture| picture.image);
        if begun_at < self.first {
            // The engine has become another one since it was asked, and did not go on.
            self.kept.truncate(usize::try_from(begun_at).expect("a u32 fits"));
            self.first = begun_at;
        }
        for picture in pictures {
            if picture.image == self.kept_count() {
                self.keep(picture).await?;
            }
        }
        self.renew().await
    }

    /// Stores the images again that may be collected soon, or have been.
    async fn renew(&mut self) -> Result<(), KeepError> {
        for number in 0..self.kept.len() {
            let Finished { artifact, data, stored_at } = &self.kept[number];
            if self.parts.clock.now().saturating_sub(*stored_at) >= RENEW_AFTER {
                let renewed = self.store(artifact.media_type.clone(), data.clone()).await?;
                self.kept[number] = renewed;
            }
        }
        Ok(())
    }

    async fn keep(&mut self, mut picture: Output) -> Result<(), KeepError> {
        // An earlier attempt's image has its label already, and another would change its id.
        if !atelier_imaging::label::is_present(&picture.data) {
            labels::apply(&*self.parts.link, &mut picture).await;
        }
        let finished = self.store(picture.media_type, picture.data).await?;
        self.kept.push(finished);
        Ok(())
    }

    async fn store(&self, media_type: String, data: Bytes) -> Result<Finished, KeepError> {
        let bytes = u64::try_from(data.len()).expect("a usize fits");
        let kept = self.parts.link.store_image(Some(self.lease()), data.clone()).await?;
        let (digest, holders) = (kept.digest, kept.holders);
        let artifact = ArtifactRef { digest, bytes, media_type, holders };
        Ok(Finished { artifact, data, stored_at: self.parts.clock.now() })
    }

    fn lease(&self) -> LeaseKey {
        (self.assignment.job, self.assignment.token)
    }

    fn kept_count(&self) -> u32 {
        u32::try_from(self.kept.len()).expect("bounded by the images of a job")
    }
}
