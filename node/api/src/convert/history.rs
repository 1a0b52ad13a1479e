//! Converts the history of leases and the cluster's events for clients.

use atelier_proto::client::v1 as wire;
use atelier_state::events::Event;
use atelier_state::history::{LeaseEnd, LeaseRecord};
use atelier_state::{JobId, State};

pub(super) fn leases(state: &State, job: JobId) -> Vec<wire::LeaseRecord> {
    let convert = |record: &LeaseRecord| wire::LeaseRecord {
        number: record.number,
        node: record.node.0,
        token: record.token.0,
        started_ms: record.started_ms,
        ended_ms: record.ended_ms,
        cause: record.end.map_or("", LeaseEnd::code).to_owned(),
        resumed_image: record.resumed.0,
        resumed_step: record.resumed.1,
    };
    state.lease_history(job).iter().map(convert).collect()
}

pub(crate) fn events(state: &State) -> Vec<wire::ClusterEvent> {
    let convert = |event: &Event| wire::ClusterEvent {
        kind: event.kind.code().to_owned(),
        node: event.node.0,
        region: event.region.clone(),
        cause: event.cause.clone(),
        count: event.count,
        first_ms: event.first_ms,
        last_ms: event.last_ms,
        ended_ms: event.ended_ms,
    };
    state.events().map(convert).collect()
}
