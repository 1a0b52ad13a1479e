//! Measures this worker's health, probes it back into rotation and reports it to the cluster.
//!
//! ```text
//!   attempts, probes ─► Breaker, Speed ─┐
//!   accepted requests ─► Responses ─────┴─► Monitor (pure) ─► report ─► Proposer
//!                                                         └─► probe ──► Engine
//! ```
//!
//! The rules are replicated settings. The measurements belong to this process, so a restart resets
//! the report. What follows from a report is decided by placement and by the leader.

mod breaker;
mod monitor;
mod probe;
mod responses;
mod speed;

pub use responses::AcceptTimes;
pub(super) use speed::Stopwatch;

use super::SupervisorParts;
use super::heartbeat::Signs;
use atelier_engine::port::{Engine, EngineError, EngineInfo, EngineState, Output, WorkError};
use atelier_state::blame::Penalty;
use atelier_state::capacity::WorkerMemory;
use atelier_state::fleet::FleetChange;
use atelier_state::job::JobId;
use atelier_state::regions::{RegionsChange, WorkerHealth};
use atelier_state::registry::RolloutPhase;
use atelier_state::{Command, NodeId, Reply, State, features};
use monitor::{Monitor, Peers, Rules};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

/// Time between two evaluations. Polling keeps these loops off the path of every log entry.
const POLL: Duration = Duration::from_millis(250);
/// Time before a report that failed is proposed again.
const RETRY: Duration = Duration::from_secs(2);

/// A worker's health monitor and its loops.
pub(super) struct Health {
    node: NodeId,
    parts: SupervisorParts,
    monitor: Mutex<Monitor>,
}

impl Health {
    pub(super) fn new(node: NodeId, parts: SupervisorParts) -> Arc<Health> {
        Arc::new(Health { node, parts, monitor: Mutex::default() })
    }

    /// Reports and probes until it is dropped.
    pub(super) async fn run(self: Arc<Self>, signs: watch::Receiver<Signs>) -> Infallible {
        tokio::select! {
            biased;
            never = self.keep_reporting(signs.clone()) => never,
            never = self.keep_probing(signs) => never,
        }
    }

