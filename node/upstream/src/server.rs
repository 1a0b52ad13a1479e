//! What every protocol needs of its server: the HTTP client, the command and the last known health.

use crate::UpstreamSettings;
use crate::command::{self, Process};
use crate::health::CHECK_TIMEOUT;
use crate::transport::{Transport, Unavailable, describe};
use atelier_engine::port::{EngineInfo, EngineState};
use atelier_ports::Line;
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Time between health checks of an upstream that is running.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Time between health checks of an upstream that is starting or down.
const RECOVERY_INTERVAL: Duration = Duration::from_millis(250);
/// How long a failed attempt waits for a health check.
const RECHECK_MAX: Duration = Duration::from_secs(3);
/// An upstream that responds to no health check for this long is frozen.
const FROZEN_AFTER: Duration = Duration::from_secs(30);
// One slow check is not enough.
const _: () = assert!(FROZEN_AFTER.as_secs() > CHECK_TIMEOUT.as_secs());
/// How long a request to a frozen upstream may receive nothing.
const FROZEN_SILENCE_MAX: Duration = Duration::from_secs(10);

/// An upstream's server, of any protocol.
pub(crate) struct Server {
    pub(crate) settings: UpstreamSettings,
    pub(crate) transport: Transport,
    pub(crate) process: Process,
    state: watch::Sender<EngineState>,
    is_frozen: watch::Sender<bool>,
    /// How many immediate checks were requested, and how many of those requests are served.
    rechecks_wanted: watch::Sender<u64>,
    rechecks_done: watch::Sender<u64>,
}

/// How a protocol finds out whether its server can work.
pub(crate) trait Checks: Sync {
    /// What a healthy server says about itself.
    type Health: Send;

    /// Asks the server, without giving it work. If this stays unresponsive, the server is frozen.
    fn check(&self) -> impl Future<Output = Result<Self::Health, Unavailable>> + Send;

    /// Probes a healthy server unless it is ready already, and publishes that it is.
    fn admit(&self, health: Self::Health) -> impl Future<Output = Result<(), Unavailable>> + Send;

    /// Publishes that it gets no work.
    fn withdraw(&self, cause: &Unavailable);
}

/// The HTTP client cannot be created, usually because the system has no CA certificates.
#[derive(Debug, thiserror::Error)]
#[error("cannot create the HTTP client for engine.upstream: {0}")]
pub struct OpenError(String);

impl Server {
    /// Creates the client without connecting. Requests go over `line`, if there is one.
    pub(crate) fn open(settings: UpstreamSettings, line: Option<Line>) -> Result<Self, OpenError> {
        Server::open_with(Client::builder(), settings, line)
    }

    /// As [`Server::open`], with more options for the client.
    pub(crate) fn open_with(
        client: ClientBuilder,
        settings: UpstreamSettings,
        line: Option<Line>,
    ) -> Result<Self, OpenError> {
        atelier_net::tls::install_crypto_provider();
        let mut client = client
            .redirect(Policy::none())
            .no_proxy()
            .tcp_nodelay(true)
            .connect_timeout(CONNECT_TIMEOUT)
            // A server may close a pooled connection just as it is reused. That looks like a crash
            // during the request, which must not be sent twice.
            .pool_max_idle_per_host(0);
        if settings.url.starts_with("http:") {
            client = client.tls_certs_only([]);
        }
        let client = client.build().map_err(|error| OpenError(describe(error)))?;
        Ok(Server {
            transport: Transport { url: settings.url.clone(), client, line },
            settings,
            process: Process::default(),
            state: watch::Sender::new(EngineState::Loading { bytes: 0, total: 0 }),
            is_frozen: watch::Sender::new(false),
            rechecks_wanted: watch::Sender::new(0),
            rechecks_done: watch::Sender::new(0),
        })
    }

    /// Checks its health and supervises its command, if it has one, until `stop`.
    ///
    /// # Cancel safety
    /// Dropping the future kills the command.
    pub(crate) async fn supervise(&self, checks: &impl Checks, stop: &CancellationToken) {
        tokio::select! {
            () = command::supervise(&self.settings.command, &self.process, stop) => {}
            never = self.keep_checking(checks) => match never {},
        }
    }

