//! Arguments of `atelier backup`.

use std::path::PathBuf;

use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;

use crate::cli::output::format::OutputArgs;

/// Arguments of `backup`.
#[derive(Debug, clap::Args)]
pub(crate) struct BackupArgs {
    #[command(flatten)]
    pub(crate) output: OutputArgs,
    #[command(subcommand)]
    pub(crate) command: BackupCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// List the backups in object storage and in the nodes' backup directories
    List,
    /// Restore a backup into a temporary directory on this machine, and compare its state digest
    Verify(VerifyArgs),
    /// Verify a backup, start a private copy of the cluster from it on this machine, and generate
    /// an image; the live cluster and its storage are not changed
    Rehearse(VerifyArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct VerifyArgs {
    /// A name, URL or path from `atelier backup list`; the default is the newest backup
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) name: Option<String>,
    /// The age identity file for an encrypted backup; it is never sent to a node
    #[arg(long, value_name = "FILE")]
    pub(crate) identity: Option<PathBuf>,
    /// A node configuration with the storage settings; the default is the ATELIER_STORAGE_* variables
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// The path of the server; the default is beside this program, or on PATH
    #[arg(long, value_name = "PATH")]
    pub(crate) atelierd: Option<PathBuf>,
}
