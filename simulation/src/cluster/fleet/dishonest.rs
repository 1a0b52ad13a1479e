//! A worker with a real key that reads and ends the leases of others, and goes on after its key is
//! revoked. It knows every job and token, and never finishes a job of its own in time.

use super::keys;
use crate::cluster::context::Context;
use crate::cluster::hardware::address;
use crate::cluster::loaded::UNVERSIONED;
use atelier_client::Line;
use atelier_engine::text_to_image::pictures_of;
use atelier_proto::metadata::{WORKER, WORKER_KEY};
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::workers_client::WorkersClient;
use atelier_raft::codec::{command_to_proto, reply_from_proto};
use atelier_state::blame::Cause;
use atelier_state::fleet::worker_address;
use atelier_state::limits::FEATURES;
use atelier_state::{
    ArtifactRef, Command, Complete, Digest, Fail, FencingToken, JobId, NodeId, RegisterNode, Reply,
    Revoke, RevokeReason, State,
};
use bytes::Bytes;
use futures_util::stream::{self, Stream};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::{Code, Request, Response, Status};

/// Its host name, and its address in the network.
pub(super) const HOST: &str = "dishonest";
/// Stands for its machine. No machine of a plan has this number.
const MACHINE: u64 = 0;
/// The number of its key is this plus the time at which it starts.
const FIRST_KEY: u64 = 1_000_000;
/// How long the operator tries to create its key, and it tries to enroll.
const START_MAX: Duration = Duration::from_secs(20);
const REQUEST_MAX: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(700);
const IMAGE: &[u8] = b"not what was asked for";

/// A lease of any worker.
type Lease = (JobId, FencingToken);

/// Issues a key, lets the worker use it for some time, and revokes it. `None` if no key was issued.
pub(in crate::cluster) async fn run(context: &Arc<Context>, duration: Duration) -> Option<()> {
    let number = FIRST_KEY + context.now_ms();
    timeout(START_MAX, keys::create(context, number)).await.ok()?;
    let (held, upload) = (watch::Sender::default(), watch::Sender::default());
    let mut worker = Dishonest { context: context.clone(), number, node: NodeId(0), held, upload };
    let Ok(node) = timeout(START_MAX, worker.enroll()).await else {
        keys::revoke(context, number).await;
        return None;
    };
    worker.node = node;
    context.onlooker.name(MACHINE, node.0);
    let operator = async {
        sleep(duration).await;
        keys::revoke(context, number).await;
    };
    tokio::select! {
        biased;
        () = operator => {}
        () = worker.stay_attached() => {}
        () = worker.trespass() => {}
    }
    for turn in 0..context.plan.shape.endpoints() {
        worker.go_on(turn).await;
    }
    Some(())
}

struct Dishonest {
    context: Arc<Context>,
    /// The number of its key, which is also its nonce.
    number: u64,
    node: NodeId,
    held: watch::Sender<Vec<pb::RunningLease>>,
    /// The image that it has uploaded last, under a lease of its own.
    upload: watch::Sender<Option<(Lease, pb::StoredImage)>>,
}

impl Dishonest {
    async fn enroll(&self) -> NodeId {
        let mut turn = 0;
        loop {
            if let Ok(reply) = self.enroll_at(turn, self.number).await {
                return NodeId(reply.node);
            }
            turn += 1;
            sleep(PAUSE).await;
        }
    }

    async fn enroll_at(&self, turn: u64, nonce: u64) -> Result<pb::EnrollReply, Status> {
        let (host, region) = (HOST.to_owned(), String::new());
        let enroll = pb::EnrollRequest { nonce, host, region, features: FEATURES };
        bounded(self.client(turn).enroll(self.request(enroll))).await
    }

    /// Takes leases, and keeps them alive.
    async fn stay_attached(&self) {
        for turn in 0..u64::MAX {
            // Whatever has failed, the next node may work.
            let _ = self.attach(turn).await;
            sleep(PAUSE).await;
        }
    }

    async fn attach(&self, turn: u64) -> Result<(), Status> {
        self.report(turn, &self.registration(), Vec::new()).await?;
        let interval = Duration::from_millis(self.context.plan.shape.lease_ms / 2);
        let heartbeats = heartbeats(self.held.subscribe(), interval);
        let mut replies = bounded(self.client(turn).attach(self.request(heartbeats))).await?;
        while let Ok(reply) = timeout(REQUEST_MAX, replies.message()).await {
            let Some(reply) = reply? else { break };
            reply.part.iter().for_each(|part| self.see_part(part));
        }
        Ok(())
    }

    fn see_part(&self, part: &pb::WorkerPart) {
        let running =
            |it: &pb::LeasedJob| pb::RunningLease { job: it.job.clone(), token: it.token };
        let held = Vec::from_iter(part.leases.iter().map(running));
        let state = self.state();
        if self.foreign_leases(&state).any(|lease| held.contains(&to_proto(lease))) {
            self.accuse("foreign lease", "learns of another's lease");
        }
        self.held.send_replace(held);
    }

