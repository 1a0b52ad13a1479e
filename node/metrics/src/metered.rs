//! Wrappers of the engine, the store and the blob store that record metrics.

use super::metrics::Metrics;
use atelier_engine::port::{
    ControlNetCapacity, CpuFallback, ENGINE_EVENTS_MAX, Engine, EngineError, EngineEvent,
    EngineState, EngineStep, Output, SelfTestWarning, StoredVersion, TOKENS_STAGE, Vitals, Work,
    WorkError,
};
use atelier_ports::blob_store::{Shelf, ShelfError};
use atelier_ports::{Batch, Clock, Store, StoreError, Tree};
use atelier_state::Digest;
use atelier_state::blame::Cause;
use bytes::Bytes;
use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

/// Measures an engine by what it tells while it draws.
pub struct MeteredEngine {
    /// What is measured.
    pub inner: Arc<dyn Engine>,
    /// The node's metrics.
    pub metrics: Arc<Metrics>,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
}

impl Engine for MeteredEngine {
    fn probe(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        self.inner.probe()
    }

    fn pool(&self) -> Option<atelier_engine::pool::PoolRole> {
        self.inner.pool()
    }

    fn run(
        &self,
        request: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, EngineError>> {
        Box::pin(self.attempt(request, events, stop).map_err(|failed| failed.error))
    }

    fn deliver(
        &self,
        request: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
        delivery: Arc<dyn atelier_engine::port::Delivery>,
    ) -> BoxFuture<'_, Result<Vec<Output>, WorkError>> {
        match self.inner.pool() {
            Some(_) => self.inner.deliver(request, events, stop, delivery),
            None => self.attempt(request, events, stop),
        }
    }

    fn attempt(
        &self,
        request: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, WorkError>> {
        // Another server's steps, files and declines are not those of the image model.
        if self.inner.pool().is_some() {
            return self.inner.attempt(request, events, stop);
        }
        let (tap, mut tapped) = mpsc::channel(ENGINE_EVENTS_MAX);
        let resumed = request.resume.as_ref().map(|resume| (resume.point.image, resume.point.step));
        let mut stages = Stages::new(self.clock.now(), resumed);
        let mut drawn = self.inner.attempt(request, tap, stop);
        Box::pin(async move {
            let mut pass_on = |event: EngineEvent| {
                if let EngineEvent::Step(step) = &event
                    && step.stage != TOKENS_STAGE
                {
                    stages.step(step, self.clock.now(), &self.metrics);
                }
                // A listener that is slow loses events, as the port says.
                let _ = events.try_send(event);
            };
            let result = loop {
                tokio::select! {
                    biased;
                    Some(event) = tapped.recv() => pass_on(event),
                    result = &mut drawn => break result,
                }
            };
            // Those that came in the same breath as the result.
            while let Ok(event) = tapped.try_recv() {
                pass_on(event);
            }
            stages.end(&self.metrics);
            match &result {
                Ok(pictures) => self.metrics.drew(pictures),
                Err(error) if error.cause == Cause::Capacity => self.metrics.declined_too_large(),
                Err(_) => {}
            }
            result
        })
    }

    fn plan_ahead(&self, kind: &str, parameters: &Bytes) {
        self.inner.plan_ahead(kind, parameters);
    }

    fn ready(&self) -> watch::Receiver<EngineState> {
        self.inner.ready()
    }

    fn engines(&self) -> Vec<EngineState> {
        self.inner.engines()
    }

    fn controlnet_capacity(&self) -> Option<ControlNetCapacity> {
        self.inner.controlnet_capacity()
    }

    fn vitals(&self) -> Vitals {
        self.inner.vitals()
    }

    fn cpu_fallback(&self) -> Option<CpuFallback> {
        self.inner.cpu_fallback()
    }

    fn self_test_warning(&self) -> Option<SelfTestWarning> {
        self.inner.self_test_warning()
    }

    fn load(&self, version: StoredVersion) -> BoxFuture<'_, ()> {
        self.inner.load(version)
    }

    fn has_configured_model(&self) -> bool {
        self.inner.has_configured_model()
    }
}

/// Counts the artifacts that have rotted on a shelf.
pub struct MeteredShelf {
    /// What is measured.
    pub inner: Arc<dyn Shelf>,
    /// The node's metrics.
    pub metrics: Arc<Metrics>,
}

impl Shelf for MeteredShelf {
    fn put(&self, digest: Digest, bytes: Bytes) -> BoxFuture<'_, Result<(), ShelfError>> {
        self.inner.put(digest, bytes)
    }

    fn note_hashed(&self, digest: Digest, bytes: Bytes) {
        self.inner.note_hashed(digest, bytes);
    }

    fn get(&self, digest: Digest) -> BoxFuture<'_, Result<Option<Bytes>, ShelfError>> {
        Box::pin(async move {
            let got = self.inner.get(digest).await;
            if matches!(got, Err(ShelfError::Corrupt(_))) {
                self.metrics.rotted();
            }
            got
        })
    }

    fn length(&self, digest: Digest) -> BoxFuture<'_, Result<Option<u64>, ShelfError>> {
        self.inner.length(digest)
    }

    fn has(&self, digests: Vec<Digest>) -> BoxFuture<'_, Vec<bool>> {
        self.inner.has(digests)
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<(Digest, Duration)>, ShelfError>> {
        self.inner.list()
    }

    fn list_corrupt(&self) -> BoxFuture<'_, Result<BTreeSet<Digest>, ShelfError>> {
        self.inner.list_corrupt()
    }

    fn remove(&self, digest: Digest) -> BoxFuture<'_, Result<(), ShelfError>> {
        self.inner.remove(digest)
    }

    fn flush_deletions(&self) -> BoxFuture<'_, Result<(), ShelfError>> {
        self.inner.flush_deletions()
    }

    fn owners(&self, digest: Digest) -> BoxFuture<'_, Result<BTreeSet<String>, ShelfError>> {
        self.inner.owners(digest)
    }

    fn set_owners(
        &self,
        digest: Digest,
        owners: BTreeSet<String>,
    ) -> BoxFuture<'_, Result<(), ShelfError>> {
        self.inner.set_owners(digest, owners)
    }

    fn space(&self) -> BoxFuture<'_, Option<(u64, u64)>> {
        self.inner.space()
    }
}

