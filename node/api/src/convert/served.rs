//! Converts the requests of served models.

use atelier_proto::peer::v1::RelayTicket;
use atelier_state::Job;
use prost::Message;

/// Returns the path of a request to a served model; empty for any other job.
pub(super) fn path(job: &Job) -> String {
    let ticket = job.submit.is_transient().then(|| RelayTicket::decode(&*job.submit.parameters));
    ticket.and_then(Result::ok).map(|ticket| ticket.path).unwrap_or_default()
}
