//! What a batch of runs has gone through: faults, and what must happen sometimes. A path that no run takes is
//! a path that no run tests.

use crate::checkers::raft::{Change, Glance, LeaderId};
use crate::cluster::{Event, Run};
use crate::operations::{Answer, Call, Operation, Outcome};
use crate::scenario::{Played, World};
use crate::timeline;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// What the core rig must reach.
#[rustfmt::skip]
pub const CORE: [&str; 45] = [
    "assign NoSlot", "assign NotQueued", "assign Paused", "assign StaleIncarnation", "assign Terminal",
    "assign UnknownJob", "assign granted", "cancel Terminal", "cancel UnknownJob", "cancel done",
    "complete StaleToken", "complete Terminal", "complete UnknownJob", "complete done",
    "draw crashed", "draw drawn", "draw refused", "draw stopped",
    "ends cancelled", "ends failed", "ends succeeded", "fail StaleToken", "fail done",
    "fault answer loss", "fault beat loss", "fault double proposals", "fault engine crash", "fault engine hang",
    "fault engine unfit", "fault leader change", "fault proposal loss", "fault slow proposals", "fault slow view",
    "fault worker crash", "fault worker pause",
    "forget done", "lease lost by restart", "raise done", "register done", "release done",
    "revoke StaleToken", "revoke done", "set done", "submit IdempotencyConflict", "submit repeated",
];

/// What the cluster rig must reach.
#[rustfmt::skip]
pub const CLUSTER: [&str; 80] = [
    "fault bridge", "fault clock skew", "fault crash", "fault disk failure", "fault isolated peer",
    "fault corrupted write", "fault lost write", "fault misdirected write", "fault torn write",
    "fault one-way partition", "fault pause", "fault power cut", "fault slow disk", "fault slow links",
    "fault broken calls", "fault engine crash", "fault engine hang", "fault engine out of memory", "fault full disk",
    "fault lost checkpoints", "fault older copy of a disk", "fault refused connections", "fault slow engine",
    "fault split", "fault unreadable disk", "fault killed process", "a read fails", "a write fails",
    "operator add", "operator demote", "operator drain", "operator promote", "operator remove",
    "operator replace", "operator resume", "operator snapshot", "operator transfer", "operator upgrade",
    "a cancel comes too late", "a change of settings meets another", "a job is leased again",
    "a job is not there", "a log is purged", "a machine starts again", "a membership is joint",
    "a submission is repeated", "an entry is replaced", "an outcome is unknown", "another leader comes",
    "a damaged entry is found out", "a damaged snapshot is found out", "a damaged vote is found out",
    "an older copy is found out", "two lead at once",
    "operator add model", "operator start rollout", "operator promote rollout", "operator roll back",
    "a rollout succeeds", "a rollout is reverted", "a canary is replaced", "a candidate gets a lease",
    "a candidate fails a job", "a node has an odd model", "the active version follows the nodes",
    "rollback requested", "rollback disk_full", "rollback load_failed", "rollback probe_failed",
    "rollback slower", "rollback jobs_failed",
    "fault lost site", "fault isolated site", "fault frozen site", "a vote moves",
    "the primary fails over", "the primary fails back", "the primary relapses",
    "an image is in two sites", "an image is in one site",
];

/// What the cluster rig must reach where features meet.
#[rustfmt::skip]
const FEATURE_PATHS: &[&str] = &[
    "fault full image store", "fault slow line", "fault lost link", "fault cloned disk", "operator change a vote",
    "a clone retires", "a resent command is recognised", "operator replace once", "a majority commits during a fault",
    "operator create key", "operator revoke key", "operator close", "operator add LoRA", "operator remove LoRA",
    "operator remove model", "operator back up", "operator switch region", "operator drill",
    "operator rehearse a restore", "operator start a namesake", "operator wipe every disk",
    "fault bucket outage", "fault slow bucket", "fault failed bucket calls", "fault lost bucket replies",
    "an image is lost", "a model file is damaged", "a backup restores", "a complete backup is pruned",
    "a restored job finishes", "a restore ends a rollout", "a result is kept", "a job is purged",
    "a job id is reused", "a purged result is read", "an evicted image is read", "a withdrawn access is refused",
    "a node that lags serves a withdrawn key", "another tenant is refused", "a job uses a LoRA",
    "a job uses a LoRA from a folder", "a job has an input image", "an input is in two regions",
    "operator add ControlNet", "a job uses a ControlNet", "operator join",
    "a job exceeds its runtime", "a job names its version", "a job comes over HTTP",
    "a chat response is complete", "a chat response is continued", "a chat response ends with an error",
    "a buffered chat response is complete", "an embedding is of the reference model", "a worker is declined",
    "fault graceful stop", "an ephemeral worker completes a job", "an ephemeral worker leaves",
    "an ephemeral worker is removed", "a job waits for a worker", "an ephemeral worker exits by itself",
    "fault lost attachment", "a worker moves to another node", "a lease outlives its worker's node",
    "operator replace worker key", "a revocation ends a lease", "operator admit a dishonest worker",
    "a dishonest worker is refused", "a revoked worker's result is refused",
    "retention purges a succeeded job", "retention purges a cancelled job",
    "a job is too large for a worker", "a job fits no worker", "a large job succeeds",
    "a backup without a fault is complete", "a job is purged during a backup",
    "an image is collected during a backup", "a job is archived during a backup", "a member leaves during a backup",
    "a member leaves while no worker runs", "every permanent node is replaced",
    "a released job is not deleted", "a deleted job stays deleted", "the id of a released job is reused",
    "operator list a pool's tenants", "a pool refuses a tenant", "a workflow succeeds", "a workflow is declined",
    "no worker has a workflow's model", "a workflow has two copies", "a workflow's result is read",
    "a kept workflow is purged", "a restored workflow ends", "a job is leased in advance",
    "a succeeded job is delivered", "a failed job is delivered", "a cancelled job is delivered",
    "a webhook's receiver hangs", "a webhook's response is lost", "a redelivery is requested",
    "a deletion cancels a delivery", "a pending webhook outlasts a purge", "a pending webhook outlasts its leader",
    "operator erase a tenant", "a purged result is erased", "an erasure outlasts a fault",
];

