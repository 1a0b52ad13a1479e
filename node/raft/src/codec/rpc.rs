//! Encodes and decodes Raft's RPCs.

use super::DecodeError;
use super::entry::{
    decode_entry, encode_entry, log_id_from_proto, log_id_to_proto, membership_to_proto,
    stored_membership,
};
pub(crate) use super::entry::{vote_from_proto, vote_to_proto};
use crate::types::{SnapshotMeta, TypeConfig, Vote};
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::append_reply::Result as Outcome;
use atelier_storage::frame::BODY_BYTES_MAX;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};

/// Whom a request is meant for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    /// The cluster's name.
    pub(crate) cluster: String,
    /// The node.
    pub(crate) to: u64,
}

/// What comes before the bytes of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotHead {
    /// The leader's.
    pub(crate) vote: Vote,
    /// What it covers.
    pub(crate) meta: SnapshotMeta,
    /// How many bytes follow.
    pub(crate) bytes: u64,
}

pub(crate) fn vote_request_to_proto(
    target: &Target,
    request: &VoteRequest<TypeConfig>,
) -> pb::VoteRequest {
    pb::VoteRequest {
        cluster: target.cluster.clone(),
        to: target.to,
        vote: Some(vote_to_proto(&request.vote)),
        last_log_id: request.last_log_id.as_ref().map(log_id_to_proto),
        leadership_transfer: request.leadership_transfer_from.is_some(),
        transferred_from: request.leadership_transfer_from.as_ref().map(vote_to_proto),
    }
}

pub(crate) fn vote_request_from_proto(
    request: pb::VoteRequest,
) -> Result<VoteRequest<TypeConfig>, DecodeError> {
    let vote = vote_field("vote_request.vote", request.vote)?;
    let mut decoded = VoteRequest::new(vote, request.last_log_id.map(log_id_from_proto));
    decoded.leadership_transfer_from = request.transferred_from.map(vote_from_proto);
    Ok(decoded)
}

pub(crate) fn vote_reply_to_proto(reply: &VoteResponse<TypeConfig>) -> pb::VoteReply {
    pb::VoteReply {
        vote: Some(vote_to_proto(&reply.vote)),
        granted: reply.vote_granted,
        last_log_id: reply.last_log_id.as_ref().map(log_id_to_proto),
    }
}

pub(crate) fn vote_reply_from_proto(
    reply: pb::VoteReply,
) -> Result<VoteResponse<TypeConfig>, DecodeError> {
    let vote = vote_field("vote_reply.vote", reply.vote)?;
    Ok(VoteResponse::new(vote, reply.last_log_id.map(log_id_from_proto), reply.granted))
}

pub(crate) fn append_request_to_proto(
    target: &Target,
    request: &AppendEntriesRequest<TypeConfig>,
) -> pb::AppendRequest {
    pb::AppendRequest {
        cluster: target.cluster.clone(),
        to: target.to,
        vote: Some(vote_to_proto(&request.vote)),
        prev_log_id: request.prev_log_id.as_ref().map(log_id_to_proto),
        entries: request.entries.iter().map(encode_entry).collect(),
        leader_commit: request.leader_commit.as_ref().map(log_id_to_proto),
        lacks_quorum: false,
    }
}

