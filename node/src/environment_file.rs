//! Gives the process the variables of a file, for service managers that have no `EnvironmentFile=`.

use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::{Context, Result};

/// Names the file. A file that does not exist is empty.
const VARIABLE: &str = "ATELIER_ENVIRONMENT_FILE";
/// Neither systemd nor this module ends a value at a `#`.
const COMMENT: &str = "has a # in its value, which does not begin a comment; move a comment to a \
                       line of its own";

/// Executes this program again with the file's variables. Returns at once if no file is named.
pub(crate) fn apply() -> Result<()> {
    let Some(path) = std::env::var_os(VARIABLE) else { return Ok(()) };
    let text = match atelier_files::text::read(path.as_ref()) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read.with_context(|| format!("cannot read {}", path.display()))?,
    };
    let variables = parse(&text)
        .map_err(|line| anyhow::anyhow!("{}, line {line}: expected NAME=value", path.display()))?;
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| has_comment(line)) {
        let name = line.split('=').next().unwrap_or_default().trim();
        eprintln!("warning: {}, line {number}: {name} {COMMENT}", path.display());
    }

    let mut again = Command::new(std::env::current_exe()?);
    again.args(std::env::args_os().skip(1)).envs(variables).env_remove(VARIABLE);
    Err(again.exec()).context("cannot execute this program again")
}

/// Warns of a comment in a variable of ours that systemd has read from its `EnvironmentFile=`.
pub(crate) fn check_systemd_variables() {
    if std::env::var_os("INVOCATION_ID").is_none() {
        return;
    }
    for (name, value) in std::env::vars_os() {
        let is_ours =
            ["ATELIER_", "AWS_", "HF_"].iter().any(|it| name.as_bytes().starts_with(it.as_bytes()));
        if is_ours && has_comment(&format!("={}", value.display())) {
            eprintln!("warning: {} {COMMENT}", name.display());
        }
    }
}

/// Whether a line's value has a `#` after white space, and is not quoted as a whole.
fn has_comment(line: &str) -> bool {
    let Some((name, value)) = line.split_once('=') else { return false };
    let is_comment = name.trim_start().starts_with(['#', ';']);
    let has_mark = value.contains(" #") || value.contains("\t#");
    has_mark && !is_comment && unquoted(value.trim()).is_none()
}

fn unquoted(value: &str) -> Option<&str> {
    ['"', '\''].iter().find_map(|quote| value.strip_prefix(*quote)?.strip_suffix(*quote))
}

/// Reads `NAME=value` lines. A value may be in quotes, and nothing in it is expanded. The error is
/// a line's number, because its text may be secret.
fn parse(text: &str) -> Result<Vec<(&str, &str)>, usize> {
    let mut variables = Vec::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }

        let (name, value) = line.split_once('=').ok_or(number)?;
        let (name, value) = (name.trim_end(), value.trim_start());
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
            return Err(number);
        }
        variables.push((name, unquoted(value).unwrap_or(value)));
    }
    Ok(variables)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_taken_literally() {
        let text = "# proxy\r\nA=http://u:pa$sw&rd@h\r\n\nB = two words\nC=\"quoted\"\n";
        let expected = vec![("A", "http://u:pa$sw&rd@h"), ("B", "two words"), ("C", "quoted")];
        assert_eq!(parse(text), Ok(expected));
        assert_eq!(parse("A=1\nexport B=2"), Err(2));
    }

    #[test]
    fn a_comment_after_a_value_is_noticed() {
        for line in ["A=/mnt  # big disk", "A=1\t#x", "A=\"a b\" # why", "A= # unset"] {
            assert!(has_comment(line), "{line}");
        }
        for line in ["A=pa#ss", "A=\"a # b\"", "# A=1 # off", "A=#1", ""] {
            assert!(!has_comment(line), "{line}");
        }
    }
}
