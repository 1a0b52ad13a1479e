//! Implements openraft's network over tonic.
//!
//! Each peer has three connections: votes and heartbeats, entries, and snapshots. So a snapshot or
//! a stalled follower never delays a heartbeat. Every request has a timeout. A peer that is
//! unavailable or rejects this node is `Unreachable`, which makes openraft back off; any other
//! failure is `Network`, and is retried at once.
//!
//! Entries use one long-lived stream per follower. A separate task reads them from openraft and is
//! aborted with the replies, because openraft shares the request stream's state with the next one.

use super::addresses::Addresses;
use super::codec::{self, DecodeError, SnapshotHead, Target};
use super::disk_identity::{self, Disks};
use super::snapshots::SnapshotData;
use super::status::Heard;
use super::types::{Snapshot, TypeConfig, Vote};
use atelier_ports::tasks;
use atelier_ports::{Dial, Line, Purpose};
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::raft_client::RaftClient;
use atelier_proto::transfer::Transfer;
use atelier_state::NodeId;
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};

use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, OptionalSend};
use std::collections::BTreeMap;
use std::error::Error;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Request, Status};

/// The message size limit of both client and server. An append of 0.3.0 carries 4 MiB.
pub(super) const MESSAGE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Appends buffered between openraft and the connection. At the limit, replication waits.
const APPENDS_WAITING_MAX: usize = 4;
/// The timeout for the reply to an append, allowing for a slow disk.
pub(super) const APPEND_REPLY_MS: u64 = 5_000;
/// The timeout for opening the append stream.
const APPEND_OPEN_MS: u64 = 2_000;
/// The slowest assumed rate of installing a snapshot, during which a follower reports no progress.
const INSTALL_BYTES_PER_SECOND: u64 = 2 * 1024 * 1024;
/// Cached connections, which accumulate as members change. At the limit the cache is cleared.
const LINES_MAX: usize = 256;

/// Creates the clients for peers, and caches their connections for reuse.
pub(super) struct NetworkFactory {
    cluster: String,
    disks: Disks,
    heard: Heard,
    addresses: Arc<Addresses>,
    lines: Arc<Lines>,
}

/// The client for one peer. Votes always use the heartbeat connection.
pub(super) struct Network {
    target: Target,
    // The expected disk ids. Shared, because a later promotion may add this peer's.
    disks: Disks,
    heard: Heard,
    purpose: Purpose,
    // The peer's address when this client was created, and the connections to it.
    address: String,
    line: Result<Line, String>,
    election: Result<Line, String>,
    addresses: Arc<Addresses>,
    lines: Arc<Lines>,
}

struct Lines {
    dial: Arc<dyn Dial>,
    open: Mutex<BTreeMap<(String, Purpose), Line>>,
}

impl NetworkFactory {
    pub(super) fn new(
        cluster: String,
        dial: Arc<dyn Dial>,
        disks: Disks,
        heard: Heard,
        addresses: Arc<Addresses>,
    ) -> NetworkFactory {
        let lines = Arc::new(Lines { dial, open: Mutex::default() });
        NetworkFactory { cluster, disks, heard, addresses, lines }
    }

    fn network(&mut self, to: u64, member: &str, purpose: Purpose) -> Network {
        let address = disk_identity::address_of(member);
        self.disks.learn(to, disk_identity::disk_of(member));
        Network {
            target: Target { cluster: self.cluster.clone(), to },
            disks: self.disks.clone(),
            heard: self.heard.clone(),
            purpose,
            address: address.to_owned(),
            line: self.lines.line(address, purpose),
            election: self.lines.line(address, Purpose::Election),
            addresses: self.addresses.clone(),
            lines: self.lines.clone(),
        }
    }
}

impl Lines {
    fn line(&self, address: &str, purpose: Purpose) -> Result<Line, String> {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (address.to_owned(), purpose);
        if let Some(line) = open.get(&key) {
            return Ok(line.clone());
        }

        let line = self.dial.line(address, purpose).map_err(|error| error.to_string())?;
        if open.len() >= LINES_MAX {
            open.clear();
        }
        open.insert(key, line.clone());
        Ok(line)
    }
}

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = Network;

    async fn new_client(&mut self, target: u64, node: &String) -> Network {
        self.network(target, node, Purpose::Append)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &String) -> Network {
        self.network(target, node, Purpose::Election)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &String) -> Network {
        self.network(target, node, Purpose::Snapshot)
    }
}

impl Network {
    fn client(&self, purpose: Purpose) -> Result<RaftClient<Line>, RPCError<TypeConfig>> {
        self.line(purpose).map(client_over)
    }

    /// Returns the connection for `purpose`, at the peer's current address.
    fn line(&self, purpose: Purpose) -> Result<Line, RPCError<TypeConfig>> {
        let line = match self.addresses.other_than(self.target.to, &self.address) {
            Some(address) => self.lines.line(&address, purpose),
            None if purpose == Purpose::Election => self.election.clone(),
            None => self.line.clone(),
        };
        line.map_err(|reason| Unreachable::from_string(reason).into())
    }

