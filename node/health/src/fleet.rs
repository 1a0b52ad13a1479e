//! Summarises the ephemeral workers, and detects jobs that wait for a worker to be started.

use crate::facts::Roles;
use crate::thresholds::{WORKERS_MAX, WORKERS_WARN_PERCENT};
use crate::{Facts, passed, text, warning};
use atelier_proto::client::v1::{Finding, Member, Scaling};
use std::collections::BTreeSet;

/// Returns the members without the ephemeral workers that have vanished or are leaving.
pub(crate) fn staying(members: &[Member]) -> impl Iterator<Item = &Member> {
    members.iter().filter(|it| !it.is_ephemeral() || (it.alive && !it.draining))
}

/// Returns the scaling signal, unless its node was cut off or behind.
pub(crate) fn signal(facts: &Facts) -> Option<&Scaling> {
    facts.scaling.as_ref().filter(|scaling| !scaling.stale)
}

/// Returns the nodes that a health rule excludes from jobs although they respond.
pub(crate) fn out_of_rotation(facts: &Facts) -> BTreeSet<u64> {
    let workers = facts.regions.iter().flat_map(|regions| &regions.workers);
    workers.filter(|it| it.breaker_open || it.responds_slowly).map(|it| it.node).collect()
}

/// Whether a worker can be given image jobs, or is on its way there.
pub(crate) fn has_usable_worker(facts: &Facts) -> bool {
    let excluded = out_of_rotation(facts);
    staying(&facts.members).filter(|member| member.serves.is_empty()).any(|member| {
        let engine = member.worker.as_ref().map(|report| report.engine.as_str());
        match member.is_ephemeral() {
            true => !matches!(engine, Some("unfit" | "none")) && !excluded.contains(&member.node),
            false => member.generates(),
        }
    })
}

/// Returns one finding; none if the cluster has only permanent workers, or only pools.
pub(crate) fn summary(facts: &Facts) -> Option<Finding> {
    let Scaling { jobs_waiting, slots, slots_needed, .. } = *signal(facts)?;
    let is_counted = |member: &&Member| member.is_ephemeral() && member.serves.is_empty();
    let ephemeral = facts.members.iter().filter(is_counted).count();
    let live = staying(&facts.members).filter(is_counted).count();
    let has_worker = has_usable_worker(facts);
    if !has_worker && jobs_waiting > 0 {
        let mut found = vec![text::fleet_awaited(jobs_waiting, slots_needed)];
        found.extend((live > 0).then(|| text::fleet_unusable(live)));
        return Some(warning(text::check_fleet(), found, text::fix_start_worker()));
    }
    let found = match (ephemeral, has_worker) {
        (0, true) => None,
        (0, false) => facts.queue.pools.is_empty().then(text::fleet_idle),
        _ => Some(text::fleet_size(live, ephemeral - live, slots, slots_needed)),
    };
    let with_pools = facts.members.iter().filter(|member| member.is_ephemeral()).count();
    if with_pools * 100 >= WORKERS_MAX * WORKERS_WARN_PERCENT {
        let full = text::fleet_nearly_full(with_pools, WORKERS_MAX);
        let found = Vec::from_iter(found.into_iter().chain([full]));
        return Some(warning(text::check_fleet(), found, text::fix_fleet_nearly_full()));
    }
    Some(passed(text::check_fleet(), found?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{self, ephemeral, member, reporting};
    use atelier_proto::client::v1::{RegionsReply, Worker};

    fn facts(workers: &[Member], jobs_waiting: u64) -> Facts {
        let scaling = Some(Scaling { jobs_waiting, ..Scaling::default() });
        let members = [&[Member { slots: 0, ..member(1, "") }], workers].concat();
        Facts { members, scaling, ..Facts::default() }
    }

    fn level(workers: &[Member], jobs_waiting: u64) -> Option<&'static str> {
        summary(&facts(workers, jobs_waiting)).as_ref().map(fixtures::level)
    }

    #[test]
    fn only_jobs_without_any_worker_are_a_warning() {
        let vanished = [Member { alive: false, ..ephemeral(2) }];
        assert_eq!([level(&[], 0), level(&vanished, 0)], [Some("ok"); 2]);
        assert_eq!([level(&[], 3), level(&vanished, 3)], [Some("warn"); 2]);
        let loading = Member { slots: 0, ..reporting(2, |it| it.engine = "loading".to_owned()) };
        assert_eq!(level(&[loading], 3), Some("ok"));
        assert_eq!(level(&[member(2, "toy@a")], 3), None);
    }

    #[test]
    fn a_worker_that_is_unfit_or_out_of_rotation_does_not_count() {
        let unfit = reporting(2, |it| it.engine = "unfit".to_owned());
        assert_eq!(level(&[unfit.clone(), ephemeral(3)], 3), Some("ok"));
        let mut facts = facts(&[unfit, ephemeral(3)], 3);
        let workers = vec![Worker { node: 3, breaker_open: true, ..Worker::default() }];
        facts.regions = Some(RegionsReply { workers, ..RegionsReply::default() });
        let codes = summary(&facts).map(|it| it.found_details[1].code.clone());
        assert_eq!(codes.as_deref(), Some("fleet_unusable"));
        facts.scaling.get_or_insert_default().stale = true;
        assert_eq!(summary(&facts), None, "the waiting jobs may have ended");
    }

    #[test]
    fn a_fleet_near_its_limit_is_a_warning() {
        let workers = Vec::from_iter((2..).take(1_844).map(ephemeral));
        assert_eq!([level(&workers[1..], 0), level(&workers, 0)], [Some("ok"), Some("warn")]);
    }
}
