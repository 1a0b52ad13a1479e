//! Checks whether the voters have a quorum and a leader, and suggests how to regain them.

use crate::facts::Roles;
use crate::finding::{joined, parts};
use crate::{Facts, Message, Visit, failure, passed, text, warning};
use atelier_proto::client::v1::{Finding, Member};

/// The number of voters, and how many of them are alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Voters {
    /// All voters.
    pub total: usize,
    /// The live ones.
    pub alive: usize,
}

impl Voters {
    /// Counts the voters among some members.
    pub fn of(members: &[Member]) -> Self {
        Self::counting(members, |member| member.alive)
    }

    pub(crate) fn counting(members: &[Member], is_alive: impl Fn(&Member) -> bool) -> Self {
        let voters = members.iter().filter(|member| member.is_voter());
        Self { total: voters.clone().count(), alive: voters.filter(|it| is_alive(it)).count() }
    }

    /// How many must agree.
    pub const fn quorum(self) -> usize {
        self.total / 2 + 1
    }

    /// How many of all voters may fail without losing the quorum.
    pub const fn tolerates(self) -> usize {
        self.total.saturating_sub(self.quorum())
    }

    /// How many of the live voters may fail without losing the quorum.
    pub const fn spare(self) -> usize {
        self.alive.saturating_sub(self.quorum())
    }

    /// Whether the live voters are a quorum.
    pub const fn decides(self) -> bool {
        self.total > 0 && self.alive >= self.quorum()
    }
}

/// A cluster that has committed nothing yet, because too few initial members reach each other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Unformed {
    /// The addresses that respond.
    pub here: Vec<String>,
    /// The known addresses that do not.
    pub missing: Vec<String>,
}

impl Unformed {
    /// Says which nodes are awaited.
    pub fn found(&self) -> Vec<Message> {
        let awaited = match self.missing.as_slice() {
            [] => text::initial_members_unknown(),
            missing => text::initial_members_awaited(joined(missing)),
        };
        vec![text::cluster_unformed(joined(&self.here)), awaited]
    }

    /// Says which nodes to start.
    pub fn fix(&self) -> Vec<Message> {
        let start = match self.missing.as_slice() {
            [] => text::fix_start_configured_peers(),
            missing => text::fix_start_at(joined(missing)),
        };
        vec![start, text::lowest_id_forms()]
    }
}

/// The members, as far as they can agree.
pub(crate) struct Electorate {
    /// Without a leader's opinion, the members that respond and participate count as alive.
    pub(crate) members: Vec<Member>,
    /// The leader, if it is alive and has a quorum.
    pub(crate) leader: Option<u64>,
    /// Voters that respond but no longer participate, as after the loss of a disk.
    idle: Vec<u64>,
    voters: Voters,
}

impl Electorate {
    pub(crate) fn of(facts: &Facts) -> Self {
        let mut members = facts.members.clone();
        let leader = members.iter().find(|it| it.leader && it.alive).map(|it| it.node);
        let leader = leader.filter(|_| Voters::of(&members).decides());
        let mut idle = Vec::new();
        for member in &mut members {
            let visit = responding(facts, member.node);
            let has_stopped = visit.is_some_and(has_stopped);
            idle.extend((has_stopped && member.is_voter()).then_some(member.node));
            if leader.is_none() {
                member.alive = visit.is_some() && !has_stopped;
            }
        }
        let voters = Voters::counting(&members, |it| it.alive && !idle.contains(&it.node));
        Self { members, leader, idle, voters }
    }

    pub(crate) fn check_leader(&self) -> Finding {
        match self.leader {
            Some(leader) => passed(text::check_leader(), text::leader_is(leader)),
            None => failure(text::check_leader(), text::leader_missing(), text::fix_see_quorum()),
        }
    }

    pub(crate) fn check_quorum(&self, facts: &Facts) -> Finding {
        let check = text::check_quorum();
        if let Some(unformed) = facts.unformed.as_ref().filter(|_| self.leader.is_none()) {
            return failure(check, unformed.found(), unformed.fix());
        }
        let Voters { total, alive } = self.voters;
        let (quorum, spare) = (self.voters.quorum(), self.voters.spare());
        let found = match self.idle.as_slice() {
            [] => text::voters_alive(alive, total, quorum, spare),
            idle => text::voters_participating(alive, total, quorum, spare, joined(idle)),
        };
        match (self.voters.decides(), spare) {
            (false, _) => failure(check, found, self.regain_quorum()),
            (true, 0) => warning(check, found, self.regain_tolerance(facts)),
            (true, _) => passed(check, found),
        }
    }

    /// The remedy for a quorum that tolerates no failure, by the reason why it does not.
    fn regain_tolerance(&self, facts: &Facts) -> Vec<Message> {
        let voters = self.members.iter().filter(|member| member.is_voter());
        let lost = voters.filter(|member| !member.alive && !self.idle.contains(&member.node));
        let (cut_off, down): (Vec<u64>, Vec<u64>) =
            lost.map(|member| member.node).partition(|node| responding(facts, *node).is_some());
        let listed = |nodes: &[u64]| (!nodes.is_empty()).then(|| joined(nodes));
        let mut steps = vec![text::next_failure_stops()];
        steps.extend(listed(&down).map(text::fix_voters_down));
        steps.extend(listed(&cut_off).map(text::fix_voters_cut_off));
        steps.extend(listed(&self.idle).map(text::fix_voters_idle));
        if steps.len() == 1 {
            steps.push(text::fix_add_voters());
        }
        steps
    }

    fn regain_quorum(&self) -> Vec<Message> {
        let Self { voters, idle, .. } = self;
        let has_down = voters.total > voters.alive + idle.len();
        let mut steps = Vec::from_iter(has_down.then(text::fix_start_voters));
        steps.extend((!idle.is_empty()).then(|| text::fix_restart_intact(joined(idle))));
        steps.push(text::replace_needs_quorum(voters.quorum()));
        steps.push(if idle.is_empty() {
            text::fix_recover()
        } else {
            text::fix_stop_and_recover()
        });
        steps
    }

    /// Replaces the remedy of a stopped node while it needs a leader that cannot be elected.
    pub(crate) fn correct_remedies(&self, findings: &mut [(u64, Finding)]) {
        let raft = text::check_raft().to_string();
        for (node, finding) in findings {
            if !self.voters.decides() && finding.check == raft && self.idle.contains(node) {
                (finding.fix, finding.fix_details) = parts(text::fix_quorum_first().into());
            }
        }
    }
}

fn responding(facts: &Facts, node: u64) -> Option<&Visit> {
    facts.visits.iter().find(|visit| visit.node == node && visit.responds())
}

fn has_stopped(visit: &Visit) -> bool {
    visit.findings_of(&text::check_raft()).any(|finding| match finding.found_details.first() {
        Some(message) => message.code == "raft_stopped",
        // Older nodes send no codes.
        None => finding.found.starts_with(&text::raft_stopped("").to_string()),
    })
}
