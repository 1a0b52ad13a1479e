//! The gRPC service that passes Raft's RPCs to openraft.
//!
//! Each request names its cluster and its target node. A misdirected request is rejected: a vote
//! cast by the wrong node could elect two leaders.

use super::addresses::Moves;
use super::codec::{self, DecodeError, SnapshotHead};
use super::disk_identity::OwnDisk;
use super::fast_failover::Doubts;
use super::invariants;
use super::network::MESSAGE_BYTES_MAX;
use super::snapshots::{Received, SnapshotData};
use super::status::Heard;
use super::types::{Raft, Snapshot, TypeConfig};
use atelier_ports::tasks;
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::raft_server::{self, RaftServer};
use bytes::{BufMut, Bytes, BytesMut};
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt, stream};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, AppendError};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

/// The largest snapshot that is accepted. Snapshots grow with the retained jobs.
const SNAPSHOT_BYTES_MAX: u64 = 2 * 1024 * 1024 * 1024;
/// The timeout between two messages of a snapshot.
const SNAPSHOT_IDLE_MS: u64 = 30_000;

/// Serves Raft's RPCs to peers.
pub struct RaftService {
    raft: Raft,
    cluster: String,
    disk: OwnDisk,
    heard: Heard,
    doubts: Doubts,
    moves: Moves,
}

impl RaftService {
    pub(super) fn server(
        raft: Raft,
        cluster: String,
        disk: OwnDisk,
        heard: Heard,
        doubts: Doubts,
        moves: Moves,
    ) -> RaftServer<RaftService> {
        RaftServer::new(RaftService { raft, cluster, disk, heard, doubts, moves })
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    fn check_target(&self, cluster: &str, to: u64) -> Result<(), Status> {
        self.check_cluster(cluster)?;
        check_node(self.disk.node, to)
    }

    /// Rejects a request for another node, then one for another disk. The order matters: a lost
    /// member may have had this address, and a request for its disk says nothing about this one.
    fn check(&self, metadata: &MetadataMap, cluster: &str, to: u64) -> Result<(), Status> {
        self.check_target(cluster, to)?;
        self.disk.check(metadata, || self.is_blank())
    }

    /// Rejects a request for another disk, for RPCs whose target node is not known up front.
    fn check_disk(&self, metadata: &MetadataMap) -> Result<(), Status> {
        self.disk.check(metadata, || false)
    }

    /// Returns whether this node has never held an entry, not even in a snapshot.
    fn is_blank(&self) -> bool {
        self.raft.metrics().borrow_watched().last_log_index.is_none()
    }

    fn check_cluster(&self, cluster: &str) -> Result<(), Status> {
        check_cluster(&self.cluster, cluster)
    }
}

fn check_cluster(own: &str, cluster: &str) -> Result<(), Status> {
    if cluster != own {
        let reason = format!("the request is for cluster `{cluster}`, this node is of `{own}`");
        return Err(Status::failed_precondition(reason));
    }
    Ok(())
}

fn check_node(own: u64, to: u64) -> Result<(), Status> {
    if to != own {
        let reason = format!("the request is for node {to}, this is node {own}");
        return Err(Status::failed_precondition(reason));
    }
    Ok(())
}

#[tonic::async_trait]
impl raft_server::Raft for RaftService {
    type AppendStream = BoxStream<'static, Result<pb::AppendReply, Status>>;

    async fn vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteReply>, Status> {
        let (metadata, _, request) = request.into_parts();
        self.check(&metadata, &request.cluster, request.to)?;

        let is_transfer = request.leadership_transfer;
        let mut request = codec::vote_request_from_proto(request).map_err(invalid)?;
        if is_transfer {
            // An older version does not name the leader that requested the transfer.
            let own = self.raft.metrics().borrow_watched().vote;
            request.leadership_transfer_from.get_or_insert(own);
        }

        let reply = self.raft.vote(request).await.map_err(stopped)?;
        Ok(Response::new(codec::vote_reply_to_proto(&reply)))
    }

    async fn pre_vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteReply>, Status> {
        let (metadata, _, request) = request.into_parts();
        self.check(&metadata, &request.cluster, request.to)?;

        let request = codec::vote_request_from_proto(request).map_err(invalid)?;
        // An older leader confirms a read with a pre-vote that has its committed vote.
        if !request.vote.is_committed() {
            self.doubts.raise();
        }

        let reply = self.raft.pre_vote(request).await.map_err(stopped)?;
        Ok(Response::new(codec::vote_reply_to_proto(&reply)))
    }

