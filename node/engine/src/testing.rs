//! Test doubles of engines, which need no device.

mod pool;

pub use pool::PaperPool;

use crate::model_files::ModelFiles;
use crate::port::{
    Engine, EngineError, EngineEvent, EngineInfo, EngineState, EngineStep, ImageDefaults, Output,
    StageTimes, Work,
};
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

/// Draws at once and without a device: the same parameters give the same bytes, on every peer.
pub struct PaperEngine {
    state: watch::Receiver<EngineState>,
    /// Between two steps.
    pace: Duration,
}

/// Steps of a paper picture.
pub const PAPER_STEPS: u32 = 4;
/// Bytes of a paper picture: more than one chunk.
const PAPER_BYTES: usize = 150_000;

impl PaperEngine {
    pub fn new(pace: Duration) -> Self {
        Self::of(ModelFiles::default(), pace)
    }

    /// One whose model has files.
    pub fn of(files: ModelFiles, pace: Duration) -> Self {
        let info = EngineInfo {
            class: "paper".to_owned(),
            model: "none".to_owned(),
            serves: None,
            images: Some(ImageDefaults {
                width: 128,
                height: 128,
                steps: PAPER_STEPS,
                guided: false,
            }),
            files: Arc::new(files),
        };
        Self { state: watch::channel(EngineState::Ready(info)).1, pace }
    }
}

impl Engine for PaperEngine {
    fn run(
        &self,
        request: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, EngineError>> {
        let pace = self.pace;
        Box::pin(async move {
            for step in 1..=PAPER_STEPS {
                tokio::select! {
                    () = stop.cancelled() => return Err(EngineError::Stopped),
                    () = tokio::time::sleep(pace) => {}
                }
                let (stage, steps) = ("denoise".to_owned(), PAPER_STEPS);
                let step = EngineStep {
                    stage,
                    image: 0,
                    step,
                    steps,
                    spent: StageTimes::default(),
                    preview: None,
                };
                // As the port says: a listener that is slow loses steps.
                let _ = events.try_send(EngineEvent::Step(step));
            }
            let mut data = vec![0; PAPER_BYTES];
            blake3::Hasher::new().update(&request.parameters).finalize_xof().fill(&mut data);
            Ok(vec![Output {
                image: 0,
                media_type: "image/png".to_owned(),
                data: data.into(),
                warnings: Vec::new(),
            }])
        })
    }

    fn ready(&self) -> watch::Receiver<EngineState> {
        self.state.clone()
    }
}
