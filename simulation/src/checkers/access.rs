//! A caller that has lost its access can write nothing, and read only within the documented window.

use super::ensure;

/// How long a node that is cut off may serve reads (docs/reference/security.md), plus the
/// latency of the leader's last confirmation.
const WINDOW_MS: u64 = 60_000 + 2_000;

/// What one machine has told one caller since its access was withdrawn.
#[derive(Debug)]
pub(crate) struct Withdrawn {
    /// When the operator was told.
    at_ms: u64,
    has_refused: bool,
}

impl Withdrawn {
    pub(crate) fn new(at_ms: u64) -> Withdrawn {
        Withdrawn { at_ms, has_refused: false }
    }

    pub(crate) fn refused(&mut self) {
        self.has_refused = true;
    }

    /// Checks a read that was sent at `sent_ms`, and served by a process from `started_ms`.
    pub(crate) fn served(&self, sent_ms: u64, started_ms: u64) -> Result<(), String> {
        ensure(!self.has_refused, || "it had refused that caller before".to_owned())?;
        ensure(started_ms < self.at_ms, || "it started after the access was withdrawn".to_owned())?;
        let late_ms = sent_ms.saturating_sub(self.at_ms);
        ensure(late_ms <= WINDOW_MS, || format!("the access was withdrawn {late_ms} ms before"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_running_node_that_has_not_heard_may_serve_and_only_for_a_minute() {
        let mut withdrawn = Withdrawn::new(10_000);
        assert_eq!(withdrawn.served(70_000, 0), Ok(()));
        assert!(withdrawn.served(80_000, 0).is_err());
        assert!(withdrawn.served(12_000, 11_000).is_err());
        withdrawn.refused();
        assert!(withdrawn.served(11_000, 0).is_err());
    }
}
