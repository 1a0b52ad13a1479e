//! Prints a failure on standard error.

use std::io::{IsTerminal, Write};
use std::process::ExitCode;

use super::format::Format;
use super::json::{self, Document};
use super::text::plain_lines;
use super::yaml;
use crate::cli::failure::Failure;

impl Failure {
    /// Tells it on standard error.
    pub(crate) fn report(&self, format: Format, no_color: bool) -> ExitCode {
        let text = match format {
            Format::Json => json::line(&Document::error(self)),
            Format::Yaml => yaml::document(&json::value(&Document::error(self))),
            Format::Text | Format::Name => self.text(!no_color && color()),
        };
        // Nobody is left to be told when even standard error is gone.
        let _ = writeln!(std::io::stderr(), "{}", text.trim_end());
        self.exit.into()
    }

    fn text(&self, color: bool) -> String {
        let mark = |word: &str, code: &str| match color {
            true => format!("\x1b[1;{code}m{word}\x1b[0m"),
            false => word.to_owned(),
        };
        // Indented, no line of what others wrote passes for one of ours.
        let plain = |text: &str| plain_lines(text).replace('\n', "\n  ");
        let mut text = format!("{} {}\n", mark("error:", "31"), plain(&self.what));
        for why in &self.why {
            text.push_str(&format!("  {}\n", plain(why)));
        }
        if let Some(leader) = &self.leader {
            text.push_str(&format!("  the leader is at {}\n", plain(leader)));
        }
        for hint in &self.hints {
            text.push_str(&format!("{} {}\n", mark("hint:", "36"), plain(hint)));
        }
        text
    }
}

fn color() -> bool {
    let refused = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    std::io::stderr().is_terminal() && !refused
}
