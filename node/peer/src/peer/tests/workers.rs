//! What the service `Workers` allows and refuses, with a client that speaks the raw protocol.

mod confinement;
mod credentials;
mod overlap;
mod pools;
mod sessions;

use super::access::{TOKEN, secret};
use super::*;
use atelier_artifacts::checkpoints::Checkpoint;
use atelier_codec::{command_to_proto, reply_from_proto};
use atelier_engine::port::Point;
use atelier_engine::text_to_image::JobSpec;
use atelier_ports::Line;
use atelier_proto::credentials::{Fingerprint, NODE_CREDENTIAL, node_credential};
use atelier_proto::metadata::{WORKER, WORKER_KEY};
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::workers_client::WorkersClient;
use atelier_state::fleet::{FleetChange, WorkerKey, worker_address};
use atelier_state::registry::Blob;
use atelier_state::{
    ArtifactRef, Assign, Author, Command, Complete, Digest, JobId, Refusal, RegisterNode, Reply,
    State, Submit,
};
use axum::http;
use bytes::Bytes;
use http_body_util::BodyExt;
use std::sync::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::{Code, Status, Streaming};
use tower::ServiceExt;

pub(super) const SERVICE: &str = "/atelier.peer.v1.Workers/";
/// Seeds of keys.
const ADMIN: u8 = 1;
const RENTED: u8 = 2;
const OTHER: u8 = 3;
const EXPIRED: u8 = 4;
const DENIED: Option<Code> = Some(Code::PermissionDenied);

