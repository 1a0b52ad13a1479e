//! The last leases of each job, from feature level 27 on.
//!
//! A job's first lease is recorded while it runs, because its start is needed if it is lost. If the
//! job ends with that lease, the record is dropped.
//!
//! Several commands that begin or end a lease carry no time. They leave a 0, which the leader's next
//! [`HistoryChange::Date`] replaces. For the leader's own commands, that is in the same entry.

use crate::blame::Cause;
use crate::ending::Ending;
use crate::events::{Event, EventKind};
use crate::job::{Job, JobId, Phase};
use crate::lease::{FencingToken, RevokeReason};
use crate::reply::{Refusal, Reply};
use crate::roster::NodeId;
use crate::state::State;
use imbl::{OrdMap, Vector};

/// The leases that a job keeps. At the limit, the oldest is dropped.
pub(crate) const LEASES_MAX: usize = 8;

/// What has happened to the jobs and to the cluster. It decides nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct History {
    /// The last leases of each job, oldest first. Requests to served models have none.
    pub leases: OrdMap<JobId, Vec<LeaseRecord>>,
    /// In the order of their last occurrence.
    pub events: Vector<Event>,
    /// The term of the last leader that is among the events.
    pub term: u64,
    /// For each of the newest records of the audit log, whether its caller was no admin.
    pub below_admin: Vector<bool>,
}

/// One lease of a job. Times are milliseconds of the wall clock, and 0 until they are known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaseRecord {
    /// Which lease of the job it is, from 1.
    pub number: u32,
    /// Its worker.
    pub node: NodeId,
    /// Its fencing token.
    pub token: FencingToken,
    /// When it was granted.
    pub started_ms: u64,
    /// When it ended.
    pub ended_ms: u64,
    /// Why it ended; `None` while it runs.
    pub end: Option<LeaseEnd>,
    /// The images, and the steps of the next image, that a checkpoint has spared it.
    pub resumed: (u32, u32),
}

/// Why a lease has ended. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LeaseEnd {
    /// It has a result.
    Succeeded = 1,
    /// Its attempt has failed.
    Failed = 2,
    /// The job was cancelled.
    Cancelled = 3,
    /// The job's deadline has passed.
    DeadlineMissed = 4,
    /// The worker lacks the memory, a model or a node class.
    Declined = 5,
    /// It failed on a worker that was not shown to be healthy.
    UnhealthyWorker = 6,
    /// A file could not be read or stored.
    Storage = 7,
    /// The engine was killed, or its server restarted.
    EngineLost = 8,
    /// The worker sent no heartbeat for it.
    WorkerSilent = 9,
    /// The worker's process was restarted.
    WorkerRestarted = 10,
    /// The worker has left the cluster.
    WorkerRemoved = 11,
    /// The worker has returned it, because it stops or its engine is not ready.
    Returned = 12,
}

/// An addition to the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HistoryChange {
    /// Gives a time to the records that lack one, and records the leader if its term is new.
    Date {
        /// The node that proposes it.
        leader: NodeId,
        /// Its term.
        term: u64,
        /// Its wall clock.
        at_ms: u64,
    },
    /// Records that a lease continues from a checkpoint.
    Resume {
        /// The job.
        job: JobId,
        /// The lease's token.
        token: FencingToken,
        /// The images that were finished.
        image: u32,
        /// The finished steps of the next image.
        step: u32,
    },
}

impl LeaseEnd {
    const CODES: [(LeaseEnd, &str); 12] = [
        (LeaseEnd::Succeeded, "succeeded"),
        (LeaseEnd::Failed, "failed"),
        (LeaseEnd::Cancelled, "cancelled"),
        (LeaseEnd::DeadlineMissed, "deadline_missed"),
        (LeaseEnd::Declined, "declined"),
        (LeaseEnd::UnhealthyWorker, "unhealthy_worker"),
        (LeaseEnd::Storage, "storage"),
        (LeaseEnd::EngineLost, "engine_lost"),
        (LeaseEnd::WorkerSilent, "worker_silent"),
        (LeaseEnd::WorkerRestarted, "worker_restarted"),
        (LeaseEnd::WorkerRemoved, "worker_removed"),
        (LeaseEnd::Returned, "returned"),
    ];

    /// Returns the end that is stored as a number.
    pub fn from_number(number: u32) -> Option<LeaseEnd> {
        LeaseEnd::CODES.into_iter().map(|(end, _)| end).find(|end| *end as u32 == number)
    }

