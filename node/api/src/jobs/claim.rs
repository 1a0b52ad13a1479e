//! Decides whether a request without an idempotency key may adopt an existing job.
//!
//! The node derives a key for such a request, and another request may have the same one: an
//! application forwards one `X-Request-Id` with all its calls. So a request claims its key on its
//! node, and gives it up if it is cut off. Only a job whose key no node claims can be adopted. In
//! doubt the request gets a new job.
//!
//! A tenant's API keys share the keys that clients choose, so that a retry survives a rotation. If
//! another API key has used one for another request, this request moves on to `KEY#1`, and so on.

use super::key_lookup::{ANEW, PART, key_of};
use super::{JobWaiter, Jobs, Keys};
use crate::RequestContext;
use atelier_ports::tasks;
use atelier_proto::client::v1 as wire;
use atelier_state::{Job, State};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Status};

/// How long after a job's acceptance a proxy may resend its request. It does so after 20 s.
const RESEND_WITHIN: Duration = Duration::from_secs(60);
/// The API keys of a tenant that can use one idempotency key for different requests.
const VARIANTS_MAX: usize = 64;
/// How long a retry searches for a job to adopt.
const SEARCH_MAX: Duration = Duration::from_secs(2);
/// Precedes the random part of a key that replaces one which was taken.
const OTHER: char = '.';

/// Where the idempotency key of a request comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyOrigin {
    /// The client chose it.
    Client,
    /// An id that only this request and its resends have.
    Unique,
    /// The same as [`KeyOrigin::Ambiguous`].
    #[doc(hidden)]
    LikelyUnique,
    /// An id that other requests may have too.
    Ambiguous,
}

/// A request's claim on its key. Dropping it unanswered leaves the job to a retry.
pub struct Claim {
    jobs: Arc<Jobs>,
    key: String,
    origin: KeyOrigin,
    waits: bool,
    is_held: bool,
    shared: Option<SharedKey>,
}

/// A client's key, which other API keys of its tenant may have used.
struct SharedKey {
    chosen: String,
    tenant: String,
    api_key: u64,
    variant: usize,
}

impl SharedKey {
    fn key(&self, variant: usize) -> String {
        if variant == 0 { self.chosen.clone() } else { format!("{}#{variant}", self.chosen) }
    }
}

impl Jobs {
    /// Claims the key of a request, which `waits` if it is answered only when its job has ended.
    pub fn claim(self: &Arc<Self>, key: String, origin: KeyOrigin, waits: bool) -> Claim {
        let is_held = match origin {
            KeyOrigin::Client => false,
            // A retry searches for any job that was waited for.
            KeyOrigin::Unique => waits && !key.is_empty(),
            _ => !key.is_empty(),
        };
        if is_held {
            self.awaited.lock().claim(&key);
        }
        Claim { jobs: self.clone(), key, origin, waits, is_held, shared: None }
    }

    /// Has a retry wait for one of the selected jobs whose request was cut off.
    pub async fn adopt(
        self: &Arc<Self>,
        keys: Keys,
    ) -> Result<Option<(wire::SubmitReply, JobWaiter)>, Status> {
        let candidates = self.equal_jobs(keys).await?;
        let search = async {
            for job in candidates {
                let key_in =
                    |state: State| unfinished_part(&state, state.job(job.job_id.parse().ok()?)?);
                let Some(key) = key_in(self.replica.state()) else { continue };
                let claim = self.claim(key, KeyOrigin::Ambiguous, true);
                if claim.may_adopt(&job).await {
                    let waiter = self.waiter(&job.job_id, true).with_claim(claim);
                    return Some((job, waiter));
                }
            }
            None
        };
        Ok(self.clock.timeout(SEARCH_MAX, search).await.flatten())
    }
}

impl Claim {
    /// Returns the key to submit with.
    pub fn key(&self) -> String {
        self.key.clone()
    }

