//! Arguments of `atelier cluster`.

use std::path::PathBuf;

use atelier_client::NodeId;
use clap::Subcommand;

use super::init::layout::{self, Site};
use super::init::secure::SecureArgs;
use crate::cli::address;
use crate::cli::connection::args::StaleArgs;
use crate::cli::output::format::OutputArgs;
use crate::cli::parse::node;

#[derive(Debug, clap::Args)]
pub(crate) struct ClusterArgs {
    #[command(flatten)]
    pub(crate) output: OutputArgs,
    #[command(subcommand)]
    pub(crate) command: ClusterCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Generate a join token and a configuration file for each node of a new cluster
    Init(InitArgs),
    /// Show the status of every node, like `atelier status`
    Status {
        #[command(flatten)]
        stale: StaleArgs,
    },
    /// Show how many slots the queue needs: the signal for an autoscaler
    Scaling {
        /// Show the signal of this pool instead of the image queue's
        #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
        pool: Option<String>,
    },
    /// Check that all permanent nodes have the same state at one log index
    Verify,
    /// Transfer Raft leadership to another voter
    TransferLeader {
        /// Id of the new leader [default: the most up-to-date voter]
        #[arg(long, value_name = "ID", value_parser = node)]
        to: Option<NodeId>,
        /// Show the transfer target, without transferring
        #[arg(long)]
        dry_run: bool,
    },
    /// Make nodes take a snapshot and truncate their logs
    Snapshot {
        /// Only this member [default: all members except ephemeral workers]
        #[arg(long, value_name = "ID", value_parser = node)]
        node: Option<NodeId>,
        /// List the members that would take a snapshot, without taking one
        #[arg(long)]
        dry_run: bool,
    },
    /// Back up now to object storage and to every backup.directory; restore with `atelierd restore`
    Backup {
        /// Make a full backup in object storage, even if none is due
        #[arg(long)]
        full: bool,
    },
    /// Make a surviving node the only voter, after a majority of voters is permanently lost
    Recover(RecoverArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct InitArgs {
    /// Cluster name
    pub(crate) name: String,
    /// Each node's advertised gRPC address, http://host:port; with --secure, https:// works too
    #[arg(
        required_unless_present = "sites",
        conflicts_with_all = ["sites", "manual_failover"],
        value_name = "URL",
        value_parser = address::node_url
    )]
    pub(crate) peers: Vec<String>,
    /// A region and its nodes: the first votes, the others are learners. Repeatable; the first site is the primary
    #[arg(long = "site", value_name = "NAME=URL,…", value_parser = layout::site)]
    pub(crate) sites: Vec<Site>,
    /// A voter without an engine, at a site of its own
    #[arg(long, value_name = "URL", value_parser = address::node_url)]
    pub(crate) witness: Option<String>,
    /// Give only the primary site a vote; after its loss, run `atelier cluster recover` at another
    #[arg(long, conflicts_with_all = ["witness", "accept_two_voters"])]
    pub(crate) manual_failover: bool,
    /// Give the voters no engine, for a cluster whose images come from workers
    #[arg(long)]
    pub(crate) no_engine: bool,
    /// The engines' model: a Hugging Face id, or an absolute path on the nodes
    #[arg(long, value_name = "PATH|ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) model: Option<String>,
    /// The longest round trip between two nodes; above 100, longer timeouts are written
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(..=1_000))]
    pub(crate) round_trip_ms: Option<u64>,
    /// Directory for peer-1.toml, peer-2.toml …
    #[arg(long, default_value = ".", value_name = "DIR")]
    pub(crate) directory: PathBuf,
    /// Allow exactly two voters, although the failure of either one then stops the cluster
    #[arg(long)]
    pub(crate) accept_two_voters: bool,
    #[command(flatten)]
    pub(crate) security: SecureArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct RecoverArgs {
    /// The surviving node's configuration file; stop the node first
    #[arg(long, value_name = "FILE")]
    pub(crate) config: PathBuf,
    /// Confirm that a majority of voters is permanently lost, instead of being prompted
    #[arg(long)]
    pub(crate) majority_is_lost: bool,
    /// Show what would be kept and what may be lost, without recovering
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Reason to record in the audit log
    #[arg(long, alias = "why", default_value = "", value_name = "TEXT", hide_default_value = true)]
    pub(crate) reason: String,
    /// Path of atelierd [default: next to this program, or on PATH]
    #[arg(long, value_name = "PATH")]
    pub(crate) atelierd: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct StatusArgs {
    /// Show the cluster's last events instead: elections, outages, breakers and region switches
    #[arg(long)]
    pub(crate) events: bool,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}
