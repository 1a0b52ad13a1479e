//! Says which failures the layout survives, by the votes and engines that remain. Does no IO.
//!
//! It assumes that every other member is up; the `quorum` check covers those that are down.

use std::collections::BTreeSet;

use atelier_client::{FindingLevel, Member, NodeId, Role};

use super::check::check;
use crate::cli::output::json::cluster::CheckView;
use crate::cli::output::text::named;
use crate::cli::quorum::Voters;

const ADD_WITNESS: &str = "give each region one vote and add a witness at a third site; until \
     then, after such a loss, follow \"Two machines\" in docs/disaster-recovery.md";
const ADD_ENGINE: &str = "run an engine in a second region";

/// What remains of the cluster after a loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Serves,
    /// The survivors have an engine, but must be recovered by hand.
    NoQuorum,
    NoEngine,
}

/// Returns one finding for the loss of any node, and one for the loss of each region.
///
/// Only a cluster in several regions gets warnings: any other does not claim to have a standby.
pub(super) fn survival(members: &[Member]) -> Vec<CheckView> {
    if members.is_empty() {
        return Vec::new();
    }
    let permanent = || members.iter().filter(|member| !member.is_ephemeral());
    let mut regions: BTreeSet<&str> = permanent().filter_map(region_of).collect();
    if regions.len() < 2 {
        regions.clear();
    }
    let mut checks = vec![node_loss(members, !regions.is_empty())];
    checks.extend(regions.into_iter().map(|region| region_loss(members, region)));
    if permanent().any(|member| !member.alive) {
        checks.iter_mut().for_each(|it| it.found.insert_str(0, "with every member up, it "));
    }
    checks
}

fn node_loss(members: &[Member], warns: bool) -> CheckView {
    let causing = |wanted: Outcome| -> Vec<NodeId> {
        let nodes = members.iter().map(|member| member.node);
        nodes.filter(|node| outcome(members, |it| it.node == *node) == wanted).collect()
    };
    let (mut found, mut fixes) = (Vec::new(), Vec::new());
    for (outcome, effect, fix) in [
        (Outcome::NoQuorum, "no quorum remains, so failover is manual", ADD_WITNESS),
        (Outcome::NoEngine, "no engine remains", ADD_ENGINE),
    ] {
        let nodes = causing(outcome);
        if !nodes.is_empty() {
            let any = if nodes.len() > 1 { "any of " } else { "" };
            found.push(format!("does not survive the loss of {any}{}: {effect}", named(&nodes)));
            fixes.extend(warns.then_some(fix));
        }
    }
    if found.is_empty() {
        found.push("survives the loss of any one node".to_owned());
    }
    let level = if fixes.is_empty() { FindingLevel::Ok } else { FindingLevel::Warn };
    check(None, "node loss", level, found.join("; "), &fixes.join("; "))
}

fn region_loss(members: &[Member], region: &str) -> CheckView {
    let is_lost = |member: &Member| region_of(member) == Some(region);
    let Voters { total, alive } = voters_without(members, is_lost);
    let left = members.iter().filter(|member| !is_lost(member) && has_engine(members, member));
    let slots: u32 = left.map(|member| member.slots).sum();
    let (verdict, level, effect, fix) = match outcome(members, is_lost) {
        Outcome::Serves => ("survives", FindingLevel::Ok, "", ""),
        Outcome::NoQuorum => {
            ("does not survive", FindingLevel::Warn, ", so failover is manual", ADD_WITNESS)
        }
        Outcome::NoEngine => ("does not survive", FindingLevel::Warn, "", ADD_ENGINE),
    };
    let unit = if slots == 1 { "slot" } else { "slots" };
    let found = format!(
        "{verdict} the loss of region {region}: {alive} of {total} votes and {slots} {unit} \
         remain{effect}"
    );
    check(None, "region loss", level, found, fix)
}

fn outcome(members: &[Member], is_lost: impl Fn(&Member) -> bool) -> Outcome {
    let mut left = members.iter().filter(|member| !is_lost(member));
    // While no engine is loaded anywhere, or workers are started on demand, only the votes are
    // judged.
    let needs_engine = members.iter().any(|member| has_engine(members, member))
        && !members.iter().any(Member::is_ephemeral);
    if !left.any(|member| has_engine(members, member) || !needs_engine) {
        Outcome::NoEngine
    } else if voters_without(members, &is_lost).decides() {
        Outcome::Serves
    } else {
        Outcome::NoQuorum
    }
}

fn voters_without(members: &[Member], is_lost: impl Fn(&Member) -> bool) -> Voters {
    let voters = members.iter().filter(|member| member.role == Role::Voter);
    Voters { total: voters.clone().count(), alive: voters.filter(|it| !is_lost(it)).count() }
}

/// A node with an upstream counts only in a cluster without image workers.
fn has_engine(members: &[Member], member: &Member) -> bool {
    let generates = |it: &Member| it.slots > 0 && it.served_model().is_none();
    let is_gone = member.draining || (member.is_ephemeral() && !member.alive);
    member.slots > 0 && !is_gone && (generates(member) || !members.iter().any(generates))
}

fn region_of(member: &Member) -> Option<&str> {
    member.labels.get("region").map(String::as_str).filter(|region| !region.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::fixtures::{ephemeral, member};
    use Role::{Learner, Voter};

    /// Returns the level and the text of each finding for members given as region, role and slots.
    fn findings(layout: &[(&str, Role, u32)]) -> Vec<String> {
        let placed = |(node, &(region, role, slots)): (u64, &(&str, Role, u32))| {
            let labels = [("region".to_owned(), region.to_owned())].into();
            Member { role, slots, labels, ..member(node, "toy@a") }
        };
        let members: Vec<_> = (1..).zip(layout).map(placed).collect();
        survival(&members).into_iter().map(|it| format!("{}: {}", it.level, it.found)).collect()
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
        let placed = |mut member: Member, region: &str| {
            member.labels.insert("region".to_owned(), region.to_owned());
            member
        };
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
        assert!(survival(&members)[0].found.starts_with("with every member up, it "));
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
