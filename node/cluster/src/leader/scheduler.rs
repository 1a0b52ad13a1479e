//! Assigns queued jobs to live workers.
//!
//! Owns the decision when; `atelier_state::placement` owns which job goes where.

use crate::liveness::Liveness;
use atelier_ports::view::View;
use atelier_state::command::Command;
use atelier_state::placement::place_by_models;
use atelier_state::roster::{Node, NodeId};
use atelier_state::state::State;
use std::collections::BTreeSet;
use std::time::Duration;

/// The scheduler of one leadership. It keeps no decision between rounds: the loop shows it no view
/// that lacks its earlier ones.
#[derive(Debug, Default)]
pub struct Scheduler {
    // As of the last round.
    trusted: BTreeSet<NodeId>,
    seen: State,
}

impl Scheduler {
    /// Returns at most `limit` Assigns, none to a node that is shunned.
    pub fn decide(
        &mut self,
        now: Duration,
        view: &View,
        liveness: &Liveness,
        shunned: &BTreeSet<NodeId>,
        limit: usize,
    ) -> Vec<Command> {
        let trusted = view.state.nodes().filter(|(id, node)| {
            !shunned.contains(id) && can_work(now, &view.state, liveness, *id, node)
        });
        self.trusted = trusted.map(|(id, _)| id).collect();
        self.assign(view, limit)
    }

    /// As [`Scheduler::decide`], but judges again only the nodes whose leases have changed.
    pub(super) fn follow(
        &mut self,
        now: Duration,
        view: &View,
        liveness: &Liveness,
        shunned: &BTreeSet<NodeId>,
        limit: usize,
    ) -> Vec<Command> {
        for id in view.state.changed_leaseholders(&self.seen) {
            let node = view.state.node(id).filter(|_| !shunned.contains(&id));
            if node.is_some_and(|node| can_work(now, &view.state, liveness, id, node)) {
                self.trusted.insert(id);
            } else {
                self.trusted.remove(&id);
            }
        }
        self.assign(view, limit)
    }

    fn assign(&mut self, view: &View, limit: usize) -> Vec<Command> {
        self.seen = view.state.clone();
        if view.state.queued_count() == 0 {
            return Vec::new();
        }
        let assigns =
            place_by_models(&view.state, &self.trusted, limit, atelier_engine::pool::models_of);
        assigns.into_iter().map(Command::Assign).collect()
    }

    /// Names those who may be given work, as of the last round.
    pub fn trusted(&self) -> &BTreeSet<NodeId> {
        &self.trusted
    }
}

fn can_work(now: Duration, state: &State, liveness: &Liveness, id: NodeId, node: &Node) -> bool {
    // An attempt that is no lease any more holds its engine up to the next step; others would wait
    // for it.
    let is_held = || {
        let lingering = liveness.lingering(id, state);
        lingering > 0 && state.leased_count_of(id) + lingering >= node.slots as usize
    };
    liveness.is_available(now, id, node) && !is_held()
}
