//! Says which failures the layout survives, by the votes and engines that remain.
//!
//! It assumes that every other member is up; the `quorum` check covers those that are down.

use crate::facts::Roles;
use crate::finding::{finding, joined};
use crate::{Message, Voters, text};
use atelier_proto::client::v1::{Finding, FindingLevel, Member};
use std::collections::{BTreeMap, BTreeSet};

/// What remains of the cluster after a loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Serves,
    /// The survivors have an engine, but must be recovered by hand.
    NoQuorum,
    NoEngine,
}

/// What a loss leads to, and the remedies if that is a fault.
type Verdict = (Vec<Message>, Vec<Message>);

/// Names the zone whose loss would lose the quorum, if it has more than one voter.
pub fn zone_majority(members: &[Member]) -> Option<Message> {
    let voters = members.iter().filter(|member| member.is_voter());
    let mut zones: BTreeMap<&str, usize> = BTreeMap::new();
    for zone in voters.clone().filter_map(|voter| voter.labels.get("zone")) {
        *zones.entry(zone).or_default() += 1;
    }
    let (zone, count) = zones.into_iter().max_by_key(|(_, count)| *count)?;
    let left = Voters { total: voters.clone().count(), alive: voters.count() - count };
    (count > 1 && !left.decides()).then(|| text::zone_has_majority(count, left.total, zone))
}

/// Returns one finding for the loss of any node, and one for the loss of each region.
///
/// Only a cluster in several regions gets warnings: any other does not claim to have a standby.
pub(crate) fn survival(members: &[Member]) -> Vec<Finding> {
    if members.is_empty() {
        return Vec::new();
    }
    let permanent = || members.iter().filter(|member| !member.is_ephemeral());
    let mut regions: BTreeSet<&str> = permanent().filter_map(Member::region).collect();
    if regions.len() < 2 {
        regions.clear();
    }
    let report = |check, (mut found, fixes): Verdict| {
        found.extend(permanent().any(|member| !member.alive).then(text::assumes_all_up));
        let level = if fixes.is_empty() { FindingLevel::Ok } else { FindingLevel::Warn };
        finding(check, level, found, fixes)
    };
    let mut findings =
        vec![report(text::check_node_loss(), node_loss(members, !regions.is_empty()))];
    findings.extend(
        regions.iter().map(|it| report(text::check_region_loss(), region_loss(members, it))),
    );
    findings
}

fn node_loss(members: &[Member], warns: bool) -> Verdict {
    let causing = |wanted: Outcome| {
        let nodes = members.iter().filter(|it| !it.is_ephemeral()).map(|it| it.node);
        let nodes = joined(nodes.filter(|node| outcome(members, |it| it.node == *node) == wanted));
        (!nodes.is_empty()).then_some(nodes)
    };
    let (mut found, mut fixes) = (Vec::new(), Vec::new());
    if let Some(nodes) = causing(Outcome::NoQuorum) {
        found.push(text::node_loss_ends_quorum(nodes));
        fixes.extend(warns.then(text::fix_add_witness));
    }
    if let Some(nodes) = causing(Outcome::NoEngine) {
        found.push(text::node_loss_ends_engines(nodes));
        fixes.extend(warns.then(text::fix_add_engine));
    }
    if found.is_empty() {
        found.push(text::survives_node_loss());
    }
    (found, fixes)
}

fn region_loss(members: &[Member], region: &str) -> Verdict {
    let is_lost = |member: &Member| member.region() == Some(region);
    let Voters { total, alive } = Voters::counting(members, |member| !is_lost(member));
    let left = members.iter().filter(|member| !is_lost(member) && has_engine(members, member));
    let slots: u64 = left.map(|member| u64::from(member.slots)).sum();
    let (found, fix) = match outcome(members, is_lost) {
        Outcome::Serves => (text::survives_region_loss(region, alive, total, slots), None),
        Outcome::NoQuorum => (
            text::region_loss_ends_quorum(region, alive, total, slots),
            Some(text::fix_add_witness()),
        ),
        Outcome::NoEngine => {
            (text::region_loss_ends_engines(region, alive, total), Some(text::fix_add_engine()))
        }
    };
    (vec![found], Vec::from_iter(fix))
}