/// Each feature, and the paths of which one shows that a run has used it.
const FEATURES: [(&str, &[&str]); 23] = [
    ("sites", &["an image is in two sites", "the primary fails over"]),
    ("rollouts", &["operator start rollout"]),
    ("upgrades", &["operator upgrade"]),
    ("membership", &["operator replace", "operator add", "operator remove"]),
    ("clock jumps", &["fault clock skew"]),
    ("keys", &["a withdrawn access is refused"]),
    ("backups", &["a backup restores"]),
    ("restores", &["operator rehearse a restore", "operator wipe every disk"]),
    ("kept results", &["a result is kept"]),
    ("eviction", &["an evicted image is read"]),
    ("LoRAs", &["a job uses a LoRA"]),
    ("ControlNets", &["a job uses a ControlNet"]),
    ("input images", &["a job has an input image"]),
    ("runtime limits", &["a job exceeds its runtime"]),
    ("named versions", &["a job names its version"]),
    ("HTTP", &["a job comes over HTTP"]),
    ("chat", &["a chat response is complete"]),
    ("ephemeral workers", &["an ephemeral worker completes a job"]),
    ("retention", &["retention purges a succeeded job", "retention purges a cancelled job"]),
    ("worker sizes", &["a job is too large for a worker", "a job fits no worker"]),
    ("pools", &["a workflow succeeds"]),
    ("drills", &["operator drill"]),
    ("region switches", &["operator switch region"]),
];

/// The name of a pair of features begins with this.
pub const PAIR: &str = "together: ";

static PAIRS: LazyLock<Vec<String>> = LazyLock::new(|| pairs(&FEATURES.map(|(name, _)| name)));
static CLUSTER_AND_FEATURES: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let paths = CLUSTER.iter().chain(FEATURE_PATHS).copied();
    paths.chain(PAIRS.iter().map(String::as_str)).collect()
});

fn pairs(features: &[&str]) -> Vec<String> {
    let later = |(at, first): (usize, &&str)| {
        Vec::from_iter(features[at + 1..].iter().map(|second| format!("{PAIR}{first}, {second}")))
    };
    features.iter().enumerate().flat_map(later).collect()
}

/// What the wire rig must reach.
#[rustfmt::skip]
pub const WIRE: [&str; 39] = [
    "fault bridge", "fault clock skew", "fault crash", "fault disk failure", "fault isolated peer",
    "fault one-way partition", "fault pause", "fault power cut", "fault slow disk", "fault slow links",
    "fault engine crash", "fault engine hang", "fault engine out of memory", "fault full disk", "fault slow engine",
    "fault broken calls", "fault lost checkpoints", "fault refused connections", "fault unreadable disk",
    "fault killed process", "a read fails", "a write fails",
    "operator demote", "operator drain", "operator promote", "operator resume", "operator snapshot", "operator transfer",
    "a cancel comes too late", "a change of settings meets another", "a job is leased again",
    "a job is not there", "a log is purged", "a machine starts again", "a submission is repeated",
    "an entry is replaced", "an outcome is unknown", "another leader comes", "two lead at once",
];

/// What the process rig must reach, where libfaketime is there.
#[rustfmt::skip]
pub const PROCESS: [&str; 13] = [
    "fault bridge", "fault clock skew", "fault crash", "fault isolated peer", "fault one-way partition", "fault pause",
    "fault power cut", "fault killed process", "a job is leased again", "a job is not there", "a machine starts again", "a submission is repeated",
    "an outcome is unknown",
];

/// What a rig must reach.
pub fn wanted(world: World) -> &'static [&'static str] {
    match world {
        World::Core => &CORE,
        World::Cluster => &CLUSTER_AND_FEATURES,
        World::Wire => &WIRE,
        World::Process => &PROCESS,
    }
}

