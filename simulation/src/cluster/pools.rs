//! Plans with a ComfyUI pool, and the checks of its log.
//!
//! The last two ephemeral workers serve the pool, and so do the nodes that would serve a language
//! model in a plan with one. Their servers have different models:
//!
//! | server | models |
//! |---|---|
//! | the last but one ephemeral worker | 0, 1 |
//! | the last, whose key is confined to the pool | 0, 2 |
//! | a permanent node | 0, 1, 3 |

pub(super) mod client;
pub(super) mod server;

use super::clients::Reach;
use super::context::{Context, persist};
use super::deeds::{Deed, DeedKind};
use super::diary::number_in_state;
use super::features::{Feature, Key, Task};
use super::files::blob_of;
use super::fleet::Fleet;
use super::plan::{Act, ActKind, Fault, FaultKind, Plan, Shape};
use super::rest::Broken;
use super::sites::allows_deed;
use crate::checkers::pools::{POOL, Truth, Workflows};
use crate::plan::within;
use crate::world::{Rng, Trouble};
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::atelier_client::AtelierClient;
use atelier_state::features::POOLS;
use atelier_state::{Digest, JobId, LogIndex, NodeId, State};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::timeout;

/// A workflow's job has this number plus the workflow's.
const FIRST: u64 = 660_000;
/// The ephemeral workers of the pool.
const WORKERS: u64 = 2;
/// The number of the model that no server has.
const ABSENT_MODEL: u64 = 4;
/// The workflow that must succeed after healing. No deed has its number.
const FRESH: Workflow = Workflow {
    number: 9_999,
    model: 2,
    input: true,
    files: 2,
    keep: false,
    purge: false,
    large: false,
};
/// How long a client waits for one request.
const REQUEST_MAX: Duration = Duration::from_secs(30);

/// A workflow, and what its client does with the result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Workflow {
    /// Its number among the workflows, from 1. Every fourth belongs to the second tenant.
    pub number: u64,
    /// The model that it needs, from 0 to 4.
    pub model: u64,
    /// Whether it has an input file.
    pub input: bool,
    /// How many files it saves.
    pub files: u64,
    /// Whether its result is kept.
    pub keep: bool,
    /// Whether the operator purges it.
    pub purge: bool,
    /// Whether its files are too large for a small disk.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub large: bool,
}

impl Workflow {
    pub(super) fn check(&self) -> Result<(), String> {
        within("the number of a workflow", self.number, 1, FRESH.number - 1)?;
        within("the model of a workflow", self.model, 0, ABSENT_MODEL)?;
        within("the files of a workflow", self.files, 0, 64)
    }

    pub(super) fn job(&self) -> u64 {
        FIRST + self.number
    }

    pub(super) fn tenant(&self) -> Key {
        if self.number.is_multiple_of(4) { Key::TenantB } else { Key::TenantA }
    }

    fn prompt(&self) -> String {
        format!("{}workflow {}", if self.large { server::LARGE } else { "" }, self.number)
    }

    fn input_file(&self) -> Option<Bytes> {
        self.input.then(|| format!("the input of workflow {}", self.number).into())
    }

    /// Returns the files and the manifest that an undisturbed server gives.
    fn result(&self) -> Vec<Bytes> {
        server::result(&self.prompt(), &self.input_file().unwrap_or_default(), self.files)
    }
}

impl Shape {
    /// Returns the machines of the ephemeral workers that serve the pool, if the plan has one.
    pub(super) fn pool_workers(&self) -> RangeInclusive<u64> {
        self.machines() + 1 - WORKERS.min(self.workers().count() as u64)..=self.machines()
    }

    /// Returns the models of a machine that serves the pool.
    pub(super) fn pool_models(&self, machine: u64) -> &'static [u64] {
        match self.pool_workers() {
            workers if machine == *workers.start() => &[0, 1],
            workers if machine == *workers.end() => &[0, 2],
            _ => &[0, 1, 3],
        }
    }
}

impl Plan {
    /// Adds a pool with two more ephemeral workers, its workflows, and faults during them.
    #[must_use]
    pub fn with_pool(self) -> Plan {
        let mut plan = if self.shape.fleet.is_some() { self } else { self.with_fleet() };
        let rng = &mut Rng::of(plan.shape.seed, "cluster workflows");
        plan.shape.fleet = plan.shape.fleet.map(|it| Fleet { workers: it.workers + WORKERS, ..it });
        plan.deeds.retain(|deed| allows_deed(deed.kind));
        plan.acts.push(Act { at_ms: 0, kind: ActKind::Enable { feature: Feature::Pool } });
        let Shape { heal_ms, peers, busy, .. } = plan.shape;
        let changes = [(1_000, false), (rng.below(heal_ms), true), (rng.below(heal_ms), false)];
        for (at_ms, both) in changes {
            plan.acts.push(Act { at_ms, kind: ActKind::Run { task: Task::ListTenants { both } } });
        }
        let has_bucket = plan.features().contains(&Feature::Bucket);
        // A busy cluster's retention limit grows with the workflows.
        for number in 1..=if busy.is_some() { 6 } else { rng.between(8..=20) } {
            let workflow = Workflow {
                number,
                model: *rng.pick(&[0, 0, 1, 1, 2, 2, 3, ABSENT_MODEL]),
                input: rng.chance(60),
                files: rng.below(4),
                keep: has_bucket && rng.chance(40),
                purge: rng.chance(30),
                large: false,
            };
            let (at_ms, kind) =
                (rng.between(heal_ms / 30..=heal_ms), DeedKind::Workflow { workflow });
            plan.deeds.push(Deed { at_ms, client: 0, peer: rng.between(1..=peers), kind });
            if rng.chance(30) {
                plan.add_pool_fault(rng, at_ms);
            }
        }
        plan.acts.sort_by_key(|act| act.at_ms);
        plan.deeds.sort_by_key(|deed| deed.at_ms);
        plan.faults.sort_by_key(|fault| fault.at_ms);
        plan
    }

