//! From a seed to a plan of whole peers.
//!
//! Every kind of fault is in or out, so that some runs see one kind alone and some see many together. Each purpose
//! draws from numbers of its own: what one draws more disturbs no other.

use super::plan::{Act, ActKind, Fault, FaultKind, Plan, Shape, Wish};
use super::{busy, deeds, fleet, greedy, pools, sites, sizes, versions, webhooks};
use crate::world::{Damage, Rng, Trouble};
use atelier_state::limits::{FEATURES, FEATURES_FIRST};

/// How long faults go on in the cluster rig: five minutes of virtual time.
const LONG_MS: u64 = 300_000;
/// What is drawn once for each such part of a run.
const PART_MS: u64 = 60_000;
/// Machines that stand by: one to replace a peer with, one to add.
const SPARES: u64 = 2;
/// Of every 20 seeds, those that get [`Plan::for_copies`].
const SEEDS_FOR_COPIES: [u64; 3] = [17, 18, 19];
/// Of every 20 seeds, those that get [`Plan::with_backlogs`].
const SEEDS_FOR_BACKLOGS: [u64; 3] = [14, 15, 16];
/// Of every 20 seeds, those that get [`Plan::for_consensus`].
const SEEDS_FOR_CONSENSUS: [u64; 2] = [12, 13];
/// Of every 40 seeds, the one that gets [`Plan::with_small_disks`].
const SEED_FOR_SMALL_DISKS: u64 = 31;
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

impl Plan {
    /// Draws the plan of a seed: five minutes of faults.
    pub fn of(seed: u64) -> Plan {
        if SEEDS_FOR_COPIES.contains(&(seed % 20)) {
            return Plan::for_copies(seed);
        }
        if SEEDS_FOR_CONSENSUS.contains(&(seed % 20)) {
            return draw(seed, LONG_MS).without_versions().for_consensus();
        }
        if SEEDS_FOR_BACKLOGS.contains(&(seed % 20)) {
            let plan = sites::draw(&mut Rng::of(seed, "cluster sites"), draw(seed, LONG_MS));
            return plan.with_backlogs();
        }
        if seed % 40 == SEED_FOR_SMALL_DISKS {
            return draw(seed, LONG_MS).without_versions().with_small_disks();
        }

        let plan = pools::draw(&mut Rng::of(seed, "cluster pool"), Plan::without_pool(seed));
        let plan = webhooks::draw(&mut Rng::of(seed, "cluster webhooks"), plan);
        let plan = super::erasure::draw(&mut Rng::of(seed, "cluster erasure"), plan);
        super::unmounts::draw(&mut Rng::of(seed, "cluster unmounts"), plan)
    }

    /// Generates a plan in which copies are hard to make: with a sole voter, slow links, or both.
    fn for_copies(seed: u64) -> Plan {
        let rng = &mut Rng::of(seed, "cluster copies");
        let plan = draw(seed, LONG_MS).without_versions();
        match rng.below(4) {
            0 => plan.with_sole_voter(rng),
            1 => plan.with_sole_voter(rng).with_low_bandwidth(rng),
            2 => plan.with_sites().with_low_bandwidth(rng),
            _ => plan.with_low_bandwidth(rng),
        }
    }

    fn without_pool(seed: u64) -> Plan {
        let plan = draw(seed, LONG_MS);
        if busy::is_drawn(&mut Rng::of(seed, "cluster busy"), &plan) {
            return plan.with_load();
        }
        let plan = sites::draw(&mut Rng::of(seed, "cluster sites"), plan);
        let plan = fleet::draw(&mut Rng::of(seed, "cluster fleet"), plan.with_features());
        let plan = greedy::draw(&mut Rng::of(seed, "cluster retention"), plan);
        sizes::draw(&mut Rng::of(seed, "cluster memory"), plan)
    }

