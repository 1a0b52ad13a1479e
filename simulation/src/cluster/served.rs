//! Checks which model versions served: during the replay of the log, and after healing.

use super::engine::DEFECTIVE_MODEL;
use super::orders::lacks_input;
use super::rest::Broken;
use crate::checkers::versions::{InService, Share, Versions};
use crate::names::Names;
use atelier_engine::text_to_image::loras_of;
use atelier_state::blame::Cause;
use atelier_state::fleet::FleetChange;
use atelier_state::registry::{Registry, RegistryChange, RolloutPhase, RolloutStep};
use atelier_state::setbacks::LOST_LEASES_MAX;
use atelier_state::{Assign, Command, Fail, Job, JobId, NodeId, Phase, Reply, State, features};
use std::collections::{BTreeMap, BTreeSet};

/// Feeds the log to the checker of versions, and counts what the coverage report lists.
#[derive(Default)]
pub(super) struct Served {
    checker: Versions,
    share: Share,
    /// The jobs that have failed on a candidate.
    pub(super) forgiven: BTreeSet<JobId>,
    pub(super) counts: BTreeMap<String, u64>,
}

impl Served {
    /// Checks one applied command, and returns whether it is a failure on a candidate.
    pub(super) fn see(
        &mut self,
        names: &Names,
        (command, reply): (&Command, &Reply),
        (before, after): (&State, &State),
    ) -> Result<bool, Broken> {
        let now = in_service(before.registry());
        let mut is_forgiven = false;
        match (command.action(), reply) {
            (Command::RegisterNode(register), Reply::Done) => {
                self.checker.registered(register.node.0, &register.model);
            }
            (Command::Assign(assign), Reply::Assigned { .. })
                if before.job(assign.job).is_some_and(|job| job.submit.queue.is_none()) =>
            {
                self.see_lease(names, assign, (before, after))?;
            }
            // The leader divides a batch of leases before it knows which will be refused, as that
            // of a job that was just cancelled is. The canary's part of the batch stays valid.
            (Command::Assign(assign), Reply::Refused(_))
                if before.stable_workers().any(|node| node == assign.node) =>
            {
                self.check_share(false, before).map_err(|detail| ("share", detail))?;
            }
            (
                Command::TooLarge(fail, _) | Command::EndAttempt(fail, Cause::Capacity),
                Reply::Done,
            ) => {
                is_forgiven = after.job(fail.job).is_some_and(|job| job.phase != Phase::Failed);
                self.forgiven.extend(is_forgiven.then_some(fail.job));
            }
            (Command::EndAttempt(fail, Cause::PresumedRequest), Reply::Done) => {
                let attempts = |state: &State| state.job(fail.job).map(|job| job.attempts.len());
                let was_leased = before.job(fail.job).is_some_and(|job| job.lease().is_some());
                is_forgiven = was_leased && attempts(before) == attempts(after);
                self.forgiven.extend(is_forgiven.then_some(fail.job));

                if was_leased && !is_forgiven && is_fault_of_model(before, fail) {
                    let failed = self.checker.failed(names.number(fail.job), true, now);
                    failed.map_err(|detail| ("versions", detail))?;
                }
            }
            (
                Command::Fail(fail) | Command::EndAttempt(fail, Cause::Worker | Cause::Model),
                Reply::Done,
            ) if !may_pay_for_candidate(before, fail.job) => {
                // A retried `Fail` finds no lease.
                let leased = before.job(fail.job).filter(|job| job.lease().is_some());
                if let Some((was, is)) = leased.zip(after.job(fail.job)) {
                    let counted =
                        is.attempts.len() > was.attempts.len() || is.phase != Phase::Queued;
                    let failed = self.checker.failed(names.number(fail.job), counted, now);
                    is_forgiven = failed.map_err(|detail| ("versions", detail))?;
                    self.forgiven.extend(is_forgiven.then_some(fail.job));
                    self.count("a candidate fails a job", is_forgiven);
                }
            }
            (Command::Decline(..), Reply::Done) => self.count("a worker is declined", true),
            (Command::ChangeRegistry(it), Reply::Done) => {
                self.see_change(&it.change, before.registry());
            }
            _ => {}
        }
        check_blame(command, (before, after)).map_err(|detail| ("share", detail))?;
        self.count_fleet((command, reply), (before, after));
        self.count_rollout(before.registry(), after.registry());
        Ok(is_forgiven)
    }