    /// Returns the word that the APIs use.
    pub fn code(self) -> &'static str {
        LeaseEnd::CODES[self as usize - 1].1
    }

    pub(crate) fn of(ending: &Ending) -> LeaseEnd {
        match ending {
            Ending::Failed(_, Cause::Capacity) | Ending::TooLarge(..) | Ending::Declined(..) => {
                LeaseEnd::Declined
            }
            Ending::Failed(..) => LeaseEnd::Failed,
            Ending::Deferred(_, Cause::Storage) => LeaseEnd::Storage,
            Ending::Deferred(..) => LeaseEnd::UnhealthyWorker,
            Ending::Lost(_) => LeaseEnd::EngineLost,
            Ending::Revoked(revoke) => match revoke.reason {
                RevokeReason::Silent => LeaseEnd::WorkerSilent,
                RevokeReason::Restarted => LeaseEnd::WorkerRestarted,
                RevokeReason::Drained => LeaseEnd::Returned,
            },
        }
    }
}

impl LeaseRecord {
    /// Creates the record of a running lease that has no time yet.
    pub fn new(number: u32, node: NodeId, token: FencingToken) -> LeaseRecord {
        LeaseRecord { number, node, token, started_ms: 0, ended_ms: 0, end: None, resumed: (0, 0) }
    }

    pub(crate) fn is_undated(&self) -> bool {
        self.started_ms == 0 || (self.end.is_some() && self.ended_ms == 0)
    }
}

impl State {
    /// Returns a job's last leases, oldest first; none if its first lease runs, or has ended the job.
    pub fn lease_history(&self, job: JobId) -> &[LeaseRecord] {
        match self.history.leases.get(&job).map(Vec::as_slice) {
            None | Some([LeaseRecord { number: 1, end: None, .. }]) => &[],
            Some(records) => records,
        }
    }

    /// Whether the leader of a term has to propose a [`HistoryChange::Date`].
    pub fn awaits_date(&self, term: u64) -> bool {
        self.records_facts() && (!self.undated.is_empty() || self.history.term != term)
    }

    pub(crate) fn change_history(&mut self, change: HistoryChange) -> Result<Reply, Refusal> {
        match change {
            HistoryChange::Date { leader, term, at_ms } => {
                self.date_leases(at_ms.max(1));
                if std::mem::replace(&mut self.history.term, term) != term {
                    self.note_event(Event::of_node(EventKind::LeaderElected, leader, at_ms));
                }
            }
            HistoryChange::Resume { job, token, image, step } => {
                self.job_of_token(job, token)?;
                self.change_last_lease(job, |record| record.resumed = (image, step));
            }
        }
        Ok(Reply::Done)
    }

    /// Records the lease that a change of a job has begun or ended.
    pub(crate) fn follow_lease(&mut self, was_leased: bool, job: &Job) {
        if !self.records_facts() || job.submit.is_transient() {
            return;
        }

        let end = match job.phase {
            Phase::Leased(_) if was_leased => return,
            Phase::Leased(lease) => return self.begin_lease(job, lease.node, lease.token),
            _ if !was_leased => return,
            Phase::Queued => LeaseEnd::Returned,
            _ if job.leases == 1 => return self.drop_leases(job.id()),
            Phase::Succeeded => LeaseEnd::Succeeded,
            Phase::Failed => LeaseEnd::Failed,
            Phase::Cancelled => LeaseEnd::Cancelled,
        };
        self.explain_lease_end(job.id(), end, job.finished_ms);
    }

    /// Records why a job's last lease has ended. `ended_ms` is 0 if the command has no time.
    pub(crate) fn explain_lease_end(&mut self, job: JobId, end: LeaseEnd, ended_ms: u64) {
        self.change_last_lease(job, |record| (record.end, record.ended_ms) = (Some(end), ended_ms));
    }

    pub(crate) fn drop_leases(&mut self, job: JobId) {
        self.history.leases.remove(&job);
        self.undated.remove(&job);
    }

    fn begin_lease(&mut self, job: &Job, node: NodeId, token: FencingToken) {
        // A lease in the entry that accepts its job needs no `Date`.
        let started_ms = if job.accepted.0 == token.0 { job.submit.submitted_ms } else { 0 };
        let record = LeaseRecord { started_ms, ..LeaseRecord::new(job.leases, node, token) };

        let records = self.history.leases.entry(job.id()).or_default();
        if records.len() == LEASES_MAX {
            records.remove(0);
        }
        records.reserve_exact(1);
        records.push(record);
        self.index_dates(job.id());
    }

    fn change_last_lease(&mut self, job: JobId, change: impl FnOnce(&mut LeaseRecord)) {
        if let Some(record) = self.history.leases.get_mut(&job).and_then(|it| it.last_mut()) {
            change(record);
            self.index_dates(job);
        }
    }

    pub(crate) fn index_dates(&mut self, job: JobId) {
        match self.history.leases[&job].iter().any(LeaseRecord::is_undated) {
            true => self.undated.insert(job),
            false => self.undated.remove(&job),
        };
    }

    fn date_leases(&mut self, at_ms: u64) {
        for job in std::mem::take(&mut self.undated) {
            for record in &mut self.history.leases[&job] {
                if record.started_ms == 0 {
                    record.started_ms = at_ms;
                }
                if record.is_undated() {
                    record.ended_ms = at_ms;
                }
            }
        }
    }
}
