//! I57: after healing, every finished image survives the loss of any one machine or region.
//!
//! It looks at the disks, and knows nothing of votes or of the holders that the log names.

use super::context::Context;
use super::diary::number_in_state;
use super::host::Host;
use super::rest::Machine;
use super::sites::Site;
use atelier_state::{Archive, Phase};
use std::sync::Arc;

/// Names an image that one loss would destroy.
pub(super) fn check(context: &Context, members: &[&Arc<Host>]) -> Result<(), String> {
    if members.len() < 2 {
        return Ok(());
    }
    let view = context.newest().ok_or("no node runs")?;
    let destroyed = context.ledger().lost.clone();

    for (id, job) in view.state.jobs() {
        if job.phase != Phase::Succeeded || job.archive == Archive::Archived {
            continue;
        }
        for image in job.artifacts.iter().filter(|it| !destroyed.contains(&it.digest)) {
            let holders = members.iter().filter(|host| host.holds(image.digest));
            let holders = Vec::from_iter(holders.map(|host| host.id));
            if let Some(loss) = fatal_loss(&holders, context.plan.shape.sites.is_some()) {
                return Err(format!(
                    "an image of job {} ({} bytes) would not survive the loss of {loss}: it is on \
                     the machines {holders:?}",
                    number_in_state(*id),
                    image.bytes
                ));
            }
        }
    }
    Ok(())
}

/// Returns the loss that leaves none of these machines.
fn fatal_loss(machines: &[u64], has_sites: bool) -> Option<&'static str> {
    if machines.len() < 2 {
        return Some("one machine");
    }
    let share_site = machines.iter().all(|it| Site::of(*it) == Site::of(machines[0]));
    (has_sites && share_site).then_some("one region")
}
