//! Puts it into the event log when a peer takes the lead over from one that fell silent.

use atelier_cluster::proposer::Proposer;
use atelier_ports::tasks;
use atelier_ports::{Clock, Log};
use atelier_state::features;
use atelier_state::{Author, Command, NodeId, NoteAct, State};
use std::sync::Arc;
use std::time::Duration;

/// A shorter time without a leader is that of a planned transfer, which has a record of its own.
const SILENT_MIN: Duration = Duration::from_millis(500);
/// Records of this kind among those that are kept. With more the lead flaps, which the logs and an alert tell; the acts of
/// operators must not be lost over it.
const RECORDS_MAX: usize = 64;
/// For the record to be agreed upon.
const RECORD_WAIT: Duration = Duration::from_secs(5);
/// Starts the recorded action. Stored records are matched by it, so it must not change.
const ACT_PREFIX: &str = "take the lead over";

/// What a succession is told with.
#[derive(Clone)]
pub(super) struct Succession {
    pub(super) node: NodeId,
    pub(super) log: Arc<dyn Log>,
    pub(super) proposer: Proposer,
    pub(super) clock: Arc<dyn Clock>,
}

impl Succession {
    /// Notes who led before, and for how long nobody did. Returns at once; where the record fails, the log of this peer
    /// has it.
    pub(super) fn note(&self, from: NodeId, without: Duration) {
        let seconds = format!("{:.1}", without.as_secs_f64());
        tracing::info!(node = %self.node, from = %from, seconds, "took over leadership");
        let state = self.log.view_handle().state();
        if without < SILENT_MIN || state.features() < features::AUDITED_ACTIONS || flaps(&state) {
            return;
        }
        let act = format!("{ACT_PREFIX} from node {from}, after {seconds} s without a leader");
        let who = format!("node {}", self.node);
        let author = Author { who, why: String::new(), at_ms: self.clock.wall_ms() };
        let proposer = self.proposer.clone();
        drop(tasks::spawn(async move {
            let note = Command::NoteAct(NoteAct { act, author });
            if let Err(error) = proposer.propose_within(note, RECORD_WAIT).await {
                tracing::warn!(%error, "the event log lacks a change of the leader");
            }
        }));
    }
}

fn flaps(state: &State) -> bool {
    let is_one = |act: &str| act.starts_with(ACT_PREFIX);
    state.trail().filter(|record| is_one(&record.act)).count() >= RECORDS_MAX
}
