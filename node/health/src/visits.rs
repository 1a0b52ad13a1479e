//! Checks how each member responded, and compares the replies.

use crate::clocks::Clocks;
use crate::finding::{finding, joined};
use crate::node::ms;
use crate::thresholds::ROUND_TRIP_WARN;
use crate::{Message, Visit, failure, passed, text, warning};
use atelier_proto::client::v1::{ExamineReply, Finding, FindingLevel, Member};
use std::collections::{BTreeMap, BTreeSet};

impl Visit {
    /// Records a member that a client cannot reach, if a node that is too old to relay reaches it.
    pub fn reached_by(node: u64, other: &ExamineReply) -> Option<Visit> {
        let check = text::check_connection(node).to_string();
        other.findings.iter().find(|it| it.check == check && it.level() != FindingLevel::Fail)?;
        let (found, fix) = (text::node_not_relayed(other.node), text::fix_relay(other.node));
        Some(Visit::unexamined(node, warning(text::check_responds(), found, fix)))
    }
}

/// Returns the findings of each member, after those about its response.
pub(crate) fn of_the_nodes(
    visits: &[Visit],
    members: &[Member],
    clocks: &Clocks,
) -> Vec<(u64, Finding)> {
    // A member that is down is one fault, however many nodes fail to connect to it.
    let down = visits.iter().filter(|it| it.reply.node == it.node && !it.responds());
    let down = BTreeSet::from_iter(down.map(|it| text::check_connection(it.node).to_string()));
    let is_repeat = |it: &&Finding| it.level() == FindingLevel::Fail && down.contains(&it.check);
    let mut all = Vec::new();
    for visit in visits {
        if visit.reply.node != visit.node {
            all.push((visit.node, other_node(visit, members)));
            continue;
        }
        if visit.is_examined() {
            all.extend(round_trip(visit).map(|finding| (visit.node, finding)));
            all.push((visit.node, clocks.of_a_node(visit.skew_ms)));
        }
        let own = visit.reply.findings.iter().filter(|it| !is_repeat(it));
        all.extend(own.map(|finding| (visit.node, finding.clone())));
    }
    all
}

fn other_node(visit: &Visit, members: &[Member]) -> Finding {
    let (asked, other) = (visit.node, visit.reply.node);
    let (check, found) = (text::check_responds(), text::other_node_responds(other));
    let address = |node| members.iter().find(|it| it.node == node).map(|it| &it.address);
    // A node that lost its directory returns with a new id at its old address.
    match address(other).is_some() && address(other) == address(asked) {
        true => warning(check, found, text::fix_replace_member(asked, other)),
        false => failure(check, found, text::fix_advertise_on_both()),
    }
}

fn round_trip(visit: &Visit) -> Option<Finding> {
    let (check, time) = (text::check_round_trip(), visit.round_trip?);
    Some(match visit.reply.relayed_by {
        0 if time <= ROUND_TRIP_WARN => passed(check, text::client_round_trip(ms(time))),
        0 => warning(check, text::client_round_trip(ms(time)), text::fix_round_trip()),
        other => passed(check, text::node_relayed(other)),
    })
}

pub(crate) fn clocks(visits: &[Visit]) -> Clocks {
    Clocks::of(visits.iter().filter(|it| it.is_examined()).map(|it| it.skew_ms))
}

/// With a leader, such an endpoint is usually that of a member which was replaced.
pub(crate) fn silent_endpoint(error: &str, has_leader: bool) -> Finding {
    let (check, found) = (text::check_responds(), text::unreachable_from_client(error));
    match has_leader {
        true => warning(check, found, text::fix_endpoint()),
        false => failure(check, found, text::fix_unreachable_from_client()),
    }
}

pub(crate) fn versions(visits: &[Visit]) -> Finding {
    let versions = visits.iter().map(|it| it.reply.version.as_str()).filter(|it| !it.is_empty());
    agreement(text::check_version(), &versions.collect(), text::fix_finish_upgrade())
}

/// Warns if the nodes have more than one of something.
pub(crate) fn agreement(check: Message, values: &BTreeSet<&str>, fix: Message) -> Finding {
    match values.len() {
        0 => passed(check, text::none_loaded()),
        1 => passed(check, text::same_on_all_nodes(joined(values))),
        count => warning(check, text::nodes_differ(count, joined(values)), fix),
    }
}

/// Fails if two nodes at the same log index have different states.
pub(crate) fn state(visits: &[Visit]) -> Option<Finding> {
    let mut digests = BTreeMap::new();
    let mut replies = visits.iter().map(|it| &it.reply).filter(|it| !it.state_digest.is_empty());
    let differs = replies
        .any(|it| *digests.entry(it.applied_index).or_insert(&it.state_digest) != &it.state_digest);
    differs.then(|| failure(text::check_state(), text::states_differ(), text::fix_states_differ()))
}

/// Reports that no node makes backups. One that was not examined may make them.
pub(crate) fn backups(visits: &[Visit]) -> Option<Finding> {
    let check = text::check_backup();
    let has_backups = |visit: &Visit| visit.findings_of(&check).next().is_some();
    if visits.iter().any(has_backups) || !visits.iter().any(Visit::is_examined) {
        return None;
    }
    let unexamined = joined(visits.iter().filter(|it| !it.is_examined()).map(|it| it.node));
    let (level, found) = match unexamined.is_empty() {
        true => (FindingLevel::Ok, text::backup_on_no_node()),
        false => (FindingLevel::Warn, text::backup_on_no_reachable_node(unexamined)),
    };
    Some(finding(check, level, found, text::fix_enable_backups()))
}
