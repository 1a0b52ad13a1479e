//! `atelier completions` and `atelier man`.

use std::path::PathBuf;

use clap_complete::Shell;

use crate::cli::connection::context::Context;
use crate::cli::failure::{Exit, Failure};

#[derive(Debug, clap::Args)]
pub(crate) struct CompletionsArgs {
    /// Shell to generate completions for
    pub(crate) shell: Shell,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ManArgs {
    /// Write one man page per command into this directory, such as /usr/local/share/man/man1
    #[arg(long, value_name = "DIR")]
    pub(crate) to: Option<PathBuf>,
}

/// Prints what a shell reads to complete this program's words.
pub(crate) fn completions(
    context: &Context,
    args: CompletionsArgs,
    mut root: clap::Command,
) -> Result<Exit, Failure> {
    let mut text = Vec::new();
    clap_complete::generate(args.shell, &mut root, "atelier", &mut text);
    context.output.bytes(&text)?;
    Ok(Exit::Ok)
}

/// Prints the manual page of this program, or writes that of each command into a directory.
pub(crate) fn manual(
    context: &Context,
    args: &ManArgs,
    root: clap::Command,
) -> Result<Exit, Failure> {
    let Some(directory) = &args.to else {
        let mut page = Vec::new();
        clap_mangen::Man::new(root).render(&mut page)?;
        context.output.bytes(&page)?;
        return Ok(Exit::Ok);
    };
    let written =
        std::fs::create_dir_all(directory).and_then(|()| clap_mangen::generate_to(root, directory));
    written.map_err(|error| {
        Failure::new(Exit::Failed, format!("cannot write to {}: {error}", directory.display()))
    })?;
    Ok(Exit::Ok)
}
