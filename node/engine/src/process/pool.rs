//! Presents several engines as one that runs several jobs at a time.
//!
//! Owns who has work and who waits. It must not know what is drawn, nor how an engine is started. Work waits here, in
//! the order of its coming, and never at an engine: so none waits behind a long drawing, or behind an engine that is
//! being started again, while another is free.

use super::resource_usage;
use crate::gpu::Cards;
use crate::pool::PoolRole;
use crate::port::{
    ControlNetCapacity, CpuFallback, ENGINE_EVENTS_MAX, Engine, EngineError, EngineEvent,
    EngineState, Output, SelfTestWarning, StoredVersion, Vitals, Work, WorkError,
};
use crate::text_to_image::JobSpec;
use atelier_state::blame::Cause;
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::select_all;
use futures_util::{StreamExt, TryFutureExt};
use std::sync::{Arc, Weak};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::WatchStream;
use tokio_util::sync::CancellationToken;

/// Engines that draw side by side.
pub struct Fleet {
    /// In order of preference.
    engines: Vec<Arc<dyn Engine>>,
    /// Whether each of them has work.
    busy: watch::Sender<Vec<bool>>,
    /// Of all together.
    state: watch::Receiver<EngineState>,
    /// Owned by the task, so that `state` closes when the engines have ended.
    writer: Weak<watch::Sender<EngineState>>,
    /// Whoever has the only permit gets the next free engine. Those who wait for it are served in order.
    turn: Semaphore,
    cards: Option<OwnCards>,
}

/// The graphics cards that engines draw on.
pub struct OwnCards {
    /// Tells of every card of the machine.
    pub cards: Arc<dyn Cards>,
    /// Which of them are drawn on, each as `CUDA_VISIBLE_DEVICES` names it.
    pub names: Vec<String>,
}

impl Fleet {
    /// Makes one engine of several. Without cards of their own they draw on the processor, and share its memory.
    ///
    /// The task ends when none of them has anything more to say; join it behind theirs.
    ///
    /// # Panics
    /// When there are no engines.
    pub fn spawn(
        engines: Vec<Arc<dyn Engine>>,
        cards: Option<OwnCards>,
    ) -> (Arc<Fleet>, JoinHandle<()>) {
        let states: Vec<_> = engines.iter().map(|engine| engine.ready()).collect();
        let (writer, state) = watch::channel(together(&states));
        let shared = Arc::new(writer);
        let writer = Arc::downgrade(&shared);
        let task = tokio::spawn(async move {
            let mut changes = select_all(states.iter().cloned().map(WatchStream::new));
            // Told even where all together are as they were: one of them is not.
            while changes.next().await.is_some() {
                shared.send_modify(|state| *state = together(&states));
            }
        });
        let busy = watch::Sender::new(vec![false; engines.len()]);
        (Arc::new(Fleet { engines, busy, state, writer, turn: Semaphore::new(1), cards }), task)
    }

    async fn draw_one(
        &self,
        request: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> Result<Vec<Output>, WorkError> {
        let class = request.resume.as_ref().map(|resume| resume.class.as_str());
        let mut too_small: Option<TooSmall> = None;
        loop {
            let claim = tokio::select! {
                biased;
                () = stop.cancelled() => return Err(EngineError::Stopped.into()),
                claim = self.claim(class, too_small.as_ref()) => claim?,
            };
            let engine = &self.engines[claim.at];
            let spare_bytes = spare_bytes(engine.as_ref());
            match claim.run(request.clone(), &events, stop.clone()).await {
                Err(error) if error.cause == Cause::Capacity => match spare_bytes {
                    Some(spare_bytes) => too_small = Some(TooSmall { spare_bytes, error }),
                    None => return Err(error),
                },
                result => return result,
            }
        }
    }

    /// Waits for an engine that is ready and free, and larger than one that was too small.
    ///
    /// # Errors
    /// [`EngineError::Unfit`] when all have given up, [`EngineError::Stopped`] when they have ended,
    /// and the error of the engine that was too small when none is larger or still loading.
    ///
    /// # Cancel safety
    /// Safe: the place in the order is given up.
    async fn claim(
        &self,
        class: Option<&str>,
        too_small: Option<&TooSmall>,
    ) -> Result<Claim<'_>, WorkError> {
        // Work that waits for a large engine must not keep other work from the small ones.
        let _turn = match too_small {
            None => Some(self.turn.acquire().await.expect("it is never closed")),
            Some(_) => None,
        };
        let (mut busy, mut state) = (self.busy.subscribe(), self.state.clone());
        loop {
            let together = state.borrow_and_update().clone();
            let mut claimed = None;
            self.busy.send_if_modified(|busy| {
                claimed = self.free(busy, class, too_small);
                claimed.inspect(|at| busy[*at] = true).is_some()
            });
            if let Some(at) = claimed {
                return Ok(Claim { fleet: self, at });
            }
            if let EngineState::Unfit(error) = together {
                return Err(EngineError::Unfit(error).into());
            }
            if let Some(too_small) = too_small.filter(|it| !self.may_have_larger(it)) {
                return Err(too_small.error.clone());
            }
            tokio::select! {
                _ = busy.changed() => {}
                changed = state.changed() => changed.map_err(|_| EngineError::Stopped)?,
            }
        }
    }

    fn may_have_larger(&self, too_small: &TooSmall) -> bool {
        self.engines.iter().any(|engine| {
            let is_loading = matches!(*engine.ready().borrow(), EngineState::Loading { .. });
            is_loading || too_small.is_below(engine.as_ref())
        })
    }