    /// Adds a fault of a worker shortly before or during a workflow.
    fn add_pool_fault(&mut self, rng: &mut Rng, workflow_ms: u64) {
        let peer = rng.between(self.shape.pool_workers());
        let kind = match rng.below(6) {
            0 => FaultKind::Crash { peer },
            1 => FaultKind::Stop { peer },
            2 => FaultKind::Pause { peer },
            3 => FaultKind::Detach { peer, refused: rng.chance(40) },
            _ => FaultKind::Engine { peer, trouble: *rng.pick(&Trouble::ALL) },
        };
        let at_ms = (workflow_ms + rng.between(0..=8 * self.shape.step_ms)).saturating_sub(200);
        let fault = Fault { at_ms, for_ms: rng.between(100..=15_000), kind };
        let fits = at_ms + fault.for_ms < self.shape.heal_ms;
        if fits && !self.faults.iter().any(|other| other.ends_with(&fault)) {
            self.faults.push(fault);
        }
    }

    /// Lists the workflows, with the one after healing. A plan without a pool has none.
    pub(super) fn workflows(&self) -> impl Iterator<Item = Workflow> {
        let planned = self.deeds.iter().filter_map(|deed| match deed.kind {
            DeedKind::Workflow { workflow } => Some(workflow),
            _ => None,
        });
        planned.chain(self.features().contains(&Feature::Pool).then_some(FRESH))
    }

    pub(super) fn check_pool(&self) -> Result<(), String> {
        if !self.features().contains(&Feature::Pool) {
            return Ok(());
        }
        let workers = self.shape.workers().count() as u64;
        within("the workers of \"fleet\", with those of the pool,", workers, WORKERS + 1, 9)?;
        let is_upgraded = |peer| self.acts.iter().any(|it| it.kind == ActKind::Upgrade { peer });
        let lacks =
            if (1..POOLS).contains(&self.shape.level) && !(1..=self.shape.peers).all(is_upgraded) {
                "an upgrade of every peer"
            } else if self.tasks().all(|(_, task)| !matches!(task, Task::ListTenants { .. })) {
                "the task \"list_tenants\""
            } else if !self.deeds.iter().all(|deed| allows_deed(deed.kind)) {
                "a plan without deeds on settings"
            } else {
                return Ok(());
            };
        Err(format!("\"pool\" needs {lacks}"))
    }
}

/// Gives a pool to two thirds of the plans with ephemeral workers.
pub(super) fn draw(rng: &mut Rng, plan: Plan) -> Plan {
    if plan.shape.fleet.is_some() && rng.chance(67) { plan.with_pool() } else { plan }
}

/// Lists the first tenant for the pool, or both. It may have to wait for an upgrade.
pub(super) async fn list_tenants(context: &Context, both: bool) {
    let tenants = [Key::TenantA].into_iter().chain(both.then_some(Key::TenantB));
    let items = tenants.map(|key| key.name().to_owned()).collect();
    let (key, caller) = (format!("pools.tenants.{POOL}"), &context.operator);
    let lists = vec![wire::ListSetting { key, items, ..Default::default() }];
    let request = &wire::SetSettingsRequest { lists, ..Default::default() };
    persist(|attempt| async move {
        context.newest().filter(|view| view.state.features() >= POOLS)?;
        let machine = 1 + attempt % context.plan.shape.endpoints();
        let mut client =
            AtelierClient::new(caller.line("operator", &caller.address(machine)).ok()?);
        timeout(REQUEST_MAX, client.set_settings(request.clone())).await.ok()?.ok()
    })
    .await;
}

/// Says which workflow has not ended, even if its client has given up.
pub(super) fn rests(context: &Context) -> Result<(), String> {
    let Some(view) = context.newest() else { return Ok(()) };
    match view.state.queue_counts(Some(POOL)) {
        counts if counts.queued + counts.leased == 0 => Ok(()),
        counts => Err(format!("the pool has unfinished workflows: {counts:?}")),
    }
}

/// After healing: runs one more workflow, and replays the log through the pool's checker.
pub(super) async fn judge(context: &Context) -> Result<(), Broken> {
    if !context.setup.has(Feature::Pool) {
        return Ok(());
    }
    let fresh = client::run_fresh(context, FRESH).await;
    let last = context.newest().map_or(LogIndex(0), |view| view.applied);
    let (mut state, mut checker) = (State::new(), Workflows::default());
    for (index, entry) in (1..).zip(context.onlooker.log(last)) {
        for command in &entry.commands {
            let before = state.clone();
            let reply = state.apply(LogIndex(index), command);
            if let Some(path) = checker.see(context, (command, &reply), (&before, &state))? {
                context.count(path);
            }
        }
        state.mark_applied(LogIndex(index));
    }
    fresh
}

impl Context {
    pub(in crate::cluster) fn workflow(&self, job: JobId) -> Option<Workflow> {
        self.plan.workflows().find(|workflow| workflow.job() == number_in_state(job))
    }
}

impl Truth for Context {
    fn has_model(&self, node: NodeId, job: JobId) -> bool {
        let models = self.plan.shape.pool_models(self.onlooker.machine_of(node.0));
        self.workflow(job).is_some_and(|workflow| models.contains(&workflow.model))
    }

    fn result(&self, job: JobId) -> Vec<Digest> {
        let result = self.workflow(job).map(|workflow| workflow.result()).unwrap_or_default();
        result.iter().map(|file| blob_of(file).digest).collect()
    }
}
