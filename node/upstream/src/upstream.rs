//! An upstream whose requests are relayed, and the model that it has proved to serve.

use crate::health::{self, Listing};
use crate::probe::{Probe, Proof};
use crate::server::{Checks, OpenError, Server};
use crate::transport::Unavailable;
use crate::{Continuation, UpstreamSettings};
use atelier_ports::Line;
use atelier_proto::peer::v1::relay_request::Endpoint;
use atelier_state::mutants::FeatureBug;
use atelier_state::routing::model_label;
use bytes::Bytes;
use reqwest::Response;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{OnceCell, watch};
use tokio_util::sync::CancellationToken;

/// An OpenAI-compatible server. It is unavailable until [`Upstream::run`] has probed it.
pub struct Upstream {
    pub(crate) server: Server,
    /// `None` while it is unavailable.
    target: watch::Sender<Option<Arc<Target>>>,
    /// Of the last target.
    last_listing: watch::Sender<Option<Listing>>,
    /// False once it has refused this worker although it was ready.
    trusts_lookup: AtomicBool,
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
        Ok(Arc::new(Upstream {
            server: Server::open(settings, line)?,
            target: watch::Sender::new(None),
            last_listing: watch::Sender::new(None),
            trusts_lookup: AtomicBool::new(true),
        }))
    }

    /// Checks the upstream's health and supervises its command, if it has one, until `stop`.
    ///
    /// # Cancel safety
    /// Dropping the future kills the command.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        self.server.supervise(&*self, &stop).await;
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
        let Server { process, transport, .. } = &self.server;
        process.close_output();
        transport.send(transport.post(endpoint, &target.listing.headers, body)).await
    }

    /// Returns whether the upstream continues a response, and probes it if that is not known.
    pub(crate) async fn can_continue(&self, target: &Target) -> Result<bool, Unavailable> {
        let probe = async || {
            let passed = self.probe(&target.listing).continuation().await?;
            tracing::info!(url = self.server.settings.url, passed, "continuation probed");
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
        let Server { transport, settings, .. } = &self.server;
        let cause = match health::list(transport, settings, headers, true).await {
            Ok(listing) if listing == target.listing => return true,
            Ok(_) => Unavailable::Down("the upstream has changed its model".to_owned()),
            Err(cause) => cause,
        };
        self.replace(target, Err(&cause));
        false
    }

    fn probe<'a>(&'a self, listing: &'a Listing) -> Probe<'a> {
        Probe { transport: &self.server.transport, listing }
    }

    /// Publishes a result about a target, unless a newer one has replaced it.
    fn replace(&self, target: &Arc<Target>, probed: Result<Target, &Unavailable>) {
        if self.target().is_some_and(|current| Arc::ptr_eq(&current, target)) {
            self.publish(probed);
        }
    }

    fn publish(&self, probed: Result<Target, &Unavailable>) {
        // Under the target's lock, so that an attempt and a check cannot leave the two at odds.
        self.target.send_modify(|target| {
            match &probed {
                Ok(target) => {
                    let server = target.listing.server.unwrap_or("other");
                    self.server.set_ready(format!("upstream/{server}"), target.label());
                }
                Err(cause) => self.server.set_unfit(cause),
            }
            *target = probed.ok().map(Arc::new);
        });
    }
}

impl Checks for Upstream {
    type Health = Listing;

    async fn check(&self) -> Result<Listing, Unavailable> {
        health::check(&self.server.transport, &self.server.settings).await
    }

    async fn admit(&self, listing: Listing) -> Result<(), Unavailable> {
        if self.target().is_some_and(|known| known.listing == listing) {
            return Ok(());
        }
        let trusts_lookup = self.trusts_lookup.load(Ordering::Relaxed);
        let was_ready = self.last_listing.borrow().as_ref() == Some(&listing);
        let proof = self.probe(&listing).readiness(trusts_lookup, was_ready).await?;
        self.last_listing.send_replace(Some(listing.clone()));
        let can_continue = OnceCell::new_with(match self.server.settings.continuation {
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
        Ok(())
    }

    fn withdraw(&self, cause: &Unavailable) {
        self.publish(Err(cause));
    }
}
