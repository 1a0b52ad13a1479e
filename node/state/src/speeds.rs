//! The workers' measured costs in order, so that comparing one with its class walks no other.

use crate::roster::{Node, NodeId};
use crate::state::State;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Ascending costs by class, then by served model. No list or map in it is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Speeds(BTreeMap<String, BTreeMap<Option<Arc<str>>, Vec<u64>>>);

impl Speeds {
    /// Whether a node of this index is `factor` times slower than half of the others like it.
    pub(crate) fn is_slow(&self, node: &Node, cost_ns: u64, factor: u64) -> bool {
        if cost_ns == 0 || factor == 0 {
            return false;
        }
        let costs = &self.0[&node.class][&node.serves];
        let is_faster = |other: &u64| other.saturating_mul(factor) <= cost_ns;
        let faster = costs.partition_point(is_faster) - usize::from(is_faster(&cost_ns));
        faster > 0 && 2 * faster >= costs.len() - 1
    }

    /// Counts the measured workers of a class.
    pub(crate) fn count_of(&self, class: &str) -> usize {
        self.0.get(class).map_or(0, |queues| queues.values().map(Vec::len).sum())
    }
}

/// Every change of a node's cost, class or served model lies between these two.
impl State {
    pub(crate) fn unindex_speed(&mut self, id: NodeId) {
        let cost_ns = self.regions.worker(id).cost_ns;
        let Some(node) = self.nodes.get(&id).filter(|_| cost_ns > 0) else { return };
        let classes = &mut Arc::make_mut(&mut self.speeds).0;
        let queues = classes.get_mut(&node.class).expect("its class is indexed");
        let costs = queues.get_mut(&node.serves).expect("its queue is indexed");
        costs.remove(costs.binary_search(&cost_ns).expect("its cost is indexed"));
        queues.retain(|_, costs| !costs.is_empty());
        if queues.is_empty() {
            classes.remove(&node.class);
        }
    }

    pub(crate) fn index_speed(&mut self, id: NodeId) {
        let cost_ns = self.regions.worker(id).cost_ns;
        let Some(node) = self.nodes.get(&id).filter(|_| cost_ns > 0) else { return };
        let queues = Arc::make_mut(&mut self.speeds).0.entry(node.class.clone()).or_default();
        let costs = queues.entry(node.serves.clone()).or_default();
        costs.insert(costs.partition_point(|other| *other < cost_ns), cost_ns);
    }
}
