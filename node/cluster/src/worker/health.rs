//! Measures this worker's health, probes it back into rotation and reports it to the cluster.
//!
//! ```text
//!   attempts, probes ─► Breaker, Evidence, Speed ─┐
//!   accepted requests ─► Responses ───────────────┴─► Monitor (pure) ─► report ─► Link
//!                                                                   └─► probe ──► Engine
//! ```
//!
//! The rules are replicated settings. The measurements belong to this process, so a restart resets
//! the report. What follows from a report is decided by placement and by the leader.

mod breaker;
mod evidence;
mod examination;
mod monitor;
mod probe;
mod responses;
mod speed;

pub(super) use examination::Fitness;
pub use responses::AcceptTimes;
pub(super) use speed::Stopwatch;

use super::{LinkedParts, Signs};
use atelier_engine::port::{Engine, EngineError, EngineInfo, EngineState};
use atelier_state::blame::{Cause, Penalty};
use atelier_state::capacity::WorkerMemory;
use atelier_state::fleet::FleetChange;
use atelier_state::job::JobId;
use atelier_state::part::Part;
use atelier_state::regions::{RegionsChange, WorkerHealth};
use atelier_state::{Command, NodeId, Reply, features};
use futures_util::StreamExt;
use monitor::{Monitor, Rules};
use parking_lot::{Mutex, MutexGuard};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// Time between two evaluations. Polling keeps these loops off the path of every log entry.
const POLL: Duration = Duration::from_millis(250);
/// The further wait of an ephemeral worker that has no job, unless something changes.
const IDLE_POLL: Duration = Duration::from_secs(1);
/// Time before a report that failed is proposed again.
const RETRY: Duration = Duration::from_secs(2);

/// A worker's health monitor and its loops.
pub(super) struct Health {
    node: NodeId,
    parts: LinkedParts,
    is_ephemeral: bool,
    monitor: Mutex<Monitor>,
    probes: AtomicU64,
}

impl Health {
    pub(super) fn new(node: NodeId, parts: LinkedParts) -> Arc<Health> {
        let is_ephemeral = parts.link.part(&[]).is_ephemeral;
        Arc::new(Health {
            node,
            parts,
            is_ephemeral,
            monitor: Mutex::default(),
            probes: AtomicU64::new(0),
        })
    }

    /// Reports and probes until it is dropped.
    pub(super) async fn run(self: Arc<Self>, signs: watch::Receiver<Signs>) -> Infallible {
        tokio::select! {
            biased;
            never = self.keep_reporting(signs.clone()) => never,
            never = self.keep_probing(signs) => never,
        }
    }

    /// Records that the engine has finished a job.
    pub(super) fn job_succeeded(&self, stopwatch: Stopwatch) {
        self.monitor().evidence.job_succeeded();
        self.record_success(stopwatch, &Rules::of(&self.part().settings));
    }

    /// Records that it has not, and why.
    pub(super) fn job_failed(&self, job: JobId, cause: Cause) {
        let (part, now) = (self.part(), self.parts.clock.now());
        let rules = Rules::of(&part.settings);
        match part.consequences(job, cause).breaker {
            Penalty::Always => self.monitor().breaker.job_failed(now, job, &rules),
            Penalty::IfJobSucceeds => _ = self.monitor().unblamed.insert(job),
            _ => {}
        }
    }

    pub(super) fn is_breaker_open(&self) -> bool {
        self.monitor().breaker.is_open()
    }

    /// Returns the work number of a new probe.
    fn next_probe(&self) -> u64 {
        probe::FIRST_WORK + 1 + self.probes.fetch_add(1, Ordering::Relaxed)
    }

    fn record_success(&self, stopwatch: Stopwatch, rules: &Rules) {
        let (now, info) = (self.parts.clock.now(), self.engine_info());
        let mut monitor = self.monitor();
        monitor.breaker.succeeded(now, rules);
        monitor.unblamed.clear();
        if let Some(info) = info.filter(|info| info.images.is_some()) {
            monitor.speed.record(now, &info, stopwatch.finish(&info));
        }
    }

    async fn keep_reporting(&self, signs: watch::Receiver<Signs>) -> Infallible {
        loop {
            self.pause(signs.clone()).await;
            let incarnation = signs.borrow().incarnation;
            if let Some(health) = self.due_report(incarnation) {
                self.report(health).await;
            }
            if let Some(memory) = self.due_memory(incarnation) {
                self.propose(Command::ChangeFleet(FleetChange::ReportMemory(self.node, memory)))
                    .await;
            }
        }
    }

    /// Waits for the next evaluation. An idle ephemeral worker has little to evaluate, and one
    /// process may run a thousand of them.
    async fn pause(&self, mut signs: watch::Receiver<Signs>) {
        if self.is_ephemeral && signs.borrow_and_update().running.is_empty() {
            let mut changes = self.parts.link.changes();
            tokio::select! {
                biased;
                _ = signs.changed() => {}
                _ = changes.next() => {}
                () = self.parts.clock.sleep(IDLE_POLL) => {}
            }
        }
        self.parts.clock.sleep(POLL).await;
    }

