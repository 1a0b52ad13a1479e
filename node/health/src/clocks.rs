//! Detects clock skew by comparing each clock with the majority.

use crate::thresholds::SKEW_WARN_MS;
use crate::{passed, text, warning};
use atelier_proto::client::v1::Finding;

/// What the nodes' clocks say together.
pub(crate) struct Clocks {
    /// How far most clocks are ahead of the observer's; `None` unless a majority of at least two
    /// agrees.
    most_ms: Option<i64>,
}

impl Clocks {
    /// Compares how far each node's clock is ahead of the observer's, in milliseconds.
    pub(crate) fn of(peers_ms: impl Iterator<Item = i64>) -> Self {
        let mut peers_ms: Vec<i64> = peers_ms.collect();
        peers_ms.sort_unstable();
        let median = peers_ms.get(peers_ms.len() / 2).copied();
        let agree = |median: &i64| {
            let near = peers_ms.iter().filter(|one| one.abs_diff(*median) <= SKEW_WARN_MS).count();
            near > 1 && 2 * near > peers_ms.len()
        };
        Self { most_ms: median.filter(agree) }
    }

    pub(crate) fn of_the_observer(&self) -> Option<Finding> {
        let off_ms = self.most_ms.filter(|most| most.unsigned_abs() > SKEW_WARN_MS)?;
        let found = text::skew_of_observer(format!("{:+}", off_ms.saturating_neg()));
        Some(warning(text::check_clock(), found, text::fix_wrong_clock()))
    }

    pub(crate) fn of_a_node(&self, ahead_ms: i64) -> Finding {
        let off_ms = ahead_ms.saturating_sub(self.most_ms.unwrap_or(0));
        let (found, fix) = match self.most_ms {
            Some(_) => (text::skew_from_majority(format!("{off_ms:+}")), text::fix_wrong_clock()),
            None => (text::skew_from_observer(format!("{off_ms:+}")), text::fix_clock()),
        };
        match off_ms.unsigned_abs() > SKEW_WARN_MS {
            true => warning(text::check_clock(), found, fix),
            false => passed(text::check_clock(), found),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::level;

    /// Whether this machine is told to be wrong, and which peers are.
    fn wrong(peers_ms: &[i64]) -> (bool, Vec<usize>) {
        let clocks = Clocks::of(peers_ms.iter().copied());
        let off = |at: &usize| level(&clocks.of_a_node(peers_ms[*at])) == "warn";
        (clocks.of_the_observer().is_some(), (0..peers_ms.len()).filter(off).collect())
    }

    #[test]
    fn the_clock_that_most_do_not_agree_with_is_wrong() {
        assert_eq!(wrong(&[20, -30, 5]), (false, vec![]));
        assert_eq!(wrong(&[20, 3_600_000, 5]), (false, vec![1]));
        assert_eq!(wrong(&[-9_000, -9_010, -8_990]), (true, vec![]), "this machine's alone");
        assert_eq!(wrong(&[0, -9_010, -8_990]), (true, vec![0]), "this machine is a peer's");
        assert_eq!(wrong(&[0, 9_000]), (false, vec![1]), "nobody can tell whose");
        assert_eq!(wrong(&[9_000]), (false, vec![0]), "nobody can tell whose");
        assert_eq!(wrong(&[]), (false, vec![]));
    }
}
