//! The gRPC service `Peer`, which handles requests from other nodes.
//!
//! Owns the rim: names are checked, messages are read and written, and the rest is handed on. Every
//! request names its cluster, so that a peer of another one that dials a wrong address does no
//! harm. Only the leader takes proposals, beats, changes of membership and questions for its
//! opinion; others answer FAILED_PRECONDITION with the leader's address in the metadata
//! `atelier-leader`.

use crate::liveness::{BEAT_LEASES_MAX, Beat, EngineWarnings, LivenessTable};
use crate::progress::{ProgressBoard, step_to_wire};
use crate::waiters::AwaitedJobs;
use atelier_artifacts::checkpoints::{Checkpoints, MESSAGE_BYTES_MAX};
use atelier_artifacts::{
    ARTIFACT_BYTES_MAX, Artifacts, KeepError, UPLOAD_TENANT, UploadError, chunks_of,
};
use atelier_codec::{command_from_proto, reply_to_proto};
use atelier_engine::port::{Engine, EngineInfo, EngineState, Vitals};
use atelier_ports::members::{Change, Guards, Members, MembersError};
use atelier_ports::view::View;
use atelier_ports::{Clock, Log, ProposeError, RaftStatus};
use atelier_proto::metadata;
use atelier_proto::peer::v1::change_members_request::Change as WireChange;
use atelier_proto::peer::v1::peer_server::{Peer, PeerServer};
use atelier_proto::peer::v1::{
    BeatReply, BeatRequest, ChangeMembersReply, ChangeMembersRequest, Drawer, EntrustReply,
    EntrustRequest, FetchArtifactChunk, FetchArtifactRequest, FetchCheckpointReply,
    FetchCheckpointRequest, GreetReply, GreetRequest, InheritReply, InheritRequest, JoinFleet,
    JoinReply, JoinRequest, LivenessReply, LivenessRequest, PeerLiveness, ProgressReply,
    ProposeReply, ProposeRequest, PutArtifactChunk, PutArtifactReply, PutCheckpointReply,
    PutCheckpointRequest, RunningLease, Vitals as WireVitals, WatchProgressRequest,
};
use atelier_state::LogIndex;
use atelier_state::job::{Digest, JobId};
use atelier_state::lease::FencingToken;
use atelier_state::limits::{self, ENTRY_COMMANDS_MAX};
use atelier_state::roster::NodeId;
use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tonic::{Code, Request, Response, Status, Streaming};

/// Metadata that names the leader's address.
pub const LEADER_METADATA: &str = atelier_proto::metadata::LEADER;
/// Proposals of other peers under way. Filled while the log is slow; at the brim
/// RESOURCE_EXHAUSTED, and the other peer tries again.
const PROPOSALS_IN_FLIGHT_MAX: usize = 256;
/// Artifacts that arrive at a time, each held in memory. At the brim RESOURCE_EXHAUSTED, and the
/// other peer retries.
const ARRIVALS_MAX: usize = 8;
/// For an artifact's turn, so that a short burst sends no bytes twice.
const ARRIVAL_WAIT: Duration = Duration::from_millis(250);
/// Artifacts that leave at a time, each held in memory. At the brim RESOURCE_EXHAUSTED.
const DEPARTURES_MAX: usize = 16;
/// An arriving artifact must grow by [`PROGRESS_BYTES_MIN`] in this time. Its write gets as long.
const STALL_MAX: Duration = Duration::from_secs(60);
/// One full chunk, so that a trickle does not keep its place for ever.
const PROGRESS_BYTES_MIN: usize = 256 * 1024;