    /// Generates a plan of less than a minute, for quick runs. It has no sites, keys or storage.
    pub fn brief(seed: u64) -> Plan {
        draw(seed, Rng::of(seed, "cluster length").between(15_000..=45_000))
    }

    /// Removes the model versions and their rollouts.
    #[must_use]
    pub fn without_versions(mut self) -> Plan {
        self.shape = Shape { versioned: false, odd_node: 0, ..self.shape };
        self.acts.retain(|act| !act.kind.is_about_models());
        self
    }

    /// The brief plan of a seed for a rig whose operator starts no machines, and that has not every kind of fault.
    pub fn limited_to(seed: u64, can_be: impl Fn(&FaultKind) -> bool) -> Plan {
        let mut plan = Plan::brief(seed).without_versions();
        let peers = plan.shape.peers;
        plan.acts.retain(|act| {
            act.kind.is_a_call() && act.kind.machines().iter().all(|it| *it <= peers)
        });
        plan.shape.spares = 0;
        plan.shape.level = 0;
        for fault in &mut plan.faults {
            if let FaultKind::Refuse { peer } = fault.kind
                && !can_be(&fault.kind)
            {
                fault.kind = FaultKind::Isolate { peer };
            }
        }
        plan.faults.retain(|fault| can_be(&fault.kind));
        plan
    }
}

fn draw(seed: u64, heal_ms: u64) -> Plan {
    let rng = &mut Rng::of(seed, "cluster plan");
    let parts = heal_ms.div_ceil(PART_MS);
    let shape = Shape {
        seed,
        peers: if rng.chance(75) { 3 } else { 5 },
        spares: SPARES,
        clients: rng.between(1..=4),
        step_ms: rng.between(20..=300),
        lease_ms: rng.between(1_000..=3_000),
        snapshot_entries: if rng.chance(50) { rng.between(10..=60) } else { 10_000 },
        checkpoint_steps: if rng.chance(70) { rng.between(1..=3) as u32 } else { 0 },
        heartbeat_ms: if rng.chance(50) { rng.between(50..=160) } else { 0 },
        level: 0,
        classes: if rng.chance(30) { 2 } else { 1 },
        versioned: false,
        odd_node: 0,
        sites: None,
        fleet: None,
        busy: None,
        link_bytes_per_s: None,
        heal_ms,
        settle_ms: 120_000,
    };
    let mut wishes: Vec<Wish> = (1..=parts * rng.between(5..=40))
        .map(|job| Wish {
            at_ms: 1_000 + rng.below(heal_ms * 9 / 10 - 1_000),
            client: rng.below(shape.clients),
            job,
            cancel_ms: if rng.chance(10) { 1 + rng.below(3_000) } else { 0 },
        })
        .collect();
    wishes.sort_by_key(|wish| wish.at_ms);
    let mut faults = faults(&mut Rng::of(seed, "cluster faults"), &shape, parts);
    split(&mut Rng::of(seed, "cluster split"), &shape, &mut faults);
    refuse(&mut Rng::of(seed, "cluster refusals"), &mut faults);
    kill(&mut Rng::of(seed, "cluster kills"), &mut faults);
    let deeds = deeds::draw(&shape, parts, wishes.len() as u64);
    let acts = acts(&mut Rng::of(seed, "cluster operator"), &shape);
    let mut plan = Plan { shape, wishes, deeds, faults, acts };
    upgrade(&mut Rng::of(seed, "cluster upgrade"), &mut plan);
    exchange_disk(&mut Rng::of(seed, "cluster old disk"), &mut plan);
    versions::draw(&mut Rng::of(seed, "cluster versions"), &mut plan);
    plan
}

