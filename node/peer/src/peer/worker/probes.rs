//! The only port that a worker listens on: its probes and its engines' metrics.

use super::access::Access;
use crate::config::Config;
use crate::peer::observer::kinds;
use crate::peer::serve::{bind, serve_http};
use crate::peer::{Stage, StartError, TaskSet};
use atelier_metrics::metrics::Metrics;
use axum::http::{StatusCode, header};
use futures_util::future::join_all;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::{TcpListener, lookup_host};
use tokio::sync::watch;

const KEY: &str = "listen.http";
/// For the lookup that shows whether a permanent node is on this machine.
const LOOKUP_MAX: Duration = Duration::from_secs(1);
const NOT_FOUND: &str = "{\"error\":{\"code\":\"not_found\",\"message\":\"a worker serves only \
    /livez, /readyz, /startupz, /health and /metrics; send other requests to a permanent node\"}}";

/// What the running server reports.
pub(super) struct Probes {
    pub(super) url: String,
    reasons: watch::Sender<Vec<String>>,
    started: Arc<AtomicBool>,
}

impl Probes {
    pub(super) async fn start(
        tasks: &TaskSet,
        config: &Config,
        access: &Access,
        metrics: Arc<Metrics>,
    ) -> Result<Probes, StartError> {
        let address = config.listen.http;
        let listener = listen(address, &access.addresses).await?;
        let bound = listener.local_addr().map_err(|error| StartError::Listen {
            key: KEY,
            address,
            error,
        })?;
        // With the cluster token, the scheme is that of the permanent nodes, as probes expect.
        let tls = access.tls.clone().filter(|_| !access.has_worker_token);
        let url = format!("{}://{bound}", if tls.is_some() { "https" } else { "http" });
        let (reasons, seen) = watch::channel(vec!["this worker has not joined yet".to_owned()]);
        let started = Arc::<AtomicBool>::default();
        let router = atelier_http::probe_router(
            move || seen.borrow().clone(),
            move |is_ready| metrics.render_engines(is_ready),
            started.clone(),
        );
        let json = [(header::CONTENT_TYPE, "application/json")];
        let router = router.fallback((StatusCode::NOT_FOUND, json, NOT_FOUND));
        tasks.spawn(Stage::Servers, "probes", |stop| serve_http(router, listener, tls, stop));
        Ok(Probes { url, reasons, started })
    }

    /// Sets why the worker is not ready, and logs a change.
    pub(super) fn set(&self, reasons: Vec<String>) {
        let (is_ready, text) = (reasons.is_empty(), reasons.join("; "));
        let is_news = kinds(&reasons) != kinds(&self.reasons.borrow());
        self.reasons.send_replace(reasons);
        self.started.fetch_or(is_ready, Ordering::Relaxed);
        match is_ready {
            true if is_news => tracing::info!("ready"),
            false if is_news => tracing::info!(reasons = text, "not ready"),
            _ => {}
        }
    }
}

/// Binds a configured address exactly, and the default one if it is free.
async fn listen(address: SocketAddr, nodes: &[String]) -> Result<TcpListener, StartError> {
    if address != Config::default().listen.http {
        return bind(KEY, address);
    }
    // A default port that is free beside a permanent node may be that of a node that is restarting.
    let is_beside_node = join_all(nodes.iter().map(|it| is_local(it))).await.contains(&true);
    let usual = (!is_beside_node).then(|| bind(KEY, address).ok()).flatten();
    usual.map_or_else(|| bind(KEY, SocketAddr::new(address.ip(), 0)), Ok)
}

/// Returns whether a URL names this machine. Only such an address can be bound.
async fn is_local(url: &str) -> bool {
    let found = tokio::time::timeout(LOOKUP_MAX, lookup_host(url.trim_start_matches("http://")));
    let Ok(Ok(mut found)) = found.await else { return false };
    found.any(|address| UdpSocket::bind((address.ip(), 0)).is_ok())
}