    async fn append(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        self.check_disk(request.metadata())?;

        let refusal = Arc::new(Mutex::new(None));
        let requests = accepted(
            request.into_inner(),
            (self.cluster.clone(), self.disk.clone(), self.raft.clone()),
            refusal.clone(),
        );

        let end = self.doubts.at_end();
        let requests = requests.inspect(move |_| _ = &end);
        let replies = self.raft.stream_append(requests).map(|reply| match reply {
            Ok(result) => Ok(codec::append_reply_to_proto(&result)),
            Err(fatal) => Err(stopped(fatal)),
        });

        // The request stream ends at the first rejected request; the last reply gives the reason.
        let last = stream::once(async move {
            refusal.lock().unwrap_or_else(PoisonError::into_inner).take().map(Err)
        });
        let replies = replies.chain(last.filter_map(std::future::ready));
        Ok(Response::new(replies.boxed()))
    }

    async fn heartbeat(
        &self,
        request: Request<pb::AppendRequest>,
    ) -> Result<Response<pb::AppendReply>, Status> {
        let (metadata, _, request) = request.into_parts();
        self.check(&metadata, &request.cluster, request.to)?;

        let lacks_quorum = request.lacks_quorum;
        let request = codec::append_request_from_proto(request).map_err(invalid)?;
        check_history(&self.raft, &self.disk, &request)?;
        let committed = request.leader_commit.map_or(0, |id| id.index());
        let result = self.raft.append_entries(request).await.map_err(stopped)?;

        // A leader that cannot commit counts as no leader.
        if !lacks_quorum && !matches!(result, Err(AppendError::HigherVote(_))) {
            self.heard.now(committed);
        }
        if let Err(AppendError::Conflict { log_id, .. }) = &result {
            // A heartbeat names the newest entry that this node has acknowledged as durable.
            let held = self.raft.metrics().borrow_watched().last_log_index;
            self.disk.went_back(log_id.index(), held.unwrap_or(0));
        }
        Ok(Response::new(codec::append_reply_to_proto(&result)))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotChunk>>,
    ) -> Result<Response<pb::SnapshotReply>, Status> {
        let (metadata, _, mut chunks) = request.into_parts();
        let head = next_chunk(&mut chunks).await?;
        let head = head.ok_or_else(|| Status::invalid_argument("a snapshot without a head"))?;
        self.check(&metadata, &head.cluster, head.to)?;

        let head = codec::snapshot_head_from_proto(head).map_err(invalid)?;
        let data = receive(&head, &mut chunks).await?;
        let snapshot = check_snapshot(data, self.disk.clone()).await?;

        let snapshot = SnapshotData::Received(Box::new(snapshot));
        let snapshot = Snapshot { meta: head.meta, snapshot };
        let reply = self.raft.install_full_snapshot(head.vote, snapshot).await.map_err(stopped)?;
        Ok(Response::new(pb::SnapshotReply { vote: Some(codec::vote_to_proto(&reply.vote)) }))
    }

    async fn disk(
        &self,
        request: Request<pb::DiskRequest>,
    ) -> Result<Response<pb::DiskReply>, Status> {
        let sender = request.remote_addr();
        let request = request.into_inner();
        self.check_cluster(&request.cluster)?;
        if request.moved_node != 0 {
            self.moves.follow_in_background(request.moved_node, request.moved_to, request.to == 0);
        }

        check_node(self.disk.node, request.to)?;
        let blank = !self.raft.is_initialized().await.map_err(stopped)?;
        let mut holder = None;
        if let Some(prober) = request.prober {
            let prober = self.moves.locate(prober, sender);
            self.disk.note_prober(&prober);
            if request.wants_holder {
                holder = self.moves.find_holder(prober).await;
            }
        }

        Ok(Response::new(pb::DiskReply {
            disk: Bytes::copy_from_slice(self.disk.id.as_bytes()),
            blank,
            address: self.moves.own_address().to_owned(),
            process: self.disk.process.clone(),
            holder,
        }))
    }