/// What the service hands on to.
#[derive(Clone)]
pub struct PeerServiceParts {
    /// Name of this cluster.
    pub cluster: String,
    /// Takes proposals.
    pub log: Arc<dyn Log>,
    /// Takes changes of membership.
    pub members: Arc<dyn Members>,
    /// Takes beats.
    pub liveness: Arc<LivenessTable>,
    /// Knows the steps of what runs here.
    pub board: Arc<ProgressBoard>,
    /// Keeps artifacts.
    pub artifacts: Arc<Artifacts>,
    /// Holds checkpoints.
    pub checkpoints: Arc<Checkpoints>,
    /// Knows which jobs its clients wait for.
    pub awaited: Arc<AwaitedJobs>,
    /// Lets newcomers in; none where there is no token.
    pub door: Option<Arc<dyn Door>>,
    /// This peer asks for a vote as long as it never had one.
    pub promote: bool,
    /// Tells when a beat came.
    pub clock: Arc<dyn Clock>,
    /// Tells how the engine stands; none on a witness.
    pub engine: Option<watch::Receiver<EngineState>>,
}

/// Lets newcomers into the cluster.
pub trait Door: Send + Sync + 'static {
    /// Adds a peer as a learner, if it has the cluster's token, and answers its id.
    ///
    /// # Errors
    /// UNAUTHENTICATED for another token; else as adding a member.
    fn let_in<'a>(
        &'a self,
        token: &'a str,
        address: &'a str,
    ) -> BoxFuture<'a, Result<NodeId, Status>>;

    /// Admitted an ephemeral worker as a learner in 0.2.0. Nothing calls it any more.
    ///
    /// # Errors
    /// As [`Door::let_in`]; by default UNIMPLEMENTED.
    #[doc(hidden)]
    fn let_in_ephemeral<'a>(
        &'a self,
        _token: &'a str,
        _worker: JoinFleet,
    ) -> BoxFuture<'a, Result<NodeId, Status>> {
        Box::pin(async { Err(Status::unimplemented("this node admits no ephemeral workers")) })
    }
}

/// The service. Mount it with [`PeerService::server`].
pub struct PeerService {
    parts: PeerServiceParts,
    proposals: Semaphore,
    arrivals: Semaphore,
    departures: Arc<Semaphore>,
    shared_config: BTreeMap<String, String>,
    storage_config: BTreeMap<String, String>,
    http_origin: String,
    engine: Option<Arc<dyn Engine>>,
}

impl PeerService {
    /// Makes the service.
    pub fn new(parts: PeerServiceParts) -> PeerService {
        PeerService {
            parts,
            proposals: Semaphore::new(PROPOSALS_IN_FLIGHT_MAX),
            arrivals: Semaphore::new(ARRIVALS_MAX),
            departures: Arc::new(Semaphore::new(DEPARTURES_MAX)),
            shared_config: BTreeMap::new(),
            storage_config: BTreeMap::new(),
            http_origin: String::new(),
            engine: None,
        }
    }

    /// Sets the configuration values that `Greet` reports, on which all nodes must agree.
    #[must_use]
    pub fn with_shared_config(self, shared_config: BTreeMap<String, String>) -> PeerService {
        PeerService { shared_config, ..self }
    }

    /// Sets the keys of `[storage]` and `[backup]`, which the bundle of a new node carries.
    #[must_use]
    pub fn with_storage_config(self, storage_config: BTreeMap<String, String>) -> PeerService {
        PeerService { storage_config, ..self }
    }

    /// Sets the origin at which `Greet` says that browsers reach this node.
    #[must_use]
    pub fn with_http_origin(self, http_origin: String) -> PeerService {
        PeerService { http_origin, ..self }
    }

    /// Sets the engine whose capacity for ControlNets `Greet` reports.
    #[must_use]
    pub fn with_engine(self, engine: Option<Arc<dyn Engine>>) -> PeerService {
        PeerService { engine, ..self }
    }

