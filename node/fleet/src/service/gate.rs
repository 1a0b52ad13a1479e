//! Admits each request by its metadata, before any of its body is read.

use super::access::{Credential, Identity};
use super::account::Account;
use super::capacity::{Lane, Permit};
use super::handlers::Handlers;
use super::{Service, WorkerService, bodies, images};
use atelier_net::channel_pool::MESSAGE_BYTES_MAX;
use atelier_proto::peer::v1::workers_server::{SERVICE_NAME, WorkersServer};
use atelier_proto::pieces::PIECE_BYTES;
use atelier_state::limits::ENTRY_BYTES_MAX;
use futures_util::future::BoxFuture;
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tonic::server::NamedService;

/// Bytes of a request without a command or a file.
const SMALL_BYTES_MAX: usize = 4 * 1024;
/// Bytes of a request with a command and its receipts, or with the files of a model.
const COMMAND_BYTES_MAX: usize = ENTRY_BYTES_MAX + SMALL_BYTES_MAX;
/// Bytes of a request with a piece or an outline.
const FILE_BYTES_MAX: usize = PIECE_BYTES as usize + SMALL_BYTES_MAX;
/// Bytes of one message of `Attach`, which may have a preview.
const ATTACH_BYTES_MAX: usize = 128 * 1024;
/// As how many requests a new session counts.
const ATTACH_WEIGHT: u64 = 100;

/// What the gate has found out about a request. Handlers read it from the extensions.
#[derive(Clone)]
pub(super) struct Admitted {
    pub(super) credential: Credential,
    /// `None` for `Enroll`.
    pub(super) account: Option<Arc<Account>>,
    /// `None` for `Attach`.
    pub(super) permit: Option<Arc<Permit>>,
}

/// How an RPC is admitted.
#[derive(Clone, Copy)]
struct Route {
    /// `None` for `Attach`, of which each worker has one.
    lane: Option<Lane>,
    /// Of the request's body; of each message for `Attach`.
    bytes_max: usize,
    needs_cluster_token: bool,
}

impl Route {
    fn of(path: &str) -> Option<Route> {
        let method = path.rsplit_once('/')?.1;
        let (lane, bytes_max) = match method {
            "Enroll" => (Some(Lane::Enrollments), SMALL_BYTES_MAX),
            "Attach" => (None, ATTACH_BYTES_MAX),
            "Report" => (Some(Lane::Reports), COMMAND_BYTES_MAX),
            "PutImage" => (Some(Lane::Images), images::REQUEST_BYTES_MAX),
            "SaveCheckpoint" => (Some(Lane::Checkpoints), MESSAGE_BYTES_MAX),
            "GetImage" | "LoadCheckpoint" => (Some(Lane::Inputs), SMALL_BYTES_MAX),
            "GetFileOutline" | "GetFilePiece" => (Some(Lane::Files), SMALL_BYTES_MAX),
            "BeginFile" | "PutFilePiece" => (Some(Lane::Files), FILE_BYTES_MAX),
            "FinishFiles" => (Some(Lane::Files), COMMAND_BYTES_MAX),
            _ => return None,
        };
        let needs_cluster_token = matches!(method, "BeginFile" | "PutFilePiece" | "FinishFiles");
        Some(Route { lane, bytes_max, needs_cluster_token })
    }
}

impl NamedService for WorkerService {
    const NAME: &'static str = SERVICE_NAME;
}

impl tonic::codegen::Service<Request<Body>> for WorkerService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let service = self.0.clone();
        Box::pin(async move { Ok(serve(service, request).await.unwrap_or_else(Status::into_http)) })
    }
}

async fn serve(service: Arc<Service>, request: Request<Body>) -> Result<Response<Body>, Status> {
    let (mut head, mut body) = request.into_parts();
    let route = Route::of(head.uri.path()).ok_or_else(|| Status::unimplemented(""))?;
    let admitted = service.admit(route, &head.headers).await?;
    head.extensions.insert(admitted.clone());
    let (Admitted { account, permit, .. }, clock) = (admitted, service.parts.clock.clone());
    if let Some(permit) = &permit {
        body = bodies::incoming(body, route.bytes_max, permit.clone(), clock.clone());
    }
    // `apply` checks a report, and a worker that removes itself must get the reply.
    let account = account.filter(|_| route.lane != Some(Lane::Reports));
    let mut denied = Box::pin(async move {
        match account {
            Some(account) => account.denied.wait().await,
            None => std::future::pending().await,
        }
    });
    let mut server = WorkersServer::new(Handlers(service))
        .max_decoding_message_size(route.bytes_max.min(MESSAGE_BYTES_MAX));
    let handled = server.call(Request::from_parts(head, body));
    let Ok(response) = tokio::select! {
        biased;
        status = &mut denied => return Err(status),
        response = handled => response,
    };
    // An error has its status in the headers, and no body.
    Ok(match permit.filter(|_| !response.headers().contains_key("grpc-status")) {
        Some(permit) => response.map(|body| bodies::outgoing(body, denied, permit, clock)),
        None => response,
    })
}

impl Service {
    async fn admit(&self, route: Route, headers: &HeaderMap) -> Result<Admitted, Status> {
        let (credential, clock) = (self.credential_of(headers)?, &*self.parts.clock);
        self.current_state()?;
        let account = if route.lane == Some(Lane::Enrollments) {
            self.confirmed(|state| credential.check(state, clock.wall_ms())).await?;
            None
        } else {
            let identity = Identity::of(credential, headers)?;
            self.confirmed(|state| identity.check(state, clock.wall_ms())).await?;
            let account = self.account_of(identity);
            account.count_request(route.lane.map_or(ATTACH_WEIGHT, |_| 1), clock.now())?;
            Some(account)
        };
        if route.needs_cluster_token && credential.key().is_some() {
            return Err(Status::permission_denied(
                "a worker key cannot add a model; add it with `atelier model add`",
            ));
        }
        let permit = match route.lane {
            Some(lane) => Some(self.capacity.enter(lane, account.as_deref(), clock).await?),
            None => None,
        };
        Ok(Admitted { credential, account, permit: permit.map(Arc::new) })
    }
}
