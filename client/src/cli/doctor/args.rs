//! Arguments of `atelier doctor`.

use std::path::PathBuf;

use crate::cli::output::format::OutputArgs;

#[derive(Debug, clap::Args)]
pub(crate) struct DoctorArgs {
    #[command(flatten)]
    pub(crate) output: OutputArgs,
    /// Write an archive for whoever helps: the findings, the members, the counts of jobs; no
    /// prompts, no secrets
    #[arg(long, value_name = "FILE.tar")]
    pub(crate) bundle: Option<PathBuf>,
}
