//! Mutes a node for a drill, so that it looks cut off to its peers and clients.
//!
//! A mute is a time window on the node's monotonic clock, kept only in memory. No message is needed
//! to end it, so it also ends if the drill's client dies or the node restarts.

mod traffic;

pub use traffic::{MutedDial, drop_grpc_while_muted, drop_http_while_muted};

use crate::gateway::Common;
use crate::messages::errors;
use crate::replica::Replica;
use crate::{CATCH_UP_MAX, RequestContext, error};
use atelier_ports::{Clock, tasks};
use atelier_proto::client::v1 as wire;
use atelier_state::{NodeId, Refusal, features};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tonic::{Code, Status};

/// The longest mute, in seconds.
const DURATION_S_MAX: u32 = 600;
/// The longest delay before a mute begins, in milliseconds.
const DELAY_MS_MAX: u32 = 10_000;

/// Whether a node is muted. Clones share the state.
#[derive(Clone)]
pub struct Mute(Arc<Window>);

struct Window {
    clock: Arc<dyn Clock>,
    times: watch::Sender<Option<Range<Duration>>>,
}

impl Mute {
    /// Creates the state of a node that is not muted.
    pub fn new(clock: Arc<dyn Clock>) -> Mute {
        Mute(Arc::new(Window { clock, times: watch::Sender::new(None) }))
    }

    fn schedule(&self, delay: Duration, duration: Duration) {
        let start = self.0.clock.now() + delay;
        self.0.times.send_replace(Some(start..start + duration));
    }

    /// Ends the mute, and returns whether one was in effect or scheduled.
    fn cancel(&self) -> bool {
        self.0.times.send_replace(None).is_some_and(|times| self.0.clock.now() < times.end)
    }

    /// Returns the remaining time of a mute that is in effect.
    fn remaining(&self) -> Option<Duration> {
        let times = self.0.times.borrow().clone()?;
        let now = self.0.clock.now();
        times.contains(&now).then(|| times.end - now)
    }

    /// Waits until the node is not muted.
    async fn ended(&self) {
        while self.remaining().is_some() {
            let mut changes = self.0.times.subscribe();
            // Read again, because a change before the subscription wakes nobody.
            let Some(remaining) = self.remaining() else { return };
            self.0.clock.timeout(remaining, changes.changed()).await;
        }
    }

    /// Waits until the node is not muted, for at most `limit`.
    async fn hold(&self, limit: Duration) {
        self.0.clock.timeout(limit, self.ended()).await;
    }
}

/// Mutes this node for a drill.
#[non_exhaustive]
pub struct Muting {
    replica: Arc<Replica>,
    pub(crate) mute: Mute,
}

impl Muting {
    pub(crate) fn new(common: &Common) -> Muting {
        Muting { replica: common.replica.clone(), mute: Mute::new(common.parts.clock.clone()) }
    }

    /// Returns the mute, for the layers in front of the node's listeners.
    pub fn mute_state(&self) -> Mute {
        self.mute.clone()
    }

    /// Mutes this node, or with `dry_run` only checks that the cluster can lose the targets.
    ///
    /// # Errors
    /// - INVALID_ARGUMENT: a time is out of range, or this node is not a target.
    /// - FAILED_PRECONDITION: the other members have no quorum or no ready engine, a rollout is in
    ///   progress, or the feature level is too low.
    /// - UNAVAILABLE: no leader reports which members are alive.
    pub async fn mute(
        &self,
        context: &RequestContext,
        request: wire::MuteRequest,
    ) -> Result<wire::MuteReply, Status> {
        context.run(self.begin_mute(context, request)).await
    }

