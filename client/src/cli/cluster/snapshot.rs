//! `atelier cluster snapshot`: makes nodes take a Raft snapshot.

use std::time::Duration;

use atelier_client::{Member, NodeId};
use futures_util::future::join_all;

use super::outcome::exit_of;
use crate::cli::connection::context::Context;
use crate::cli::connection::reader::Reader;
use crate::cli::failure::{Exit, Failure, reason};
use crate::cli::member::lookup::check_permanent;
use crate::cli::output::json::cluster::SnapshotView;
use crate::cli::output::json::member::MemberView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::{dash, note};

/// A snapshot of a million jobs takes seconds.
const PATIENCE_SNAPSHOT: Duration = Duration::from_secs(60);

pub(super) async fn run(
    context: &Context,
    node: Option<NodeId>,
    dry_run: bool,
) -> Result<Exit, Failure> {
    // Each peer's own business: no leader is needed to know whom to ask.
    let members = Reader::unconfirmed(context).await?.client.members().await?;
    let is_chosen = |it: &&Member| node.map_or(!it.is_ephemeral(), |node| it.node == node);
    let chosen: Vec<&Member> = members.iter().filter(is_chosen).collect();
    if let (Some(node), true) = (node, chosen.is_empty()) {
        return Err(Failure::new(Exit::NotFound, format!("there is no member {node}"))
            .hint("`atelier member list` lists the members"));
    }
    chosen.iter().copied().try_for_each(check_permanent)?;
    if dry_run {
        note("dry run: nothing was changed");
        if context.output.is_json() {
            let members = chosen.into_iter().map(MemberView::new).collect();
            context.output.document(&Document::from(Body::Members { members }))?;
            return Ok(Exit::Ok);
        }
        let line = |member: &&Member| format!("member {} would take a snapshot", member.node);
        context.output.line(&chosen.iter().map(line).collect::<Vec<_>>().join("\n"))?;
        return Ok(Exit::Ok);
    }
    let take = |member: &Member| {
        let (node, address) = (member.node, member.address.clone());
        async move {
            let taken = async {
                let client = context.client_of(&address, PATIENCE_SNAPSHOT)?;
                Ok::<_, Failure>(client.take_snapshot().await?)
            };
            let (taken, why) = match taken.await {
                Ok(taken) => (Some(taken), None),
                Err(failure) => (None, Some(reason(&failure))),
            };
            let (log_index, bytes) = (taken.map(|one| one.log_index), taken.map(|one| one.bytes));
            SnapshotView { node, address, log_index, bytes, why }
        }
    };
    let snapshots = join_all(chosen.into_iter().map(take)).await;
    let exit = exit_of(snapshots.iter().map(|one| one.why.is_some()));
    if context.output.is_json() {
        context.output.document(&Document::from(Body::Snapshots { snapshots }))?;
        return Ok(exit);
    }
    let row = |one: &SnapshotView| {
        let (index, bytes) = (dash(one.log_index), dash(one.bytes));
        vec![one.node.to_string(), one.address.clone(), index, bytes, dash(one.why.as_ref())]
    };
    let rows: Vec<_> = snapshots.iter().map(row).collect();
    context.output.table(&["id", "address", "log index", "bytes", "error"], &rows)?;
    Ok(exit)
}