    pub(crate) fn state(&self) -> watch::Receiver<EngineState> {
        self.state.subscribe()
    }

    pub(crate) fn is_ready(&self) -> bool {
        matches!(*self.state.borrow(), EngineState::Ready(_))
    }

    /// Returns when a request that has received nothing since the call should be abandoned.
    ///
    /// A failed health check is no reason: a server that shuts down may still finish its requests.
    pub(crate) async fn timed_out(&self) {
        let frozen = async {
            sleep(FROZEN_SILENCE_MAX).await;
            drop(self.is_frozen.subscribe().wait_for(|is_frozen| *is_frozen).await);
        };
        let _ = timeout(Duration::from_millis(self.settings.timeout_ms), frozen).await;
    }

    /// Checks at once after a failed request, and returns whether it is still ready.
    pub(crate) async fn recheck(&self) -> bool {
        if self.is_ready() {
            let (wanted, mut done) = (self.request_check(), self.rechecks_done.subscribe());
            drop(timeout(RECHECK_MAX, done.wait_for(|done| *done >= wanted)).await);
        }
        self.is_ready()
    }

    /// Ends the wait for the next check, and returns the number of this request.
    pub(crate) fn request_check(&self) -> u64 {
        self.rechecks_wanted.send_modify(|count| *count += 1);
        *self.rechecks_wanted.borrow()
    }

    /// Publishes that it can work.
    pub(crate) fn set_ready(&self, class: String, model: String) {
        let serves = Some(self.settings.serves.as_str().into());
        let info = EngineInfo { class, model, serves, images: None, files: Arc::default() };
        self.set_state(EngineState::Ready(info));
    }

    /// Publishes that it is expected to be ready again soon.
    pub(crate) fn set_loading(&self) {
        self.set_state(EngineState::Loading { bytes: 0, total: 0 });
    }

    /// Publishes that it cannot work.
    pub(crate) fn set_unfit(&self, cause: &Unavailable) {
        self.set_state(EngineState::Unfit(cause.to_string()));
    }

    async fn keep_checking(&self, checks: &impl Checks) -> Infallible {
        let (mut rechecks, mut unresponsive_since) = (self.rechecks_wanted.subscribe(), None);
        loop {
            let (begun, wanted) = (Instant::now(), *rechecks.borrow_and_update());
            let checked = checks.check().await;
            let is_unresponsive = matches!(checked, Err(Unavailable::Unresponsive));
            unresponsive_since = is_unresponsive.then(|| unresponsive_since.unwrap_or(begun));
            let is_frozen = unresponsive_since.is_some_and(|it| it.elapsed() >= FROZEN_AFTER);
            self.is_frozen.send_replace(is_frozen);
            let admitted = match checked {
                Ok(health) => checks.admit(health).await.inspect(|()| self.process.close_output()),
                Err(cause) => Err(cause),
            };
            let interval = match admitted.inspect_err(|cause| checks.withdraw(cause)) {
                Ok(()) | Err(Unavailable::Misconfigured(_) | Unavailable::Overloaded(_)) => {
                    CHECK_INTERVAL
                }
                Err(Unavailable::Down(_) | Unavailable::Unresponsive | Unavailable::Draining) => {
                    RECOVERY_INTERVAL
                }
            };
            self.rechecks_done.send_replace(wanted);
            let _ = timeout(interval, rechecks.changed()).await;
        }
    }

    fn set_state(&self, state: EngineState) {
        if *self.state.borrow() == state {
            return;
        }
        let url = &self.settings.url;
        match &state {
            EngineState::Ready(info) => {
                tracing::info!(url, model = info.model, "upstream is ready")
            }
            EngineState::Unfit(reason) => tracing::warn!(url, reason, "upstream is unavailable"),
            EngineState::Loading { .. } => tracing::info!(url, "upstream is busy"),
        }
        self.state.send_replace(state);
    }
}
