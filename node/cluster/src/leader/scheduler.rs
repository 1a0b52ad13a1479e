//! Assigns queued jobs to live workers.
//!
//! Owns the decision when; `atelier_state::placement` owns which job goes where.

use crate::liveness::Liveness;
use atelier_ports::view::View;
use atelier_state::command::Command;
use atelier_state::placement::place;
use atelier_state::roster::NodeId;
use std::collections::BTreeSet;
use std::time::Duration;

/// The scheduler of one leadership. It keeps no decision between rounds: the loop shows it no view
/// that lacks its earlier ones.
#[derive(Debug, Default)]
pub struct Scheduler {
    // As of the last round.
    trusted: BTreeSet<NodeId>,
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
        let alive = liveness.alive(now, &view.state);
        // An attempt that is no lease any more holds its engine up to the next step; others would wait for it.
        let held = |node: &&NodeId| {
            let slots = view.state.node(**node).map_or(0, |node| node.slots as usize);
            let lingering = liveness.lingering(**node, &view.state);
            lingering > 0 && view.state.leased_count_of(**node) + lingering >= slots
        };
        self.trusted = alive.difference(shunned).filter(|node| !held(node)).copied().collect();
        if view.state.queued_count() == 0 {
            return Vec::new();
        }
        place(&view.state, &self.trusted, limit).into_iter().map(Command::Assign).collect()
    }

    /// Names those who may be given work, as of the last round.
    pub fn trusted(&self) -> &BTreeSet<NodeId> {
        &self.trusted
    }
}
