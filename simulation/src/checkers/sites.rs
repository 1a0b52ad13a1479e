//! The loss of one site loses no image and no quorum, and a flapping site causes few switches.

use super::ensure;
use std::collections::{BTreeMap, BTreeSet};

/// How often the hold before a failback doubles.
pub const DOUBLINGS_MAX: u32 = 8;

/// Checks that an image, stored in these sites, survives the loss of any one.
///
/// # Errors
/// Fewer than two sites store it.
pub fn check_copies(job: u64, sites: &BTreeSet<&str>) -> Result<(), String> {
    ensure(sites.len() > 1, || format!("the image of job {job} is stored only in {sites:?}"))
}

/// Checks one set of voters, each with its site.
///
/// # Errors
/// A site has two votes.
pub fn check_votes<'a>(voters: impl IntoIterator<Item = (u64, &'a str)>) -> Result<(), String> {
    let mut sites = BTreeMap::new();
    voters.into_iter().try_for_each(|(node, site)| match sites.insert(site, node) {
        Some(other) => Err(format!("site {site} has two votes: nodes {other} and {node}")),
        None => Ok(()),
    })
}

/// Follows the active region during a run of less than an hour, in which every failure of the
/// primary but the first is a relapse.
///
/// The nth failover lasts at least 2^(n-1) holds, so the number of switches grows only with the
/// logarithm of the time for which the primary flaps.
#[derive(Debug)]
pub struct Switches<'a> {
    primary: &'a str,
    hold_ms: u64,
    failovers: u32,
    /// When the primary stopped being active; `None` while it is.
    left_ms: Option<u64>,
}

impl<'a> Switches<'a> {
    /// Starts with an active primary, whose first failback must wait for `hold_ms`.
    pub fn new(primary: &'a str, hold_ms: u64) -> Self {
        Switches { primary, hold_ms, failovers: 0, left_ms: None }
    }

    /// Checks a switch. One that the standby's failure has forced need not wait.
    ///
    /// # Errors
    /// The primary became active before its hold was over.
    pub fn see(&mut self, to: &str, at_ms: u64, is_forced: bool) -> Result<(), String> {
        if to != self.primary {
            self.failovers += u32::from(self.left_ms.is_none());
            self.left_ms.get_or_insert(at_ms);
            return Ok(());
        }
        let Some(left_ms) = self.left_ms.take() else { return Ok(()) };
        let (number, lasted_ms) = (self.failovers, at_ms.saturating_sub(left_ms));
        let hold_ms = self.hold_ms << DOUBLINGS_MAX.min(number - 1);
        ensure(is_forced || lasted_ms >= hold_ms, || {
            format!("failover {number} ended after {lasted_ms} ms, expected at least {hold_ms} ms")
        })
    }

    /// Returns how often the primary stopped being active.
    pub fn failovers(&self) -> u32 {
        self.failovers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_needs_two_sites_and_a_site_has_one_vote() {
        assert_eq!(check_copies(1, &["north", "witness"].into()), Ok(()));
        assert!(check_copies(1, &["north"].into()).is_err());
        assert_eq!(check_votes([(2, "south"), (3, "witness"), (4, "north")]), Ok(()));
        assert!(check_votes([(1, "north"), (3, "witness"), (4, "north")]).is_err());
    }

    #[test]
    fn the_second_failback_must_wait_twice_as_long_unless_it_is_forced() {
        let second = |at_ms, is_forced| {
            let mut switches = Switches::new("north", 1_000);
            for (to, at_ms) in [("south", 0), ("south", 500), ("north", 1_000), ("south", 5_000)] {
                assert_eq!(switches.see(to, at_ms, false), Ok(()));
            }
            switches.see("north", at_ms, is_forced).is_ok()
        };
        assert!(second(7_000, false));
        assert!(!second(6_999, false));
        assert!(second(5_001, true));
    }
}
