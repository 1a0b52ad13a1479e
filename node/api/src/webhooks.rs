//! Webhooks: the operations of clients, and the leader's loop that delivers them.

mod deliver;
mod schedule;

pub use deliver::{Event, Rejection, Sender};

use crate::jobs::submit::level_needed;
use crate::messages::webhooks as text;
use crate::{Gateway, RequestContext, convert, not_found, or_default, tenant_for, visible_job};
use atelier_auth::{Identity, Permission, WebhookSigner};
use atelier_proto::client::v1 as wire;
use atelier_state::webhooks::{Delivery, SetDelivery, Target};
use atelier_state::{Command, Job, State, Submit, features};
use tonic::{Code, Status};

impl Gateway {
    /// Returns the secret that signs a tenant's webhooks; without a name, the caller's.
    ///
    /// # Errors
    /// The secret allows forging deliveries, so it needs a key of that tenant, or an admin.
    pub async fn webhook_secret(
        &self,
        context: &RequestContext,
        tenant: &str,
    ) -> Result<wire::WebhookSecret, Status> {
        self.measured(context, "GetWebhookSecret", async {
            let identity = &context.principal.identity;
            let of_header = tenant_for(identity, context.tenant.as_deref().unwrap_or_default());
            let tenant = or_default(tenant, of_header);
            if identity.key().is_none() || tenant != tenant_for(identity, "") {
                context.require(Permission::Admin)?;
            }
            let mut faults = Vec::new();
            convert::check_name("tenant", tenant, &mut faults);
            if !faults.is_empty() {
                return Err(convert::Invalid::of(faults).into());
            }
            // A secret outlives the key that has read it, so a revocation must not be missed.
            self.know_the_newest(context.deadline).await?;
            let secret = self.webhook_signer()?.secret(tenant);
            Ok(wire::WebhookSecret { tenant: tenant.to_owned(), secret })
        })
        .await
    }

    /// Delivers a finished job's webhook again. A pending one is attempted at once.
    ///
    /// # Errors
    /// FAILED_PRECONDITION if the job is unfinished or has no webhook; otherwise as a submission.
    pub async fn redeliver(&self, context: &RequestContext, id: &str) -> Result<wire::Job, Status> {
        self.measured(context, "RedeliverWebhook", async {
            let id = convert::job_id(id)?;
            self.know_the_newest(context.deadline).await?;
            let (state, identity) = (self.view().state, &context.principal.identity);
            let job = visible_job(&state, identity, id).ok_or_else(|| not_found(id))?;
            let round = match state.webhook(id) {
                Some(webhook) if job.phase.is_terminal() => webhook.round,
                Some(_) => return Err(text::webhook_not_due(id).status(Code::FailedPrecondition)),
                None => return Err(text::webhook_missing(id).status(Code::FailedPrecondition)),
            };
            let (webhook_state, webhook_error) = ("pending".to_owned(), String::new());
            let job = wire::Job { webhook_state, webhook_error, ..convert::job_in(&state, job, 0) };
            drop(state);
            let set = SetDelivery::new(id, round, Delivery::Requested, self.parts.clock.wall_ms());
            let what = format!("redelivering job {id}");
            self.propose(Command::SetDelivery(set), context.deadline, &what).await?;
            Ok(job)
        })
        .await
    }

    /// Makes the command that accepts a job. `apply` checks the webhook's destination and limits.
    pub(crate) fn submission(
        &self,
        submit: Submit,
        webhook: Option<Target>,
    ) -> Result<Command, Status> {
        let Some(target) = webhook else { return Ok(Command::Submit(submit)) };
        self.check_can_deliver()?;
        Ok(Command::WithWebhook(target, Box::new(Command::Submit(submit))))
    }

    pub(crate) fn check_can_deliver(&self) -> Result<(), Status> {
        level_needed(&self.view().state, features::WEBHOOKS, text::webhooks_need_level)?;
        self.webhook_signer().map(drop)
    }

    pub(crate) fn webhook_signer(&self) -> Result<&WebhookSigner, Status> {
        let refusal = || text::webhooks_need_token().status(Code::FailedPrecondition);
        self.parts.authenticator.webhook_signer().ok_or_else(refusal)
    }
}

/// Returns the webhook for the retry of a job. A caller of its tenant becomes the submitter; an
/// operator does not, because that would give a revoked key's receiver signed links again.
pub(crate) fn inherited(state: &State, failed: &Job, caller: &Identity) -> Option<Target> {
    let first = &state.webhook(failed.id())?.target;
    let own = caller.key().filter(|key| *key.tenant == *failed.submit.tenant);
    Some(Target::new(first.url.clone(), own.map(|key| key.id).or(first.key)))
}
