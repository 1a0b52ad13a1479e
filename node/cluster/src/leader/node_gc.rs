//! Removes the state's records of nodes that are no longer members.
//!
//! Whoever removes a member takes it out of both, and may die between the two; and a peer that was
//! removed and has not heard of it may register once more. A node registers as a member only, so one
//! that is registered and no member was one. What is not registered may be on its way in: it goes when nobody has come for
//! an hour, or places of the roster would be lost to calls that were broken off.
//!
//! An ephemeral worker is never a member, and is left to `expiry`.

use super::awaited::Awaited;
use atelier_ports::view::View;
use atelier_state::Author;
use atelier_state::command::{Command, RemoveNode};
use atelier_state::roster::{Node, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Removals of one round; further ones wait for the next.
pub(super) const ROUND_MAX: usize = 4;

/// For how long an id is held for a newcomer that is no member yet. The two are steps of one call, of seconds.
const NEWCOMER_WAIT: Duration = Duration::from_secs(60 * 60);

/// The same for an ephemeral learner of 0.2.0, which a node that is not upgraded yet may be adding.
const EPHEMERAL_WAIT: Duration = Duration::from_secs(30);

/// The sweeper of one leadership.
#[derive(Debug, Default)]
pub(super) struct Sweeper {
    // Since when a node of the roster was seen to be no member; bounded by the roster.
    since: BTreeMap<NodeId, Duration>,
    awaited: Awaited,
}

impl Sweeper {
    /// Returns a RemoveNode for each registered node that has been no member for a lease's time, and for each other one
    /// after an hour; none while the members are not known. The members are told apart from the view, and may be behind it
    /// for a moment: a newcomer that has just registered must not go.
    pub(super) fn decide(
        &mut self,
        now: Duration,
        view: &View,
        members: &BTreeSet<NodeId>,
        lease: Duration,
    ) -> Vec<Command> {
        let is_stranger = |node: NodeId| {
            !members.is_empty()
                && !members.contains(&node)
                && view.state.admission(node).is_none()
                && view.state.node(node).is_some()
        };
        self.since.retain(|node, _| is_stranger(*node));
        for (node, _) in view.state.nodes().filter(|(node, _)| is_stranger(*node)) {
            self.since.entry(node).or_insert(now);
        }
        let wait = |node: NodeId| {
            let was_member = view.state.node(node).is_some_and(Node::is_registered);
            match was_member {
                true => lease,
                false if view.state.is_ephemeral(node) => EPHEMERAL_WAIT,
                false => NEWCOMER_WAIT,
            }
        };
        let due =
            self.since.iter().filter(|(node, since)| now.saturating_sub(**since) > wait(**node));
        let remove = |node| Command::RemoveNode(RemoveNode { node, author: Author::default() });
        let end = self.awaited.decide(now, &view.state);
        due.map(|(node, _)| remove(*node)).chain(end).take(ROUND_MAX).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_state::capacity::{AWAITED_WORKER, WorkerMemory};
    use atelier_state::fleet::FleetChange;
    use atelier_state::{AllocateNode, LogIndex, RegisterNode};

    #[test]
    fn a_dropped_worker_is_awaited_for_an_hour() {
        let mut state = atelier_state::State::new();
        let raise = atelier_state::RaiseFeatures { level: atelier_state::features::CAUSES };
        let report = FleetChange::ReportMemory(AWAITED_WORKER, WorkerMemory::new("", "", 900, 8));
        state.apply(LogIndex(1), &Command::RaiseFeatures(raise));
        state.apply(LogIndex(2), &Command::ChangeFleet(report));
        let (mut sweeper, members) = (Sweeper::default(), BTreeSet::new());
        for (seconds, is_awaited) in [(0, true), (3_600, true), (3_601, false)] {
            let view = View { state: state.clone(), applied: state.applied() };
            let now = Duration::from_secs(seconds);
            for command in sweeper.decide(now, &view, &members, Duration::ZERO) {
                state.apply(LogIndex(3), &command);
            }
            assert_eq!(state.fleet().memory.contains_key(&AWAITED_WORKER), is_awaited);
        }
    }

    #[test]
    fn who_registered_and_is_no_member_goes_and_who_is_on_its_way_in_stays() {
        let mut view = View::default();
        let register = |node| {
            Command::RegisterNode(RegisterNode {
                node: NodeId(node),
                address: format!("http://127.0.0.1:{node}"),
                incarnation: 1,
                slots: 1,
                class: String::new(),
                model: String::new(),
                witness: false,
                serves: None,
            })
        };
        let allocate = AllocateNode { address: "http://127.0.0.1:9".to_owned() };
        let commands = [register(1), register(2), Command::AllocateNode(allocate)];
        for (index, command) in (1..).zip(&commands) {
            view.state.apply(LogIndex(index), command);
        }
        assert_eq!(view.state.nodes().count(), 3);
        let (mut sweeper, lease) = (Sweeper::default(), Duration::from_secs(2));
        let mut swept = |second, members: &[u64]| {
            let members = members.iter().copied().map(NodeId).collect();
            sweeper.decide(Duration::from_secs(second), &view, &members, lease)
        };
        assert_eq!(swept(0, &[1]), [], "the members may be behind the view");
        assert_eq!(swept(1, &[1, 2]), [], "they were");
        assert_eq!((swept(2, &[1]), swept(4, &[1])), (vec![], vec![]));
        let author = Author::default();
        assert_eq!(swept(5, &[1]), [Command::RemoveNode(RemoveNode { node: NodeId(2), author })]);
        assert_eq!(swept(6, &[]), [], "the members are not known");
        assert_eq!(swept(7, &[1, 2]), []);
        assert_eq!(swept(7 + 60 * 60, &[1, 2]), []);
        let author = Author::default();
        let gone = [Command::RemoveNode(RemoveNode { node: NodeId(3), author })];
        assert_eq!(swept(8 + 60 * 60, &[1, 2]), gone, "nobody came");
    }
}
