//! Webhooks: where a job's end is announced, and whether that has happened.
//!
//! ```text
//!   WithWebhook(Submit) ──► Pending ──SetDelivery──► Delivered, or Failed
//!                              ▲                            │
//!                              └────────SetDelivery─────────┘  a redelivery begins a new round
//! ```
//!
//! The finished jobs with a pending webhook are the backlog. They are never purged. The leader
//! sends first and marks afterwards, so a failover can repeat a delivery but cannot lose it.

use crate::job::{Job, JobId};
use crate::limits::WEBHOOK_IDS_MAX;
use crate::mutants::FeatureBug;
use crate::reply::LogIndex;
use crate::state::State;
use imbl::{OrdMap, OrdSet};
use std::fmt;
use std::sync::Arc;

/// Bounds what a webhook takes in a snapshot besides its URL.
const RECORD_BYTES: u64 = 64;

/// Where a job's end is announced.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Target {
    /// Normalised as the URL Standard prescribes, so that it can be compared as text.
    pub url: Arc<str>,
    /// The id of the submitter's API key, for which the links in a delivery are signed.
    pub key: Option<u64>,
}

/// A job's webhook.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Webhook {
    /// Where it goes.
    pub target: Target,
    /// How far its current round has come.
    pub delivery: Delivery,
    /// Names that round: the index at which the job was accepted, or a redelivery was requested.
    pub round: LogIndex,
    /// When that redelivery was requested; 0 in the first round.
    pub requested_ms: u64,
    /// The index at which `delivery` was set.
    pub changed: LogIndex,
    /// Whether an earlier event may have had the job's id: that of a purged job, or one that a
    /// restore has lost. From feature level 26 on.
    pub is_repeat: bool,
}

/// How far a round of attempts has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Delivery {
    /// No attempt has ended.
    Requested,
    /// An attempt has failed, and another follows.
    Retrying(Failure),
    /// The receiver has acknowledged it.
    Delivered,
    /// The last attempt has failed.
    Failed(Failure),
}

/// Why an attempt failed. It is displayed as a stable code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Failure {
    /// The receiver responded with this HTTP status.
    Status(u16),
    /// It did not respond in time.
    Timeout,
    /// The name did not resolve, the connection failed, or the response was not HTTP.
    Unreachable,
    /// The TLS handshake failed.
    Tls,
    /// `webhooks.allow` no longer lists the URL.
    NotAllowed,
    /// The leader has no cluster token to sign with.
    NoClusterToken,
}

/// Records the outcome of an attempt, or with [`Delivery::Requested`] begins a new round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SetDelivery {
    /// A finished job with a webhook.
    pub job: JobId,
    /// Nothing changes unless this is the webhook's current round.
    pub round: LogIndex,
    /// The new state.
    pub delivery: Delivery,
    /// Wall clock in milliseconds.
    pub at_ms: u64,
}

/// Why a webhook is refused. The numbers are sent to other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WebhookRefusal {
    /// No entry of `webhooks.allow` matches its URL.
    #[error("webhooks.allow does not list the webhook's URL")]
    NotAllowed = 1,
    /// The tenant is at `webhooks.tenant_pending_max`.
    #[error("the tenant has too many pending webhooks")]
    TenantFull = 2,
    /// The cluster is at its limit, in jobs or in bytes.
    #[error("the cluster has too many pending webhooks")]
    ClusterFull = 3,
}

impl WebhookRefusal {
    /// Every refusal.
    pub const ALL: &[Self] = &[Self::NotAllowed, Self::TenantFull, Self::ClusterFull];
}

impl Target {
    /// Creates a target from a normalised URL.
    pub fn new(url: impl Into<Arc<str>>, key: Option<u64>) -> Target {
        Target { url: url.into(), key }
    }

    /// Returns the scheme, host and port. Unlike the rest of the URL, they hold no secret.
    pub fn origin(&self) -> &str {
        self.url.match_indices('/').nth(2).map_or(&self.url, |(end, _)| &self.url[..end])
    }
}

