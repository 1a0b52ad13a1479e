//! `atelier cluster recover`: hands over to the daemon, which knows what lies in a data directory.

use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::cli::args::RecoverArgs;
use crate::cli::change::confirm;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::Format;
use crate::cli::{Context, yaml};

pub(super) async fn run(context: &Context, args: &RecoverArgs) -> Result<Exit, Failure> {
    if args.dry_run {
        return hand_over(context, args, Some("--dry-run"));
    }
    if !args.majority_is_lost {
        if !std::io::stdin().is_terminal() {
            // The daemon shows what there is, and refuses.
            return hand_over(context, args, None);
        }
        let seen = hand_over(context, args, Some("--dry-run"))?;
        if seen != Exit::Ok {
            return Ok(seen);
        }
        confirm("lost", "when the others are lost for good", "nothing was changed").await?;
    }
    hand_over(context, args, Some("--majority-is-lost"))
}

fn hand_over(context: &Context, args: &RecoverArgs, flag: Option<&str>) -> Result<Exit, Failure> {
    let daemon = match &args.atelierd {
        Some(path) => path.clone(),
        None => beside()?,
    };
    let mut command = Command::new(&daemon);
    command.arg("recover").arg("--config").arg(&args.config).args(["--reason", &args.reason]);
    command.args(flag);
    if context.output.is_json() {
        command.arg("--json");
    }
    let ended = command.stderr(Stdio::inherit()).output().map_err(|error| {
        Failure::new(Exit::Failed, format!("cannot start {}: {error}", daemon.display()))
            .hint("name the daemon with --atelierd PATH")
    })?;
    match serde_json::from_slice(&ended.stdout) {
        Ok(told) if context.output.format == Format::Yaml => {
            context.output.bytes(yaml::document(&told).as_bytes())?
        }
        _ => context.output.bytes(&ended.stdout)?,
    }
    Ok(match ended.status.code() {
        Some(0) => Exit::Ok,
        Some(2) => Exit::Usage,
        Some(4) => Exit::Conflict,
        _ => Exit::Failed,
    })
}

fn beside() -> Result<PathBuf, Failure> {
    Ok(std::env::current_exe()?.with_file_name("atelierd"))
}
