//! Keeps jobs, marks them as archived, and deletes those that cannot be in the archive.

use crate::archive::Archive;
use crate::command::{Forget, SetArchive, Submit};
use crate::features;
use crate::job::{Job, JobId, Phase};
use crate::limits::TENANTS_MAX;
use crate::mutants::FeatureBug;
use crate::reply::{LogIndex, Refusal, Reply};
use crate::space::is_below_share;
use crate::state::State;

impl State {
    pub(super) fn set_archive_of(
        &mut self,
        set: SetArchive,
        accepted: LogIndex,
    ) -> Result<Reply, Refusal> {
        if !(set.archive == Archive::Archived && FeatureBug::ArchiveMarkIgnoresIndex.is_on()) {
            self.job_accepted_at(set.job, accepted)?;
        }
        self.set_archive(set)
    }

    pub(super) fn delete(&mut self, jobs: &[(JobId, LogIndex)]) -> Result<Reply, Refusal> {
        for (id, accepted) in jobs {
            let job = self.job_accepted_at(*id, *accepted)?;
            let is_erased = job.phase.is_terminal() && self.is_erased(job);
            if !job.can_be_deleted() && !is_erased {
                let text = format!("job {id}: expected a finished one that is not kept");
                return Err(Refusal::Invalid(text));
            }
        }

        // Unlike a purge, a deletion waits neither for a webhook nor for the archive.
        for (id, _) in jobs {
            self.set_webhook(*id, None);
            if self.indexed(id).awaits_archiving() {
                self.change(*id, |job| job.archive = Archive::NotKept);
            }
        }
        Ok(self.forget(&Forget { jobs: jobs.iter().map(|(id, _)| *id).collect() }))
    }

    fn job_accepted_at(&self, id: JobId, accepted: LogIndex) -> Result<&Job, Refusal> {
        self.job(id).filter(|job| job.accepted == accepted).ok_or(Refusal::UnknownJob)
    }

    pub(super) fn set_archive(&mut self, set: SetArchive) -> Result<Reply, Refusal> {
        let job = self.job(set.job).ok_or(Refusal::UnknownJob)?;
        if job.archive == set.archive || job.archive == Archive::Archived {
            return Ok(Reply::Done);
        }
        if job.submit.is_transient() {
            let text = "job: expected an image job, got a request to a served model, whose response is not stored";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        match (set.archive, &job.phase) {
            (Archive::NotKept, _) | (Archive::Archived, Phase::Succeeded) => {}
            (_, Phase::Failed | Phase::Cancelled) => return Err(Refusal::Terminal),
            (Archive::Pending, _) => self.check_room_to_keep(&job.submit, job.result_bytes())?,
            (Archive::Archived, phase) => {
                let got = phase.name();
                return Err(Refusal::Invalid(format!("job: expected a succeeded one, got {got}")));
            }
        }
        let is_request =
            set.archive != Archive::Archived && self.features.0 >= features::CLUSTER_ID;
        // A node may be writing it already, and cannot be stopped.
        let may_be_written = job.awaits_archiving()
            && self.features.0 >= features::KEPT_BY_INDEX
            && !self.uses_stars();
        self.change(set.job, |job| {
            job.archive = set.archive;
            // A failure resets `archive`, and a retry is made from the submission.
            if is_request {
                job.submit.keep = set.archive == Archive::Pending || may_be_written;
            }
        });
        Ok(Reply::Done)
    }

    /// Decides whether a new job is kept, by its request or by its tenant's setting.
    pub(super) fn archive_of(&self, submit: &Submit) -> Result<Archive, Refusal> {
        let is_kept = submit.keep || self.settings.archive_keeps(&submit.tenant);
        let is_dropped = self.uses_stars() && FeatureBug::StarDroppedAtSubmit.is_on();
        if !is_kept || submit.is_transient() || is_dropped {
            return Ok(Archive::NotKept);
        }
        self.check_room_to_keep(submit, 0).map(|()| Archive::Pending)
    }

    fn check_room_to_keep(&self, submit: &Submit, result_bytes: u64) -> Result<(), Refusal> {
        if self.uses_stars() {
            let exceeded = self.exceeded_star_limit(&submit.tenant, result_bytes);
            let exceeded = exceeded.filter(|_| !FeatureBug::StarLimitIgnored.is_on());
            return exceeded.map_or(Ok(()), |it| Err(Refusal::StarsFull(it, self.star_limit(it))));
        }
        let limit = self.settings.archive_backlog_max();
        if self.backlog.len() < limit || self.has_minor_backlog(&submit.tenant) {
            return Ok(());
        }
        Err(Refusal::ArchiveFull(limit as u64))
    }

    /// Whether other tenants have filled the archive's backlog, so that they are refused first.
    fn has_minor_backlog(&self, tenant: &str) -> bool {
        let tenants = &self.stars.tenants;
        let own = tenants.get(tenant).map_or(0, |it| it.jobs);
        self.is_resilient()
            && tenants.len() < TENANTS_MAX
            && is_below_share(own, self.settings.archive_backlog_max() as u64, tenants.len())
    }
}
