//! Checks the active region, the standby, the last drill and the health of each worker. Does no IO.

use atelier_client::{FindingLevel, Member, RegionsStatus, Worker};

use super::check::check;
use crate::cli::output::json::cluster::CheckView;
use crate::cli::region::describe;

const STANDBY_PERCENT_MIN: u32 = 50;
const DRILL_DAYS_MAX: u64 = 90;
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// The state of the cluster in which the regions are judged.
#[derive(Clone, Copy)]
pub(super) struct Circumstances {
    /// Without a leader, it is not known which nodes are alive.
    pub(super) has_leader: bool,
    /// During a rollout, models differ on purpose.
    pub(super) is_rolling_out: bool,
    /// Ephemeral workers are started on demand, so ready slots say nothing about the standby.
    pub(super) has_fleet: bool,
    pub(super) now_ms: u64,
}

/// Returns the findings for the cluster; none if no region is primary.
pub(super) fn of_the_cluster(status: &RegionsStatus, at: Circumstances) -> Vec<CheckView> {
    let Some(primary) = &status.primary else { return Vec::new() };
    let mut checks = vec![active(status, primary)];
    let percent = status.standby_capacity_percent.filter(|_| at.has_leader && !at.has_fleet);
    checks.extend(percent.map(capacity));
    checks.extend(other_models(status, primary).filter(|_| !at.is_rolling_out));
    checks.push(drill(status, primary, at.now_ms));
    checks
}

/// Returns a warning for each member without a region, if another has one.
pub(super) fn unlabelled(members: &[Member]) -> Vec<CheckView> {
    let has_region = |member: &&Member| member.labels.contains_key("region");
    let warning = |Member { node, .. }: &Member| {
        let found = "it has no region, so it takes no part in failover or in copies across regions";
        let fix = format!("run `atelier member label {node} region=NAME`");
        check(Some(*node), "region", FindingLevel::Warn, found.to_owned(), &fix)
    };
    let uses_regions = members.iter().any(|member| has_region(&member));
    members.iter().filter(|member| uses_regions && !has_region(member)).map(warning).collect()
}

/// Returns a warning for each worker that is slow or out of rotation.
pub(super) fn of_the_workers(status: &RegionsStatus, members: &[Member]) -> Vec<CheckView> {
    let generates =
        |worker: &&Worker| members.iter().any(|it| it.node == worker.node && it.slots > 0);
    status.workers.iter().filter(generates).filter_map(worker).collect()
}

fn active(status: &RegionsStatus, primary: &str) -> CheckView {
    let found = describe::active(status);
    if status.active == status.primary {
        return check(None, "region", FindingLevel::Ok, found, "");
    }
    let fix = match status.region(primary).is_some_and(|region| region.healthy) {
        true => format!("{primary} is healthy: `atelier region failback` returns to it now"),
        false => format!(
            "restore the nodes of {primary}; if it is lost for good, choose another region with \
             `atelier region set-primary NAME`"
        ),
    };
    check(None, "region", FindingLevel::Warn, found, &fix)
}

fn capacity(percent: u32) -> CheckView {
    let found = format!("the standby has {percent} % of the primary's ready slots");
    if percent >= STANDBY_PERCENT_MIN {
        return check(None, "standby", FindingLevel::Ok, found, "");
    }
    let fix = format!(
        "start, resume or add standby workers until it has {STANDBY_PERCENT_MIN} %; `atelier \
         region status` shows the slots"
    );
    check(None, "standby", FindingLevel::Warn, found, &fix)
}

fn other_models(status: &RegionsStatus, primary: &str) -> Option<CheckView> {
    let expected = &status.region(primary).filter(|region| !region.models.is_empty())?.models;
    let differing = status.regions.iter().flat_map(|region| {
        let others = region.models.iter().filter(|model| !expected.contains(model));
        others.map(|model| format!("{} has {model}", region.name))
    });
    let differing: Vec<_> = differing.collect();
    let found = format!("{}, but the primary has {}", differing.join(", "), expected.join(", "));
    let fix = "give the standby the primary's version: `atelier model status` shows the \
               difference, and after `atelier model adopt NAME` its nodes fetch the active one";
    (!differing.is_empty()).then(|| check(None, "standby model", FindingLevel::Warn, found, fix))
}

fn drill(status: &RegionsStatus, primary: &str, now_ms: u64) -> CheckView {
    let fix = format!("run `atelier drill region {primary} --report drill.html`");
    let Some(drill) = &status.last_drill else {
        return check(None, "drill", FindingLevel::Warn, "no drill was ever run".to_owned(), &fix);
    };
    let days = now_ms.saturating_sub(drill.at_ms) / DAY_MS;
    let when = match days {
        0 => "less than a day ago".to_owned(),
        1 => "1 day ago".to_owned(),
        days => format!("{days} days ago"),
    };
    let found = format!("last drill {when}: {}", describe::drill(drill));
    let (level, fix) = match (drill.passed, days < DRILL_DAYS_MAX) {
        (true, true) => (FindingLevel::Ok, String::new()),
        (true, false) => (FindingLevel::Warn, fix),
        (false, _) => (FindingLevel::Warn, format!("correct what its report shows, then {fix}")),
    };
    check(None, "drill", level, found, &fix)
}

