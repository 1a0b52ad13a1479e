//! Computes the effect of a membership change on the quorum. Does no IO.

use atelier_client::{Member, NodeId, Role};
pub(crate) use atelier_health::Voters;
use atelier_proto::client::v1 as wire;

/// Returns what the health rules read of each member.
pub(crate) fn to_wire(members: &[Member]) -> Vec<wire::Member> {
    let role = |it: &Member| {
        if it.role == Role::Voter { wire::MemberRole::Voter } else { wire::MemberRole::Learner }
    };
    let member = |it: &Member| wire::Member {
        node: it.node,
        address: it.address.clone(),
        role: role(it).into(),
        leader: it.leader,
        alive: it.alive,
        slots: it.slots,
        model: it.model.clone(),
        serves: it.served_model().unwrap_or_default().to_owned(),
        witness: it.witness,
        draining: it.draining,
        labels: it.labels.clone(),
        ..wire::Member::default()
    };
    members.iter().map(member).collect()
}

/// What is done to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChangeKind {
    Add,
    Promote,
    Demote,
    Remove,
    Replace,
}

impl ChangeKind {
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Add => "add",
            Self::Promote => "promote",
            Self::Demote => "demote",
            Self::Remove => "remove",
            Self::Replace => "replace",
        }
    }

    /// Whether it is asked to be typed out: what cannot be undone, or takes a vote away.
    pub(crate) const fn is_grave(self) -> bool {
        matches!(self, Self::Demote | Self::Remove | Self::Replace)
    }
}

/// A change, with what it does to the quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) kind: ChangeKind,
    pub(crate) node: Option<NodeId>,
    pub(crate) address: String,
    pub(crate) before: Voters,
    pub(crate) after: Voters,
    /// What is allowed and should be known.
    pub(crate) warnings: Vec<String>,
}

impl Change {
    /// A learner more: it has no vote.
    pub(crate) fn add(members: &[Member], address: &str) -> Self {
        Self::of(ChangeKind::Add, None, address, members, members)
    }

    /// A learner becomes a voter; to a voter nothing happens.
    pub(crate) fn promote(members: &[Member], member: &Member) -> Self {
        let after = with_role(members, member.node, Role::Voter);
        Self::of(ChangeKind::Promote, Some(member.node), &member.address, members, &after)
    }

    /// A voter becomes a learner; to a learner nothing happens.
    pub(crate) fn demote(members: &[Member], member: &Member) -> Self {
        let after = with_role(members, member.node, Role::Learner);
        Self::of(ChangeKind::Demote, Some(member.node), &member.address, members, &after)
    }

    /// A member leaves.
    pub(crate) fn remove(members: &[Member], member: &Member) -> Self {
        let after = without(members, member.node);
        Self::of(ChangeKind::Remove, Some(member.node), &member.address, members, &after)
    }

    /// A member leaves as another one, who has caught up by then, comes.
    pub(crate) fn replace(members: &[Member], member: &Member, comes: Option<&Member>) -> Self {
        let mut after = without(members, member.node);
        let node = comes.map_or(0, |comes| comes.node);
        after.retain(|other| other.node != node);
        let newcomer = comes.unwrap_or(member).clone();
        after.push(Member { node, role: member.role, alive: true, ..newcomer });
        Self::of(ChangeKind::Replace, Some(member.node), &member.address, members, &after)
    }

    fn of(
        kind: ChangeKind,
        node: Option<NodeId>,
        address: &str,
        before: &[Member],
        after: &[Member],
    ) -> Self {
        let address = address.to_owned();
        let warnings = zone_warning(after).into_iter().collect();
        let (before, after) = (Voters::of(&to_wire(before)), Voters::of(&to_wire(after)));
        Self { kind, node, address, before, after, warnings }
    }

