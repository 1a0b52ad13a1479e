//! Global arguments: endpoints, TLS, timeout and output format.

use std::time::Duration;

use super::tls::TlsFiles;
use crate::cli::output::format::{Format, HEADING};
use crate::cli::parse::duration;

/// How to reach the cluster, and how to print.
#[derive(Debug, clap::Args)]
pub(crate) struct Connection {
    /// Peers to ask, separated by commas; any one of the cluster will do [default: the context's,
    /// else http://127.0.0.1:7861]
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        env = "ATELIER_ENDPOINTS",
        value_name = "URL,…",
        value_delimiter = ',',
        hide_env_values = true
    )]
    pub(crate) endpoints: Vec<String>,
    /// A cluster that `atelier context add` gave a name [default: the one in use]
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        env = "ATELIER_CONTEXT",
        value_name = "NAME",
        hide_env_values = true
    )]
    pub(crate) context: Option<String>,
    /// Where this machine stands: peers whose label region is this are asked first [default: the
    /// context's, else none]
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        env = "ATELIER_REGION",
        value_name = "REGION",
        hide_env_values = true
    )]
    pub(crate) region: Option<String>,
    #[command(flatten)]
    pub(crate) tls: TlsFiles,
    /// How long the command may take: 90, 90s, 10m, 2h [default: 10m without progress to
    /// generate, 30s to change, 5s to ask, no end to watch]; finding out why it failed may take 2s more
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        env = "ATELIER_TIMEOUT",
        value_name = "TIME",
        value_parser = duration,
        hide_env_values = true
    )]
    pub(crate) timeout: Option<Duration>,
    /// How to print: text for people (tab-separated when standard output is no terminal), JSON with
    /// a version, stable fields and RFC 3339 times, the same in YAML, or names alone, one a line:
    /// ids of jobs and members, keys of settings
    #[arg(long, global = true, help_heading = HEADING, value_enum, default_value = "text")]
    pub(crate) format: Format,
    /// Ask again every 2s: status, job list, job show, member list, queue stats
    #[arg(short, long, global = true, help_heading = HEADING)]
    pub(crate) watch: bool,
    /// Print no colours, as with NO_COLOR
    #[arg(long, global = true, help_heading = HEADING)]
    pub(crate) no_color: bool,
}

/// Whether an answer without a leader will do.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct StaleArgs {
    /// Take one peer's word, whether or not a leader confirms it: it may be old
    #[arg(long)]
    pub(crate) stale: bool,
}

/// A peer on this machine, started without a word about ports.
pub(crate) const ENDPOINT_DEFAULT: &str = "http://127.0.0.1:7861";
