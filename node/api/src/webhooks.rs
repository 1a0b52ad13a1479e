//! Webhooks: the operations of clients, and the leader's loop that delivers them.

mod deliver;
mod schedule;

pub use deliver::{Event, Rejection, Sender};

use crate::gateway::Common;
use crate::messages::webhooks as text;
use crate::replica::{Replica, level_needed};
use crate::requests::Requests;
use crate::{RequestContext, convert, not_found, or_default, tenant_for, visible_job};
use atelier_auth::{Authenticator, Identity, Permission, WebhookSigner};
use atelier_cluster::proposer::Proposer;
use atelier_metrics::metrics::Metrics;
use atelier_ports::{Clock, Entropy};
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::webhooks::{Delivery, SetDelivery, Target};
use atelier_state::{Command, Job, State, features};
use std::sync::Arc;
use tonic::{Code, Status};

/// Signs and delivers webhooks.
#[non_exhaustive]
pub struct Webhooks {
    replica: Arc<Replica>,
    requests: Arc<Requests>,
    authenticator: Authenticator,
    proposer: Proposer,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    metrics: Arc<Metrics>,
}

impl Webhooks {
    pub(crate) fn new(common: &Common) -> Arc<Webhooks> {
        Arc::new(Webhooks {
            replica: common.replica.clone(),
            requests: common.requests.clone(),
            authenticator: common.parts.authenticator.clone(),
            proposer: common.parts.proposer.clone(),
            clock: common.parts.clock.clone(),
            entropy: common.parts.entropy.clone(),
            metrics: common.parts.metrics.clone(),
        })
    }

    /// Returns the newest secret that signs a tenant's webhooks; without a name, the caller's.
    ///
    /// # Errors
    /// The secret allows forging deliveries, so it needs a key of that tenant, or an admin.
    pub async fn webhook_secret(
        &self,
        context: &RequestContext,
        tenant: &str,
    ) -> Result<wire::WebhookSecret, Status> {
        let operation = async {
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
            self.replica.know_the_newest(context.deadline).await?;
            let versions = self.replica.state().settings().webhook_secret_versions(tenant);
            let secret = self.webhook_signer()?.with_versions(&versions).secret(tenant);
            Ok(wire::WebhookSecret { tenant: tenant.to_owned(), secret })
        };
        self.requests.measured(context, rpc::GET_WEBHOOK_SECRET, operation).await
    }

    /// Delivers a finished job's webhook again. A pending one is attempted at once.
    ///
    /// # Errors
    /// FAILED_PRECONDITION if the job is unfinished or has no webhook; otherwise as a submission.
    pub async fn redeliver(&self, context: &RequestContext, id: &str) -> Result<wire::Job, Status> {
        let operation = async {
            let id = convert::job_id(id)?;
            self.replica.know_the_newest(context.deadline).await?;
            let (state, identity) = (self.replica.state(), &context.principal.identity);
            let job = visible_job(&state, identity, id).ok_or_else(|| not_found(id))?;
            let round = match state.webhook(id) {
                Some(webhook) if job.phase.is_terminal() => webhook.round,
                Some(_) => {
                    return Err(text::webhook_not_due(id).status(Code::FailedPrecondition));
                }
                None => return Err(text::webhook_missing(id).status(Code::FailedPrecondition)),
            };
            let (webhook_state, webhook_error) = ("pending".to_owned(), String::new());
            let job = wire::Job { webhook_state, webhook_error, ..convert::job_in(&state, job, 0) };
            drop(state);
            let set = SetDelivery::new(id, round, Delivery::Requested, self.clock.wall_ms());
            let what = format!("redelivering job {id}");
            self.replica.propose(Command::SetDelivery(set), context.deadline, &what).await?;
            Ok(job)
        };
        self.requests.measured(context, rpc::REDELIVER_WEBHOOK, operation).await
    }

    pub(crate) fn check_can_deliver(&self) -> Result<(), Status> {
        level_needed(&self.replica.state(), features::WEBHOOKS, text::webhooks_need_level)?;
        self.webhook_signer().map(drop)
    }

    pub(crate) fn webhook_signer(&self) -> Result<&WebhookSigner, Status> {
        let refusal = || text::webhooks_need_token().status(Code::FailedPrecondition);
        self.authenticator.webhook_signer().ok_or_else(refusal)
    }
}

/// Returns the webhook for the retry of a job. A caller of its tenant becomes the submitter; an
/// operator does not, because that would give a revoked key's receiver signed links again.
pub(crate) fn inherited(state: &State, failed: &Job, caller: &Identity) -> Option<Target> {
    let first = &state.webhook(failed.id())?.target;
    let own = caller.key().filter(|key| *key.tenant == *failed.submit.tenant);
    Some(Target::new(first.url.clone(), own.map(|key| key.id).or(first.key)))
}