    /// The first engine that could begin now. One of the class comes before others: it alone can go on where an earlier
    /// attempt stood.
    fn free(
        &self,
        busy: &[bool],
        class: Option<&str>,
        too_small: Option<&TooSmall>,
    ) -> Option<usize> {
        let fits = |at: usize| too_small.is_none_or(|it| it.is_below(self.engines[at].as_ref()));
        let able = self.engines().into_iter().enumerate().filter_map(|(at, state)| match state {
            EngineState::Ready(info) if !busy[at] && fits(at) => Some((at, info)),
            _ => None,
        });
        able.min_by_key(|(_, info)| class != Some(info.class.as_str())).map(|(at, _)| at)
    }
}

impl Engine for Fleet {
    fn run(
        &self,
        request: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, EngineError>> {
        Box::pin(self.attempt(request, events, stop).map_err(|failed| failed.error))
    }

    fn attempt(
        &self,
        request: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, WorkError>> {
        Box::pin(self.draw_one(request, events, stop))
    }

    fn plan_ahead(&self, kind: &str, parameters: &Bytes) {
        self.engines.iter().for_each(|engine| engine.plan_ahead(kind, parameters));
    }

    fn ready(&self) -> watch::Receiver<EngineState> {
        self.state.clone()
    }

    fn engines(&self) -> Vec<EngineState> {
        self.engines.iter().map(|engine| engine.ready().borrow().clone()).collect()
    }

    fn pool(&self) -> Option<PoolRole> {
        self.engines.first()?.pool()
    }

    fn vitals(&self) -> Vitals {
        match &self.cards {
            Some(OwnCards { cards, names }) => resource_usage::of_cards(&cards.look(), names),
            None => {
                resource_usage::of_neighbours(self.engines.iter().map(|engine| engine.vitals()))
            }
        }
    }

    fn controlnet_capacity(&self) -> Option<ControlNetCapacity> {
        let is_fit = |it: &&Arc<dyn Engine>| !matches!(*it.ready().borrow(), EngineState::Unfit(_));
        let fit = self.engines.iter().filter(is_fit);
        let all: Option<Vec<_>> = fit.map(|it| it.controlnet_capacity()).collect();
        all?.into_iter().max_by_key(|capacity| capacity.available_bytes)
    }

    fn cpu_fallback(&self) -> Option<CpuFallback> {
        self.engines.iter().find_map(|engine| engine.cpu_fallback())
    }

    fn self_test_warning(&self) -> Option<SelfTestWarning> {
        self.engines.iter().find_map(|engine| engine.self_test_warning())
    }

    fn load(&self, version: StoredVersion) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            join_all(self.engines.iter().map(|engine| engine.load(version.clone()))).await;
            // The task may not have run yet, and `ready` must not show the earlier model.
            let states: Vec<_> = self.engines.iter().map(|engine| engine.ready()).collect();
            if let Some(writer) = self.writer.upgrade() {
                writer.send_modify(|state| *state = together(&states));
            }
        })
    }

    fn has_configured_model(&self) -> bool {
        self.engines.iter().all(|engine| engine.has_configured_model())
    }
}

/// The largest engine that a piece of work did not fit into.
struct TooSmall {
    spare_bytes: u64,
    error: WorkError,
}

impl TooSmall {
    fn is_below(&self, engine: &dyn Engine) -> bool {
        spare_bytes(engine) > Some(self.spare_bytes)
    }
}

/// `None` while the engine is not ready.
fn spare_bytes(engine: &dyn Engine) -> Option<u64> {
    engine.controlnet_capacity().map(|capacity| capacity.available_bytes)
}

/// An engine that has work, until this is dropped.
struct Claim<'a> {
    fleet: &'a Fleet,
    at: usize,
}

impl Claim<'_> {
    /// Runs the work, and releases the engine as soon as only encoding remains.
    async fn run(
        self,
        request: Work,
        events: &mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> Result<Vec<Output>, WorkError> {
        let engine = self.fleet.engines[self.at].clone();
        let Ok(images) = JobSpec::decode(&request.kind, &request.parameters).map(|job| job.images)
        else {
            return engine.attempt(request, events.clone(), stop).await;
        };
        let (tap, mut tapped) = mpsc::channel(ENGINE_EVENTS_MAX);
        let (mut attempt, mut claim) = (engine.attempt(request, tap, stop), Some(self));
        let mut pass_on = |event: EngineEvent| {
            claim.take_if(|_| matches!(&event, EngineEvent::Step(it) if it.frees_device(images)));
            // A slow listener loses events.
            let _ = events.try_send(event);
        };
        let result = loop {
            tokio::select! {
                biased;
                Some(event) = tapped.recv() => pass_on(event),
                result = &mut attempt => break result,
            }
        };
        std::iter::from_fn(|| tapped.try_recv().ok()).for_each(pass_on);
        result
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.fleet.busy.send_modify(|busy| busy[self.at] = false);
    }
}

/// What engines are together: ready when one is, unfit when all are.
fn together(states: &[watch::Receiver<EngineState>]) -> EngineState {
    let states = states.iter().map(|state| state.borrow().clone());
    states.reduce(foremost).expect("there is an engine")
}

/// The one of two states that is nearer to a picture, the first of equals.
fn foremost(first: EngineState, second: EngineState) -> EngineState {
    let rank = |state: &EngineState| match state {
        EngineState::Ready(_) => (2, 0),
        EngineState::Loading { bytes, .. } => (1, *bytes),
        EngineState::Unfit(_) => (0, 0),
    };
    if rank(&second) > rank(&first) { second } else { first }
}
