//! Plans of an old, busy cluster, which purges, collects, archives and backs up at the same time.
//!
//! The greedy tenant submits throughout, so the cluster stays at its retention limit. Such a plan
//! has few faults: retention waits for a leader that has led for a minute, and only a backup
//! without a fault must be complete.

use super::deeds::{Deed, DeedKind};
use super::features::{Feature, Task};
use super::fleet::{self, Fleet};
use super::greedy::FloodKind;
use super::plan::{Act, ActKind, Fault, FaultKind, Plan, Shape};
use super::regeneration::Regeneration;
use super::versions::Defect;
use super::{sites, sizes};
use crate::plan::{TIME_MS_MAX, within};
use crate::world::Rng;
use atelier_state::features::FLEET;
use serde::{Deserialize, Serialize};

/// How long a result or an upload can take to reach the log without a fault: a client's deadline,
/// or the deadlines of the copies and of the proposal together.
const REACH_MS: u64 = 30_000;
/// Faults with less time between them count as one, because the cluster may not have recovered.
const RECOVERY_MS: u64 = 5_000;
/// The longest fault of a permanent node in a generated plan.
const FAULT_MS_MAX: u64 = 10_000;
/// A node gives up on a small object after three seconds, and a call has this latency twice.
const BUCKET_MS_MAX: u64 = 1_400;
/// The plain jobs and the orders of a generated plan. Fewer make the retention limit smaller.
const JOBS_MAX: u64 = 8;

/// The times of a busy cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Busy {
    /// The longest latency of a call to the bucket, each way, until the faults are healed.
    pub bucket_ms: u64,
    /// The time between two collections of images.
    pub collect_ms: u64,
    /// The age at which an image that no job names is collected.
    pub unnamed_kept_ms: u64,
    /// `backup.every_s`. Where it exceeds the life of a job, no earlier backup has the job's image.
    pub backup_s: u64,
    /// How long a model file or LoRA takes from node to node while members are replaced.
    pub transfer_ms: u64,
}

impl Shape {
    /// Whether there is a spare for each peer, so that all of them may be replaced.
    pub(super) fn may_replace_all(&self) -> bool {
        self.busy.is_some() && self.spares >= self.peers
    }

    /// Returns the number of machines, from the first, whose addresses clients have.
    pub(super) fn endpoints(&self) -> u64 {
        if self.may_replace_all() { self.peers + self.spares } else { self.peers }
    }
}

impl Plan {
    /// Makes a plan without features that of a busy cluster, with a random subset of the features.
    /// In about half of these, the operator replaces every permanent node.
    #[must_use]
    pub fn with_load(self) -> Plan {
        let mut plan = self;
        let rng = &mut Rng::of(plan.shape.seed, "cluster load");
        plan.shape.step_ms = plan.shape.step_ms.min(rng.between(20..=100));
        // The tenants need their keys from the start, so an upgrade is from a recent level.
        if plan.shape.level > 0 {
            plan.shape.level = plan.shape.level.max(FLEET);
        }
        plan.shape.busy = Some(Busy {
            bucket_ms: rng.between(400..=1_200),
            collect_ms: rng.between(2_000..=5_000),
            unnamed_kept_ms: REACH_MS,
            backup_s: rng.between(70..=110),
            transfer_ms: rng.between(1_000..=4_000),
        });
        let replaces_all = plan.shape.peers == 3 && rng.chance(65);
        plan = if replaces_all { plan.with_replacements(rng) } else { sites::draw(rng, plan) };
        plan = plan.with_features();
        plan.thin_out(rng);
        plan = fleet::draw(rng, plan);
        if replaces_all && rng.chance(50) {
            plan = plan.without_workers_while_replacing();
        }
        plan.add_regenerations(rng);
        plan = sizes::draw(rng, plan.at_retention_limit());
        let (heal_ms, every_ms) = (plan.shape.heal_ms, rng.between(4_000..=7_000));
        for at_ms in (1..heal_ms / every_ms).map(|turn| turn * every_ms) {
            plan.add_flood(at_ms, 3, FloodKind::Images);
        }
        let unnamed_kept_ms = plan.unnamed_kept_ms_min();
        plan.shape.busy = plan.shape.busy.map(|busy| Busy { unnamed_kept_ms, ..busy });
        plan
    }

    /// Makes the operator replace one peer after another, in place of the other changes of members.
    fn with_replacements(mut self, rng: &mut Rng) -> Plan {
        let Shape { peers, heal_ms, .. } = self.shape;
        self.shape = Shape { spares: peers, level: 0, versioned: true, odd_node: 0, ..self.shape };
        self.acts.retain(|act| act.kind.machines().is_empty());
        for act in &mut self.acts {
            // No replacement could take such a version over.
            if let ActKind::AddModel { defect, .. } = &mut act.kind {
                defect.take_if(|it| *it == Defect::TooLarge);
            }
        }
        if self.versions().next().is_none() {
            let kind = ActKind::AddModel { version: 1, defect: None };
            self.acts.push(Act { at_ms: heal_ms / 10, kind });
        }
        let (at_ms, first) = (rng.between(heal_ms / 3..=heal_ms * 3 / 5), rng.below(peers));
        for turn in 0..peers {
            let (leaves, comes) = (1 + (first + turn) % peers, peers + 1 + turn);
            self.acts.push(Act { at_ms, kind: ActKind::Replace { leaves, comes } });
        }
        self.acts.sort_by_key(|act| act.at_ms);
        self
    }

