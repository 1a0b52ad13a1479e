//! A test double of a pool's engine, which needs no server.

use crate::pool::{NODE_STAGE_PREFIX, PoolRole};
use crate::port::{
    Engine, EngineError, EngineEvent, EngineInfo, EngineState, EngineStep, Output, Preview,
    StageTimes, Work, WorkError,
};
use atelier_state::pools::Protocol;
use bytes::Bytes;
use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

/// Ends each job as a test tells it to.
#[non_exhaustive]
pub struct PaperPool {
    /// Ready at first.
    pub state: watch::Sender<EngineState>,
    /// Empty at first.
    pub catalog: watch::Sender<Bytes>,
    /// The result of every job. Jobs run for as long as it is `None`, as it is at first.
    pub result: watch::Sender<Option<Result<Vec<Output>, WorkError>>>,
    /// The work that it was given.
    pub begun: watch::Sender<Vec<Work>>,
    role: PoolRole,
}

impl PaperPool {
    /// The id of the node whose step it reports: one deep within subgraphs.
    pub const NODE: &str = "1001:1002:1003:1004:1005:1006:1007";
    /// The steps of that node.
    pub const STEPS: u32 = 1_000;
    /// The preview of that step, which begins as a JPEG does.
    pub const PREVIEW: &[u8] = b"\xff\xd8\xff\xe0 preview";

    /// Creates the engine of a pool's worker.
    pub fn new(name: &str, protocol: Protocol) -> Arc<PaperPool> {
        let (class, model, serves) = ("paper".to_owned(), String::new(), Some(name.into()));
        let info = EngineInfo { class, model, serves, images: None, files: Arc::default() };
        let (catalog, published) = watch::channel(Bytes::new());
        Arc::new(PaperPool {
            state: watch::Sender::new(EngineState::Ready(info)),
            catalog,
            result: watch::Sender::new(None),
            begun: watch::Sender::default(),
            role: PoolRole::new(name.into(), protocol, published),
        })
    }

    /// Lets jobs succeed with these files, each with its media type.
    pub fn succeed_with(&self, files: impl IntoIterator<Item = (&'static str, Bytes)>) {
        let output = |(image, (media_type, data)): (u32, (&str, Bytes))| Output {
            image,
            media_type: media_type.to_owned(),
            data,
            warnings: Vec::new(),
        };
        self.result.send_replace(Some(Ok((0..).zip(files).map(output).collect())));
    }
}

impl Engine for PaperPool {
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
        self.begun.send_modify(|begun| begun.push(work));
        let _ = events.try_send(EngineEvent::Step(EngineStep {
            stage: format!("{NODE_STAGE_PREFIX}{}", PaperPool::NODE),
            image: 0,
            step: PaperPool::STEPS - 1,
            steps: PaperPool::STEPS,
            spent: StageTimes::default(),
            preview: Preview::new(Bytes::from_static(PaperPool::PREVIEW)),
        }));
        let mut result = self.result.subscribe();
        Box::pin(async move {
            let ended = async { result.wait_for(Option::is_some).await.ok()?.clone() };
            let ended = stop.run_until_cancelled(ended).await.flatten();
            ended.unwrap_or_else(|| Err(EngineError::Stopped.into()))
        })
    }

    fn ready(&self) -> watch::Receiver<EngineState> {
        self.state.subscribe()
    }

    fn pool(&self) -> Option<PoolRole> {
        Some(self.role.clone())
    }
}
