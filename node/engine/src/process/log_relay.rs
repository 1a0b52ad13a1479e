//! Writes an engine's standard error to the node's log, each line at its own level.

use tracing::Level;

const TARGET: &str = "atelier::engine";
const LEVELS: [Level; 5] = [Level::ERROR, Level::WARN, Level::INFO, Level::DEBUG, Level::TRACE];

/// Relays the lines of one process.
pub(super) struct LogRelay {
    /// The last level that a line began with. A line without one may continue that message.
    level: Level,
}

impl LogRelay {
    pub(super) fn new() -> LogRelay {
        LogRelay { level: Level::INFO }
    }

    pub(super) fn write(&mut self, line: &str) {
        match self.parse(line) {
            (Level::ERROR, text) => tracing::error!(target: TARGET, "{text}"),
            (Level::WARN, text) => tracing::warn!(target: TARGET, "{text}"),
            (Level::INFO, text) => tracing::info!(target: TARGET, "{text}"),
            (Level::DEBUG, text) => tracing::debug!(target: TARGET, "{text}"),
            (_, text) => tracing::trace!(target: TARGET, "{text}"),
        }
    }

    fn parse<'a>(&mut self, line: &'a str) -> (Level, &'a str) {
        // Rust's runtime and the engine's `main` write these without a level.
        if line.starts_with("error: ") || line.contains(" panicked at ") {
            self.level = Level::ERROR;
        }

        let (word, text) = line.trim_start().split_once(' ').unwrap_or_default();
        let Some(level) = LEVELS.into_iter().find(|level| level.as_str() == word) else {
            return (self.level, line);
        };

        self.level = level;
        (level, text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_its_own_level_or_that_of_the_line_before() {
        let mut relay = LogRelay::new();

        assert_eq!(relay.parse("1 library loaded"), (Level::INFO, "1 library loaded"));
        assert_eq!(relay.parse(" WARN cuda: no kernel"), (Level::WARN, "cuda: no kernel"));
        assert_eq!(relay.parse("  in line 3"), (Level::WARN, "  in line 3"));
        assert_eq!(relay.parse("DEBUG vae: ERROR 0"), (Level::DEBUG, "vae: ERROR 0"));
        assert_eq!(relay.parse("thread 'main' panicked at a.rs:1:2:").0, Level::ERROR);
        assert_eq!(relay.parse("overflow").0, Level::ERROR);
        assert_eq!(LogRelay::new().parse("error: cannot load the model").0, Level::ERROR);
    }
}