    /// Records the engine's result for a job.
    pub(super) fn record_attempt(
        &self,
        job: JobId,
        result: &Result<Vec<Output>, WorkError>,
        stopwatch: Stopwatch,
    ) {
        let (state, now) = (self.state(), self.parts.clock.now());
        let rules = Rules::of(state.settings());
        match result {
            Ok(_) => self.record_success(stopwatch, &rules),
            Err(WorkError { error: EngineError::Stopped | EngineError::Unfit(_), .. }) => {}
            Err(error) => match state.consequences(job, error.cause).breaker {
                Penalty::Always => self.monitor().breaker.job_failed(now, job, &rules),
                Penalty::IfJobSucceeds => _ = self.monitor().unblamed.insert(job),
                _ => {}
            },
        }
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
            self.parts.clock.sleep(POLL).await;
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

    fn due_report(&self, incarnation: u64) -> Option<WorkerHealth> {
        let (state, now) = (self.state(), self.parts.clock.now());
        let may_report = self.is_current(&state, incarnation);
        let mut monitor = self.monitor();
        let rules = Rules::of(state.settings());
        monitor.settle_blame(now, &state, &rules);
        monitor.advance(now, self.parts.proposer.accept_times().take(), &rules);
        let known = may_report.then(|| state.regions().worker(self.node))?;
        monitor.report(now, known, Peers::of(&state, self.node))
    }

    /// Returns the engine's memory, if the state has other figures.
    fn due_memory(&self, incarnation: u64) -> Option<WorkerMemory> {
        let capacity = self.parts.engine.as_ref()?.controlnet_capacity()?;
        let (info, state) = (self.engine_info()?, self.state());
        let bits = (capacity.bits_per_weight * 1_000.0) as u64;
        let memory = WorkerMemory::new(&info.class, &info.model, capacity.available_bytes, bits);
        let may_report =
            state.features() >= features::CAUSES && self.is_current(&state, incarnation);
        (may_report && state.fleet().memory.get(&self.node) != Some(&memory)).then_some(memory)
    }

    async fn report(&self, health: WorkerHealth) {
        let (node, before) = (self.node, self.state().regions().worker(self.node));
        let change = RegionsChange::Report(node, health);
        if self.propose(Command::regions(change, self.parts.clock.wall_ms())).await {
            log_change(node, before, health);
        }
    }

    /// Proposes a report and waits until the view shows it; false if it was not recorded.
    async fn propose(&self, command: Command) -> bool {
        match self.parts.proposer.propose(command).await {
            Ok((_, Reply::Refused(refusal))) => tracing::debug!(%refusal, "health report refused"),
            Ok((index, _)) => {
                // The log is gone only at shutdown.
                let _ = self.parts.log.view().wait_for(|view| view.applied >= index).await;
                return true;
            }
            Err(error) => tracing::debug!(%error, "cannot report this worker's health"),
        }
        self.parts.clock.sleep(RETRY).await;
        false
    }

    async fn keep_probing(&self, mut signs: watch::Receiver<Signs>) -> Infallible {
        let Some(engine) = &self.parts.engine else { return std::future::pending().await };
        let mut work = probe::FIRST_WORK;
        loop {
            self.parts.clock.sleep(POLL).await;
            let has_changed = signs.has_changed().unwrap_or(true);
            let Signs { incarnation, running } = signs.borrow_and_update().clone();
            if has_changed || !running.is_empty() {
                self.monitor().was_busy(self.parts.clock.now());
            } else if let Some(info) = self.due_probe(incarnation) {
                work += 1;
                // A job does not wait for a probe: dropping it stops it at its next step.
                tokio::select! {
                    biased;
                    Ok(()) = signs.changed() => self.monitor().was_busy(self.parts.clock.now()),
                    () = self.probe(engine.as_ref(), &info, work) => {}
                    () = self.probing_forbidden() => {}
                }
            }
        }
    }

    fn due_probe(&self, incarnation: u64) -> Option<EngineInfo> {
        let (state, now) = (self.state(), self.parts.clock.now());
        let (rules, peers) = (Rules::of(state.settings()), Peers::of(&state, self.node));
        let may_probe = self.is_current(&state, incarnation) && self.may_probe(&state);
        (may_probe && self.monitor().wants_probe(now, peers, &rules)).then(|| self.engine_info())?
    }

    async fn probe(&self, engine: &dyn Engine, info: &EngineInfo, work: u64) {
        if info.images.is_none() {
            // There is no probe to run, so being ready is what closes the breaker.
            let rules = Rules::of(self.state().settings());
            return self.monitor().breaker.succeeded(self.parts.clock.now(), &rules);
        }
        let result = probe::run(engine, self.parts.clock.as_ref(), info, work).await;
        let rules = Rules::of(self.state().settings());
        match result {
            Ok(stopwatch) => self.record_success(stopwatch, &rules),
            Err(EngineError::Stopped | EngineError::Unfit(_)) => {}
            Err(error) => {
                tracing::warn!(node = %self.node, %error, "health probe failed");
                self.monitor().probe_failed(self.parts.clock.now());
            }
        }
    }

    async fn probing_forbidden(&self) {
        while self.may_probe(&self.state()) {
            self.parts.clock.sleep(POLL).await;
        }
    }

    /// A probe must not disturb a drained node, a model switch or a rollout's timed probes.
    fn may_probe(&self, state: &State) -> bool {
        let rollout = state.registry().rollout_in_progress();
        state.node(self.node).is_some_and(|node| node.is_open())
            && state.has_eligible_version(self.node)
            && rollout.is_none_or(|rollout| rollout.phase != RolloutPhase::Probing)
    }

    /// Whether the state takes reports, knows this process and is recent enough to act on.
    fn is_current(&self, state: &State, incarnation: u64) -> bool {
        state.features() >= features::REGIONS
            && state.node(self.node).is_some_and(|node| node.incarnation == incarnation)
            && self.parts.log.status().borrow().follows_closely()
    }

    fn engine_info(&self) -> Option<EngineInfo> {
        match &*self.parts.engine.as_ref()?.ready().borrow() {
            EngineState::Ready(info) => Some(info.clone()),
            EngineState::Loading { .. } | EngineState::Unfit(_) => None,
        }
    }

    fn state(&self) -> State {
        self.parts.log.view().borrow().state.clone()
    }

    fn monitor(&self) -> MutexGuard<'_, Monitor> {
        self.monitor.lock().unwrap_or_else(PoisonError::into_inner)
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
