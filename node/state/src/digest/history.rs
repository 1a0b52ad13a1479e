//! The canonical encoding of the leases' history and of the cluster's events.

use super::Encoder;
use crate::events::Event;
use crate::history::{History, LeaseRecord};
use crate::state::State;

impl Encoder {
    /// Encodes what came with feature level 27.
    pub(super) fn recorded_facts(&mut self, state: &State) {
        self.list(state.requests.iter(), |out, (id, reply)| out.request(*id, reply));
        self.history(&state.history);
        self.list(&state.cluster.markers, |out, (location, marker)| {
            out.text(location);
            out.list(marker.writer(), |out, node| out.number(node.0));
        });
        self.list(state.keys.api_keys.iter(), |out, (job, key)| {
            out.bytes(&job.to_bytes());
            out.number(*key);
        });
    }

    fn history(&mut self, History { leases, events, term, below_admin }: &History) {
        self.list(leases.iter(), |out, (job, records)| {
            out.bytes(&job.to_bytes());
            out.list(records.iter().copied(), Encoder::lease_record);
        });
        self.list(events.iter(), |out, event| {
            let Event { kind, node, region, cause, count, first_ms, last_ms, ended_ms } = event;
            out.tags(&[*kind as u64, node.0, (*count).into(), *first_ms, *last_ms, *ended_ms]);
            out.text(region);
            out.text(cause);
        });
        self.number(*term);
        self.list(below_admin.iter(), |out, it| out.number((*it).into()));
    }

    fn lease_record(&mut self, record: LeaseRecord) {
        let LeaseRecord { number, node, token, started_ms, ended_ms, end, resumed } = record;
        self.tags(&[number.into(), node.0, token.0, started_ms, ended_ms]);
        self.tags(&[end.map_or(0, |end| end as u64), resumed.0.into(), resumed.1.into()]);
    }
}
