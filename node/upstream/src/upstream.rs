//! The HTTP client of an upstream, and its last known health.

use crate::health::{self, Target};
use crate::transport::Transport;
use crate::{UpstreamSettings, command};
use atelier_engine::port::{EngineInfo, EngineState};
use atelier_ports::Line;
use bytes::Bytes;
use reqwest::header::CONTENT_TYPE;
use reqwest::redirect::Policy;
use reqwest::{Client, Method, Response};
use std::convert::Infallible;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio_util::sync::CancellationToken;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Below the 5 s after which llama.cpp and uvicorn close an idle connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// Time between health checks of a healthy upstream.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Time between health checks of an upstream that is starting or down.
const RECOVERY_INTERVAL: Duration = Duration::from_millis(250);
/// How long a request may receive nothing once the health check fails too.
const UNHEALTHY_SILENCE_MAX: Duration = Duration::from_secs(10);

/// An OpenAI-compatible server. It is unavailable until [`Upstream::run`] has checked it.
pub struct Upstream {
    settings: UpstreamSettings,
    transport: Transport,
    state: watch::Sender<EngineState>,
    /// `None` while it is unavailable.
    target: watch::Sender<Option<Arc<Target>>>,
    /// Held during a check, so that an older result never replaces a newer one.
    checking: Mutex<()>,
}

/// The HTTP client cannot be created, usually because the system has no CA certificates.
#[derive(Debug, thiserror::Error)]
#[error("cannot create the HTTP client for engine.upstream: {0}")]
pub struct OpenError(String);

impl Upstream {
    /// Creates the client without connecting.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open(settings: UpstreamSettings) -> Result<Arc<Upstream>, OpenError> {
        Upstream::open_over(settings, None)
    }

    /// As [`Upstream::open`]. Requests go over `line`, if there is one, instead of sockets.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open_over(
        settings: UpstreamSettings,
        line: Option<Line>,
    ) -> Result<Arc<Upstream>, OpenError> {
        // Fails only if a provider is installed already.
        let _ = tokio_rustls::rustls::crypto::ring::default_provider().install_default();
        let mut client = Client::builder()
            .redirect(Policy::none())
            .no_proxy()
            .tcp_nodelay(true)
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_idle_timeout(IDLE_TIMEOUT);
        if settings.url.starts_with("http:") {
            client = client.tls_certs_only([]);
        }
        let client = client.build().map_err(|error| OpenError(describe(error)))?;
        Ok(Arc::new(Upstream {
            transport: Transport { client, line },
            settings,
            state: watch::Sender::new(EngineState::Loading { bytes: 0, total: 0 }),
            target: watch::Sender::new(None),
            checking: Mutex::default(),
        }))
    }

    /// Checks the upstream's health and supervises its command, if it has one, until `stop`.
    ///
    /// # Cancel safety
    /// Dropping the future kills the command.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        tokio::select! {
            () = command::supervise(&self.settings.command, &stop) => {}
            never = self.keep_checking() => match never {},
        }
    }

    pub(crate) fn state(&self) -> watch::Receiver<EngineState> {
        self.state.subscribe()
    }

    pub(crate) fn target(&self) -> Option<Arc<Target>> {
        self.target.borrow().clone()
    }

    /// Sends a request and waits for the head of its response.
    pub(crate) async fn post(
        &self,
        target: &Target,
        path: &str,
        body: Bytes,
    ) -> reqwest::Result<Response> {
        let send = || {
            let request =
                self.transport.request(Method::POST, format!("{}{path}", self.settings.url));
            let request = request.header(CONTENT_TYPE, "application/json");
            self.transport.send(request.headers(target.headers.clone()).body(body.clone()))
        };
        match send().await {
            // The server may have closed a pooled connection just as it was reused.
            Err(error) if !error.is_connect() => send().await,
            sent => sent,
        }
    }

    /// Returns when a request that has received nothing since the call should be abandoned.
    pub(crate) async fn timed_out(&self) {
        let unhealthy = async {
            tokio::time::sleep(UNHEALTHY_SILENCE_MAX).await;
            drop(self.target.subscribe().wait_for(Option::is_none).await);
        };
        let timeout = Duration::from_millis(self.settings.timeout_ms);
        let _ = tokio::time::timeout(timeout, unhealthy).await;
    }

    /// Checks at once after a failed request, unless the upstream is known to be unavailable.
    pub(crate) async fn recheck(&self) {
        let _checking = self.checking.lock().await;
        if self.target().is_some() {
            self.check().await;
        }
    }

    async fn keep_checking(&self) -> Infallible {
        let mut target = self.target.subscribe();
        loop {
            let checking = self.checking.lock().await;
            self.check().await;
            drop(checking);
            let is_down = async { target.wait_for(Option::is_none).await.is_ok() };
            if tokio::time::timeout(CHECK_INTERVAL, is_down).await.is_ok() {
                tokio::time::sleep(RECOVERY_INTERVAL).await;
            }
        }
    }

    async fn check(&self) {
        let checked =
            health::check(&self.transport, &self.settings, self.target().as_deref()).await;
        let state = match &checked {
            Ok(target) => EngineState::Ready(EngineInfo {
                class: format!("upstream/{}", target.server.unwrap_or("other")),
                model: target.model.clone(),
                serves: Some(self.settings.serves.as_str().into()),
                images: None,
                files: Arc::default(),
            }),
            Err(reason) => EngineState::Unfit(reason.clone()),
        };
        self.target.send_replace(checked.ok().map(Arc::new));
        if *self.state.borrow() == state {
            return;
        }
        let url = &self.settings.url;
        match &state {
            EngineState::Ready(info) => {
                tracing::info!(url, model = info.model, "upstream is ready")
            }
            EngineState::Unfit(reason) => tracing::warn!(url, reason, "upstream is unavailable"),
            EngineState::Loading { .. } => {}
        }
        self.state.send_replace(state);
    }
}

/// Returns an error's root cause. It omits the URL, because clients see the text.
pub(crate) fn describe(error: reqwest::Error) -> String {
    let error = error.without_url();
    let causes = std::iter::successors(Some(&error as &dyn Error), |&error| error.source());
    causes.last().unwrap_or(&error).to_string()
}
