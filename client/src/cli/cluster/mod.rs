//! `atelier cluster`: operations on the whole cluster.

pub(crate) mod args;
mod backup;
pub(crate) mod events;
mod init;
mod outcome;
mod recover;
mod scaling;
mod snapshot;
pub(crate) mod status;
mod status_table;
mod transfer;
mod verify;

pub(crate) use init::{file::listener, http_port, layout::is_name};

use crate::cli::connection::context::Context;
use crate::cli::failure::{Exit, Failure};
use args::ClusterCommand;

pub(crate) async fn run(context: &Context, command: ClusterCommand) -> Result<Exit, Failure> {
    match command {
        ClusterCommand::Init(args) => init::run(context, &args),
        ClusterCommand::Status { stale } => status::run(context, stale.stale).await,
        ClusterCommand::Scaling { pool } => scaling::run(context, pool).await,
        ClusterCommand::Verify => verify::run(context).await,
        ClusterCommand::TransferLeader { to, dry_run } => transfer::run(context, to, dry_run).await,
        ClusterCommand::Snapshot { node, dry_run } => snapshot::run(context, node, dry_run).await,
        ClusterCommand::Backup { full } => backup::run(context, full).await,
        ClusterCommand::Recover(args) => recover::run(context, &args).await,
    }
}
