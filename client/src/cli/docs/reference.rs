//! Generates `docs/reference/cli-reference.md` from the command tree, and checks that it is current.

use clap::{Arg, Command, CommandFactory};

use super::pages::root;
use crate::cli::args::Args;

const INTRODUCTION: &str = "\
# Command line reference

<!-- Generated from the definitions in client/src/cli. Do not edit: run the tests of atelier-client
with UPDATE_GOLDEN=1. -->

[Command line](cli.md) explains contexts, output formats and exit codes. The options of `atelier`
apply to every command, and those of a group such as `atelier job` to each of its subcommands.
";

#[test]
fn the_reference_is_current() {
    let mut command = Args::command();
    command.build();
    let generated = INTRODUCTION.to_owned() + &section(&command, None);
    let path = root().join("docs/reference/cli-reference.md");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&path, &generated).unwrap();
    }
    let stored = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(stored == generated, "{} is stale; UPDATE_GOLDEN=1 rewrites it", path.display());
}

/// Documents a command, and then its subcommands.
fn section(command: &Command, parent: Option<&Command>) -> String {
    let name = command.get_bin_name().unwrap_or(command.get_name());
    let level = if name.split(' ').count() > 2 { "###" } else { "##" };
    let about = command.get_about().unwrap_or_else(|| panic!("{name} has no help"));
    let mut text = format!("\n{level} {name}\n\n{about}.");
    for alias in command.get_visible_aliases() {
        text += &format!(" Alias: `{alias}`.");
    }
    let usage = command.clone().render_usage().to_string();
    text += &format!("\n\n```text\n{}\n```\n", usage.trim_start_matches("Usage: "));

    let inherited = parent.iter().flat_map(|parent| parent.get_arguments());
    let inherited: Vec<_> = inherited.filter(|arg| arg.is_global_set()).map(row).collect();
    // A command may redefine a global flag, so the whole row is compared.
    let is_own = |arg: &&Arg| arg.get_id() != "help" && !inherited.contains(&row(arg));
    let rows: String = command.get_arguments().filter(is_own).map(row).collect();
    if !rows.is_empty() {
        text += &format!("\n| Argument | Description |\n|---|---|\n{rows}");
    }
    for subcommand in command.get_subcommands().filter(|it| it.get_name() != "help") {
        text += &section(subcommand, Some(command));
    }
    text
}

fn row(arg: &Arg) -> String {
    let short = arg.get_short().map(|short| format!("`-{short}`, ")).unwrap_or_default();
    let mut help = arg.get_help().unwrap_or_else(|| panic!("{arg} has no help")).to_string();
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values();
        let values: Vec<_> =
            values.iter().filter(|it| !it.is_hide_set()).map(|it| it.get_name()).collect();
        if !values.is_empty() {
            help += &format!(" [values: {}]", values.join(", "));
        }
        if let ([default], false) = (arg.get_default_values(), arg.is_hide_default_value_set()) {
            help += &format!(" [default: {}]", default.to_string_lossy());
        }
    }
    if let Some(variable) = arg.get_env() {
        help += &format!(" [env: `{}`]", variable.to_string_lossy());
    }
    let [name, help] = [format!("{short}`{arg}`"), help].map(|cell| cell.replace('|', "\\|"));
    format!("| {name} | {help} |\n")
}
