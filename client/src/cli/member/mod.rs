//! `atelier member`: lists members and changes the Raft membership.

pub(crate) mod args;
mod drain;
mod hand_over;
mod join;
pub(crate) mod lookup;
mod wait;

use atelier_client::{Client, Member, NodeId, Replacement, Role};

use crate::cli::address::{Place, of_member};
use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::connection::reader::Reader;
use crate::cli::failure::{Exit, Failure};
use crate::cli::operator;
use crate::cli::output::json::member::{LossView, MemberView};
use crate::cli::output::json::{Body, ChangeView};
use crate::cli::output::text::{dash, note};
use crate::cli::quorum::{Change, ChangeKind, Voters};
use crate::cli::worker::summary;
use args::{Consent, MemberCommand, Newcomer};
use join::{WayIn, started, way_in};
use lookup::{check_permanent, find};
use wait::PATIENCE_WAIT;

const HEADER: [&str; 11] = [
    "id", "address", "role", "leader", "alive", "engine", "model", "slots", "leases", "state",
    "labels",
];

pub(crate) async fn run(context: &Context, mut command: MemberCommand) -> Result<Exit, Failure> {
    if let MemberCommand::Add { address, .. }
    | MemberCommand::Replace { by: Newcomer::Address(address), .. } = &mut command
    {
        *address = of_member(address, !context.connection.tls.are_none(), "--ca FILE")?;
    }
    if let MemberCommand::List { stale } = command {
        return list(context, &Reader::new(context, stale).await?).await;
    }
    let patience = match &command {
        // The newcomer's process may have to be started first.
        MemberCommand::Replace { .. } => PATIENCE_WAIT,
        _ => PATIENCE_CHANGE,
    };
    let client = context.client(patience)?;
    let members = client.members().await?;
    let find = |node| find(&members, node);
    let (change, consent) = match command {
        // Told above.
        MemberCommand::List { .. } => return Ok(Exit::Ok),
        MemberCommand::Drain { node, wait, dry_run, reason } => {
            let member = find(node)?;
            note(&drain::who_draws(&members, node));
            if dry_run {
                return drain::try_out(context, member);
            }
            return drain::drain(context, &client, member, wait, reason).await;
        }
        MemberCommand::Resume { node, dry_run, reason } => {
            return drain::resume(context, &client, find(node)?, reason, dry_run).await;
        }
        MemberCommand::Label { node, labels, dry_run } => {
            return drain::label(context, &client, find(node)?, labels, dry_run).await;
        }
        MemberCommand::Replace { node, by, force, consent } => {
            let leaves = find(node)?;
            let comes = by.known(&members, node).transpose()?;
            comes.into_iter().chain([leaves]).try_for_each(check_permanent)?;
            check_newcomer(leaves, comes)?;
            let change = Change::replace(&members, leaves, comes);
            return replace(context, &client, &change, &by, &consent.with_force(force)).await;
        }
        MemberCommand::Add { address, consent } => {
            if consent.dry_run {
                check_vacant(&members, &address)?;
            }
            (Change::add(&members, &address), consent)
        }
        MemberCommand::Promote { node, consent } => {
            check_permanent(find(node)?)?;
            (Change::promote(&members, find(node)?), consent)
        }
        MemberCommand::Demote { node, consent } => {
            check_permanent(find(node)?)?;
            (Change::demote(&members, find(node)?), consent)
        }
        MemberCommand::Remove { node, force, consent } => {
            (Change::remove(&members, find(node)?), consent.with_force(force))
        }
    };
    carry_out(context, &client, &change, &consent).await
}

async fn list(context: &Context, reader: &Reader) -> Result<Exit, Failure> {
    let members = reader.client.members().await?;
    let views = members.iter().map(MemberView::new);
    if context.output.is_json() {
        reader.document(context, Body::Members { members: views.collect() })?;
    } else {
        let mut views = Vec::from_iter(views);
        let workers = context.output.is_terminal().then(|| summary::take(&mut views, |it| it));
        context.output.table(&HEADER, &Vec::from_iter(views.iter().map(MemberView::cells)))?;
        workers.flatten().iter().for_each(|line| note(line));
        reader.told();
    }
    Ok(Exit::Ok)
}

