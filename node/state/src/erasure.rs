//! Erasures in progress: of one job, or of all that a tenant has. From feature level 26 on.
//!
//! | Step | By | Effect |
//! |---|---|---|
//! | `Begin` | an admin | It covers the jobs accepted before it. A tenant loses its file names. |
//! | `AddFiles`, `Cancel`, `Delete` | the leader | The covered jobs go, kept ones too. |
//! | `DropNames` | the leader | A job's inputs lose their names, unless another job needs them. |
//! | `Cleared` | each member | Its files, its log and the archive hold nothing of them. |
//! | `Finish` | the leader | Every member has reported, so the record goes. |
//!
//! Every member clears the archive, because only it knows when its own upload has ended.

use crate::job::{Digest, Job, JobId};
use crate::lists::{PhaseKind, Selection};
use crate::reply::LogIndex;
use crate::roster::NodeId;
use crate::state::State;
use crate::trail::Author;
use imbl::{OrdMap, OrdSet};
use std::fmt;
use std::sync::Arc;

/// Erasures in progress; a further one is refused.
pub const ERASURES_MAX: usize = 4_096;
/// Files in one [`ErasureStep::AddFiles`].
pub const STEP_FILES_MAX: usize = 1_024;
/// Files of all erasures. Further ones are not listed, and are found only by their owners. A job's
/// erasure can always list [`STEP_FILES_MAX`].
pub(crate) const FILES_MAX: usize = 262_144;

/// What is erased.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Scope {
    /// Whose data it is.
    pub tenant: Arc<str>,
    /// `None` for all of the tenant's jobs.
    pub job: Option<JobId>,
}

/// An erasure in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Erasure {
    /// The entry that began it.
    pub begun: LogIndex,
    /// The wall clock at that entry.
    pub begun_ms: u64,
    /// How often the cluster had been restored or recovered, which makes log indexes repeat.
    pub generation: u64,
    /// The last entry that gave the members more to clear.
    pub changed: LogIndex,
    /// The blobs of its jobs. Those that nothing else needs are deleted without the usual delay.
    pub files: OrdSet<Digest>,
    /// The members that have reported since `changed`.
    pub cleared: OrdSet<NodeId>,
}

/// The erasures in progress.
pub type Erasures = OrdMap<Scope, Erasure>;

/// One step of an erasure. Each is safe to repeat.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErasureStep {
    /// Begins it in this generation, or extends it to the jobs that were accepted since.
    Begin(u64, Author),
    /// Lists blobs, before the records that name them are deleted.
    AddFiles(Vec<Digest>),
    /// Reports that a member has cleared the erasure as it was at this `changed`.
    Cleared(NodeId, LogIndex),
    /// Ends the erasure, unless it has changed since this index.
    Finish(LogIndex),
    /// Takes the tenant's names from these blobs, which would else keep them. Needs feature level 27.
    DropNames(Vec<Digest>),
}

impl Scope {
    /// Creates the scope of a tenant's job, or of all of them.
    pub fn new(tenant: impl Into<Arc<str>>, job: Option<JobId>) -> Scope {
        Scope { tenant: tenant.into(), job }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(job) = self.job {
            write!(formatter, "job {job} of ")?;
        }
        write!(formatter, "tenant {:?}", self.tenant)
    }
}

impl State {
    /// Whether an erasure in progress covers a job, which may be a record from the archive.
    pub fn is_erased(&self, job: &Job) -> bool {
        [None, Some(job.id())].into_iter().any(|id| {
            let scope = Scope::new(Arc::clone(&job.submit.tenant), id);
            self.cluster.erasures.get(&scope).is_some_and(|it| job.accepted < it.begun)
        })
    }

    /// Walks the erasures in progress of a tenant and of its jobs.
    pub fn erasures_of<'a>(
        &'a self,
        tenant: &'a str,
    ) -> impl Iterator<Item = (&'a Scope, &'a Erasure)> {
        let from_first = self.cluster.erasures.range(Scope::new(tenant, None)..);
        from_first.take_while(move |(scope, _)| *scope.tenant == *tenant)
    }

    /// Walks the jobs in a scope, the newest image jobs first.
    pub fn jobs_in<'a>(&'a self, scope: &'a Scope) -> Box<dyn Iterator<Item = &'a Job> + 'a> {
        if let Some(id) = scope.job {
            return Box::new(
                self.job(id).filter(|it| it.submit.tenant == scope.tenant).into_iter(),
            );
        }
        let jobs = self.selections_of(&scope.tenant).flat_map(|it| it.accepted_before(u64::MAX));
        Box::new(jobs)
    }

    /// Counts the jobs in a scope without visiting them.
    pub fn count_jobs_in(&self, scope: &Scope) -> usize {
        match scope.job {
            Some(_) => self.jobs_in(scope).count(),
            None => self.selections_of(&scope.tenant).map(|selection| selection.count()).sum(),
        }
    }

    fn selections_of<'a>(&'a self, tenant: &'a str) -> impl Iterator<Item = Selection<'a>> {
        self.queues().map(move |(queue, _)| self.select(queue, Some(tenant), PhaseKind::ALL.into()))
    }
}
