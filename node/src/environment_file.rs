//! Gives the process the variables of a file, for service managers that have no `EnvironmentFile=`.

use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::{Context, Result};

/// Names the file. A file that does not exist is empty.
const VARIABLE: &str = "ATELIER_ENVIRONMENT_FILE";

/// Executes this program again with the file's variables. Returns at once if no file is named.
pub(crate) fn apply() -> Result<()> {
    let Some(path) = std::env::var_os(VARIABLE) else { return Ok(()) };
    let text = match atelier_files::text::read(path.as_ref()) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read.with_context(|| format!("cannot read {}", path.display()))?,
    };
    let variables = parse(&text)
        .map_err(|line| anyhow::anyhow!("{}, line {line}: expected NAME=value", path.display()))?;

    let mut again = Command::new(std::env::current_exe()?);
    again.args(std::env::args_os().skip(1)).envs(variables).env_remove(VARIABLE);
    Err(again.exec()).context("cannot execute this program again")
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
        let unquoted =
            ['"', '\''].iter().find_map(|quote| value.strip_prefix(*quote)?.strip_suffix(*quote));
        variables.push((name, unquoted.unwrap_or(value)));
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
}
