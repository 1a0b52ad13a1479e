//! The two listeners: gRPC for clients and peers, HTTP for clients and probes.
//!
//! A world without sockets has none; it calls the gRPC services by their [`Routes`], or serves them by [`grpc_server`]
//! over connections of its own.

mod grpc_connections;

use super::grpc_health::health;
use super::{StartError, Task};
use crate::config::{Config, Listen};
use atelier_api::Gateway;
use atelier_api::limits::guarded_body::kept_while_read;
use atelier_api::mute::{Mute, drop_grpc_while_muted, drop_http_while_muted};
use atelier_api::traced::traced;
use atelier_artifacts::Artifacts;
use atelier_artifacts::models::Models;
use atelier_cluster::peer_service::PeerService;
use atelier_cluster::proposer::COMMANDS_TOGETHER_MAX;
use atelier_fleet::service::WorkerService;
use atelier_http::{
    Bounds, HttpState, Inference, Intake, Probes, Senders, arriving, authorize_grpc,
};
use atelier_net::grpc_server::grpc_server;
use atelier_net::tls::Tls;
use atelier_proto::DESCRIPTORS;
use atelier_proto::client::v1::atelier_server::AtelierServer;
use atelier_proto::client::v1::auth_server::AuthServer;
use atelier_proto::client::v1::backups_server::BackupsServer;
use atelier_proto::client::v1::control_nets_server::ControlNetsServer;
use atelier_proto::client::v1::fleet_server::FleetServer;
use atelier_proto::client::v1::imports_server::ImportsServer;
use atelier_proto::client::v1::inventory_server::InventoryServer;
use atelier_proto::client::v1::jobs_server::JobsServer;
use atelier_proto::client::v1::models_server::ModelsServer;
use atelier_proto::client::v1::pools_server::PoolsServer;
use atelier_proto::client::v1::regions_server::RegionsServer;
use atelier_proto::client::v1::worker_tokens_server::WorkerTokensServer;
use atelier_proto::peer::v1::credentials_server::CredentialsServer;
use atelier_proto::peer::v1::raft_server::RaftServer;
use atelier_raft::RaftService;
use atelier_state::limits::{PARAMETERS_BYTES_MAX, TEXT_BYTES_MAX};
use atelier_upstream::RelayService;
use axum::middleware::{from_fn, from_fn_with_state};
use grpc_connections::guests;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::server::{Router, TcpIncoming};
use tonic_health::server::HealthReporter;

/// Connections that are made and not yet accepted. Filled by clients that come all at once; at the brim the system drops
/// one whose client believes itself connected and waits in vain. The system's own bound holds as well.
const UNACCEPTED_MAX: u32 = 4_096;
/// Bytes of a client's request; larger ones are refused. A batch of the most jobs with the longest
/// prompts fits, and so does the largest workflow.
const REQUEST_BYTES_MAX: usize = 20 * 1024 * 1024;
const _: () = assert!(
    COMMANDS_TOGETHER_MAX * (PARAMETERS_BYTES_MAX + 4 * TEXT_BYTES_MAX) <= REQUEST_BYTES_MAX
);
/// Bytes of a reflection request, which is a name that the reply or the error repeats.
const REFLECTION_BYTES_MAX: usize = 1_000;
/// For calls under way to end, once nobody new is let in.
const GRACE: Duration = Duration::from_secs(1);

/// Sockets that are bound and not yet served.
pub struct Listeners {
    /// For gRPC.
    pub grpc: TcpListener,
    /// For HTTP.
    pub http: TcpListener,
}

/// What is served.
pub(super) struct Services {
    pub(super) raft: RaftServer<RaftService>,
    pub(super) peer: PeerService,
    pub(super) relay: RelayService,
    pub(super) workers: WorkerService,
    pub(super) models: Option<Arc<Models>>,
    pub(super) artifacts: Arc<Artifacts>,
    /// The addresses of the other nodes in the configuration.
    pub(super) peers: Vec<String>,
    pub(super) gateway: Arc<Gateway>,
    pub(super) probes: Probes,
    pub(super) listen: Listen,
    /// None where both listeners speak plain.
    pub(super) tls: Option<Arc<Tls>>,
}

/// The running servers.
pub(super) struct Servers {
    pub(super) routes: Routes,
    pub(super) front: HttpState,
    pub(super) sockets: Option<Sockets>,
    policy: Task,
    workers: Task,
}

/// Where something listens, and what.
pub(super) struct Sockets {
    pub(super) grpc_address: SocketAddr,
    pub(super) http_address: SocketAddr,
    grpc: Task,
    http: Task,
}

