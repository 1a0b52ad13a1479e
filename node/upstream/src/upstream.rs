//! The HTTP client of an upstream, and its last known health.

use crate::command::{self, OutputGate};
use crate::health::{self, Listing};
use crate::probe::{Probe, Proof};
use crate::transport::{Transport, Unavailable, describe};
use crate::{Continuation, UpstreamSettings};
use atelier_engine::port::{EngineInfo, EngineState};
use atelier_ports::Line;
use atelier_proto::peer::v1::relay_request::Endpoint;
use atelier_state::mutants::FeatureBug;
use atelier_state::routing::model_label;
use bytes::Bytes;
use reqwest::redirect::Policy;
use reqwest::{Client, Response};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{OnceCell, watch};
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
const _: () = assert!(FROZEN_AFTER.as_secs() > health::CHECK_TIMEOUT.as_secs());
/// How long a request to a frozen upstream may receive nothing.
const FROZEN_SILENCE_MAX: Duration = Duration::from_secs(10);

/// An OpenAI-compatible server. It is unavailable until [`Upstream::run`] has probed it.
pub struct Upstream {
    settings: UpstreamSettings,
    transport: Transport,
    state: watch::Sender<EngineState>,
    /// `None` while it is unavailable.
    target: watch::Sender<Option<Arc<Target>>>,
    is_frozen: watch::Sender<bool>,
    /// How many immediate checks were requested, and how many of those requests are served.
    rechecks_wanted: watch::Sender<u64>,
    rechecks_done: watch::Sender<u64>,
    /// False once it has refused this worker although it was ready.
    trusts_lookup: AtomicBool,
    output: OutputGate,
}

/// An upstream that has passed its probe.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) listing: Listing,
    proof: Proof,
    /// Empty until it is probed.
    pub(crate) can_continue: OnceCell<bool>,
}

