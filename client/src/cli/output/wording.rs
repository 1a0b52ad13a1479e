//! Chooses between the words for a person and the released ones, which scripts match in a pipe.

use std::fmt::Display;
use std::io::IsTerminal;

use atelier_client::{ArchiveState, Phase};

/// The names of columns and rows that a terminal shows in the manual's words.
const NAMES: [(&str, &str); 3] =
    [("leased", "running"), ("leases", "running"), ("archive", "kept")];

/// The wording for one output stream.
#[derive(Clone, Copy)]
pub(crate) struct Wording {
    is_terminal: bool,
}

impl Wording {
    #[cfg(test)]
    pub(crate) const PIPE: Self = Self { is_terminal: false };

    pub(crate) fn stdout() -> Self {
        Self { is_terminal: std::io::stdout().is_terminal() }
    }

    pub(crate) fn stderr() -> Self {
        Self { is_terminal: std::io::stderr().is_terminal() }
    }

    pub(crate) fn choose<'a>(self, for_person: &'a str, released: &'a str) -> &'a str {
        if self.is_terminal { for_person } else { released }
    }

    /// Returns a number with the words that agree with it, such as `1 job was`.
    pub(crate) fn count(self, number: impl Display, one: &str, many: &str) -> String {
        let number = number.to_string();
        format!("{number} {}", if number == "1" { self.choose(one, many) } else { many })
    }

    pub(crate) fn jobs(self, number: impl Display) -> String {
        self.count(number, "job", "jobs")
    }

    pub(crate) fn name(self, released: &str) -> &str {
        let known = NAMES.into_iter().find(|(name, _)| *name == released);
        known.map_or(released, |(_, for_person)| self.choose(for_person, released))
    }

    pub(crate) fn phase(self, phase: Phase) -> String {
        self.name(&phase.to_string()).to_owned()
    }

    pub(crate) fn kept(self, state: ArchiveState) -> String {
        let for_person = match state {
            ArchiveState::NotKept => "no",
            ArchiveState::Archived => "in object storage",
            _ => "in the cluster",
        };
        self.choose(for_person, &state.to_string()).to_owned()
    }
}

/// As [`Wording::count`], for a note or an error.
pub(crate) fn count(number: impl Display, one: &str, many: &str) -> String {
    Wording::stderr().count(number, one, many)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_gets_the_manuals_words_and_a_pipe_the_released_ones() {
        let words = |is_terminal| {
            let wording = Wording { is_terminal };
            let kept = wording.kept(ArchiveState::Archived);
            [wording.jobs(1), wording.jobs(11), wording.phase(Phase::Leased), kept]
        };
        assert_eq!(words(true), ["1 job", "11 jobs", "running", "in object storage"]);
        assert_eq!(words(false), ["1 jobs", "11 jobs", "leased", "archived"]);
    }
}
