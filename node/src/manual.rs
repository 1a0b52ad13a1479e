//! `atelierd man` and `atelierd completions`.

use std::io::{ErrorKind, Write, stdout};
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::CommandFactory;
use clap_complete::Shell;

use crate::cli::Cli;

/// Prints the completion script for a shell.
///
/// # Errors
/// Standard output cannot be written.
pub(crate) fn completions(shell: Shell) -> Result<ExitCode> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "atelierd", &mut script);
    print(&script)
}

/// Prints the main man page, or writes one page per command into a directory.
///
/// # Errors
/// The directory or standard output cannot be written.
pub(crate) fn man(directory: Option<&Path>) -> Result<ExitCode> {
    let Some(directory) = directory else {
        let mut page = Vec::new();
        clap_mangen::Man::new(Cli::command()).render(&mut page)?;
        return print(&page);
    };
    std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), directory))
        .with_context(|| format!("cannot write man pages to {}", directory.display()))?;
    Ok(ExitCode::SUCCESS)
}

fn print(bytes: &[u8]) -> Result<ExitCode> {
    match stdout().write_all(bytes) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(error).context("cannot write to standard output")
        }
        _ => Ok(ExitCode::SUCCESS),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REFERENCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/atelierd.md");

    fn section(command: &mut clap::Command, title: &str) -> String {
        let help = command.render_help().to_string();
        let lines: Vec<&str> = help.lines().map(str::trim_end).collect();
        format!("\n## {title}\n\n```text\n{}\n```\n", lines.join("\n"))
    }

    #[test]
    fn the_command_reference_is_current() {
        let mut page = "# Server commands\n\n\
            <!-- Generated from node/src/cli.rs. UPDATE_GOLDEN=1 rewrites it in the tests. -->\n\n\
            A name in parentheses is the [configuration key](configuration-reference.md) that the \
            flag sets.\n"
            .to_owned();
        let mut program = Cli::command();
        program.build();
        page += &section(&mut program, "atelierd");
        for command in program.get_subcommands_mut() {
            let title = format!("atelierd {}", command.get_name());
            page += &section(command, &title);
        }
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            std::fs::write(REFERENCE, &page).expect("the page is writable");
        }
        let stored = std::fs::read_to_string(REFERENCE).unwrap_or_default();
        assert!(
            stored == page,
            "docs/reference/atelierd.md is stale; run this test with UPDATE_GOLDEN=1"
        );
    }
}
