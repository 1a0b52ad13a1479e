//! Summarises the ephemeral workers, and detects jobs that wait for a worker to be started.

use atelier_client::{Client, FLEET_LEVEL, FindingLevel, Member, Scaling, Survey};

use super::check::check;
use crate::cli::output::json::cluster::CheckView;

/// Reads the scaling signal; `None` if the cluster has none, or on any error.
pub(super) async fn scaling(client: &Client, survey: &Survey) -> Option<Scaling> {
    survey.statuses().find(|status| status.features >= FLEET_LEVEL)?;
    client.scaling().await.ok()
}

/// Returns the members without the ephemeral workers that have vanished or are leaving.
pub(super) fn staying(members: &[Member]) -> Vec<Member> {
    let stays = |it: &&Member| !it.is_ephemeral() || (it.alive && !it.draining);
    members.iter().filter(stays).cloned().collect()
}

/// Returns one finding; none if the cluster has only permanent workers.
pub(super) fn summary(members: &[Member], scaling: &Scaling) -> Option<CheckView> {
    let ephemeral = members.iter().filter(|member| member.is_ephemeral()).count();
    let staying = staying(members);
    let live = staying.iter().filter(|member| member.is_ephemeral()).count();
    let has_worker =
        live > 0 || staying.iter().any(|it| it.slots > 0 && it.served_model().is_none());
    let Scaling { jobs_waiting, slots, slots_needed, .. } = *scaling;
    if !has_worker && jobs_waiting > 0 {
        let found = format!(
            "no worker is ready; waiting jobs: {jobs_waiting}, slots needed: {slots_needed}"
        );
        let fix = "check the autoscaler, or start a worker: `atelierd start --join URL --token \
                   TOKEN --ephemeral`";
        return Some(check(None, "fleet", FindingLevel::Warn, found, fix));
    }
    let found = match (ephemeral, has_worker) {
        (0, true) => return None,
        (0, false) => "no workers, and no job is waiting".to_owned(),
        _ => format!(
            "ephemeral workers: {live} up, {} leaving or unresponsive; slots: {slots} ready, \
             {slots_needed} needed",
            ephemeral - live
        ),
    };
    Some(check(None, "fleet", FindingLevel::Ok, found, ""))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::fixtures::{ephemeral, member};

    fn level(workers: &[Member], jobs_waiting: u64) -> Option<&'static str> {
        let mut scaling = Scaling::default();
        scaling.jobs_waiting = jobs_waiting;
        let members = [&[Member { slots: 0, ..member(1, "") }], workers].concat();
        summary(&members, &scaling).map(|check| check.level)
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
