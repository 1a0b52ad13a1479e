//! Forwards one batch to the leader, and retries until it has replies or every caller has left.
//!
//! An attempt ends in one of four ways: replies, *not accepted* (nothing was applied), *unknown*
//! (it may have been), or *failed*. After *unknown*, a command stays marked `may_be_applied`.

use super::{Proposal, ProposeFailure, ProposerParts, ProposerSettings};
use crate::peer_service::LEADER_METADATA;
use atelier_codec::{command_to_proto, reply_from_proto};
use atelier_ports::{ProposeError, Proposed, Purpose, RaftStatus};
use atelier_proto::peer::v1::{ProposeReply, ProposeRequest};
use atelier_state::command::Command;
use atelier_state::mutants::FeatureBug;
use atelier_state::reply::{LogIndex, Reply};
use atelier_state::roster::NodeId;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tonic::{Code, Status};

/// The delay before the first retry. It doubles up to `BACKOFF_MAX`.
const BACKOFF_FIRST: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// How long to wait for replies in flight after this node loses leadership.
const LOST_LEADERSHIP_GRACE: Duration = Duration::from_millis(250);

#[derive(Clone)]
pub(super) struct Forwarder {
    parts: ProposerParts,
    settings: ProposerSettings,
}

/// The result of one attempt.
enum Outcome {
    Replies(Proposed),
    /// Nothing was applied. Holds the leader's address, if the response named one.
    NotAccepted(Option<String>),
    Unknown(String),
    /// Nothing was applied, and a retry would fail too.
    Failed(ProposeFailure),
}

/// Where an attempt is sent.
enum Route {
    Local,
    Remote(String),
    NoLeader,
}

impl Forwarder {
    pub(super) fn new(parts: ProposerParts, settings: ProposerSettings) -> Forwarder {
        Forwarder { parts, settings }
    }

    pub(super) async fn send(self: Arc<Self>, mut batch: Vec<Proposal>) {
        let mut backoff = BACKOFF_FIRST;
        let mut hint = None;
        let mut is_resent = false;

        loop {
            // Drop the commands whose callers have stopped waiting.
            batch.retain(|proposal| !proposal.reply.is_closed());
            if batch.is_empty() {
                return;
            }

            let before = leadership(&self.parts.log.status().borrow());
            match self.attempt(&batch, before, hint.take()).await {
                Outcome::Replies(proposed) => return deliver(batch, proposed, is_resent),
                Outcome::Failed(failure) => return fail(batch, &failure),
                Outcome::NotAccepted(address) => hint = address,
                Outcome::Unknown(reason) => {
                    tracing::debug!(reason, commands = batch.len(), "outcome unknown, repeats");
                    batch = fail_non_retryable(batch, &reason);
                    is_resent = !FeatureBug::ResendRefused.is_on();
                }
            }

            // Reset the backoff for a new leader: it may need only a moment to become ready, and
            // its predecessor's timeouts say nothing about it.
            let leader_changed = self.wait(before, backoff).await;
            backoff = if leader_changed { BACKOFF_FIRST } else { (backoff * 2).min(BACKOFF_MAX) };
        }
    }

