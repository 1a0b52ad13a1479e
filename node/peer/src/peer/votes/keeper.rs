//! Decides when the leader transfers leadership, and when it moves a vote.
//!
//! A vote never leaves its region, so no region gains a majority. The times are those of one
//! leadership: a new leader starts them again, which delays an action and never hastens one.

use atelier_ports::RaftStatus;
use atelier_state::mutants::{self, Mutant};
use atelier_state::{LogIndex, Node, NodeId, State, features};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// What a node knows at one check.
#[derive(Clone, Debug, Default)]
pub(super) struct Observation {
    pub(super) now: Duration,
    pub(super) status: RaftStatus,
    pub(super) state: State,
    /// The members that do not answer Raft's heartbeats.
    pub(super) silent: BTreeSet<NodeId>,
    /// The members whose worker heartbeats arrive.
    pub(super) alive: BTreeSet<NodeId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Transfer(NodeId),
    MoveVote { from: NodeId, to: NodeId },
}

/// How suitable a node is as the leader, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Active,
    Standby,
    /// A witness, or a node that drains.
    Unfit,
}

#[derive(Debug, Default)]
pub(super) struct Keeper {
    is_witness: bool,
    /// How long a voter must be healthy before a standby transfers leadership to it.
    stable: Duration,
    term: u64,
    /// The end of the log at the previous check. A member that has reached it is caught up.
    last_log: Option<LogIndex>,
    silent_since: BTreeMap<NodeId, Duration>,
    healthy_since: BTreeMap<NodeId, Duration>,
}

impl Keeper {
    pub(super) fn new(is_witness: bool, stable: Duration) -> Keeper {
        Keeper { is_witness, stable, ..Keeper::default() }
    }

    pub(super) fn decide(&mut self, seen: &Observation) -> Option<Action> {
        let leads = seen.status.is_leader && seen.status.quorum_acked;
        if !leads || seen.status.term != self.term {
            *self = Keeper { term: seen.status.term, ..Keeper::new(self.is_witness, self.stable) };
        }
        if !leads {
            return None;
        }
        self.record(seen);
        let action = self.vote_move(seen).or_else(|| self.transfer(seen))?;
        // After a failure, the target must prove healthy again.
        let (Action::Transfer(to) | Action::MoveVote { to, .. }) = action;
        self.healthy_since.remove(&to);
        Some(action)
    }

    fn record(&mut self, seen: &Observation) {
        let Observation { now, status, silent, alive, .. } = seen;
        let reached = self.last_log.replace(status.last_log).unwrap_or(status.committed);
        let others = || status.matched.iter().filter(|(node, _)| **node != status.node);
        let since =
            |times: &BTreeMap<_, _>, node: &NodeId| (*node, *times.get(node).unwrap_or(now));
        let down = others().filter(|(node, _)| silent.contains(node));
        self.silent_since = down.map(|(node, _)| since(&self.silent_since, node)).collect();
        let healthy = others().filter(|(node, matched)| {
            !silent.contains(node) && alive.contains(node) && **matched >= reached
        });
        self.healthy_since = healthy.map(|(node, _)| since(&self.healthy_since, node)).collect();
    }

    fn vote_move(&self, seen: &Observation) -> Option<Action> {
        let Observation { now, status, state, .. } = seen;
        let after = Duration::from_secs(state.settings().regions_vote_move_s());
        if state.features() < features::REGIONS || after.is_zero() {
            return None;
        }
        let share_region = |from, to| {
            let (from, to) = (state.region_of(from), state.region_of(to));
            from.is_some() && (from == to || mutants::is(Mutant::VoteMovedAcrossRegions))
        };
        let is_due = |voter: &&NodeId| {
            self.silent_since.get(voter).is_some_and(|since| now.saturating_sub(*since) >= after)
        };
        let stays =
            |id: NodeId| state.node(id).is_some_and(|it| !it.draining) && !state.is_ephemeral(id);
        status.voters.iter().filter(is_due).find_map(|&from| {
            let learners = status.learners.iter().copied().filter(|&to| {
                self.healthy_since.contains_key(&to) && stays(to) && share_region(from, to)
            });
            let to = learners.min_by_key(|to| rank(state, *to))?;
            Some(Action::MoveVote { from, to })
        })
    }

    fn transfer(&self, seen: &Observation) -> Option<Action> {
        let Observation { now, status, state, .. } = seen;
        let is_unfit = self.is_witness || !status.voters.contains(&status.node);
        let own = if is_unfit { Rank::Unfit } else { rank(state, status.node) };
        // A standby is a good leader meanwhile, so it waits for a target that stays up.
        let wait = if own == Rank::Unfit { Duration::ZERO } else { self.stable };
        let targets = self.healthy_since.iter().filter(|(node, since)| {
            status.voters.contains(node) && now.saturating_sub(**since) >= wait
        });
        let (best, to) = targets.map(|(node, _)| (rank(state, *node), *node)).min()?;
        (best < own).then_some(Action::Transfer(to))
    }
}

