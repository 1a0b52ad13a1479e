//! Global arguments: endpoints, API key, TLS, timeout and output format.

use std::time::Duration;

use super::credential::Credential;
use super::tls::TlsFiles;
use crate::cli::output::format::{Format, HEADING};
use crate::cli::parse::duration;

/// How to reach the cluster, and how to print.
#[derive(Debug, clap::Args)]
pub(crate) struct Connection {
    /// gRPC addresses of nodes, comma-separated; one is enough [default: the context's, or
    /// http://127.0.0.1:7861]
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
    /// Use a context saved by `atelier context add` [default: the current context]
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        env = "ATELIER_CONTEXT",
        value_name = "NAME",
        hide_env_values = true
    )]
    pub(crate) context: Option<String>,
    /// Prefer nodes whose `region` label has this value [default: the context's, or none]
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
    pub(crate) credential: Credential,
    #[command(flatten)]
    pub(crate) tls: TlsFiles,
    /// Time limit, such as 90, 90s, 10m or 2h; diagnosing a failure may add 2s [default: 5s for
    /// reads, 30s for changes, 10m without progress to generate, none to watch]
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
    /// Output format: text (tab-separated in a pipe), versioned JSON or YAML with stable fields, or
    /// one id or key per line
    #[arg(long, global = true, help_heading = HEADING, value_enum, default_value = "text")]
    pub(crate) format: Format,
    /// Repeat every 2s (status, job list, job show, member list, worker list, model status,
    /// region status, queue stats)
    #[arg(short, long, global = true, help_heading = HEADING)]
    pub(crate) watch: bool,
    /// Disable colours, like NO_COLOR
    #[arg(long, global = true, help_heading = HEADING)]
    pub(crate) no_color: bool,
}

/// Whether an answer without a leader will do.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct StaleArgs {
    /// Read from one node without confirmation by the leader; results may be stale
    #[arg(long)]
    pub(crate) stale: bool,
}

/// A peer on this machine, started without a word about ports.
pub(crate) const ENDPOINT_DEFAULT: &str = "http://127.0.0.1:7861";