    /// Makes the service ready to be mounted, for messages of the size that peers send.
    pub fn server(self) -> PeerServer<PeerService> {
        PeerServer::new(self).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    fn check_cluster(&self, cluster: &str) -> Result<(), Status> {
        if cluster == self.parts.cluster {
            return Ok(());
        }
        // Not FAILED_PRECONDITION: nobody else of this cluster would answer otherwise.
        Err(Status::permission_denied(format!(
            "this node belongs to cluster {:?}, the request to {cluster:?}",
            self.parts.cluster
        )))
    }

    fn check_leads(&self) -> Result<(), Status> {
        let status = self.parts.log.status();
        let status = status.borrow();
        if status.is_leader { Ok(()) } else { Err(not_leader(leader_of(&status))) }
    }

    /// Describes the members, and with `with_workers` every other node of the state.
    fn peers(&self, with_workers: bool) -> Vec<PeerLiveness> {
        let status = self.parts.log.status().borrow().clone();
        let View { state, applied } = self.parts.log.view_handle().get();
        let (now, liveness) = (self.parts.clock.now(), self.parts.liveness.get());
        let roster =
            with_workers.then(|| state.nodes().map(|(node, _)| node)).into_iter().flatten();
        let nodes: BTreeSet<_> = roster.chain(status.addresses.keys().copied()).collect();
        let matched = |node| {
            let matched = status.matched.get(&node).copied().unwrap_or(LogIndex(0));
            // Whatever was acknowledged is in the view; a status may be behind.
            if node == status.node { matched.max(applied) } else { matched }
        };
        let member = |node: NodeId| PeerLiveness {
            node: node.0,
            // A leader that answers is alive, though it may not have heard of itself yet.
            alive: node == status.node || liveness.answers(now, node, matched(node)),
            matched_index: matched(node).0,
            features: match node == status.node {
                true => self.parts.liveness.own_features(),
                false => liveness.features(now, node).unwrap_or(0),
            },
            vitals: vitals_to_wire(liveness.vitals(now, node)),
            cpu_fallback: liveness.cpu_fallback(now, node),
            self_test_warning: liveness.self_test_warning(now, node),
            ..PeerLiveness::default()
        };
        let peer = |node| match state.admission(node) {
            Some(_) => liveness.worker(now, node),
            None => member(node),
        };
        nodes.into_iter().map(peer).collect()
    }

    async fn collect_chunks(
        &self,
        mut chunks: Streaming<PutArtifactChunk>,
    ) -> Result<(Digest, Bytes, Vec<String>), Status> {
        let (mut digest, mut owners) = (None, Vec::new());
        let mut bytes = BytesMut::new();
        let clock = &self.parts.clock;
        let begun = clock.now();
        loop {
            let earned = STALL_MAX * (1 + bytes.len() / PROGRESS_BYTES_MIN) as u32;
            let wait = (begun + earned).saturating_sub(clock.now()).min(STALL_MAX);
            let Some(chunk) = clock.timeout(wait, chunks.message()).await else {
                return Err(Status::deadline_exceeded("the next chunk did not come in time"));
            };
            let Some(chunk) = chunk? else { break };
            if digest.is_none() {
                self.check_cluster(&chunk.cluster)?;
                digest = Some(read_digest(&chunk.digest)?);
                owners = chunk.owners;
            }
            if bytes.len() + chunk.data.len() > ARTIFACT_BYTES_MAX {
                return Err(Status::invalid_argument(format!(
                    "artifact has more than {ARTIFACT_BYTES_MAX} bytes"
                )));
            }
            bytes.extend_from_slice(&chunk.data);
        }
        let digest = digest.ok_or_else(|| Status::invalid_argument("no chunk came"))?;
        Ok((digest, bytes.freeze(), owners))
    }
}

#[tonic::async_trait]
impl Peer for PeerService {
    async fn propose(
        &self,
        request: Request<ProposeRequest>,
    ) -> Result<Response<ProposeReply>, Status> {
        let ProposeRequest { cluster, commands } = request.into_inner();
        self.check_cluster(&cluster)?;
        self.check_leads()?;
        if commands.is_empty() || commands.len() > ENTRY_COMMANDS_MAX {
            let got = commands.len();
            return Err(Status::invalid_argument(format!(
                "{got} commands, expected 1 to {ENTRY_COMMANDS_MAX}"
            )));
        }
        let _permit = permit(&self.proposals, "proposals")?;
        let commands: Result<Vec<_>, _> = commands.into_iter().map(command_from_proto).collect();
        let commands = commands.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let proposed = self.parts.log.propose(commands).await.map_err(propose_status)?;
        let replies = proposed.replies.iter().map(reply_to_proto).collect();
        Ok(Response::new(ProposeReply { log_index: proposed.log_index.0, replies }))
    }