    fn due_report(&self, incarnation: u64) -> Option<WorkerHealth> {
        let (mut monitor, now) = (self.monitor(), self.parts.clock.now());
        let part = self.parts.link.part(&Vec::from_iter(monitor.followed()));
        let rules = Rules::of(&part.settings);
        monitor.settle_blame(now, &part, &rules);
        self.parts.leases.follow(&monitor.followed());
        let accepted = self.parts.leases.accept_times().map(AcceptTimes::take);
        monitor.advance(now, accepted.unwrap_or_default(), &rules);
        self.is_current(&part, incarnation).then(|| monitor.report(now, part.health, part.peers))?
    }

    /// Returns the engine's memory, if the state has other figures.
    fn due_memory(&self, incarnation: u64) -> Option<WorkerMemory> {
        let capacity = self.parts.engine.as_ref()?.controlnet_capacity()?;
        let (info, part) = (self.engine_info()?, self.part());
        let bits = (capacity.bits_per_weight * 1_000.0) as u64;
        let memory = WorkerMemory::new(&info.class, &info.model, capacity.available_bytes, bits);
        let may_report = part.features >= features::CAUSES && self.is_current(&part, incarnation);
        (may_report && part.memory.as_ref() != Some(&memory)).then_some(memory)
    }

    async fn report(&self, health: WorkerHealth) {
        let (node, before) = (self.node, self.part().health);
        let change = RegionsChange::Report(node, health);
        if self.propose(Command::regions(change, self.parts.clock.wall_ms())).await {
            log_change(node, before, health);
        }
    }

    /// Proposes a report and waits until the part shows it; false if it was not recorded.
    async fn propose(&self, command: Command) -> bool {
        match self.parts.link.propose(command).await {
            Ok((_, Reply::Refused(refusal))) => tracing::debug!(%refusal, "health report refused"),
            Ok((index, _)) => {
                self.parts.link.applied(index).await;
                return true;
            }
            Err(error) => tracing::debug!(%error, "cannot report this worker's health"),
        }
        self.parts.clock.sleep(RETRY).await;
        false
    }

    async fn keep_probing(&self, mut signs: watch::Receiver<Signs>) -> Infallible {
        let Some(engine) = &self.parts.engine else { std::future::pending().await };
        loop {
            self.pause(signs.clone()).await;
            let has_changed = signs.has_changed().unwrap_or(true);
            let Signs { incarnation, running } = signs.borrow_and_update().clone();
            if has_changed || !running.is_empty() {
                self.monitor().was_busy(self.parts.clock.now());
            } else if let Some(info) = self.due_probe(incarnation) {
                // A job does not wait for a probe: dropping it stops it at its next step.
                tokio::select! {
                    biased;
                    Ok(()) = signs.changed() => self.monitor().was_busy(self.parts.clock.now()),
                    () = self.probe(engine.as_ref(), &info) => {}
                    () = self.probing_forbidden() => {}
                }
            }
        }
    }

    fn due_probe(&self, incarnation: u64) -> Option<EngineInfo> {
        let (part, now) = (self.part(), self.parts.clock.now());
        let (rules, peers) = (Rules::of(&part.settings), part.peers);
        let may_probe = self.is_current(&part, incarnation) && part.may_probe;
        (may_probe && self.monitor().wants_probe(now, peers, &rules)).then(|| self.engine_info())?
    }

    async fn probe(&self, engine: &dyn Engine, info: &EngineInfo) {
        let result = match info.images {
            Some(_) => {
                probe::run(engine, &*self.parts.clock, info, self.next_probe()).await.map(Some)
            }
            None => engine.probe().await.map(|()| None),
        };

        let rules = Rules::of(&self.part().settings);
        match result {
            Ok(Some(stopwatch)) => self.record_success(stopwatch, &rules),
            Ok(None) => self.monitor().breaker.succeeded(self.parts.clock.now(), &rules),
            Err(EngineError::Stopped | EngineError::Unfit(_)) => {}
            Err(error) => {
                tracing::warn!(node = %self.node, %error, "health probe failed");
                self.monitor().probe_failed(self.parts.clock.now());
            }
        }
    }

    async fn probing_forbidden(&self) {
        while self.part().may_probe {
            self.parts.clock.sleep(POLL).await;
        }
    }

    /// Whether the state takes reports, knows this process and is recent enough to act on.
    fn is_current(&self, part: &Part, incarnation: u64) -> bool {
        part.features >= features::REGIONS
            && part.node.as_ref().is_some_and(|node| node.incarnation == incarnation)
            && self.parts.link.is_current()
    }

    fn engine_info(&self) -> Option<EngineInfo> {
        match &*self.parts.engine.as_ref()?.ready().borrow() {
            EngineState::Ready(info) => Some(info.clone()),
            EngineState::Loading { .. } | EngineState::Unfit(_) => None,
        }
    }

    fn part(&self) -> Arc<Part> {
        self.parts.link.part(&[])
    }

    fn monitor(&self) -> MutexGuard<'_, Monitor> {
        self.monitor.lock()
    }
}

fn log_change(node: NodeId, before: WorkerHealth, after: WorkerHealth) {
    match (before.breaker_open, after.breaker_open) {
        (false, true) => tracing::warn!(%node, "circuit breaker opened after failed attempts"),
        (true, false) => tracing::info!(%node, "circuit breaker closed"),
        _ => {}
    }
    match (before.responds_slowly, after.responds_slowly) {
        (false, true) => tracing::warn!(%node, "accepting requests takes too long"),
        (true, false) => tracing::info!(%node, "accepting requests no longer takes too long"),
        _ => {}
    }
    tracing::debug!(%node, cost_ns = after.cost_ns, "health reported");
}

#[cfg(test)]
mod tests;
