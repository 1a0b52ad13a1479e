//! Accepts one job. Batches and retries share this code.

use super::convert::{Stamp, or_default};
use super::error::{
    bytes_full, image_store_full, internal, no_space, refused, status, unavailable,
};
use super::{Gateway, RequestContext, tenant_for};
use crate::messages::{Message, errors};
use atelier_artifacts::CacheUsage;
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::submit_request::Parameters;
use atelier_state::{Command, Job, Refusal, Reply, State, Submit, features};
use std::time::Duration;
use tonic::{Code, Status};

impl Gateway {
    pub(super) async fn do_submit(
        &self,
        context: &RequestContext,
        mut request: wire::SubmitRequest,
    ) -> Result<wire::SubmitReply, Status> {
        self.check_stays()?;
        let begun = self.clock.now();
        self.catch_up_with_registry(context, std::slice::from_ref(&request)).await;
        self.resolve_submission(context, &mut request).await?;
        // The time before this depends on the request's input image and LoRAs, not on the node.
        let resolved = self.clock.now();
        let deadline = self.settle(self.time_left(context, begun)).await;
        let state = self.view().state;
        let submit = self.submit_command(request, context, &state)?;
        Room::beside(&state, self).take(&state, &submit)?;
        drop(state);
        let keep = submit.keep;
        let reply = self.propose_job(submit, deadline, resolved).await?;
        if keep {
            self.keep_repeated(context, &reply).await?;
        }
        Ok(reply)
    }

    /// Proposes a job, and records the time since `resolved` as the time to accept it.
    pub(super) async fn propose_job(
        &self,
        submit: Submit,
        deadline: Duration,
        resolved: Duration,
    ) -> Result<wire::SubmitReply, Status> {
        let what = format!("job {}", submit.job);
        let agreement = self.tracer.part(&submit, "log");
        let proposed = self.propose(Command::Submit(submit), deadline, &what).await;
        if let Some(mut agreement) = agreement {
            let index = proposed.as_ref().map_or(0, |(index, _)| index.0);
            agreement.say("atelier.log_index", index);
            agreement.end(proposed.as_ref().err().map(|status| status.message().to_owned()));
        }
        let (_, reply) = proposed?;
        self.proposer.accept_times().record(self.clock.now().saturating_sub(resolved));
        self.submitted(reply)
    }

    /// Catches up with the leader if a request names a version or a LoRA, which another node may
    /// just have changed. Without a leader, the proposal reports the failure.
    pub(super) async fn catch_up_with_registry(
        &self,
        context: &RequestContext,
        requests: &[wire::SubmitRequest],
    ) {
        let uses_registry = |request: &wire::SubmitRequest| {
            let has_loras = |Parameters::TextToImage(asked): &Parameters| !asked.loras.is_empty();
            !request.model_version.is_empty() || request.parameters.as_ref().is_some_and(has_loras)
        };
        if requests.iter().any(uses_registry) {
            let _ = self.freshen(context).await;
        }
    }

    /// Resolves a submission's tenant, model version and LoRAs, and fits its input image.
    ///
    /// # Errors
    /// As [`Gateway::pin`], [`Gateway::resolve_loras`] and [`Gateway::fit`].
    pub(super) async fn resolve_submission(
        &self,
        context: &RequestContext,
        request: &mut wire::SubmitRequest,
    ) -> Result<(), Status> {
        let state = self.view().state;
        let identity = &context.principal.identity;
        let named = or_default(&*request.tenant, context.tenant.as_deref().unwrap_or_default());
        request.tenant = tenant_for(identity, named).to_owned();
        if request.keep {
            self.check_can_keep(&state)?;
        }
        let first = first_job(&state, context, request);
        // Job ids are global. Refusing here keeps the other job's parameters out of later errors.
        if let Some(other) = first.filter(|job| !identity.sees(&job.submit.tenant)) {
            return Err(refused(&Refusal::IdempotencyConflict(other.id())));
        }
        request.model_version = self.pin(&state, &request.model_version, first)?;
        let Some(Parameters::TextToImage(asked)) = &mut request.parameters else { return Ok(()) };
        self.resolve_loras(&state, &mut asked.loras, first).await?;
        drop(state);
        request.warnings.extend(self.fit(context, asked).await?);
        Ok(())
    }

    /// Returns what remains of the deadline of a request that began at `begun`.
    pub(super) fn time_left(&self, context: &RequestContext, begun: Duration) -> Duration {
        context.deadline.saturating_sub(self.clock.now().saturating_sub(begun))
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
            has_warnings: state.features() >= features::WARNINGS,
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

/// Finds the job that a request retries, by its id or its idempotency key.
fn first_job<'a>(
    state: &'a State,
    context: &RequestContext,
    request: &wire::SubmitRequest,
) -> Option<&'a Job> {
    let key = or_default(&*request.idempotency_key, &context.idempotency_key);
    let by_key = || state.job(state.key_owner(&request.tenant, key)?);
    request.job_id.parse().ok().and_then(|id| state.job(id)).or_else(by_key)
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
    images: Option<CacheUsage>,
    is_disk_full: bool,
}

impl Room {
    pub(super) fn beside(state: &State, gateway: &Gateway) -> Room {
        let (bytes_max, images) = (gateway.unfinished_bytes_max, gateway.artifacts.usage());
        let is_disk_full = gateway.artifacts.is_at_reserve();
        Room { bytes: state.unfinished_bytes(), bytes_max, images, is_disk_full }
    }

    /// For jobs that store no images, which a full image store does not stop.
    pub(super) fn without_images(state: &State, gateway: &Gateway) -> Room {
        Room { images: None, is_disk_full: false, ..Room::beside(state, gateway) }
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
        if let Some(CacheUsage { bytes, bytes_max, is_full: true }) = self.images {
            return Err(image_store_full(bytes, bytes_max));
        }
        if self.is_disk_full {
            return Err(no_space(errors::disk_reserve_reached()));
        }
        self.bytes += submit.text_bytes() as u64;
        Ok(())
    }
}