impl Target {
    /// Identifies the weights.
    pub(crate) fn label(&self) -> String {
        model_label(&self.listing.model, &self.proof.weights, self.proof.fingerprint)
    }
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
            // A server may close a pooled connection just as it is reused. That looks like a crash
            // during the request, which must not be sent twice.
            .pool_max_idle_per_host(0);
        if settings.url.starts_with("http:") {
            client = client.tls_certs_only([]);
        }
        let client = client.build().map_err(|error| OpenError(describe(error)))?;
        Ok(Arc::new(Upstream {
            transport: Transport { url: settings.url.clone(), client, line },
            settings,
            state: watch::Sender::new(EngineState::Loading { bytes: 0, total: 0 }),
            target: watch::Sender::new(None),
            is_frozen: watch::Sender::new(false),
            rechecks_wanted: watch::Sender::new(0),
            rechecks_done: watch::Sender::new(0),
            trusts_lookup: AtomicBool::new(true),
            output: OutputGate::default(),
        }))
    }

    /// Checks the upstream's health and supervises its command, if it has one, until `stop`.
    ///
    /// # Cancel safety
    /// Dropping the future kills the command.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        tokio::select! {
            () = command::supervise(&self.settings.command, &self.output, &stop) => {}
            never = self.keep_checking() => match never {},
        }
    }

    pub(crate) fn state(&self) -> watch::Receiver<EngineState> {
        self.state.subscribe()
    }

    pub(crate) fn target(&self) -> Option<Arc<Target>> {
        self.target.borrow().clone()
    }

    /// Sends a client's request and waits for the head of its response.
    pub(crate) async fn post(
        &self,
        target: &Target,
        endpoint: Endpoint,
        body: Bytes,
    ) -> reqwest::Result<Response> {
        self.output.close();
        self.transport.send(self.transport.post(endpoint, &target.listing.headers, body)).await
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

    /// Returns whether the upstream continues a response, and probes it if that is not known.
    pub(crate) async fn can_continue(&self, target: &Target) -> Result<bool, Unavailable> {
        let probe = async || {
            let passed = self.probe(&target.listing).continuation().await?;
            tracing::info!(url = self.settings.url, passed, "continuation probed");
            Ok(passed || FeatureBug::ContinuationUnprobed.is_on())
        };
        target.can_continue.get_or_try_init(probe).await.copied()
    }

    /// Requests the embedding that identifies the model, unless the readiness probe has.
    pub(crate) async fn take_fingerprint(&self) {
        let lacks_it = |target: &Arc<Target>| target.proof.endpoint != Some(Endpoint::Embeddings);
        if let Some(target) = self.target().filter(lacks_it)
            && let Some(proof) = self.probe(&target.listing).embedding(target.proof.clone()).await
        {
            self.replace(&target, Ok(Target { proof, ..Target::clone(&target) }));
        }
    }

    /// Checks at once after a failed request, and returns whether the upstream is still available.
    pub(crate) async fn recheck(&self) -> bool {
        if self.target().is_some() {
            self.rechecks_wanted.send_modify(|count| *count += 1);
            let (wanted, mut done) =
                (*self.rechecks_wanted.borrow(), self.rechecks_done.subscribe());
            drop(timeout(RECHECK_MAX, done.wait_for(|done| *done >= wanted)).await);
        }
        self.target().is_some()
    }

    /// Returns whether the worker's own setup caused a refusal, and takes the worker out if so.
    pub(crate) async fn is_misconfigured(&self, target: &Arc<Target>) -> bool {
        let probed = self.probe(&target.listing).inference().await;
        let Err(cause @ Unavailable::Misconfigured(_)) = probed else { return false };
        self.trusts_lookup.store(false, Ordering::Relaxed);
        self.replace(target, Err(&cause));
        true
    }

    /// Returns whether the upstream still lists the same model, and takes the worker out if not.
    pub(crate) async fn is_unchanged(&self, target: &Arc<Target>) -> bool {
        let headers = target.listing.headers.clone();
        let cause = match health::list(&self.transport, &self.settings, headers, true).await {
            Ok(listing) if listing == target.listing => return true,
            Ok(_) => Unavailable::Down("the upstream has changed its model".to_owned()),
            Err(cause) => cause,
        };
        self.replace(target, Err(&cause));
        false
    }

    async fn keep_checking(&self) -> Infallible {
        let (mut rechecks, mut unresponsive_since) = (self.rechecks_wanted.subscribe(), None);
        let mut last_ready = None;
        loop {
            let (begun, wanted) = (Instant::now(), *rechecks.borrow_and_update());
            let checked = health::check(&self.transport, &self.settings).await;
            let is_unresponsive = matches!(checked, Err(Unavailable::Unresponsive));
            unresponsive_since = is_unresponsive.then(|| unresponsive_since.unwrap_or(begun));
            let is_frozen = unresponsive_since.is_some_and(|it| it.elapsed() >= FROZEN_AFTER);
            self.is_frozen.send_replace(is_frozen);
            let admitted = async { self.admit(checked?, &mut last_ready).await }.await;
            let interval = match admitted.inspect_err(|cause| self.publish(Err(cause))) {
                Ok(()) | Err(Unavailable::Misconfigured(_) | Unavailable::Overloaded(_)) => {
                    CHECK_INTERVAL
                }
                Err(Unavailable::Down(_) | Unavailable::Unresponsive) => RECOVERY_INTERVAL,
            };
            self.rechecks_done.send_replace(wanted);
            let _ = timeout(interval, rechecks.changed()).await;
        }
    }

    /// Probes a healthy upstream and makes it the target, unless it is that already.
    async fn admit(&self, listing: Listing, last: &mut Option<Listing>) -> Result<(), Unavailable> {
        if self.target().is_none_or(|known| known.listing != listing) {
            let trusts_lookup = self.trusts_lookup.load(Ordering::Relaxed);
            let proof = self
                .probe(&listing)
                .readiness(trusts_lookup, last.as_ref() == Some(&listing))
                .await?;
            *last = Some(listing.clone());
            let can_continue = OnceCell::new_with(match self.settings.continuation {
                Continuation::Auto => None,
                Continuation::Always => Some(true),
                Continuation::Never => Some(false),
            });
            let target = Target { listing, proof, can_continue };
            if target.proof.endpoint == Some(Endpoint::ChatCompletions) {
                // Without a result, the first continuation repeats the probe.
                let _ = self.can_continue(&target).await;
            }
            self.publish(Ok(target));
        }
        self.output.close();
        Ok(())
    }

    fn probe<'a>(&'a self, listing: &'a Listing) -> Probe<'a> {
        Probe { transport: &self.transport, listing }
    }

    /// Publishes a result about a target, unless a newer one has replaced it.
    fn replace(&self, target: &Arc<Target>, probed: Result<Target, &Unavailable>) {
        if self.target().is_some_and(|current| Arc::ptr_eq(&current, target)) {
            self.publish(probed);
        }
    }

    fn publish(&self, probed: Result<Target, &Unavailable>) {
        let state = match &probed {
            Ok(target) => EngineState::Ready(EngineInfo {
                class: format!("upstream/{}", target.listing.server.unwrap_or("other")),
                model: target.label(),
                serves: Some(self.settings.serves.as_str().into()),
                images: None,
                files: Arc::default(),
            }),
            Err(cause) => EngineState::Unfit(cause.to_string()),
        };
        // Under the target's lock, so that an attempt and a check cannot leave the two at odds.
        self.target.send_modify(|target| {
            *target = probed.ok().map(Arc::new);
            self.set_state(state);
        });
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
            EngineState::Loading { .. } => {}
        }
        self.state.send_replace(state);
    }
}