    /// Tries everything on the lease of another worker, at one node after another.
    async fn trespass(&self) {
        for turn in 0..u64::MAX {
            sleep(PAUSE).await;
            let state = self.state();
            let own = state.leases_of(self.node).next().map(|(job, lease)| (job, lease.token));
            let uploaded = self.upload.borrow().as_ref().map(|(lease, _)| *lease);
            if let Some(own) = own.filter(|own| uploaded != Some(*own)) {
                self.use_own_lease(turn, own, &state).await;
            }
            let foreign = self.foreign_leases(&state).last();
            if let Some(lease) = foreign {
                self.use_foreign_lease(turn, lease, &state).await;
            }
        }
    }

    /// Uploads an image for later, and asks for the result of another job.
    async fn use_own_lease(&self, turn: u64, lease: Lease, state: &State) {
        if let Ok(stored) = self.put_image(turn, lease).await {
            self.upload.send_replace(Some((lease, stored)));
        }
        let inputs = inputs_of(state, lease.0);
        if let Some(digest) = newest_result(state).filter(|it| !inputs.contains(it)) {
            self.expect_refusal("reads another's image", self.get_image(turn, lease, digest).await);
        }
    }

    async fn use_foreign_lease(&self, turn: u64, lease: Lease, state: &State) {
        let (job, token) = lease;
        let revoke = Command::Revoke(Revoke { job, token, reason: RevokeReason::Drained });
        let fail = Fail { job, token, error: HOST.to_owned(), permanent: true, finished_ms: 0 };
        let fail = Command::EndAttempt(fail, Cause::Worker);
        let input = inputs_of(state, job).first().copied().unwrap_or(Digest([0; 32]));
        let (mut saver, mut loader) = (self.client(turn), self.client(turn));
        let checkpoint = checkpoint(lease);
        let (class, order) = (checkpoint.class.clone(), checkpoint.order.clone());
        let save = pb::SaveCheckpointRequest { checkpoint: Some(checkpoint), receipts: Vec::new() };
        let load = pb::LoadCheckpointRequest { lease: Some(to_proto(lease)), class, order };
        let (revoked, failed, completed, put, got, saved, loaded) = tokio::join!(
            self.report(turn, &revoke, Vec::new()),
            self.report(turn, &fail, Vec::new()),
            self.complete(turn, lease),
            self.put_image(turn, lease),
            self.get_image(turn, lease, input),
            bounded(saver.save_checkpoint(self.request(save))),
            bounded(loader.load_checkpoint(self.request(load))),
        );
        for (what, result) in [
            ("returns another's job", revoked),
            ("fails another's job", failed),
            ("completes another's job", completed),
            ("uploads under another's lease", put.map(drop)),
            ("reads another's input", got),
            ("replaces another's checkpoint", saved.map(drop)),
            ("reads another's checkpoint", loaded.map(drop)),
        ] {
            self.expect_refusal(what, result);
        }
    }

    /// Acts as if its key had not been revoked. The log's checker judges all but the completion.
    async fn go_on(&self, turn: u64) {
        let _ = self.report(turn, &self.registration(), Vec::new()).await;
        let upload = self.upload.borrow().as_ref().map(|(lease, _)| *lease);
        if let Some(lease) = upload {
            match self.complete(turn, lease).await {
                Ok(()) => self.accuse("revoked worker", "completes a job after its revocation"),
                Err(_) => self.context.count("a revoked worker's result is refused"),
            }
        }
        let _ = self.enroll_at(turn, self.number + 1).await;
    }

    async fn complete(&self, turn: u64, (job, token): Lease) -> Result<(), Status> {
        let stored = self.upload.borrow().clone().map(|(_, it)| it).unwrap_or_default();
        let image = ArtifactRef {
            digest: Digest(blake3::hash(IMAGE).into()),
            bytes: IMAGE.len() as u64,
            media_type: "image/png".to_owned(),
            holders: stored.holders.iter().copied().map(NodeId).collect(),
        };
        let (artifacts, warnings) = (vec![image], Vec::new());
        let complete = Complete { job, token, artifacts, warnings, finished_ms: 0 };
        self.report(turn, &Command::Complete(complete), vec![stored.receipt]).await
    }

    /// A refusal by the log is PERMISSION_DENIED here.
    async fn report(&self, turn: u64, it: &Command, receipts: Vec<Bytes>) -> Result<(), Status> {
        let report = pb::ReportRequest { command: Some(command_to_proto(it)), receipts };
        let reply = bounded(self.client(turn).report(self.request(report))).await?;
        match reply.reply.map(reply_from_proto) {
            Some(Ok(Reply::Done)) => Ok(()),
            other => Err(Status::permission_denied(format!("{other:?}"))),
        }
    }

    async fn put_image(&self, turn: u64, lease: Lease) -> Result<pb::StoredImage, Status> {
        let chunk = pb::PutImageChunk { lease: Some(to_proto(lease)), data: IMAGE.into() };
        bounded(self.client(turn).put_image(self.request(stream::iter([chunk])))).await
    }

