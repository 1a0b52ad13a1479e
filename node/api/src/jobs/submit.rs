//! Accepts one job. Batches and retries share this code.

use super::archive::{check_star_in_advance, check_star_space};
use crate::GenerateRequest;
use crate::context::IDENTITY;
use crate::convert::{Stamp, or_default};
use crate::error::{bytes_full, image_store_full, internal, no_space, status, unavailable};
use crate::messages::{Message, errors};
use crate::{Gateway, RequestContext, tenant_for};
use atelier_artifacts::CacheUsage;
use atelier_proto::client::v1 as wire;
use atelier_state::limits::STAR_IMAGE_BYTES_RESERVED;
use atelier_state::webhooks::Target;
use atelier_state::{Reply, State, Submit, features};
use std::time::Duration;
use tonic::{Code, Status};

impl Gateway {
    /// Accepts one job.
    pub async fn submit_job(
        &self,
        context: &RequestContext,
        request: wire::SubmitRequest,
    ) -> Result<wire::SubmitReply, Status> {
        self.accept(context, self.read_request(context, request)).await
    }

    pub(crate) async fn accept(
        &self,
        context: &RequestContext,
        request: Result<GenerateRequest, Status>,
    ) -> Result<wire::SubmitReply, Status> {
        let accept = async {
            self.check_stays()?;
            let (begun, request) = (self.parts.clock.now(), request?);
            // A node that has just started may not know the model yet, whose defaults the job gets.
            self.parts.clock.settled().await;
            self.check_key_limits(context, &request).await?;
            self.catch_up_with_registry(context, [&request]).await;
            let job = self.resolve(context, request).await?;
            // The time before this depends on the request's input image and LoRAs, not on the node.
            let resolved = self.parts.clock.now();
            let deadline = self.time_left(context, begun);
            let state = self.view().state;
            let (webhook, submit) = (job.webhook.clone(), job.stamped(self.stamp(&state)));
            Capacity::beside(&state, self).take(&state, &submit)?;
            drop(state);
            let keep = submit.keep;
            let reply = self.propose_job(submit, webhook, deadline, resolved).await?;
            if keep {
                self.keep_repeated(context, &reply).await?;
            }
            Ok(reply)
        };
        // Boxed, because each caller that nests this large future multiplies it on the stack.
        let result = self.measured(context, "Submit", Box::pin(accept)).await;
        self.count_submitted(result.as_ref().map(|reply| reply.duplicate));
        result
    }

    /// Converts a gRPC request.
    pub(crate) fn read_request(
        &self,
        context: &RequestContext,
        request: wire::SubmitRequest,
    ) -> Result<GenerateRequest, Status> {
        GenerateRequest::from_wire(request).map_err(|empty| {
            let invalid = crate::convert::new_job(*empty, context).err();
            invalid.map_or_else(|| internal("a job without parameters"), Status::from)
        })
    }

    /// Catches up with the leader if a request may name a version, a LoRA or a ControlNet, which
    /// another node may just have changed. Without a leader, the proposal reports the failure.
    /// Returns whether it was needed.
    pub(crate) async fn catch_up_with_registry(
        &self,
        context: &RequestContext,
        requests: impl IntoIterator<Item = &GenerateRequest>,
    ) -> bool {
        let is_needed = requests.into_iter().any(GenerateRequest::may_use_registry);
        if is_needed {
            let _ = self.freshen(context).await;
        }
        is_needed
    }

    /// Proposes a job, and records the time since `resolved` as the time to accept it.
    pub(crate) async fn propose_job(
        &self,
        submit: Submit,
        webhook: Option<Target>,
        deadline: Duration,
        resolved: Duration,
    ) -> Result<wire::SubmitReply, Status> {
        let what = format!("job {}", submit.job);
        let agreement = self.parts.tracer.part(&submit, "log");
        let proposed = self.propose(self.submission(submit, webhook)?, deadline, &what).await;
        if let Some(mut agreement) = agreement {
            let index = proposed.as_ref().map_or(0, |(index, _)| index.0);
            agreement.say("atelier.log_index", index);
            agreement.end(proposed.as_ref().err().map(|status| status.message().to_owned()));
        }
        let (_, reply) = proposed?;
        self.parts.proposer.accept_times().record(self.parts.clock.now().saturating_sub(resolved));
        self.submitted(reply)
    }

