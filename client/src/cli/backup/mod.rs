//! `atelier backup`: lists and verifies backups, and rehearses a restore.

pub(crate) mod args;
pub(crate) mod list;
mod verify;

use crate::cli::connection::context::Context;
use crate::cli::failure::{Exit, Failure};
use args::BackupCommand;

pub(crate) async fn run(context: &Context, command: BackupCommand) -> Result<Exit, Failure> {
    match command {
        BackupCommand::List => list::run(context).await,
        BackupCommand::Verify(args) => verify::run(context, "verify", &args).await,
        BackupCommand::Rehearse(args) => verify::run(context, "rehearse", &args).await,
    }
}

/// The failure of a command that needs a backup destination.
pub(crate) fn not_configured() -> Failure {
    Failure::new(Exit::Usage, "backups are not configured on any node")
        .hint("set `backup.directory` or `storage.url` on at least one node, and restart that node")
}