    fn meant<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        disk_identity::mean(&mut request, self.disks.of(self.target.to));
        request
    }

    /// Sends the timeout with the request, so that the peer also gives up.
    fn timed<T>(&self, message: T, deadline: Duration) -> Request<T> {
        let mut request = self.meant(message);
        request.set_timeout(deadline);
        request
    }

    async fn heartbeat(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
        deadline: Duration,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let mut client = self.client(self.purpose)?;
        let mut request = codec::append_request_to_proto(&self.target, request);
        request.lacks_quorum = self.heard.lacks_quorum();

        let called = within(deadline, |deadline| async move {
            let reply = client.heartbeat(self.timed(request, deadline)).await;
            match &reply {
                Ok(_) => self.heard.listens(NodeId(self.target.to), true),
                Err(status) if refused(status) => {
                    self.heard.listens(NodeId(self.target.to), false);
                }
                Err(_) => {}
            }
            reply
        });

        let reply = called.await?;
        codec::append_reply_from_proto(reply.into_inner()).map_err(undecodable)
    }

    async fn append<S>(
        &mut self,
        mut input: S,
    ) -> Result<BoxStream<'static, AppendItem>, RPCError<TypeConfig>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let mut client = self.client(self.purpose)?;

        // After a failure, openraft backs off inside its request stream. Poll that first, or a peer
        // that refuses connections would be retried in a busy loop.
        let Some(first) = input.next().await else { return Ok(Box::pin(stream::empty())) };

        let (sender, receiver) = mpsc::channel(APPENDS_WAITING_MAX);
        let (target, (counter, sent)) = (self.target.clone(), watch::channel(0));
        let pump = AbortOnDropHandle::new(tasks::spawn(async move {
            let mut input = stream::iter([first]).chain(input);
            while let Some(request) = input.next().await {
                counter.send_modify(|sent| *sent += 1);
                if sender.send(codec::append_request_to_proto(&target, &request)).await.is_err() {
                    break;
                }
            }
        }));

        let deadline = Duration::from_millis(APPEND_OPEN_MS);
        let requests = self.meant(ReceiverStream::new(receiver));
        let replies = within(deadline, |_| client.append(requests)).await?.into_inner();
        Ok(Box::pin(Replies { replies, sent, received: 0, _pump: pump }.into_stream()))
    }

    async fn vote_call(
        &self,
        request: &VoteRequest<TypeConfig>,
        timeout: Duration,
        pre_vote: bool,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut client = self.client(Purpose::Election)?;
        let request = codec::vote_request_to_proto(&self.target, request);
        let reply = within(timeout, |deadline| async move {
            let request = self.timed(request, deadline);
            if pre_vote { client.pre_vote(request).await } else { client.vote(request).await }
        });
        codec::vote_reply_from_proto(reply.await?.into_inner()).map_err(undecodable)
    }
}