    async fn attempt(
        &self,
        batch: &[Proposal],
        before: Leadership,
        hint: Option<String>,
    ) -> Outcome {
        let route = match route(&self.parts.log.status().borrow(), hint) {
            Ok(route) => route,
            Err(failure) => return Outcome::Failed(failure),
        };
        if matches!(route, Route::NoLeader) {
            return Outcome::NotAccepted(None);
        }

        let earlier_flags: Vec<bool> = batch
            .iter()
            .map(|proposal| proposal.may_be_applied.swap(true, Ordering::SeqCst))
            .collect();
        let commands = batch.iter().map(|proposal| proposal.command.clone()).collect();
        let now = self.parts.clock.now();
        let latest = batch.iter().map(|proposal| proposal.deadline).max().unwrap_or(now);
        let within = latest.saturating_sub(now);

        let outcome = match route {
            Route::Local => self.propose_locally(commands, within).await,
            Route::Remote(address) => tokio::select! {
                biased;
                outcome = self.forward(&address, commands, within) => outcome,
                // A frozen leader would hold the request until its timeout.
                () = self.wait_for_new_leader(before) => {
                    Outcome::Unknown("the leader changed meanwhile".to_owned())
                }
            },
            Route::NoLeader => unreachable!("left above"),
        };

        if matches!(outcome, Outcome::NotAccepted(_) | Outcome::Failed(_)) {
            for (proposal, earlier) in batch.iter().zip(earlier_flags) {
                proposal.may_be_applied.store(earlier, Ordering::SeqCst);
            }
        }
        outcome
    }

    async fn propose_locally(&self, commands: Vec<Command>, within: Duration) -> Outcome {
        let expected = commands.len();
        let mut status = self.parts.log.status();
        let lost = async {
            // An error means that the log is gone, which also ends the leadership.
            let _ = status.wait_for(|status| !status.is_leader).await;
            self.parts.clock.sleep(LOST_LEADERSHIP_GRACE).await;
        };

        let result = tokio::select! {
            biased;
            result = self.parts.log.propose(commands) => result,
            () = lost => return Outcome::Unknown("leadership was lost".to_owned()),
            () = self.parts.clock.sleep(within) => {
                return Outcome::Unknown("no quorum answered in time".to_owned());
            }
        };

        match result {
            Ok(proposed) if proposed.replies.len() == expected => Outcome::Replies(proposed),
            Ok(proposed) => {
                let got = proposed.replies.len();
                Outcome::Unknown(format!("{got} replies to {expected} commands"))
            }
            Err(ProposeError::NotLeader { leader }) => {
                Outcome::NotAccepted(leader.map(|(_, address)| address))
            }
            Err(ProposeError::Refused(reason)) => Outcome::Failed(ProposeFailure::Refused(reason)),
            Err(ProposeError::Unknown(reason)) => Outcome::Unknown(reason),
            // The outcome is unknown. The next attempt finds the reason in the status.
            Err(ProposeError::Stopped(reason)) => Outcome::Unknown(reason),
        }
    }

    async fn forward(&self, address: &str, commands: Vec<Command>, within: Duration) -> Outcome {
        let expected = commands.len();
        let within = within.min(self.settings.forward);
        let mut peer = match self.parts.lines.peer(address, Purpose::Control) {
            Ok(peer) => peer,
            Err(error) => {
                tracing::warn!(%error, "the leader cannot be called");
                return Outcome::NotAccepted(None);
            }
        };

        let commands = commands.iter().map(command_to_proto).collect();
        let cluster = self.settings.cluster.clone();
        let mut request = tonic::Request::new(ProposeRequest { cluster, commands });
        request.set_timeout(within);

        match self.parts.clock.timeout(within, peer.propose(request)).await {
            Some(Ok(reply)) => outcome_of_reply(reply.into_inner(), expected),
            Some(Err(status)) => outcome_of_error(&status),
            None => Outcome::Unknown("the leader did not answer in time".to_owned()),
        }
    }