    /// Tells the claim who submits, and for which tenant unless that is empty. A client's key then
    /// conflicts only with the requests of the same API key.
    pub fn set_caller(&mut self, context: &RequestContext, tenant: &str) {
        let Some(api_key) = context.principal.identity.key().map(|key| key.id) else { return };
        if self.origin != KeyOrigin::Client || self.key.is_empty() {
            return;
        }
        let tenant = context.tenant_of(tenant).to_owned();
        let mut shared = SharedKey { chosen: self.key(), tenant, api_key, variant: 0 };

        // An earlier variant may have expired before this API key's.
        let state = self.jobs.replica.state();
        let is_own =
            |it: &usize| state.api_key_of(&shared.tenant, &shared.key(*it)) == Some(api_key);
        shared.variant = (0..VARIANTS_MAX).find(is_own).unwrap_or(0);
        self.key = shared.key(shared.variant);
        self.shared = Some(shared);
    }

    /// Returns whether the outcome of a submission is this request's. If it is not, the claim moves
    /// to a new key, and the caller submits again. That happens a bounded number of times.
    pub async fn accepts(&mut self, outcome: Result<&wire::SubmitReply, &Status>) -> bool {
        if outcome.is_err_and(|status| status.code() == Code::AlreadyExists)
            && self.try_next_variant().await
        {
            return false;
        }
        if !self.is_held || self.origin == KeyOrigin::Unique {
            return true;
        }
        let is_own = match outcome {
            Ok(reply) => !reply.duplicate || self.may_adopt(reply).await,
            Err(status) => !matches!(status.code(), Code::AlreadyExists | Code::NotFound),
        };
        if !is_own {
            let (request, part) = self.key.split_at(self.key.find(PART).unwrap_or(self.key.len()));
            let request = request.split(OTHER).next().unwrap_or(request);
            let mut random = [0; 8];
            self.jobs.entropy.fill(&mut random);
            let key = format!("{request}{OTHER}{:x}{part}", u64::from_be_bytes(random));

            *self = self.jobs.claim(key, KeyOrigin::Unique, self.waits);
        }
        is_own
    }

    /// Notes that the request was answered. The claim then lasts as long as a resend is believed.
    pub fn answered(mut self) {
        if std::mem::take(&mut self.is_held) {
            let (clock, awaited) = (self.jobs.clock.clone(), self.jobs.awaited.clone());
            let key = self.key();
            tasks::spawn(async move {
                clock.sleep(RESEND_WITHIN).await;
                awaited.lock().release(&key);
            });
        }
    }

    /// Moves on, if another API key has used the present key.
    async fn try_next_variant(&mut self) -> bool {
        let Some(shared) = self.shared.as_mut().filter(|it| it.variant + 1 < VARIANTS_MAX) else {
            return false;
        };

        self.jobs.replica.catch_up_with_leader().await;
        let user = self.jobs.replica.state().api_key_of(&shared.tenant, &self.key);
        if user.is_none_or(|user| user == shared.api_key) {
            return false;
        }

        shared.variant += 1;
        self.key = shared.key(shared.variant);
        true
    }

    async fn may_adopt(&self, accepted: &wire::SubmitReply) -> bool {
        let jobs = &self.jobs;
        jobs.replica.catch_up_with_own_writes().await;

        // A node that has died cannot tell whether it answered, but these had no answer yet.
        let awaited = {
            let state = jobs.replica.state();
            let job = accepted.job_id.parse().ok().and_then(|id| state.job(id));
            job.filter(|_| self.waits).and_then(|job| unfinished_part(&state, job))
        };
        let Some(key) = awaited else { return false };
        jobs.is_claimed(&key, usize::from(key == self.key)).await == Some(false)
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if self.is_held {
            self.jobs.awaited.lock().release(&self.key);
        }
    }
}

/// Returns the claimed key of an unfinished job: this one, or a later part of its request.
fn unfinished_part(state: &State, job: &Job) -> Option<String> {
    let mut found = job;
    let parts = format!("{}{PART}", key_of(job)?);
    if job.phase.is_terminal() {
        found = state.unfinished_keyed(&parts).find(|it| it.submit.tenant == job.submit.tenant)?;
    }
    found.submit.idempotency_key.as_deref()?.split(ANEW).next().map(str::to_owned)
}
