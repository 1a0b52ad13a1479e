//! Finds a member by its id.

use atelier_client::{Member, NodeId};

use crate::cli::failure::{Exit, Failure};

pub(crate) fn find(members: &[Member], node: NodeId) -> Result<&Member, Failure> {
    members.iter().find(|member| member.node == node).ok_or_else(|| {
        Failure::new(Exit::NotFound, format!("there is no member {node}"))
            .hint("`atelier member list` lists the members")
    })
}

/// Returns the members that a client can contact: all but the ephemeral workers.
pub(crate) fn permanent(members: &[Member]) -> Vec<Member> {
    members.iter().filter(|member| !member.is_ephemeral()).cloned().collect()
}
