//! `atelier cluster transfer-leader`: transfers Raft leadership.

use atelier_client::{Member, NodeId, Role};
use tokio::time::Instant;

use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::failure::{Exit, Failure};
use crate::cli::member::lookup;
use crate::cli::output::json::cluster::TransferView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::{dash, note};

pub(super) async fn run(
    context: &Context,
    to: Option<NodeId>,
    dry_run: bool,
) -> Result<Exit, Failure> {
    let client = context.client(PATIENCE_CHANGE)?;
    let members = client.members().await?;
    to.map_or(Ok(()), |node| lookup::find(&members, node).and_then(lookup::check_permanent))?;
    let before = members.iter().find(|member| member.leader).map(|member| member.node);
    if let (Some(leader), false) = (to.filter(|_| to == before), context.output.is_json()) {
        context.output.line(&format!("member {leader} is already the leader"))?;
        return Ok(Exit::Ok);
    }
    let (leader, milliseconds) = if dry_run {
        let heir = heir(&members, to)?;
        note("dry run: nothing was changed");
        (heir, None)
    } else {
        let start = Instant::now();
        let leader = client.transfer_leader(to).await?;
        if leader == 0 || to.map_or(Some(leader) == before, |to| leader != to) {
            let what = match leader {
                0 => "the leader stepped down, but no new leader has been elected yet".to_owned(),
                leader => format!("the leadership transfer failed: member {leader} is the leader"),
            };
            return Err(Failure::new(Exit::Failed, what)
                .hint("run `atelier doctor` to find slow or unreachable nodes, then retry"));
        }
        (leader, Some(u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX)))
    };
    if context.output.is_json() {
        let view = TransferView { before, leader, milliseconds };
        context.output.document(&Document::from(Body::Transfer(view)))?;
        return Ok(Exit::Ok);
    }
    let moved = dash(before);
    context.output.line(&match milliseconds {
        Some(took) => format!("leadership moved from {moved} to {leader} in {took} ms"),
        None => format!("leadership would move from {moved} to {leader}"),
    })?;
    Ok(Exit::Ok)
}

/// Who would lead next, by what the leader itself goes by: a voter that answers, one that draws before others, and of
/// those the one that has come furthest.
fn heir(members: &[Member], to: Option<NodeId>) -> Result<NodeId, Failure> {
    let can_lead = |member: &&Member| member.role == Role::Voter && member.alive && !member.leader;
    let wanted = members.iter().filter(|member| to.is_none_or(|node| member.node == node));
    let fit = |member: &Member| (!member.witness && !member.draining, member.matched_index);
    let heir = wanted.filter(can_lead).max_by_key(|member| fit(member));
    heir.map(|member| member.node).ok_or_else(|| {
        let who =
            to.map_or("there is no other".to_owned(), |node| format!("member {node} is not a"));
        Failure::new(Exit::Conflict, format!("cannot transfer leadership: {who} live voter"))
            .hint("`atelier member list` lists the members")
    })
}
