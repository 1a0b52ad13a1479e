//! A member's implementation of the worker's ports: its own log, proposer and stores.

use super::link::{LeaseKey, LeaseLink, Link, Progress, Signs};
use super::{AcceptTimes, SupervisorParts, SupervisorSettings, heartbeat, space};
use crate::proposer::{ProposeFailure, Proposer};
use atelier_artifacts::checkpoints::Checkpoint;
use atelier_artifacts::{Artifacts, KeepError, Kept};
use atelier_ports::view::ViewHandle;
use atelier_ports::{Log, RaftStatus};
use atelier_state::part::Part;
use atelier_state::registry::VersionId;
use atelier_state::{Command, Digest, JobId, LogIndex, Node, NodeId, Reply, State, Submit};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Computes a member's part from its view.
pub(crate) struct MemberLink {
    node: NodeId,
    view: ViewHandle,
    status: watch::Receiver<RaftStatus>,
    proposer: Proposer,
    artifacts: Arc<Artifacts>,
    /// A part lists every lease, and each attempt reads it many times, so one for each view is kept.
    last_part: Mutex<Option<Arc<Part>>>,
}

/// Runs a member's leases with its own stores.
pub(super) struct MemberLeases {
    pub(super) parts: SupervisorParts,
    pub(super) settings: SupervisorSettings,
}

/// What [`Link::changes`] reports. A whole part would cost a walk over all workers for each entry.
#[derive(PartialEq)]
struct Watched {
    features: u32,
    node: Option<Node>,
    leases: Vec<LeaseKey>,
    active: Option<VersionId>,
    defaults: Vec<String>,
    allows_mixed: bool,
}

impl Watched {
    fn of(state: &State, node: NodeId) -> Watched {
        Watched {
            features: state.features(),
            node: state.node(node).cloned(),
            leases: state.leases_of(node).map(|(job, lease)| (job, lease.token)).collect(),
            active: state.registry().active,
            defaults: state.fleet().defaults.keys().cloned().collect(),
            allows_mixed: state.allows_mixed_versions(),
        }
    }
}

impl MemberLink {
    pub(crate) fn new(
        node: NodeId,
        log: &dyn Log,
        proposer: Proposer,
        artifacts: Arc<Artifacts>,
    ) -> Arc<MemberLink> {
        Arc::new(MemberLink {
            node,
            view: log.view_handle(),
            status: log.status(),
            proposer,
            artifacts,
            last_part: Mutex::default(),
        })
    }
}

impl Link for MemberLink {
    fn part(&self, asked: &[JobId]) -> Arc<Part> {
        let view = self.view.get();
        let build = || {
            let mut part = view.state.part(self.node, asked.iter().copied());
            // The state does not count Raft's own entries.
            part.applied = view.applied;
            Arc::new(part)
        };
        if !asked.is_empty() {
            return build();
        }

        let mut last = self.last_part.lock().unwrap_or_else(PoisonError::into_inner);
        last.take_if(|part| part.applied != view.applied);
        last.get_or_insert_with(build).clone()
    }

    fn changes(&self) -> BoxStream<'static, ()> {
        let (node, view) = (self.node, self.view.clone());
        let seen = Watched::of(&view.state(), node);
        Box::pin(stream::unfold((view, seen), move |(mut view, seen)| async move {
            loop {
                view.changed().await.ok()?;
                let now = Watched::of(&view.get_and_mark_seen().state, node);
                if now != seen {
                    return Some(((), (view, now)));
                }
            }
        }))
    }

    fn is_member(&self) -> bool {
        let status = self.status.borrow();
        status.voters.contains(&self.node) || status.learners.contains(&self.node)
    }

    fn is_current(&self) -> bool {
        self.status.borrow().follows_closely()
    }

    fn propose(
        &self,
        command: Command,
    ) -> BoxFuture<'_, Result<(LogIndex, Reply), ProposeFailure>> {
        Box::pin(self.proposer.propose(command))
    }

    fn applied(&self, index: LogIndex) -> BoxFuture<'_, ()> {
        let mut view = self.view.clone();
        Box::pin(async move { _ = view.reached(index).await })
    }

    fn store_image(
        &self,
        lease: Option<LeaseKey>,
        data: Bytes,
    ) -> BoxFuture<'_, Result<Kept, KeepError>> {
        Box::pin(self.artifacts.keep_output(lease, data))
    }
}

impl LeaseLink for MemberLeases {
    fn heartbeats(
        &self,
        signs: watch::Receiver<Signs>,
        end: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        let heartbeats = heartbeat::run(self.parts.clone(), self.settings.clone(), signs, end);
        let reports = space::keep_reporting(self.settings.node, self.parts.clone());
        Box::pin(async move {
            tokio::select! {
                biased;
                () = heartbeats => {}
                never = reports => match never {},
            }
        })
    }

    fn progress(&self, (job, token): LeaseKey) -> Progress {
        let writer = self.parts.board.begin(job, token);
        Box::new(move |step| writer.publish(step))
    }

    fn fetch_image(&self, _: LeaseKey, digest: Digest) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            self.parts.artifacts.fetch(digest).await.map_err(|error| error.to_string())
        })
    }

    fn is_lost(&self, _: LeaseKey, digest: Digest) -> BoxFuture<'_, bool> {
        Box::pin(self.parts.artifacts.is_lost(digest))
    }

    fn send_checkpoint<'a>(&'a self, checkpoint: &'a Checkpoint) -> BoxFuture<'a, Option<NodeId>> {
        Box::pin(self.parts.checkpoints.send(checkpoint))
    }

    fn find_checkpoint<'a>(
        &'a self,
        (job, _): LeaseKey,
        class: &'a str,
        order: Digest,
    ) -> BoxFuture<'a, Option<Checkpoint>> {
        Box::pin(self.parts.checkpoints.newest(job, class, order))
    }

    fn hold_checkpoint(&self, checkpoint: Checkpoint) {
        self.parts.checkpoints.put(checkpoint);
    }

    fn queued(&self, limit: usize) -> Vec<Submit> {
        let state = self.parts.log.view_handle().state();
        if !state.node(self.settings.node).is_some_and(|it| it.is_open() && it.serves.is_none()) {
            return Vec::new();
        }
        state.queued().take(limit).map(|(_, job)| job.submit.clone()).collect()
    }

    fn accept_times(&self) -> Option<&AcceptTimes> {
        Some(self.parts.proposer.accept_times())
    }
}
