//! Applies all rules to the facts about a cluster.

use crate::facts::Roles;
use crate::quorum::Electorate;
use crate::{
    Facts, access, cluster_ids, cpu_fallback, fleet, layout, models, pools, queue, region_names,
    regions, self_test, text, variant, visits, warning, workers,
};
use atelier_proto::client::v1::{Finding, Member};

/// Returns all findings, each with the node that it is about. Those about the whole cluster come
/// first, and have no node.
pub fn judge(facts: &Facts) -> Vec<(Option<u64>, Finding)> {
    let electorate = Electorate::of(facts);
    let members = &electorate.members;
    let has_leader = electorate.leader.is_some();
    let permanent = Vec::from_iter(members.iter().filter(|it| !it.is_ephemeral()).cloned());
    let staying: Vec<Member> = fleet::staying(members).cloned().collect();

    let mut cluster = vec![electorate.check_quorum(facts), electorate.check_leader()];
    let zones = layout::zone_majority(members);
    cluster.extend(zones.map(|found| warning(text::check_zones(), found, text::fix_zones())));
    cluster.push(visits::versions(&facts.visits));
    cluster.push(models::compare(&staying, facts.models.as_ref()));
    cluster.extend(visits::state(&facts.visits));
    cluster.extend(cluster_ids::check(&facts.cluster_ids));
    cluster.extend(layout::survival(members));
    if let Some(regions) = &facts.regions {
        let at = regions::Circumstances {
            has_leader,
            is_rolling_out: facts.models.as_ref().and_then(models::rollout_in_progress).is_some(),
            has_fleet: permanent.len() < members.len(),
            now_ms: facts.now_ms,
        };
        cluster.extend(regions::of_the_cluster(regions, at));
    }
    let primary = facts.regions.as_ref().map_or("", |regions| &regions.primary);
    cluster.extend(region_names::check(&staying, primary));
    cluster.extend(facts.silent_endpoints.iter().map(|it| visits::silent_endpoint(it, has_leader)));
    cluster.extend(queue::check(&facts.queue, &facts.history));
    // Without a leader it is not known which workers are alive.
    if has_leader {
        cluster.extend(fleet::summary(facts).into_iter().chain(workers::check(facts)));
        // A permanent node reports on its own engine, which needs no leader.
        let ephemeral = members.iter().filter(|it| it.is_ephemeral());
        cluster.extend(cpu_fallback::of_members(ephemeral.clone()));
        cluster.extend(self_test::of_members(ephemeral));
        cluster.extend(pools::check(facts));
    }
    cluster.extend(facts.copies.iter().cloned());
    cluster.extend(queue::drained(&staying));
    let unpooled = staying.iter().filter(|it| !pools::has_member(facts, it)).cloned();
    cluster.extend(models::served(&Vec::from_iter(unpooled)));
    cluster.extend(facts.models.iter().flat_map(variant::check));
    cluster.extend(visits::backups(&facts.visits));
    let clocks = visits::clocks(&facts.visits);
    cluster.extend(clocks.of_the_observer().filter(|_| facts.is_client));
    if let Some(keys) = &facts.keys {
        cluster.extend(access::check(keys, &facts.visits, &staying, facts.now_ms));
    }

    let mut nodes = visits::of_the_nodes(&facts.visits, members, &clocks);
    nodes.extend(facts.regions.iter().flat_map(|it| regions::of_the_workers(it, &permanent)));
    nodes.extend(regions::unlabelled(&permanent));
    electorate.correct_remedies(&mut nodes);
    crate::node::unify_timing(nodes.iter_mut().map(|(_, finding)| finding));

    let nodes = nodes.into_iter().map(|(node, finding)| (Some(node), finding));
    cluster.into_iter().map(|finding| (None, finding)).chain(nodes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{ephemeral, level, member, reporting};
    use crate::{Visit, failure, passed};
    use atelier_proto::client::v1::ExamineReply;

    fn examined(node: u64, findings: Vec<Finding>) -> Visit {
        Visit::new(node, ExamineReply { node, findings, ..Default::default() }, 0)
    }

    fn down(node: u64) -> Visit {
        Visit::failed(node, text::peer_unreachable("there", "refused"), text::fix_unreachable())
    }

    /// Returns the warnings and failures of three voters and a vanished worker, after a change.
    fn faults(change: impl FnOnce(&mut Facts)) -> Vec<String> {
        let mut members = [1, 2, 3].map(|node| member(node, "toy@a")).to_vec();
        members.push(Member { alive: false, ..ephemeral(4) });
        let backup = passed(text::check_backup(), text::backup_none("nas"));
        let visits = [1, 2, 3].map(|node| examined(node, vec![backup.clone()])).to_vec();
        let mut facts = Facts { members, visits, ..Facts::default() };
        change(&mut facts);
        let faults = judge(&facts).into_iter().filter(|(_, it)| level(it) != "ok");
        faults
            .map(|(node, it)| format!("{} {} {}", level(&it), node.unwrap_or(0), it.check))
            .collect()
    }

    #[test]
    fn a_member_that_is_down_is_one_failure() {
        assert_eq!(faults(|_| {}), [""; 0]);
        let found = faults(|facts| {
            let refused = text::peer_unreachable("there", "refused");
            let connection = failure(text::check_connection(3), refused, text::fix_unreachable());
            facts.visits[0].reply.findings.push(connection);
            (facts.members[2].alive, facts.visits[2]) = (false, down(3));
        });
        assert_eq!(found, ["warn 0 quorum", "fail 3 answers"]);
    }

    #[test]
    fn without_a_confirmed_leader_the_members_that_respond_count_as_alive() {
        let unled = |facts: &mut Facts| facts.members.iter_mut().for_each(|it| it.alive = false);
        assert_eq!(faults(unled), ["fail 0 leader"]);
        let found = faults(|facts| {
            unled(facts);
            (facts.visits[1], facts.visits[2]) = (down(2), down(3));
        });
        assert_eq!(found, ["fail 0 quorum", "fail 0 leader", "fail 2 answers", "fail 3 answers"]);
    }

    #[test]
    fn nodes_are_compared_by_version_state_clock_and_identity() {
        let differing = |change: fn(&mut ExamineReply, String)| {
            faults(|it| {
                it.visits.iter_mut().for_each(|it| change(&mut it.reply, it.node.to_string()))
            })
        };
        assert_eq!(differing(|reply, own| reply.version = own), ["warn 0 version"]);
        assert_eq!(differing(|reply, own| reply.state_digest = own), ["fail 0 state"]);
        let behind = differing(|it, own| (it.applied_index, it.state_digest) = (it.node, own));
        assert_eq!(behind, [""; 0]);
        assert_eq!(faults(|facts| facts.visits[1].skew_ms = -1_500), ["warn 2 clock"]);
        assert_eq!(faults(|facts| facts.visits[1].reply.node = 9), ["fail 2 answers"]);
        let far = Some(std::time::Duration::from_millis(500));
        assert_eq!(faults(|facts| facts.visits[1].round_trip = far), ["warn 2 round trip"]);
    }

    #[test]
    fn an_older_node_shows_that_a_member_beyond_the_clients_reach_is_up() {
        let gateway =
            examined(1, vec![passed(text::check_connection(2), text::peer_latency(1, 0))]);
        let behind = Visit::reached_by(2, &gateway.reply).expect("node 1 reaches it");
        assert_eq!(faults(|facts| facts.visits[1] = behind), ["warn 2 answers"]);
        assert!(Visit::reached_by(3, &gateway.reply).is_none());
    }

    #[test]
    fn faulty_workers_add_one_finding_and_none_about_members() {
        let found = faults(|facts| {
            let unfit = |node| reporting(node, |it| it.engine = "unfit".to_owned());
            facts.members.extend((10..2_000).map(unfit));
        });
        assert_eq!(found, ["warn 0 workers"]);
    }

    #[test]
    fn a_queue_that_is_paused_nearly_full_or_without_workers_is_a_warning() {
        let queued = |queued| faults(|it| (it.queue.queued, it.queue.jobs_max) = (queued, 100));
        assert_eq!(queued(89), [""; 0]);
        assert_eq!(queued(90), ["warn 0 queue"]);
        assert_eq!(faults(|facts| facts.queue.paused = true), ["warn 0 queue"]);
        let drained = |count| {
            faults(|facts| facts.members.iter_mut().take(count).for_each(|it| it.draining = true))
        };
        assert_eq!(drained(2), [""; 0]);
        assert_eq!(drained(3), ["warn 0 workers"]);
        assert_eq!(faults(|facts| facts.members.iter_mut().for_each(|it| it.slots = 0)), [""; 0]);
    }
}