    /// Ends this node's mute; does nothing if it is not muted.
    ///
    /// # Errors
    /// INVALID_ARGUMENT if the audit log cannot record the caller. The mute ends regardless.
    pub async fn unmute(&self, context: &RequestContext) -> Result<wire::UnmuteReply, Status> {
        let unmute = async {
            if self.mute.cancel() {
                tracing::info!("unmuted");
                let mut record =
                    self.replica.record(self.replica.author(context, None)?, context.deadline);
                record.act = Some(format!("unmute node {}", self.replica.raft_status().node.0));
                // A proposal to an outdated leader is repeated, and would be recorded twice.
                drop(self.replica.leader.last_index(CATCH_UP_MAX).await);
                tasks::spawn(record.end());
            }
            Ok(wire::UnmuteReply {})
        };
        context.run(unmute).await
    }

    async fn begin_mute(
        &self,
        context: &RequestContext,
        request: wire::MuteRequest,
    ) -> Result<wire::MuteReply, Status> {
        let wire::MuteRequest { targets, duration_s, delay_ms, dry_run, author } = request;
        let (node, author) =
            (self.replica.raft_status().node, self.replica.author(context, author)?);
        let targets: BTreeSet<NodeId> = targets.into_iter().map(NodeId).collect();
        if !(1..=DURATION_S_MAX).contains(&duration_s) || delay_ms > DELAY_MS_MAX {
            let message =
                errors::mute_out_of_range(duration_s, delay_ms, DURATION_S_MAX, DELAY_MS_MAX);
            return Err(message.status(Code::InvalidArgument));
        }
        if !dry_run && !targets.contains(&node) {
            return Err(errors::mute_wrong_node(node.0).status(Code::InvalidArgument));
        }
        self.check_survivors(&targets, context.deadline).await?;
        if dry_run {
            return Ok(wire::MuteReply {});
        }
        // The record comes first, because a muted node cannot write to the log.
        let mut record = self.replica.record(author, context.deadline);
        record.act = Some(format!("mute node {} for {duration_s} s", node.0));
        record.end().await;
        tracing::warn!(duration_s, delay_ms, "muted for a drill");
        let delay = Duration::from_millis(delay_ms.into());
        self.mute.schedule(delay, Duration::from_secs(duration_s.into()));
        Ok(wire::MuteReply {})
    }

    /// Checks that the cluster keeps serving without the targets.
    async fn check_survivors(
        &self,
        targets: &BTreeSet<NodeId>,
        deadline: Duration,
    ) -> Result<(), Status> {
        let opinions = self.replica.leader.opinions(deadline).await?;
        self.replica.reach(self.replica.leader.last_index(CATCH_UP_MAX).await?).await?;
        let (state, voters) = (self.replica.state(), self.replica.raft_status().voters);
        if state.features() < features::REGIONS {
            return Err(error::refused(&Refusal::Unsupported(state.features())));
        }
        if let Some(stranger) = targets.iter().find(|node| !opinions.contains_key(node)) {
            return Err(errors::mute_unknown_node(stranger.0).status(Code::NotFound));
        }
        let survivors = opinions.iter().filter(|(node, it)| it.alive && !targets.contains(node));
        let survivors: BTreeSet<NodeId> = survivors.map(|(node, _)| *node).collect();
        let (votes, quorum) = (survivors.intersection(&voters).count(), voters.len() / 2 + 1);
        let is_ready = |id: &NodeId| {
            state.has_eligible_version(*id)
                && state.node(*id).is_some_and(|node| node.slots > 0 && node.is_open())
        };
        // Each queue that has a live worker must keep one.
        let queues = |nodes: &mut dyn Iterator<Item = &NodeId>| -> BTreeSet<_> {
            let ready = nodes.filter(|id| is_ready(id)).filter_map(|id| state.node(*id));
            ready.map(|node| node.serves.clone()).collect()
        };
        let kept = queues(&mut survivors.iter());
        let muted = queues(&mut targets.iter().filter(|node| opinions[*node].alive));
        let refusal = if votes < quorum {
            errors::mute_without_quorum(votes, quorum)
        } else if state.registry().rollout_in_progress().is_some() {
            errors::mute_during_rollout()
        } else if kept.is_empty() || !muted.is_subset(&kept) {
            errors::mute_without_engine()
        } else {
            return Ok(());
        };
        Err(refusal.status(Code::FailedPrecondition))
    }
}
