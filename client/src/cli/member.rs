//! `atelier member`: who belongs to the cluster, and who decides in it.

use std::net::SocketAddr;

use atelier_client::{Client, Member, NodeId, Replacement, Role};

use super::address::{Place, address, split};
use super::args::{Consent, MemberCommand, PATIENCE_WAIT};
use super::failure::{Exit, Failure};
use super::json::{Body, Document, MemberView};
use super::output::{dash, note};
use super::quorum::{Change, ChangeKind, Voters};
use super::reader::Reader;
use super::{Context, PATIENCE_CHANGE, change, drain, wait};

const HEADER: [&str; 11] = [
    "id", "address", "role", "leader", "alive", "engine", "model", "slots", "leases", "state",
    "labels",
];

pub(super) async fn run(context: &Context, command: MemberCommand) -> Result<Exit, Failure> {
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
        MemberCommand::Replace { node, by, consent } => {
            let leaves = find(node)?;
            let comes = by.known(&members, node).transpose()?;
            check_newcomer(leaves, comes)?;
            let change = Change::replace(&members, leaves, comes);
            return replace(context, &client, &change, &by, &consent).await;
        }
        MemberCommand::Add { address, consent } => {
            if consent.dry_run {
                check_vacant(&members, &address)?;
            }
            (Change::add(&members, &address), consent)
        }
        MemberCommand::Promote { node, consent } => {
            (Change::promote(&members, find(node)?), consent)
        }
        MemberCommand::Demote { node, consent } => (Change::demote(&members, find(node)?), consent),
        MemberCommand::Remove { node, consent } => (Change::remove(&members, find(node)?), consent),
    };
    carry_out(context, &client, &change, &consent).await
}

async fn list(context: &Context, reader: &Reader) -> Result<Exit, Failure> {
    let members = reader.client.members().await?;
    let views = members.iter().map(MemberView::from);
    if context.output.is_json() {
        reader.document(context, Body::Members { members: views.collect() })?;
    } else {
        let rows: Vec<_> = views.map(|view| view.cells()).collect();
        context.output.table(&HEADER, &rows)?;
        reader.told();
    }
    Ok(Exit::Ok)
}

pub(super) fn find(members: &[Member], node: NodeId) -> Result<&Member, Failure> {
    members.iter().find(|member| member.node == node).ok_or_else(|| {
        Failure::new(Exit::NotFound, format!("there is no member {node}"))
            .hint("`atelier member list` shows who there is")
    })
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
        .hint("name another peer's address")
        .hint(format!("has it lost its directory? atelier member replace {node} --by {address}")))
}

/// Refuses whoever cannot take a member's place, in a dry run as well.
fn check_newcomer(leaves: &Member, comes: Option<&Member>) -> Result<(), Failure> {
    let Some(comes) = comes else { return Ok(()) };
    let node = comes.node;
    if node == leaves.node {
        let what = format!("member {node} cannot take its own place");
        return Err(Failure::new(Exit::Usage, what)
            .why([format!("member {node} is at {}", leaves.address)])
            .hint("name another peer's address, or the id of a learner, with --by")
            .hint("was its directory lost? start it with an empty one and --join first"));
    }
    if comes.role == Role::Voter {
        let leaves = leaves.node;
        let what = format!("member {node} votes already, and cannot take the place of {leaves}");
        return Err(Failure::new(Exit::Conflict, what)
            .hint(format!("to have one voter less: atelier member remove {leaves}"))
            .hint("name another peer's address, or the id of a learner, with --by"));
    }
    Ok(())
}

/// Shows what the change does to the quorum, refuses what must not be, asks. Returns whether to go
/// on.
async fn agreed(context: &Context, change: &Change, consent: &Consent) -> Result<bool, Failure> {
    if !context.output.is_json() {
        note(&change.describe());
    }
    if change.loses_quorum() && !consent.force_unsafe {
        return Err(Failure::new(Exit::Conflict, "the cluster could decide nothing afterwards")
            .why([format!(
                "{} of {} voters would be alive, and {} must agree",
                change.after.alive,
                change.after.total,
                change.after.quorum()
            )])
            .hint("bring the other voters up first, or add and promote new ones")
            .hint("a majority that is lost for good: `atelier cluster recover --help`"));
    }
    if change.makes_two_voters() && !consent.accept_two_voters && !consent.force_unsafe {
        return Err(Failure::new(Exit::Conflict, "there would be two voters")
            .why(["two tolerate no failure, and one of two fails twice as often".to_owned()])
            .hint("have one or three; a peer with witness = true is a cheap third")
            .hint("on the way from one size to another: --accept-two-voters"));
    }
    if consent.dry_run {
        note("dry run: nothing was changed");
        return Ok(false);
    }
    if change.kind.is_grave() && !consent.yes {
        confirm(change).await?;
    }
    Ok(true)
}