    fn see_lease(
        &mut self,
        names: &Names,
        assign: &Assign,
        (before, after): (&State, &State),
    ) -> Result<(), Broken> {
        let now = in_service(before.registry());
        let leased = self.checker.leased(names.number(assign.job), assign.node.0, now);
        let is_candidate = leased.map_err(|detail| ("versions", detail))?;
        let checked = self.check_share(is_candidate, before);
        // A canary also gets the jobs that are too large for the other workers.
        if !before.nodes().any(|(node, _)| before.is_declined(assign.job, node)) {
            checked.map_err(|detail| ("share", detail))?;
        }
        self.count("a candidate gets a lease", is_candidate);
        let is_early = after.job(assign.job).is_some_and(|it| after.is_leased_in_advance(it));
        self.count("a job is leased in advance", is_early);
        Ok(())
    }

    fn check_share(&mut self, is_candidate: bool, state: &State) -> Result<(), String> {
        let rollout = state.registry().rollout_in_progress();
        let Some(rollout) = rollout.filter(|it| it.phase == RolloutPhase::Canary) else {
            return Ok(());
        };
        let percent = rollout.plan.share_percent.into();
        let workers = state.nodes().filter(|(_, node)| !node.witness && node.serves.is_none());
        // Beside ephemeral workers a node may have no engine, and then reports no models.
        let has_engine = |id| !state.fleet().is_used || state.registry().nodes.contains_key(&id);
        let is_sole_worker = workers.filter(|(id, _)| has_engine(*id)).count() < 2 && percent > 0;
        let checked = self.share.leased(is_candidate, percent);
        if is_sole_worker || state.features() < features::CLUSTER_ID { Ok(()) } else { checked }
    }

    fn see_change(&mut self, change: &RegistryChange, before: &Registry) {
        match change {
            RegistryChange::Advance(_, RolloutStep::Probed(_, version, _)) => {
                before.version(*version).inspect(|it| self.checker.tested(it.manifest.label()));
            }
            RegistryChange::Start(_) => {
                before.active_version().inspect(|it| self.checker.tested(it.manifest.label()));
            }
            RegistryChange::Report(_, Some(models)) => {
                let own = models.own.as_ref().zip(before.active);
                self.count("a node has an odd model", own.is_some_and(|(it, id)| it.id() != id));
            }
            RegistryChange::Follow(version) => {
                self.count("the active version follows the nodes", before.active != Some(*version));
            }
            _ => {}
        }
    }

    fn count_fleet(
        &mut self,
        (command, reply): (&Command, &Reply),
        (before, after): (&State, &State),
    ) {
        match (command.action(), reply) {
            (Command::RemoveNode(remove), Reply::Done) => {
                self.count("an ephemeral worker is removed", before.is_ephemeral(remove.node));
            }
            (Command::ChangeFleet(FleetChange::RevokeKey(..)), Reply::Done) => {
                let ends_lease = after.leases().count() < before.leases().count();
                self.count("a revocation ends a lease", ends_lease);
            }
            (Command::Submit(submit), Reply::Submitted { .. }) if before.fleet().is_used => {
                let is_unserved = before.ready_workers(None).next().is_none();
                self.count("a job waits for a worker", submit.queue.is_none() && is_unserved);
            }
            _ => {}
        }
    }

    fn count_rollout(&mut self, before: &Registry, after: &Registry) {
        let Some((was, is)) = before.rollout_in_progress().zip(after.rollout.as_ref()) else {
            return;
        };
        if !is.is_in_progress() {
            self.share = Share::default();
        }
        let succeeds = is.phase == RolloutPhase::Succeeded;
        self.count("a rollout succeeds", succeeds && !is.plan.reverts);
        self.count("a rollout is reverted", succeeds && is.plan.reverts);
        self.count("a canary is replaced", was.canaries > 0 && is.canaries > was.canaries);
        if let Some(rollback) = &is.rollback {
            self.count(&format!("rollback {}", rollback.cause.code()), true);
        }
    }