    async fn beat(&self, request: Request<BeatRequest>) -> Result<Response<BeatReply>, Status> {
        let mut request = request.into_inner();
        self.check_cluster(&request.cluster)?;
        self.check_leads()?;
        let (clock, liveness) = (&self.parts.clock, &self.parts.liveness);
        let status = self.parts.log.status().borrow().clone();
        // First, so that no heartbeat is confirmed which came before the table was ready.
        let applied = liveness.applied_as_leader(&status);
        let (node, workers) = (NodeId(request.node), std::mem::take(&mut request.workers));
        let warnings =
            EngineWarnings::new(request.cpu_fallback.take(), request.self_test_warning.take());
        liveness.beat_with(clock.now(), read_beat(request)?, warnings);
        liveness.hear_workers(clock.now(), node, workers);
        let knows = liveness.time().is_agreed();
        let unresponsive = liveness.unresponsive(clock.now(), &status);
        Ok(Response::new(BeatReply {
            wall_ms: if knows { clock.wall_ms() } else { 0 },
            unresponsive: unresponsive.iter().map(|node| node.0).collect(),
            applied: Some(applied.map_or(0, |index| index.0)),
        }))
    }

    type WatchProgressStream = BoxStream<'static, Result<ProgressReply, Status>>;

    async fn watch_progress(
        &self,
        request: Request<WatchProgressRequest>,
    ) -> Result<Response<Self::WatchProgressStream>, Status> {
        let request = request.into_inner();
        self.check_cluster(&request.cluster)?;
        let (job, token) = (read_job(&request.job)?, FencingToken(request.token));
        let steps = self.parts.board.watch(job, token, request.previews);
        let steps = steps.ok_or_else(|| Status::not_found("this attempt does not run here"))?;
        Ok(Response::new(steps.map(|step| Ok(step_to_wire(step))).boxed()))
    }

    async fn put_artifact(
        &self,
        request: Request<Streaming<PutArtifactChunk>>,
    ) -> Result<Response<PutArtifactReply>, Status> {
        let Some(Ok(_permit)) =
            self.parts.clock.timeout(ARRIVAL_WAIT, self.arrivals.acquire()).await
        else {
            return Err(exhausted("arriving artifacts"));
        };
        let tenant = request.metadata().get_bin(UPLOAD_TENANT).and_then(|it| it.to_bytes().ok());
        let tenant = tenant.map(|it| String::from_utf8_lossy(&it).into_owned());
        let (digest, bytes, owners) = self.collect_chunks(request.into_inner()).await?;
        let store = self.parts.artifacts.put_copy(digest, bytes, &owners, tenant.as_deref());
        let stored = self.parts.clock.timeout(STALL_MAX, store).await;
        match stored.ok_or_else(|| Status::deadline_exceeded("the disk does not respond"))? {
            Ok(()) => Ok(Response::new(PutArtifactReply {})),
            Err(UploadError::Keep(error @ (KeepError::TooLarge(_) | KeepError::Digest { .. }))) => {
                Err(Status::invalid_argument(error.to_string()))
            }
            Err(error) => Err(error.to_status()),
        }
    }

    type GetArtifactStream = BoxStream<'static, Result<FetchArtifactChunk, Status>>;

    async fn get_artifact(
        &self,
        request: Request<FetchArtifactRequest>,
    ) -> Result<Response<Self::GetArtifactStream>, Status> {
        let request = request.into_inner();
        self.check_cluster(&request.cluster)?;
        let digest = read_digest(&request.digest)?;
        let permit = self.departures.clone().try_acquire_owned();
        let permit = permit.map_err(|_| exhausted("departing artifacts"))?;
        let (bytes, mut owners) = match self.parts.artifacts.here_with_owners(digest).await {
            Ok(Some(found)) => found,
            Ok(None) => return Err(Status::not_found("this node does not have the artifact")),
            Err(error) => return Err(Status::data_loss(error.to_string())),
        };
        let chunks = chunks_of(bytes).map(move |data| {
            // The permit lives as long as the bytes.
            let _held = &permit;
            Ok(FetchArtifactChunk { data, owners: std::mem::take(&mut owners) })
        });
        Ok(Response::new(stream::iter(chunks).boxed()))
    }