fn client_over(line: Line) -> RaftClient<Line> {
    RaftClient::new(line)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

type AppendItem = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// The replies of an append stream. Dropping them stops the requests.
struct Replies {
    replies: tonic::Streaming<pb::AppendReply>,
    sent: watch::Receiver<u64>,
    received: u64,
    _pump: AbortOnDropHandle<()>,
}

impl Replies {
    /// Yields the replies up to and including the first failure.
    fn into_stream(self) -> impl Stream<Item = AppendItem> {
        stream::unfold(Some(self), |this| async move {
            let mut this = this?;
            let item = this.next().await?;
            let goes_on = matches!(item, Ok(Ok(_)));
            Some((item, goes_on.then_some(this)))
        })
    }

    async fn next(&mut self) -> Option<AppendItem> {
        let reply = tokio::select! {
            biased;
            reply = self.replies.message() => reply,
            () = reply_overdue(&mut self.sent, self.received) => {
                let reason = format!("no reply to an append within {APPEND_REPLY_MS} ms");
                return Some(Err(NetworkError::from_string(reason).into()));
            }
        };

        self.received += 1;
        match reply {
            Ok(Some(reply)) => Some(codec::append_reply_from_proto(reply).map_err(undecodable)),
            Ok(None) => None,
            Err(status) => Some(Err(status_error(&status))),
        }
    }
}

/// Completes when an append has had no reply for [`APPEND_REPLY_MS`]. Idle time does not count.
async fn reply_overdue(sent: &mut watch::Receiver<u64>, received: u64) {
    if sent.wait_for(|sent| *sent > received).await.is_err() {
        std::future::pending::<()>().await;
    }
    tokio::time::sleep(Duration::from_millis(APPEND_REPLY_MS)).await;
}

/// Returns the timeout of a heartbeat, a vote or a leadership transfer.
///
/// openraft suggests `soft_ttl`, three quarters of this. Between regions that is too short: a first
/// vote request must also open its connection, which takes a second round trip.
fn control_timeout(option: &RPCOption) -> Duration {
    option.hard_ttl()
}

impl RaftNetworkV2<TypeConfig> for Network {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> AppendItem {
        self.heartbeat(&request, control_timeout(&option)).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendItem>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            if self.purpose != Purpose::Election {
                let replies: BoxStream<'s, AppendItem> = self.append(input).await?;
                return Ok(replies);
            }

            // openraft sends one heartbeat per stream.
            let Some(request) = input.next().await else {
                let none: BoxStream<'s, AppendItem> = Box::pin(stream::empty());
                return Ok(none);
            };
            let reply = self.heartbeat(&request, control_timeout(&option)).await?;
            let one: BoxStream<'s, AppendItem> = Box::pin(stream::iter([Ok(reply)]));
            Ok(one)
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.vote_call(&request, control_timeout(&option), false).await
    }

    // A failure must stay an error, so that only the peer's own grant counts. The default
    // implementation grants without sending a request.
    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.vote_call(&request, control_timeout(&option), true).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let transfer = Transfer::default();
        let mut client = client_over(transfer.over(self.line(self.purpose)?));

        let data = snapshot.snapshot;
        let bytes = data.len();
        let head = SnapshotHead { vote, meta: snapshot.meta, bytes };
        let head = codec::snapshot_head_to_proto(&self.target, &head);
        // The data is read only once connected, because a peer that is gone is retried forever.
        let chunks = self.meant(Chunks { head: Some(head), parts: data.parts() });

        let limit = option.soft_ttl() + Duration::from_secs(bytes / INSTALL_BYTES_PER_SECOND);
        let stalled = || NetworkError::from_string(format!("no progress within {limit:?}"));
        let call = client.install_snapshot(chunks);
        let reply = tokio::select! {
            reply = transfer.unless_stalled(|| tokio::time::sleep(limit), call) => reply,
            closed = cancel => return Err(closed.into()),
        };

        let reply =
            reply.ok_or_else(stalled)?.map_err(|status| status_error(&status))?.into_inner();
        let vote = reply.vote.ok_or_else(|| NetworkError::from_string("a reply without a vote"))?;
        Ok(SnapshotResponse::new(codec::vote_from_proto(vote)))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut client = self.client(Purpose::Election)?;
        let request = codec::transfer_request_to_proto(&self.target, &request);
        let call = |deadline| client.transfer_leader(self.timed(request, deadline));
        within(control_timeout(&option), call).await?;
        Ok(Ok(()))
    }
}

/// A snapshot on the wire: its header, then its data.
struct Chunks {
    head: Option<pb::SnapshotChunk>,
    parts: futures_util::stream::BoxStream<'static, Bytes>,
}

impl Stream for Chunks {
    type Item = pb::SnapshotChunk;

    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<pb::SnapshotChunk>> {
        if let Some(head) = self.head.take() {
            return Poll::Ready(Some(head));
        }
        let chunk = |data| pb::SnapshotChunk { data, ..pb::SnapshotChunk::default() };
        self.parts.poll_next_unpin(context).map(|data| data.map(chunk))
    }
}

async fn within<T, F>(
    deadline: Duration,
    call: impl FnOnce(Duration) -> F,
) -> Result<T, RPCError<TypeConfig>>
where
    F: Future<Output = Result<T, Status>>,
{
    match tokio::time::timeout(deadline, call(deadline)).await {
        Ok(Ok(reply)) => Ok(reply),
        Ok(Err(status)) => Err(status_error(&status)),
        Err(_) => Err(NetworkError::from_string(format!("no answer within {deadline:?}")).into()),
    }
}

fn status_error(status: &Status) -> RPCError<TypeConfig> {
    match status.code() {
        // A rejection will persist: the node has another disk, or is in another cluster.
        Code::Unavailable | Code::FailedPrecondition => {
            Unreachable::new(&AnyError::error(status)).into()
        }
        _ => NetworkError::new(&AnyError::error(status)).into(),
    }
}

/// Returns whether a request failed because the connection was refused.
pub(super) fn refused(status: &Status) -> bool {
    let first: &(dyn Error + 'static) = status;
    std::iter::successors(Some(first), |error| (**error).source()).any(|error| {
        let error = error.downcast_ref::<io::Error>();
        error.is_some_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
    })
}

fn undecodable(error: DecodeError) -> RPCError<TypeConfig> {
    NetworkError::new(&error).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{Instant, sleep};

    #[tokio::test(start_paused = true)]
    async fn the_reply_timeout_begins_when_an_append_is_sent() {
        let ((counter, mut sent), begun) = (watch::channel(3), Instant::now());
        let idle = Duration::from_millis(2 * APPEND_REPLY_MS - 1);
        let send = async {
            sleep(idle).await;
            counter.send_replace(4);
        };
        tokio::join!(reply_overdue(&mut sent, 3), send);
        assert_eq!(begun.elapsed(), idle + Duration::from_millis(APPEND_REPLY_MS));
    }
}
