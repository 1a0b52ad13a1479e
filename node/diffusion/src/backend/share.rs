//! One budget of host memory for engine processes that load at the same time.
//!
//! Each would otherwise plan with all the memory that is free. They need not communicate: each
//! finds the largest number of equal shares that the model fits into, and loads if one is its own.

use std::fmt;
use std::str::FromStr;
use std::sync::OnceLock;

use super::host;
use crate::plan::PlanError;

const FEWER_ENGINES: &str = "that is this engine's share of the host's memory; start fewer engines with --device, or use smaller GGUF files";

static OF_PROCESS: OnceLock<HostShare> = OnceLock::new();

/// An engine's place among those that share a host's memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostShare {
    /// Below `engines`. If not all engines fit, those with the lowest indexes load.
    index: u16,
    engines: u16,
    /// What was free before any of them loaded.
    budget_bytes: u64,
}

impl HostShare {
    /// Returns a share of the memory that is free now for each of some engines.
    pub fn divide(engines: u16) -> impl Iterator<Item = Self> {
        let budget_bytes = host::free_memory().unwrap_or(0);
        (0..engines).map(move |index| Self { index, engines, budget_bytes })
    }

    /// Limits every [`crate::AnyPipeline`] that this process plans or loads. Only the first call counts.
    pub fn apply_to_process(self) {
        OF_PROCESS.get_or_init(|| self);
    }

    fn fit<T>(
        self,
        free_bytes: u64,
        plan: impl Fn(u64) -> Result<T, PlanError>,
    ) -> Result<T, PlanError> {
        // Other programs may have freed or taken memory since the budget was measured.
        let budget_bytes = self.budget_bytes.max(free_bytes);
        let among = |engines: u16| plan(free_bytes.min(budget_bytes / u64::from(engines)));

        let fewest = self.index + 1;
        let fitting = (fewest..=self.engines).rev().map(among).find(Result::is_ok);
        fitting.unwrap_or_else(|| among(fewest)).map_err(|error| {
            let fits_alone = self.index > 0 && plan(budget_bytes).is_ok();
            if fits_alone { PlanError { advice: FEWER_ENGINES, ..error } } else { error }
        })
    }
}

/// Calls `plan` with the host memory that this process may use, where that is known.
pub(super) fn fit<T>(plan: impl Fn(Option<u64>) -> Result<T, PlanError>) -> Result<T, PlanError> {
    match (OF_PROCESS.get(), host::free_memory()) {
        (Some(share), Some(free_bytes)) => share.fit(free_bytes, |bytes| plan(Some(bytes))),
        (_, free_bytes) => plan(free_bytes),
    }
}

impl fmt::Display for HostShare {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "{}/{}:{}", self.index, self.engines, self.budget_bytes)
    }
}

impl FromStr for HostShare {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let (index, rest) = text.split_once('/')?;
            let (engines, bytes) = rest.split_once(':')?;
            Some(Self {
                index: index.parse().ok()?,
                engines: engines.parse().ok()?,
                budget_bytes: bytes.parse().ok()?,
            })
        };
        let share = parse().filter(|share| share.index < share.engines);
        share.ok_or_else(|| {
            format!("share is {text}, expected INDEX/ENGINES:BYTES, such as 0/2:1000")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns what each of three engines with a budget of 30 bytes may use, or why it does not load.
    fn check(needed: u64, free_bytes: u64) -> [Result<u64, &'static str>; 3] {
        let plan = |available| match needed <= available {
            true => Ok(available),
            false => Err(PlanError { needed, available, advice: "too large" }),
        };
        [0, 1, 2].map(|index| {
            let share = HostShare { index, engines: 3, budget_bytes: 30 };
            share.fit(free_bytes, plan).map_err(|error| error.advice)
        })
    }

    #[test]
    fn as_many_engines_load_as_fit_into_equal_shares() {
        assert_eq!(check(10, 30), [Ok(10); 3]);
        assert_eq!(check(11, 30), [Ok(15), Ok(15), Err(FEWER_ENGINES)]);
        assert_eq!(check(31, 30), [Err("too large"); 3]);
    }

    #[test]
    fn a_restarted_engine_has_its_share_as_far_as_that_is_free() {
        assert_eq!(check(8, 12), [Ok(10); 3]);
        assert_eq!(check(8, 9), [Ok(9); 3]);
        assert_eq!(check(11, 60), [Ok(20); 3]);
    }
}