    async fn put_checkpoint(
        &self,
        request: Request<PutCheckpointRequest>,
    ) -> Result<Response<PutCheckpointReply>, Status> {
        let PutCheckpointRequest { cluster, checkpoint } = request.into_inner();
        self.check_cluster(&cluster)?;
        let message = checkpoint.ok_or_else(|| Status::invalid_argument("no checkpoint came"))?;
        let read = self.parts.checkpoints.read(message).await;
        let checkpoint = read.map_err(|error| Status::invalid_argument(error.to_string()))?;
        self.parts.checkpoints.put(checkpoint);
        Ok(Response::new(PutCheckpointReply {}))
    }

    async fn fetch_checkpoint(
        &self,
        request: Request<FetchCheckpointRequest>,
    ) -> Result<Response<FetchCheckpointReply>, Status> {
        let request = request.into_inner();
        self.check_cluster(&request.cluster)?;
        let checkpoint = match self.parts.checkpoints.here(read_job(&request.job)?) {
            Some(checkpoint) => Some(self.parts.checkpoints.message(&checkpoint).await),
            None => None,
        };
        Ok(Response::new(FetchCheckpointReply { checkpoint }))
    }

    async fn inherit(
        &self,
        request: Request<InheritRequest>,
    ) -> Result<Response<InheritReply>, Status> {
        let InheritRequest { cluster, job, claimed_key } = request.into_inner();
        self.check_cluster(&cluster)?;
        let inherited = match claimed_key.is_empty() {
            true => self.parts.awaited.inherit(&read_job(&job)?.to_string()),
            false => self.parts.awaited.lock().claims(&claimed_key) > 0,
        };
        Ok(Response::new(InheritReply { inherited }))
    }

    async fn entrust(
        &self,
        request: Request<EntrustRequest>,
    ) -> Result<Response<EntrustReply>, Status> {
        let EntrustRequest { cluster, staying } = request.into_inner();
        self.check_cluster(&cluster)?;
        let staying = staying.into_iter().map(NodeId).collect();
        let alone = self.parts.artifacts.entrust(&staying).await;
        let alone = alone.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(EntrustReply { alone: alone as u64 }))
    }

    async fn change_members(
        &self,
        request: Request<ChangeMembersRequest>,
    ) -> Result<Response<ChangeMembersReply>, Status> {
        let ChangeMembersRequest { cluster, change, force, refuses_two_voters, staying } =
            request.into_inner();
        self.check_cluster(&cluster)?;
        self.check_leads()?;
        let change = match change {
            Some(WireChange::AddLearner(learner)) => {
                Change::AddLearner(NodeId(learner.node), learner.address)
            }
            Some(WireChange::Promote(node)) => Change::Promote(NodeId(node)),
            Some(WireChange::Remove(node)) => Change::Remove(NodeId(node)),
            Some(WireChange::Demote(node)) => Change::Demote(NodeId(node)),
            Some(WireChange::Replace(swap)) => {
                Change::Replace(NodeId(swap.leaves), NodeId(swap.comes))
            }
            Some(WireChange::TransferLeader(to)) => {
                let avoided = self.parts.log.view_handle().get().unfit_to_lead();
                Change::Transfer((to != 0).then_some(NodeId(to)), avoided)
            }
            None => return Err(Status::invalid_argument("this node does not support the change")),
        };
        let mut guards = Guards::new(force, !refuses_two_voters);
        guards.staying = staying.into_iter().map(NodeId).collect();
        match self.parts.members.change_guarded(change, guards).await {
            Ok(()) => Ok(Response::new(ChangeMembersReply {})),
            Err(MembersError::NotLeader { leader }) => Err(not_leader(leader)),
            Err(error @ MembersError::Behind(_)) => Err(Status::out_of_range(error.to_string())),
            // Not FAILED_PRECONDITION, which would send the caller to another leader.
            Err(error @ MembersError::Refused(_)) => Err(Status::aborted(error.to_string())),
            Err(error @ MembersError::Unknown(_)) => {
                Err(Status::deadline_exceeded(error.to_string()))
            }
        }
    }

