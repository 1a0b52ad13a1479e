//! The check of the erasures in progress.

use crate::erasures::awaited_members;
use atelier_health::{text, warning};
use atelier_ports::RaftStatus;
use atelier_proto::client::v1 as wire;
use atelier_state::State;

/// An erasure that takes longer is reported.
const WARN_MINUTES: u64 = 30;

/// Returns nothing unless an erasure is overdue.
pub(crate) fn check(state: &State, status: &RaftStatus, now_ms: u64) -> Option<wire::Finding> {
    let erasures = &state.cluster().erasures;
    let oldest = erasures.values().min_by_key(|erasure| erasure.begun)?;
    let minutes = now_ms.saturating_sub(oldest.begun_ms) / 60_000;
    let nodes = Vec::from_iter(awaited_members(oldest, status).iter().map(u64::to_string));

    let found = text::erasure_waits(erasures.len(), minutes, nodes.join(", "));
    (minutes >= WARN_MINUTES).then(|| warning(text::check_erasures(), found, text::fix_erasure()))
}