impl Listeners {
    /// Binds both addresses of a configuration. Call it on the runtime that will serve them.
    ///
    /// # Errors
    /// [`StartError::Listen`] with the address that is taken.
    pub fn bind(config: &Config) -> Result<Listeners, StartError> {
        let grpc = bind("listen.grpc", config.listen.grpc)?;
        let http = bind("listen.http", config.listen.http)?;
        Ok(Listeners { grpc, http })
    }
}

pub(super) fn bind(key: &'static str, address: SocketAddr) -> Result<TcpListener, StartError> {
    atelier_net::tcp::listen(address, UNACCEPTED_MAX).map_err(|error| StartError::Listen {
        key,
        address,
        error,
    })
}

/// Serves both listeners, where there are any, until [`Servers::end`].
pub(super) fn start(
    listeners: Option<Listeners>,
    services: Services,
) -> Result<(Servers, HealthReporter), StartError> {
    let Services {
        raft,
        peer,
        relay,
        workers,
        models,
        artifacts,
        peers: others,
        gateway,
        probes,
        listen,
        tls,
    } = services;
    let credentials = CredentialsServer::from_arc(gateway.clone());
    let mut peers = Routes::new(raft).add_service(peer.server()).add_service(credentials);
    peers = peers.add_service(artifacts.inventory_server());
    if let Some(models) = models {
        peers = peers.add_service(models.server());
    }
    let front = HttpState::new(gateway.clone(), probes);
    let front = front.with_access(listen.cors_origins, listen.trusted_proxies);
    let mute = gateway.mute_state();
    let (routes, reporter) = routes(peers, relay, workers.clone(), gateway.clone(), front.clone())?;
    let open = listeners.map(|listeners| open(listeners, tls, routes.clone(), front.clone(), mute));
    let sockets = open.transpose()?;
    let policy = Task::spawn("access policy", |stop| async move {
        stop.run_until_cancelled(gateway.track_policy(&others)).await;
    });
    let workers = Task::spawn("workers", |stop| workers.run(stop));
    Ok((Servers { routes, front, sockets, policy, workers }, reporter))
}

fn open(
    listeners: Listeners,
    tls: Option<Arc<Tls>>,
    routes: Routes,
    front: HttpState,
    mute: Mute,
) -> Result<Sockets, StartError> {
    let Listeners { grpc, http } = listeners;
    let local = |key, listener: &TcpListener| {
        let unknown = SocketAddr::from(([0, 0, 0, 0], 0));
        let address = listener.local_addr();
        address.map_err(|error| StartError::Listen { key, address: unknown, error })
    };
    let (grpc_address, http_address) = (local("listen.grpc", &grpc)?, local("listen.http", &http)?);
    let router = grpc_server().add_routes(routes);
    let shown = tls.clone();
    let grpc = Task::spawn("gRPC server", |stop| serve_grpc(router, grpc, shown, stop));
    let pages = http_router(front.clone(), mute);
    let http = Task::spawn("HTTP server", |stop| async move {
        tokio::select! {
            () = serve_http(pages, http, tls, stop) => {}
            () = front.confirm_quorum() => {}
        }
    });
    Ok(Sockets { grpc_address, http_address, grpc, http })
}

pub(super) fn http_router(front: HttpState, mute: Mute) -> axum::Router {
    atelier_http::router(front).layer(from_fn_with_state(mute, drop_http_while_muted))
}

impl Servers {
    /// Starts the loop that delivers webhooks, whose bodies are those of the HTTP API.
    pub(super) fn start_webhooks(&self, line: Option<atelier_ports::Line>) -> Task {
        let deliver = atelier_http::deliver_webhooks(self.front.clone(), line);
        Task::spawn("webhooks", |stop| async move {
            stop.run_until_cancelled(deliver).await;
        })
    }

    /// Lets nobody in any more, and waits for those within, not for long.
    pub(super) async fn end(self) {
        self.policy.end().await;
        self.workers.end().await;
        let Some(Sockets { grpc, http, .. }) = self.sockets else { return };
        grpc.stop.cancel();
        http.stop.cancel();
        grpc.end().await;
        http.end().await;
    }
}