    async fn greet(&self, request: Request<GreetRequest>) -> Result<Response<GreetReply>, Status> {
        let GreetRequest { cluster, node } = request.into_inner();
        let status = self.parts.log.status().borrow().clone();
        let view = self.parts.log.view_handle().get();
        let removed = cluster == self.parts.cluster && is_removed(&status, &view, NodeId(node));
        let is_newcomer = status.learners.contains(&status.node) && !status.has_voted;
        let engine = self.parts.engine.as_ref().map(|engine| engine.borrow().clone());
        let drawer = match engine {
            Some(EngineState::Ready(info)) => info.images.map(|_| drawer_to_wire(&info)),
            _ => None,
        };
        Ok(Response::new(GreetReply {
            stopped: status.stopped.is_some(),
            last_log_index: status.last_log.0,
            led: status.is_led(),
            cluster_id: view.state.cluster().id,
            upgraded_at: view.state.cluster().upgraded_at.0,
            drawer,
            controlnet_capacity: self.engine.as_ref().and_then(|it| it.controlnet_capacity()),
            shared_config: self.shared_config.clone().into_iter().collect(),
            storage_config: self.storage_config.clone().into_iter().collect(),
            http_origin: self.http_origin.clone(),
            removed,
            wants_vote: self.parts.promote && is_newcomer,
            cluster: self.parts.cluster.clone(),
            node: status.node.0,
            wall_ms: self.parts.clock.own_wall_ms(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        }))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinReply>, Status> {
        let JoinRequest { token, address, features, ephemeral } = request.into_inner();
        if ephemeral.is_some() {
            return Err(Status::failed_precondition(
                "ephemeral workers no longer join as learners; upgrade the worker to the version \
                 that the voters run",
            ));
        }
        let Some(door) = &self.parts.door else {
            return Err(Status::failed_precondition(
                "this cluster has no token; set cluster_token on its nodes, or use `atelier member add`",
            ));
        };
        let state = self.parts.log.view_handle().state();
        let level = state.features();
        // The oldest releases report no level, and send no node credential.
        if features < level && (features > 0 || state.auth().is_closed()) {
            // It would stop at the first entry that it does not know.
            return Err(Status::failed_precondition(format!(
                "this cluster is at feature level {level} and the new node supports {features}; install the version \
                 that the members run"
            )));
        }
        let NodeId(node) = door.let_in(&token, &address).await?;
        let (cluster, shared_config) = (self.parts.cluster.clone(), self.shared_config.clone());
        Ok(Response::new(JoinReply { cluster, node, shared_config }))
    }

    async fn liveness(
        &self,
        request: Request<LivenessRequest>,
    ) -> Result<Response<LivenessReply>, Status> {
        let with_workers = !request.metadata().contains_key(metadata::WITHOUT_WORKERS);
        let LivenessRequest { cluster, without_peers } = request.into_inner();
        self.check_cluster(&cluster)?;
        self.check_leads()?;
        let read_index = self.parts.log.read_index().await.map_err(Status::unavailable)?;
        let peers = if without_peers { Vec::new() } else { self.peers(with_workers) };
        Ok(Response::new(LivenessReply { peers, read_index: Some(read_index.0) }))
    }
}

/// An engine, as peers tell one another of it.
pub fn drawer_to_wire(info: &EngineInfo) -> Drawer {
    Drawer {
        width: info.image_defaults().width,
        height: info.image_defaults().height,
        steps: info.image_defaults().steps,
        guided: info.image_defaults().guided,
        loras: info.files.loras().map(|(name, _)| name.to_owned()).collect(),
    }
}

/// Makes the status of a peer that does not lead.
pub(crate) fn not_leader(leader: Option<(NodeId, String)>) -> Status {
    let mut status = Status::new(Code::FailedPrecondition, "this node is not the leader");
    if let Some((_, address)) = leader
        && let Ok(address) = address.parse()
    {
        status.metadata_mut().insert(LEADER_METADATA, address);
    }
    status
}

/// Says whether a node was a member of this cluster and is none any more. An id is the index of the entry that gave it,
/// or is in the first membership; the roster holds it until the node is removed.
fn is_removed(status: &RaftStatus, view: &View, node: NodeId) -> bool {
    let knows_members = status.addresses.contains_key(&status.node);
    let was_given = node.0 > 0 && view.applied.0 >= node.0;
    knows_members
        && was_given
        && view.state.node(node).is_none()
        && !status.addresses.contains_key(&node)
}

fn leader_of(status: &RaftStatus) -> Option<(NodeId, String)> {
    // A leader that has not applied its first entry names nobody: it is asked again soon.
    let leader = status.leader.filter(|leader| *leader != status.node)?;
    Some((leader, status.addresses.get(&leader)?.clone()))
}

/// Makes the status of a proposal that failed; the proposer's carrier reads it.
fn propose_status(error: ProposeError) -> Status {
    match error {
        ProposeError::NotLeader { leader } => not_leader(leader),
        ProposeError::Refused(reason) => Status::invalid_argument(reason),
        ProposeError::Unknown(reason) => Status::deadline_exceeded(reason),
        ProposeError::Stopped(reason) => Status::unavailable(reason),
    }
}

fn permit<'a>(semaphore: &'a Semaphore, what: &str) -> Result<SemaphorePermit<'a>, Status> {
    semaphore.try_acquire().map_err(|_| exhausted(what))
}

