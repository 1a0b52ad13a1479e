//! `atelier cluster verify`: compares the nodes' state digests at one log index.

use std::collections::BTreeSet;
use std::time::Duration;

use atelier_client::Member;
use futures_util::future::join_all;

use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::failure::{Exit, Failure, reason};
use crate::cli::member::lookup::permanent;
use crate::cli::output::json::cluster::{VerifiedView, VerifyView};
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::{dash, note, short};

/// A peer that is behind may take so long to come to a mark.
const PATIENCE_DIGEST: Duration = Duration::from_secs(10);
/// Digits of a digest that a person compares.
const DIGEST_CHARS: usize = 16;

/// Puts a mark into the log, and compares every peer's state at it.
pub(super) async fn run(context: &Context) -> Result<Exit, Failure> {
    let client = context.client(PATIENCE_CHANGE)?;
    let members = permanent(&client.members().await?);
    let log_index = client.place_mark().await?;
    let ask = |member: &Member| {
        let (node, address) = (member.node, member.address.clone());
        async move {
            let digest = async {
                let client = context.client_of(&address, PATIENCE_DIGEST)?;
                let told = client.digest_at(log_index).await?;
                if told.node != node {
                    let what = format!("a different node, {}, responds at {address}", told.node);
                    return Err(Failure::new(Exit::Failed, what));
                }
                Ok(told.state_digest)
            };
            let (state_digest, why) = match digest.await {
                Ok(digest) => (Some(digest), None),
                Err(failure) => (None, Some(reason(&failure))),
            };
            VerifiedView { node, address, state_digest, why }
        }
    };
    let peers = join_all(members.iter().map(ask)).await;
    let digests: BTreeSet<_> = peers.iter().filter_map(|peer| peer.state_digest.clone()).collect();
    let answered = peers.iter().filter(|peer| peer.state_digest.is_some()).count();
    let consistent = (answered > 1).then_some(digests.len() == 1);
    let exit = match (digests.len() > 1, answered < peers.len()) {
        (true, _) => Exit::Failed,
        (false, true) => Exit::Partial,
        (false, false) => Exit::Ok,
    };
    let view = VerifyView { log_index, consistent, peers };
    if context.output.is_json() {
        context.output.document(&Document::from(Body::Verify(view)))?;
    } else {
        print(context, &view, exit)?;
    }
    Ok(exit)
}

fn print(context: &Context, view: &VerifyView, exit: Exit) -> Result<(), Failure> {
    let row = |peer: &VerifiedView| {
        let digest = peer.state_digest.as_ref().map(|digest| short(digest, DIGEST_CHARS));
        vec![peer.node.to_string(), peer.address.clone(), dash(digest), dash(peer.why.as_ref())]
    };
    let rows: Vec<_> = view.peers.iter().map(row).collect();
    context.output.table(&["id", "address", "digest", "error"], &rows)?;
    let at = view.log_index;
    note(&match exit {
        Exit::Ok => format!("all nodes have the same state at log index {at}"),
        Exit::Partial => format!("the nodes that responded have the same state at log index {at}"),
        _ => format!(
            "DIVERGED at log index {at}: keep all data directories, and stop the node whose \
             digest differs"
        ),
    });
    Ok(())
}
