//! Converts the requests of served models.

use atelier_proto::peer::v1::RelayTicket;
use atelier_state::Job;
use prost::Message;

/// Returns the path of a request to a served model; empty for an image job.
pub(super) fn path(job: &Job) -> String {
    let ticket = job.submit.queue.as_ref().map(|_| RelayTicket::decode(&*job.submit.parameters));
    ticket.and_then(Result::ok).map(|ticket| ticket.path).unwrap_or_default()
}
