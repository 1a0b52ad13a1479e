//! Members and findings for tests.

use atelier_proto::client::v1::{Finding, FindingLevel, Member, MemberRole};

/// A live voter with one slot. Node 1 is the leader.
pub(crate) fn member(node: u64, model: &str) -> Member {
    let (role, model) = (MemberRole::Voter.into(), model.to_owned());
    Member { node, role, model, leader: node == 1, alive: true, slots: 1, ..Member::default() }
}

pub(crate) fn ephemeral(node: u64) -> Member {
    let learner = Member { role: MemberRole::Learner.into(), ..member(node, "toy@a") };
    labelled(learner, atelier_proto::metadata::EPHEMERAL_LABEL, "true")
}

pub(crate) fn labelled(mut member: Member, key: &str, value: &str) -> Member {
    member.labels.insert(key.to_owned(), value.to_owned());
    member
}

pub(crate) fn level(finding: &Finding) -> &'static str {
    match finding.level() {
        FindingLevel::Ok => "ok",
        FindingLevel::Warn => "warn",
        _ => "fail",
    }
}
