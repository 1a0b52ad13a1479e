//! Converts the queues and the requests of served models.

use atelier_proto::client::v1 as wire;
use atelier_proto::peer::v1::RelayTicket;
use atelier_state::{Job, State};
use prost::Message;

/// Returns the path of a request to a served model; empty for an image job.
pub(super) fn path(job: &Job) -> String {
    let ticket = job.submit.queue.as_ref().map(|_| RelayTicket::decode(&*job.submit.parameters));
    ticket.and_then(Result::ok).map(|ticket| ticket.path).unwrap_or_default()
}

/// Describes the queue of each served model.
pub(crate) fn served_queues(state: &State) -> Vec<wire::ServedQueue> {
    let queue = |model: &str| {
        let (counts, nodes) = (state.queue_counts(Some(model)), || state.nodes_of(Some(model)));
        wire::ServedQueue {
            model: model.to_owned(),
            queued: counts.queued as u64,
            delayed: counts.delayed as u64,
            leased: counts.leased as u64,
            oldest_ms: counts.oldest_ms,
            jobs_max: state.queue_jobs_max(Some(model)) as u64,
            slots: nodes().filter(|(_, it)| it.is_open()).map(|(_, it)| it.slots).sum(),
            nodes: nodes().map(|(id, _)| id.0).collect(),
        }
    };
    state.served_queues().into_iter().map(queue).collect()
}
