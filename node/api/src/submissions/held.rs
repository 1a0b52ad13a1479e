//! Submits a request whose client waits for the images.

use super::Submissions;
use crate::jobs::key_lookup::ANEW;
use crate::messages::errors;
use crate::{Claim, GenerateRequest, JobWaiter, KeyOrigin, RequestContext};
use atelier_proto::client::v1 as wire;
use atelier_state::CancelCause;
use atelier_state::limits::NAME_BYTES_MAX;
use std::sync::Arc;
use tonic::{Code, Status};

/// The jobs of one key that disconnects may cancel; then a retry is refused. A client reaches it
/// if its timeout is shorter than a generation.
const CALLED_OFF_MAX: u32 = 16;

impl Submissions {
    /// Accepts a request and registers its client as waiting. With `cancels`, the job is cancelled
    /// if the client disconnects, even before the job is accepted.
    ///
    /// # Errors
    /// As [`Submissions::submit_images`].
    pub async fn submit_held(
        self: &Arc<Self>,
        context: &RequestContext,
        mut request: GenerateRequest,
        cancels: bool,
        origin: KeyOrigin,
    ) -> Result<(wire::SubmitReply, JobWaiter), Status> {
        request.job.job_id = self.admission.new_job_id().to_string();
        let mut waiter = self.jobs.waiter(&request.job.job_id, cancels);
        let mut claim = self.jobs.claim(request.job.idempotency_key.clone(), origin, cancels);
        let accepted = self.submit_claimed(context, request, &mut claim).await;

        // A repeat gets the earlier job. The new waiter comes first, so a job always has one.
        let held = accepted.map(|accepted| {
            // A job that a client repeats with its own key may have been submitted without waiting.
            let is_own = origin != KeyOrigin::Client || !accepted.duplicate;
            let waiter = self.jobs.waiter(&accepted.job_id, cancels && is_own).with_claim(claim);
            (accepted, waiter)
        });
        waiter.told();
        held
    }

    /// Accepts a request under a claimed key, which never gets another request's job.
    ///
    /// # Errors
    /// As [`Submissions::submit_images`].
    pub async fn submit_claimed(
        &self,
        context: &RequestContext,
        mut request: GenerateRequest,
        claim: &mut Claim,
    ) -> Result<wire::SubmitReply, Status> {
        claim.set_caller(context, &request.job.tenant);
        loop {
            request.job.idempotency_key = claim.key();
            let outcome = self.submit_images(context, request.clone()).await;
            if claim.accepts(outcome.as_ref()).await {
                return outcome;
            }
        }
    }

    /// Accepts a request. If its key's job was cancelled by a disconnect, it gets a new job.
    ///
    /// # Errors
    /// As [`Submissions::submit_job`]; CANCELLED if that has happened to too many jobs with the key.
    pub async fn submit_images(
        &self,
        context: &RequestContext,
        mut request: GenerateRequest,
    ) -> Result<wire::SubmitReply, Status> {
        self.resolver.choose_seed(context, &mut request);
        let key = request.job.idempotency_key.clone();

        for spent in 1..=CALLED_OFF_MAX {
            let accepted = match self.accept(context, Ok(request.clone())).await {
                // Another node may have filled in other defaults, which this one then takes over.
                Err(status) if status.code() == Code::AlreadyExists && request.needs_defaults() => {
                    self.replica.catch_up_with_leader().await;
                    self.accept(context, Ok(request.clone())).await?
                }
                accepted => accepted?,
            };
            if key.is_empty() || !self.was_called_off(&accepted).await {
                return Ok(accepted);
            }

            let suffix = format!("{ANEW}{spent}");
            request.job.idempotency_key = match key.len() + suffix.len() <= NAME_BYTES_MAX {
                true => format!("{key}{suffix}"),
                false => format!("{}{suffix}", blake3::hash(key.as_bytes())),
            };
        }
        Err(errors::key_cancelled_too_often(CALLED_OFF_MAX).status(Code::Cancelled))
    }

    async fn was_called_off(&self, accepted: &wire::SubmitReply) -> bool {
        if !accepted.duplicate {
            return false;
        }
        self.replica.catch_up_with_own_writes().await;
        let state = self.replica.state();
        let job = accepted.job_id.parse().ok().and_then(|id| state.job(id));
        job.is_some_and(|job| job.cancel_cause() == Some(CancelCause::Disconnected))
    }
}