    /// Returns what remains of the deadline of a request that began at `begun`.
    pub(crate) fn time_left(&self, context: &RequestContext, begun: Duration) -> Duration {
        context.deadline.saturating_sub(self.parts.clock.now().saturating_sub(begun))
    }

    /// Reads the reply to a Submit that was not refused.
    pub(crate) fn submitted(&self, reply: Reply) -> Result<wire::SubmitReply, Status> {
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
    pub(crate) fn count_submitted(&self, duplicate: Result<bool, &Status>) {
        self.parts.metrics.submitted(match duplicate {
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
    pub(crate) fn stamp(&self, state: &State) -> Stamp {
        let settings = state.settings();
        let has_settings = state.features() >= features::SETTINGS;
        Stamp {
            job: self.new_job_id(),
            now_ms: self.parts.clock.wall_ms(),
            attempts_max: match has_settings {
                true => settings.jobs_attempts_max(),
                false => self.parts.attempts_max,
            },
            deadline_s: if has_settings { settings.jobs_deadline_s() } else { 0 },
            max_runtime_s: if has_settings { settings.jobs_max_runtime_s() } else { 0 },
            has_costs: has_settings,
            has_tracestates: state.features() >= features::TRACESTATE,
            has_warnings: state.features() >= features::WARNINGS,
        }
    }

    /// Waits until stamps may be made, and says what is left of the time that a call has.
    pub(crate) async fn settle(&self, deadline: Duration) -> Duration {
        let begun = self.parts.clock.now();
        self.parts.clock.settled().await;
        deadline.saturating_sub(self.parts.clock.now().saturating_sub(begun))
    }

    /// Refuses new jobs while this peer leaves.
    pub(crate) fn check_stays(&self) -> Result<(), Status> {
        if *self.parts.leaving.borrow() {
            let text = errors::node_shutting_down();
            return Err(unavailable(text, self.parts.leader.address().as_deref()));
        }
        Ok(())
    }
}

pub(super) fn tenant_of(context: &RequestContext, request: &wire::SubmitRequest) -> String {
    let named = or_default(&*request.tenant, context.tenant.as_deref().unwrap_or_default());
    tenant_for(&context.principal.identity, named).to_owned()
}

/// Refuses what an engine of an earlier version would draw otherwise, until all are of today's.
pub(crate) fn level_needed(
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
pub(crate) struct Capacity {
    bytes: u64,
    bytes_max: u64,
    images: Option<CacheUsage>,
    /// Reserved for the kept jobs that were taken, and are not in the state yet.
    starred_bytes: u64,
    is_disk_full: bool,
    is_confined: bool,
}

impl Capacity {
    pub(crate) fn beside(state: &State, gateway: &Gateway) -> Capacity {
        let (bytes_max, images) =
            (gateway.parts.unfinished_bytes_max, gateway.parts.artifacts.usage());
        let is_disk_full = gateway.parts.artifacts.is_at_reserve();
        let is_confined = IDENTITY.try_with(|it| it.confined_to().is_some()).unwrap_or(false);
        Capacity {
            bytes: state.unfinished_bytes(),
            bytes_max,
            images,
            starred_bytes: 0,
            is_disk_full,
            is_confined,
        }
    }

    /// Takes what a job needs; a repeat of one that has room needs none. Jobs of calls side by side are not seen
    /// here: they pass the bound by what waits for the log at most.
    ///
    /// # Errors
    /// Says what the bound is, and when to try again.
    pub(crate) fn take(&mut self, state: &State, submit: &Submit) -> Result<(), Status> {
        if state.is_repeat(submit) {
            return Ok(());
        }
        // What exceeds a limit is mostly other tenants'.
        let shown = |bytes: u64, max: u64| if self.is_confined { bytes.min(max) } else { bytes };
        if self.bytes >= self.bytes_max {
            return Err(bytes_full(shown(self.bytes, self.bytes_max), self.bytes_max));
        }
        if let Some(CacheUsage { bytes, bytes_max, is_full: true }) = self.images {
            return Err(image_store_full(shown(bytes, bytes_max), bytes_max));
        }
        if self.is_disk_full {
            return Err(no_space(errors::disk_reserve_reached()));
        }
        if submit.keep {
            check_star_in_advance(state, submit)?;
            check_star_space(state, self.images, self.starred_bytes)?;
            self.starred_bytes += u64::from(submit.cost) * STAR_IMAGE_BYTES_RESERVED;
        }
        self.bytes += submit.text_bytes() as u64;
        Ok(())
    }
}
