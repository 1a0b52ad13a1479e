//! The worker's dependencies and settings.

use super::{Assignment, LeaseLink, Link};
use crate::liveness::LivenessTable;
use crate::progress::ProgressBoard;
use crate::proposer::Proposer;
use crate::traces::Tracer;
use atelier_artifacts::Artifacts;
use atelier_artifacts::checkpoints::Checkpoints;
use atelier_engine::port::Engine;
use atelier_net::channel_pool::Lines;
use atelier_ports::{Clock, Log};
use atelier_state::NodeId;
use std::sync::Arc;
use std::time::Duration;

/// What the supervisor works with.
#[derive(Clone)]
pub struct SupervisorParts {
    /// This node's log, for its view and status.
    pub log: Arc<dyn Log>,
    /// Proposes commands.
    pub proposer: Proposer,
    /// Generates images; `None` on a witness.
    pub engine: Option<Arc<dyn Engine>>,
    /// Stores the results.
    pub artifacts: Arc<Artifacts>,
    /// Stores the checkpoints of attempts, and finds earlier ones.
    pub checkpoints: Arc<Checkpoints>,
    /// Receives the progress of attempts.
    pub board: Arc<ProgressBoard>,
    /// Receives this node's own heartbeats while it leads.
    pub liveness: Arc<LivenessTable>,
    /// Connects to the leader.
    pub lines: Arc<Lines>,
    /// For waits and stamps.
    pub clock: Arc<dyn Clock>,
    /// Traces attempts.
    pub tracer: Tracer,
    /// Called as each attempt begins, to count it; must return at once.
    pub census: Arc<dyn Fn(&Assignment) + Send + Sync>,
    /// Called when this node becomes the leader, with the previous leader and the time without
    /// one; must return at once.
    pub taken_over: Arc<dyn Fn(NodeId, Duration) + Send + Sync>,
}

/// What the supervisor works with, wherever the state is.
#[derive(Clone)]
#[non_exhaustive]
pub struct LinkedParts {
    /// Reads the state and proposes.
    pub link: Arc<dyn Link>,
    /// Carries heartbeats, progress, inputs and checkpoints.
    pub leases: Arc<dyn LeaseLink>,
    /// `None` on a node that does not generate.
    pub engine: Option<Arc<dyn Engine>>,
    /// For waits and stamps.
    pub clock: Arc<dyn Clock>,
    /// As [`SupervisorParts::tracer`].
    pub tracer: Tracer,
    /// As [`SupervisorParts::census`].
    pub census: Arc<dyn Fn(&Assignment) + Send + Sync>,
}

impl LinkedParts {
    /// Creates parts that neither trace nor count attempts.
    pub fn new(
        link: Arc<impl Link + LeaseLink>,
        engine: Option<Arc<dyn Engine>>,
        clock: Arc<dyn Clock>,
    ) -> LinkedParts {
        let (tracer, census) = (Tracer::default(), Arc::new(|_: &Assignment| {}));
        LinkedParts { link: link.clone(), leases: link, engine, clock, tracer, census }
    }
}

/// Who this worker is.
#[derive(Clone, Debug)]
pub struct SupervisorSettings {
    /// Name of the cluster; a leader of another one refuses.
    pub cluster: String,
    /// This node.
    pub node: NodeId,
    /// Where its gRPC listens, `http://host:port`.
    pub address: String,
    /// Jobs that it holds at a time for each of its engines that is ready. Default 1; it then gets
    /// the next image job in advance, shortly before one ends.
    pub slots: u32,
    /// Steps between checkpoints. Default 0: after each step that costs more than a quarter of a
    /// second.
    pub checkpoint_steps: u32,
    /// It votes, and never has an engine.
    pub witness: bool,
    /// The served model of its engine, so that it is registered before the engine is ready.
    pub serves: Option<Arc<str>>,
    /// The timeout after which the leader revokes leases; eight heartbeats are sent within it.
    /// Default 2 s, the same on all nodes.
    pub lease: Duration,
    /// The timeout for returning all leases at shutdown. Default 5 s.
    pub drain: Duration,
}

impl SupervisorSettings {
    /// Makes the defaults for a node.
    pub fn new(cluster: impl Into<String>, node: NodeId, address: impl Into<String>) -> Self {
        SupervisorSettings {
            cluster: cluster.into(),
            node,
            address: address.into(),
            slots: 1,
            checkpoint_steps: 0,
            witness: false,
            serves: None,
            lease: Duration::from_secs(2),
            drain: Duration::from_secs(5),
        }
    }
}
