//! Sentences about regions and workers that several commands print.

use atelier_client::{Drill, RegionsStatus, Worker};
use std::time::Duration;

use crate::cli::output::text::seconds;

/// Says which region serves, and how the cluster returns to the primary.
pub(crate) fn active(regions: &RegionsStatus) -> String {
    let (Some(primary), Some(active)) = (&regions.primary, &regions.active) else {
        return "no region is primary; jobs go to any region".to_owned();
    };
    if primary == active {
        return format!("region {active} is primary and active");
    }
    if regions.region(primary).is_none_or(|region| region.nodes.is_empty()) {
        return format!(
            "standby region {active} is active; the primary, {primary}, has no members"
        );
    }
    let failback = match regions.held {
        true => "`atelier region failback` returns to".to_owned(),
        false => format!("after {} s of health the cluster fails back to", regions.failback_s),
    };
    format!("standby region {active} is active; {failback} the primary, {primary}")
}

/// Returns the line for `atelier status`; `None` if no region is primary.
pub(crate) fn summary(regions: &RegionsStatus) -> Option<String> {
    regions.primary.as_ref()?;
    let capacity = regions.standby_capacity_percent.map(|it| format!("; standby capacity {it} %"));
    Some(active(regions) + &capacity.unwrap_or_default())
}

/// Returns why a worker is out of rotation; `None` if it is not.
pub(crate) fn exclusion(worker: &Worker) -> Option<&'static str> {
    match worker {
        Worker { in_rotation: true, .. } => None,
        Worker { unresponsive: true, .. } => Some("it failed the health checks"),
        Worker { breaker_open: true, .. } => Some("its circuit breaker is open"),
        Worker { responds_slowly: true, .. } => Some("it is slow to accept requests"),
        _ => Some("a health rule excludes it"),
    }
}

/// Describes a drill's target and result.
pub(crate) fn drill(drill: &Drill) -> String {
    let verdict = if drill.passed { "passed" } else { "failed" };
    format!("{}, {verdict}, RTO {}", drill.target, seconds(Duration::from_millis(drill.rto_ms)))
}