    // Sent to every voter: the target campaigns, and the others expire the old leader's lease.
    async fn transfer_leader(
        &self,
        request: Request<pb::TransferLeaderRequest>,
    ) -> Result<Response<pb::TransferLeaderReply>, Status> {
        self.check_disk(request.metadata())?;
        let request = request.into_inner();
        self.check_cluster(&request.cluster)?;
        let request = codec::transfer_request_from_proto(request).map_err(invalid)?;
        let outcome = self.raft.handle_transfer_leader(request).await.map_err(stopped)?;
        outcome.map_err(|refused| Status::aborted(refused.to_string()))?;
        Ok(Response::new(pb::TransferLeaderReply {}))
    }
}

/// Yields requests until one is misdirected or undecodable, and stores that error in `refusal`.
fn accepted(
    requests: Streaming<pb::AppendRequest>,
    (cluster, disk, raft): (String, OwnDisk, Raft),
    refusal: Arc<Mutex<Option<Status>>>,
) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + 'static {
    let check = move |request: pb::AppendRequest| {
        check_cluster(&cluster, &request.cluster)?;
        check_node(disk.node, request.to)?;
        let request =
            codec::append_request_from_proto(request).map_err(|it| unreadable(&disk, it))?;
        check_history(&raft, &disk, &request).map(|()| request)
    };

    requests.map(move |request| request.and_then(&check)).scan((), move |(), request| {
        let request = request.map_err(|status: Status| {
            tracing::debug!(%status, "a stream of appends ends");
            *refusal.lock().unwrap_or_else(PoisonError::into_inner) = Some(status);
        });
        std::future::ready(request.ok())
    })
}

/// Retires the directory if the current leader's log contradicts what is committed here.
fn check_history(
    raft: &Raft,
    disk: &OwnDisk,
    request: &AppendEntriesRequest<TypeConfig>,
) -> Result<(), Status> {
    let (vote, committed) = {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        (metrics.vote, metrics.local_committed)
    };
    // A deposed leader may have other entries, and openraft rejects it.
    let Some(committed) = committed.filter(|_| request.vote >= vote) else { return Ok(()) };

    let mut ids = request.prev_log_id.iter().chain(request.entries.iter().map(|it| &it.log_id));
    ids.try_for_each(|id| invariants::agrees_with_committed(&committed, id)).map_err(|error| {
        disk.retire(error.to_string());
        stopped(error)
    })
}

async fn receive(
    head: &SnapshotHead,
    chunks: &mut Streaming<pb::SnapshotChunk>,
) -> Result<Bytes, Status> {
    if head.bytes > SNAPSHOT_BYTES_MAX {
        let reason = format!("{} bytes of snapshot, more than {SNAPSHOT_BYTES_MAX}", head.bytes);
        return Err(Status::resource_exhausted(reason));
    }

    let mut data = BytesMut::with_capacity(head.bytes as usize);
    while let Some(chunk) = next_chunk(chunks).await? {
        if data.len() as u64 + chunk.data.len() as u64 > head.bytes {
            return Err(Status::invalid_argument("more bytes of snapshot than announced"));
        }
        data.put(chunk.data);
    }

    if data.len() as u64 != head.bytes {
        let reason =
            format!("{} bytes of snapshot where {} were announced", data.len(), head.bytes);
        return Err(Status::invalid_argument(reason));
    }
    Ok(data.freeze())
}

/// Rejects a snapshot that cannot be decoded, because a failed installation would stop the node.
async fn check_snapshot(data: Bytes, disk: OwnDisk) -> Result<Received, Status> {
    let check = move || Received::decode(data).map_err(|error| unreadable(&disk, error));
    let checked = tasks::blocking(check).await;
    checked.unwrap_or_else(|error| Err(Status::internal(error.to_string())))
}

async fn next_chunk(
    chunks: &mut Streaming<pb::SnapshotChunk>,
) -> Result<Option<pb::SnapshotChunk>, Status> {
    let wait = Duration::from_millis(SNAPSHOT_IDLE_MS);
    tokio::time::timeout(wait, chunks.message())
        .await
        .unwrap_or_else(|_| Err(Status::deadline_exceeded("the snapshot stopped coming")))
}

/// Rejects an undecodable entry or snapshot. If a newer version wrote it, the node also stops: it
/// must not vote on a log that it cannot follow.
fn unreadable(disk: &OwnDisk, error: DecodeError) -> Status {
    if error.is_newer {
        disk.is_outdated(&error);
    }
    invalid(error)
}

fn invalid(error: DecodeError) -> Status {
    Status::invalid_argument(error.to_string())
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("this node takes no part any more: {error}"))
}