    /// Leaves the only engines to ephemeral workers, and stops those during the replacements.
    fn without_workers_while_replacing(mut self) -> Plan {
        if self.shape.fleet.is_none() {
            self = self.with_fleet();
        }
        self.shape.fleet = self.shape.fleet.map(|fleet| Fleet { only_engines: true, ..fleet });
        let at_ms = self.replacements_ms().unwrap_or(0).saturating_sub(5_000);
        let for_ms = self.shape.heal_ms / 4;
        let stop = |peer| Fault { at_ms, for_ms, kind: FaultKind::Stop { peer } };
        self.faults.extend(self.shape.workers().map(stop));
        self.faults.sort_by_key(|fault| fault.at_ms);
        self
    }

    /// Removes most faults, jobs and requested backups.
    fn thin_out(&mut self, rng: &mut Rng) {
        let percent = *rng.pick(&[0, 0, 5, 20]);
        self.faults.retain(|fault| match fault.kind {
            FaultKind::Bucket { .. } | FaultKind::LostImage | FaultKind::DamagedFiles { .. } => {
                rng.chance(2 * percent)
            }
            _ => fault.for_ms <= FAULT_MS_MAX && rng.chance(percent),
        });
        self.wishes.retain(|wish| wish.job <= JOBS_MAX);
        self.deeds.retain(|deed| match deed.kind {
            DeedKind::Order { order } => order.number <= JOBS_MAX,
            DeedKind::Again { job } => job <= JOBS_MAX,
            _ => true,
        });
        let is_backup = |kind| matches!(kind, ActKind::Run { task: Task::BackUp { .. } });
        self.acts.retain(|act| !is_backup(act.kind) || rng.chance(30));
    }

    fn add_regenerations(&mut self, rng: &mut Rng) {
        let Shape { heal_ms, peers, .. } = self.shape;
        for number in 1..=rng.between(2..=4) {
            let regeneration = Regeneration {
                number,
                rounds: rng.between(1..=3),
                release_ms: rng.chance(80).then(|| rng.between(0..=1_500)),
                keeps_last: rng.chance(70),
            };
            let at_ms = rng.between(heal_ms / 30..=heal_ms * 4 / 5);
            let (peer, kind) = (rng.between(1..=peers), DeedKind::Regenerate { regeneration });
            self.deeds.push(Deed { at_ms, client: 0, peer, kind });
        }
        self.deeds.sort_by_key(|deed| deed.at_ms);
    }

    /// Returns the time of the first replacement.
    pub(super) fn replacements_ms(&self) -> Option<u64> {
        let first = self.acts.iter().find(|act| matches!(act.kind, ActKind::Replace { .. }));
        first.map(|act| act.at_ms)
    }

    /// Lists the faults that are not confined to ephemeral workers.
    pub(super) fn faults_of_permanent_nodes(&self) -> impl Iterator<Item = &Fault> {
        self.faults.iter().filter(|fault| {
            let machines = fault.kind.machines();
            machines.is_empty() || machines.iter().any(|it| !self.shape.workers().contains(it))
        })
    }

    /// Returns how long a result or an upload can take to reach the log despite the faults.
    fn unnamed_kept_ms_min(&self) -> u64 {
        let faults = self.faults_of_permanent_nodes();
        let delays = faults.filter(|it| !matches!(it.kind, FaultKind::Bucket { .. }));
        let mut spans: Vec<_> = delays.map(|it| (it.at_ms, it.at_ms + it.for_ms)).collect();
        spans.sort_unstable();
        let (mut longest_ms, mut begin_ms, mut end_ms) = (0, 0, None);
        for (from_ms, to_ms) in spans {
            if end_ms.is_none_or(|end_ms| from_ms > end_ms + RECOVERY_MS) {
                begin_ms = from_ms;
            }
            end_ms = end_ms.max(Some(to_ms));
            longest_ms = longest_ms.max(to_ms - begin_ms);
        }
        REACH_MS + longest_ms
    }

    pub(super) fn check_busy(&self) -> Result<(), String> {
        let Some(busy) = self.shape.busy else { return Ok(()) };
        if !self.features().contains(&Feature::Bucket) {
            return Err("\"busy\" needs the feature \"bucket\"".to_owned());
        }
        within("bucket_ms", busy.bucket_ms, 1, BUCKET_MS_MAX)?;
        within("collect_ms", busy.collect_ms, 1_000, TIME_MS_MAX)?;
        within("backup_s", busy.backup_s, 10, 86_400)?;
        within("transfer_ms", busy.transfer_ms, 0, 10_000)?;
        let what = "unnamed_kept_ms, which must outlast the faults,";
        within(what, busy.unnamed_kept_ms, self.unnamed_kept_ms_min(), TIME_MS_MAX)
    }
}

/// Whether a plan becomes that of a busy cluster: a third of those that roll no disk back.
pub(super) fn is_drawn(rng: &mut Rng, plan: &Plan) -> bool {
    rng.chance(33) && !plan.has_old_disk()
}
