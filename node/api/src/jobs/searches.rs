//! Remembers the matches of recent searches, which clients repeat every few seconds.
//!
//! A repeat examines only the jobs that have changed since, and its result is exact.

use crate::JobFilter;
use atelier_state::lists::{PhaseKind, Selection};
use atelier_state::{Job, JobId, State};
use std::collections::{BTreeSet, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Remembered searches; a further one replaces the least recently used.
const SEARCHES_MAX: usize = 64;
/// A search with at most so many matches remembers them, because its page would visit most jobs.
const IDS_MAX: usize = 4_096;
/// A search holds on to a past state, so it is dropped after this time without a repeat.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// The jobs that a list has.
#[derive(Clone, PartialEq)]
pub(crate) struct Search {
    pub(crate) served_model: String,
    pub(crate) pool: String,
    pub(crate) tenant: Option<String>,
    pub(crate) phases: BTreeSet<PhaseKind>,
    pub(crate) filter: JobFilter,
}

/// What a search finds in one state.
#[derive(Clone)]
pub(crate) struct Matches {
    pub(crate) total: u64,
    /// `None` if there have been more than [`IDS_MAX`].
    pub(crate) ids: Option<BTreeSet<JobId>>,
}

/// The recent searches of one node, the least recently used first.
#[derive(Default)]
pub(crate) struct Searches(Mutex<VecDeque<Remembered>>);

struct Remembered {
    search: Search,
    state: State,
    matches: Matches,
    used_at: Duration,
}

impl Searches {
    pub(crate) fn find(&self, state: &State, search: &Search, now: Duration) -> Matches {
        let earlier = {
            let recent = self.lock();
            let earlier = recent.iter().find(|it| it.search == *search);
            earlier.map(|it| (it.state.clone(), it.matches.clone()))
        };
        let matches = match earlier {
            Some((before, matches)) => search.update(matches, &before, state),
            None => search.run(state),
        };

        let mut recent = self.lock();
        recent.retain(|it| it.search != *search);
        let (search, state) = (search.clone(), state.clone());
        recent.push_back(Remembered { search, state, matches: matches.clone(), used_at: now });
        if recent.len() > SEARCHES_MAX {
            recent.pop_front();
        }
        matches
    }

    pub(crate) fn expire(&self, now: Duration) {
        self.lock().retain(|it| now < it.used_at + IDLE_MAX);
    }

    pub(crate) fn clear(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Remembered>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Search {
    /// Selects the jobs that the filter then narrows.
    pub(crate) fn select<'a>(&self, state: &'a State) -> Selection<'a> {
        let (tenant, phases) = (self.tenant.as_deref(), self.phases.clone());
        let served = Some(self.served_model.as_str()).filter(|model| !model.is_empty());
        match self.pool.as_str() {
            "" => state.select(served, tenant, phases),
            pool => state.select_pool(pool, tenant, phases),
        }
    }

    fn run(&self, state: &State) -> Matches {
        let mut matches = Matches { total: 0, ids: Some(BTreeSet::new()) };
        let jobs = self.select(state).accepted_before(u64::MAX);
        jobs.filter(|job| self.filter.matches(job)).for_each(|job| matches.insert(job.id()));
        matches
    }

    fn update(&self, mut matches: Matches, before: &State, after: &State) -> Matches {
        let selections = [before, after].map(|state| self.select(state));
        let is_match = |selection: &Selection<'_>, job: Option<&Job>| {
            job.is_some_and(|job| selection.contains(job) && self.filter.matches(job))
        };

        for id in before.changed_jobs(after) {
            if is_match(&selections[0], before.job(id)) {
                matches.remove(id);
            }
            if is_match(&selections[1], after.job(id)) {
                matches.insert(id);
            }
        }
        matches
    }
}

impl Matches {
    fn insert(&mut self, id: JobId) {
        self.total += 1;
        self.ids.take_if(|ids| ids.insert(id) && ids.len() > IDS_MAX);
    }

    fn remove(&mut self, id: JobId) {
        self.total -= 1;
        if let Some(ids) = &mut self.ids {
            ids.remove(&id);
        }
    }
}
