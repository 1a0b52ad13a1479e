//! Health probes and the metrics endpoint.
//!
//! A probe answers from what this process knows already; none asks a peer, draws a picture, or can
//! be made slow by load.

pub mod entrance;

use crate::HttpState;
use crate::routes::{self, Operation, Route, get, tagged};
use crate::schema::{Property, Schema, array, boolean, choice, object, record, string};
use atelier_metrics::exposition;
use atelier_metrics::health::Health;
use atelier_metrics::metrics::{Metrics, Observed};
use atelier_ports::Clock;
use atelier_ports::tasks;
use atelier_ports::view::{View, ViewHandle};
use axum::Router;
use axum::extract::{Extension, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;

/// What the handlers look at.
#[derive(Clone)]
pub struct Probes {
    /// The node's readiness.
    pub health: Health,
    /// The applied state.
    pub view: watch::Receiver<View>,
    /// The node's metrics.
    pub metrics: Arc<Metrics>,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
    /// Turns true with the first readiness, and stays so.
    pub started: Arc<AtomicBool>,
}

/// What the handlers ask, of a node or of an ephemeral worker.
#[derive(Clone)]
struct Readiness {
    reasons: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
    render: Arc<dyn Fn(bool) -> String + Send + Sync>,
    started: Arc<AtomicBool>,
}

impl Readiness {
    fn reasons(&self) -> Vec<String> {
        (self.reasons)()
    }
}

/// [`HttpState::is_stalled`]. An ephemeral worker has none.
#[derive(Clone)]
struct Stalled(Arc<AtomicBool>);

impl HttpState {
    /// Makes the router of this node's probes.
    pub fn probe_router(&self) -> Router {
        let gateway = self.gateway.clone();
        let router = router(self.probes.clone(), move || gateway.access.unready_reasons());
        router.layer(Extension(Stalled(self.is_stalled.clone())))
    }

    /// Returns every reason why this node is not ready.
    pub fn unready_reasons(&self) -> Vec<String> {
        [self.probes.health.reasons(), self.gateway.access.unready_reasons()].concat()
    }
}

/// Makes the router of the probes.
pub fn router(
    probes: Probes,
    of_gateway: impl Fn() -> Vec<String> + Send + Sync + 'static,
) -> Router {
    let (health, started) = (probes.health.clone(), probes.started.clone());
    let view = ViewHandle::from(probes.view);
    let render = move |ready| {
        let raft = probes.health.raft.borrow().clone();
        let now_ms = probes.clock.wall_ms();
        probes.metrics.render(&Observed { state: &view.state(), raft: &raft, ready, now_ms })
    };
    probe_router(move || [health.reasons(), of_gateway()].concat(), render, started)
}

/// Makes the router of the probes for any process. `reasons` returns why it is not ready, `render`
/// writes its metrics given whether it is, and `started` turns true with its first readiness.
pub fn probe_router(
    reasons: impl Fn() -> Vec<String> + Send + Sync + 'static,
    render: impl Fn(bool) -> String + Send + Sync + 'static,
    started: Arc<AtomicBool>,
) -> Router {
    let (reasons, render) = (Arc::new(reasons), Arc::new(render));
    routes::router(declared()).with_state(Readiness { reasons, render, started })
}

/// Describes the routes of [`router`] and of [`entrance::router`].
pub fn operations() -> Vec<Operation> {
    let own = routes::operations(tagged("probes", declared()));
    [own, routes::operations(tagged("probes", entrance::declared()))].concat()
}

fn declared() -> Vec<Route<Readiness>> {
    vec![
        get("/livez", liveness)
            .named("getLiveness", "Liveness; never depends on a quorum")
            .returns(|| record([("alive", boolean())]).named("Liveness")),
        get("/readyz", readiness)
            .named("getReadiness", "Readiness, with the reasons if not ready")
            .probes(readiness_schema),
        get("/startupz", startup)
            .named("getStartup", "Whether the node has been ready since it started")
            .probes(|| record([("started", boolean()), reasons_field()]).named("Startup")),
        get("/health", health).named("getHealth", "Readiness as healthy or unhealthy").probes(
            || {
                let status = choice(&["healthy", "unhealthy"]).required();
                object([("status", status), reasons_field()]).named("Health")
            },
        ),
        get("/metrics", metrics)
            .named("getMetrics", "OpenMetrics")
            .returns_as("text/plain", string)
            .returns_as("application/openmetrics-text", string),
    ]
}

pub fn readiness_schema() -> Schema {
    record([("ready", boolean()), reasons_field()]).named("Readiness")
}

fn reasons_field() -> Property {
    ("reasons", array(string()).about("Why the node is not ready; empty if it is"))
}

/// Fails only if a restart would help. So it depends neither on a quorum nor on the storage, whose
/// failure a running node can still report.
async fn liveness(stalled: Option<Extension<Stalled>>) -> Response {
    if let Some(Extension(Stalled(is_stalled))) = stalled
        && is_stalled.load(Ordering::Relaxed)
    {
        let message = "the leader's control loop makes no progress; restart this node";
        let body = json!({ "error": { "code": "unavailable", "message": message } });
        return answer(StatusCode::SERVICE_UNAVAILABLE, &body);
    }

    answer(StatusCode::OK, &json!({ "alive": true }))
}

/// Whether a client that comes here is served.
async fn readiness(State(node): State<Readiness>) -> Response {
    let reasons = node.reasons();
    let body = json!({ "ready": reasons.is_empty(), "reasons": reasons });
    answer(ok_if(reasons.is_empty()), &body)
}

/// Whether the peer was ready once: a slow load of the model is no reason to restart it.
async fn startup(State(node): State<Readiness>) -> Response {
    let reasons = node.reasons();
    let started = node.started.load(Ordering::Relaxed) || reasons.is_empty();
    let reasons = if started { Vec::new() } else { reasons };
    answer(ok_if(started), &json!({ "started": started, "reasons": reasons }))
}

/// The readiness in the words that health scripts of this model look for.
async fn health(State(node): State<Readiness>) -> Response {
    let reasons = node.reasons();
    if reasons.is_empty() {
        return answer(StatusCode::OK, &json!({ "status": "healthy" }));
    }
    let body = json!({ "status": "unhealthy", "reasons": reasons });
    answer(StatusCode::SERVICE_UNAVAILABLE, &body)
}

async fn metrics(State(node): State<Readiness>, headers: HeaderMap) -> Response {
    let accept = headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    let ready = node.reasons().is_empty();
    // A scrape walks every job; on a thread of its own it holds up nobody.
    let rendered = tasks::blocking(move || (node.render)(ready));
    match rendered.await {
        Ok(text) => {
            let (media_type, text) = exposition::negotiate(accept, text);
            ([(header::CONTENT_TYPE, media_type)], text).into_response()
        }
        Err(error) => {
            let body = json!({ "error": { "code": "internal", "message": error.to_string() } });
            answer(StatusCode::INTERNAL_SERVER_ERROR, &body)
        }
    }
}

fn ok_if(ok: bool) -> StatusCode {
    if ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}

fn answer(status: StatusCode, body: &serde_json::Value) -> Response {
    let headers = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];
    (status, headers, body.to_string()).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_ports::RaftStatus;
    use atelier_ports::testing::StillClock;
    use atelier_state::NodeId;
    use axum::body::{Body, to_bytes};
    use axum::http::Request;
    use serde_json::Value;
    use tower::ServiceExt;

    struct World {
        raft: watch::Sender<RaftStatus>,
        draining: watch::Sender<bool>,
        _view: watch::Sender<View>,
        probes: Probes,
    }

    fn world(leader: Option<u64>) -> World {
        let applied = atelier_state::LogIndex(1);
        let status = RaftStatus { leader: leader.map(NodeId), applied, ..RaftStatus::default() };
        let (raft, raft_seen) = watch::channel(status);
        let (draining, draining_seen) = watch::channel(false);
        let (view, view_seen) = watch::channel(View::default());
        let health =
            Health { raft: raft_seen, engine: None, draining: draining_seen, forming: None };
        let probes = Probes {
            health,
            view: view_seen,
            metrics: Arc::new(Metrics::new(std::path::Path::new("/"), None)),
            clock: Arc::new(StillClock),
            started: Arc::default(),
        };
        World { raft, draining, _view: view, probes }
    }

    async fn get(world: &World, path: &str) -> (StatusCode, String) {
        let request = Request::get(path).header(header::ACCEPT, "application/openmetrics-text");
        let request = request.body(Body::empty()).expect("a request");
        let response =
            router(world.probes.clone(), Vec::new).oneshot(request).await.expect("infallible");
        let status = response.status();
        let body = to_bytes(response.into_body(), 1 << 20).await.expect("a body");
        (status, String::from_utf8(body.to_vec()).expect("text"))
    }

    #[tokio::test]
    async fn a_led_peer_is_healthy_in_the_expected_words() {
        let world = world(Some(1));
        assert_eq!(
            get(&world, "/health").await,
            (StatusCode::OK, r#"{"status":"healthy"}"#.into())
        );
        let ready = r#"{"ready":true,"reasons":[]}"#.to_owned();
        assert_eq!(get(&world, "/readyz").await, (StatusCode::OK, ready));
    }

    #[tokio::test]
    async fn without_a_leader_it_is_alive_but_not_ready() {
        let world = world(None);
        assert_eq!(get(&world, "/livez").await.0, StatusCode::OK);
        for path in ["/readyz", "/startupz", "/health"] {
            let (status, body) = get(&world, path).await;
            assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{path}");
            let body: Value = serde_json::from_str(&body).expect("json");
            assert_eq!(body["reasons"], json!(["no leader is known"]), "{path}");
        }
    }

    #[tokio::test]
    async fn a_peer_that_was_ready_stays_started() {
        let world = world(None);
        world.probes.started.store(true, Ordering::Relaxed);
        assert_eq!(get(&world, "/startupz").await.0, StatusCode::OK);
        assert_eq!(get(&world, "/readyz").await.0, StatusCode::SERVICE_UNAVAILABLE);
    }

    #[tokio::test]
    async fn readiness_follows_what_is_watched() {
        let world = world(Some(1));
        world.draining.send_replace(true);
        let (status, body) = get(&world, "/readyz").await;
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(body, r#"{"ready":false,"reasons":["this node is shutting down"]}"#);
        world.draining.send_replace(false);
        world.raft.send_modify(|raft| raft.stopped = Some("disk full".to_owned()));
        assert!(get(&world, "/readyz").await.1.contains("storage stopped: disk full"));
        assert_eq!(get(&world, "/livez").await.0, StatusCode::OK);
    }

    #[tokio::test]
    async fn metrics_are_open_metrics() {
        let world = world(Some(1));
        let (status, text) = get(&world, "/metrics").await;
        assert_eq!(status, StatusCode::OK);
        assert!(atelier_api::testing::families(&text).contains_key("atelier_jobs"));
        assert!(text.contains("\natelier_ready 1\n"), "{text}");
    }
}
