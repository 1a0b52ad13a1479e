//! A rollout: the cluster's change from the stable version to a candidate.
//!
//! ```text
//!   Fetching ──► Probing ──► Canary ──► Switching ──► Succeeded
//!      └───────────┴───────────┴───────────┴────────► RolledBack
//! ```
//!
//! A rollout that reverts another goes from `Fetching` straight to `Switching`. One that would leave
//! no worker on the stable version has no canary: it pauses, and later begins again with `Probing`.

use super::VersionId;
use crate::features;
use crate::job::{ArtifactRef, JobId};
use crate::limits::SOAK_S_MAX;
use crate::reply::LogIndex;
use crate::roster::NodeId;
use crate::state::State;
use std::collections::BTreeSet;
use std::sync::Arc;

/// What the canary generates on both versions, with the prompt's index as the seed.
pub const PROBE_PROMPTS: [&str; 4] = [
    "a cat on a blue background",
    "a portrait of an old fisherman, natural light",
    "a shop sign that reads \"OPEN\" on a rainy street",
    "一只熊猫在竹林里喝茶",
];
/// The format of probe images.
pub const PROBE_MEDIA_TYPE: &str = "image/png";
/// Jobs that may fail on the candidate and succeed on the stable version; the last one rolls back.
pub const STRIKES_MAX: u32 = 3;
/// Ephemeral workers that extend the deadline for switching. A tenth of them switches at a time,
/// rounded down, so no fleet needs more turns.
const WORKER_TURNS_MAX: usize = 20;

/// What an operator asks of a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RolloutPlan {
    /// The candidate.
    pub to: VersionId,
    /// The canary's share of the leases, 0 to 100.
    pub share_percent: u32,
    /// How long the canary phase lasts.
    pub soak_s: u32,
    /// Whether the canary phase lasts until an operator promotes the candidate.
    pub manual: bool,
    /// Whether it reverts a successful rollout, and so needs no probes and no canary.
    pub reverts: bool,
    /// Chosen by the client, so that a retry is recognised.
    pub request_id: u64,
}

/// The current or last rollout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rollout {
    /// The log index of its start.
    pub number: LogIndex,
    /// The stable version.
    pub from: VersionId,
    /// What was asked for.
    pub plan: RolloutPlan,
    /// The candidate's label.
    pub candidate: Arc<str>,
    /// How far it is.
    pub phase: RolloutPhase,
    /// The first node to load the candidate.
    pub canary: Option<NodeId>,
    /// How many canaries were chosen.
    pub canaries: u32,
    /// The nodes that should load the candidate.
    pub switched: BTreeSet<NodeId>,
    /// Wall clock at its start.
    pub started_ms: u64,
    /// Wall clock at the start of the phase.
    pub phase_ms: u64,
    /// Leases granted in the canary phase.
    pub leases: u64,
    /// Those of them that went to the candidate.
    pub candidate_leases: u64,
    /// Jobs that succeeded on the candidate.
    pub succeeded: u64,
    /// Unfinished jobs that failed on the candidate. They are not leased to it again.
    pub failed: BTreeSet<JobId>,
    /// Jobs that failed on the candidate and then succeeded on the stable version.
    pub strikes: u32,
    /// The canary's probes before it switched.
    pub stable_probes: Option<ProbeRun>,
    /// The canary's probes after it switched.
    pub candidate_probes: Option<ProbeRun>,
    /// Why it was rolled back.
    pub rollback: Option<Rollback>,
}

/// The phase of a rollout. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RolloutPhase {
    /// The nodes fetch the candidate.
    Fetching = 1,
    /// The canary loads it and generates the probe images.
    Probing = 2,
    /// The canary gets its share of the jobs.
    Canary = 3,
    /// The other nodes switch: one at a time, and ephemeral workers a tenth at a time.
    Switching = 4,
    /// The candidate is the active version.
    Succeeded = 5,
    /// The stable version stays active.
    RolledBack = 6,
}

/// The images of [`PROBE_PROMPTS`] on one version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeRun {
    /// Pixels times forward passes of one image. Only runs of equal work are compared for speed.
    pub work: u64,
    /// Each image, and the milliseconds that it took.
    pub images: Vec<(ArtifactRef, u64)>,
}

