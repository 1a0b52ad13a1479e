//! Reads the token of `atelierd worker`, and keeps tokens out of error messages.

use std::ffi::OsString;

use anyhow::{Context, Result, bail};
use atelier_peer::config::read_text_file;
use atelier_proto::worker_token::{PREFIX, WorkerToken};

use crate::cli::Worker;

/// The variable that holds the token, unless the command line names one.
pub(crate) const VARIABLE: &str = "ATELIER_WORKER_TOKEN";

/// Takes the token from the command line, from its file, or else from the value of [`VARIABLE`].
///
/// # Errors
/// There is none, or it is invalid.
pub(crate) fn read(arguments: &Worker, variable: Option<OsString>) -> Result<WorkerToken> {
    let (text, origin) = match (&arguments.token_file, variable.filter(|it| !it.is_empty())) {
        (Some(file), _) => {
            let origin = format!("--token-file {}", file.display());
            (read_text_file(file).with_context(|| format!("cannot read {origin}"))?, origin)
        }
        _ if !arguments.token.is_empty() => (arguments.token.concat(), "TOKEN".to_owned()),
        (None, Some(value)) => (value.to_string_lossy().into_owned(), VARIABLE.to_owned()),
        (None, None) => bail!(
            "no worker token; create one with `atelier worker token NAME`, and pass it as an \
             argument, in {VARIABLE} or with --token-file"
        ),
    };
    text.parse::<WorkerToken>().context(origin)
}

/// Returns a text without the worker tokens in it.
pub(crate) fn hidden(text: &str) -> String {
    let mut parts = text.split(PREFIX);
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |shown, part| {
        let rest = part.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || "-_".contains(c));
        format!("{shown}{PREFIX}{}{rest}", if rest.len() < part.len() { "…" } else { "" })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Cli, Command};
    use clap::Parser;

    fn check(arguments: &[&str], variable: &str) -> Result<WorkerToken, String> {
        let all = ["atelierd", "worker"].iter().chain(arguments);
        let Command::Worker(worker) = Cli::parse_from(all).command else { panic!("a worker") };
        read(&worker, Some(variable.into())).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn the_command_line_outranks_the_variable() {
        let token = WorkerToken::new(vec!["peer-1:7861".to_owned()], [7; 40]);
        let (text, file) = (token.encode(), tempfile::NamedTempFile::new().expect("a file"));
        std::fs::write(&file, format!("{text}\r\n")).expect("it is written");
        let file = file.path().to_str().expect("text");
        assert_eq!(check(&[], &text), Ok(token.clone()));
        assert_eq!(check(&[&text[..4], &text[4..]], "other"), Ok(token.clone()));
        assert_eq!(check(&["--token-file", file], "other"), Ok(token));
    }

    #[test]
    fn an_error_names_the_source_and_the_remedy() {
        let error = |arguments, variable| check(arguments, variable).expect_err("it is invalid");
        assert!(error(&[], "").contains("atelier worker token NAME"));
        assert!(error(&[], "atk_key").starts_with("ATELIER_WORKER_TOKEN: a worker token begins"));
        assert!(error(&["atw_cut"], "").starts_with("TOKEN: the worker token is cut off"));
        assert!(error(&["--token-file", "/nowhere"], "").starts_with("cannot read --token-file"));
    }

    #[test]
    fn a_token_is_hidden_and_the_bare_prefix_is_kept() {
        assert_eq!(hidden("got 'atw_Ab-9_z', not atw_; retry"), "got 'atw_…', not atw_; retry");
    }
}