pub(crate) fn append_request_from_proto(
    request: pb::AppendRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, DecodeError> {
    // An entry that the log could not store would stop the node.
    for entry in &request.entries {
        let bytes = entry.len();
        if bytes > BODY_BYTES_MAX {
            let reason = format!("an entry has {bytes} bytes, more than {BODY_BYTES_MAX}");
            return Err(DecodeError::new("append_request.entries", reason));
        }
    }
    let entries = request.entries.into_iter().map(decode_entry).collect::<Result<Vec<_>, _>>()?;
    let prev_log_id = request.prev_log_id.map(log_id_from_proto);
    // openraft takes it for granted that entries follow one another.
    let mut next = prev_log_id.map_or(0, |id| id.index().saturating_add(1));
    for entry in &entries {
        if entry.log_id.index() != next {
            let reason = format!("index {} where {next} is expected", entry.log_id.index());
            return Err(DecodeError::new("append_request.entries", reason));
        }
        next = next.saturating_add(1);
    }
    Ok(AppendEntriesRequest {
        vote: vote_field("append_request.vote", request.vote)?,
        prev_log_id,
        entries,
        leader_commit: request.leader_commit.map(log_id_from_proto),
    })
}

pub(crate) fn append_reply_to_proto(result: &AppendResult<TypeConfig>) -> pb::AppendReply {
    let outcome = match result {
        Ok(None) => Outcome::Success(pb::Blank {}),
        Ok(Some(matched)) => Outcome::Partial(log_id_to_proto(matched)),
        Err(AppendError::Conflict { log_id, .. }) => Outcome::Conflict(log_id_to_proto(log_id)),
        Err(AppendError::HigherVote(vote)) => Outcome::HigherVote(vote_to_proto(vote)),
    };
    pb::AppendReply { result: Some(outcome) }
}

pub(crate) fn append_reply_from_proto(
    reply: pb::AppendReply,
) -> Result<AppendResult<TypeConfig>, DecodeError> {
    let outcome = reply.result.ok_or_else(|| DecodeError::missing("append_reply.result"))?;
    Ok(match outcome {
        Outcome::Success(pb::Blank {}) => Ok(None),
        Outcome::Partial(matched) => Ok(Some(log_id_from_proto(matched))),
        Outcome::Conflict(prev) => {
            Err(AppendError::Conflict { log_id: log_id_from_proto(prev), hint: None })
        }
        Outcome::HigherVote(vote) => Err(AppendError::HigherVote(vote_from_proto(vote))),
    })
}

pub(crate) fn snapshot_head_to_proto(target: &Target, head: &SnapshotHead) -> pb::SnapshotChunk {
    let membership = &head.meta.last_membership;
    pb::SnapshotChunk {
        cluster: target.cluster.clone(),
        to: target.to,
        vote: Some(vote_to_proto(&head.vote)),
        snapshot_id: head.meta.last_log_id.map_or_else(|| "empty".to_owned(), |id| id.to_string()),
        last_log_id: head.meta.last_log_id.as_ref().map(log_id_to_proto),
        membership: Some(membership_to_proto(membership.membership())),
        membership_log_id: membership.log_id().as_ref().map(log_id_to_proto),
        bytes: head.bytes,
        ..pb::SnapshotChunk::default()
    }
}

pub(crate) fn snapshot_head_from_proto(
    head: pb::SnapshotChunk,
) -> Result<SnapshotHead, DecodeError> {
    Ok(SnapshotHead {
        vote: vote_field("snapshot.vote", head.vote)?,
        meta: SnapshotMeta {
            last_log_id: head.last_log_id.map(log_id_from_proto),
            last_membership: stored_membership(head.membership_log_id, head.membership)?,
        },
        bytes: head.bytes,
    })
}

pub(crate) fn transfer_request_to_proto(
    target: &Target,
    request: &TransferLeaderRequest<TypeConfig>,
) -> pb::TransferLeaderRequest {
    pb::TransferLeaderRequest {
        cluster: target.cluster.clone(),
        from: Some(vote_to_proto(request.from_leader())),
        to: *request.to_node_id(),
        last_log_id: request.last_log_id().map(log_id_to_proto),
    }
}

pub(crate) fn transfer_request_from_proto(
    request: pb::TransferLeaderRequest,
) -> Result<TransferLeaderRequest<TypeConfig>, DecodeError> {
    let from = vote_field("transfer_request.from", request.from)?;
    Ok(TransferLeaderRequest::new(from, request.to, request.last_log_id.map(log_id_from_proto)))
}

pub(super) fn vote_field(what: &'static str, vote: Option<pb::Vote>) -> Result<Vote, DecodeError> {
    vote.map(vote_from_proto).ok_or_else(|| DecodeError::missing(what))
}
