//! The two listeners: gRPC for clients and peers, HTTP for clients and probes.
//!
//! A world without sockets has none; it calls the gRPC services by their [`Routes`], or serves them by [`grpc_server`]
//! over connections of its own.

mod grpc_connections;

use super::founding::WatchedDoor;
use super::grpc_health::health;
use super::observer::Readiness;
use super::{Shared, Stage, StartError, bootstrap};
use crate::config::Config;
use atelier_api::Gateway;
use atelier_api::limits::guarded_body::kept_while_read;
use atelier_api::mute::{drop_grpc_while_muted, drop_http_while_muted};
use atelier_api::traced::traced;
use atelier_cluster::peer_service::{Door, PeerService, PeerServiceParts};
use atelier_cluster::proposer::COMMANDS_TOGETHER_MAX;
use atelier_fleet::service::WorkerService;
use atelier_http::{
    Bounds, HttpState, Inference, Intake, Probes, Senders, arriving, authorize_grpc,
};
use atelier_net::grpc_server::{grpc_incoming, grpc_server};
use atelier_net::tls::Tls;
use atelier_ports::Log;
use atelier_proto::DESCRIPTORS;
use atelier_proto::client::v1::atelier_server::AtelierServer;
use atelier_proto::client::v1::auth_server::AuthServer;
use atelier_proto::client::v1::backups_server::BackupsServer;
use atelier_proto::client::v1::control_nets_server::ControlNetsServer;
use atelier_proto::client::v1::erasures_server::ErasuresServer;
use atelier_proto::client::v1::fleet_server::FleetServer;
use atelier_proto::client::v1::imports_server::ImportsServer;
use atelier_proto::client::v1::inventory_server::InventoryServer;
use atelier_proto::client::v1::jobs_server::JobsServer;
use atelier_proto::client::v1::models_server::ModelsServer;
use atelier_proto::client::v1::pools_server::PoolsServer;
use atelier_proto::client::v1::regions_server::RegionsServer;
use atelier_proto::client::v1::worker_tokens_server::WorkerTokensServer;
use atelier_proto::peer::v1::credentials_server::CredentialsServer;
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
use tonic::transport::server::Router;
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

/// The running servers.
pub(super) struct Servers {
    pub(super) routes: Routes,
    pub(super) front: HttpState,
    pub(super) sockets: Option<Sockets>,
}

/// The bound addresses.
pub(super) struct Sockets {
    pub(super) grpc_address: SocketAddr,
    pub(super) http_address: SocketAddr,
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

impl Shared {
    /// Builds the gRPC and HTTP services, and serves them on the listeners, if there are any.
    pub(super) fn start_servers(
        &self,
        listeners: Option<Listeners>,
        readiness: &Readiness,
    ) -> Result<Servers, StartError> {
        let gateway = readiness.gateway.clone();
        let mut peers = Routes::new(self.raft.service())
            .add_service(self.peer_service(&gateway).server())
            .add_service(CredentialsServer::from_arc(gateway.clone()))
            .add_service(self.artifacts.clone().inventory_server());
        if let Some(models) = self.models.clone() {
            peers = peers.add_service(models.server());
        }

        let probes = Probes {
            health: readiness.health.clone(),
            view: self.log.view(),
            metrics: self.metrics.clone(),
            clock: self.outside.clock.clone(),
            started: Arc::default(),
        };
        let listen = self.config.listen.clone();
        let mut front = HttpState::new(gateway.clone(), probes)
            .with_access(listen.cors_origins, listen.trusted_proxies);
        front.is_stalled = self.is_stalled.clone();
        front.nodes = self.origins.clone();

        let workers = self.worker_service(&gateway);
        let (routes, reporter) =
            routes(peers, self.relay_service(), workers.clone(), gateway.clone(), front.clone())?;
        let sockets = match listeners {
            Some(listeners) => Some(self.listen(listeners, routes.clone(), front.clone())?),
            None => None,
        };

        let others = bootstrap::others_of(&self.config);
        let track_policy = async move { gateway.access.track_policy(&others).await };
        self.tasks.spawn_loop(Stage::Servers, "access policy", track_policy);
        self.tasks.spawn(Stage::Servers, "workers", |stop| workers.run(stop));
        self.start_observer(readiness.clone(), reporter, front.probes.started.clone());

        Ok(Servers { routes, front, sockets })
    }

