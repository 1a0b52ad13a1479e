//! Applies the steps of a rollout, and counts the leases and results that decide it.

use super::registry::Outcome;
use crate::features;
use crate::job::{Job, JobId};
use crate::limits::{CANDIDATE_FAILURES_MAX, NODES_MAX, WORKERS_MAX};
use crate::mutants::{self, Mutant};
use crate::registry::{
    LABEL_DIGITS, ProbeRun, Registry, RegistryRefusal, Rollback, RollbackCause, Rollout,
    RolloutPhase, RolloutPlan, RolloutStep, STRIKES_MAX, VersionId,
};
use crate::reply::LogIndex;
use crate::roster::NodeId;
use crate::settings::Settings;
use crate::state::State;
use crate::trail::{Author, TrailRecord};
use crate::warning::Warning;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Added to the time that a candidate's probe may take, so that noise does not decide for a fast model.
const SLOWDOWN_SLACK_MS: u64 = 500;

impl Registry {
    pub(super) fn start(
        &mut self,
        index: LogIndex,
        plan: RolloutPlan,
        settings: &Settings,
        at_ms: u64,
    ) -> Outcome {
        if self.rollout.as_ref().is_some_and(|last| last.plan == plan) {
            return Ok(None);
        }
        if self.rollout_in_progress().is_some() {
            return Err(RegistryRefusal::RolloutInProgress);
        }
        if settings.models_allow_mixed() {
            return Err(RegistryRefusal::Mixed);
        }
        let to = self.version(plan.to).ok_or(RegistryRefusal::UnknownVersion)?.clone();
        let stable = self.active_version().ok_or(RegistryRefusal::NoActiveVersion)?.clone();
        let from = stable.manifest.id();
        if from == plan.to {
            return Err(RegistryRefusal::InUse);
        }
        if stable.name.is_empty() {
            // With a name it stays in the registry, so that the rollout can be reverted.
            self.name(&format!("{from:.LABEL_DIGITS$}"), &stable.manifest, at_ms)?;
        }
        self.pinned = true;
        self.rollout = Some(Rollout {
            number: index,
            from,
            plan,
            candidate: Arc::clone(to.manifest.label()),
            phase: RolloutPhase::Fetching,
            canary: None,
            canaries: 0,
            switched: BTreeSet::new(),
            started_ms: at_ms,
            phase_ms: at_ms,
            leases: 0,
            candidate_leases: 0,
            succeeded: 0,
            failed: BTreeSet::new(),
            strikes: 0,
            stable_probes: None,
            candidate_probes: None,
            rollback: None,
        });
        let verb = if plan.reverts { "revert to" } else { "start the rollout of" };
        Ok(Some(format!("{verb} {} ({})", to.name, to.manifest.label())))
    }

    pub(super) fn advance(
        &mut self,
        number: LogIndex,
        step: &RolloutStep,
        settings: &Settings,
        at_ms: u64,
    ) -> Outcome {
        use RolloutPhase::{Canary, Fetching, Probing, RolledBack, Succeeded, Switching};
        let rollout = self.rollout.as_mut().filter(|it| it.number == number);
        let rollout = rollout.ok_or(RegistryRefusal::WrongPhase)?;
        let (reverts, candidate) = (rollout.plan.reverts, Arc::clone(&rollout.candidate));
        match (step, rollout.phase) {
            (RolloutStep::ChooseCanary(node), Fetching | Probing | Canary) if !reverts => {
                rollout.choose_canary(*node, at_ms);
            }
            (RolloutStep::Probed(node, version, run), Probing) if rollout.canary == Some(*node) => {
                return rollout.record_probes(*version, run, settings, at_ms);
            }
            (RolloutStep::ReleaseCanary | RolloutStep::DropCanary, Fetching | Probing | Canary) => {
                rollout.release_canary(*step == RolloutStep::DropCanary, at_ms);
            }
            (RolloutStep::Promote, Fetching) if reverts => rollout.enter(Switching, at_ms),
            (RolloutStep::Promote, Canary) => {
                rollout.enter(Switching, at_ms);
                return Ok(Some(format!("promote {candidate}")));
            }
            (RolloutStep::Switch(node), Switching) => {
                rollout.switched.retain(|node| self.nodes.contains_key(node));
                rollout.switched.extend(self.nodes.contains_key(node).then_some(*node));
                assert!(rollout.switched.len() <= NODES_MAX + WORKERS_MAX);
            }
            (RolloutStep::Finish, Switching) => {
                rollout.enter(Succeeded, at_ms);
                rollout.failed.clear();
                (self.previous, self.active) = (Some(rollout.from), Some(rollout.plan.to));
                return Ok(Some(format!("activate {candidate}")));
            }
            (RolloutStep::Abort(rollback), Fetching | Probing | Canary | Switching) => {
                return Ok(Some(rollout.roll_back(rollback.clone(), at_ms)));
            }
            // Repeats.
            (RolloutStep::Promote, Switching | Succeeded)
            | (RolloutStep::Finish, Succeeded)
            | (RolloutStep::Abort(_), RolledBack) => {}
            _ => return Err(RegistryRefusal::WrongPhase),
        }
        Ok(None)
    }
}

