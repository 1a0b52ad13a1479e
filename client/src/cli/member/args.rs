//! Arguments of `atelier member`.

use atelier_client::{Member, MemberChange, MemberRemoval, NodeId};
use clap::Subcommand;

use super::lookup::find;
use crate::cli::address::{Place, node_url};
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
    /// Add a node as a learner and print the id to start it with; ids are not consecutive
    Add {
        /// The node's gRPC address, http://host:port; with TLS, https:// works too
        #[arg(value_parser = node_url)]
        address: String,
        #[command(flatten)]
        consent: Consent,
    },
    /// Promote a learner to voter once it has caught up
    Promote {
        /// Member id
        #[arg(value_parser = node)]
        node: NodeId,
        #[command(flatten)]
        consent: Consent,
    },
    /// Demote a voter to learner
    Demote {
        /// Member id
        #[arg(value_parser = node)]
        node: NodeId,
        #[command(flatten)]
        consent: Consent,
    },
    /// Remove a member; asks for confirmation unless --yes is given
    Remove {
        /// Member id
        #[arg(value_parser = node)]
        node: NodeId,
        /// Do not wait for the other members to copy its data; first lists what will be lost
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        consent: Consent,
    },
    /// Replace a failed member with a new one, in one membership change after it has caught up
    Replace {
        /// Id of the member to replace
        #[arg(value_parser = node)]
        node: NodeId,
        /// The replacement: a new node's address (http://host:port) or a learner's id
        #[arg(long, value_name = "URL|ID", value_parser = newcomer)]
        by: Newcomer,
        /// Do not wait for the other members to copy its data; first lists what will be lost
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        consent: Consent,
    },
    /// Stop assigning jobs to a member, and transfer leadership if it is the leader
    Drain {
        /// Member id
        #[arg(value_parser = node)]
        node: NodeId,
        /// Wait until its running jobs have finished
        #[arg(long)]
        wait: bool,
        /// Show which workers would remain and whether leadership would move, without draining
        #[arg(long, conflicts_with = "wait")]
        dry_run: bool,
        /// Reason to record in the audit log
        #[arg(
            long,
            alias = "why",
            default_value = "",
            value_name = "TEXT",
            hide_default_value = true
        )]
        reason: String,
    },
    /// Resume assigning jobs to a drained member
    Resume {
        /// Member id
        #[arg(value_parser = node)]
        node: NodeId,
        /// Show whether it would receive jobs again, without resuming it
        #[arg(long)]
        dry_run: bool,
        /// Reason to record in the audit log
        #[arg(
            long,
            alias = "why",
            default_value = "",
            value_name = "TEXT",
            hide_default_value = true
        )]
        reason: String,
    },
    /// Set (zone=a) or remove (zone-) a member's labels
    Label {
        /// Member id
        #[arg(value_parser = node)]
        node: NodeId,
        /// KEY=VALUE sets a label and KEY- removes it. `region` affects where jobs run and images
        /// are copied, and clients started with --region prefer its nodes; `zone` is used to warn
        /// when losing one zone would lose the quorum
        #[arg(required = true, value_name = "LABEL", value_parser = label)]
        labels: Vec<Label>,
        /// Show the resulting labels, without changing them
        #[arg(long)]
        dry_run: bool,
    },
}

/// Whether a change is meant.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Consent {
    /// Show the effect on the quorum, without changing the membership
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) yes: bool,
    /// Allow exactly two voters, although the failure of either one then stops the cluster
    #[arg(long)]
    pub(crate) accept_two_voters: bool,
    /// Proceed even if the live voters would not form a quorum; the cluster may become unavailable
    #[arg(long, requires = "reason")]
    pub(crate) force_unsafe: bool,
    /// Reason to record in the audit log
    #[arg(long, alias = "why", default_value = "", value_name = "TEXT", hide_default_value = true)]
    pub(crate) reason: String,
    /// Whether the data of a leaving member may be lost; see [`Consent::with_force`].
    #[arg(skip)]
    pub(crate) accepts_loss: bool,
}

impl Consent {
    /// Adds the `--force` of a removal or replacement, which `--force-unsafe` implies.
    pub(crate) fn with_force(self, force: bool) -> Self {
        Self { accepts_loss: force || self.force_unsafe, ..self }
    }

    /// Returns how a member is to be removed or replaced.
    pub(crate) fn removal(&self) -> MemberRemoval<'_> {
        let mut removal = MemberRemoval::from(self.how());
        removal.skip_hand_over = self.accepts_loss;
        removal
    }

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
            let address = node_url(text).map(Newcomer::Address);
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
        _ => Err("expected KEY=VALUE to set a label, or KEY- to remove it".to_owned()),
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