type Header = (&'static str, String);
type Lease = (JobId, FencingToken);

fn key(seed: u8) -> Header {
    (WORKER_KEY, secret(seed))
}

fn cluster_token() -> Header {
    (NODE_CREDENTIAL, node_credential(TOKEN))
}

fn code<T>(result: Result<T, Status>) -> Option<Code> {
    result.err().map(|status| status.code())
}

fn digest(data: &[u8]) -> Digest {
    Digest(*blake3::hash(data).as_bytes())
}

fn file(data: &[u8]) -> Blob {
    Blob { digest: digest(data), bytes: data.len() as u64 }
}

fn wire_file(data: &[u8]) -> Option<pb::Blob> {
    Some(pb::Blob { digest: digest(data).0.to_vec().into(), bytes: data.len() as u64 })
}

fn wire_lease((job, token): Lease) -> pb::RunningLease {
    pb::RunningLease { job: job.to_bytes().to_vec().into(), token: token.0 }
}

fn prompt(prompt: &str) -> wire::TextToImage {
    let prompt = prompt.to_owned();
    wire::TextToImage { prompt, width: 64, height: 64, steps: 2, ..Default::default() }
}

fn with_lora(job: wire::TextToImage, data: &[u8]) -> wire::TextToImage {
    let weights = Some(atelier_engine::text_to_image::blob_to_wire(file(data)));
    let files = Some(wire::LoraFiles { weights, config: None });
    wire::TextToImage {
        loras: vec![wire::Lora { name: "style".into(), weight: 1.0, files }],
        ..job
    }
}

fn complete((job, token): Lease, artifacts: Vec<ArtifactRef>) -> Command {
    Command::Complete(Complete { job, token, artifacts, warnings: Vec::new(), finished_ms: 1 })
}

fn state(node: &Running) -> State {
    node.peer.raft().view().borrow().state.clone()
}

async fn reach(node: &Running, wanted: impl Fn(&State) -> bool) {
    let mut view = node.peer.raft().view();
    let reached = view.wait_for(|view| wanted(&view.state));
    drop(tokio::time::timeout(SOON, reached).await.expect("it happens").expect("the node runs"));
}

/// Commits one entry, and waits until the leader has applied it.
async fn commit(leader: &Running, commands: Vec<Command>) -> Vec<Reply> {
    let proposed = leader.peer.raft().propose(commands).await.expect("committed");
    reach(leader, |state| state.applied() >= proposed.log_index).await;
    proposed.replies
}

/// Starts nodes without engines, with the worker keys. The leader comes first.
async fn nodes(data: &TempDir, size: u64, configure: impl Fn(&mut Config)) -> Vec<Running> {
    let (mut sockets, mut peers, mut running) = (Vec::new(), Vec::new(), Vec::new());
    for id in 1..=size {
        let bound = listeners().await;
        let address = format!("http://{}", bound.grpc.local_addr().expect("it is bound"));
        peers.push(Member { id, address });
        sockets.push(bound);
    }
    for (id, sockets) in (1..).zip(sockets) {
        let mut config = config(id, data.path(), peers.clone());
        (config.cluster_token, config.engine.enabled) = (TOKEN.to_owned(), false);
        // These workers send few heartbeats, and must keep their leases.
        config.jobs.lease_ms = 20_000;
        configure(&mut config);
        running.push(start(config, sockets).await);
    }
    for node in &running {
        reach(node, |state| state.features() == FEATURES && state.nodes().count() as u64 == size)
            .await;
        let is_current = async {
            while !node.peer.liveness.is_current(node.peer.clock.now()) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(SOON, is_current).await.expect("a leader responds");
    }
    let first = leader(&running);
    running.swap(0, first);
    let create = |seed| {
        let Fingerprint { id, hash } = Fingerprint::of_key(&secret(seed)).expect("a key");
        let (name, hash) = (format!("worker{seed}"), Digest(*hash.as_bytes()));
        let key = WorkerKey::new(id, name, 1, u64::from(seed == EXPIRED), hash);
        Command::ChangeFleet(FleetChange::CreateKey(key, Author::default()))
    };
    commit(&running[0], [RENTED, OTHER, EXPIRED].map(create).into()).await;
    running
}

async fn closed_node(data: &TempDir) -> Running {
    let close = |config: &mut Config| config.auth.admin_key = Fingerprint::of_key(&secret(ADMIN));
    let node = nodes(data, 1, close).await.remove(0);
    reach(&node, |state| state.auth().is_closed()).await;
    node
}

/// Returns a client that sends these headers, and records every byte that it receives.
fn connect(
    node: &Running,
    headers: Vec<Header>,
    received: Arc<Mutex<Vec<u8>>>,
) -> WorkersClient<Line> {
    let address = format!("http://{}", node.peer.grpc_address().expect("it listens"));
    let channel = Channel::from_shared(address).expect("an address").connect_lazy();
    let line =
        atelier_proto::line::over(channel).map_request(move |mut it: http::Request<Body>| {
            for (name, value) in &headers {
                it.headers_mut().insert(*name, value.parse().expect("ASCII"));
            }
            it
        });
    WorkersClient::new(Line::new(line.map_response(move |response: http::Response<Body>| {
        let received = received.clone();
        let record = move |bytes: &[u8]| received.lock().expect("no panic").extend(bytes);
        record(format!("{:?}", response.headers()).as_bytes());
        response.map(|body| {
            Body::new(body.map_frame(move |frame| {
                match frame.data_ref() {
                    Some(data) => record(data),
                    None => record(format!("{:?}", frame.trailers_ref()).as_bytes()),
                }
                frame
            }))
        })
    })))
}

fn enrollment(nonce: u64) -> pb::EnrollRequest {
    pb::EnrollRequest { nonce, host: "gpu".to_owned(), region: String::new(), features: FEATURES }
}

/// An enrolled worker with one slot.
struct Worker {
    id: NodeId,
    headers: Vec<Header>,
    client: WorkersClient<Line>,
    received: Arc<Mutex<Vec<u8>>>,
}

/// An open `Attach` stream.
struct Attached {
    sender: mpsc::Sender<pb::FromWorker>,
    updates: Streaming<pb::ToWorker>,
}

impl Worker {
    async fn enroll(node: &Running, credential: Header, nonce: u64) -> Worker {
        let received = Arc::<Mutex<Vec<u8>>>::default();
        let mut client = connect(node, vec![credential.clone()], received.clone());
        let id = NodeId(client.enroll(enrollment(nonce)).await.expect("enrolled").get_ref().node);
        let headers = vec![credential, (WORKER, format!("{}:{nonce}", id.0))];
        let client = connect(node, headers.clone(), received.clone());
        let worker = Worker { id, headers, client, received };
        assert_eq!(worker.report(&worker.registration(), &[]).await, Reply::Done);
        worker
    }

    fn registration(&self) -> Command {
        Command::RegisterNode(RegisterNode {
            node: self.id,
            address: worker_address("gpu"),
            incarnation: 1,
            slots: 1,
            class: "class".to_owned(),
            model: "model".to_owned(),
            witness: false,
            serves: None,
        })
    }

    fn move_to(&mut self, node: &Running) {
        self.client = connect(node, self.headers.clone(), self.received.clone());
    }

    fn has_received(&self, text: &[u8]) -> bool {
        self.received.lock().expect("no panic").windows(text.len()).any(|it| it == text)
    }

    /// Submits a job, and leases it to this worker in the same entry.
    async fn lease(&self, leader: &Running, tenant: &str, job: wire::TextToImage) -> Lease {
        let (id, spec) =
            (JobId(state(leader).applied().0.into()), JobSpec::new(job).expect("valid"));
        let submit =
            Submit { tenant: tenant.into(), ..Submit::new(id, spec.kind(), spec.encode()) };
        let assign = Assign { job: id, node: self.id, incarnation: 1 };
        commit(leader, vec![Command::Submit(submit), Command::Assign(assign)]).await;
        let lease = state(leader).job(id).and_then(|job| job.lease().copied()).expect("leased");
        assert_eq!(lease.node, self.id);
        (id, lease.token)
    }

    async fn try_report(&self, command: &Command, receipts: &[Bytes]) -> Result<Reply, Status> {
        let (command, receipts) = (Some(command_to_proto(command)), receipts.to_vec());
        let reply = self.client.clone().report(pb::ReportRequest { command, receipts }).await?;
        Ok(reply_from_proto(reply.into_inner().reply.expect("a reply")).expect("it is valid"))
    }

    async fn report(&self, command: &Command, receipts: &[Bytes]) -> Reply {
        self.try_report(command, receipts).await.expect("a reply")
    }

    async fn put(&self, lease: Option<Lease>, data: &[u8]) -> Result<(ArtifactRef, Bytes), Status> {
        let mut lease = lease.map(wire_lease);
        let chunk = |data| pb::PutImageChunk { lease: lease.take(), data };
        let chunks: Vec<_> =
            atelier_artifacts::chunks_of(data.to_vec().into()).map(chunk).collect();
        let stored = self.client.clone().put_image(tokio_stream::iter(chunks)).await?.into_inner();
        assert_eq!(stored.digest[..], digest(data).0);
        let (bytes, holders) =
            (data.len() as u64, stored.holders.into_iter().map(NodeId).collect());
        let media_type = "image/png".to_owned();
        Ok((ArtifactRef { digest: digest(data), bytes, media_type, holders }, stored.receipt))
    }

    async fn get(&self, lease: Lease, digest: Digest) -> Result<Vec<u8>, Status> {
        let (lease, digest) = (Some(wire_lease(lease)), digest.0.to_vec().into());
        let chunks = self.client.clone().get_image(pb::GetImageRequest { lease, digest }).await;
        let (mut chunks, mut data) = (chunks?.into_inner(), Vec::new());
        while let Some(chunk) = chunks.message().await? {
            data.extend(chunk.data);
        }
        Ok(data)
    }

    /// Saves a checkpoint after one finished image.
    async fn save(
        &self,
        (job, token): Lease,
        (image, receipt): (ArtifactRef, Bytes),
    ) -> Result<(), Status> {
        let point = Point { image: 1, step: 1, latents: Bytes::from_static(b"latents") };
        let (class, order, pictures) = ("class".to_owned(), Digest([7; 32]), vec![image]);
        let checkpoint = Checkpoint { job, token, class, order, point, pictures };
        let checkpoint = Some(checkpoint.to_wire().await);
        let request = pb::SaveCheckpointRequest { checkpoint, receipts: vec![receipt] };
        self.client.clone().save_checkpoint(request).await.map(drop)
    }

    async fn load(&self, lease: Lease) -> Result<Option<pb::Checkpoint>, Status> {
        let (lease, class, order) = (Some(wire_lease(lease)), "class".into(), vec![7; 32].into());
        let request = pb::LoadCheckpointRequest { lease, class, order };
        Ok(self.client.clone().load_checkpoint(request).await?.into_inner().checkpoint)
    }

    /// Uploads a file of one piece.
    async fn upload(&self, data: &[u8]) -> Result<(), Status> {
        let (mut client, outline) = (self.client.clone(), digest(data).0.to_vec().into());
        let begun = client
            .begin_file(pb::BeginFileRequest { file: wire_file(data), outline, offer: Vec::new() })
            .await?;
        for piece in begun.into_inner().missing {
            let (file, data) = (wire_file(data), data.to_vec().into());
            client.put_file_piece(pb::PutFilePieceRequest { file, piece, data }).await?;
        }
        Ok(())
    }

    /// Asks for the outline and the first piece of the file with this content, and checks them.
    async fn download(&self, data: &[u8]) -> [Option<Code>; 2] {
        let (mut client, file) = (self.client.clone(), wire_file(data));
        let request = pb::GetOutlineRequest { file: file.clone(), ..Default::default() };
        let outline = client.get_file_outline(request).await;
        let piece = client.get_file_piece(pb::GetPieceRequest { file, ..Default::default() }).await;
        assert!(outline.iter().all(|it| it.get_ref().outline[..] == digest(data).0));
        assert!(piece.iter().all(|it| it.get_ref().data[..] == *data));
        [code(outline), code(piece)]
    }

    /// Opens a session, and sends its first heartbeat.
    async fn attach(&self, running: Option<Lease>) -> Attached {
        let (sender, messages) = mpsc::channel(8);
        let updates = self.client.clone().attach(ReceiverStream::new(messages)).await;
        let attached = Attached { sender, updates: updates.expect("attached").into_inner() };
        attached.beat(running, FEATURES).await;
        attached
    }
}

impl Attached {
    async fn send(&self, message: pb::from_worker::Message) {
        self.sender.send(pb::FromWorker { message: Some(message) }).await.expect("it is open");
    }

    async fn beat(&self, running: Option<Lease>, features: u32) {
        let running = running.into_iter().map(wire_lease).collect();
        let beat = pb::WorkerHeartbeat { incarnation: 1, running, features, ..Default::default() };
        self.send(pb::from_worker::Message::Heartbeat(beat)).await;
    }

    async fn next(&mut self) -> Result<pb::ToWorker, Status> {
        let update = tokio::time::timeout(SOON, self.updates.message()).await.expect("it comes");
        Ok(update?.expect("a session ends with a status"))
    }

    async fn part_where(&mut self, wanted: impl Fn(&pb::WorkerPart) -> bool) -> pb::WorkerPart {
        loop {
            if let Some(part) = self.next().await.expect("it is open").part.filter(&wanted) {
                return part;
            }
        }
    }

    async fn end(mut self) -> Status {
        loop {
            if let Err(status) = self.next().await {
                return status;
            }
        }
    }
}