impl Webhook {
    /// Creates the webhook of a job that was accepted at `round`.
    pub fn new(target: Target, round: LogIndex) -> Webhook {
        let delivery = Delivery::Requested;
        Webhook { target, delivery, round, requested_ms: 0, changed: round, is_repeat: false }
    }

    /// Returns the id of the event that announces a finished job. Every attempt has the same.
    pub fn event_id(&self, job: &Job) -> String {
        match self.is_repeat {
            // Indexes repeat after a restore, so the time is needed too.
            true => format!("evt_{}_{}_{}", job.id(), job.finished.0, job.finished_ms),
            false => format!("evt_{}", job.id()),
        }
    }

    /// Returns the time from which its current round has been due.
    pub fn due_ms(&self, job: &Job) -> u64 {
        job.finished_ms.max(self.requested_ms)
    }
}

impl Delivery {
    /// Whether an attempt is still to be made.
    pub fn is_pending(self) -> bool {
        matches!(self, Delivery::Requested | Delivery::Retrying(_))
    }

    /// Returns why the latest attempt failed.
    pub fn failure(self) -> Option<Failure> {
        match self {
            Delivery::Retrying(failure) | Delivery::Failed(failure) => Some(failure),
            Delivery::Requested | Delivery::Delivered => None,
        }
    }

    /// Returns its stored form: its variant, the failure's variant and the status.
    pub fn to_numbers(self) -> [u32; 3] {
        let (failure, status) = match self.failure() {
            None => (0, 0),
            Some(Failure::Status(status)) => (1, status.into()),
            Some(Failure::Timeout) => (2, 0),
            Some(Failure::Unreachable) => (3, 0),
            Some(Failure::Tls) => (4, 0),
            Some(Failure::NotAllowed) => (5, 0),
            Some(Failure::NoClusterToken) => (6, 0),
        };
        let variant = match self {
            Delivery::Requested => 0,
            Delivery::Retrying(_) => 1,
            Delivery::Delivered => 2,
            Delivery::Failed(_) => 3,
        };
        [variant, failure, status]
    }

    /// Reads what [`Delivery::to_numbers`] returns.
    pub fn from_numbers(numbers: [u32; 3]) -> Option<Delivery> {
        use Failure::{NoClusterToken, NotAllowed, Status, Timeout, Tls, Unreachable};
        let status = Status(numbers[2].try_into().ok()?);
        let failures = [status, Timeout, Unreachable, Tls, NotAllowed, NoClusterToken].into_iter();
        let failed = failures.flat_map(|it| [Delivery::Retrying(it), Delivery::Failed(it)]);
        let mut all = [Delivery::Requested, Delivery::Delivered].into_iter().chain(failed);
        all.find(|delivery| delivery.to_numbers() == numbers)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Failure::Status(status) => return write!(f, "http_{status}"),
            Failure::Timeout => "timeout",
            Failure::Unreachable => "unreachable",
            Failure::Tls => "tls",
            Failure::NotAllowed => "not_allowed",
            Failure::NoClusterToken => "no_cluster_token",
        })
    }
}

impl SetDelivery {
    /// Creates the command.
    pub fn new(job: JobId, round: LogIndex, delivery: Delivery, at_ms: u64) -> SetDelivery {
        SetDelivery { job, round, delivery, at_ms }
    }
}

/// The webhooks of all jobs. Everything but `records` and `used_ids` is derived.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Webhooks {
    pub(crate) records: OrdMap<JobId, Webhook>,
    /// The greatest ids of the purged jobs that had a webhook.
    pub(crate) used_ids: OrdSet<JobId>,
    /// By the index at which each became due.
    pub(crate) backlog: OrdSet<(LogIndex, JobId)>,
    /// Jobs of the backlog that do not also await archiving.
    pub(crate) unkept: usize,
    /// Pending webhooks, including those of unfinished jobs.
    pub(crate) pending: u64,
    /// The same by tenant; none is 0.
    pub(crate) tenants: OrdMap<Arc<str>, u64>,
    /// Of the requests of their jobs.
    pub(crate) pending_bytes: usize,
    /// Of the finished jobs' records.
    pub(crate) bytes: u64,
}

