//! The process rig: the release binary, a network namespace a peer, and what a real kernel lets go wrong.
//!
//! ```text
//!   plan ──► clients: atelier-client ──┐  bridge of   ┌──► Host: atelierd and its engine, killed, stopped,
//!     └────► faults ───────────────────┴─ namespaces ─┴──► Host …  restarted, cut off, with a wrong clock
//! ```
//!
//! Takes plans, clients and checkers of the cluster rig, and real time; the same seed is the same plan and
//! another run. Root alone makes namespaces: without it the rig says so and runs nothing. Everything happens
//! inside of a namespace of its own, so that nothing of the machine's own network changes.
//!
//! Each peer has a disk of its own, which loses its power with its machine, fails or is full. Calls that are broken off
//! in the cluster rig are packets that are lost here; every damage is one of bits. Left out are slow and unreadable
//! disks, for which the kernel has no means here, old ones, faults of engines, and the operator's acts for which a machine
//! is started.

mod host;
mod log;
mod network;
mod rig;
mod wires;

pub use network::enter;

use crate::cluster::{Fault, FaultKind, Plan, Run};
use crate::panics;
use crate::world::Damage;
use atelier_testing::disk;
use std::path::PathBuf;

/// The plan of a seed: what the cluster rig draws, as far as real machines can be made to do it.
pub fn plan(seed: u64) -> Plan {
    let mut plan = Plan::limited_to(seed, can_be);
    for fault in &mut plan.faults {
        if let FaultKind::Damage { how, .. } = &mut fault.kind {
            *how = Damage::Corrupted;
        }
    }
    let faults = plan.faults.clone();
    // A log is spoilt and put back by hand, which nothing may come between.
    plan.faults.retain(|fault| {
        let is_damage = matches!(fault.kind, FaultKind::Damage { .. });
        !is_damage || !faults.iter().any(|other| meddles(other, fault))
    });
    plan
}

/// Whether a fault ends, starts or stops the process of a machine while its log is spoilt, or makes its disk fail.
fn meddles(other: &Fault, damage: &Fault) -> bool {
    let befalls = match other.kind {
        FaultKind::PowerCut => true,
        FaultKind::Crash { .. } | FaultKind::Kill { .. } | FaultKind::Pause { .. } => {
            other.kind.peer() == damage.kind.peer()
        }
        kind => kind.fails_disk() && kind.peer() == damage.kind.peer(),
    };
    let lasts_ms = damage.for_ms.max(rig::REFUSED.as_millis() as u64);
    befalls && other.at_ms <= damage.at_ms + lasts_ms && damage.at_ms <= other.at_ms + other.for_ms
}

/// What this machine lacks, and which faults it therefore cannot make.
pub fn lacks() -> Vec<&'static str> {
    let disks =
        "no disk fails, is full or loses its power: loop devices, mkfs.ext4 and python3 are needed";
    let clocks = "no clock is wrong: libfaketime is needed";
    let found = [(disk::are_possible(), disks), (host::faketime().is_some(), clocks)];
    found.into_iter().filter(|(is_there, _)| !is_there).map(|(_, told)| told).collect()
}

/// Checks a plan that somebody wrote.
///
/// # Errors
/// Says what this rig cannot do.
pub fn check(plan: &Plan) -> Result<(), String> {
    plan.check_limited(can_be)
}

fn can_be(kind: &FaultKind) -> bool {
    match kind {
        FaultKind::Crash { .. }
        | FaultKind::Kill { .. }
        | FaultKind::PowerCut
        | FaultKind::Pause { .. }
        | FaultKind::Isolate { .. }
        | FaultKind::Split { .. }
        | FaultKind::OneWay { .. }
        | FaultKind::Bridge { .. }
        | FaultKind::SlowLinks { .. }
        | FaultKind::Resets { .. }
        | FaultKind::Damage { .. } => true,
        FaultKind::DiskFailure { .. } | FaultKind::FullDisk { .. } => disk::are_possible(),
        FaultKind::Skew { .. } => host::faketime().is_some(),
        FaultKind::SlowDisk { .. }
        | FaultKind::Refuse { .. }
        | FaultKind::CheckpointLoss
        | FaultKind::Engine { .. }
        | FaultKind::Unreadable { .. }
        | FaultKind::Outage { .. }
        | FaultKind::Stop { .. }
        | FaultKind::Detach { .. }
        | FaultKind::Bucket { .. }
        | FaultKind::LostImage
        | FaultKind::FullStore { .. }
        | FaultKind::DamagedFiles { .. }
        | FaultKind::SlowLine { .. }
        | FaultKind::Unlink { .. }
        | FaultKind::Clone { .. }
        | FaultKind::OldDisk { .. } => false,
    }
}

/// The daemon beside this program.
///
/// # Errors
/// Says how to build it.
pub fn daemon() -> Result<PathBuf, String> {
    let own = std::env::current_exe().map_err(|error| error.to_string())?;
    let daemon = own.with_file_name("atelierd");
    match daemon.is_file() {
        true => Ok(daemon),
        false => {
            Err(format!("{} is not there; cargo build --release -p atelier-node", daemon.display()))
        }
    }
}

/// Runs a plan; the caller is inside of a namespace already, see [`enter`].
///
/// # Panics
/// When the machine does not let it: no namespaces, no daemon, no temporary directory.
pub fn run(plan: &Plan) -> Run {
    panics::watch();
    panics::take();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime");
    let mut run = runtime.block_on(async { rig::Rig::new(plan).play().await });
    drop(runtime);
    let panicked = panics::take().into_iter().next().map(|text| ("panic", text));
    run.violation = panicked.or(run.violation);
    run
}
