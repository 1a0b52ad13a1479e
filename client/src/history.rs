//! What has happened to a job's leases and to the cluster. Times are milliseconds since 1970.

use atelier_proto::client::v1 as wire;
use atelier_proto::line::Line;
use atelier_proto::metadata::WITH_EVENTS;

use crate::budget::Kind;
use crate::client::{Client, flagged, without_workers};
use crate::error::Error;
use crate::service::{ATELIER, AtelierClient};
use crate::types::NodeId;

/// One lease of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaseRecord {
    /// Which lease of the job it is, from 1.
    pub number: u32,
    /// Its worker.
    pub node: NodeId,
    /// Its fencing token.
    pub token: u64,
    /// When it was granted; `None` until that is recorded.
    pub started_ms: Option<u64>,
    /// When it ended; `None` until that is recorded.
    pub ended_ms: Option<u64>,
    /// The code of why it ended, such as `worker_silent`; `None` while it runs.
    pub cause: Option<String>,
    /// The images that were finished in the checkpoint from which it continued.
    pub resumed_image: u32,
    /// The finished steps of the next image.
    pub resumed_step: u32,
}

/// Something that has happened to the cluster, once or several times in quick succession.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterEvent {
    /// Its code, such as `leader_elected` or `node_down`.
    pub kind: String,
    /// The node that it is about.
    pub node: Option<NodeId>,
    /// The region that became active.
    pub region: Option<String>,
    /// The cause of that switch.
    pub cause: Option<String>,
    /// How often it has happened.
    pub count: u32,
    /// When it first happened.
    pub first_ms: u64,
    /// When it last happened.
    pub last_ms: u64,
    /// When the node was back or its breaker closed, after that.
    pub ended_ms: Option<u64>,
}

impl LeaseRecord {
    pub(crate) fn new(lease: &wire::LeaseRecord) -> Self {
        Self {
            number: lease.number,
            node: lease.node,
            token: lease.token,
            started_ms: present(lease.started_ms),
            ended_ms: present(lease.ended_ms),
            cause: present(lease.cause.clone()),
            resumed_image: lease.resumed_image,
            resumed_step: lease.resumed_step,
        }
    }
}

impl ClusterEvent {
    fn new(event: wire::ClusterEvent) -> Self {
        Self {
            kind: event.kind,
            node: present(event.node),
            region: present(event.region),
            cause: present(event.cause),
            count: event.count,
            first_ms: event.first_ms,
            last_ms: event.last_ms,
            ended_ms: present(event.ended_ms),
        }
    }
}

impl Client {
    /// Returns the cluster's last events, oldest first, from the first node that responds.
    ///
    /// It needs no leader. A cluster records events from feature level 27 on.
    ///
    /// # Errors
    /// [`Error::Unavailable`] and [`Error::Deadline`] when no node responds.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn cluster_events(&self) -> Result<Vec<ClusterEvent>, Error> {
        let send = async |rpc: &mut AtelierClient<Line>, request| {
            rpc.status(flagged(without_workers(request), WITH_EVENTS)).await
        };
        let status = self.call(Kind::Local, &ATELIER, send, wire::StatusRequest {}).await?;
        Ok(status.events.into_iter().map(ClusterEvent::new).collect())
    }
}

fn present<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}
