//! Reports what was skipped or ignored in a batch file.

use std::collections::BTreeSet;

use crate::cli::output::text::note;

/// Distinct warnings that are remembered. Further ones are printed each time.
const REMEMBERED_MAX: usize = 1_000;

#[derive(Default)]
pub(in crate::cli::job::submit) struct Notes {
    /// Set for the second reading of a file.
    is_muted: bool,
    printed: BTreeSet<String>,
    comments: u64,
}

impl Notes {
    pub(super) fn new(is_muted: bool) -> Self {
        Self { is_muted, ..Self::default() }
    }

    /// Prints a warning about a line or item, unless an earlier one had the same.
    pub(in crate::cli::job::submit) fn warn(&mut self, unit: &str, number: u64, message: &str) {
        if self.is_muted || self.printed.contains(message) {
            return;
        }
        note(&format!("warning: {unit} {number}: {message}"));
        if self.printed.len() < REMEMBERED_MAX {
            self.printed.insert(message.to_owned());
        }
    }

    pub(super) fn count_comment(&mut self) {
        self.comments += 1;
    }

    pub(super) fn finish(self) {
        let lines = if self.comments == 1 { "line" } else { "lines" };
        if self.comments > 0 && !self.is_muted {
            note(&format!("{} comment {lines} skipped", self.comments));
        }
    }
}
