//! Runs leader-only operations and queries, locally or on the leader.
//!
//! An operation runs locally if this node leads, and otherwise as one RPC. It is retried across
//! elections until a deadline, so every operation must be idempotent.

use crate::convert::MemberLiveness;
use crate::error::{not_changed, unavailable};
use crate::members::Roster;
use crate::messages::errors;
use atelier_cluster::liveness::LivenessTable;
use atelier_cluster::peer_service::vitals_from_wire;
use atelier_net::channel_pool::Lines;
use atelier_ports::members::{Change, Guards, Members};
use atelier_ports::view::View;
use atelier_ports::{Clock, Line, Log, Purpose};
use atelier_proto::metadata::WITHOUT_WORKERS;
use atelier_proto::peer::v1 as wire;
use atelier_proto::peer::v1::peer_client::PeerClient;
use atelier_state::mutants::{self, Mutant};
use atelier_state::{LogIndex, NodeId};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status};

/// The delay between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The timeout of one read request to a remote leader, after which it is retried.
const ATTEMPT_MAX: Duration = Duration::from_secs(5);

/// A client for the current leader.
#[derive(Clone)]
pub struct Leader {
    /// The cluster's name.
    pub cluster: String,
    /// The replicated log.
    pub log: Arc<dyn Log>,
    /// Channels to other nodes.
    pub lines: Arc<Lines>,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
    /// Changes the membership.
    pub members: Arc<dyn Members>,
    /// The heartbeats that the leader has received.
    pub liveness: Arc<LivenessTable>,
}

/// The leader's read index and its view of the members' liveness.
struct LeaderReport {
    read_index: LogIndex,
    opinions: BTreeMap<NodeId, MemberLiveness>,
}

impl Leader {
    /// Returns the leader's address, if known.
    pub(crate) fn address(&self) -> Option<String> {
        let status = self.log.status();
        let status = status.borrow();
        status.leader.and_then(|leader| status.addresses.get(&leader).cloned())
    }

    /// Returns the leader's read index. A view that has reached it includes every write
    /// acknowledged before the call.
    ///
    /// # Errors
    /// UNAVAILABLE if no leader responds in time.
    pub async fn last_index(&self, within: Duration) -> Result<LogIndex, Status> {
        if mutants::is(Mutant::FollowerReadWithoutIndex) {
            return Ok(LogIndex(0));
        }
        Ok(self.word(within, None).await?.read_index)
    }

    /// Returns the liveness of every member and ephemeral worker, as the leader sees it.
    ///
    /// # Errors
    /// UNAVAILABLE if no leader responds in time.
    pub(crate) async fn opinions(
        &self,
        within: Duration,
    ) -> Result<BTreeMap<NodeId, MemberLiveness>, Status> {
        self.opinions_of(Roster::All, within).await
    }

    pub(crate) async fn opinions_of(
        &self,
        roster: Roster,
        within: Duration,
    ) -> Result<BTreeMap<NodeId, MemberLiveness>, Status> {
        Ok(self.word(within, Some(roster)).await?.opinions)
    }

    /// Gets the leader's report. Without a roster it has only the read index.
    async fn word(&self, within: Duration, roster: Option<Roster>) -> Result<LeaderReport, Status> {
        let ask = |leader| match leader {
            None => self.own_word(roster).boxed(),
            Some(peer) => self.word_of(peer, roster).boxed(),
        };
        self.retried(within, ask).await
    }

    async fn word_of(
        &self,
        mut peer: PeerClient<Line>,
        roster: Option<Roster>,
    ) -> Result<LeaderReport, Status> {
        let (cluster, without_peers) = (self.cluster.clone(), roster.is_none());
        let mut request = bounded(wire::LivenessRequest { cluster, without_peers });
        if roster == Some(Roster::Permanent) {
            request.metadata_mut().insert(WITHOUT_WORKERS, MetadataValue::from_static("yes"));
        }

        let reply = peer.liveness(request).await.map_err(|status| match status.code() {
            // A read is safe to retry after any error, but a rejection by another cluster is final.
            Code::PermissionDenied => status,
            _ => unavailable(errors::leader_unavailable(status.message()), None),
        })?;

        let reply = reply.into_inner();
        let opinions: BTreeMap<_, _> = reply.peers.into_iter().map(opinion_of).collect();
        // An older leader sends no read index. Its own match index covers every acknowledged write.
        let furthest = || opinions.values().map(|opinion| opinion.matched).max().unwrap_or(0);
        Ok(LeaderReport {
            read_index: LogIndex(reply.read_index.unwrap_or_else(furthest)),
            opinions,
        })
    }