    /// Completes when a leader is known and the leadership differs from `before`.
    async fn wait_for_new_leader(&self, before: Leadership) {
        let mut status = self.parts.log.status();
        let changed = |status: &RaftStatus| status.leader.is_some() && leadership(status) != before;
        if status.wait_for(changed).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Waits for a leadership change, at most for the jittered backoff. Returns whether one came.
    async fn wait(&self, before: Leadership, backoff: Duration) -> bool {
        let mut random = [0; 1];
        self.parts.entropy.fill(&mut random);
        let wait = backoff / 2 + backoff * u32::from(random[0]) / 512;

        let mut status = self.parts.log.status();
        tokio::select! {
            biased;
            Ok(_) = status.wait_for(|status| leadership(status) != before) => true,
            () = self.parts.clock.sleep(wait) => false,
        }
    }
}

/// The leader, and whether this node may propose.
type Leadership = (Option<NodeId>, bool);

fn leadership(status: &RaftStatus) -> Leadership {
    (status.leader, status.is_leader)
}

fn route(status: &RaftStatus, hint: Option<String>) -> Result<Route, ProposeFailure> {
    if let Some(reason) = &status.stopped {
        return Err(ProposeFailure::Stopped(reason.clone()));
    }
    if status.is_leader {
        return Ok(Route::Local);
    }

    let other = status.leader.filter(|leader| *leader != status.node);
    let address = other.and_then(|leader| status.addresses.get(&leader).cloned());

    // A hint is newer than this node's status. Ignore one that points to this node.
    let own = status.addresses.get(&status.node);
    let hint = hint.filter(|hint| Some(hint) != own);
    Ok(hint.or(address).map_or(Route::NoLeader, Route::Remote))
}

fn outcome_of_reply(reply: ProposeReply, expected: usize) -> Outcome {
    let got = reply.replies.len();
    let read: Result<Vec<_>, _> = reply.replies.into_iter().map(reply_from_proto).collect();
    match read {
        Ok(replies) if got == expected => {
            Outcome::Replies(Proposed { log_index: LogIndex(reply.log_index), replies })
        }
        Ok(_) => Outcome::Unknown(format!("{got} replies to {expected} commands")),
        Err(error) => Outcome::Unknown(format!("the leader's reply cannot be read: {error}")),
    }
}

/// Classifies a gRPC error. The outcome is unknown unless nothing can have been applied.
fn outcome_of_error(status: &Status) -> Outcome {
    match status.code() {
        Code::FailedPrecondition => {
            let leader = status.metadata().get(LEADER_METADATA);
            Outcome::NotAccepted(leader.and_then(|text| text.to_str().ok()).map(str::to_owned))
        }
        Code::ResourceExhausted => Outcome::NotAccepted(None),
        Code::InvalidArgument | Code::PermissionDenied => {
            Outcome::Failed(ProposeFailure::Refused(status.message().to_owned()))
        }
        _ if never_connected(status) => Outcome::NotAccepted(None),
        code => Outcome::Unknown(format!("the leader answered {code:?}: {}", status.message())),
    }
}

fn never_connected(status: &Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}

/// Fails the commands that must not be retried: each applied `AllocateNode` reserves another id.
fn fail_non_retryable(batch: Vec<Proposal>, reason: &str) -> Vec<Proposal> {
    let (non_retryable, rest) = batch
        .into_iter()
        .partition(|proposal| matches!(proposal.command.action(), Command::AllocateNode(_)));
    fail(non_retryable, &ProposeFailure::Unknown(reason.to_owned()));
    rest
}

fn deliver(batch: Vec<Proposal>, proposed: Proposed, is_resent: bool) {
    assert_eq!(batch.len(), proposed.replies.len());
    for (proposal, reply) in batch.into_iter().zip(proposed.replies) {
        let outcome = match reply {
            Reply::Refused(refusal) if is_resent => Err(ProposeFailure::Unknown(format!(
                "the first attempt got no response, and a retry was refused ({refusal})"
            ))),
            reply => Ok((proposed.log_index, reply)),
        };

        // The caller may have stopped waiting.
        let _ = proposal.reply.send(outcome);
    }
}

fn fail(batch: Vec<Proposal>, failure: &ProposeFailure) {
    for proposal in batch {
        let failure = match failure {
            // An earlier attempt may have been applied, although the last one failed.
            failure if proposal.may_be_applied.load(Ordering::SeqCst) => {
                ProposeFailure::Unknown(failure.to_string())
            }
            failure => failure.clone(),
        };

        let _ = proposal.reply.send(Err(failure));
    }
}
