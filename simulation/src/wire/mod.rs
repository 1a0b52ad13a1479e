//! The wire rig: whole peers and the client library, with real gRPC over sockets that turmoil simulates.
//!
//! ```text
//!   plan ──► clients: atelier-client ─ tonic, hyper, h2 ─┐  turmoil's  ┌──► Machine: a peer behind tonic's server
//!     └────► faults ─────────────────────────────────────┴──── TCP ────┴──► Machine …   disk, clock, engine: simulated
//!              └─ crash · pause · cut · hold · slow · fail
//! ```
//!
//! Takes plans, clients, deeds, machines' hardware, the eye and the checkers of the cluster rig. Owns sockets and
//! what is wrong with them: what the cluster rig passes over in memory goes through codecs, frames, flow control,
//! keep-alive, deadlines and reconnects here, of the same bounds as the daemon's.
//!
//! turmoil gives each machine a runtime of its own, and takes it away where the machine crashes. It runs them one after
//! another for a tick at a time, so that idle time costs something, unlike in the cluster rig.
//!
//! Where the cluster rig breaks off single calls, whole connections break here. Of its faults this rig leaves out values
//! that were written wrong and old copies of disks, which no wire can tell from others, and of the operator's acts those
//! for which a machine is started. HTTP is not served: its dialects are the gateway's, which gRPC reaches too.

mod answering;
mod links;
mod machine;
mod rig;
mod sockets;
mod troubles;

use crate::cluster::{FaultKind, Plan, Plant, Run};
use crate::panics;

/// The plan of a seed: what the cluster rig draws, as far as it can show on a wire.
pub fn plan(seed: u64) -> Plan {
    Plan::limited_to(seed, can_be)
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
        | FaultKind::SlowDisk { .. }
        | FaultKind::DiskFailure { .. }
        | FaultKind::FullDisk { .. }
        | FaultKind::Unreadable { .. }
        | FaultKind::Engine { .. }
        | FaultKind::Refuse { .. }
        | FaultKind::Resets { .. }
        | FaultKind::CheckpointLoss
        | FaultKind::Skew { .. } => true,
        FaultKind::Bucket { .. } | FaultKind::LostImage | FaultKind::DamagedFiles { .. } => false,
        FaultKind::Damage { .. } | FaultKind::OldDisk { .. } | FaultKind::Outage { .. } => false,
        FaultKind::Stop { .. } | FaultKind::Detach { .. } | FaultKind::FullStore { .. } => false,
        FaultKind::SlowLine { .. } | FaultKind::Unlink { .. } | FaultKind::Clone { .. } => false,
    }
}

/// Runs a plan. A thread runs one at a time.
pub fn run(plan: &Plan) -> Run {
    run_with(plan, None)
}

/// Runs a plan with a bug in its world.
pub fn run_with(plan: &Plan, plant: Option<Plant>) -> Run {
    panics::watch();
    panics::take();
    rig::Rig::new(plan, plant).play()
}
