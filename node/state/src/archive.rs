//! Kept results: which jobs are to be archived in object storage, and which are.
//!
//! A succeeded job that awaits archiving is never purged. Those jobs are the backlog, unless the
//! cluster has no object storage: then they are [stars](crate::stars).

use crate::job::{Digest, Job, JobId, Phase};
use crate::mutants::FeatureBug;
use crate::state::State;

/// Whether a job's results are kept. The numbers are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Archive {
    /// Not kept: retention alone decides. Every failed or cancelled job is in this state.
    #[default]
    NotKept = 0,
    /// To be archived once it has succeeded.
    Pending = 1,
    /// In object storage. This state is final.
    Archived = 2,
}

impl Archive {
    /// Every state.
    pub const ALL: [Archive; 3] = [Archive::NotKept, Archive::Pending, Archive::Archived];
}

impl Job {
    /// Whether it has succeeded and is kept, but is not archived yet. A starred job is, too.
    pub fn awaits_archiving(&self) -> bool {
        self.archive == Archive::Pending && self.phase == Phase::Succeeded
    }

    /// Whether two records are of one job, and not only of jobs with one id.
    pub fn is_same_job(&self, other: &Job) -> bool {
        (self.id(), self.accepted, &self.submit.tenant)
            == (other.id(), other.accepted, &other.submit.tenant)
    }

    /// Whether `Forget` drops it if it has no webhook; [`State::can_purge`] also knows that.
    pub fn can_be_purged(&self) -> bool {
        self.phase.is_terminal() && !self.awaits_archiving()
    }

    /// Whether `Delete` drops it: it has finished, and no node can have begun to archive it.
    pub fn can_be_deleted(&self) -> bool {
        let is_released = self.phase == Phase::Succeeded
            && self.submit.keep
            && !FeatureBug::ReleasedJobDeleted.is_on()
            && !FeatureBug::ArchiveMarkIgnoresIndex.is_on();
        self.phase.is_terminal() && self.archive == Archive::NotKept && !is_released
    }
}

impl State {
    /// Returns a job if it has succeeded and is kept.
    pub fn kept_job(&self, id: JobId) -> Option<&Job> {
        self.job(id).filter(|job| job.phase == Phase::Succeeded && job.archive != Archive::NotKept)
    }

    /// Walks the jobs that await archiving, in the order in which they succeeded.
    pub fn archive_backlog(&self) -> impl Iterator<Item = &Job> {
        self.backlog.iter().take(self.archive_backlog_count()).map(|(_, job)| self.indexed(job))
    }

    /// Counts the jobs that await archiving. Stars do not.
    pub fn archive_backlog_count(&self) -> usize {
        let is_empty = self.uses_stars() && !FeatureBug::StarsCountAsBacklog.is_on();
        if is_empty { 0 } else { self.backlog.len() }
    }

    /// Counts the finished jobs that cannot be purged: the backlog, stars and pending webhooks.
    pub fn protected_count(&self) -> usize {
        self.backlog.len() + self.webhooks.unkept
    }

    /// Whether an image is a job's result, and every job that has it as a result is archived.
    pub fn is_archived(&self, digest: &Digest) -> bool {
        let mut jobs = self.artifact_jobs(*digest).peekable();
        jobs.peek().is_some()
            && jobs.all(|job| job.archive == Archive::Archived)
            && self.registry.probe_images().all(|image| image.digest != *digest)
    }
}
