//! Accepts jobs with a webhook, and records deliveries.

use crate::command::{Command, Submit};
use crate::limits::{WEBHOOKS_PENDING_BYTES_MAX, WEBHOOKS_PENDING_MAX};
use crate::reply::{LogIndex, Refusal, Reply};
use crate::state::State;
use crate::webhooks::{Delivery, SetDelivery, Target, Webhook, WebhookRefusal};

impl State {
    /// Checks the webhook of a new job. A repeat may name only the URL that its job has.
    ///
    /// # Errors
    /// [`Refusal::Webhook`], or for a repeat [`Refusal::IdempotencyConflict`].
    pub fn check_webhook(&self, submit: &Submit, target: &Target) -> Result<(), Refusal> {
        match self.reply_to_repeat(self.applied, submit).transpose()? {
            Some(Reply::Submitted { job, .. }) if self.job(job).is_some() => {
                let is_same = self.webhook(job).is_some_and(|it| it.target.url == target.url);
                is_same.then_some(()).ok_or(Refusal::IdempotencyConflict(job))
            }
            Some(_) => Ok(()),
            None => self.check_allowed(target).and(self.check_webhook_room(&submit.tenant)),
        }
    }

    /// Accepts a job, within the limits of the caller's key if it has one.
    pub(super) fn submit_with_webhook(
        &mut self,
        index: LogIndex,
        key: Option<u64>,
        target: &Target,
        command: &Command,
    ) -> Result<Reply, Refusal> {
        let Command::Submit(submit) = command else { unreachable!("it was validated") };
        self.check_webhook(submit, target)?;
        let reply = match key {
            Some(key) => self.submit_with_key(index, key, submit)?,
            None => self.submit(index, submit)?,
        };
        if let Reply::Submitted { job, duplicate: false, .. } = reply {
            let is_repeat = self.may_have_announced(job);
            self.set_webhook(
                job,
                Some(Webhook { is_repeat, ..Webhook::new(target.clone(), index) }),
            );
        }
        Ok(reply)
    }

    pub(super) fn set_delivery(
        &mut self,
        index: LogIndex,
        set: SetDelivery,
    ) -> Result<Reply, Refusal> {
        let job = self.job(set.job).filter(|job| job.accepted <= set.round);
        let (job, old) = job.zip(self.webhook(set.job)).ok_or(Refusal::UnknownJob)?;
        if !job.phase.is_terminal() {
            let got = job.phase.name();
            return Err(Refusal::Invalid(format!("job: expected a finished one, got {got}")));
        }
        let new = match set.delivery {
            _ if old.round != set.round => return Ok(Reply::Done),
            Delivery::Requested => {
                self.check_allowed(&old.target)?;
                if !old.delivery.is_pending() {
                    self.check_webhook_room(&job.submit.tenant)?;
                }
                let first = Webhook::new(old.target.clone(), index);
                Webhook { requested_ms: set.at_ms, is_repeat: old.is_repeat, ..first }
            }
            delivery if old.delivery.is_pending() => {
                Webhook { delivery, changed: index, ..old.clone() }
            }
            _ => return Ok(Reply::Done),
        };
        self.set_webhook(set.job, Some(new));
        Ok(Reply::Done)
    }

    /// After a restore, each unfinished job may have ended already in the entries that were lost.
    pub(super) fn repeat_unfinished_webhooks(&mut self) {
        for (id, webhook) in self.webhooks.records.clone() {
            if !self.indexed(&id).phase.is_terminal() {
                self.set_webhook(id, Some(Webhook { is_repeat: true, ..webhook }));
            }
        }
    }

    fn check_allowed(&self, target: &Target) -> Result<(), Refusal> {
        let is_allowed = self.settings.allows_webhook(&target.url);
        is_allowed.then_some(()).ok_or(WebhookRefusal::NotAllowed.into())
    }

    /// Unfinished jobs count too: cancelling a full queue must not exceed the limits.
    fn check_webhook_room(&self, tenant: &str) -> Result<(), Refusal> {
        let own = self.webhooks.tenants.get(tenant).copied().unwrap_or(0);
        if own >= self.settings.webhooks_tenant_pending_max() {
            return Err(WebhookRefusal::TenantFull.into());
        }
        let has_room = self.webhooks.pending < WEBHOOKS_PENDING_MAX
            && self.webhooks.pending_bytes < WEBHOOKS_PENDING_BYTES_MAX;
        has_room.then_some(()).ok_or(WebhookRefusal::ClusterFull.into())
    }
}
