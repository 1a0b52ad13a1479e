//! Writes audit log records for admin actions that have no command of their own, such as membership
//! changes.
//!
//! Whoever asks for an act may leave before its end, and it is done all the same: so a record is written by a task of its own,
//! and one that is left in the middle says so.

use crate::Gateway;
use atelier_cluster::proposer::Proposer;
use atelier_ports::tasks;
use atelier_state::{Author, Command, NoteAct, Reply, features};
use std::time::Duration;
use tonic::{Code, Status};

/// The record of an act under way. Where this is dropped before its end, it says so.
pub(crate) struct Record {
    /// None where the trail cannot take it.
    proposer: Option<Proposer>,
    author: Author,
    deadline: Duration,
    /// None while nothing is done.
    pub(crate) act: Option<String>,
}

impl Gateway {
    /// Begins a record; the deadline is for writing it.
    pub(crate) fn record(&self, author: Author, deadline: Duration) -> Record {
        let proposer = (self.view().state.features() >= features::AUDITED_ACTIONS)
            .then(|| self.parts.proposer.clone());
        Record { proposer, author, deadline, act: None }
    }

    /// Does what changes something, and records it.
    ///
    /// # Errors
    /// As the act fails; one whose record fails is done all the same.
    pub(crate) async fn recorded<T>(
        &self,
        act: String,
        (author, deadline): (Author, Duration),
        doing: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let mut record = self.record(author, deadline);
        record.act = Some(act.clone());
        let done = doing.await;
        record.act = match &done {
            Ok(_) => Some(act),
            Err(status) if status.code() == Code::DeadlineExceeded => {
                let act = format!("{act}; its outcome is not known");
                Some(act)
            }
            Err(_) => None,
        };
        record.end().await;
        done
    }
}

impl Record {
    /// Waits until it is written.
    pub(crate) async fn end(mut self) {
        if let Some(written) = self.write() {
            // It logs by itself what went wrong.
            let _ = tasks::spawn(written).await;
        }
    }

    fn write(&mut self) -> Option<impl Future<Output = ()> + Send + use<>> {
        let (act, proposer) = (self.act.take()?, self.proposer.take()?);
        let (author, deadline) = (std::mem::take(&mut self.author), self.deadline);
        Some(async move {
            let note = Command::NoteAct(NoteAct { act: act.clone(), author: author.clone() });
            let reason = match proposer.propose_within(note, deadline).await {
                Ok((_, Reply::Refused(refusal))) => refusal.to_string(),
                Ok(_) => return,
                Err(failure) => failure.to_string(),
            };
            let Author { who, why, .. } = author;
            tracing::warn!(act, who, why, reason, "cannot write to the audit log");
        })
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        if let Some(act) = self.act.take() {
            let act = format!("{act}; who asked for it left before its end");
            self.act = Some(act);
        }
        self.write().map(tasks::spawn);
    }
}
