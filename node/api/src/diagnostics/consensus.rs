//! Reports the faults of the consensus that Raft's status does not show.

use crate::error::unavailable;
use crate::messages::errors;
use crate::replica::Replica;
use atelier_health::node::timers_for;
use atelier_health::{failure, text, warning};
use atelier_ports::log::Diagnosis;
use atelier_proto::client::v1::{Finding, FindingLevel};
use atelier_state::NodeId;
use std::collections::BTreeSet;
use std::time::Duration;
use tonic::{Code, Status};

/// Returns the findings of a diagnosis, except for slow links, which an examination measures itself.
pub(super) fn findings(diagnosis: Diagnosis) -> Vec<Finding> {
    let Diagnosis { lasting_joint, clone, founding_delay, .. } = diagnosis;
    let joint = lasting_joint.map(|[old, new]| {
        let found = text::joint_configuration(listed(&old), listed(&new));
        failure(text::check_membership(), found, text::fix_joint_configuration())
    });
    let clone = clone
        .map(|place| warning(text::check_clone(), text::clone_started(place), text::fix_clone()));
    let founding = founding_delay.map(|reason| {
        let found = text::founding_delayed(reason);
        failure(text::check_membership(), found, text::fix_founding_delayed())
    });
    [joint, clone, founding].into_iter().flatten().collect()
}

fn listed(nodes: &BTreeSet<NodeId>) -> String {
    Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(", ")
}

impl Replica {
    /// Returns what keeps this node from committing, for a status.
    pub(crate) fn consensus_findings(&self) -> Vec<Finding> {
        let slow = self.slow_voter().map(|(node, round_trip)| {
            let [heartbeat, min, max, lease] = timers_for(round_trip);
            let found = text::round_trip_prevents_leader(node, round_trip.as_millis());
            failure(text::check_timing(), found, text::fix_raft_timing(heartbeat, min, max, lease))
        });
        let failures = findings(self.log.diagnosis()).into_iter();
        slow.into_iter().chain(failures.filter(|it| it.level() == FindingLevel::Fail)).collect()
    }

    /// Replaces UNAVAILABLE with its cause and remedy, if slow links leave this node without a leader.
    pub(crate) fn explain_unavailable(&self, status: Status) -> Status {
        if status.code() != Code::Unavailable {
            return status;
        }
        let Some((_, round_trip)) = self.slow_voter() else { return status };
        let [heartbeat, min, max, lease] = timers_for(round_trip);
        unavailable(
            errors::links_too_slow(round_trip.as_millis(), heartbeat, min, max, lease),
            None,
        )
    }

    /// One slow node is no reason to change the timers while the others have a leader.
    fn slow_voter(&self) -> Option<(NodeId, Duration)> {
        self.log.diagnosis().slow_voter.filter(|_| !self.raft_status().is_led())
    }
}
