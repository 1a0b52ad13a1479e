//! Summarises the ephemeral workers, and detects jobs that wait for a worker to be started.

use crate::facts::Roles;
use crate::{passed, text, warning};
use atelier_proto::client::v1::{Finding, Member, Scaling};

/// Returns the members without the ephemeral workers that have vanished or are leaving.
pub(crate) fn staying(members: &[Member]) -> impl Iterator<Item = &Member> {
    members.iter().filter(|it| !it.is_ephemeral() || (it.alive && !it.draining))
}

/// Returns one finding; none if the cluster has only permanent workers.
pub(crate) fn summary(members: &[Member], scaling: &Scaling) -> Option<Finding> {
    let ephemeral = members.iter().filter(|member| member.is_ephemeral()).count();
    let live = staying(members).filter(|member| member.is_ephemeral()).count();
    let has_worker = live > 0 || staying(members).any(Member::generates);
    let Scaling { jobs_waiting, slots, slots_needed, .. } = *scaling;
    if !has_worker && jobs_waiting > 0 {
        let found = text::fleet_awaited(jobs_waiting, slots_needed);
        return Some(warning(text::check_fleet(), found, text::fix_start_worker()));
    }
    let found = match (ephemeral, has_worker) {
        (0, true) => return None,
        (0, false) => text::fleet_idle(),
        _ => text::fleet_size(live, ephemeral - live, slots, slots_needed),
    };
    Some(passed(text::check_fleet(), found))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{self, ephemeral, member};

    fn level(workers: &[Member], jobs_waiting: u64) -> Option<&'static str> {
        let scaling = Scaling { jobs_waiting, ..Scaling::default() };
        let members = [&[Member { slots: 0, ..member(1, "") }], workers].concat();
        summary(&members, &scaling).as_ref().map(fixtures::level)
    }

    #[test]
    fn only_jobs_without_any_worker_are_a_warning() {
        let vanished = [Member { alive: false, ..ephemeral(2) }];
        assert_eq!([level(&[], 0), level(&vanished, 0)], [Some("ok"); 2]);
        assert_eq!([level(&[], 3), level(&vanished, 3)], [Some("warn"); 2]);
        assert_eq!(level(&[Member { slots: 0, ..ephemeral(2) }], 3), Some("ok"), "it is loading");
        assert_eq!(level(&[member(2, "toy@a")], 3), None);
    }
}