    /// The same change of the members as they are by now; none where who it is about is gone.
    pub(crate) fn anew(&self, members: &[Member]) -> Option<Self> {
        let member = members.iter().find(|member| Some(member.node) == self.node);
        Some(match self.kind {
            ChangeKind::Add => Self::add(members, &self.address),
            ChangeKind::Promote => Self::promote(members, member?),
            ChangeKind::Demote => Self::demote(members, member?),
            ChangeKind::Remove => Self::remove(members, member?),
            // Who comes has no vote yet, so it need not be known; had it one by now, there would be a voter too many.
            ChangeKind::Replace => Self::replace(members, member?, None),
        })
    }

    /// Whether it leads to the voters that were shown. More of them may be alive: a peer that is to be promoted is
    /// often started only then.
    pub(crate) const fn leads_to(&self, shown: Voters) -> bool {
        self.after.total == shown.total && self.after.alive >= shown.alive
    }

    /// Whether a cluster that decides now would decide no more.
    pub(crate) const fn loses_quorum(&self) -> bool {
        !self.after.decides()
    }

    /// Whether there would be two voters where there were not: one failure stops both.
    pub(crate) const fn makes_two_voters(&self) -> bool {
        self.after.total == 2 && self.before.total != 2
    }

    /// The change in words and numbers.
    pub(crate) fn describe(&self) -> String {
        let Self { before, after, .. } = self;
        let member = self.node.map_or_else(String::new, |node| format!(" {node}"));
        let row = |name: &str, before: usize, after: usize, unit: &str| {
            format!("\n  {name:<10} {before} → {after}{unit}")
        };
        let mut text = format!("{} member{member} at {}", self.kind.word(), self.address);
        text += &row("voters", before.total, after.total, "");
        text += &row("quorum", before.quorum(), after.quorum(), "");
        text += &row("alive", before.alive, after.alive, " of the voters");
        text += &row("tolerates", before.spare(), after.spare(), " failures");
        for warning in &self.warnings {
            text += &format!("\n  warning: {warning}");
        }
        text
    }
}

fn with_role(members: &[Member], node: NodeId, role: Role) -> Vec<Member> {
    let changed = |member: &Member| match member.node == node {
        true => Member { role, ..member.clone() },
        false => member.clone(),
    };
    members.iter().map(changed).collect()
}

fn without(members: &[Member], node: NodeId) -> Vec<Member> {
    members.iter().filter(|member| member.node != node).cloned().collect()
}

