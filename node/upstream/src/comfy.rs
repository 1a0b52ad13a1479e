//! Runs a pool's workflows on a ComfyUI server.

use crate::server::Server;
use atelier_engine::port::{EngineError, EngineEvent, Output, Work, WorkError};
use bytes::Bytes;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

pub(crate) struct Comfy;

impl Comfy {
    pub(crate) fn new(_: Arc<Server>, _: PathBuf, _: watch::Sender<Bytes>) -> Arc<Comfy> {
        Arc::new(Comfy)
    }

    pub(crate) async fn supervise(&self, stop: &CancellationToken) {
        stop.cancelled().await;
    }

    pub(crate) async fn attempt(
        &self,
        work: Work,
        _events: mpsc::Sender<EngineEvent>,
        _stop: CancellationToken,
    ) -> Result<Vec<Output>, WorkError> {
        Err(EngineError::Refused(format!("this node cannot run {} jobs", work.kind)).into())
    }
}
