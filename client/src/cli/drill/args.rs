//! Arguments of `atelier drill`.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use atelier_client::NodeId;

use super::entrance::Url;
use crate::cli::output::format::OutputArgs;
use crate::cli::parse::{duration, node};

#[derive(Debug, clap::Args)]
pub(crate) struct DrillArgs {
    #[command(subcommand)]
    pub(super) target: Target,
    /// How long to mute the target (at most 10m), or with --observe to watch (at most 1h)
    #[arg(long = "for", global = true, value_name = "TIME", default_value = "60s")]
    #[arg(value_parser = duration)]
    pub(super) duration: Duration,
    /// Mute nothing, and measure an outage of the target that you cause
    #[arg(long, global = true)]
    pub(super) observe: bool,
    /// Only check that the cluster can lose the target
    #[arg(long, global = true)]
    pub(super) dry_run: bool,
    /// Write the report here: a web page if FILE ends in .html, otherwise JSON; required unless
    /// --dry-run is given
    #[arg(long, global = true, value_name = "FILE")]
    pub(super) report: Option<PathBuf>,
    /// Objective: the longest time until a job is accepted again
    #[arg(long, global = true, value_name = "TIME", default_value = "10s", value_parser = duration)]
    pub(super) rto: Duration,
    /// Objective: how long before the outage a lost job or image may have been accepted; 0 allows
    /// no loss
    #[arg(long, global = true, value_name = "TIME", default_value = "0")]
    #[arg(value_parser = duration_or_zero)]
    pub(super) rpo: Duration,
    /// Also measure the HTTP address of a load balancer, virtual IP or DNS name
    #[arg(long, global = true, value_name = "URL", value_parser = Url::parse)]
    pub(super) entrance: Option<Url>,
    /// Objective: the longest time until the entrance responds reliably again
    #[arg(long, global = true, value_name = "TIME", default_value = "30s", value_parser = duration)]
    pub(super) entrance_rto: Duration,
    /// CA certificates (PEM) for an https entrance
    #[arg(long, global = true, value_name = "FILE")]
    #[arg(default_value = "/etc/ssl/certs/ca-certificates.crt")]
    pub(super) entrance_ca: PathBuf,
    /// Time between probe jobs, from 50ms to 10s
    #[arg(long, global = true, value_name = "TIME", default_value = "250ms")]
    #[arg(value_parser = interval)]
    pub(super) interval: Duration,
    /// Reason for the audit log and the report
    #[arg(long, alias = "reason", global = true, value_name = "TEXT")]
    pub(super) why: Option<String>,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum Target {
    /// Rehearse the loss of one node
    Node {
        /// The member's id
        #[arg(value_parser = node)]
        id: NodeId,
    },
    /// Rehearse the loss of the current leader
    Leader,
    /// Rehearse the loss of every node of a region
    Region {
        /// The value of the nodes' `region` label
        name: String,
    },
}

impl fmt::Display for Target {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node { id } => write!(out, "node {id}"),
            Self::Leader => write!(out, "leader"),
            Self::Region { name } => write!(out, "region {name}"),
        }
    }
}

fn duration_or_zero(text: &str) -> Result<Duration, String> {
    if ["0", "0ms", "0s", "0m"].contains(&text) { Ok(Duration::ZERO) } else { duration(text) }
}

fn interval(text: &str) -> Result<Duration, String> {
    let is_allowed = |time: &Duration| (50..=10_000).contains(&time.as_millis());
    Some(duration(text)?).filter(is_allowed).ok_or_else(|| "expected 50ms to 10s".to_owned())
}