    fn listen(
        &self,
        Listeners { grpc, http }: Listeners,
        routes: Routes,
        front: HttpState,
    ) -> Result<Sockets, StartError> {
        let local = |key, listener: &TcpListener| {
            let unknown = SocketAddr::from(([0, 0, 0, 0], 0));
            let address = listener.local_addr();
            address.map_err(|error| StartError::Listen { key, address: unknown, error })
        };
        let grpc_address = local("listen.grpc", &grpc)?;
        let http_address = local("listen.http", &http)?;

        let tls = &self.outside.tls;
        self.tasks.spawn(Stage::Servers, "gRPC server", |stop| {
            serve_grpc(grpc_server().add_routes(routes), grpc, tls.clone(), stop)
        });
        self.tasks.spawn(Stage::Servers, "HTTP server", |stop| {
            serve_http(http_router(&front), http, tls.clone(), stop)
        });
        let confirm_quorum = async move { front.confirm_quorum().await };
        self.tasks.spawn_loop(Stage::Servers, "quorum check", confirm_quorum);

        Ok(Sockets { grpc_address, http_address })
    }

    fn peer_service(&self, gateway: &Arc<Gateway>) -> PeerService {
        let Shared { config, outside, .. } = self;
        let watched = |door| -> Arc<dyn Door> {
            Arc::new(WatchedDoor { door, raft: self.raft.clone(), joiners: self.joiners.clone() })
        };
        PeerService::new(PeerServiceParts {
            door: super::gateway::door(config, gateway).map(watched),
            promote: config.promote,
            cluster: config.cluster.clone(),
            log: self.log.clone(),
            members: self.log.clone(),
            liveness: self.liveness.clone(),
            board: self.board.clone(),
            artifacts: self.artifacts.clone(),
            checkpoints: self.checkpoints.clone(),
            awaited: self.awaited.clone(),
            clock: outside.clock.clone(),
            engine: outside.engine.as_ref().map(|engine| engine.ready()),
        })
        .with_shared_config(config.shared_values())
        .with_storage_config(config.storage_values())
        .with_http_origin(super::address::http_origin(config).unwrap_or_default())
        .with_engine(outside.engine.clone())
    }
}

pub(super) fn http_router(front: &HttpState) -> axum::Router {
    let muted = from_fn_with_state(front.gateway.muting.mute_state(), drop_http_while_muted);
    atelier_http::router(front.clone()).layer(muted)
}

fn routes(
    peers: Routes,
    relay: RelayService,
    workers: WorkerService,
    gateway: Arc<Gateway>,
    front: HttpState,
) -> Result<(Routes, HealthReporter), StartError> {
    let (reporter, health) = health();
    let muted = from_fn_with_state(gateway.muting.mute_state(), drop_grpc_while_muted);
    let authorize = from_fn_with_state(front.clone(), authorize_grpc);
    let (tracer, clock) = (gateway.tracer().clone(), gateway.clock().clone());
    let models =
        ModelsServer::from_arc(gateway.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
    let regions =
        RegionsServer::from_arc(gateway.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
    let backups = BackupsServer::from_arc(gateway.clone());
    let erasures = ErasuresServer::from_arc(gateway.clone());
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
    let clients = clients.add_service(jobs).add_service(imports).add_service(erasures);
    let clients = clients.into_axum_router().merge(inference);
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
    let incoming = grpc_incoming(listener);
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
