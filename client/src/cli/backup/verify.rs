//! `atelier backup verify` and `rehearse`: run `atelierd` on this machine, so that the identity stays here.

use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use super::args::VerifyArgs;
use super::list::gather;
use crate::cli::connection::context::Context;
use crate::cli::daemon::locate;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::format::Format;
use crate::cli::output::json::backup::name_of;
use crate::cli::output::yaml;

pub(super) async fn run(
    context: &Context,
    action: &str,
    args: &VerifyArgs,
) -> Result<Exit, Failure> {
    let daemon = match &args.atelierd {
        Some(path) => path.clone(),
        None => locate(Exit::Failed)?,
    };
    // With a configuration or a place, verification works while the cluster is down.
    let is_place = args.name.as_ref().is_some_and(|name| name.contains('/'));
    let backup = match is_place || args.config.is_some() {
        true => args.name.clone(),
        false => Some(find(context, args.name.as_deref()).await?),
    };
    let mut command = Command::new(&daemon);
    command.arg(action).args(context.output.is_json().then_some("--json"));
    for (flag, path) in [("--config", &args.config), ("--identity", &args.identity)] {
        if let Some(path) = path {
            command.arg(flag).arg(path);
        }
    }
    let not_started = |error| {
        Failure::new(Exit::Failed, format!("cannot start {}: {error}", daemon.display()))
            .hint("give the path of the server with --atelierd PATH")
    };
    command.arg("--").args(backup).stderr(Stdio::inherit());
    if context.output.format != Format::Yaml {
        // It has the same exit codes, and so gets the signals and shows its progress.
        return Err(not_started(command.exec()));
    }
    let ended = command.output().map_err(not_started)?;
    match serde_json::from_slice(&ended.stdout) {
        Ok(document) => context.output.bytes(yaml::document(&document).as_bytes())?,
        _ => context.output.bytes(&ended.stdout)?,
    }
    Ok(match ended.status.code() {
        Some(0) => Exit::Ok,
        Some(2) => Exit::Usage,
        Some(7) => Exit::Partial,
        _ => Exit::Failed,
    })
}

/// Asks the cluster for the place of the backup with a name, or of the newest.
async fn find(context: &Context, name: Option<&str>) -> Result<String, Failure> {
    let places = gather(context).await?.0.into_iter().map(|backup| backup.place);
    places.rev().find(|place| name.is_none_or(|name| name_of(place) == name)).ok_or_else(|| {
        let named = name.map(|name| format!(" named {name}")).unwrap_or_default();
        Failure::new(Exit::NotFound, format!("there is no backup{named}"))
            .hint("`atelier backup list` shows the backups; `atelier cluster backup` makes one")
    })
}
