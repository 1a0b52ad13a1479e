//! Runs a pool's jobs on a server with OpenAI's image API.

use crate::health::{self, Listing};
use crate::server::{Checks, Server};
use crate::transport::Unavailable;
use atelier_engine::port::{EngineError, EngineEvent, Output, Work, WorkError};
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

pub(crate) struct Images {
    server: Arc<Server>,
}

impl Images {
    pub(crate) fn new(server: Arc<Server>) -> Images {
        Images { server }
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

impl Checks for Images {
    type Health = Listing;

    async fn check(&self) -> Result<Listing, Unavailable> {
        health::check(&self.server.transport, &self.server.settings).await
    }

    async fn admit(&self, listing: Listing) -> Result<(), Unavailable> {
        self.server.set_ready("openai-images".to_owned(), listing.model);
        Ok(())
    }

    fn withdraw(&self, cause: &Unavailable) {
        self.server.set_unfit(cause);
    }
}
