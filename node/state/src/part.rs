//! One worker's part of the state: all that the worker loop reads.
//!
//! A member computes it from its own state, and an ephemeral worker receives it. That machine may be
//! a stranger's, so its part names no other worker, no tenant and no job that it has not held.

use crate::blame::{Cause, Consequences};
use crate::capacity::WorkerMemory;
use crate::job::{Job, JobId, Phase};
use crate::lease::{FencingToken, Lease};
use crate::regions::WorkerHealth;
use crate::registry::{Registry, Rollout, RolloutPhase, RolloutPlan, Version, VersionId};
use crate::reply::LogIndex;
use crate::roster::{Node, NodeId};
use crate::settings::Settings;
use crate::state::State;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What one worker needs of the state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Part {
    /// The last entry that it reflects.
    pub applied: LogIndex,
    /// The cluster's feature level.
    pub features: u32,
    /// The worker's record; `None` before a member registers, and after its removal.
    pub node: Option<Node>,
    /// Whether the worker is ephemeral.
    pub is_ephemeral: bool,
    /// Its leases, by job.
    pub leases: Vec<LeasedJob>,
    /// One entry for each job that was asked about.
    pub outcomes: BTreeMap<JobId, Outcome>,
    /// Its last report of its health.
    pub health: WorkerHealth,
    /// Its last report of its memory.
    pub memory: Option<WorkerMemory>,
    /// How it compares with the others of its class.
    pub peers: Peers,
    /// Whether a health probe would disturb no drain, model switch or timed probe of a rollout.
    pub may_probe: bool,
    /// The settings that it applies to itself.
    pub settings: WorkerSettings,
    /// An ephemeral worker's has only the versions that it may have to load, its own report, and
    /// its own role in a rollout.
    pub registry: Arc<Registry>,
    /// As [`State::target_version`].
    pub target: Option<VersionId>,
    /// As [`State::allows_mixed_versions`].
    pub allows_mixed: bool,
    /// Whether its configured model may become the cluster's. A worker key does not allow that.
    pub may_add_model: bool,
    /// The labels of the versions in `registry` whose defaults are stored.
    pub defaults: BTreeSet<Arc<str>>,
    /// The setting `labels.generated`.
    pub labels_generated: bool,
    /// The setting `labels.producer`.
    pub labels_producer: Option<Arc<str>>,
    /// The setting `images.hide_prompts`.
    pub hides_prompts: bool,
}

/// A job as its worker sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeasedJob {
    /// Its id.
    pub job: JobId,
    /// The lease's token.
    pub token: FencingToken,
    /// The process that holds the lease.
    pub incarnation: u64,
    /// The type of `parameters`.
    pub kind: Arc<str>,
    /// As the job carries them.
    pub parameters: Bytes,
    /// Which lease of the job it is, from 1.
    pub number: u32,
    /// How many earlier attempts failed.
    pub failures: u32,
    /// When the job was accepted, in milliseconds.
    pub submitted_ms: u64,
    /// The job's W3C `traceparent`.
    pub traceparent: String,
    /// The job's W3C `tracestate`.
    pub tracestate: String,
    /// The model that the lease was granted for.
    pub model: Option<Arc<str>>,
    /// Whether it runs on a candidate that is on trial, or is being rolled back.
    pub is_on_candidate: bool,
    /// Whether the job has failed for good if this attempt counts.
    pub is_last_attempt: bool,
    /// How often the job was deferred.
    pub deferrals: u32,
    /// The jobs that wait in its queue. It stops at 8, so that a backlog does not change the part.
    pub waiting: u32,
}

/// What has become of a job that a worker has held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// It was purged, or the state does not show that this worker has held it.
    Unknown,
    /// It waits or runs.
    Unfinished,
    /// It succeeded on another worker.
    SucceededElsewhere,
    /// It succeeded on this worker, under this lease.
    SucceededHere(FencingToken),
    /// It failed or was cancelled.
    Ended,
}

/// How a worker's speed compares with the others of its class. The numbers are sent to workers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Peers {
    /// None of them has reported a cost.
    #[default]
    Unmeasured = 0,
    /// One has.
    Measured = 1,
    /// They are several times faster.
    Faster = 2,
}

