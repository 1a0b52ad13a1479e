//! Nodes that have only a model store, and files to give them.

use atelier_artifacts::models::{ModelParts, Models};
use atelier_net::channel_pool::Lines;
use atelier_net::grpc_server::grpc_server;
use atelier_net::system::{SystemClock, TonicDial};
use atelier_ports::model_store::{LocalModel, ModelStore};
use atelier_ports::view::View;
use atelier_ports::{Clock, RaftStatus};
use atelier_proto::pieces;
use atelier_state::job::Digest;
use atelier_state::registry::Blob;
use atelier_state::roster::NodeId;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tempfile::TempDir;
use tokio::sync::watch;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::server::TcpIncoming;

pub(crate) const THREE_PIECES: u64 = 2 * pieces::PIECE_BYTES + 1000;

pub(crate) struct Node {
    pub(crate) models: Arc<Models>,
    pub(crate) parts: ModelParts,
    pub(crate) folder: TempDir,
    clock: Arc<TestClock>,
    requests: Arc<AtomicU64>,
}

/// Its timeouts never fire, so that a slow machine fails no test, and its date can be advanced.
#[derive(Default)]
struct TestClock {
    system: SystemClock,
    ahead_ms: AtomicU64,
}

impl Clock for TestClock {
    fn now(&self) -> Duration {
        self.system.now()
    }

    fn wall_ms(&self) -> u64 {
        self.system.wall_ms() + self.ahead_ms.load(Ordering::Relaxed)
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        match duration < Duration::from_millis(500) {
            true => self.system.sleep(duration),
            false => Box::pin(std::future::pending()),
        }
    }
}

/// Starts the nodes 1 to N.
pub(crate) fn cluster<const N: usize>() -> [Node; N] {
    let listen = |_| TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let listeners: [_; N] = std::array::from_fn(listen);
    let address = |it: &TcpIncoming| format!("http://{}", it.local_addr().unwrap());
    let addresses: BTreeMap<_, _> = (1..).map(NodeId).zip(listeners.iter().map(address)).collect();
    let mut id = 0;
    listeners.map(|listener| {
        id += 1;
        let (node, addresses) = (NodeId(id), addresses.clone());
        Node::start(RaftStatus { node, addresses, ..RaftStatus::default() }, listener)
    })
}

impl Node {
    fn start(status: RaftStatus, listener: TcpIncoming) -> Node {
        let (folder, clock) = (tempfile::tempdir().unwrap(), Arc::new(TestClock::default()));
        fs::create_dir(folder.path().join("own")).unwrap();
        let parts = ModelParts {
            cluster: "test".to_owned(),
            directory: folder.path().join("models"),
            configured: folder.path().join("own"),
            lines: Arc::new(Lines::new(Arc::new(TonicDial))),
            status: watch::channel(status).1,
            view: watch::channel(View::default()).1,
            clock: clock.clone(),
        };
        let (models, requests) = (Models::new(parts.clone()), Arc::new(AtomicU64::new(0)));
        let counter = requests.clone();
        let service = InterceptedService::new(models.server(), move |request| {
            counter.fetch_add(1, Ordering::Relaxed);
            Ok(request)
        });
        let listener = listener.with_nodelay(Some(true));
        tokio::spawn(grpc_server().add_service(service).serve_with_incoming(listener));
        Node { models, parts, folder, clock, requests }
    }

    /// Returns a store on the same directory, as after a restart. It serves no peers.
    pub(crate) fn restarted(&self) -> Arc<Models> {
        Models::new(self.parts.clone())
    }

    /// Counts the requests that this node has received.
    pub(crate) fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    pub(crate) fn advance_hours(&self, hours: u64) {
        self.clock.ahead_ms.fetch_add(hours * 3_600_000, Ordering::Relaxed);
    }

    pub(crate) async fn holds(&self, content: &Content) -> bool {
        self.models.holds(content.set()).await
    }

    pub(crate) fn assert_stores(&self, content: &Content) {
        assert!(fs::read(self.models.path(content.blob)).unwrap() == content.data);
    }

    pub(crate) async fn upload(&self, content: &Content) {
        let missing = self.models.begin_upload(vec![content.declared()]).await.unwrap();
        for piece in missing.concat() {
            self.models.put_piece(content.blob.digest, piece, content.piece(piece)).await.unwrap();
        }
    }

    /// Writes a file into the configured model's directory.
    pub(crate) fn write_own(&self, name: &str, content: &Content) -> PathBuf {
        let path = self.parts.configured.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, &content.data).unwrap();
        path
    }

    pub(crate) async fn borrow(&self, content: &Content) -> PathBuf {
        let path = self.write_own("weights", content);
        let files =
            vec![(content.blob, path.clone(), path.metadata().unwrap().modified().unwrap())];
        self.models.borrow(LocalModel { root: self.parts.configured.clone(), files }).await;
        path
    }
}

pub(crate) struct Content {
    pub(crate) blob: Blob,
    pub(crate) data: Bytes,
}

impl Content {
    pub(crate) fn new(seed: u8, bytes: u64) -> Content {
        let mut data = vec![0; bytes as usize];
        blake3::Hasher::new().update(&[seed]).finalize_xof().fill(&mut data);
        let blob = Blob { digest: Digest(blake3::hash(&data).into()), bytes };
        Content { blob, data: data.into() }
    }

    pub(crate) fn set(&self) -> BTreeSet<Blob> {
        BTreeSet::from([self.blob])
    }

    pub(crate) fn piece(&self, piece: u32) -> Bytes {
        let range = pieces::range(self.blob.bytes, piece);
        self.data.slice(range.start as usize..range.end as usize)
    }

    pub(crate) fn declared(&self) -> (Blob, Bytes) {
        let hash = |piece| pieces::hash(self.blob.bytes, piece, &self.piece(piece)).unwrap();
        (self.blob, (0..pieces::count(self.blob.bytes)).flat_map(hash).collect())
    }
}

/// Changes a file's first bytes but not its modification time, as a failing disk does.
pub(crate) fn damage(path: &Path) {
    let file = File::options().write(true).open(path).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();
    file.write_all_at(b"damaged", 0).unwrap();
    file.set_modified(modified).unwrap();
}

pub(crate) fn touch(path: &Path) {
    let modified = path.metadata().unwrap().modified().unwrap();
    File::open(path).unwrap().set_modified(modified + Duration::from_secs(2)).unwrap();
}