/// Refuses a change that would now lead to something else than was shown: somebody else may have changed the members
/// while this one was asked, or a learner was waited for.
async fn check_unchanged(client: &Client, shown: &Change) -> Result<(), Failure> {
    let now = shown.anew(&client.members().await?);
    if now.as_ref().is_some_and(|now| now.leads_to(shown.after)) {
        return Ok(());
    }
    let what = "the members have changed since this was shown, so it was not done";
    let Voters { total, alive } = shown.after;
    let why = match now {
        Some(Change { after, .. }) => format!(
            "there would be {} voters with {} alive, not {total} with {alive}",
            after.total, after.alive
        ),
        None => format!("there is no member {} any more", dash(shown.node)),
    };
    Err(Failure::new(Exit::Conflict, what).why([why]).hint(
        "look again with `atelier member list`, and repeat the command where it is still meant",
    ))
}

async fn carry_out(
    context: &Context,
    client: &Client,
    change: &Change,
    consent: &Consent,
) -> Result<Exit, Failure> {
    if !agreed(context, change, consent).await? {
        return report(context, change, change.node, Done::No);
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
            client.remove_member(node, how).await?;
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
    report(context, change, Some(node), Done::Yes(way))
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
    if !agreed(context, change, consent).await? {
        return report(context, change, change.node, Done::No);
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
    let member = client.replace_member(leaves, &comes, consent.how()).await?;
    report(context, change, Some(member.node), Done::Yes(WayIn::default()))
}

/// Whether a change was made.
enum Done {
    No,
    /// With what a process is told that is to be started for it.
    Yes(WayIn),
}

/// How a newcomer's process finds its cluster.
#[derive(Debug, PartialEq, Eq)]
enum WayIn {
    /// By the cluster's name, where that is known.
    Name(Option<String>),
    /// By asking this member. A cluster that was recovered or restored goes on under a lineage, which
    /// no configuration names.
    Member(String),
}

impl Default for WayIn {
    fn default() -> Self {
        Self::Name(None)
    }
}

impl WayIn {
    /// `cluster` is the name with its lineage, which follows an `@`.
    fn of(cluster: &str, members: &[Member]) -> Self {
        let leader = members.iter().find(|member| member.leader);
        match (cluster.split_once('@'), leader) {
            (Some(_), Some(leader)) => Self::Member(leader.address.clone()),
            (Some((name, _)), None) => Self::Name(Some(name.to_owned())),
            (None, _) => Self::Name((!cluster.is_empty()).then(|| cluster.to_owned())),
        }
    }
}

async fn way_in(client: &Client) -> WayIn {
    let status = client.status().await.ok();
    status.map_or_else(WayIn::default, |status| WayIn::of(&status.cluster, &status.members))
}

/// The words with a command that starts a process; to one that speaks plain peers with certificates would not listen.
fn started(context: &Context, node: NodeId, address: &str, way: &WayIn) -> String {
    let told = how_to_start(node, address, way);
    match context.connection.tls.are_none() {
        true => told,
        false => {
            told + "\nand with --config FILE, which has the section [tls] as the running peers have it"
        }
    }
}

fn how_to_start(node: NodeId, address: &str, way: &WayIn) -> String {
    let command = start_command(node, address, way);
    let what = match way {
        WayIn::Name(Some(_)) => "",
        WayIn::Name(None) => {
            "\nNAME must be the cluster's name: the key `cluster` in the configuration of the \
             running peers"
        }
        WayIn::Member(_) => {
            "\nTOKEN is the key `cluster_token` in the configuration of the running peers"
        }
    };
    format!("start its process:\n  {command}{what}")
}

fn report(
    context: &Context,
    change: &Change,
    node: Option<NodeId>,
    done: Done,
) -> Result<Exit, Failure> {
    if context.output.is_json() {
        let done = matches!(done, Done::Yes(_));
        context.output.document(&Document::change(change, node, done))?;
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
        ChangeKind::Remove => line(format!("member {node} is removed"))?,
        ChangeKind::Replace => {
            line(format!("member {node} is in the place of {}", dash(change.node)))?;
        }
    }
    Ok(Exit::Ok)
}

/// Who takes a member's place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Newcomer {
    Address(String),
    Learner(NodeId),
}

impl Newcomer {
    /// The member that it is already; an id must be one's, an address may be nobody's yet. At the address of who leaves
    /// there may be another one: the same peer, which has come back with an empty directory.
    fn known<'a>(
        &self,
        members: &'a [Member],
        leaves: NodeId,
    ) -> Option<Result<&'a Member, Failure>> {
        match self {
            Self::Learner(node) => Some(find(members, *node)),
            Self::Address(address) => {
                let place = Place::of(address);
                let there = members.iter().filter(|member| Place::of(&member.address) == place);
                there.max_by_key(|member| member.node != leaves).map(Ok)
            }
        }
    }
}