impl Rollout {
    fn enter(&mut self, phase: RolloutPhase, at_ms: u64) {
        (self.phase, self.phase_ms) = (phase, at_ms);
    }

    fn choose_canary(&mut self, node: NodeId, at_ms: u64) {
        if self.canary.replace(node) != Some(node) {
            self.canaries = self.canaries.saturating_add(1);
            self.switched = BTreeSet::from([node]);
            (self.stable_probes, self.candidate_probes) = (None, None);
            self.enter(RolloutPhase::Probing, at_ms);
        }
    }

    fn release_canary(&mut self, is_lost: bool, at_ms: u64) {
        if self.canary.take().is_some() {
            self.canaries = self.canaries.saturating_sub(u32::from(!is_lost));
            self.switched.clear();
        }
        if self.phase == RolloutPhase::Probing {
            self.enter(RolloutPhase::Fetching, at_ms);
        }
    }

    fn record_probes(
        &mut self,
        version: VersionId,
        run: &ProbeRun,
        settings: &Settings,
        at_ms: u64,
    ) -> Outcome {
        if version == self.from {
            self.stable_probes = Some(run.clone());
            return Ok(None);
        }
        if version != self.plan.to {
            return Err(RegistryRefusal::UnknownVersion);
        }
        self.candidate_probes = Some(run.clone());
        // The fastest image is the least affected by compiling kernels and by other load.
        let fastest = |run: &ProbeRun| run.images.iter().map(|(_, ms)| *ms).min().unwrap_or(0);
        let percent = settings.models_slowdown_percent_max();
        let stable = self.stable_probes.as_ref().filter(|it| percent > 0 && it.work == run.work);
        if let Some((stable_ms, ms)) = stable.map(|stable| (fastest(stable), fastest(run)))
            && ms > stable_ms.saturating_mul(100 + percent) / 100 + SLOWDOWN_SLACK_MS
        {
            let detail = format!("a probe took {ms} ms, and {stable_ms} ms on the stable version");
            let rollback = Rollback { cause: RollbackCause::Slower, node: self.canary, detail };
            return Ok(Some(self.roll_back(rollback, at_ms)));
        }
        self.enter(RolloutPhase::Canary, at_ms);
        Ok(None)
    }

    /// Returns the line for the audit log.
    fn roll_back(&mut self, rollback: Rollback, at_ms: u64) -> String {
        let act = format!("roll back {} ({})", self.candidate, rollback.cause.code());
        self.enter(RolloutPhase::RolledBack, at_ms);
        self.failed.clear();
        self.rollback = Some(rollback);
        act
    }

    fn ran(&self, job: &Job) -> bool {
        job.model.as_ref() == Some(&self.candidate)
    }
}

impl State {
    /// Whether a node has the candidate of a rollout that gives it no jobs.
    pub(super) fn is_canary_without_share(&self, node: NodeId) -> bool {
        self.features.0 >= features::CLUSTER_ID
            && !mutants::FeatureBug::ShareZeroIgnored.is_on()
            && self.registry.rollout.as_ref().is_some_and(|rollout| {
                rollout.phase == RolloutPhase::Canary
                    && rollout.plan.share_percent == 0
                    && rollout.switched.contains(&node)
            })
    }

    /// Adds to the audit log's line of a promotion how many jobs it rests on.
    pub(super) fn with_evidence(&self, step: &RolloutStep, act: String) -> String {
        match (&self.registry.rollout, step) {
            (Some(rollout), RolloutStep::Promote) if self.features.0 >= features::CLUSTER_ID => {
                format!("{act} (jobs that succeeded on it: {})", rollout.succeeded)
            }
            _ => act,
        }
    }

    /// Whether a job that is presumed to be at fault can be tried on the stable version.
    ///
    /// A client can send any number of such jobs, so they never reach the limit that rolls back,
    /// and from feature level 18 on they do not hold up the switch after the promotion.
    pub(super) fn has_room_to_compare(&self) -> bool {
        let rollout = self.registry.rollout.as_ref();
        let is_promoted = rollout.is_some_and(|it| it.phase == RolloutPhase::Switching);
        rollout.map_or(0, |it| it.failed.len()) < CANDIDATE_FAILURES_MAX / 2
            && !(is_promoted && self.features.0 >= features::CAUSES)
            && self.stable_workers().next().is_some()
    }

