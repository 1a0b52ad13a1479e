//! Checks the limits of an API key in the local view, before a job costs storage or a log entry.
//!
//! `apply` still decides: requests that run at the same time do not see each other here.

use super::{Admission, Intake};
use crate::error::refused;
use crate::messages::tenants;
use crate::{CATCH_UP_MAX, GenerateRequest, RequestContext, or_default};
use atelier_state::usage::KeyLimit;
use atelier_state::{JobId, Submit};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;
use tonic::{Code, Status};

/// What the jobs of one request take of their key's limits.
pub(super) struct Allowance<'a> {
    admission: &'a Admission,
    key: u64,
    jobs: u64,
    images: u64,
    /// The ids and idempotency keys of the jobs so far, which a later one of a batch may repeat.
    ids: BTreeSet<JobId>,
    names: BTreeSet<(Arc<str>, Arc<str>)>,
    /// The outcome of asking the leader, which one request does at most once.
    caught_up: Option<Result<(), Status>>,
}

impl Admission {
    /// Checks that the caller's key may submit a request. Submitting does this too; a transport
    /// calls it before it stores the request's inline images.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED at a limit, and INVALID_ARGUMENT for more images than the daily limit.
    /// A repeat of an accepted job is never refused.
    pub async fn check_key_limits(
        &self,
        context: &RequestContext,
        request: &GenerateRequest,
    ) -> Result<(), Status> {
        context.run(Box::pin(self.intake(context).check_key_limits(request))).await
    }
}

impl Intake<'_> {
    /// Checks the key's limits before a request is resolved, which may store images.
    pub(crate) async fn check_key_limits(
        &mut self,
        request: &GenerateRequest,
    ) -> Result<(), Status> {
        let Some(allowance) = &mut self.allowance else { return Ok(()) };

        // These parts of the job decide whether it is a repeat, and what it counts as.
        let key = or_default(&*request.job.idempotency_key, &self.context.idempotency_key);
        let job = request.job.job_id.parse().unwrap_or_else(|_| self.admission.new_job_id());
        let outline = Submit {
            tenant: self.context.tenant_of(&request.job.tenant).into(),
            idempotency_key: (!key.is_empty()).then(|| key.into()),
            cost: request.image.images.max(1),
            ..Submit::new(job, "", Bytes::new())
        };
        allowance.check(&outline).await
    }
}

impl<'a> Allowance<'a> {
    /// Returns `None` for a caller without limits.
    pub(super) fn of(admission: &'a Admission, context: &RequestContext) -> Option<Allowance<'a>> {
        let (key, state) = (context.principal.identity.key()?.id, admission.replica.state());
        KeyLimit::ALL.into_iter().find(|kind| state.key_limit(key, *kind) > 0)?;
        let (ids, names) = (BTreeSet::new(), BTreeSet::new());
        Some(Allowance { admission, key, jobs: 0, images: 0, ids, names, caught_up: None })
    }

    /// Checks that a job fits beside those that were taken.
    pub(super) async fn check(&mut self, submit: &Submit) -> Result<(), Status> {
        let checked = self.check_in_view(submit);
        if checked.is_ok() {
            return checked;
        }
        // The view may lack a raised limit, or the job that this one repeats.
        if self.caught_up.is_none() {
            self.caught_up = Some(self.admission.replica.know_the_newest(CATCH_UP_MAX).await);
        }
        self.caught_up.clone().transpose()?;
        self.check_in_view(submit)
    }

    /// Counts a job of a batch that will be proposed.
    pub(super) fn take(&mut self, submit: &Submit) {
        if self.is_repeat(submit) {
            return;
        }
        (self.jobs, self.images) = (self.jobs + 1, self.images + images_of(submit));
        self.ids.insert(submit.job);
        self.names.extend(name_of(submit));
    }

    fn check_in_view(&self, submit: &Submit) -> Result<(), Status> {
        if self.is_repeat(submit) {
            return Ok(());
        }
        let (key, state, images) = (self.key, self.admission.replica.state(), images_of(submit));
        let daily = state.key_limit(key, KeyLimit::ImagesPerDay);
        if daily > 0 && images > daily {
            return Err(tenants::job_exceeds_key_limit(images, daily).status(Code::InvalidArgument));
        }
        let now_ms = self.admission.clock.wall_ms();
        let after = state.key_usage_after(key, self.jobs + 1, self.images + images, now_ms);
        after.map(drop).map_err(|refusal| refused(&refusal))
    }

    fn is_repeat(&self, submit: &Submit) -> bool {
        self.ids.contains(&submit.job)
            || name_of(submit).is_some_and(|name| self.names.contains(&name))
            || self.admission.replica.state().is_repeat(submit)
    }
}

fn images_of(submit: &Submit) -> u64 {
    if submit.is_transient() { 0 } else { submit.cost.into() }
}

fn name_of(submit: &Submit) -> Option<(Arc<str>, Arc<str>)> {
    Some((submit.tenant.clone(), submit.idempotency_key.clone()?))
}