    /// Builds the report locally, as the leader.
    async fn own_word(&self, roster: Option<Roster>) -> Result<LeaderReport, Status> {
        let read_index = self
            .log
            .read_index()
            .await
            .map_err(|reason| unavailable(errors::leadership_unconfirmed(reason), None))?;
        let Some(roster) = roster else {
            return Ok(LeaderReport { read_index, opinions: BTreeMap::new() });
        };

        let status = self.log.status().borrow().clone();
        let (now, liveness) = (self.clock.now(), self.liveness.get());
        let View { state, applied } = self.log.view_handle().get();

        let opinion = |node: &NodeId| {
            if state.admission(*node).is_some() {
                return opinion_of(liveness.worker(now, *node));
            }

            let own = *node == status.node;
            let matched = status.matched.get(node).map_or(0, |index| index.0);
            let matched = if own { status.last_log.max(applied).0 } else { matched };
            let alive = own || liveness.answers(now, *node, LogIndex(matched));
            let features = match own {
                true => self.liveness.own_features(),
                false => liveness.features(now, *node).unwrap_or(0),
            };
            let opinion = MemberLiveness {
                alive,
                matched,
                features,
                vitals: liveness.vitals(now, *node),
                cpu_fallback: liveness.cpu_fallback(now, *node),
                self_test_warning: liveness.self_test_warning(now, *node),
                ..Default::default()
            };
            (*node, opinion)
        };

        let opinions = roster.ids(&status, &state).iter().map(opinion).collect();
        Ok(LeaderReport { read_index, opinions })
    }

    /// Changes the membership. `force` skips the check that a quorum responds.
    ///
    /// # Errors
    /// FAILED_PRECONDITION if the leader refuses, OUT_OF_RANGE if a learner lags, UNAVAILABLE if no
    /// leader is found in time, DEADLINE_EXCEEDED if the outcome is unknown.
    pub async fn change(
        &self,
        change: &Change,
        force: bool,
        within: Duration,
    ) -> Result<(), Status> {
        self.change_guarded(change, &Guards::new(force, true), within).await
    }

    pub(crate) async fn change_guarded(
        &self,
        change: &Change,
        guards: &Guards,
        within: Duration,
    ) -> Result<(), Status> {
        let is_asked = &AtomicBool::new(false);
        let ask = |leader| match leader {
            None => self.change_here(change, guards, is_asked).boxed(),
            Some(peer) => self.change_at(peer, change, guards, is_asked).boxed(),
        };
        let changed = self.retried(within, ask).await;

        // An attempt without a response may have made the change, whatever a later one returned.
        let is_unknown =
            |it: &Status| [Code::Unavailable, Code::FailedPrecondition].contains(&it.code());
        match changed {
            Err(last) if is_unknown(&last) && is_asked.load(Ordering::Relaxed) => {
                Err(errors::membership_change_unanswered().status(Code::DeadlineExceeded))
            }
            changed => changed,
        }
    }