fn faults(rng: &mut Rng, shape: &Shape, parts: u64) -> Vec<Fault> {
    let mut drawn = Vec::new();
    for kind in 0..KINDS {
        if rng.chance(55) {
            continue;
        }
        for _ in 0..parts * rng.between(1..=2) {
            let kind = kind_of(rng, shape, kind);
            // Some are longer than anybody is patient, so that a log goes on without a peer.
            let longest_ms = if rng.chance(5) { 60_000 } else { 8_000 };
            drawn.push(lasting(rng, shape, (50, longest_ms), kind));
        }
    }
    if rng.chance(30) {
        let (peer, how) = (rng.between(1..=shape.peers), *rng.pick(&Damage::ALL));
        drawn.push(lasting(rng, shape, (500, 6_000), FaultKind::Damage { peer, how }));
    }
    drawn.sort_by_key(|fault| fault.at_ms);
    let mut faults: Vec<Fault> = Vec::new();
    for fault in drawn {
        if !faults.iter().any(|other| other.ends_with(&fault)) {
            faults.push(fault);
        }
    }
    faults
}

/// Of five peers some are cut off in pairs, so that a minority talks among itself.
fn split(rng: &mut Rng, shape: &Shape, faults: &mut [Fault]) {
    for fault in faults.iter_mut().filter(|_| shape.peers == 5) {
        if let FaultKind::Isolate { peer } = fault.kind
            && rng.chance(50)
        {
            fault.kind = FaultKind::Split { first: peer, second: 1 + peer % shape.peers };
        }
    }
}

/// Of the peers that are cut off, some are so by refusals.
fn refuse(rng: &mut Rng, faults: &mut [Fault]) {
    for fault in faults {
        if let FaultKind::Isolate { peer } = fault.kind
            && rng.chance(40)
        {
            fault.kind = FaultKind::Refuse { peer };
        }
    }
}

/// Of the peers that crash, some lose their process alone.
fn kill(rng: &mut Rng, faults: &mut [Fault]) {
    for fault in faults {
        if let FaultKind::Crash { peer } = fault.kind
            && rng.chance(40)
        {
            fault.kind = FaultKind::Kill { peer };
        }
    }
}

/// Gives a fault its time: after the cluster was formed, and over a little before everything is healed.
fn lasting(
    rng: &mut Rng,
    shape: &Shape,
    (shortest, longest): (u64, u64),
    kind: FaultKind,
) -> Fault {
    let latest = shape.heal_ms - 1_000;
    let for_ms = rng.between(shortest..=longest).min(latest - 2_000);
    Fault { at_ms: rng.between(2_000..=latest - for_ms), for_ms, kind }
}

const KINDS: u64 = 15;

fn kind_of(rng: &mut Rng, shape: &Shape, kind: u64) -> FaultKind {
    let peer = rng.between(1..=shape.peers);
    match kind {
        0 => FaultKind::Crash { peer },
        1 => FaultKind::PowerCut,
        2 => FaultKind::Pause { peer },
        3 => FaultKind::Isolate { peer },
        4 => FaultKind::OneWay { from: peer, to: 1 + peer % shape.peers },
        5 => FaultKind::Bridge { peer },
        6 => FaultKind::SlowLinks { by_ms: rng.between(5..=400) },
        7 => FaultKind::SlowDisk { peer, by_ms: rng.between(5..=800) },
        8 => FaultKind::DiskFailure { peer },
        9 => FaultKind::FullDisk { peer },
        10 => FaultKind::Unreadable { peer },
        11 => FaultKind::Resets { percent: rng.between(2..=40) },
        12 => FaultKind::CheckpointLoss,
        13 => FaultKind::Engine { peer, trouble: *rng.pick(&Trouble::ALL) },
        _ => {
            // Longer than anything is kept: a clock that counted would forget a history.
            let by_ms = i64::try_from(rng.between(1..=30 * DAY_MS)).expect("a month fits");
            // One peer's alone: what most clocks say is the time.
            let peer = 1 + shape.seed % shape.peers;
            FaultKind::Skew { peer, by_ms: if rng.chance(50) { by_ms } else { -by_ms } }
        }
    }
}

