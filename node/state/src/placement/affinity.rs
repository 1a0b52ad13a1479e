//! Which worker of a ComfyUI pool has a workflow's models loaded, going by its last job.

use crate::job::{Job, JobId};
use crate::lists::PhaseKind;
use crate::reply::LogIndex;
use crate::roster::NodeId;
use crate::state::State;
use std::cell::OnceCell;
use std::collections::BTreeMap;

/// Succeeded jobs that are searched for the last one of each worker.
const SEARCHED_MAX: usize = 256;

/// Returns a hash of the models that a job loads; 0 if it loads none.
pub type ModelsOf = fn(&Job) -> u64;

/// The last models of each worker of one queue, found when a job first asks.
pub(super) struct Affinity<'a> {
    state: &'a State,
    models_of: ModelsOf,
    last: OnceCell<BTreeMap<NodeId, (u64, LogIndex)>>,
}

impl<'a> Affinity<'a> {
    pub(super) fn new(state: &'a State, models_of: ModelsOf) -> Affinity<'a> {
        Affinity { state, models_of, last: OnceCell::new() }
    }

    /// Returns whether a worker has a job's models, and when it last used any.
    pub(super) fn of(&self, job: &Job) -> impl Fn(NodeId) -> (bool, LogIndex) {
        let models = (self.models_of)(job);
        let pool = job.submit.pool().filter(|_| models != 0);
        let last = pool.map(|pool| self.last.get_or_init(|| self.search(pool)));
        move |node| match last.and_then(|last| last.get(&node)) {
            Some((loaded, used)) => (*loaded == models, *used),
            None => (false, LogIndex(0)),
        }
    }

    fn search(&self, pool: &str) -> BTreeMap<NodeId, (u64, LogIndex)> {
        let succeeded = self.state.select_pool(pool, None, [PhaseKind::Succeeded].into());
        let mut last = BTreeMap::new();
        for job in succeeded.finished_before((LogIndex(u64::MAX), JobId(0))).take(SEARCHED_MAX) {
            if let (Some(node), models @ 1..) = (job.last_node, (self.models_of)(job)) {
                last.entry(node).or_insert((models, job.finished));
            }
        }
        last
    }
}
