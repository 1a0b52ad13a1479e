//! The canonical encoding of regions and worker health.

use super::Encoder;
use crate::regions::{Drill, RegionSwitch, Regions, WorkerHealth};

impl Encoder {
    pub(super) fn regions(&mut self, regions: &Regions) {
        let Regions {
            primary,
            active,
            is_configured,
            last_switch,
            relapses,
            last_drill,
            workers,
            unresponsive,
        } = regions;
        self.text(primary);
        self.text(active);
        self.tags(&[u64::from(*is_configured), u64::from(*relapses)]);
        self.list(last_switch, |out, RegionSwitch { from, cause, at_ms }| {
            out.text(from);
            out.tags(&[*cause as u64, *at_ms]);
        });
        self.list(last_drill, |out, Drill { target, passed, rto_ms, at_ms }| {
            out.text(target);
            out.tags(&[u64::from(*passed), *rto_ms, *at_ms]);
        });
        self.list(
            workers,
            |out, (node, WorkerHealth { cost_ns, breaker_open, responds_slowly })| {
                out.tags(&[
                    node.0,
                    *cost_ns,
                    u64::from(*breaker_open),
                    u64::from(*responds_slowly),
                ]);
            },
        );
        self.list(unresponsive, |out, node| out.number(node.0));
    }
}
