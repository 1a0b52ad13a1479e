//! Checks that the `atelier` commands in the manual and the alerts use real subcommands and flags.
//!
//! Values and required arguments are not checked, because examples use placeholders and omit them.

use clap::{Command, CommandFactory};

use super::pages::{code, pages, root, spans};
use crate::cli::args::Args;

const ALERTS: &str = "node/deploy/monitoring/rules.yml";
/// Shell words that end a command. A pipe is escaped in a table.
const SEPARATORS: [&str; 7] = ["|", "\\|", "||", "&", "&&", ";", ">"];

#[test]
fn every_command_in_the_manual_exists() {
    let mut lines = Vec::new();
    for (page, text) in pages() {
        lines.extend(code(&text).into_iter().map(|line| (page.display().to_string(), line)));
    }
    assert_all_exist(&lines);
}

#[test]
fn every_command_in_the_alerts_exists() {
    let rules = std::fs::read_to_string(root().join(ALERTS)).unwrap();
    let lines: Vec<_> = spans(&rules).map(|line| (ALERTS.to_owned(), line)).collect();
    assert_all_exist(&lines);
}

#[test]
fn an_unknown_subcommand_or_flag_is_found() {
    let root = built();
    let faults = |line: &str| -> Vec<String> {
        invocations(line).iter().filter_map(|words| check(&root, words).err()).collect()
    };
    assert_eq!(faults("atelier doctor --stale"), ["--stale"]);
    assert_eq!(faults("cat jobs | atelier job send --file -"), ["send"]);
    assert_eq!(faults("kubectl exec a -- atelier --timeout 5s status -x"), ["-x"]);
    assert_eq!(faults("A=1 target/release/atelier status now"), ["now"]);
    assert!(faults("atelier generate \"a --cat\" --seed=7 -o a.png # --absent").is_empty());
    assert!(faults("useradd --shell nologin atelier --system").is_empty());
}

fn assert_all_exist(lines: &[(String, String)]) {
    let (root, mut checked, mut faults) = (built(), 0, Vec::new());
    for (file, line) in lines {
        for words in invocations(line) {
            checked += 1;
            if let Err(word) = check(&root, &words) {
                faults.push(format!("{file}: {word} in `{}`", line.trim()));
            }
        }
    }
    assert!(checked > 10, "only {checked} commands were found");
    assert!(faults.is_empty(), "unknown subcommands or flags: {faults:#?}");
}

/// The command tree, with the global flags copied to every subcommand.
fn built() -> Command {
    let mut root = Args::command();
    root.build();
    root
}

/// The arguments of each `atelier` command in a line of shell.
fn invocations(line: &str) -> Vec<Vec<String>> {
    let words = words(line);
    let arguments = |command: &[String]| {
        let at = command.iter().position(|word| word.rsplit('/').next() == Some("atelier"))?;
        let is_prefix = |word: &String| word == "$" || word == "sudo" || word.contains('=');
        let is_program = command[..at].iter().all(is_prefix) || command[at - 1] == "--";
        is_program.then(|| command[at + 1..].to_vec())
    };
    words.split(|word| SEPARATORS.contains(&word.as_str())).filter_map(arguments).collect()
}

/// Splits a line at unquoted spaces, up to a comment. Quotes stay in their words.
fn words(line: &str) -> Vec<String> {
    let mut quote = None;
    let is_boundary = |letter: char| {
        match quote {
            None if letter == '"' || letter == '\'' => quote = Some(letter),
            Some(open) if open == letter => quote = None,
            _ => {}
        }
        quote.is_none() && letter.is_whitespace()
    };
    let words = line.split(is_boundary).filter(|word| !word.is_empty());
    words.take_while(|word| !word.starts_with('#')).map(str::to_owned).collect()
}

/// Follows the words through the command tree, and returns the first one that does not exist.
fn check(mut command: &Command, words: &[String]) -> Result<(), String> {
    let mut words = words.iter();
    while let Some(word) = words.next() {
        if word.starts_with('-') && word != "-" {
            let name = word.split('=').next().unwrap();
            let flag = command.get_arguments().find(|flag| {
                flag.get_long().is_some_and(|long| name == format!("--{long}"))
                    || flag.get_short().is_some_and(|short| name == format!("-{short}"))
            });
            if flag.ok_or(word.as_str())?.get_action().takes_values() && name == word {
                words.next();
            }
        } else if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
        } else if command.get_positionals().next().is_none() && !word.starts_with(['[', '<', '…'])
        {
            return Err(word.clone());
        }
    }
    Ok(())
}