    /// Counts a lease towards the canary's share.
    pub(super) fn count_rollout_lease(&mut self, node: NodeId) {
        if self.registry.rollout.as_ref().is_some_and(|it| it.phase == RolloutPhase::Canary) {
            let rollout = self.rollout_mut().expect("it is in progress");
            rollout.leases += 1;
            rollout.candidate_leases += u64::from(rollout.switched.contains(&node));
        }
    }

    /// Warns of a job that was accepted for one variant, and that a rollout has moved to the other.
    pub(super) fn variant_change(&self, job: &Job) -> Option<Warning> {
        let rollout = self.registry.rollout.as_ref()?;
        let variant = |id| self.registry.version(id)?.manifest.variant();
        let (from, to) = (variant(rollout.from)?, variant(rollout.plan.to)?);

        // The candidate's defaults apply once it is active, and to a job that names it.
        let is_active = rollout.phase == RolloutPhase::Succeeded;
        let has_candidates_defaults = job.submit.model.is_some()
            || (is_active && job.submit.submitted_ms >= rollout.phase_ms);
        let is_moved = from != to && rollout.ran(job) && !has_candidates_defaults;

        (is_moved && self.features.0 >= features::RECORDED_FACTS).then(|| Warning {
            code: "variant_changed".to_owned(),
            field: String::new(),
            message: format!(
                "the job was accepted while the model was the variant {from}, and ran on {to}; its \
                 steps and guidance may not suit that, so submit it again if the image is poor"
            ),
        })
    }

    /// Counts the success of a leased job, before the job changes.
    pub(super) fn count_rollout_success(&mut self, index: LogIndex, id: JobId, at_ms: u64) {
        let (Some(rollout), Some(job)) = (self.registry.rollout_in_progress(), self.job(id)) else {
            return;
        };
        let (on_candidate, is_strike) = (rollout.ran(job), rollout.failed.contains(&id));
        // The count stays what the promotion rested on.
        let counts =
            rollout.phase == RolloutPhase::Canary || self.features.0 < features::CLUSTER_ID;
        let is_evidence = on_candidate && counts;
        if !is_evidence && !is_strike {
            return;
        }
        let rollout = self.rollout_mut().expect("it is in progress");
        rollout.succeeded += u64::from(is_evidence);
        rollout.strikes += u32::from(is_strike);
        if rollout.strikes >= STRIKES_MAX {
            let detail =
                format!("{STRIKES_MAX} jobs failed on it and succeeded on the stable version");
            self.roll_back_for_jobs(index, detail, at_ms);
        }
    }

    /// Whether a leased job runs on a candidate that is on trial, or is being rolled back.
    pub(crate) fn runs_on_candidate(&self, job: &Job) -> bool {
        let (Some(rollout), Some(lease)) = (&self.registry.rollout, job.lease()) else {
            return false;
        };
        let is_being_undone =
            rollout.phase == RolloutPhase::RolledBack && !self.has_eligible_version(lease.node);
        rollout.ran(job)
            && (rollout.is_in_progress() || is_being_undone)
            && !mutants::is(Mutant::CandidateFailureCounts)
    }

    /// Keeps a job that has failed on the candidate away from it.
    pub(super) fn count_candidate_failure(&mut self, index: LogIndex, job: JobId, at_ms: u64) {
        let Some(rollout) = self.rollout_mut() else { return };
        rollout.failed.insert(job);
        if rollout.failed.len() >= CANDIDATE_FAILURES_MAX {
            let detail = format!("{CANDIDATE_FAILURES_MAX} jobs failed on it");
            self.roll_back_for_jobs(index, detail, at_ms);
        }
    }

    /// Stops tracking a job that has ended.
    pub(crate) fn untrack_in_rollout(&mut self, job: JobId) {
        if self.registry.rollout.as_ref().is_some_and(|it| it.failed.contains(&job)) {
            self.rollout_mut().expect("only a rollout in progress tracks jobs").failed.remove(&job);
        }
    }

    fn roll_back_for_jobs(&mut self, index: LogIndex, detail: String, at_ms: u64) {
        let rollout = self.rollout_mut().expect("it is in progress");
        let rollback = Rollback { cause: RollbackCause::JobsFailed, node: None, detail };
        let act = rollout.roll_back(rollback, at_ms);
        self.note_act(TrailRecord { index, act, author: Author { at_ms, ..Author::default() } });
    }

    /// Returns the rollout in progress. Copies the registry only if there is one.
    fn rollout_mut(&mut self) -> Option<&mut Rollout> {
        self.registry.rollout_in_progress()?;
        Arc::make_mut(&mut self.registry).rollout.as_mut()
    }
}
