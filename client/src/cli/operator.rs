//! The user at the terminal: login name and typed confirmations.

use std::io::{IsTerminal, Write};

use crate::cli::failure::{Exit, Failure};

/// Who is at the keyboard, as the system tells; empty where it does not.
pub(crate) fn who() -> String {
    std::env::var("USER").unwrap_or_default()
}

/// Asks to type a word, where something cannot be taken back.
pub(crate) async fn confirm(word: &str, to: &str, not_done: &str) -> Result<(), Failure> {
    if !std::io::stdin().is_terminal() {
        return Err(Failure::new(Exit::Usage, not_done)
            .why(["confirmation is required, but standard input is not a terminal".to_owned()])
            .hint("add --yes to confirm, or --dry-run to preview the effect"));
    }
    let mut out = std::io::stderr();
    write!(out, "type {word} {to}: ")?;
    out.flush()?;
    let read = tokio::task::spawn_blocking(|| {
        let mut line = String::new();
        std::io::stdin().read_line(&mut line).map(|_| line)
    });
    let line = read.await.map_err(std::io::Error::other)??;
    if line.trim() != word {
        return Err(Failure::new(Exit::Failed, not_done)
            .why([format!("expected {word}, got {:?}", line.trim())]));
    }
    Ok(())
}