/// Refuses the address of a member, as the cluster would. One that was added and has not come yet may be added again, which
/// changes nothing.
fn check_vacant(members: &[Member], address: &str) -> Result<(), Failure> {
    let place = Place::of(address);
    let there = || members.iter().filter(|member| Place::of(&member.address) == place);
    let is_awaited =
        |member: &Member| member.role == Role::Learner && !member.alive && member.slots == 0;
    let Some(Member { node, .. }) = there().next().filter(|_| !there().any(is_awaited)) else {
        return Ok(());
    };
    Err(Failure::new(Exit::Conflict, format!("member {node} is at {address}"))
        .hint("use a different address")
        .hint(format!(
            "if it lost its data directory: atelier member replace {node} --by {address}"
        )))
}

/// Refuses whoever cannot take a member's place, in a dry run as well.
fn check_newcomer(leaves: &Member, comes: Option<&Member>) -> Result<(), Failure> {
    let Some(comes) = comes else { return Ok(()) };
    let node = comes.node;
    if node == leaves.node {
        let what = format!("member {node} cannot replace itself");
        return Err(Failure::new(Exit::Usage, what)
            .why([format!("member {node} is at {}", leaves.address)])
            .hint("give --by another node's address or a learner's id")
            .hint("if it lost its data directory: atelier deploy bundle URL | ssh root@HOST atelier deploy install")
            .hint("without bundles, first start it with an empty one and --join"));
    }
    if comes.role == Role::Voter {
        let leaves = leaves.node;
        let what = format!("member {node} is already a voter, and cannot replace member {leaves}");
        return Err(Failure::new(Exit::Conflict, what)
            .hint(format!("to reduce the number of voters: atelier member remove {leaves}"))
            .hint("give --by another node's address or a learner's id"));
    }
    Ok(())
}

/// Shows what the change does to the quorum, refuses what must not be, asks. Returns whether to go
/// on, and what will be lost if the change is forced.
async fn agreed(
    context: &Context,
    change: &Change,
    consent: &Consent,
) -> Result<(bool, Option<LossView>), Failure> {
    if !context.output.is_json() {
        note(&change.describe());
    }
    if change.loses_quorum() && !consent.force_unsafe {
        return Err(Failure::new(
            Exit::Conflict,
            "this change would leave the cluster without a quorum",
        )
        .why([format!(
            "{} of {} voters would be alive, and the quorum is {}",
            change.after.alive,
            change.after.total,
            change.after.quorum()
        )])
        .hint("start the other voters first, or add and promote new ones")
        .hint("if a majority is permanently lost, see `atelier cluster recover --help`"));
    }
    if change.makes_two_voters() && !consent.accept_two_voters && !consent.force_unsafe {
        return Err(Failure::new(Exit::Conflict, "there would be two voters")
            .why(["both are needed for a quorum, so the failure of either one stops the cluster"
                .to_owned()])
            .hint("use one or three voters; a node with witness = true is a cheap third voter")
            .hint("as an intermediate step while resizing, add --accept-two-voters"));
    }
    let loss = match change.node.filter(|_| consent.accepts_loss) {
        Some(node) => Some(hand_over::announce_loss(context, node).await?),
        None => None,
    };
    if consent.dry_run {
        let leaves = matches!(change.kind, ChangeKind::Remove | ChangeKind::Replace);
        if let Some(node) = change.node.filter(|_| leaves && loss.is_none()) {
            hand_over::announce_risk(context, node).await?;
        }
        note("dry run: nothing was changed");
        return Ok((false, loss));
    }
    if change.kind.is_grave() && !consent.yes {
        confirm(change).await?;
    }
    Ok((true, loss))
}

/// Refuses a change that would now lead to something else than was shown: somebody else may have changed the members
/// while this one was asked, or a learner was waited for.
async fn check_unchanged(client: &Client, shown: &Change) -> Result<(), Failure> {
    let now = shown.anew(&client.members().await?);
    if now.as_ref().is_some_and(|now| now.leads_to(shown.after)) {
        return Ok(());
    }
    let what = "the members have changed since the preview, so nothing was changed";
    let Voters { total, alive } = shown.after;
    let why = match now {
        Some(Change { after, .. }) => format!(
            "there would be {} voters with {} alive, not {total} with {alive}",
            after.total, after.alive
        ),
        None => format!("member {} no longer exists", dash(shown.node)),
    };
    Err(Failure::new(Exit::Conflict, what)
        .why([why])
        .hint("check `atelier member list`, and retry if the change is still needed"))
}