/// The replicated settings that a worker applies to itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WorkerSettings {
    /// `health.breaker_failures`.
    pub breaker_failures: u64,
    /// `health.breaker_successes`.
    pub breaker_successes: u64,
    /// `health.breaker_open_s`.
    pub breaker_open_s: u64,
    /// `health.response_ms_max`.
    pub response_ms_max: u64,
    /// `health.response_window_s`.
    pub response_window_s: u64,
    /// `models.transfer_mb_per_s`.
    pub transfer_mb_per_s: u64,
    /// `members.ephemeral_ttl_s`.
    pub ttl_s: u64,
}

impl State {
    /// Returns a worker's part, with the outcomes of the jobs in `asked`.
    pub fn part(&self, id: NodeId, asked: impl IntoIterator<Item = JobId>) -> Part {
        let is_ephemeral = self.is_ephemeral(id);
        let registry = match is_ephemeral {
            true if self.worker_key_pool(id).is_some() => Arc::default(),
            true => Arc::new(self.registry.seen_by(id)),
            false => Arc::clone(&self.registry),
        };
        let labels = registry.versions.iter().map(|version| version.manifest.label());
        let defaults = labels.filter(|label| self.fleet.defaults.contains_key(&***label));
        let target = self.target_version(id).map(|version| version.manifest.id());
        let is_timed = |rollout: &Rollout| rollout.phase == RolloutPhase::Probing;
        Part {
            applied: self.applied,
            features: self.features.0,
            node: self.node(id).cloned(),
            is_ephemeral,
            leases: self.leases_of(id).map(|(job, lease)| self.leased_job(job, lease)).collect(),
            outcomes: asked.into_iter().map(|job| (job, self.outcome(job, id))).collect(),
            health: self.regions.worker(id),
            memory: self.fleet.memory.get(&id).cloned(),
            peers: self.peers_of(id),
            may_probe: self.node(id).is_some_and(Node::is_open)
                && self.has_eligible_version(id)
                && !self.registry.rollout_in_progress().is_some_and(is_timed),
            settings: WorkerSettings::of(&self.settings),
            target: target.filter(|id| registry.version(*id).is_some()),
            allows_mixed: self.allows_mixed_versions(),
            may_add_model: self.worker_key(id).is_none(),
            defaults: defaults.cloned().collect(),
            labels_generated: self.settings.labels_generated(),
            labels_producer: self.settings.labels_producer().map(Arc::from),
            hides_prompts: self.settings.hides_prompts(),
            registry,
        }
    }

    /// Lists the nodes whose leases differ from those in an earlier state.
    pub fn changed_leaseholders(&self, before: &State) -> BTreeSet<NodeId> {
        use imbl::ordset::DiffItem::{Add, Remove};
        before.leases.diff(&self.leases).map(|(Add(lease) | Remove(lease))| lease.0).collect()
    }

    fn leased_job(&self, id: JobId, lease: &Lease) -> LeasedJob {
        let job = self.indexed(&id);
        let queue = self.queue_of(job.submit.queue.as_deref());
        LeasedJob {
            job: id,
            token: lease.token,
            incarnation: lease.incarnation,
            kind: Arc::clone(&job.submit.kind),
            parameters: job.submit.parameters.clone(),
            number: job.leases,
            failures: u32::try_from(job.attempts.len()).unwrap_or(u32::MAX),
            submitted_ms: job.submit.submitted_ms,
            traceparent: job.submit.traceparent.clone(),
            tracestate: job.submit.tracestate.clone(),
            model: job.model.clone(),
            is_on_candidate: self.runs_on_candidate(job),
            is_last_attempt: job.attempts.len() + 1 >= job.submit.attempts_max as usize,
            deferrals: self.setbacks(id).map_or(0, |it| it.deferrals),
            waiting: queue.map_or(0, |it| it.queue.len().min(8) as u32),
        }
    }

