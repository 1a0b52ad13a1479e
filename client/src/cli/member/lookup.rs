//! Finds a member by its id.

use atelier_client::{Member, NodeId};

use crate::cli::failure::{Exit, Failure};

pub(crate) fn find(members: &[Member], node: NodeId) -> Result<&Member, Failure> {
    members.iter().find(|member| member.node == node).ok_or_else(|| {
        Failure::new(Exit::NotFound, format!("there is no member {node}"))
            .hint("`atelier member list` lists the members")
    })
}

/// Refuses an ephemeral worker for what only a member of Raft can do, in a dry run as well.
pub(crate) fn check_permanent(member: &Member) -> Result<(), Failure> {
    if !member.is_ephemeral() {
        return Ok(());
    }
    let what =
        format!("member {} is an ephemeral worker, which takes no part in Raft", member.node);
    Err(Failure::new(Exit::Conflict, what)
        .hint("it can be drained, labelled and removed")
        .hint("for a permanent member, run `atelierd start` without --ephemeral"))
}

/// Returns the members that a client can contact: all but the ephemeral workers.
pub(crate) fn permanent(members: &[Member]) -> Vec<Member> {
    members.iter().filter(|member| !member.is_ephemeral()).cloned().collect()
}
