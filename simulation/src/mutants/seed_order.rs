//! The order in which seeds are tried for a planted bug. It saves time, and leaves out no seed.

use super::{Bug, Entry};
use std::collections::BTreeMap;

/// Which bugs' code each seed has reached, in runs that broke no property.
#[derive(Debug, Default)]
pub(super) struct SeedOrder {
    reached: BTreeMap<(&'static str, u64), Vec<u8>>,
}

impl SeedOrder {
    pub(super) fn record(&mut self, entry: &Entry, seed: u64, reached: Vec<u8>) {
        self.reached.insert((entry.world.name(), seed), reached);
    }

    /// Returns the seeds 1 to `count`: the hint first, and those that missed the bug's code last.
    pub(super) fn seeds(&self, entry: &Entry, count: u64, hint: Option<u64>) -> Vec<u64> {
        let mut seeds: Vec<u64> = (1..=count).collect();
        seeds.sort_by_key(|&seed| (Some(seed) != hint, self.missed(entry, seed)));
        seeds
    }

    fn missed(&self, entry: &Entry, seed: u64) -> bool {
        let bug = match entry.bug {
            Bug::Product(bug) => bug as u8,
            Bug::Feature(bug) => bug as u8,
            Bug::Client(_) => return false,
        };
        self.reached.get(&(entry.world.name(), seed)).is_some_and(|bugs| !bugs.contains(&bug))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutants::all;
    use atelier_state::mutants::FeatureBug;

    #[test]
    fn every_seed_is_tried_once_and_the_likely_ones_first() {
        let entry = all().find(|entry| entry.name == "chat-restarts").expect("a bug");
        let of_core_rig = all().find(|entry| entry.name == "leased-twice").expect("a bug");
        let mut order = SeedOrder::default();
        order.record(entry, 1, vec![FeatureBug::StarLimitIgnored as u8]);
        order.record(entry, 2, vec![FeatureBug::ChatRestarts as u8]);
        order.record(of_core_rig, 3, Vec::new());

        assert_eq!(order.seeds(entry, 5, Some(4)), [4, 2, 3, 5, 1]);
        assert_eq!(order.seeds(entry, 3, Some(4)), [2, 3, 1]);
    }
}