async fn carry_out(
    context: &Context,
    client: &Client,
    change: &Change,
    consent: &Consent,
) -> Result<Exit, Failure> {
    let (is_agreed, loss) = agreed(context, change, consent).await?;
    if !is_agreed {
        return report(context, change, change.node, Done::No, loss);
    }
    let how = consent.how();
    let node = match (change.kind, change.node) {
        (ChangeKind::Promote, Some(node)) => {
            wait::caught_up(context, client, node).await?;
            check_unchanged(client, change).await?;
            client.promote_member(node, how).await?.node
        }
        (ChangeKind::Demote, Some(node)) => {
            check_unchanged(client, change).await?;
            client.demote_member(node, how).await?.node
        }
        (ChangeKind::Remove, Some(node)) => {
            check_unchanged(client, change).await?;
            let progress = hand_over::show_progress(context, node);
            client.remove_member_with_progress(node, consent.removal(), progress).await?;
            node
        }
        (ChangeKind::Replace | ChangeKind::Add, _) | (_, None) => {
            client.add_member(&change.address, how.why).await?.node
        }
    };
    let way = match change.kind {
        ChangeKind::Add => way_in(client).await,
        _ => WayIn::default(),
    };
    report(context, change, Some(node), Done::Yes(way), loss)
}

/// Replaces a member. A newcomer that has no id yet gets one, and is waited for.
async fn replace(
    context: &Context,
    client: &Client,
    change: &Change,
    by: &Newcomer,
    consent: &Consent,
) -> Result<Exit, Failure> {
    let Some(leaves) = change.node else { return Ok(Exit::Ok) };
    let (is_agreed, loss) = agreed(context, change, consent).await?;
    if !is_agreed {
        return report(context, change, change.node, Done::No, loss);
    }
    // Before a learner is added in vain, and again when it has caught up, which takes its time.
    check_unchanged(client, change).await?;
    let comes = match by {
        Newcomer::Learner(node) => *node,
        Newcomer::Address(address) => {
            let members = client.members().await?;
            let member = match by.known(&members, leaves).transpose()? {
                Some(member) => member.clone(),
                None => client.add_member(address, &consent.reason).await?,
            };
            if !member.alive {
                note(&started(context, member.node, address, &way_in(client).await));
            }
            member.node
        }
    };
    wait::caught_up(context, client, comes).await?;
    check_unchanged(client, change).await?;
    let comes = Replacement::Learner(comes);
    let (how, progress) = (consent.removal(), hand_over::show_progress(context, leaves));
    let member = client.replace_member_with_progress(leaves, &comes, how, progress).await?;
    report(context, change, Some(member.node), Done::Yes(WayIn::default()), loss)
}

/// Whether a change was made.
enum Done {
    No,
    /// With what a process is told that is to be started for it.
    Yes(WayIn),
}

fn report(
    context: &Context,
    change: &Change,
    node: Option<NodeId>,
    done: Done,
    loss: Option<LossView>,
) -> Result<Exit, Failure> {
    if context.output.is_json() {
        let done = matches!(done, Done::Yes(_));
        let view = ChangeView::new(change, node, done, loss);
        context.output.document(&Body::MemberChange(view).into())?;
        return Ok(Exit::Ok);
    }
    let (Some(node), Done::Yes(way)) = (node, done) else { return Ok(Exit::Ok) };
    let line = |text: String| context.output.line(&text);
    match change.kind {
        ChangeKind::Add => {
            context.output.line(&node.to_string())?;
            let start = started(context, node, &change.address, &way);
            note(&format!("{start}\nthen: atelier member promote {node}"));
        }
        ChangeKind::Promote => line(format!("member {node} is a voter"))?,
        ChangeKind::Demote => line(format!("member {node} is a learner"))?,
        ChangeKind::Remove => line(format!("member {node} was removed"))?,
        ChangeKind::Replace => {
            line(format!("member {node} replaced member {}", dash(change.node)))?;
        }
    }
    Ok(Exit::Ok)
}

/// Asks to type the id: a removal is not undone by adding, since ids are never used again.
async fn confirm(change: &Change) -> Result<(), Failure> {
    let id = change.node.map(|node| node.to_string()).unwrap_or_default();
    let not_done = format!("member {id} was not changed");
    operator::confirm(&id, &format!("to {} it", change.kind.word()), &not_done).await
}
