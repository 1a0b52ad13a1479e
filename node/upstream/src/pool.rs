//! The engine of a pool's worker, which gives each job to the server beside it.

use crate::comfy::{Comfy, InMemory};
use crate::images::Images;
use crate::server::{OpenError, Server};
use crate::settings::UpstreamSettings;
use atelier_engine::pool::PoolRole;
use atelier_engine::port::{
    Delivery, Engine, EngineError, EngineEvent, EngineState, Output, Work, WorkError,
};
use atelier_ports::Line;
use atelier_state::pools::Protocol;
use bytes::Bytes;
use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use reqwest::Client;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

/// The server of a pool's worker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PoolSettings {
    /// Where it is. `serves` names the pool.
    pub upstream: UpstreamSettings,
    /// Its API.
    pub protocol: Protocol,
    /// Holds ComfyUI's `input`, `output` and `temp`, in which the engine deletes its own files;
    /// empty to leave them.
    pub directory: PathBuf,
    /// Holds the key for ComfyUI's paid API nodes; empty for none.
    pub comfy_org_key_file: PathBuf,
}

impl PoolSettings {
    /// Creates settings without a directory.
    #[must_use]
    pub fn new(upstream: UpstreamSettings, protocol: Protocol) -> PoolSettings {
        let (directory, comfy_org_key_file) = Default::default();
        PoolSettings { upstream, protocol, directory, comfy_org_key_file }
    }
}

/// Runs a pool's jobs on a server. It is not ready until [`PoolEngine::supervise`] has probed that.
pub struct PoolEngine {
    server: Arc<Server>,
    api: Api,
    role: PoolRole,
}

enum Api {
    Comfy(Arc<Comfy>),
    Images(Arc<Images>),
}

impl PoolEngine {
    /// Creates the client without connecting. Requests go over `line`, if there is one.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open(settings: PoolSettings, line: Option<Line>) -> Result<Arc<PoolEngine>, OpenError> {
        let PoolSettings { upstream, protocol, directory, comfy_org_key_file } = settings;
        let (catalog, published) = watch::channel(Bytes::new());
        let role = PoolRole::new(upstream.serves.as_str().into(), protocol, published);
        let server = Arc::new(match protocol {
            // A WebSocket needs it.
            Protocol::ComfyUi => Server::open_with(Client::builder().http1_only(), upstream, line)?,
            _ => Server::open(upstream, line)?,
        });
        let api = match protocol {
            Protocol::ComfyUi => {
                Api::Comfy(Comfy::new(server.clone(), directory, comfy_org_key_file, catalog))
            }
            _ => Api::Images(Arc::new(Images::new(server.clone()))),
        };
        Ok(Arc::new(PoolEngine { server, api, role }))
    }

    /// Checks the server's health and supervises its command, if it has one, until `stop`.
    ///
    /// # Cancel safety
    /// Dropping the future kills the command.
    pub async fn supervise(self: Arc<Self>, stop: CancellationToken) {
        match &self.api {
            Api::Comfy(comfy) => comfy.supervise(&stop).await,
            Api::Images(images) => self.server.supervise(&**images, &stop).await,
        }
    }
}

impl Engine for PoolEngine {
    fn run(
        &self,
        work: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, EngineError>> {
        Box::pin(self.attempt(work, events, stop).map_err(|failed| failed.error))
    }

    fn attempt(
        &self,
        work: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, WorkError>> {
        Box::pin(async move {
            let early = Arc::new(InMemory::default());
            let last = self.deliver(work, events, stop, early.clone()).await?;
            Ok([early.take(), last].concat())
        })
    }

    fn deliver(
        &self,
        work: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
        delivery: Arc<dyn Delivery>,
    ) -> BoxFuture<'_, Result<Vec<Output>, WorkError>> {
        match &self.api {
            Api::Comfy(comfy) => Box::pin(comfy.deliver(work, events, stop, delivery)),
            Api::Images(images) => Box::pin(images.attempt(work, events, stop)),
        }
    }

    fn probe(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        match &self.api {
            Api::Comfy(comfy) => Box::pin(comfy.probe_after_failure()),
            Api::Images(images) => Box::pin(images.probe()),
        }
    }

    fn ready(&self) -> watch::Receiver<EngineState> {
        self.server.state()
    }

    fn pool(&self) -> Option<PoolRole> {
        Some(self.role.clone())
    }
}
