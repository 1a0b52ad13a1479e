//! Prints `atelier region status`.

use atelier_client::{Region, RegionsStatus, Worker};

use super::describe;
use crate::cli::connection::context::Context;
use crate::cli::failure::Failure;
use crate::cli::output::text::{dash, ids, joined, note};
use crate::cli::worker::summary::{ROWS_MAX, merged};

const REGION_HEADER: [&str; 8] =
    ["region", "role", "healthy", "nodes", "voters", "ready slots", "leases", "models"];
const WORKER_HEADER: [&str; 4] = ["node", "region", "ns/pixel", "health"];
const SPEED_COLUMN: usize = 2;

pub(super) fn print(context: &Context, status: &RegionsStatus) -> Result<(), Failure> {
    let output = context.output;
    if !status.regions.is_empty() {
        let rows: Vec<_> = status.regions.iter().map(|it| region_row(status, it)).collect();
        output.table(&REGION_HEADER, &rows)?;
        output.line("")?;
    }
    let mut rows = Vec::from_iter(status.workers.iter().map(worker_row));
    if output.is_terminal() && rows.len() > ROWS_MAX {
        // No two workers have the same speed.
        rows.iter_mut().for_each(|row| "-".clone_into(&mut row[SPEED_COLUMN]));
        rows = merged(rows);
    }
    output.table(&WORKER_HEADER, &rows)?;
    note(&describe::summary(status).unwrap_or_else(|| describe::active(status)));
    if status.regions.is_empty() {
        note("no member has a region; set one with `atelier member label ID region=NAME`");
    }
    if let Some(switch) = &status.last_switch {
        let (when, cause) = (output.moment(switch.at_ms), switch.cause.word());
        let (from, relapses) = (&switch.from, status.relapses);
        note(&format!("last switch: {when}, from {from} ({cause}); relapses: {relapses}"));
    }
    note(&match &status.last_drill {
        Some(it) => format!("last drill: {}, {}", output.moment(it.at_ms), describe::drill(it)),
        None => "last drill: never".to_owned(),
    });
    Ok(())
}

fn region_row(status: &RegionsStatus, region: &Region) -> Vec<String> {
    let is = |name: &Option<String>| name.as_ref() == Some(&region.name);
    let has_engine = !region.models.is_empty();
    let role = match (is(&status.primary), is(&status.active)) {
        (true, true) => "primary, active",
        (true, false) => "primary",
        (false, true) => "standby, active",
        (false, false) if status.primary.is_some() && has_engine => "standby",
        (false, false) => "-",
    };
    let healthy = match (region.healthy, has_engine) {
        (true, _) => "yes",
        (false, true) => "no",
        (false, false) => "no engine",
    };
    vec![
        region.name.clone(),
        role.to_owned(),
        healthy.to_owned(),
        dash((!region.nodes.is_empty()).then(|| ids(&region.nodes))),
        region.voters.to_string(),
        region.ready_slots.to_string(),
        region.leases.to_string(),
        dash(joined(&region.models)),
    ]
}

fn worker_row(worker: &Worker) -> Vec<String> {
    let health = match describe::exclusion(worker) {
        Some(cause) => format!("out of rotation: {cause}"),
        None if !worker.alive => "not responding".to_owned(),
        None if worker.slow => "slow: gets jobs only when the others are busy".to_owned(),
        None => "ok".to_owned(),
    };
    vec![worker.node.to_string(), dash(worker.region.as_ref()), dash(worker.cost_ns), health]
}