/// Measures how long a store takes until the log is durable.
pub struct MeteredStore {
    /// What is measured.
    pub inner: Arc<dyn Store>,
    /// The node's metrics.
    pub metrics: Arc<Metrics>,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
}

impl Store for MeteredStore {
    fn read(&self, tree: Tree, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.inner.read(tree, key)
    }

    fn scan(
        &self,
        tree: Tree,
        from: &[u8],
        below: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        self.inner.scan(tree, from, below, limit)
    }

    fn keys(
        &self,
        tree: Tree,
        from: &[u8],
        below: &[u8],
        limit: usize,
    ) -> Result<Vec<Bytes>, StoreError> {
        self.inner.keys(tree, from, below, limit)
    }

    fn write(&self, tree: Tree, batch: Batch) -> Result<(), StoreError> {
        let begun = self.clock.now();
        let written = self.inner.write(tree, batch);
        if tree == Tree::Log {
            self.metrics.logged(self.clock.now().saturating_sub(begun));
        }
        written
    }

    fn settled(&self, tree: Tree) -> BoxFuture<'static, Result<(), StoreError>> {
        self.inner.settled(tree)
    }

    fn scrub(&self, tree: Tree) -> Result<(), StoreError> {
        self.inner.scrub(tree)
    }

    fn segments(&self) -> Option<&dyn atelier_ports::store::SegmentStore> {
        self.inner.segments()
    }

    fn bytes_on_disk(&self, tree: Tree) -> Result<u64, StoreError> {
        self.inner.bytes_on_disk(tree)
    }

    fn place(&self, tree: Tree) -> String {
        self.inner.place(tree)
    }
}

/// The stage that runs, and for how long so far.
struct Stages {
    last: Duration,
    /// The image and the step at which the work is resumed; that one is told and not done.
    resumed: Option<(u32, u32)>,
    running: Option<(&'static str, u32, Duration)>,
}

impl Stages {
    fn new(now: Duration, resumed: Option<(u32, u32)>) -> Self {
        Self { last: now, resumed, running: None }
    }

    /// Notes a finished step: it took since the one before.
    fn step(&mut self, step: &EngineStep, now: Duration, metrics: &Metrics) {
        let took = now.saturating_sub(self.last);
        self.last = now;
        if step.stage == "denoise" && self.resumed != Some((step.image, step.step)) {
            metrics.stepped(took);
        }
        let label = label(step);
        match &mut self.running {
            Some((stage, image, so_far)) if *stage == label && *image == step.image => {
                *so_far += took;
            }
            _ => {
                self.end(metrics);
                self.running = Some((label, step.image, took));
            }
        }
    }

    fn end(&mut self, metrics: &Metrics) {
        if let Some((stage, _, took)) = self.running.take() {
            metrics.staged(stage, took);
        }
    }
}

/// What metrics call the stage of a step. Bounded, whatever an engine calls its stages.
fn label(step: &EngineStep) -> &'static str {
    match (&*step.stage, step.step) {
        ("encode", _) => "encode",
        ("denoise", _) => "denoise",
        ("decode", 0 | 1) => "vae",
        ("decode", _) => "png",
        _ => "other",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_engine::port::StageTimes;
    use std::path::Path;

    #[test]
    fn the_time_of_a_picture_is_told_by_stage() {
        let metrics = Metrics::new(Path::new("/"), None);
        let mut stages = Stages::new(Duration::ZERO, None);
        let told = [("encode", 1), ("denoise", 1), ("denoise", 2), ("decode", 1), ("decode", 2)];
        for (second, (stage, step)) in (1..).zip(told.into_iter().chain([("upscale", 1)])) {
            let (stage, spent) = (stage.to_owned(), StageTimes::default());
            let step = EngineStep { stage, image: 0, step, steps: 2, spent, preview: None };
            stages.step(&step, Duration::from_secs(second), &metrics);
        }
        stages.end(&metrics);
        let (state, raft) = (&Default::default(), &Default::default());
        let text =
            metrics.render(&crate::metrics::Observed { state, raft, ready: true, now_ms: 0 });
        for (stage, seconds) in
            [("encode", 1), ("denoise", 2), ("vae", 1), ("png", 1), ("other", 1)]
        {
            let sum =
                format!("atelier_stage_duration_seconds_sum{{stage=\"{stage}\"}} {seconds}.0");
            assert!(text.lines().any(|line| line == sum), "{sum} in\n{text}");
        }
    }
}
