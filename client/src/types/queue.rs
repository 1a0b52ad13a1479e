//! What callers learn about the queue as a whole, and about jobs submitted together.

use super::{Accepted, JobId, NodeId};

/// Why an attempt at a job failed, where and when.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedAttempt {
    /// The node that ran it; `None` if the cluster no longer knows.
    pub node: Option<NodeId>,
    /// Fencing token of the attempt; 0 where the cluster no longer knows.
    pub token: u64,
    /// What went wrong.
    pub error: String,
    /// Wall clock of the leader, milliseconds since 1970; `None` where it is not known.
    pub failed_ms: Option<u64>,
}

/// The outcome of one job in a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BatchOutcome {
    /// The job was accepted.
    Accepted(Accepted),
    /// The job was refused. The rest of the batch is unaffected.
    Refused(BatchRefusal),
}

/// Why one job of a batch was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchRefusal {
    /// The job, as it was submitted.
    pub job: JobId,
    /// The kind of error.
    pub kind: RefusalKind,
    /// What is wrong, and how to fix it.
    pub message: String,
}

/// The kind of a refusal, which determines what to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RefusalKind {
    /// Fix the request.
    Invalid,
    /// The same idempotency key came with another request; use another key.
    AlreadyExists,
    /// A limit is reached; retry later.
    Full,
    /// The outcome is unknown; submit it again with the same id.
    Unknown,
    /// It was not accepted; submit it again.
    Unavailable,
    /// Another error; see the message.
    Other,
}

impl RefusalKind {
    /// The lower-case word for it.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Invalid => "invalid",
            Self::AlreadyExists => "already exists",
            Self::Full => "full",
            Self::Unknown => "unknown",
            Self::Unavailable => "unavailable",
            Self::Other => "refused",
        }
    }
}

/// The result of a purge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Purged {
    /// How many jobs were deleted.
    pub purged: u32,
    /// How many jobs remain in the requested phases.
    pub left: u64,
}

/// The queue's counts by phase, priority and tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueStats {
    /// Queued jobs, including those in back-off.
    pub queued: u64,
    /// Of these, how many wait for their back-off.
    pub delayed: u64,
    /// Jobs that are running.
    pub leased: u64,
    /// Retained jobs that succeeded.
    pub succeeded: u64,
    /// Retained jobs that failed (the dead letters).
    pub failed: u64,
    /// Retained jobs that were cancelled.
    pub cancelled: u64,
    /// The total number of purged jobs.
    pub forgotten: u64,
    /// Whether the queue is paused.
    pub paused: bool,
    /// One for each priority in which a job waits, highest first.
    pub priorities: Vec<PriorityStats>,
    /// Those with waiting or running jobs, most waiting first, at most 100.
    pub tenants: Vec<TenantStats>,
    /// How many jobs may wait.
    pub jobs_max: u64,
    /// How many jobs of one tenant may wait and run; `None` for no separate limit.
    pub tenant_jobs_max: Option<u64>,
}

/// Jobs that wait in one priority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PriorityStats {
    /// 0 to 9, higher goes first.
    pub priority: u32,
    /// How many wait.
    pub queued: u64,
    /// When the oldest was submitted, milliseconds since 1970; `None` when none waits.
    pub oldest_ms: Option<u64>,
}

/// Jobs of one tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantStats {
    /// Its name.
    pub tenant: String,
    /// How many wait.
    pub queued: u64,
    /// How many are running.
    pub leased: u64,
    /// Its share, compared with the other tenants' weights.
    pub weight: u64,
}