fn exhausted(what: &str) -> Status {
    Status::resource_exhausted(format!("too many {what} at a time; try again later"))
}

fn read_beat(request: BeatRequest) -> Result<Beat, Status> {
    let BeatRequest { node, incarnation, running, features, wall_ms, vitals, .. } = request;
    if running.len() > BEAT_LEASES_MAX {
        let got = running.len();
        return Err(Status::invalid_argument(format!(
            "{got} leases, at most {BEAT_LEASES_MAX} are allowed"
        )));
    }
    let lease = |lease: RunningLease| Ok((read_job(&lease.job)?, FencingToken(lease.token)));
    let running = running.into_iter().map(lease).collect::<Result<_, Status>>()?;
    // One that says nothing is of the time before there were levels.
    let features = features.max(limits::FEATURES_FIRST);
    let vitals = vitals_from_wire(vitals);
    Ok(Beat { node: NodeId(node), incarnation, running, features, wall_ms, vitals })
}

/// Encodes an engine's resource usage. What is not known is not sent.
pub fn vitals_to_wire(vitals: Vitals) -> Option<WireVitals> {
    let Vitals { memory, memory_total, celsius } = vitals;
    let told = WireVitals { memory_bytes: memory, memory_total_bytes: memory_total, celsius };
    (vitals != Vitals::default()).then_some(told)
}

/// Decodes an engine's resource usage.
pub fn vitals_from_wire(told: Option<WireVitals>) -> Vitals {
    let told = told.unwrap_or_default();
    let (memory, memory_total) = (told.memory_bytes, told.memory_total_bytes);
    Vitals { memory, memory_total, celsius: told.celsius }
}

fn read_job(bytes: &[u8]) -> Result<JobId, Status> {
    let got = bytes.len();
    let bytes = bytes.try_into();
    bytes
        .map(JobId::from_bytes)
        .map_err(|_| Status::invalid_argument(format!("job id has {got} bytes, expected 16")))
}

fn read_digest(bytes: &[u8]) -> Result<Digest, Status> {
    let got = bytes.len();
    let bytes = bytes.try_into();
    bytes
        .map(Digest)
        .map_err(|_| Status::invalid_argument(format!("digest has {got} bytes, expected 32")))
}
