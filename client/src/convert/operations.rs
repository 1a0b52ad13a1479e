//! Operators' questions and answers.

use atelier_proto::client::v1 as wire;

use super::malformed;
use crate::error::Error;
use crate::types::{
    Examination, Finding, FindingLevel, MemberChange, MemberUpdate, NodeId, Replacement,
};

fn author(who: &str, why: &str) -> Option<wire::Author> {
    // The peer knows the time, and the caller's address where nobody is named.
    Some(wire::Author { who: who.to_owned(), why: why.to_owned(), at_ms: 0 })
}

pub(crate) fn set_member(who: &str, node: NodeId, update: &MemberUpdate) -> wire::SetMemberRequest {
    let MemberUpdate { draining, labels_set, labels_removed, why } = update;
    wire::SetMemberRequest {
        node,
        draining: *draining,
        labels_set: labels_set.clone().into_iter().collect(),
        labels_removed: labels_removed.clone(),
        author: author(who, why),
    }
}

pub(crate) fn add_member(who: &str, address: &str, why: &str) -> wire::AddMemberRequest {
    wire::AddMemberRequest { address: address.to_owned(), author: author(who, why) }
}

pub(crate) fn promote_member(
    who: &str,
    node: NodeId,
    how: MemberChange<'_>,
) -> wire::PromoteMemberRequest {
    wire::PromoteMemberRequest {
        node,
        author: author(who, how.why),
        force: how.force,
        accept_two_voters: how.accept_two_voters,
    }
}

pub(crate) fn demote_member(
    who: &str,
    node: NodeId,
    how: MemberChange<'_>,
) -> wire::DemoteMemberRequest {
    wire::DemoteMemberRequest {
        node,
        author: author(who, how.why),
        force: how.force,
        accept_two_voters: how.accept_two_voters,
    }
}

pub(crate) fn remove_member(
    who: &str,
    node: NodeId,
    how: MemberChange<'_>,
) -> wire::RemoveMemberRequest {
    wire::RemoveMemberRequest {
        node,
        author: author(who, how.why),
        force: how.force,
        accept_two_voters: how.accept_two_voters,
        skip_hand_over: false,
    }
}

pub(crate) fn replace_member(
    who: &str,
    node: NodeId,
    replacement: &Replacement,
    how: MemberChange<'_>,
) -> wire::ReplaceMemberRequest {
    let (address, comes) = match replacement {
        Replacement::Address(address) => (address.clone(), 0),
        Replacement::Learner(comes) => (String::new(), *comes),
    };
    wire::ReplaceMemberRequest {
        node,
        address,
        comes,
        author: author(who, how.why),
        force: how.force,
        skip_hand_over: false,
    }
}

pub(crate) fn examination(reply: wire::ExamineReply) -> Result<Examination, Error> {
    let findings = reply.findings.into_iter().map(finding).collect::<Result<_, _>>()?;
    Ok(Examination { node: reply.node, findings, wall_ms: reply.wall_ms })
}

pub(crate) fn finding(finding: wire::Finding) -> Result<Finding, Error> {
    let level = match wire::FindingLevel::try_from(finding.level) {
        Ok(wire::FindingLevel::Ok) => FindingLevel::Ok,
        Ok(wire::FindingLevel::Warn) => FindingLevel::Warn,
        Ok(wire::FindingLevel::Fail) => FindingLevel::Fail,
        Ok(wire::FindingLevel::Unspecified) | Err(_) => {
            let what = format!("expected a level of 1 to 3, got {}", finding.level);
            return Err(malformed(what));
        }
    };
    let wire::Finding { check, found, fix, .. } = finding;
    Ok(Finding { check, level, found, fix })
}
