//! Writes audit log records for admin actions that have no command of their own, such as membership
//! changes.
//!
//! Whoever asks for an act may leave before its end, and it is done all the same: so a record is written by a task of its own,
//! and one that is left in the middle says so.

use super::Replica;
use crate::RequestContext;
use crate::error::refused;
use atelier_cluster::proposer::Proposer;
use atelier_ports::tasks;
use atelier_proto::client::v1 as wire;
use atelier_state::auth::Caller;
use atelier_state::{Author, Command, NoteAct, Reply, features, validate};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tonic::{Code, Status};

/// The record of an act under way. Where this is dropped before its end, it says so.
pub(crate) struct Record {
    /// None where the trail cannot take it.
    proposer: Option<Proposer>,
    author: Author,
    /// `None` for an admin, whose record must not fail because it has just revoked its own key.
    caller: Option<Caller>,
    deadline: Duration,
    /// None while nothing is done.
    pub(crate) act: Option<String>,
}

/// When this peer took calls that are recorded, in milliseconds of the wall clock. No two share one, so that a record
/// tells which call made it.
#[derive(Debug, Default)]
pub(crate) struct Stamps(AtomicU64);

impl Stamps {
    fn next(&self, wall_ms: u64) -> u64 {
        let later = |last: u64| wall_ms.max(last + 1);
        let last = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, |it| Some(later(it)));
        last.map_or(wall_ms, later)
    }
}

impl Replica {
    /// Begins a record; the deadline is for writing it.
    pub(crate) fn record(&self, author: Author, deadline: Duration) -> Record {
        let proposer = (self.view().state.features() >= features::AUDITED_ACTIONS)
            .then(|| self.proposer.clone());
        Record { proposer, author, caller: self.caller_below_admin(), deadline, act: None }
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

    /// Returns the author for the audit log: the caller's key, else the one that the request names,
    /// else the principal's address; with this node's time.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for what the trail would refuse: told before anything is done.
    pub(crate) fn author(
        &self,
        context: &RequestContext,
        named: Option<wire::Author>,
    ) -> Result<Author, Status> {
        let wire::Author { who, why, at_ms: _ } = named.unwrap_or_default();
        let address = || context.principal.address.clone().unwrap_or_default();
        let who = match context.principal.identity.key() {
            Some(key) => format!("key {}", key.name),
            None if who.is_empty() => address(),
            None => who,
        };
        let author = Author { who, why, at_ms: self.stamps.next(self.clock.wall_ms()) };
        let record = NoteAct { act: "act".to_owned(), author: author.clone() };
        validate::check(&Command::NoteAct(record)).map_err(|refusal| refused(&refusal))?;
        Ok(author)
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
        let mut note = Command::NoteAct(NoteAct { act: act.clone(), author: author.clone() });
        if let Some(caller) = self.caller {
            note = Command::OnBehalfOf(caller, Box::new(note));
        }
        Some(async move {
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