/// Why a rollout was rolled back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rollback {
    /// The kind of reason.
    pub cause: RollbackCause,
    /// The node that it happened on.
    pub node: Option<NodeId>,
    /// The error or the figures, for display.
    pub detail: String,
}

/// The kind of reason for a rollback. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RollbackCause {
    /// An operator asked for it.
    Requested = 1,
    /// A node cannot store the candidate.
    DiskFull = 2,
    /// The candidate does not load, or fails the engine's self-test.
    LoadFailed = 3,
    /// A probe prompt gave no image.
    ProbeFailed = 4,
    /// The probes took much longer than on the stable version.
    Slower = 5,
    /// Jobs failed on the candidate.
    JobsFailed = 6,
    /// Several canaries stopped responding.
    CanariesLost = 7,
    /// A phase passed its deadline. Needs feature level 14.
    TimedOut = 8,
}

impl Rollout {
    /// Whether it has not ended.
    pub fn is_in_progress(&self) -> bool {
        !matches!(self.phase, RolloutPhase::Succeeded | RolloutPhase::RolledBack)
    }

    /// Whether the candidate may get jobs.
    pub fn admits_candidate(&self) -> bool {
        matches!(self.phase, RolloutPhase::Canary | RolloutPhase::Switching)
    }
}

impl State {
    /// Whether more than one node has an image engine, be it down or drained.
    pub fn has_several_workers(&self) -> bool {
        self.registry.nodes.len() > 1
    }

    /// Walks the responsive workers that serve the stable version and are not to load a candidate.
    pub fn stable_workers(&self) -> impl Iterator<Item = NodeId> {
        let switched = self.registry.rollout_in_progress().map(|rollout| &rollout.switched);
        self.registry.nodes.keys().copied().filter(move |id| {
            switched.is_none_or(|switched| !switched.contains(id))
                && self.node(*id).is_some_and(|node| node.is_open() && node.slots > 0)
                && self.has_eligible_version(*id)
                && !self.regions.unresponsive.contains(id)
        })
    }

    /// Whether the rollout lacks a canary, because no second worker serves the stable version.
    pub fn is_rollout_paused(&self) -> bool {
        let needs_canary = |rollout: &Rollout| match rollout.phase {
            RolloutPhase::Fetching => !rollout.plan.reverts,
            RolloutPhase::Canary => rollout.canary.is_none() && rollout.plan.share_percent > 0,
            _ => false,
        };
        self.registry.rollout.as_ref().is_some_and(needs_canary)
            && self.has_several_workers()
            && self.stable_workers().nth(1).is_none()
    }

    /// Returns how long the rollout's phase is planned to take, and when it times out, in seconds
    /// from its start. `None` without a rollout in progress, and below feature level 14.
    pub fn rollout_phase_limits_s(&self) -> Option<(u64, u64)> {
        let rollout = self.registry.rollout_in_progress()?;
        let timeout_s = self.settings.models_phase_timeout_s();
        let (planned_s, timeouts) = match rollout.phase {
            RolloutPhase::Canary if rollout.plan.manual => (SOAK_S_MAX, 1),
            RolloutPhase::Canary => (rollout.plan.soak_s, 1),
            // Each switched node extends it, so that one stuck node does not use the others' time.
            RolloutPhase::Switching => {
                let is_member =
                    |id: &&NodeId| self.node(**id).is_some() && !self.is_ephemeral(**id);
                let members = rollout.switched.iter().filter(is_member).count();
                let workers = WORKER_TURNS_MAX.min(rollout.switched.len() - members);
                (0, (members + workers).max(1) as u64)
            }
            _ => (0, 1),
        };
        let deadline_s = u64::from(planned_s) + timeouts * timeout_s;
        (self.features.0 >= features::CLUSTER_ID).then_some((deadline_s - timeout_s, deadline_s))
    }
}

impl RollbackCause {
    /// Returns a stable word for logs and metrics.
    pub fn code(self) -> &'static str {
        match self {
            RollbackCause::Requested => "requested",
            RollbackCause::DiskFull => "disk_full",
            RollbackCause::LoadFailed => "load_failed",
            RollbackCause::ProbeFailed => "probe_failed",
            RollbackCause::Slower => "slower",
            RollbackCause::JobsFailed => "jobs_failed",
            RollbackCause::CanariesLost => "canaries_lost",
            RollbackCause::TimedOut => "timed_out",
        }
    }
}
