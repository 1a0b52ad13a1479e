//! Arguments of `atelier member`.

use atelier_client::{Member, MemberChange, NodeId};
use clap::Subcommand;

use super::lookup::find;
use crate::cli::address::{Place, address};
use crate::cli::connection::args::StaleArgs;
use crate::cli::failure::Failure;
use crate::cli::output::format::OutputArgs;
use crate::cli::parse::node;

#[derive(Debug, clap::Args)]
pub(crate) struct MemberArgs {
    #[command(flatten)]
    pub(crate) output: OutputArgs,
    #[command(subcommand)]
    pub(crate) command: MemberCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// List the members
    List {
        #[command(flatten)]
        stale: StaleArgs,
    },
    /// Add a peer as a learner, and print the id that it is to be started with
    Add {
        /// Of its gRPC, http://host:port
        #[arg(value_parser = address)]
        address: String,
        #[command(flatten)]
        consent: Consent,
    },
    /// Make a learner a voter, as soon as it has caught up
    Promote {
        /// Its id
        #[arg(value_parser = node)]
        node: NodeId,
        #[command(flatten)]
        consent: Consent,
    },
    /// Take a voter's vote away; it goes on as a learner
    Demote {
        /// Its id
        #[arg(value_parser = node)]
        node: NodeId,
        #[command(flatten)]
        consent: Consent,
    },
    /// Remove a member; asks to type its id, or wants --yes where there is no terminal
    Remove {
        /// Its id
        #[arg(value_parser = node)]
        node: NodeId,
        #[command(flatten)]
        consent: Consent,
    },
    /// Put a new peer into a dead one's place, by one safe change once it has caught up
    Replace {
        /// Who leaves
        #[arg(value_parser = node)]
        node: NodeId,
        /// Who comes: the address of a new peer, http://host:port, or the id of a learner
        #[arg(long, value_name = "URL|ID", value_parser = newcomer)]
        by: Newcomer,
        #[command(flatten)]
        consent: Consent,
    },
    /// Give a member no new jobs, and hand the lead over where it leads
    Drain {
        /// Its id
        #[arg(value_parser = node)]
        node: NodeId,
        /// Return when it draws nothing any more
        #[arg(long)]
        wait: bool,
        /// Show who would go on drawing and who leads, and change nothing
        #[arg(long, conflicts_with = "wait")]
        dry_run: bool,
        /// Why, for whoever reads the trail of the cluster later
        #[arg(long, default_value = "", value_name = "TEXT", hide_default_value = true)]
        reason: String,
    },
    /// Give a drained member jobs again
    Resume {
        /// Its id
        #[arg(value_parser = node)]
        node: NodeId,
        /// Say whether it would get jobs again, and change nothing
        #[arg(long)]
        dry_run: bool,
        /// Why, for whoever reads the trail of the cluster later
        #[arg(long, default_value = "", value_name = "TEXT", hide_default_value = true)]
        reason: String,
    },
    /// Set labels (zone=a) or take them away (zone-)
    Label {
        /// Its id
        #[arg(value_parser = node)]
        node: NodeId,
        /// KEY=VALUE to set, KEY- to take away; region and zone have a meaning
        #[arg(required = true, value_name = "LABEL", value_parser = label)]
        labels: Vec<Label>,
        /// Show what its labels would be, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
}

/// Whether a change is meant.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Consent {
    /// Show what it would do to the quorum, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) yes: bool,
    /// Two voters are meant: they tolerate no failure, and are twice as likely to have one as one
    #[arg(long)]
    pub(crate) accept_two_voters: bool,
    /// Do it though too few voters would be alive; the cluster may then decide nothing any more
    #[arg(long, requires = "reason")]
    pub(crate) force_unsafe: bool,
    /// Why, for whoever reads the trail of the cluster later
    #[arg(long, default_value = "", value_name = "TEXT", hide_default_value = true)]
    pub(crate) reason: String,
}

impl Consent {
    /// The change as the cluster is asked for it.
    pub(crate) fn how(&self) -> MemberChange<'_> {
        MemberChange {
            why: &self.reason,
            force: self.force_unsafe,
            accept_two_voters: self.accept_two_voters,
        }
    }
}

/// Who takes a member's place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Newcomer {
    Address(String),
    Learner(NodeId),
}

impl Newcomer {
    /// The member that it is already; an id must be one's, an address may be nobody's yet. At the address of who leaves
    /// there may be another one: the same peer, which has come back with an empty directory.
    pub(crate) fn known<'a>(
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
pub(crate) fn newcomer(text: &str) -> Result<Newcomer, String> {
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
pub(crate) enum Label {
    Set(String, String),
    Remove(String),
}

/// Reads KEY=VALUE or KEY-.
pub(crate) fn label(text: &str) -> Result<Label, String> {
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

#[cfg(test)]
mod tests {
    use super::*;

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
}