    async fn change_at(
        &self,
        mut peer: PeerClient<Line>,
        change: &Change,
        guards: &Guards,
        is_asked: &AtomicBool,
    ) -> Result<(), Status> {
        let change = Some(match change.clone() {
            Change::AddLearner(node, address) => {
                let learner = wire::AddLearner { node: node.0, address };
                wire::change_members_request::Change::AddLearner(learner)
            }
            Change::Promote(node) => wire::change_members_request::Change::Promote(node.0),
            Change::Remove(node) => wire::change_members_request::Change::Remove(node.0),
            Change::Demote(node) => wire::change_members_request::Change::Demote(node.0),
            Change::Replace(leaves, comes) => {
                let swap = wire::ReplaceVoter { leaves: leaves.0, comes: comes.0 };
                wire::change_members_request::Change::Replace(swap)
            }
            Change::Transfer(to, _) => {
                let to = to.map_or(0, |to| to.0);
                wire::change_members_request::Change::TransferLeader(to)
            }
        });
        let request = wire::ChangeMembersRequest {
            cluster: self.cluster.clone(),
            change,
            force: !guards.needs_quorum,
            refuses_two_voters: guards.refuses_two_voters,
            staying: guards.staying.iter().map(|node| node.0).collect(),
        };

        // A refusal restores this flag, since an earlier attempt may have made the change.
        let was_asked = is_asked.swap(true, Ordering::Relaxed);
        match peer.change_members(request).await {
            Ok(_) => Ok(()),
            Err(refusal) => Err(match refusal.code() {
                // The node no longer leads; retry on the next leader.
                Code::FailedPrecondition => {
                    is_asked.store(was_asked, Ordering::Relaxed);
                    unavailable(errors::leader_unavailable(refusal.message()), None)
                }
                Code::Aborted => {
                    is_asked.store(was_asked, Ordering::Relaxed);
                    errors::membership_change_refused(refusal.message())
                        .status(Code::FailedPrecondition)
                }
                // A change is idempotent, so it is safe to retry.
                Code::Unknown | Code::Cancelled => {
                    unavailable(errors::leader_unavailable(refusal.message()), None)
                }
                Code::DeadlineExceeded => errors::membership_change_unknown(refusal.message())
                    .status(Code::DeadlineExceeded),
                _ => refusal,
            }),
        }
    }

    async fn change_here(
        &self,
        change: &Change,
        guards: &Guards,
        is_asked: &AtomicBool,
    ) -> Result<(), Status> {
        let was_asked = is_asked.swap(true, Ordering::Relaxed);
        let changed = self.members.change_guarded(change.clone(), guards.clone()).await;
        is_asked.store(was_asked, Ordering::Relaxed);
        changed.map_err(|error| not_changed(&error))
    }

    /// Retries `call` while it returns UNAVAILABLE, until the timeout. It gets `None` for this
    /// node.
    async fn retried<'a, T>(
        &self,
        within: Duration,
        call: impl Fn(Option<PeerClient<Line>>) -> BoxFuture<'a, Result<T, Status>>,
    ) -> Result<T, Status> {
        let mut last = unavailable(errors::no_leader(), None);
        let attempts = async {
            loop {
                match self.reach() {
                    Some(leader) => match call(leader).await {
                        Err(status) if status.code() == Code::Unavailable => last = status,
                        result => return result,
                    },
                    None => last = unavailable(errors::no_leader(), None),
                }
                self.clock.sleep(RETRY_PAUSE).await;
            }
        };

        let result = self.clock.timeout(within, attempts).await;
        result.unwrap_or(Err(last))
    }

    /// Returns a client for the leader: `Some(None)` if this node leads, `None` if none is known.
    fn reach(&self) -> Option<Option<PeerClient<Line>>> {
        let status = self.log.status().borrow().clone();
        let leader = status.leader?;
        if status.is_leader {
            return Some(None);
        }

        let address = status.addresses.get(&leader)?;
        let peer = self.lines.peer(address, Purpose::Control).ok()?;
        Some(Some(peer))
    }
}

fn opinion_of(peer: wire::PeerLiveness) -> (NodeId, MemberLiveness) {
    let opinion = MemberLiveness {
        alive: peer.alive,
        matched: peer.matched_index,
        features: peer.features,
        vitals: vitals_from_wire(peer.vitals),
        cpu_fallback: peer.cpu_fallback,
        self_test_warning: peer.self_test_warning,
        worker: peer.worker,
        attached_to: peer.attached_to,
    };
    (NodeId(peer.node), opinion)
}

fn bounded<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(ATTEMPT_MAX);
    request
}
