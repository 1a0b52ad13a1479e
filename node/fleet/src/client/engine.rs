//! Watches the engines: what heartbeats say about them, and when they are unfit for good.

use super::WorkerEnd;
use super::remote::Remote;
use atelier_cluster::peer_service::vitals_to_wire;
use atelier_cluster::worker::Link;
use atelier_engine::port::EngineState;
use atelier_proto::peer::v1::WorkerStatus;
use atelier_state::part::Part;
use atelier_state::registry::{StorageFault, StorageFaultKind};
use std::future::pending;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long every engine may be unfit. Meanwhile it is restarted, and heartbeats show the fault.
const UNFIT_MAX: Duration = Duration::from_secs(20);
/// Between two looks while every engine is unfit.
const POLL: Duration = Duration::from_millis(500);
/// As `WorkerStatus` allows.
const TEXT_BYTES_MAX: usize = 256;

/// Measures how long every engine has been unfit with no remedy under way.
#[derive(Default)]
pub(super) struct Unfitness {
    elapsed: Duration,
    counted_since: Option<Duration>,
}

impl Unfitness {
    /// An excuse stops the clock without resetting it, so that repairs that keep failing end too.
    pub(super) fn observe(
        &mut self,
        now: Duration,
        engines: &[EngineState],
        is_excused: bool,
    ) -> Option<WorkerEnd> {
        let Some(error) = error_of_all(engines) else {
            *self = Unfitness::default();
            return None;
        };
        let since = std::mem::replace(&mut self.counted_since, (!is_excused).then_some(now));
        self.elapsed += now.saturating_sub(since.filter(|_| !is_excused)?);
        (self.elapsed >= UNFIT_MAX).then(|| {
            WorkerEnd::Unfit(format!(
                "the engine is unfit: {error}; correct that, or start the worker on another machine"
            ))
        })
    }
}

/// Counts restarts, and returns when the worker should end.
pub(super) async fn watch(remote: &Remote, is_repairing: impl Fn() -> bool) -> WorkerEnd {
    let Some(engine) = &remote.engine else { return pending().await };
    let (mut ready, mut before, mut unfitness) = (engine.ready(), Vec::new(), Unfitness::default());
    let mut parts = remote.part.subscribe();
    loop {
        ready.mark_unchanged();
        let part = parts.borrow_and_update().clone();
        let engines = engines_of(remote);
        remote.restarts.fetch_add(restarts(&before, &engines, &part), Ordering::Relaxed);
        let unfit = |engines: &[EngineState]| engines.iter().filter_map(error_of).count();
        if unfit(&engines) > unfit(&before) {
            remote.became_unfit.notify_one();
        }
        // A candidate that fails is rolled back, and the loader acts only on a current part.
        let rollout = part.registry.rollout_in_progress();
        let runs_candidate = rollout.is_some_and(|it| part.target == Some(it.plan.to));
        // A pool's server may be restarted or updated at any time, and its worker waits for it.
        let is_excused =
            remote.has_pool || runs_candidate || is_repairing() || !remote.is_current();
        if let Some(end) = unfitness.observe(remote.clock.now(), &engines, is_excused) {
            return end;
        }
        tokio::select! {
            biased;
            Ok(()) = ready.changed() => {}
            Ok(()) = parts.changed() => {}
            () = remote.clock.sleep(POLL), if error_of_all(&engines).is_some() => {}
            else => return pending().await,
        }
        before = engines;
    }
}

/// Returns the states of the engines. None can work if the disk cannot take the model that it needs.
fn engines_of(remote: &Remote) -> Vec<EngineState> {
    let engines = remote.engine.as_ref().map(|engine| engine.engines()).unwrap_or_default();

    let part = remote.part.borrow();
    let fault = part.registry.nodes.get(&remote.node).and_then(|report| report.fault.as_ref());
    let is_needed = |fault: &&StorageFault| {
        fault.kind == StorageFaultKind::Disk && Some(fault.version) == part.target
    };
    match fault.filter(is_needed) {
        Some(fault) => vec![EngineState::Unfit(fault.detail.clone()); engines.len()],
        None => engines,
    }
}

/// Counts the engines that have stopped being ready, unless they had to load another version.
pub(super) fn restarts(before: &[EngineState], now: &[EngineState], part: &Part) -> u64 {
    let is_restart = |pair: &(&EngineState, &EngineState)| match pair {
        (EngineState::Ready(info), EngineState::Loading { .. } | EngineState::Unfit(_)) => {
            part.target_version().is_none_or(|it| **it.manifest.label() == *info.model)
        }
        _ => false,
    };
    before.iter().zip(now).filter(is_restart).count() as u64
}

pub(super) fn status(remote: &Remote) -> WorkerStatus {
    let engines = engines_of(remote);
    let errors: Vec<&str> = engines.iter().filter_map(error_of).collect();
    let engine = match engines.len() {
        0 => 0,
        _ if engines.iter().any(|it| matches!(it, EngineState::Ready(_))) => 2,
        count if errors.len() < count => 1,
        _ => 3,
    };
    WorkerStatus {
        engine,
        detail: shortened(errors.first().copied().unwrap_or_default()),
        gpu: shortened(&remote.gpu),
        restarts: remote.restarts.load(Ordering::Relaxed),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        vitals: remote.engine.as_ref().and_then(|engine| vitals_to_wire(engine.vitals())),
        unfit_engines: errors.len() as u32,
        cpu_fallback: remote.engine.as_ref().and_then(|engine| engine.cpu_fallback()),
        self_test_warning: remote.engine.as_ref().and_then(|engine| engine.self_test_warning()),
    }
}

/// Cuts out the middle of a text that is too long, because an engine's error ends with its cause.
pub(super) fn shortened(text: &str) -> String {
    const GAP: &str = " … ";
    if text.len() <= TEXT_BYTES_MAX {
        return text.to_owned();
    }
    let head = &text[..text.floor_char_boundary(TEXT_BYTES_MAX / 4)];
    let tail_bytes = TEXT_BYTES_MAX - head.len() - GAP.len();
    [head, GAP, &text[text.ceil_char_boundary(text.len() - tail_bytes)..]].concat()
}

fn error_of(engine: &EngineState) -> Option<&str> {
    match engine {
        EngineState::Unfit(error) => Some(error),
        EngineState::Loading { .. } | EngineState::Ready(_) => None,
    }
}

/// Returns the first engine's error, if every engine is unfit.
fn error_of_all(engines: &[EngineState]) -> Option<&str> {
    error_of(engines.first()?).filter(|_| engines.iter().all(|it| error_of(it).is_some()))
}