fn outcome(members: &[Member], is_lost: impl Fn(&Member) -> bool) -> Outcome {
    let mut left = members.iter().filter(|member| !is_lost(member));
    // While no engine is loaded anywhere, or workers are started on demand, only the votes are
    // judged.
    let needs_engine = members.iter().any(|member| has_engine(members, member))
        && !members.iter().any(Member::is_ephemeral);
    if !left.any(|member| has_engine(members, member) || !needs_engine) {
        Outcome::NoEngine
    } else if Voters::counting(members, |member| !is_lost(member)).decides() {
        Outcome::Serves
    } else {
        Outcome::NoQuorum
    }
}

/// A node with an upstream counts only in a cluster without image workers.
fn has_engine(members: &[Member], member: &Member) -> bool {
    let is_gone = member.draining || (member.is_ephemeral() && !member.alive);
    member.slots > 0 && !is_gone && (member.generates() || !members.iter().any(Member::generates))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{ephemeral, labelled, level, member};
    use atelier_proto::client::v1::MemberRole::{self as Role, Learner, Voter};

    /// Returns the level and the text of each finding for members given as region, role and slots.
    fn findings(layout: &[(&str, Role, u32)]) -> Vec<String> {
        let placed = |(node, &(region, role, slots)): (u64, &(&str, Role, u32))| {
            labelled(Member { role: role.into(), slots, ..member(node, "toy@a") }, "region", region)
        };
        let members: Vec<_> = (1..).zip(layout).map(placed).collect();
        survival(&members).into_iter().map(|it| format!("{}: {}", level(&it), it.found)).collect()
    }

    #[test]
    fn one_vote_a_site_survives_every_single_loss() {
        let layout = [("n", Voter, 1), ("n", Learner, 1), ("s", Voter, 1), ("w", Voter, 0)];
        assert_eq!(
            findings(&layout),
            [
                "ok: survives the loss of any one node",
                "ok: survives the loss of region n: 2 of 3 votes and 1 slot remain",
                "ok: survives the loss of region s: 2 of 3 votes and 2 slots remain",
                "ok: survives the loss of region w: 2 of 3 votes and 3 slots remain",
            ]
        );
    }

    #[test]
    fn ephemeral_workers_are_no_single_point_of_failure() {
        let placed = |member: Member, region: &str| labelled(member, "region", region);
        let voter = |(node, region)| placed(Member { slots: 0, ..member(node, "") }, region);
        let mut members = [(1, "n"), (2, "s"), (3, "w")].map(voter).to_vec();
        let vanished = Member { alive: false, ..ephemeral(5) };
        for worker in [None, Some(placed(ephemeral(4), "n")), Some(placed(vanished, "x"))] {
            members.extend(worker);
            let found = survival(&members);
            assert_eq!(found.len(), 4);
            assert!(found.iter().all(|it| it.found.starts_with("survives")), "{found:?}");
        }
    }

    #[test]
    fn during_an_outage_the_findings_say_what_they_assume() {
        let members = [member(1, "toy@a"), Member { alive: false, ..member(2, "toy@a") }];
        assert!(survival(&members)[0].found.ends_with("assumes that every member is up"));
    }

    #[test]
    fn a_region_with_a_majority_of_the_votes_needs_a_manual_failover() {
        let two_and_one = [("n", Voter, 1), ("n", Voter, 1), ("s", Voter, 1)];
        for layout in [&two_and_one[..], &[("n", Voter, 1), ("s", Learner, 1)]] {
            let found = findings(layout);
            assert!(found[1].starts_with("warn") && found[1].ends_with("failover is manual"));
            assert!(found[2].starts_with("ok: survives the loss of region s"), "{found:?}");
        }
    }

    #[test]
    fn the_only_engine_is_a_warning_only_across_regions() {
        let lost = "does not survive the loss of node 1: no engine remains";
        let layout = |first| [(first, Voter, 1), ("s", Voter, 0), ("s", Voter, 0)];
        assert_eq!(findings(&layout("s")), [format!("ok: {lost}")]);
        assert_eq!(findings(&layout("n"))[0], format!("warn: {lost}"));
    }
}
