//! Cancels a job, and meters the images that it has finished.

use super::Jobs;
use crate::error::refused;
use crate::{RequestContext, convert};
use atelier_engine::port::ImageDefaults;
use atelier_engine::text_to_image::pixel_steps;
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::mutants::FeatureBug;
use atelier_state::usage::Consumption;
use atelier_state::{Cancel, CancelCause, Command, JobId, Phase, Refusal, Reply, State, features};
use std::time::Duration;
use tonic::Status;

impl Jobs {
    /// Cancels a job.
    pub async fn cancel(
        &self,
        context: &RequestContext,
        id: &str,
        cause: CancelCause,
    ) -> Result<wire::Job, Status> {
        let operation = async {
            let job = convert::job_id(id)?;
            let view = self.replica.find_visible(context, job).await?;
            let phase = view.state.job(job).map(|job| &job.phase);
            if phase != Some(&Phase::Cancelled) {
                if phase.is_some_and(Phase::is_terminal) {
                    return Err(refused(&Refusal::Terminal));
                }
                let deadline = self.replica.settle(context.deadline).await;
                let finished_ms = self.clock.wall_ms();
                let reason = cause.to_stored(view.state.features());
                let cancel = Command::Cancel(Cancel { job, reason, finished_ms });
                let cancel = self.meter_cancellation(&view.state, job, &cause, cancel).await;
                self.propose_cancellation(job, cancel, deadline).await?;
                tracing::info!(%job, "job cancelled");
            }
            self.archive.job(context, id).await
        };
        self.requests.measured(context, rpc::CANCEL_JOB, operation).await
    }

    /// Succeeds too if another request has cancelled the job first.
    async fn propose_cancellation(
        &self,
        job: JobId,
        cancel: Command,
        deadline: Duration,
    ) -> Result<(), Status> {
        let what = format!("cancelling job {job}");
        let cancel = self.replica.with_caller(cancel);
        let proposed = self.replica.proposer.propose_within(cancel, deadline).await;

        if let Ok((index, Reply::Refused(Refusal::Terminal))) = proposed
            && !FeatureBug::ResendRefused.is_on()
        {
            self.replica.show(index, &what).await?;
            if self.replica.state().job(job).is_some_and(|job| job.phase == Phase::Cancelled) {
                return Ok(());
            }
        }
        let (index, _) = self.replica.acknowledge(proposed, &what)?;
        self.replica.show(index, &what).await
    }

    /// Adds to a job's cancellation what the finished images in its cause have consumed.
    async fn meter_cancellation(
        &self,
        state: &State,
        job: JobId,
        cause: &CancelCause,
        cancel: Command,
    ) -> Command {
        let images = cause.finished_images().len() as u64;
        let is_metered = images > 0 && state.features() >= features::CAUSES;
        let Some(job) = state.job(job).filter(|_| is_metered) else { return cancel };
        let model = self.models.model_defaults().await;
        let (width, height, steps, guided) = (model.width, model.height, model.steps, model.guided);
        let defaults = ImageDefaults { width, height, steps, guided };
        let whole = pixel_steps(&job.submit.kind, &job.submit.parameters, defaults);
        let size = (whole / u64::from(job.submit.cost)).saturating_mul(images);
        // The worker reports its time only with a result, so the recent speed stands in for it.
        let speed = state.usage().speed;
        let engine_us = (u128::from(size) * u128::from(speed.engine_us))
            .checked_div(speed.pixel_steps.into())
            .map_or(0, |time| time.try_into().unwrap_or(u64::MAX));
        Command::Metered(Consumption::new(size, engine_us, 0), Box::new(cancel))
    }
}