/// Reads the id of a learner, or the address of a new peer.
pub(super) fn newcomer(text: &str) -> Result<Newcomer, String> {
    match text.parse() {
        Ok(node) => Ok(Newcomer::Learner(node)),
        Err(_) => {
            let address = address(text).map(Newcomer::Address);
            address.map_err(|why| format!("{why}, or the id of a learner"))
        }
    }
}

/// A label to set, or to take away.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Label {
    Set(String, String),
    Remove(String),
}

/// Reads KEY=VALUE or KEY-.
pub(super) fn label(text: &str) -> Result<Label, String> {
    if let Some((key, value)) = text.split_once('=')
        && !key.is_empty()
    {
        return Ok(Label::Set(key.to_owned(), value.to_owned()));
    }
    match text.strip_suffix('-') {
        Some(key) if !key.is_empty() => Ok(Label::Remove(key.to_owned())),
        _ => Err("expected KEY=VALUE to set a label, or KEY- to take it away".to_owned()),
    }
}

/// The command line of the peer that is to serve at the address.
fn start_command(node: NodeId, address: &str, way: &WayIn) -> String {
    let (host, port) = split(address).unwrap_or(("HOST", 7861));
    // HTTP goes below gRPC, as in the daemon's defaults.
    let http = if port > 1 { port - 1 } else { port + 1 };
    let listen = if format!("{host}:{port}").parse::<SocketAddr>().is_ok() {
        format!("--grpc {host}:{port} --http {host}:{http}")
    } else {
        // A name can be dialled and not listened on.
        format!("--grpc 0.0.0.0:{port} --http 0.0.0.0:{http} --advertise {address}")
    };
    let join = match way {
        WayIn::Name(name) => {
            format!("--join --node {node} --cluster {}", name.as_deref().unwrap_or("NAME"))
        }
        WayIn::Member(member) => format!("--join {member} --token TOKEN"),
    };
    format!("atelierd start {join} {listen} --data DIR --model DIR")
}

/// Asks to type the id: a removal is not undone by adding, since ids are never used again.
async fn confirm(change: &Change) -> Result<(), Failure> {
    let id = change.node.map(|node| node.to_string()).unwrap_or_default();
    let not_done = format!("member {id} was left as it is");
    change::confirm(&id, &format!("to {} it", change.kind.word()), &not_done).await
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use super::*;
    use crate::cli::doctor::tests::member;

    #[test]
    fn labels_and_newcomers_are_read() {
        assert_eq!(label("zone=a"), Ok(Label::Set("zone".into(), "a".into())));
        assert_eq!(label("zone="), Ok(Label::Set("zone".into(), String::new())));
        assert_eq!(label("zone-"), Ok(Label::Remove("zone".into())));
        for bad in ["", "=a", "-", "zone"] {
            assert!(label(bad).is_err(), "{bad:?}");
        }
        assert_eq!(newcomer("4"), Ok(Newcomer::Learner(4)));
        assert_eq!(newcomer("http://a:1"), Ok(Newcomer::Address("http://a:1".into())));
        assert!(newcomer("a").is_err());
    }

    #[test]
    fn a_new_member_listens_where_it_is_dialled() {
        assert_eq!(
            start_command(4, "http://[::1]:7891", &WayIn::default()),
            "atelierd start --join --node 4 --cluster NAME --grpc [::1]:7891 --http [::1]:7890 \
             --data DIR --model DIR"
        );
        assert_eq!(
            start_command(4, "http://peer-4:7891", &WayIn::Name(Some("studio".into()))),
            "atelierd start --join --node 4 --cluster studio --grpc 0.0.0.0:7891 --http \
             0.0.0.0:7890 --advertise http://peer-4:7891 --data DIR --model DIR"
        );
    }

    #[test]
    fn after_a_recovery_a_new_member_asks_another_one_where_it_belongs() {
        let change = ["http://peer-2:7861", "http://peer-3:7861"].map(|address| Member {
            address: address.to_owned(),
            leader: address.contains("peer-3"),
            ..member(2, "")
        });
        assert_eq!(WayIn::of("studio", &change), WayIn::Name(Some("studio".to_owned())));
        let way = WayIn::of("studio@1-9f3a01c2", &change);
        let told = how_to_start(4, "http://[::1]:7891", &way);
        assert!(told.contains("atelierd start --join http://peer-3:7861 --token TOKEN --grpc"));
        assert!(told.contains("`cluster_token`"), "{told}");
    }
}
