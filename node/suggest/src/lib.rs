//! Suggests what an unknown command, flag or key was meant to be.
//!
//! ```text
//!   unknown word ──► a known guess ──► its hint
//!               ├──► a typo ─────────► the known word
//!               └──► anything else ──► no suggestion
//! ```
//!
//! A wrong suggestion is worse than none: by its spelling alone, `serve` resembles `erase`.

#![forbid(unsafe_code)]

use clap::error::{ContextKind, ContextValue};

/// From this length on, a word may have two typing errors instead of one.
const LONG_CHARS: usize = 8;

/// The words that people try, and what to tell them.
pub type Guesses = [(&'static [&'static str], &'static str)];

/// Returns whether `typed` is `known` with a typing error.
pub fn is_typo(typed: &str, known: &str) -> bool {
    let errors_max = if known.chars().count() < LONG_CHARS { 1 } else { 2 };
    typed.len().abs_diff(known.len()) <= 2 * errors_max
        && strsim::osa_distance(typed, known) <= errors_max
}

/// Replaces clap's suggestion for an unknown command or flag, unless that corrects a typo or
/// completes the word.
pub fn correct(mut error: clap::Error, guesses: &Guesses) -> clap::Error {
    for (unknown, suggested) in [
        (ContextKind::InvalidSubcommand, ContextKind::SuggestedSubcommand),
        (ContextKind::InvalidArg, ContextKind::SuggestedArg),
    ] {
        let Some(typed) = error.get(unknown).map(ToString::to_string) else { continue };
        let mut names = match error.remove(suggested) {
            Some(ContextValue::String(name)) => vec![name],
            Some(ContextValue::Strings(names)) => names,
            _ => Vec::new(),
        };
        let had_flag = suggested == ContextKind::SuggestedArg && !names.is_empty();
        names.retain(|name| is_meant(&typed, name));

        if !names.is_empty() {
            error.insert(suggested, ContextValue::Strings(names));
            continue;
        }
        // The usage line has the suggested flag too.
        if had_flag {
            error.remove(ContextKind::Usage);
        }
        let is_unknown = matches!(
            error.kind(),
            clap::error::ErrorKind::InvalidSubcommand | clap::error::ErrorKind::UnknownArgument
        );
        let is_top_level = unknown == ContextKind::InvalidSubcommand && !is_nested(&error);
        let applies = is_unknown && (is_top_level || typed.starts_with('-'));
        let guess = guesses.iter().find(|(words, _)| words.contains(&typed.as_str()));
        if let Some((_, hint)) = guess.filter(|_| applies) {
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![hint.into()]));
        }
    }
    error
}

/// Whether the usage line, `Usage: PROGRAM …`, goes on with a command and not with a placeholder.
fn is_nested(error: &clap::Error) -> bool {
    let usage = error.get(ContextKind::Usage).map(ToString::to_string).unwrap_or_default();
    usage.split_whitespace().nth(2).is_some_and(|word| word.starts_with(char::is_alphabetic))
}

fn is_meant(typed: &str, known: &str) -> bool {
    let (typed, known) = (typed.trim_start_matches('-'), known.trim_start_matches('-'));
    is_typo(typed, known) || known.starts_with(typed) || typed.starts_with(known)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Command, arg};

    fn tips(words: &str) -> String {
        let list = Command::new("list").args([arg!(--stale), arg!(--limit <N>)]);
        let job = Command::new("job").subcommand(Command::new("show"));
        let root = Command::new("x").subcommands([Command::new("erase"), list, job]);
        let error = root.try_get_matches_from(words.split(' ')).expect_err("it is unknown");
        correct(error, &[(&["serve"], "use start"), (&["--status"], "use --phase")]).to_string()
    }

    #[test]
    fn a_typo_is_corrected_a_guess_is_answered_and_the_rest_gets_nothing() {
        for (words, expected, misleading) in [
            ("x lsit", "'list'", "erase"),
            ("x list --limti 1", "'--limit'", "stale"),
            ("x serve", "tip: use start", "erase"),
            ("x list --status", "tip: use --phase", "stale"),
            ("x job serve", "unrecognized", "use start"),
            ("x release", "unrecognized", "erase"),
            ("x list --start", "unexpected", "stale"),
        ] {
            let text = tips(words);
            assert!(text.contains(expected) && !text.contains(misleading), "{words}: {text}");
        }
    }
}
