//! Runs plans with a bug until one of them shows it.

use super::seed_order::SeedOrder;
use super::{Bug, Entry};
use crate::scenario::{Broken, Scenario};
use crate::{core, panics, processor};
use atelier_state::mutants::{self as product, Mutant};
use std::collections::BTreeSet;
use std::panic::catch_unwind;
use std::time::Duration;

/// Bugs that few seeds lead to, each with the plan that showed it: a path in this repository, and what is there. Another bug
/// may break such a plan as well, and would then hide whether the seeds find it.
const KEPT: [(Mutant, &str, &str); 8] = [
    (
        Mutant::OwnClockCounts,
        "simulation/tests/seeds/a-leader-with-a-wrong-clock.json",
        include_str!("../../tests/seeds/a-leader-with-a-wrong-clock.json"),
    ),
    (
        Mutant::LetInTwice,
        "simulation/tests/seeds/a-newcomer-with-two-ids.json",
        include_str!("../../tests/seeds/a-newcomer-with-two-ids.json"),
    ),
    (
        Mutant::StaleReadOfDeposedLeader,
        "simulation/tests/seeds/a-firewall-that-refuses.json",
        include_str!("../../tests/seeds/a-firewall-that-refuses.json"),
    ),
    (
        Mutant::LeaseBelieved,
        "simulation/tests/seeds/a-firewall-that-refuses.json",
        include_str!("../../tests/seeds/a-firewall-that-refuses.json"),
    ),
    (
        Mutant::LeaseToAnyVersion,
        "simulation/tests/seeds/a-node-with-another-model.json",
        include_str!("../../tests/seeds/a-node-with-another-model.json"),
    ),
    (
        Mutant::CandidateFailureCounts,
        "simulation/tests/seeds/a-candidate-that-fails-jobs.json",
        include_str!("../../tests/seeds/a-candidate-that-fails-jobs.json"),
    ),
    (
        Mutant::CopyInSameRegion,
        "simulation/tests/seeds/two-workers-in-the-primary.json",
        include_str!("../../tests/seeds/two-workers-in-the-primary.json"),
    ),
    (
        Mutant::VoteMovedAcrossRegions,
        "simulation/tests/seeds/a-standby-that-is-lost.json",
        include_str!("../../tests/seeds/a-standby-that-is-lost.json"),
    ),
];

/// Sets of latencies that each kept plan is tried with.
const VARIANTS: u64 = 30;

/// How a bug was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The property that it broke, and how.
    pub broken: Broken,
    /// What showed it.
    pub by: Shown,
}

/// What shows a bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shown {
    /// A plan that is kept in this package.
    Plan(&'static str),
    /// A kept plan with another `shape.seed`, which changes only its latencies.
    Variant(&'static str, u64),
    /// A seed; the first that is tried is 1.
    Seed(u64),
}

/// A bug that is planted for as long as this lives.
#[derive(Debug)]
pub struct Planted;

impl Planted {
    /// Plants a bug in this process.
    pub fn new(bug: Bug) -> Planted {
        match bug {
            Bug::Product(mutant) => product::plant(Some(mutant)),
            Bug::Client(mutant) => atelier_client::mutants::plant(Some(mutant)),
            Bug::Feature(bug) => bug.plant(),
        }
        Planted
    }
}

impl Drop for Planted {
    fn drop(&mut self) {
        product::plant(None);
        atelier_client::mutants::plant(None);
    }
}

/// The plan that is kept for a bug, where there is one.
pub fn kept(bug: Bug) -> Option<&'static str> {
    KEPT.iter().find(|(mutant, ..)| bug == Bug::Product(*mutant)).map(|(_, path, _)| *path)
}

/// Hunts a bug over the plan that is kept for it, then over seeds from 1 on, and says before each seed which it is; returns
/// how the bug was found and what that cost in processor time.
///
/// A process hunts one at a time: which bug is on is the process's choice.
pub fn hunt(entry: &Entry, seeds: u64, begins: impl Fn(u64)) -> (Option<Found>, Duration) {
    Search::default().find(entry, seeds, None, begins)
}

/// A search for several bugs in turn, in which each uses what the earlier ones' runs have shown.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Search {
    order: SeedOrder,
    /// The rigs and seeds that are known to pass without a bug.
    clean: BTreeSet<(&'static str, u64)>,
}

impl Search {
    /// Like [`hunt`], but tries the seed `hint` before the others. `progress` counts the seeds.
    pub fn find(
        &mut self,
        entry: &Entry,
        seeds: u64,
        hint: Option<u64>,
        progress: impl Fn(u64),
    ) -> (Option<Found>, Duration) {
        panics::watch();
        let begun = processor::spent();
        let found = find_by_kept_plan(entry).or_else(|| {
            (1..).zip(self.order.seeds(entry, seeds, hint)).find_map(|(tried, seed)| {
                progress(tried);
                self.try_seed(entry, seed)
            })
        });
        (found, processor::spent().saturating_sub(begun))
    }

    fn try_seed(&mut self, entry: &Entry, seed: u64) -> Option<Found> {
        let scenario = Scenario::of(entry.world, seed);
        let mut run = |bug| {
            let broken = broken_by(&scenario, bug);
            if broken.is_none() {
                self.order.record(entry, seed, product::take_reached());
            }
            broken
        };
        let broken = run(Some(entry.bug))?;
        let key = (entry.world.name(), seed);
        // What breaks without the bug as well is not its doing.
        if !self.clean.contains(&key) && run(None).is_some() {
            return None;
        }
        self.clean.insert(key);
        Some(Found { broken, by: Shown::Seed(seed) })
    }
}

fn find_by_kept_plan(entry: &Entry) -> Option<Found> {
    let (_, path, plan) = KEPT.iter().find(|(mutant, ..)| entry.bug == Bug::Product(*mutant))?;
    let plan = Scenario::read(entry.world, plan).expect("a test reads each plan that is kept");
    let mut plans = std::iter::once((Shown::Plan(path), plan.clone())).chain(variants(path, plan));
    plans.find_map(|(by, plan)| {
        let broken = broken_by(&plan, Some(entry.bug))?;
        broken_by(&plan, None).is_none().then_some(Found { broken, by })
    })
}

/// Returns a kept plan with other latencies. Any change of the product shifts the timing of a run, and a race that
/// one set of latencies no longer hits is still hit by another.
fn variants(path: &'static str, plan: Scenario) -> impl Iterator<Item = (Shown, Scenario)> {
    (1..=VARIANTS).filter_map(move |seed| {
        let Scenario::Cluster(mut plan) = plan.clone() else { return None };
        plan.shape.seed = seed;
        Some((Shown::Variant(path, seed), Scenario::Cluster(plan)))
    })
}

fn broken_by(scenario: &Scenario, bug: Option<Bug>) -> Option<Broken> {
    // Planting resets the fake clock, so that a run does not depend on earlier ones.
    let _planted = bug.map(Planted::new);
    product::take_reached();
    // Without the audit first, so that the checkers of histories stand on their own feet.
    if let Scenario::Core(plan) = scenario
        && let Ok(run) =
            catch_unwind(|| core::run(plan, core::Options { audits: false, plant: None }))
        && let Some(violation) = run.violation
    {
        let (property, detail) = (violation.property.to_owned(), violation.detail);
        return Some(Broken { property, detail });
    }
    scenario.play().broken()
}
