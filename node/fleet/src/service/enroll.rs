//! Gives a worker its id.

use super::access::{self, Credential};
use super::account::Rate;
use super::{Service, invalid, sanitize};
use atelier_proto::peer::v1 as pb;
use atelier_state::fleet::{Admission, Enrollment, FleetChange};
use atelier_state::limits::WORKERS_MAX;
use atelier_state::{Command, Refusal, Reply, State, validate};
use tonic::Status;

/// Of one key on this node. A whole fleet may start at once, but not leave and return without end.
const ENROLLMENTS: Rate = Rate { per_s: 20, burst: 2 * WORKERS_MAX as u64 };

impl Service {
    pub(super) async fn enroll(
        &self,
        credential: Credential,
        request: pb::EnrollRequest,
    ) -> Result<pb::EnrollReply, Status> {
        let (pb::EnrollRequest { nonce, host, region, features }, state) = (request, self.state());
        access::check_features(&state, features)?;
        sanitize::check_name("region", &region).map_err(invalid)?;
        let region = if region.is_empty() { self.default_region(&state) } else { region };
        let mut receipt_key = [0; 32];
        self.parts.entropy.fill(&mut receipt_key);
        let admission = Admission::new(credential.key(), receipt_key);
        let enrollment = Enrollment::new(admission, nonce, host.clone(), region);
        let command = Command::ChangeFleet(FleetChange::Enroll(enrollment));
        validate::check(&command).map_err(invalid)?;
        let fleet = state.fleet();
        if fleet.admissions.len() >= WORKERS_MAX && !fleet.ephemeral.values().any(|it| *it == nonce)
        {
            return Err(roster_full());
        }
        self.count_enrollment(&state, credential.key())?;
        drop(state);
        let node = match self.propose(command).await?.1 {
            Reply::NodeAllocated { node } => node,
            Reply::Refused(Refusal::RosterFull) => return Err(roster_full()),
            Reply::Refused(Refusal::AccessRevoked) => return Err(access::unknown_key()),
            other => return Err(Status::internal(format!("the enrolment got {other:?}"))),
        };
        tracing::info!(worker = %node, host, "a worker has enrolled");
        let state = self.state();
        let region = state.node(node).and_then(|node| node.region()).unwrap_or_default();
        Ok(pb::EnrollReply {
            node: node.0,
            cluster: self.parts.cluster.clone(),
            region: region.to_owned(),
            lease_ms: u64::try_from(self.parts.liveness.lease().as_millis()).unwrap_or(u64::MAX),
            checkpoint_steps: self.parts.checkpoint_steps,
            nodes: self.permanent_nodes(&state),
        })
    }

    /// A worker is most likely near the node that it reaches.
    fn default_region(&self, state: &State) -> String {
        let own = state.node(self.status.borrow().node);
        own.and_then(|node| node.region()).unwrap_or(&state.regions().active).to_owned()
    }

    fn count_enrollment(&self, state: &State, key: Option<u64>) -> Result<(), Status> {
        let mut buckets = self.enrollments.lock();
        buckets.retain(|key, _| key.is_none_or(|key| state.fleet().keys.contains_key(&key)));
        let taken = buckets.entry(key).or_default().take(ENROLLMENTS, 1, self.parts.clock.now());
        taken.map_err(|_| {
            Status::resource_exhausted("too many workers have enrolled with this key; retry later")
        })
    }
}

fn roster_full() -> Status {
    Status::resource_exhausted(format!(
        "the cluster has {WORKERS_MAX} workers, which is the limit; stop some, or wait until those \
         that are gone have expired"
    ))
}