/// Counts what a run went through.
pub fn count(played: &Played, counts: &mut BTreeMap<String, u64>) {
    match played {
        Played::Core(run) => timeline::count(run, counts),
        Played::Cluster(run) => {
            let mut own = BTreeMap::new();
            count_cluster(run, &mut own);
            let used =
                FEATURES.iter().filter(|(_, paths)| paths.iter().any(|it| own.contains_key(*it)));
            let met = pairs(&used.map(|(name, _)| *name).collect::<Vec<_>>());
            for (name, count) in own.into_iter().chain(met.into_iter().map(|pair| (pair, 1))) {
                *counts.entry(name).or_default() += count;
            }
        }
        Played::Wire(run) | Played::Process(run) => count_cluster(run, counts),
        Played::Panicked(_) => {}
    }
}

fn count_cluster(run: &Run, counts: &mut BTreeMap<String, u64>) {
    let mut add = |name: String, count: u64| {
        if count > 0 {
            *counts.entry(name).or_default() += count;
        }
    };
    run.faults.iter().for_each(|(kind, count)| add(format!("fault {kind}"), *count));
    run.acts.iter().for_each(|(kind, count)| add(format!("operator {kind}"), *count));
    run.reached.iter().for_each(|(name, count)| add(name.clone(), *count));
    let told = |is_one: &dyn Fn(&Operation) -> bool| {
        run.operations.iter().filter(|operation| is_one(operation)).count() as u64
    };
    let refused =
        |it: &Operation, why: &str| matches!(&it.outcome, Outcome::Refused(w) if w == why);
    for (_, event) in &run.events {
        if let Event::FoundOut { what, .. } = event {
            add(format!("{what} is found out"), 1);
        }
    }
    let points: [(&str, u64); 8] = [
        ("a read fails", run.failed.reads),
        ("a write fails", run.failed.writes),
        ("a job is leased again", told(&|it| it.seen().is_some_and(|seen| seen.leases > 1))),
        (
            "a submission is repeated",
            told(&|it| matches!(it.answer(), Some(Answer::Submitted { duplicate: true, .. }))),
        ),
        ("a job is not there", told(&|it| it.answer() == Some(&Answer::NoJob))),
        ("a cancel comes too late", told(&|it| it.call == Call::Cancel && refused(it, "Terminal"))),
        ("a change of settings meets another", told(&|it| refused(it, "StaleVersion"))),
        (
            "an outcome is unknown",
            told(&|it| it.returned.is_some() && matches!(it.outcome, Outcome::Unknown(_))),
        ),
    ];
    points.into_iter().for_each(|(name, count)| add(name.to_owned(), count));
    for (name, count) in disks(run).into_iter().chain(reigns(run)) {
        add(name.to_owned(), count);
    }
}

/// What was seen on the disks.
fn disks(run: &Run) -> [(&'static str, u64); 3] {
    let (mut purged, mut joint, mut replaced) = (0, 0, 0);
    let mut logs: BTreeMap<(u64, u64), LeaderId> = BTreeMap::new();
    for glance in &run.glances {
        let Glance::Synced { peer, changes } = glance else { continue };
        for change in changes {
            match change {
                Change::Purged(_) => purged += 1,
                Change::Removed(_) | Change::Vote(_) => {}
                Change::Entry(entry) => {
                    joint += u64::from(entry.members.as_ref().is_some_and(|it| it.len() > 1));
                    let before = logs.insert((*peer, entry.id.index), entry.id.leader);
                    replaced += u64::from(before.is_some_and(|before| before != entry.id.leader));
                }
            }
        }
    }
    [
        ("a log is purged", purged),
        ("a membership is joint", joint),
        ("an entry is replaced", replaced),
    ]
}

/// Who led and who lived.
fn reigns(run: &Run) -> [(&'static str, u64); 3] {
    let (mut leading, mut last, mut lives) = (Vec::new(), None, BTreeMap::<u64, u64>::new());
    let (mut others, mut at_once) = (0, 0);
    for (_, event) in &run.events {
        match event {
            Event::Leads { machine, .. } => {
                others += u64::from(last.is_some_and(|last| last != *machine));
                last = Some(*machine);
                leading.push(*machine);
                at_once += u64::from(leading.len() > 1);
            }
            Event::Follows { machine } | Event::Dies { machine } => {
                leading.retain(|leader| leader != machine);
            }
            Event::Starts { machine } => *lives.entry(*machine).or_default() += 1,
            Event::Fault { .. }
            | Event::DoesNotStart { .. }
            | Event::Act { .. }
            | Event::ActEnds { .. }
            | Event::FoundOut { .. }
            | Event::Broken { .. }
            | Event::Applied { .. } => {}
        }
    }
    let again = lives.values().map(|lives| lives - 1).sum();
    [
        ("another leader comes", others),
        ("two lead at once", at_once),
        ("a machine starts again", again),
    ]
}