fn worker(worker: &Worker) -> Option<CheckView> {
    let fix = match worker {
        Worker { unresponsive: true, alive: false, .. } => {
            "start the node, or repair its network; it returns by itself"
        }
        Worker { breaker_open: true, .. } => {
            "its log shows why its attempts failed; it returns when its probe images succeed"
        }
        Worker { responds_slowly: true, .. } => {
            "check its disk, its CPU load and its network to the leader; it returns by itself"
        }
        Worker { slow: true, .. } => "check its GPU for throttling and for other processes",
        // A node that responds again is back in rotation within a few checks.
        _ => return None,
    };
    let found = match describe::exclusion(worker) {
        Some(cause) => format!("out of rotation: {cause}"),
        None => "several times slower than the others of its class; it gets jobs only when they \
                 are busy"
            .to_owned(),
    };
    Some(check(Some(worker.node), "worker", FindingLevel::Warn, found, fix))
}

#[cfg(test)]
mod tests {
    use atelier_client::{Drill, Region};

    use super::*;
    use crate::cli::fixtures::member;

    const TODAY: Circumstances = Circumstances {
        has_leader: true,
        is_rolling_out: false,
        has_fleet: false,
        now_ms: 89 * DAY_MS,
    };

    fn healthy() -> RegionsStatus {
        let region = |name: &str| {
            let mut region = Region::default();
            (region.name, region.models) = (name.to_owned(), vec!["toy@a".to_owned()]);
            region
        };
        let (mut status, mut drill) = (RegionsStatus::default(), Drill::default());
        drill.passed = true;
        (status.primary, status.active) = (Some("north".to_owned()), Some("north".to_owned()));
        (status.standby_capacity_percent, status.last_drill) = (Some(50), Some(drill));
        status.regions = vec![region("north"), region("south")];
        status
    }

    fn warnings(change: fn(&mut RegionsStatus), at: Circumstances) -> Vec<String> {
        let mut status = healthy();
        change(&mut status);
        let checks = of_the_cluster(&status, at).into_iter();
        checks.filter(|check| check.level == "warn").map(|check| check.check).collect()
    }

    #[test]
    fn each_weakness_of_the_standby_is_one_warning() {
        let other_model = |it: &mut RegionsStatus| it.regions[1].models = vec!["toy@b".to_owned()];
        assert!(warnings(|_| {}, TODAY).is_empty());
        assert_eq!(warnings(|it| it.standby_capacity_percent = Some(49), TODAY), ["standby"]);
        let scaled = Circumstances { has_fleet: true, ..TODAY };
        assert!(warnings(|it| it.standby_capacity_percent = Some(0), scaled).is_empty());
        assert_eq!(warnings(|it| it.active = Some("south".to_owned()), TODAY), ["region"]);
        assert_eq!(warnings(other_model, TODAY), ["standby model"]);
        assert!(warnings(other_model, Circumstances { is_rolling_out: true, ..TODAY }).is_empty());
    }

    #[test]
    fn a_drill_is_due_after_90_days_if_a_primary_is_set() {
        assert_eq!(warnings(|_| {}, Circumstances { now_ms: 90 * DAY_MS, ..TODAY }), ["drill"]);
        assert_eq!(warnings(|it| it.last_drill = None, TODAY), ["drill"]);
        assert_eq!(warnings(|it| it.last_drill = Some(Drill::default()), TODAY), ["drill"]);
        assert!(warnings(|it| (it.primary, it.last_drill) = (None, None), TODAY).is_empty());
    }

    #[test]
    fn slow_and_excluded_workers_are_named() {
        let mut status = RegionsStatus::default();
        for (node, slow, breaker_open) in [(1, false, false), (2, true, false), (3, false, true)] {
            let mut worker = Worker::default();
            (worker.node, worker.slow, worker.alive) = (node, slow, true);
            (worker.breaker_open, worker.in_rotation) = (breaker_open, !breaker_open);
            status.workers.push(worker);
        }
        let checks = of_the_workers(&status, &[1, 2, 3].map(|node| member(node, "toy@a")));
        let named: Vec<_> = checks.iter().map(|check| (check.node, check.level)).collect();
        assert_eq!(named, [(Some(2), "warn"), (Some(3), "warn")]);
        assert_eq!(checks[1].found, "out of rotation: its circuit breaker is open");
    }
}
