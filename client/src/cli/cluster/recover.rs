//! `atelier cluster recover`: confirms, then runs `atelierd recover`.

use std::io::{IsTerminal, Write, stderr, stdin};
use std::process::{Command, Output};

use super::args::RecoverArgs;
use crate::cli::connection::context::Context;
use crate::cli::daemon::locate;
use crate::cli::failure::{Exit, Failure};
use crate::cli::operator::confirm;
use crate::cli::output::format::Format;
use crate::cli::output::yaml;

pub(super) async fn run(context: &Context, args: &RecoverArgs) -> Result<Exit, Failure> {
    let mut is_meant = args.majority_is_lost;
    if !is_meant && !args.dry_run && stdin().is_terminal() {
        let seen = daemon(args, ["--dry-run"])?;
        // It belongs to the question, and is no result.
        stderr().write_all(&seen.stdout)?;
        if !seen.status.success() {
            return exit_of(&seen);
        }
        confirm(
            "lost",
            "to confirm that the other voters are permanently lost",
            "nothing was changed",
        )
        .await?;
        is_meant = true;
    }
    let flags = [
        is_meant.then_some("--majority-is-lost"),
        args.dry_run.then_some("--dry-run"),
        context.output.is_json().then_some("--json"),
    ];
    let ended = daemon(args, flags.into_iter().flatten())?;
    match serde_json::from_slice(&ended.stdout) {
        Ok(told) if context.output.format == Format::Yaml => {
            context.output.bytes(yaml::document(&told).as_bytes())?
        }
        _ => context.output.bytes(&ended.stdout)?,
    }
    exit_of(&ended)
}

fn daemon(
    args: &RecoverArgs,
    flags: impl IntoIterator<Item = &'static str>,
) -> Result<Output, Failure> {
    let daemon = match &args.atelierd {
        Some(path) => path.clone(),
        None => locate(Exit::Failed)?,
    };
    let mut command = Command::new(&daemon);
    command.arg("recover").arg("--config").arg(&args.config).args(["--reason", &args.reason]);
    command.args(flags).output().map_err(|error| {
        Failure::new(Exit::Failed, format!("cannot start {}: {error}", daemon.display()))
            .hint("give the path of the server with --atelierd PATH")
    })
}

/// Passes on how the daemon ended, and why.
fn exit_of(ended: &Output) -> Result<Exit, Failure> {
    stderr().write_all(&ended.stderr)?;
    Ok(match ended.status.code() {
        Some(0) => Exit::Ok,
        Some(2) => Exit::Usage,
        Some(4) => Exit::Conflict,
        _ => Exit::Failed,
    })
}
