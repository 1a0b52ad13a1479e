//! The supervised background tasks of a process.
//!
//! | A task | Result |
//! |---|---|
//! | panics | failure |
//! | returns after its stage was told to stop | normal |
//! | returns after Raft has stopped | normal: the node stays up to report its storage error |
//! | returns at any other time | failure, so a one-time task must wait for its token |
//!
//! The owner exits on the first failure. Tasks are not restarted, because a panic may have left
//! shared state half changed. Requests and attempts are not in the set.

use atelier_ports::Log;
use atelier_ports::tasks::{self, Failures};
use atelier_raft::RaftNode;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// The time that a stage gets to stop. Then its tasks are aborted.
const STOP_MAX: Duration = Duration::from_secs(8);

/// The tasks that stop together, in the order of a graceful shutdown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Worker,
    Loops,
    Proposer,
    Servers,
    Engines,
}

/// Dropping the set aborts its tasks.
#[derive(Default)]
pub(super) struct TaskSet {
    pub(super) failures: Failures,
    raft: Option<RaftNode>,
    stop: [CancellationToken; Stage::Engines as usize + 1],
    tasks: Mutex<Vec<Task>>,
}

struct Task {
    stage: Stage,
    name: &'static str,
    handle: AbortOnDropHandle<()>,
}

impl TaskSet {
    /// Creates a node's set, whose failures include Raft's.
    pub(super) fn of_node(raft: &RaftNode) -> TaskSet {
        TaskSet { failures: raft.failures(), raft: Some(raft.clone()), ..TaskSet::default() }
    }

    /// Spawns a task that returns when its token is cancelled.
    pub(super) fn spawn<F: Future<Output = ()> + Send + 'static>(
        &self,
        stage: Stage,
        name: &'static str,
        run: impl FnOnce(CancellationToken) -> F,
    ) {
        self.supervise(stage, name, run(self.token(stage)).boxed());
    }

    /// Spawns an endless loop, which is dropped when its stage stops.
    pub(super) fn spawn_loop(
        &self,
        stage: Stage,
        name: &'static str,
        run: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn(stage, name, |stop| stop.run_until_cancelled_owned(run.boxed()).map(drop));
    }

    /// Adds a running task, which was given [`TaskSet::token`].
    pub(super) fn adopt(&self, stage: Stage, name: &'static str, task: JoinHandle<()>) {
        self.spawn(stage, name, |_| AbortOnDropHandle::new(task).map(tasks::propagate_panic));
    }

    /// Returns a token that is cancelled when a stage stops.
    pub(super) fn token(&self, stage: Stage) -> CancellationToken {
        self.stop[stage as usize].child_token()
    }

    /// Tells the tasks of a stage to stop, and waits for them.
    pub(super) async fn stop(&self, stage: Stage) {
        self.stop_with_grace(stage, Duration::ZERO).await;
    }

    /// As [`TaskSet::stop`], for tasks that may first work for a grace period.
    pub(super) async fn stop_with_grace(&self, stage: Stage, grace: Duration) {
        self.stop[stage as usize].cancel();

        let deadline = Instant::now() + grace + STOP_MAX;
        let stopping: Vec<_> = self.tasks().extract_if(.., |task| task.stage == stage).collect();
        for Task { name, handle, .. } in stopping {
            match timeout_at(deadline, handle).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::error!(task = name, %error, "task died"),
                Err(_) => tracing::warn!(task = name, "task did not end in time, it is dropped"),
            }
        }
    }

    pub(super) fn abort(&self, stage: Stage) {
        self.tasks().retain(|task| task.stage != stage);
    }

    fn supervise(&self, stage: Stage, name: &'static str, run: BoxFuture<'static, ()>) {
        let stop = self.stop[stage as usize].clone();
        let failures = self.failures.clone();
        let raft = self.raft.clone();
        let handle = tasks::spawn(async move {
            failures.report_panic(name, run).await;

            let is_expected = stop.is_cancelled() || raft.as_ref().is_some_and(has_stopped);
            if !is_expected {
                failures.report(name, "ended unexpectedly".to_owned());
            }
        });

        self.tasks().push(Task { stage, name, handle: AbortOnDropHandle::new(handle) });
    }

    fn tasks(&self) -> MutexGuard<'_, Vec<Task>> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Loops return when the view or the status closes, which may precede [`RaftNode::stopped`].
fn has_stopped(raft: &RaftNode) -> bool {
    raft.view().has_changed().is_err() || raft.status().has_changed().is_err()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::pending;

    impl TaskSet {
        pub(in crate::peer) fn handle(&self, name: &str) -> tokio::task::AbortHandle {
            self.tasks().iter().find(|task| task.name == name).expect(name).handle.abort_handle()
        }
    }

    async fn failure(set: &TaskSet) -> Option<String> {
        tokio::time::sleep(STOP_MAX).await;
        set.failures.first().now_or_never().map(|failure| failure.to_string())
    }

    #[tokio::test(start_paused = true)]
    async fn a_task_that_returns_before_its_own_stage_stops_is_a_failure() {
        let set = TaskSet::default();
        set.stop(Stage::Worker).await;
        set.spawn_loop(Stage::Servers, "server", async {});

        let expected = r#"background task "server" ended unexpectedly"#;
        assert_eq!(failure(&set).await.as_deref(), Some(expected));
    }

    #[tokio::test(start_paused = true)]
    async fn the_panic_of_an_adopted_task_is_reported_instead_of_its_consequences() {
        let set = TaskSet::default();
        let index = 7;
        set.adopt(Stage::Engines, "engine", tokio::spawn(async move { panic!("no GPU {index}") }));
        set.spawn_loop(Stage::Loops, "later", tokio::time::sleep(STOP_MAX / 2));

        let expected = r#"background task "engine" panicked: no GPU 7"#;
        assert_eq!(failure(&set).await.as_deref(), Some(expected));
    }

    #[tokio::test(start_paused = true)]
    async fn stopping_is_no_failure_and_aborts_a_task_that_ignores_it() {
        let set = TaskSet::default();
        set.spawn(Stage::Loops, "stops", CancellationToken::cancelled_owned);
        set.spawn(Stage::Loops, "stuck", |_| pending());
        set.spawn_loop(Stage::Worker, "aborted", pending());
        set.spawn_loop(Stage::Servers, "stays", pending());
        let handles = ["stops", "stuck", "aborted", "stays"].map(|name| set.handle(name));

        set.abort(Stage::Worker);
        set.stop(Stage::Loops).await;

        assert_eq!(failure(&set).await, None);
        assert_eq!(handles.map(|task| task.is_finished()), [true, true, true, false]);
    }
}