/// Draws what the operator does; in half of the runs nothing.
fn acts(rng: &mut Rng, shape: &Shape) -> Vec<Act> {
    let mut drawn = Vec::new();
    if rng.chance(50) {
        return drawn;
    }
    let (replacement, newcomer) = (shape.peers + 1, shape.peers + 2);
    let replaced = rng.between(1..=shape.peers);
    let other = 1 + replaced % shape.peers;
    let at = |rng: &mut Rng| rng.between(2_000..=shape.heal_ms - 1_000);
    let mut pair = |rng: &mut Rng, first: ActKind, second: ActKind| {
        let (one, two) = (at(rng), at(rng));
        drawn.push(Act { at_ms: one.min(two), kind: first });
        drawn.push(Act { at_ms: one.max(two), kind: second });
    };
    if rng.chance(50) {
        let to = |rng: &mut Rng| ActKind::Transfer { to: rng.between(1..=shape.peers) };
        let (first, second) = (to(rng), to(rng));
        pair(rng, first, second);
    }
    if rng.chance(50) {
        let first = ActKind::Replace { leaves: replaced, comes: replacement };
        pair(rng, first, ActKind::Transfer { to: replacement });
    }
    if rng.chance(40) {
        pair(rng, ActKind::Add { comes: newcomer }, ActKind::Remove { leaves: other });
    }
    if rng.chance(30) {
        pair(rng, ActKind::Demote { peer: other }, ActKind::Promote { peer: other });
    }
    if rng.chance(40) {
        let drain = |draining| ActKind::Drain { peer: other, draining };
        pair(rng, drain(true), drain(false));
    }
    if rng.chance(40) {
        pair(rng, ActKind::Snapshot, ActKind::Snapshot);
    }
    drawn.sort_by_key(|act| act.at_ms);
    drawn
}

/// Draws a rolling upgrade: all peers begin as an older version, and are started one after another as the newest.
fn upgrade(rng: &mut Rng, plan: &mut Plan) {
    if !rng.chance(25) {
        return;
    }
    plan.shape.level = rng.between(FEATURES_FIRST.into()..=u64::from(FEATURES) - 1) as u32;
    let latest = plan.shape.heal_ms - 1_000;
    let mut at_ms = rng.between(2_000..=latest / 2);
    let between_ms = rng.between(100..=latest / (2 * plan.shape.peers));
    let first = rng.below(plan.shape.peers);
    for turn in 0..plan.shape.peers {
        let peer = 1 + (first + turn) % plan.shape.peers;
        plan.acts.push(Act { at_ms, kind: ActKind::Upgrade { peer } });
        at_ms += between_ms;
    }
    plan.acts.sort_by_key(|act| act.at_ms);
}

/// Draws an older copy of a disk, and keeps a time free for it: whatever else would go wrong then does not, and there
/// is no operator.
fn exchange_disk(rng: &mut Rng, plan: &mut Plan) {
    if !rng.chance(15) || !plan.acts.is_empty() {
        return;
    }
    /// For the cluster to have one leader again after what came before.
    const CALM_MS: u64 = 15_000;
    /// For the copy to be found out, and for the peer to catch up.
    const AFTER_MS: u64 = 20_000;
    let (peer, for_ms) = (rng.between(1..=plan.shape.peers), rng.between(1_000..=30_000));
    let room_ms = CALM_MS + for_ms + AFTER_MS;
    let Some(latest) = plan.shape.heal_ms.checked_sub(room_ms) else { return };
    let begin = rng.between(0..=latest);
    plan.faults.retain(|fault| fault.at_ms + fault.for_ms < begin || fault.at_ms > begin + room_ms);
    let (at_ms, kind) = (begin + CALM_MS, FaultKind::OldDisk { peer });
    plan.faults.push(Fault { at_ms, for_ms, kind });
    plan.faults.sort_by_key(|fault| fault.at_ms);
}
