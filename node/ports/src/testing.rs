//! Test doubles of the ports: clocks, entropy and a single-node log.

use crate::view::View;
use crate::{Clock, Entropy, Log, ProposeError, Proposed, RaftStatus};
use atelier_state::{Command, LogIndex, NodeId};
use futures_util::future::BoxFuture;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;

/// Stands at zero; its sleeps are tokio's, so that a paused runtime skips them.
pub struct StillClock;

impl Clock for StillClock {
    fn now(&self) -> Duration {
        Duration::ZERO
    }

    fn wall_ms(&self) -> u64 {
        1_800_000_000_000
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(duration))
    }
}

/// Goes as tokio's time does, which a paused runtime skips.
pub struct TokioClock(pub tokio::time::Instant);

impl Clock for TokioClock {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }

    fn wall_ms(&self) -> u64 {
        StillClock.wall_ms()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        StillClock.sleep(duration)
    }
}

/// Tokio's time, with a wall clock that the test sets.
#[non_exhaustive]
pub struct ScriptedClock {
    origin: tokio::time::Instant,
    wall_ms: AtomicU64,
    is_wall_running: bool,
}

impl ScriptedClock {
    /// Returns a clock whose wall time advances with tokio's time.
    pub fn running(wall_ms: u64) -> Arc<Self> {
        let origin = tokio::time::Instant::now();
        Arc::new(Self { origin, wall_ms: wall_ms.into(), is_wall_running: true })
    }

    /// Returns a clock whose wall time changes only by [`ScriptedClock::set_wall_ms`].
    pub fn stopped(wall_ms: u64) -> Arc<Self> {
        let origin = tokio::time::Instant::now();
        Arc::new(Self { origin, wall_ms: wall_ms.into(), is_wall_running: false })
    }

    /// Replaces the wall time that it was created with.
    pub fn set_wall_ms(&self, wall_ms: u64) {
        self.wall_ms.store(wall_ms, Ordering::SeqCst);
    }
}

impl Clock for ScriptedClock {
    fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    fn wall_ms(&self) -> u64 {
        let elapsed_ms = if self.is_wall_running { self.now().as_millis() as u64 } else { 0 };
        self.wall_ms.load(Ordering::SeqCst) + elapsed_ms
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        StillClock.sleep(duration)
    }
}

/// Advances by a tick whenever it is read. Its sleeps never end.
#[non_exhaustive]
pub struct TickingClock {
    tick: Duration,
    reads: AtomicU32,
}

impl TickingClock {
    pub fn new(tick: Duration) -> Arc<Self> {
        Arc::new(Self { tick, reads: AtomicU32::new(0) })
    }
}

impl Clock for TickingClock {
    fn now(&self) -> Duration {
        self.tick * self.reads.fetch_add(1, Ordering::Relaxed)
    }

    fn wall_ms(&self) -> u64 {
        0
    }

    fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }
}

/// Counts instead of drawing.
#[derive(Default)]
pub struct Counting(AtomicU64);

impl Entropy for Counting {
    fn fill(&self, bytes: &mut [u8]) {
        let count = self.0.fetch_add(1, Ordering::SeqCst).to_be_bytes();
        bytes.iter_mut().zip(count.iter().cycle()).for_each(|(byte, count)| *byte = *count);
    }
}

/// A log of one node that applies at once, unless it is told to fail.
pub struct MemoryLog {
    pub status: watch::Sender<RaftStatus>,
    pub view: watch::Sender<View>,
    /// What the next proposals answer instead of being applied.
    pub failure: Mutex<Option<ProposeError>>,
    /// What the log has and the view does not show yet, from [`MemoryLog::lag`] on.
    ahead: Mutex<Option<View>>,
}

impl MemoryLog {
    /// A log that this node leads.
    pub fn led_by_itself() -> Self {
        let status = RaftStatus {
            node: NodeId(1),
            leader: Some(NodeId(1)),
            is_leader: true,
            term: 1,
            voters: [NodeId(1)].into(),
            addresses: [(NodeId(1), "http://127.0.0.1:7861".to_owned())].into(),
            applied: LogIndex(1),
            quorum_acked: true,
            ..RaftStatus::default()
        };
        let (status, view) = (watch::Sender::new(status), watch::Sender::new(View::default()));
        Self { status, view, failure: Mutex::default(), ahead: Mutex::default() }
    }

    /// Applies commands as one entry.
    pub fn apply(&self, commands: &[Command]) -> Proposed {
        let mut ahead = self.ahead.lock().expect("no test panics here");
        let mut state = ahead
            .as_ref()
            .map_or_else(|| self.view.borrow().state.clone(), |view| view.state.clone());
        let log_index = LogIndex(state.applied().0 + 1);
        let replies = commands.iter().map(|command| state.apply(log_index, command)).collect();
        let view = View { state, applied: log_index };
        self.status.send_modify(|status| {
            (status.last_log, status.committed) = (log_index, log_index);
        });
        match ahead.as_mut() {
            Some(ahead) => *ahead = view,
            None => self.show(view),
        }
        Proposed { log_index, replies }
    }

    /// From here on the view stays as it is.
    pub fn lag(&self) {
        *self.ahead.lock().expect("no test panics here") = Some(self.view.borrow().clone());
    }

    /// Lets the view show everything again.
    pub fn catch_up(&self) {
        let ahead = self.ahead.lock().expect("no test panics here").take();
        ahead.into_iter().for_each(|view| self.show(view));
    }

    fn show(&self, view: View) {
        self.status.send_modify(|status| status.applied = view.applied);
        self.view.send_replace(view);
    }
}

impl Log for MemoryLog {
    fn propose(&self, commands: Vec<Command>) -> BoxFuture<'_, Result<Proposed, ProposeError>> {
        let failure = self.failure.lock().expect("no test panics here").clone();
        Box::pin(async move { failure.map_or_else(|| Ok(self.apply(&commands)), Err) })
    }

    fn status(&self) -> watch::Receiver<RaftStatus> {
        self.status.subscribe()
    }

    fn view(&self) -> watch::Receiver<View> {
        self.view.subscribe()
    }

    fn read_index(&self) -> BoxFuture<'_, Result<LogIndex, String>> {
        Box::pin(async { Ok(self.status.borrow().committed) })
    }
}
