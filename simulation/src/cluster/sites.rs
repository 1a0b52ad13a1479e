//! Plans with sites: their layout, and outages of whole sites.
//!
//! | site | machines |
//! |---|---|
//! | north, the primary | 1, a voter; 4, a learner from the start; 6 and 8, ephemeral workers |
//! | south, the standby | 2, a voter; 5, a spare that may replace it; 7, an ephemeral worker |
//! | witness | 3, a voter without an engine |

use super::deeds::DeedKind;
use super::plan::{Act, ActKind, Fault, FaultKind, Plan, Shape};
use crate::checkers::sites::DOUBLINGS_MAX;
use crate::plan::within;
use crate::world::Rng;
use serde::{Deserialize, Serialize};

/// The machine that joins the primary as a learner.
pub(super) const LEARNER: u64 = 4;
/// The standby's voter, and the machine that may replace it.
const STANDBY: u64 = 2;
const REPLACEMENT: u64 = 5;
/// The ephemeral worker in the standby.
const STANDBY_WORKER: u64 = 7;
/// Generated faults start after this time, in which the cluster forms.
const SETUP_MS: u64 = 5_000;

/// The settings of a cluster with sites.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sites {
    /// The setting `regions.failback_s`.
    pub failback_s: u64,
    /// The setting `regions.vote_move_s`.
    pub vote_move_s: u64,
}

/// Machines that fail together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Site {
    /// The primary.
    North,
    /// The standby.
    South,
    /// The third vote.
    Witness,
}

/// How a site fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outage {
    /// Its machines lose power.
    Lost,
    /// Its machines reach only one another. Clients still reach them.
    CutOff,
    /// Its processes are paused.
    Frozen,
}

impl Site {
    pub(super) const ALL: [Site; 3] = [Site::North, Site::South, Site::Witness];

    /// Returns the site of a machine.
    pub(super) fn of(machine: u64) -> Site {
        match machine {
            STANDBY | REPLACEMENT | STANDBY_WORKER => Site::South,
            3 => Site::Witness,
            _ => Site::North,
        }
    }

    /// Returns the name of its region.
    pub(super) fn name(self) -> &'static str {
        match self {
            Site::North => "north",
            Site::South => "south",
            Site::Witness => "witness",
        }
    }

    /// Returns the machines that it begins with, the voter first.
    pub(super) fn machines(self) -> &'static [u64] {
        match self {
            Site::North => &[1, LEARNER],
            Site::South => &[2],
            Site::Witness => &[3],
        }
    }
}

impl Outage {
    const ALL: [Outage; 3] = [Outage::Lost, Outage::CutOff, Outage::Frozen];

    pub(super) fn name(self) -> &'static str {
        match self {
            Outage::Lost => "lost site",
            Outage::CutOff => "isolated site",
            Outage::Frozen => "frozen site",
        }
    }

    /// Returns the faults of machines and links that make up the outage of a site, in a plan of so
    /// many machines.
    pub(crate) fn parts(self, site: Site, count: u64) -> Vec<FaultKind> {
        let all: Vec<u64> = (1..=count).filter(|machine| Site::of(*machine) == site).collect();
        let machines = all.iter().copied();
        match (self, &all[..]) {
            (Outage::Lost, _) => machines.map(|peer| FaultKind::Crash { peer }).collect(),
            (Outage::Frozen, _) => machines.map(|peer| FaultKind::Pause { peer }).collect(),
            (Outage::CutOff, &[first, second]) => vec![FaultKind::Split { first, second }],
            (Outage::CutOff, &[peer]) => vec![FaultKind::Isolate { peer }],
            (Outage::CutOff, _) => {
                let links = (1..=count).flat_map(|from| (1..=count).map(move |to| (from, to)));
                let cut = links.filter(|(from, to)| all.contains(from) != all.contains(to));
                cut.map(|(from, to)| FaultKind::OneWay { from, to }).collect()
            }
        }
    }
}

impl Plan {
    /// Spreads the cluster over sites and adds outages. Removes what cannot be combined with sites.
    #[must_use]
    pub fn with_sites(self) -> Plan {
        let mut plan = self;
        let rng = &mut Rng::of(plan.shape.seed, "cluster outages");
        let sites = Sites { failback_s: rng.between(1..=3), vote_move_s: rng.between(3..=10) };
        // Leaves time for the longest hold before a failback.
        let settle_ms = plan.shape.settle_ms + 1_000 * (sites.failback_s << DOUBLINGS_MAX);
        let sites = Some(sites);
        let odd_node = plan.shape.odd_node.min(STANDBY);
        plan.shape = Shape { peers: 3, spares: 2, odd_node, sites, settle_ms, ..plan.shape };
        let exist = |machines: Vec<u64>| machines.iter().all(|machine| *machine <= 3);
        let first = plan.acts.iter().find(|act| act.kind.comes().is_some()).map(|act| act.at_ms);
        plan.acts.retain(|act| allows_act(act.kind) && exist(act.kind.machines()));
        let kind = ActKind::Replace { leaves: STANDBY, comes: REPLACEMENT };
        plan.acts.extend(first.map(|at_ms| Act { at_ms: at_ms.max(SETUP_MS), kind }));
        plan.acts.sort_by_key(|act| act.at_ms);
        plan.deeds.retain(|deed| allows_deed(deed.kind) && exist(vec![deed.peer]));
        let others_percent = *rng.pick(&[0, 30, 100]);
        let mut others = std::mem::take(&mut plan.faults);
        others.retain(|it| allows_fault(it.kind) && exist(it.kind.machines()));
        others.retain(|_| rng.chance(others_percent));
        for fault in outages(rng, plan.shape.heal_ms).into_iter().chain(others) {
            let fits = fault.at_ms >= SETUP_MS && fault.at_ms + fault.for_ms < plan.shape.heal_ms;
            if fits && !plan.faults.iter().any(|other| other.ends_with(&fault)) {
                plan.faults.push(fault);
            }
        }
        plan.faults.sort_by_key(|fault| fault.at_ms);
        plan
    }

