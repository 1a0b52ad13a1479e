//! Checks the active region, the standby, the last drill and the health of each worker.

use crate::finding::joined;
use crate::thresholds::{DAY_MS, DRILL_DAYS_MAX, STANDBY_PERCENT_MIN};
use crate::{passed, text, warning};
use atelier_proto::client::v1::{Finding, Member, Region, RegionsReply, Worker};

/// The state of the cluster in which the regions are judged.
#[derive(Clone, Copy)]
pub(crate) struct Circumstances {
    /// Without a leader, it is not known which nodes are alive.
    pub(crate) has_leader: bool,
    /// During a rollout, models differ on purpose.
    pub(crate) is_rolling_out: bool,
    /// Ephemeral workers are started on demand, so ready slots say nothing about the standby.
    pub(crate) has_fleet: bool,
    pub(crate) now_ms: u64,
}

/// Returns the findings for the cluster; none if no region is primary.
pub(crate) fn of_the_cluster(status: &RegionsReply, at: Circumstances) -> Vec<Finding> {
    if status.primary.is_empty() {
        return Vec::new();
    }
    let primary = status.regions.iter().find(|region| region.name == status.primary);
    let mut findings = vec![active(status, primary)];
    let percent = status.standby_capacity_percent.filter(|_| at.has_leader && !at.has_fleet);
    findings.extend(percent.map(capacity));
    findings.extend(primary.filter(|_| !at.is_rolling_out).and_then(|it| other_models(status, it)));
    findings.push(drill(status, at.now_ms));
    findings
}

/// Returns a warning for each member without a region, if another has one.
pub(crate) fn unlabelled(members: &[Member]) -> Vec<(u64, Finding)> {
    let has_region = |member: &Member| member.labels.contains_key("region");
    let of_member = |&Member { node, .. }: &Member| {
        (
            node,
            warning(
                text::check_region(),
                text::node_without_region(),
                text::fix_label_region(node),
            ),
        )
    };
    let uses_regions = members.iter().any(has_region);
    members.iter().filter(|member| uses_regions && !has_region(member)).map(of_member).collect()
}

/// Returns a warning for each worker that is slow or out of rotation.
pub(crate) fn of_the_workers(status: &RegionsReply, members: &[Member]) -> Vec<(u64, Finding)> {
    let has_slots =
        |worker: &&Worker| members.iter().any(|it| it.node == worker.node && it.slots > 0);
    status.workers.iter().filter(has_slots).filter_map(|it| Some((it.node, worker(it)?))).collect()
}

fn active(status: &RegionsReply, primary: Option<&Region>) -> Finding {
    let name = &status.primary;
    let primary = primary.filter(|region| !region.nodes.is_empty());
    if status.active == *name {
        return match primary {
            Some(_) => passed(text::check_region(), text::primary_active(name)),
            None => {
                let found = text::primary_has_no_members(name);
                warning(text::check_region(), found, text::fix_primary_name())
            }
        };
    }
    let failback = match primary {
        None => text::primary_has_no_members(name),
        Some(_) if status.held => text::failback_is_manual(name),
        Some(_) => text::failback_after(status.failback_s, name),
    };
    let fix = match primary.is_some_and(|region| region.healthy) {
        true => text::fix_failback(name),
        false => text::fix_restore_primary(name),
    };
    warning(text::check_region(), vec![text::standby_active(&status.active), failback], fix)
}

fn capacity(percent: u32) -> Finding {
    let (check, found) = (text::check_standby(), text::standby_capacity(percent));
    match percent >= STANDBY_PERCENT_MIN {
        true => passed(check, found),
        false => warning(check, found, text::fix_standby_capacity(STANDBY_PERCENT_MIN)),
    }
}

fn other_models(status: &RegionsReply, primary: &Region) -> Option<Finding> {
    let expected = Some(&primary.models).filter(|models| !models.is_empty())?;
    let differing = status.regions.iter().filter_map(|region| {
        let others = joined(region.models.iter().filter(|model| !expected.contains(model)));
        (!others.is_empty())
            .then(|| text::standby_model_differs(&region.name, others, joined(expected)))
    });
    let found = Some(Vec::from_iter(differing)).filter(|found| !found.is_empty())?;
    Some(warning(text::check_standby_model(), found, text::fix_standby_model()))
}