    fn outcome(&self, job: JobId, worker: NodeId) -> Outcome {
        let has_held = |job: &&Job| {
            job.last_node == Some(worker)
                || job.attempts.iter().any(|it| it.node == worker)
                || self.setbacks(job.id()).is_some_and(|it| it.workers.contains(&worker))
        };
        let Some(job) = self.job(job).filter(has_held) else { return Outcome::Unknown };
        match (&job.phase, job.last_token.filter(|_| job.last_node == Some(worker))) {
            (Phase::Queued | Phase::Leased(_), _) => Outcome::Unfinished,
            (Phase::Succeeded, Some(token)) => Outcome::SucceededHere(token),
            (Phase::Succeeded, None) => Outcome::SucceededElsewhere,
            (Phase::Failed | Phase::Cancelled, _) => Outcome::Ended,
        }
    }

    fn peers_of(&self, id: NodeId) -> Peers {
        let own = usize::from(self.regions.worker(id).cost_ns > 0);
        match self.node(id).is_some_and(|node| self.speeds.count_of(&node.class) > own) {
            true if self.is_slow_worker(id) => Peers::Faster,
            true => Peers::Measured,
            false => Peers::Unmeasured,
        }
    }
}

impl Registry {
    /// Returns what an ephemeral worker may know. The counters are left out too, so that the result
    /// does not change with every job.
    fn seen_by(&self, worker: NodeId) -> Registry {
        let rollout = self.rollout_in_progress();
        let is_needed = |version: &&Version| {
            let id = Some(version.manifest.id());
            id == self.active || id == rollout.map(|it| it.plan.to)
        };
        let own_role = |rollout: &Rollout| Rollout {
            number: rollout.number,
            from: rollout.from,
            plan: RolloutPlan { request_id: 0, ..rollout.plan },
            candidate: Arc::clone(&rollout.candidate),
            phase: rollout.phase,
            canary: rollout.canary.filter(|canary| *canary == worker),
            canaries: 0,
            switched: rollout.switched.get(&worker).copied().into_iter().collect(),
            started_ms: rollout.started_ms,
            phase_ms: rollout.phase_ms,
            leases: 0,
            candidate_leases: 0,
            succeeded: 0,
            failed: BTreeSet::new(),
            strikes: 0,
            stable_probes: None,
            candidate_probes: None,
            rollback: None,
        };
        Registry {
            versions: self.versions.iter().filter(is_needed).cloned().collect(),
            active: self.active,
            pinned: self.pinned,
            rollout: rollout.map(own_role),
            nodes: self.nodes.get(&worker).map(|it| (worker, it.clone())).into_iter().collect(),
            ..Registry::default()
        }
    }
}

impl Part {
    /// Returns the worker's lease on a job.
    pub fn lease(&self, job: JobId) -> Option<&LeasedJob> {
        self.leases.iter().find(|lease| lease.job == job)
    }

    /// Returns the version that the worker must have loaded to get jobs; `None` if any will do.
    pub fn target_version(&self) -> Option<&Version> {
        self.registry.version(self.target?)
    }

    /// As [`State::consequences`].
    pub fn consequences(&self, job: JobId, cause: Cause) -> Consequences {
        cause.consequences_on(self.lease(job).is_some_and(|lease| lease.is_on_candidate))
    }
}

impl LeasedJob {
    /// Creates a lease whose other fields are empty.
    pub fn new(job: JobId, token: FencingToken, kind: &str, parameters: Bytes) -> LeasedJob {
        LeasedJob {
            job,
            token,
            incarnation: 0,
            kind: kind.into(),
            parameters,
            number: 1,
            failures: 0,
            submitted_ms: 0,
            traceparent: String::new(),
            tracestate: String::new(),
            model: None,
            is_on_candidate: false,
            is_last_attempt: false,
            deferrals: 0,
            waiting: 0,
        }
    }
}

impl WorkerSettings {
    fn of(settings: &Settings) -> WorkerSettings {
        WorkerSettings {
            breaker_failures: settings.health_breaker_failures(),
            breaker_successes: settings.health_breaker_successes(),
            breaker_open_s: settings.health_breaker_open_s(),
            response_ms_max: settings.health_response_ms_max(),
            response_window_s: settings.health_response_window_s(),
            transfer_mb_per_s: settings.models_transfer_mb_per_s(),
            ttl_s: settings.members_ephemeral_ttl_s(),
        }
    }
}

impl Default for WorkerSettings {
    fn default() -> WorkerSettings {
        WorkerSettings::of(&Settings::default())
    }
}