fn routes(
    peers: Routes,
    relay: RelayService,
    workers: WorkerService,
    gateway: Arc<Gateway>,
    front: HttpState,
) -> Result<(Routes, HealthReporter), StartError> {
    let (reporter, health) = health();
    let muted = from_fn_with_state(gateway.mute_state(), drop_grpc_while_muted);
    let authorize = from_fn_with_state(front.clone(), authorize_grpc);
    let (tracer, clock) = (gateway.tracer().clone(), gateway.clock().clone());
    let models =
        ModelsServer::from_arc(gateway.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
    let regions =
        RegionsServer::from_arc(gateway.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
    let backups = BackupsServer::from_arc(gateway.clone());
    let fleet = FleetServer::from_arc(gateway.clone());
    let jobs = JobsServer::from_arc(gateway.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
    let pools = PoolsServer::from_arc(gateway.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
    let imports =
        ImportsServer::from_arc(gateway.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
    let controlnets = ControlNetsServer::from_arc(gateway.clone());
    let inventory = InventoryServer::from_arc(gateway.clone());
    let tokens = WorkerTokensServer::from_arc(gateway.clone());
    let auth = AuthServer::from_arc(gateway.clone());
    let clients = AtelierServer::from_arc(gateway).max_decoding_message_size(REQUEST_BYTES_MAX);
    let inference =
        Routes::new(Inference::server(front.clone())).into_axum_router().reset_fallback();
    // What is added later is not traced: peers speak with one another a thousand times a second.
    let clients = Routes::new(clients).add_service(models).add_service(regions).add_service(auth);
    let clients = clients.add_service(backups).add_service(controlnets).add_service(fleet);
    let clients = clients.add_service(inventory).add_service(tokens).add_service(pools);
    let clients =
        clients.add_service(jobs).add_service(imports).into_axum_router().merge(inference);
    let clients = clients.layer(from_fn(kept_while_read));
    let clients = clients.layer(from_fn_with_state(tracer, traced));
    let reflection = REFLECTION.clone().map_err(StartError::Reflection)?;
    let clients = clients.merge(reflection).layer(from_fn_with_state(front.bodies, arriving));
    let apart = |routes: Routes, senders| {
        let intake = Intake::new(senders, clock.clone());
        routes.into_axum_router().reset_fallback().layer(from_fn_with_state(intake, arriving))
    };
    let peers = apart(peers, Senders::Peers);
    // Relays and workers have their own capacity, so that they never take it from Raft.
    let peers = peers.merge(apart(Routes::new(workers), Senders::Peers));
    let peers = peers.merge(apart(Routes::new(relay.server()), Senders::Peers));
    let probes = apart(Routes::new(health), Senders::Probes);
    let all = clients.merge(peers).merge(probes).layer(authorize).layer(muted);
    Ok((Routes::from(all).prepare(), reporter))
}

/// What tells generic clients which calls there are. It is read out of all descriptors, which takes milliseconds, so it
/// is made once for all peers of a process.
static REFLECTION: LazyLock<Result<axum::Router, String>> = LazyLock::new(|| {
    let reflection = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let error = |error: tonic_reflection::server::Error| error.to_string();
    let v1 = reflection().build_v1().map_err(error)?;
    let v1alpha = reflection().build_v1alpha().map_err(error)?;
    let routes = Routes::new(v1.max_decoding_message_size(REFLECTION_BYTES_MAX))
        .add_service(v1alpha.max_decoding_message_size(REFLECTION_BYTES_MAX));
    // The peer's own routes have an answer to calls that nobody knows.
    Ok(routes.into_axum_router().reset_fallback())
});

async fn serve_grpc(
    router: Router,
    listener: TcpListener,
    tls: Option<Arc<Tls>>,
    stop: CancellationToken,
) {
    let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
    let stopped = stop.clone().cancelled_owned();
    let served = async {
        match tls {
            Some(tls) => {
                router.serve_with_incoming_shutdown(guests(tls.incoming(incoming)), stopped).await
            }
            None => router.serve_with_incoming_shutdown(guests(incoming), stopped).await,
        }
    };
    let graceful = async {
        stop.cancelled().await;
        tokio::time::sleep(GRACE).await;
    };
    tokio::select! {
        served = served => if let Err(error) = served {
            tracing::error!(%error, "gRPC server failed");
        },
        () = graceful => tracing::debug!("gRPC calls under way were cut off"),
    }
}

pub(super) async fn serve_http(
    router: axum::Router,
    listener: TcpListener,
    tls: Option<Arc<Tls>>,
    stop: CancellationToken,
) {
    let served = atelier_http::serve(router, listener, tls, stop.clone(), Bounds::default());
    let graceful = async {
        stop.cancelled().await;
        tokio::time::sleep(GRACE).await;
    };
    tokio::select! {
        () = served => {}
        () = graceful => tracing::debug!("HTTP requests under way were cut off"),
    }
}
