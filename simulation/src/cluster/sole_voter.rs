//! Plans of the smallest cluster: one voter, which learners join while it runs.

use super::plan::{Act, ActKind, FaultKind, Plan, Shape};
use crate::world::Rng;

impl Plan {
    /// Leaves one voter, and replaces the operator's acts with the arrival of one or two learners.
    pub(super) fn with_sole_voter(mut self, rng: &mut Rng) -> Plan {
        self.shape = Shape { peers: 1, spares: rng.between(1..=2), level: 0, ..self.shape };
        let machines = self.shape.machines();

        self.acts.clear();
        for comes in 2..=machines {
            let at_ms = rng.between(2_000..=self.shape.heal_ms / 2);
            self.acts.push(Act { at_ms, kind: ActKind::Join { comes } });
        }
        self.acts.sort_by_key(|act| act.at_ms);

        for deed in &mut self.deeds {
            deed.peer = deed.peer.min(1);
        }
        self.faults.retain(|fault| {
            let exists = fault.kind.machines().iter().all(|machine| *machine <= machines);
            exists && !needs_other_voters(fault.kind)
        });
        self
    }
}

/// Whether only the other voters can expose a fault: a disk that was rolled back, or a wrong clock.
fn needs_other_voters(kind: FaultKind) -> bool {
    matches!(kind, FaultKind::OldDisk { .. } | FaultKind::Skew { .. })
}
