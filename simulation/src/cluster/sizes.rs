//! Workers with different amounts of memory, and jobs that are too large for some or all of them.

use super::context::Context;
use super::engine::has_word;
use super::features::Feature;
use super::greedy::FloodKind;
use super::plan::{ActKind, Plan, Shape};
use crate::checkers::capacity::Workers;
use crate::world::Rng;
use atelier_state::capacity::AWAITED_WORKER;
use atelier_state::{Job, NodeId, State};

const GIB: u64 = 1 << 30;
/// A job with this word in its prompt fits only the large workers.
pub(super) const LARGE_JOB: &str = "mural";
/// A job with this word in its prompt fits no worker.
pub(super) const OVERSIZED_JOB: &str = "billboard";

/// Returns a machine's spare memory in a plan with mixed sizes. Every third machine is large.
pub(super) fn spare_bytes(machine: u64, shape: &Shape) -> u64 {
    if shape.seed.wrapping_add(machine).is_multiple_of(3) { 4 * GIB } else { GIB }
}

/// Returns the memory that a job needs.
pub(super) fn needed_bytes(parameters: &[u8]) -> u64 {
    let needs = [(OVERSIZED_JOB, 8 * GIB), (LARGE_JOB, 2 * GIB)];
    needs.into_iter().find(|(word, _)| has_word(parameters, word)).map_or(0, |(_, bytes)| bytes)
}

impl Plan {
    /// Gives the workers different sizes, and adds floods of jobs that are too large for some or
    /// all. One flood arrives during each rollout.
    #[must_use]
    pub fn with_mixed_sizes(self) -> Plan {
        let mut plan = self;
        let (rng, heal_ms) = (&mut Rng::of(plan.shape.seed, "cluster sizes"), plan.shape.heal_ms);
        plan.enable_for_floods(Feature::MixedSizes);
        let mut times: Vec<u64> = (0..3).map(|_| rng.between(heal_ms / 40..=heal_ms)).collect();
        for act in plan.acts.iter().filter(|it| matches!(it.kind, ActKind::StartRollout { .. })) {
            times.push(heal_ms.min(act.at_ms + rng.between(3_000..=12_000)));
        }
        for at_ms in times {
            // More jobs than it takes to open a breaker or to roll a version back.
            let kind = *rng.pick(&[FloodKind::Large, FloodKind::Oversized]);
            plan.add_flood(at_ms, rng.between(6..=12), kind);
        }
        plan
    }
}

/// Gives mixed sizes to a third of the plans that roll no disk back.
pub(super) fn draw(rng: &mut Rng, plan: Plan) -> Plan {
    if rng.chance(33) && !plan.has_old_disk() { plan.with_mixed_sizes() } else { plan }
}

impl Workers for Context {
    fn fits(&self, node: NodeId, job: &Job) -> bool {
        // The dishonest worker has no machine.
        let machine = self.onlooker.machine_of(node.0);
        let mut devices =
            self.hosts.iter().filter(|it| it.id == machine).map(|it| &it.hardware.device);
        let needed = needed_bytes(&job.submit.parameters);
        devices.any(|device| device.spare_bytes.is_none_or(|spare| spare >= needed))
    }

    fn has_failed(&self, node: NodeId) -> bool {
        let hardware = &self.host(self.onlooker.machine_of(node.0)).hardware;
        // The failures of a language model's server are not recorded.
        !(hardware.generates() || hardware.serves_pool()) || hardware.device.has_failed()
    }
}

/// Whether a job is too large for the present workers, and waits an hour for one that has left.
pub(super) fn waits_for_larger_worker(state: &State, job: &Job) -> bool {
    needed_bytes(&job.submit.parameters) > 0
        && state.fleet().memory.contains_key(&AWAITED_WORKER)
        && state.image_workers().all(|(node, _)| state.is_declined(job.id(), node))
}

/// Whether a job waits for a worker that it has not been tried on, and that runs another version
/// than the active one. That lasts until the operator promotes a rollout or changes the node's model.
pub(super) fn waits_for_operator(state: &State, job: &Job) -> bool {
    let Some(active) = state.registry().active_version() else { return false };
    let mut untried = state.image_workers().filter(|(id, _)| !state.is_declined(job.id(), *id));
    needed_bytes(&job.submit.parameters) > 0
        && untried.next().is_some_and(|first| {
            untried.chain([first]).all(|(_, node)| *node.model != **active.manifest.label())
        })
}
