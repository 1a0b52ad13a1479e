//! Accepts one job. Batches and retries share this code.

use super::convert::Stamp;
use super::error::{bytes_full, internal, status, unavailable};
use super::{Gateway, RequestContext};
use crate::messages::{Message, describe_unknown_lora, errors};
use atelier_engine::model_files::loras;
use atelier_proto::client::v1 as wire;
use atelier_state::{Command, Reply, State, Submit, features};
use std::time::Duration;
use tonic::{Code, Status};

impl Gateway {
    pub(super) async fn do_submit(
        &self,
        context: &RequestContext,
        mut request: wire::SubmitRequest,
    ) -> Result<wire::SubmitReply, Status> {
        self.check_stays()?;
        self.fit_submission(&mut request).await?;
        let deadline = self.settle(context.deadline).await;
        let state = self.view().state;
        let submit = self.submit_command(request, context, &state)?;
        Room::beside(&state, self.unfinished_bytes_max).take(&state, &submit)?;
        drop(state);
        let what = format!("job {}", submit.job);
        let agreement = self.tracer.part(&submit, "log");
        let proposed = self.propose(Command::Submit(submit), deadline, &what).await;
        if let Some(mut agreement) = agreement {
            let index = proposed.as_ref().map_or(0, |(index, _)| index.0);
            agreement.say("atelier.log_index", index);
            agreement.end(proposed.as_ref().err().map(|status| status.message().to_owned()));
        }
        self.submitted(proposed?.1)
    }

    /// Makes the picture that a submission begins from fit for it, and makes sure that its LoRAs are there.
    ///
    /// # Errors
    /// As [`Gateway::fit`] and [`Gateway::check_loras`].
    pub(super) async fn fit_submission(
        &self,
        request: &mut wire::SubmitRequest,
    ) -> Result<(), Status> {
        match &mut request.parameters {
            Some(wire::submit_request::Parameters::TextToImage(asked)) => {
                self.check_loras(&asked.loras).await?;
                self.fit(asked).await
            }
            None => Ok(()),
        }
    }

    /// Refuses LoRAs that the model has not. Where nobody tells which there are, that is left to whoever draws.
    ///
    /// # Errors
    /// FAILED_PRECONDITION in a cluster that is not upgraded yet, INVALID_ARGUMENT with the names that there are.
    async fn check_loras(&self, asked: &[wire::Lora]) -> Result<(), Status> {
        if asked.is_empty() {
            return Ok(());
        }
        level_needed(&self.view().state, features::LORAS, errors::loras_need_level)?;
        let drawer = self.drawer().await;
        let unknown = asked.iter().find_map(|lora| {
            let error = loras::resolve(&lora.name, &drawer.loras).err()?;
            Some(describe_unknown_lora(&lora.name, &error, &drawer.loras))
        });
        match unknown {
            // Whoever tells of a model tells the steps that it takes.
            Some(unknown) if drawer.steps > 0 => Err(unknown.status(Code::InvalidArgument)),
            _ => Ok(()),
        }
    }

    /// Reads the reply to a Submit that was not refused.
    pub(super) fn submitted(&self, reply: Reply) -> Result<wire::SubmitReply, Status> {
        match reply {
            Reply::Submitted { job, duplicate, log_index } => {
                tracing::debug!(%job, duplicate, index = log_index.0, "job accepted");
                let (job_id, log_index) = (job.to_string(), log_index.0);
                Ok(wire::SubmitReply { job_id, duplicate, log_index })
            }
            other => Err(internal(format!("expected an accepted job, got {other:?}"))),
        }
    }

    /// Counts what came of a submission: whether it was a duplicate, or why it was refused.
    pub(super) fn count_submitted(&self, duplicate: Result<bool, &Status>) {
        self.metrics.submitted(match duplicate {
            Ok(true) => "duplicate",
            Ok(false) => "accepted",
            Err(status) => match status.code() {
                Code::Unavailable => "unavailable",
                Code::DeadlineExceeded => "unknown",
                _ => "refused",
            },
        });
    }

    /// What this peer and the settings, as they are at this moment, add to a submission.
    pub(super) fn stamp(&self, state: &State) -> Stamp {
        let settings = state.settings();
        let has_settings = state.features() >= features::SETTINGS;
        Stamp {
            job: self.new_job_id(),
            now_ms: self.clock.wall_ms(),
            attempts_max: match has_settings {
                true => settings.jobs_attempts_max(),
                false => self.attempts_max,
            },
            deadline_s: if has_settings { settings.jobs_deadline_s() } else { 0 },
            max_runtime_s: if has_settings { settings.jobs_max_runtime_s() } else { 0 },
            has_costs: has_settings,
            has_tracestates: state.features() >= features::TRACESTATE,
        }
    }

    /// Waits until stamps may be made, and says what is left of the time that a call has.
    pub(super) async fn settle(&self, deadline: Duration) -> Duration {
        let begun = self.clock.now();
        self.clock.settled().await;
        deadline.saturating_sub(self.clock.now().saturating_sub(begun))
    }

    /// Refuses new jobs while this peer leaves.
    pub(super) fn check_stays(&self) -> Result<(), Status> {
        if *self.leaving.borrow() {
            let text = errors::node_shutting_down();
            return Err(unavailable(text, self.leader.address().as_deref()));
        }
        Ok(())
    }
}

/// Refuses what an engine of an earlier version would draw otherwise, until all are of today's.
pub(super) fn level_needed(
    state: &State,
    level: u32,
    describe: fn(u32, u32) -> Message,
) -> Result<(), Status> {
    let has = state.features();
    if has >= level {
        return Ok(());
    }
    let text = vec![describe(level, has), errors::feature_level_rises()];
    Err(status(Code::FailedPrecondition, text, None, None))
}

/// What is left for further jobs beside the unfinished ones.
pub(super) struct Room {
    bytes: u64,
    bytes_max: u64,
}

impl Room {
    pub(super) fn beside(state: &State, bytes_max: u64) -> Room {
        Room { bytes: state.unfinished_bytes(), bytes_max }
    }

    /// Takes what a job needs; a repeat of one that has room needs none. Jobs of calls side by side are not seen
    /// here: they pass the bound by what waits for the log at most.
    ///
    /// # Errors
    /// Says what the bound is, and when to try again.
    pub(super) fn take(&mut self, state: &State, submit: &Submit) -> Result<(), Status> {
        if state.is_repeat(submit) {
            return Ok(());
        }
        if self.bytes >= self.bytes_max {
            return Err(bytes_full(self.bytes, self.bytes_max));
        }
        self.bytes += submit.text_bytes() as u64;
        Ok(())
    }
}
