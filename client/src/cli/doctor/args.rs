//! Arguments of `atelier doctor`.

use std::path::PathBuf;

use crate::cli::output::format::OutputArgs;

#[derive(Debug, clap::Args)]
pub(crate) struct DoctorArgs {
    #[command(flatten)]
    pub(crate) output: OutputArgs,
    /// On a terminal, also list the checks that passed, as a pipe and JSON always do
    #[arg(long)]
    pub(crate) all: bool,
    /// Write a support bundle with findings, members, settings and job counts, but no prompts or
    /// secrets
    #[arg(long, value_name = "FILE.tar")]
    pub(crate) bundle: Option<PathBuf>,
}