impl Webhooks {
    /// Whether a job's webhook prevents its purge.
    pub(crate) fn protects(&self, job: JobId) -> bool {
        self.records.get(&job).is_some_and(|webhook| webhook.delivery.is_pending())
            && !FeatureBug::UndeliveredJobPurged.is_on()
    }

    pub(crate) fn index(&mut self, job: &Job) {
        let Some(webhook) = self.records.get(&job.id()) else { return };
        let (is_finished, is_pending) = (job.phase.is_terminal(), webhook.delivery.is_pending());
        self.bytes += u64::from(is_finished) * (RECORD_BYTES + webhook.target.url.len() as u64);
        if is_pending {
            self.pending += 1;
            self.pending_bytes += job.submit.text_bytes();
            *self.tenants.entry(Arc::clone(&job.submit.tenant)).or_default() += 1;
        }
        if is_pending && is_finished {
            self.backlog.insert((job.finished.max(webhook.round), job.id()));
            self.unkept += usize::from(!job.awaits_archiving());
        }
    }

    pub(crate) fn unindex(&mut self, job: &Job) {
        let Some(webhook) = self.records.get(&job.id()) else { return };
        let (is_finished, is_pending) = (job.phase.is_terminal(), webhook.delivery.is_pending());
        self.bytes -= u64::from(is_finished) * (RECORD_BYTES + webhook.target.url.len() as u64);
        if is_pending {
            self.pending -= 1;
            self.pending_bytes -= job.submit.text_bytes();
            match self.tenants.get_mut(&job.submit.tenant).expect("its tenant is counted") {
                1 => drop(self.tenants.remove(&job.submit.tenant)),
                count => *count -= 1,
            }
        }
        if is_pending && is_finished {
            self.backlog.remove(&(job.finished.max(webhook.round), job.id()));
            self.unkept -= usize::from(!job.awaits_archiving());
        }
    }
}

impl State {
    /// Whether an event may have had the id of a new job. An id begins with its time.
    pub(crate) fn may_have_announced(&self, id: JobId) -> bool {
        let used = &self.webhooks.used_ids;
        let may_be_evicted = used.len() == WEBHOOK_IDS_MAX && used.get_min() > Some(&id);
        let may_be_lost = (id.0 >> 80) < u128::from(self.cluster.restored_ms);
        used.contains(&id) || may_be_evicted || may_be_lost
    }

    /// Returns a job's webhook.
    pub fn webhook(&self, job: JobId) -> Option<&Webhook> {
        self.webhooks.records.get(&job)
    }

    /// Walks the finished jobs with a pending webhook that became due after an index, oldest first.
    pub fn webhook_backlog(&self, after: LogIndex) -> impl Iterator<Item = (&Job, &Webhook)> {
        let due = self.webhooks.backlog.range((LogIndex(after.0 + 1), JobId(0))..);
        due.map(|(_, job)| (self.indexed(job), &self.webhooks.records[job]))
    }

    /// Counts the finished jobs with a pending webhook.
    pub fn webhook_backlog_count(&self) -> usize {
        self.webhooks.backlog.len()
    }

    /// Returns how long the oldest of them has been due; 0 if there is none.
    pub fn webhook_backlog_age_s(&self, now_ms: u64) -> u64 {
        let oldest = self.webhook_backlog(LogIndex(0)).next();
        oldest.map_or(0, |(job, webhook)| now_ms.saturating_sub(webhook.due_ms(job)) / 1_000)
    }

    /// Returns the bytes of finished jobs' webhooks, which [`State::ended_bytes`] leaves out.
    pub fn webhook_bytes(&self) -> u64 {
        self.webhooks.bytes
    }

    /// Whether a job's webhook has changed after an index, so that its receiver may be about to
    /// fetch the images.
    pub fn was_announced_after(&self, job: JobId, index: LogIndex) -> bool {
        self.webhook(job).is_some_and(|webhook| webhook.changed > index)
    }

    /// Whether `Forget` drops a job: it has finished, and awaits neither archiving nor delivery.
    pub fn can_purge(&self, job: &Job) -> bool {
        job.can_be_purged() && !self.webhooks.protects(job.id())
    }
}