    pub(super) fn check_sites(&self) -> Result<(), String> {
        let Shape { peers, spares, sites, .. } = self.shape;
        let Some(sites) = sites else {
            return match self.faults.iter().find(|fault| fault.site().is_some()) {
                Some(fault) => Err(format!("the fault \"{}\" needs \"sites\"", fault.kind)),
                None => Ok(()),
            };
        };
        within("failback_s", sites.failback_s, 1, 86_400)?;
        within("vote_move_s", sites.vote_move_s, 0, 86_400)?;
        if peers != 3 || !(1..=2).contains(&spares) {
            return Err("\"sites\" needs 3 peers, and 1 or 2 spares".to_owned());
        }
        let is_allowed = self.acts.iter().all(|act| allows_act(act.kind))
            && self.deeds.iter().all(|deed| allows_deed(deed.kind))
            && self.faults.iter().all(|fault| allows_fault(fault.kind));
        let allowed = "a plan with \"sites\" allows no old_disk, no deed on settings, and no \
                       change of the voters but the replacement of 2 by 5";
        is_allowed.then_some(()).ok_or_else(|| allowed.to_owned())
    }
}

impl Fault {
    /// Returns the site, if this is the outage of one.
    pub(super) fn site(&self) -> Option<Site> {
        match self.kind {
            FaultKind::Outage { site, .. } => Some(site),
            _ => None,
        }
    }
}

/// Gives sites to two fifths of the plans.
pub(super) fn draw(rng: &mut Rng, plan: Plan) -> Plan {
    if rng.chance(40) { plan.with_sites() } else { plan }
}

/// The operator leaves each site its one vote, as the layout requires.
fn allows_act(kind: ActKind) -> bool {
    match kind {
        ActKind::Replace { leaves, comes } => (leaves, comes) == (STANDBY, REPLACEMENT),
        ActKind::Add { .. }
        | ActKind::Join { .. }
        | ActKind::Remove { .. }
        | ActKind::Demote { .. }
        | ActKind::Promote { .. } => false,
        _ => true,
    }
}

/// The operator's change of the settings is not in the clients' history.
pub(super) fn allows_deed(kind: DeedKind) -> bool {
    !matches!(kind, DeedKind::ReadSettings | DeedKind::Set { .. })
}

/// An old disk needs a stable leader.
fn allows_fault(kind: FaultKind) -> bool {
    !matches!(kind, FaultKind::OldDisk { .. })
}

/// Generates single outages, which may overlap, and in most plans a site that flaps.
fn outages(rng: &mut Rng, heal_ms: u64) -> Vec<Fault> {
    let kind = |rng: &mut Rng, sites: &[Site]| FaultKind::Outage {
        site: *rng.pick(sites),
        how: *rng.pick(&Outage::ALL),
    };
    let mut faults = Vec::new();
    if rng.chance(60) {
        let kind = kind(rng, &[Site::North, Site::North, Site::North, Site::South]);
        let mut at_ms = SETUP_MS + rng.below(heal_ms / 2);
        for _ in 0..rng.between(3..=7) {
            let for_ms = rng.between(2_000..=10_000);
            faults.push(Fault { at_ms, for_ms, kind });
            at_ms += for_ms + rng.between(1_000..=15_000);
        }
    }
    for _ in 0..rng.between(1..=4) {
        let for_ms = rng.between(500..=500 + heal_ms / 8);
        let at_ms = SETUP_MS + rng.below(heal_ms - for_ms - SETUP_MS);
        faults.push(Fault { at_ms, for_ms, kind: kind(rng, &Site::ALL) });
    }
    if rng.chance(50) {
        // The primary's voter alone, for long enough that its vote moves.
        let (at_ms, for_ms) = (SETUP_MS + rng.below(heal_ms / 2), rng.between(10_000..=25_000));
        faults.push(Fault { at_ms, for_ms, kind: FaultKind::Crash { peer: 1 } });
    }
    faults
}
