//! Knows which jobs ended less than a second ago, by this node's own clock.
//!
//! A job's `finished_ms` would not do: it comes from the worker's clock, and from before an
//! election that may have delayed the commit.

use super::Comfy;
use atelier_ports::view::ViewHandle;
use atelier_ports::{Clock, tasks};
use atelier_state::{Job, LogIndex};
use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

const TICK: Duration = Duration::from_millis(100);
/// Ticks for which an end is recent.
const TICKS: usize = 10;
/// How long an end is recent by its `finished_ms`, until there are enough ticks.
const UNOBSERVED_MS: u64 = 10_000;

/// The index that this node had applied a second ago. The first ComfyUI request starts its task.
#[derive(Default)]
pub(super) struct Settled(OnceLock<(watch::Receiver<Option<LogIndex>>, AbortOnDropHandle<()>)>);

/// The moment after which an end is recent.
#[derive(Clone, Copy)]
pub(super) enum Since {
    Index(LogIndex),
    WallMs(u64),
}

impl Settled {
    pub(super) fn start(&self, comfy: &Comfy) {
        self.0.get_or_init(|| {
            let (sender, receiver) = watch::channel(None);
            let task = follow(comfy.replica.watch(), comfy.clock.clone(), sender);
            (receiver, AbortOnDropHandle::new(tasks::spawn(task)))
        });
    }

    pub(super) fn since(&self, clock: &dyn Clock) -> Since {
        match self.0.get().and_then(|(index, _)| *index.borrow()) {
            Some(index) => Since::Index(index),
            None => Since::WallMs(clock.wall_ms().saturating_sub(UNOBSERVED_MS)),
        }
    }
}

impl Since {
    pub(super) fn precedes_end_of(self, job: &Job) -> bool {
        match self {
            Since::Index(index) => index < job.finished,
            Since::WallMs(ms) => ms < job.finished_ms,
        }
    }
}

async fn follow(
    mut view: ViewHandle,
    clock: Arc<dyn Clock>,
    settled: watch::Sender<Option<LogIndex>>,
) {
    let mut samples = VecDeque::new();
    loop {
        let applied = view.get_and_mark_seen().applied;
        samples.push_back(applied);
        if samples.len() > TICKS {
            let oldest = samples.pop_front();
            settled.send_replace(oldest);
            if oldest == Some(applied) && view.changed().await.is_err() {
                return;
            }
        }
        clock.sleep(TICK).await;
    }
}