fn rank(state: &State, node: NodeId) -> Rank {
    match state.node(node) {
        Some(Node { witness: true, .. } | Node { draining: true, .. }) => Rank::Unfit,
        _ if state.is_in_active_region(node) => Rank::Active,
        _ => Rank::Standby,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_state::regions::RegionsChange;
    use atelier_state::{Author, Command, RaiseFeatures, RegisterNode, Reply, SetNode};

    /// Voters 1 (north, the primary), 2 (south) and 3 (witness), and learner 4 (north).
    fn led_by(leader: u64) -> Observation {
        let mut commands = vec![Command::RaiseFeatures(RaiseFeatures { level: features::REGIONS })];
        for (node, region) in (1..).map(NodeId).zip(["north", "south", "witness", "north"]) {
            commands.push(Command::RegisterNode(RegisterNode {
                node,
                address: format!("http://node-{node}:1"),
                incarnation: 1,
                slots: 0,
                class: String::new(),
                model: String::new(),
                witness: region == "witness",
                serves: None,
            }));
            commands.push(Command::SetNode(SetNode {
                node,
                draining: None,
                labels_set: [("region".to_owned(), region.to_owned())].into(),
                labels_removed: Vec::new(),
                author: Author::default(),
            }));
        }
        commands.push(Command::regions(RegionsChange::SetPrimary("north".to_owned()), 1));
        let mut state = State::new();
        for (index, command) in (1..).zip(&commands) {
            assert_eq!(state.apply(LogIndex(index), command), Reply::Done);
        }
        let all = [1, 2, 3, 4].map(NodeId);
        let status = RaftStatus {
            node: NodeId(leader),
            is_leader: true,
            quorum_acked: true,
            last_log: LogIndex(20),
            committed: LogIndex(20),
            voters: [1, 2, 3].map(NodeId).into(),
            learners: [NodeId(4)].into(),
            matched: all.map(|node| (node, LogIndex(20))).into(),
            ..RaftStatus::default()
        };
        Observation { status, state, alive: all.into(), ..Observation::default() }
    }

    fn silent(nodes: &[u64], seen: Observation) -> Observation {
        Observation { silent: nodes.iter().copied().map(NodeId).collect(), ..seen }
    }

    fn lagging(node: u64, mut seen: Observation) -> Observation {
        seen.status.matched.insert(NodeId(node), LogIndex(5));
        seen
    }

    /// Checks once a second, and returns the first action with its second.
    fn first_action(seen: Observation) -> Option<(u64, Action)> {
        let mut keeper = Keeper::new(false, Duration::from_secs(4));
        (0..100).find_map(|second| {
            let seen = Observation { now: Duration::from_secs(second), ..seen.clone() };
            Some((second, keeper.decide(&seen)?))
        })
    }

    #[test]
    fn leadership_goes_to_the_best_voter_that_is_healthy() {
        let to = |second, node| Some((second, Action::Transfer(NodeId(node))));
        assert_eq!(first_action(led_by(1)), None);
        assert_eq!(first_action(led_by(2)), to(4, 1));
        assert_eq!(first_action(led_by(3)), to(0, 1));
        assert_eq!(first_action(silent(&[1, 4], led_by(3))), to(0, 2));
        assert_eq!(first_action(silent(&[1, 4], led_by(2))), None);
        assert_eq!(first_action(lagging(1, led_by(2))), None);
    }

    #[test]
    fn a_vote_moves_only_to_a_healthy_learner_of_the_same_region() {
        let moved = Action::MoveVote { from: NodeId(1), to: NodeId(4) };
        assert_eq!(first_action(silent(&[1], led_by(2))), Some((60, moved)));
        assert_eq!(first_action(silent(&[1], lagging(4, led_by(2)))), None);
        assert_eq!(first_action(silent(&[2], led_by(1))), None);
    }

    #[test]
    fn one_response_restarts_the_wait_for_a_vote_move() {
        let mut keeper = Keeper::new(false, Duration::from_secs(4));
        let mut at = |second, down: &[u64]| {
            let now = Duration::from_secs(second);
            keeper.decide(&Observation { now, ..silent(down, led_by(2)) })
        };
        assert_eq!([at(0, &[1]), at(59, &[]), at(60, &[1]), at(119, &[1])], [None; 4]);
        assert!(at(120, &[1]).is_some());
    }
}