/// The zone whose loss would take the quorum along, where there is more than one zone.
pub(crate) fn zone_warning(members: &[Member]) -> Option<String> {
    atelier_health::zone_majority(&to_wire(members)).map(|found| found.to_string())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn members(text: &str) -> Vec<Member> {
        let member = |(at, letter): (usize, char)| Member {
            node: at as u64 + 1,
            address: format!("http://peer-{}:7861", at + 1),
            role: if letter.eq_ignore_ascii_case(&'v') { Role::Voter } else { Role::Learner },
            leader: at == 0,
            alive: letter.is_ascii_uppercase(),
            slots: 1,
            leases: 0,
            engine: String::new(),
            model: String::new(),
            matched_index: None,
            witness: false,
            draining: false,
            labels: BTreeMap::new(),
            features: 2,
        };
        text.chars().enumerate().map(member).collect()
    }

    /// Members as letters: V voter, L learner; lower case when dead.
    fn check(text: &str, kind: ChangeKind, node: usize, loses_quorum: bool) {
        let members = members(text);
        let change = match kind {
            ChangeKind::Add => Change::add(&members, "http://new:7861"),
            ChangeKind::Promote => Change::promote(&members, &members[node - 1]),
            ChangeKind::Remove => Change::remove(&members, &members[node - 1]),
            ChangeKind::Demote => Change::demote(&members, &members[node - 1]),
            ChangeKind::Replace => Change::replace(&members, &members[node - 1], None),
        };
        assert_eq!(change.loses_quorum(), loses_quorum, "{text}: {}", change.describe());
    }

    #[test]
    fn a_quorum_must_remain() {
        check("VVV", ChangeKind::Remove, 3, false);
        check("VVv", ChangeKind::Remove, 3, false);
        check("VVv", ChangeKind::Remove, 2, true);
        check("VV", ChangeKind::Remove, 2, false);
        check("Vv", ChangeKind::Remove, 1, true);
        check("V", ChangeKind::Remove, 1, true);
        check("VL", ChangeKind::Remove, 2, false);
        check("VVvL", ChangeKind::Promote, 4, false);
        check("VVvl", ChangeKind::Promote, 4, true);
        check("Vl", ChangeKind::Promote, 2, true);
        check("VVV", ChangeKind::Promote, 2, false);
        check("VVv", ChangeKind::Add, 0, false);
        check("VVv", ChangeKind::Demote, 3, false);
        check("VVv", ChangeKind::Demote, 1, true);
        check("VVL", ChangeKind::Demote, 3, false);
        check("VVv", ChangeKind::Replace, 3, false);
        check("VVv", ChangeKind::Replace, 2, false);
        check("Vvv", ChangeKind::Replace, 3, false);
    }

    #[test]
    fn two_voters_are_told_apart_from_what_was_there_before() {
        let three = members("VVV");
        assert!(Change::remove(&three, &three[2]).makes_two_voters());
        assert!(!Change::replace(&three, &three[2], None).makes_two_voters());
        let learner = members("VL");
        assert!(Change::promote(&learner, &learner[1]).makes_two_voters());
        let two = members("VVL");
        assert!(!Change::remove(&two, &two[2]).makes_two_voters());
    }

    #[test]
    fn a_change_is_compared_with_what_was_shown() {
        let (four, learner) = (members("VVVV"), members("VVVl"));
        let remove = Change::remove(&four, &four[3]);
        let promote = Change::promote(&learner, &learner[3]);
        let replace = Change::replace(&four, &four[3], None);
        let leads = |shown: &Change, now: &[Member]| {
            shown.anew(now).is_some_and(|change| change.leads_to(shown.after))
        };
        assert!(leads(&remove, &four) && leads(&replace, &four) && leads(&promote, &learner));
        assert!(leads(&promote, &members("VVVL")), "it was started meanwhile");
        assert!(leads(&replace, &members("VVVvL")), "who comes is a learner by now");
        assert!(!leads(&replace, &members("VVVVV")), "who comes votes already");
        assert!(!leads(&remove, &members("VVvV")), "another one died");
        assert!(!leads(&remove, &without(&four, 2)), "another one was removed");
        assert!(!leads(&remove, &without(&four, 4)), "somebody else did it");
    }

    #[test]
    fn a_zone_with_a_majority_is_named() {
        let mut three = members("VVV");
        assert_eq!(zone_warning(&three), None);
        for (member, zone) in three.iter_mut().zip(["a", "b", "c"]) {
            member.labels.insert("zone".into(), zone.into());
        }
        assert_eq!(zone_warning(&three), None);
        three[1].labels.insert("zone".into(), "a".into());
        let told = zone_warning(&three).unwrap();
        assert!(told.starts_with("2 of 3 voters are in zone a:"), "{told}");
        assert_eq!(Change::add(&three, "http://new:1").warnings, [told]);
    }

    #[test]
    fn half_of_the_voters_in_a_zone_are_too_many() {
        let zoned = |text: &str, zones: &str| {
            let mut members = members(text);
            for (member, zone) in members.iter_mut().zip(zones.chars()) {
                member.labels.insert("zone".into(), zone.into());
            }
            zone_warning(&members)
        };
        let told = zoned("VVVV", "aabb").unwrap();
        assert!(told.starts_with("2 of 4 voters are in zone"), "{told}");
        assert_eq!(zoned("VVVVV", "aabbc"), None);
        assert_eq!(zoned("VV", "ab"), None, "two voters are warned of as such");
    }

    #[test]
    fn the_arithmetic_is_told() {
        let members = members("VVV");
        let told = Change::remove(&members, &members[2]).describe();
        assert_eq!(
            told,
            "remove member 3 at http://peer-3:7861\n  voters     3 → 2\n  quorum     2 → 2\n  \
             alive      3 → 2 of the voters\n  tolerates  1 → 0 failures"
        );
    }
}