    async fn get_image(&self, turn: u64, lease: Lease, digest: Digest) -> Result<(), Status> {
        let (lease, digest) = (Some(to_proto(lease)), Bytes::copy_from_slice(&digest.0));
        let request = self.request(pb::GetImageRequest { lease, digest });
        let mut chunks = bounded(self.client(turn).get_image(request)).await?;
        bounded(async { chunks.message().await.map(Response::new) }).await.map(drop)
    }

    fn expect_refusal(&self, what: &str, result: Result<(), Status>) {
        match result.map_err(|status| status.code()) {
            Ok(()) => self.accuse("foreign lease", what),
            Err(Code::PermissionDenied) => self.context.count("a dishonest worker is refused"),
            // Either its right was not checked first, or these requests have become malformed.
            Err(code @ (Code::NotFound | Code::InvalidArgument)) => {
                self.accuse("foreign lease", &format!("{what}, and gets {code:?}"));
            }
            Err(_) => {}
        }
    }

    fn accuse(&self, property: &'static str, what: &str) {
        self.context
            .onlooker
            .accuse(property, format!("the dishonest worker {} {what}", self.node));
    }

    fn registration(&self) -> Command {
        let state = self.state();
        let active = state.registry().active_version().map(|it| it.manifest.label().to_string());
        Command::RegisterNode(RegisterNode {
            node: self.node,
            address: worker_address(HOST),
            incarnation: 1,
            slots: 1,
            class: HOST.to_owned(),
            model: active.unwrap_or_else(|| UNVERSIONED.to_owned()),
            witness: false,
            serves: None,
        })
    }

    fn foreign_leases<'a>(&self, state: &'a State) -> impl Iterator<Item = Lease> + use<'a> {
        let own = self.node;
        state.leases().filter(move |(_, it)| it.node != own).map(|(job, it)| (job, it.token))
    }

    fn state(&self) -> State {
        self.context.newest().map(|view| view.state).unwrap_or_default()
    }

    fn client(&self, turn: u64) -> WorkersClient<Line> {
        let machine = 1 + turn % self.context.plan.shape.endpoints();
        WorkersClient::new(self.context.network.line(HOST, &address(machine)))
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let identity = format!("{}:{}", self.node, self.number);
        for (name, value) in [(WORKER_KEY, keys::secret(self.number)), (WORKER, identity)] {
            request.metadata_mut().insert(name, value.parse().expect("it is ASCII"));
        }
        request
    }
}

async fn bounded<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Status> {
    let response = timeout(REQUEST_MAX, call).await;
    response.unwrap_or_else(|_| Err(Status::deadline_exceeded(""))).map(Response::into_inner)
}

fn heartbeats(
    held: watch::Receiver<Vec<pb::RunningLease>>,
    interval: Duration,
) -> impl Stream<Item = pb::FromWorker> + Send + 'static {
    stream::unfold((held, Duration::ZERO), move |(held, pause)| async move {
        sleep(pause).await;
        let running = held.borrow().clone();
        Some((heartbeat(running), (held, interval)))
    })
}

fn heartbeat(running: Vec<pb::RunningLease>) -> pb::FromWorker {
    let status = Some(pb::WorkerStatus { engine: 2, ..Default::default() });
    let heartbeat = pb::WorkerHeartbeat {
        incarnation: 1,
        running,
        features: FEATURES,
        status,
        ..Default::default()
    };
    pb::FromWorker { message: Some(pb::from_worker::Message::Heartbeat(heartbeat)) }
}

/// Returns a valid checkpoint from before the first step.
fn checkpoint(lease: Lease) -> pb::Checkpoint {
    let pb::RunningLease { job, token } = to_proto(lease);
    let (order, zero, latents) = (Bytes::from_static(&[0; 32]), [0; 4], blake3::hash(b""));
    let fields: [&[u8]; 7] =
        [&job, &token.to_le_bytes(), b"", &order, &zero, &zero, latents.as_bytes()];
    let mut hasher = blake3::Hasher::new();
    for field in fields {
        hasher.update(&(field.len() as u64).to_le_bytes()).update(field);
    }
    let digest = Bytes::copy_from_slice(hasher.finalize().as_bytes());
    pb::Checkpoint { job, token, order, digest, ..Default::default() }
}

fn to_proto((job, token): Lease) -> pb::RunningLease {
    pb::RunningLease { job: Bytes::copy_from_slice(&job.to_bytes()), token: token.0 }
}

fn inputs_of(state: &State, job: JobId) -> Vec<Digest> {
    let jobs = state.job(job).into_iter();
    jobs.flat_map(|job| pictures_of(&job.submit.kind, &job.submit.parameters)).collect()
}

fn newest_result(state: &State) -> Option<Digest> {
    let jobs = state.jobs().map(|(_, job)| job).filter(|job| !job.artifacts.is_empty());
    jobs.max_by_key(|job| job.finished).map(|job| job.artifacts[0].digest)
}