fn drill(status: &RegionsReply, now_ms: u64) -> Finding {
    let (check, fix) = (text::check_drill(), text::fix_run_drill(&status.primary));
    let Some(drill) = &status.last_drill else {
        return warning(check, text::drill_never_run(), fix);
    };
    let days = now_ms.saturating_sub(drill.at_ms) / DAY_MS;
    let rto_s = format!("{:.2}", drill.rto_ms as f64 / 1e3);
    if !drill.passed {
        let found = text::drill_failed(days, &drill.target, rto_s);
        return warning(check, found, vec![text::fix_failed_drill(), fix]);
    }
    let found = text::drill_passed(days, &drill.target, rto_s);
    if days < DRILL_DAYS_MAX { passed(check, found) } else { warning(check, found, fix) }
}

fn worker(worker: &Worker) -> Option<Finding> {
    let (found, fix) = match worker {
        Worker { unresponsive: true, alive: false, .. } => {
            (text::worker_unresponsive(), text::fix_worker_unresponsive())
        }
        Worker { breaker_open: true, .. } => {
            (text::worker_breaker_open(), text::fix_worker_breaker_open())
        }
        Worker { responds_slowly: true, .. } => {
            (text::worker_responds_slowly(), text::fix_worker_responds_slowly())
        }
        Worker { slow: true, .. } => (text::worker_slow(), text::fix_worker_slow()),
        // A node that responds again is back in rotation within a few checks.
        _ => return None,
    };
    Some(warning(text::check_worker(), found, fix))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{level, member};
    use atelier_proto::client::v1::Drill;

    const TODAY: Circumstances = Circumstances {
        has_leader: true,
        is_rolling_out: false,
        has_fleet: false,
        now_ms: 89 * DAY_MS,
    };

    fn healthy() -> RegionsReply {
        let region = |name: &str| Region {
            name: name.to_owned(),
            nodes: vec![1],
            models: vec!["toy@a".to_owned()],
            ..Region::default()
        };
        RegionsReply {
            primary: "north".to_owned(),
            active: "north".to_owned(),
            standby_capacity_percent: Some(50),
            last_drill: Some(Drill { passed: true, ..Drill::default() }),
            regions: vec![region("north"), region("south")],
            ..RegionsReply::default()
        }
    }

    fn warnings(change: fn(&mut RegionsReply), at: Circumstances) -> Vec<String> {
        let mut status = healthy();
        change(&mut status);
        let checks = of_the_cluster(&status, at).into_iter();
        checks.filter(|check| level(check) == "warn").map(|check| check.check).collect()
    }

    #[test]
    fn each_weakness_of_the_standby_is_one_warning() {
        let other_model = |it: &mut RegionsReply| it.regions[1].models = vec!["toy@b".to_owned()];
        assert!(warnings(|_| {}, TODAY).is_empty());
        assert_eq!(warnings(|it| it.standby_capacity_percent = Some(49), TODAY), ["standby"]);
        let scaled = Circumstances { has_fleet: true, ..TODAY };
        assert!(warnings(|it| it.standby_capacity_percent = Some(0), scaled).is_empty());
        assert_eq!(warnings(|it| it.active = "south".to_owned(), TODAY), ["region"]);
        assert_eq!(warnings(|it| it.regions[0].nodes.clear(), TODAY), ["region"]);
        assert_eq!(warnings(other_model, TODAY), ["standby model"]);
        assert!(warnings(other_model, Circumstances { is_rolling_out: true, ..TODAY }).is_empty());
    }

    #[test]
    fn a_drill_is_due_after_90_days_if_a_primary_is_set() {
        assert_eq!(warnings(|_| {}, Circumstances { now_ms: 90 * DAY_MS, ..TODAY }), ["drill"]);
        assert_eq!(warnings(|it| it.last_drill = None, TODAY), ["drill"]);
        assert_eq!(warnings(|it| it.last_drill = Some(Drill::default()), TODAY), ["drill"]);
        assert!(
            warnings(|it| (it.primary, it.last_drill) = (String::new(), None), TODAY).is_empty()
        );
    }

    #[test]
    fn slow_and_excluded_workers_are_named() {
        let mut status = RegionsReply::default();
        for (node, slow, breaker_open) in [(1, false, false), (2, true, false), (3, false, true)] {
            status.workers.push(Worker { node, slow, breaker_open, ..Worker::default() });
        }
        let checks = of_the_workers(&status, &[1, 2, 3].map(|node| member(node, "toy@a")));
        let named: Vec<_> = checks.iter().map(|(node, check)| (*node, level(check))).collect();
        assert_eq!(named, [(2, "warn"), (3, "warn")]);
        assert_eq!(checks[1].1.found, "out of rotation: its circuit breaker is open");
    }
}
