//! Detects clock skew by comparing each clock with the majority.

use atelier_client::FindingLevel;

use super::check::check;
use crate::cli::output::json::cluster::CheckView;

/// Clocks further apart than this confuse people who read times.
const SKEW_WARN_MS: u64 = 1_000;
/// What to do about one clock that is known to be wrong.
const SET: &str = "correct its clock, and run a time service there, such as chrony";

/// What the peers' clocks say together.
pub(super) struct Clocks {
    /// How far most peers' clocks are ahead of this machine's, in milliseconds; none where no two of them, or not most of all,
    /// agree: then nobody can tell who is wrong.
    most_ms: Option<i64>,
}

impl Clocks {
    /// Compares how far each peer's clock is ahead of this machine's, in milliseconds.
    pub(super) fn of(peers_ms: impl Iterator<Item = i64>) -> Self {
        let mut peers_ms: Vec<i64> = peers_ms.collect();
        peers_ms.sort_unstable();
        let median = peers_ms.get(peers_ms.len() / 2).copied();
        let agree = |median: &i64| {
            let near = peers_ms.iter().filter(|one| one.abs_diff(*median) <= SKEW_WARN_MS).count();
            near > 1 && 2 * near > peers_ms.len()
        };
        Self { most_ms: median.filter(agree) }
    }

    /// Says that it is this machine that is wrong.
    pub(super) fn here(&self) -> Option<CheckView> {
        let off_ms = self.most_ms.filter(|most| most.unsigned_abs() > SKEW_WARN_MS)?;
        let found = format!("this machine: {:+} ms relative to most nodes", -off_ms);
        Some(check(None, "clock", FindingLevel::Warn, found, SET))
    }

    /// Judges the clock of a peer that is ahead of this machine's by so much.
    pub(super) fn of_a_peer(&self, node: u64, ahead_ms: i64) -> CheckView {
        let (off_ms, than, fix) = match self.most_ms {
            Some(most) => (ahead_ms.saturating_sub(most), "most nodes", SET),
            None => (ahead_ms, "this machine", "run a time service, such as chrony, on both"),
        };
        let off = off_ms.unsigned_abs() > SKEW_WARN_MS;
        let (level, fix) = if off { (FindingLevel::Warn, fix) } else { (FindingLevel::Ok, "") };
        check(Some(node), "clock", level, format!("{off_ms:+} ms relative to {than}"), fix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether this machine is told to be wrong, and which peers are.
    fn wrong(peers_ms: &[i64]) -> (bool, Vec<usize>) {
        let clocks = Clocks::of(peers_ms.iter().copied());
        let off = |at: &usize| clocks.of_a_peer(1, peers_ms[*at]).level == "warn";
        (clocks.here().is_some(), (0..peers_ms.len()).filter(off).collect())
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
