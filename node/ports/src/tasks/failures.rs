//! Reports the failure of a background task to the owner of the process.

use futures_util::FutureExt;
use std::panic::{AssertUnwindSafe, resume_unwind};
use tokio::sync::watch;
use tokio::task::JoinError;

/// A background task has panicked, returned or stalled, so its process must exit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("background task \"{task}\" {cause}")]
#[non_exhaustive]
pub struct TaskFailure {
    task: &'static str,
    cause: String,
}

/// Keeps the first failure of some tasks; later ones are its consequences. Clones share it.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Failures(watch::Sender<Option<TaskFailure>>);

impl Failures {
    /// Records a failure. `cause` continues a sentence that begins with the task's name.
    pub fn report(&self, task: &'static str, cause: String) {
        self.0.send_modify(|first| _ = first.get_or_insert(TaskFailure { task, cause }));
    }

    /// Wraps a task's future so that a panic is recorded. The panic then continues to unwind.
    pub fn report_panic<F: Future>(
        &self,
        task: &'static str,
        future: F,
    ) -> impl Future<Output = F::Output> + use<F> {
        let failures = self.clone();
        AssertUnwindSafe(future).catch_unwind().map(move |outcome| {
            outcome.unwrap_or_else(|panic| {
                let formatted = panic.downcast_ref().map(String::as_str);
                let message = formatted.or(panic.downcast_ref().copied()).unwrap_or("no message");
                failures.report(task, format!("panicked: {message}"));
                resume_unwind(panic)
            })
        })
    }

    /// Waits for the first failure.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn first(&self) -> TaskFailure {
        drop(self.0.subscribe().wait_for(Option::is_some).await);
        self.0.borrow().clone().expect("the sender lives, so only a failure ends the wait")
    }
}

/// Continues the panic of a joined task, if it had one, in the current task.
pub fn propagate_panic(joined: Result<(), JoinError>) {
    if let Err(Ok(panic)) = joined.map_err(JoinError::try_into_panic) {
        resume_unwind(panic);
    }
}