    pub(super) fn count(&mut self, name: &str, happened: bool) {
        if happened {
            *self.counts.entry(name.to_owned()).or_default() += 1;
        }
    }
}

/// Whether a defective version has failed a job that brings no weights, and that another could run.
fn is_fault_of_model(state: &State, fail: &Fail) -> bool {
    let is_plain = |job: &Job| loras_of(&job.submit.kind, &job.submit.parameters).is_empty();
    fail.error.contains(DEFECTIVE_MODEL)
        && state.job(fail.job).is_some_and(is_plain)
        && !fits_no_stable_worker(state, fail.job)
}

/// Whether a failure on the candidate may cost an attempt: a job that has nowhere else to go must end.
fn may_pay_for_candidate(state: &State, job: JobId) -> bool {
    let lost_leases = state.setbacks(job).map_or(0, |it| it.lost_leases);
    let is_spared = state.features() >= features::RECORDED_FACTS && lost_leases < LOST_LEASES_MAX;
    fits_no_stable_worker(state, job) && !is_spared
}

fn fits_no_stable_worker(state: &State, job: JobId) -> bool {
    let mut stable = state.stable_workers().peekable();
    stable.peek().is_some() && stable.all(|node| state.is_declined(job, node))
}

/// Checks that a failure which a client has caused is not held against a candidate.
fn check_blame(command: &Command, (before, after): (&State, &State)) -> Result<(), String> {
    let Some((fail, _)) = command.failure() else { return Ok(()) };
    let is_blamed = |state: &State| {
        state.registry().rollout_in_progress().is_some_and(|it| it.failed.contains(&fail.job))
    };
    let is_external = fail.error.contains("max_runtime_s") || lacks_input(&fail.error);
    match is_external
        && before.features() >= features::CLUSTER_ID
        && !is_blamed(before)
        && is_blamed(after)
    {
        true => Err(format!("the candidate is blamed for this failure: {}", fail.error)),
        false => Ok(()),
    }
}

fn in_service(registry: &Registry) -> InService<'_> {
    InService {
        stable: registry.active_version().map(|version| &**version.manifest.label()),
        candidate: registry.rollout_in_progress().map(|rollout| &*rollout.candidate),
    }
}

/// Checks that no rollout has anything left to do, and that the members run what they should.
/// `loaded` has the model of each member's engine.
///
/// # Errors
/// Says what has not converged.
pub(super) fn check_converged(
    state: &State,
    loaded: &BTreeMap<u64, Option<String>>,
) -> Result<(), String> {
    let registry = state.registry();
    let rollout = registry.rollout_in_progress();
    if let Some(rollout) = rollout.filter(|it| !it.plan.manual || it.phase != RolloutPhase::Canary)
    {
        return Err(format!("rollout {} is still in phase {:?}", rollout.number.0, rollout.phase));
    }
    let InService { stable, candidate } = in_service(registry);
    let stable = stable.ok_or("no model version is active")?;
    let running = |label: &str| loaded.values().flatten().filter(|it| *it == label).count();
    for (node, model) in loaded {
        let model = model.as_deref().ok_or_else(|| format!("node {node} has no model"))?;
        let is_canary = rollout.is_some_and(|it| it.canary == Some(NodeId(*node)));
        let expected = candidate.filter(|_| is_canary).unwrap_or(stable);
        let is_allowed = !registry.pinned && running(model) <= running(stable);
        if model != expected && !is_allowed {
            return Err(format!("node {node} runs {model}, expected {expected}"));
        }
        if state.node(NodeId(*node)).is_none_or(|it| *it.model != *model) {
            return Err(format!("node {node} runs {model}, but is not registered with it"));
        }
    }
    Ok(())
}
