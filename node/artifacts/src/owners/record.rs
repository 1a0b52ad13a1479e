//! One owner of a stored file, and its form on the disk and between nodes.

use atelier_state::erasure::{Erasure, Scope};
use atelier_state::{Digest, FencingToken, Job, JobId, LogIndex, State};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use std::sync::Arc;

/// A tenant that has stored a file, and what for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FileOwner {
    pub(crate) tenant: Arc<str>,
    pub(crate) holder: Holder,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Holder {
    /// An upload, by a node that had applied this entry.
    Upload(LogIndex),
    /// An input that was made from this upload. Its job names only the input.
    FittedFrom(Digest),
    /// The output of an attempt.
    Lease(JobId, FencingToken),
    /// The job that was accepted at this index names the file.
    Job(JobId, LogIndex),
}

impl FileOwner {
    pub(crate) fn of_job(job: &Job, holder: Holder) -> FileOwner {
        FileOwner { tenant: job.submit.tenant.clone(), holder }
    }

    /// Returns `HOLDER.TENANT`, which has at most 243 bytes.
    pub(crate) fn encode(&self) -> String {
        let holder = match self.holder {
            Holder::Upload(seen) => format!("upload.{}", seen.0),
            Holder::FittedFrom(original) => format!("fitted.{original}"),
            Holder::Lease(job, token) => format!("lease.{job}.{}", token.0),
            Holder::Job(job, accepted) => format!("job.{job}.{}", accepted.0),
        };
        format!("{holder}.{}", URL_SAFE_NO_PAD.encode(&*self.tenant))
    }

    pub(crate) fn decode(record: &str) -> Option<FileOwner> {
        let (holder, tenant) = record.rsplit_once('.')?;
        let holder = match Vec::from_iter(holder.split('.'))[..] {
            ["upload", seen] => Holder::Upload(LogIndex(seen.parse().ok()?)),
            ["fitted", original] => Holder::FittedFrom(original.parse().ok()?),
            ["lease", job, token] => {
                Holder::Lease(job.parse().ok()?, FencingToken(token.parse().ok()?))
            }
            ["job", job, accepted] => {
                Holder::Job(job.parse().ok()?, LogIndex(accepted.parse().ok()?))
            }
            _ => return None,
        };

        let tenant = String::from_utf8(URL_SAFE_NO_PAD.decode(tenant).ok()?).ok()?;
        Some(FileOwner { tenant: tenant.into(), holder })
    }

    pub(crate) fn is_upload(&self) -> bool {
        matches!(self.holder, Holder::Upload(_))
    }

    /// Returns the accepted index, if the holder is a job.
    pub(crate) fn accepted(&self) -> Option<LogIndex> {
        let Holder::Job(_, accepted) = self.holder else { return None };
        Some(accepted)
    }

    /// Whether it is a lease that may still name the file. This node may have yet to see it begin.
    pub(crate) fn is_running(&self, state: &State) -> bool {
        let Holder::Lease(job, token) = self.holder else { return false };
        let lease = state.job(job).and_then(Job::lease);
        token.0 > state.applied().0 || lease.is_some_and(|lease| lease.token == token)
    }

    /// Whether an erasure in progress covers this owner of a file.
    pub(crate) fn is_erased(&self, state: &State, file: Digest) -> bool {
        self.erased_by(state, file).next().is_some()
    }

    /// Walks the erasures in progress that cover this owner of a file.
    pub(crate) fn erased_by<'a>(
        &'a self,
        state: &'a State,
        file: Digest,
    ) -> impl Iterator<Item = &'a Scope> {
        let erasures = state.erasures_of(&self.tenant);
        let covering =
            erasures.filter(move |it| self.is_covered(state, file, it.0, it.1, state.applied()));
        covering.map(|(scope, _)| scope)
    }

    /// Whether an erasure of its tenant covers this owner of a file. It was in progress at `seen_at`.
    pub(crate) fn is_covered(
        &self,
        state: &State,
        file: Digest,
        scope: &Scope,
        erasure: &Erasure,
        seen_at: LogIndex,
    ) -> bool {
        let has_file = || scope.job.is_none() || erasure.files.contains(&file);
        let has_job = |id: JobId, index: u64| {
            let job = state.job(id).filter(|job| job.accepted.0 <= index);
            // A job that has left the state is older than the erasure, or was deleted anyway.
            let is_earlier = job.map_or(index <= seen_at.0, |job| job.accepted < erasure.begun);
            is_earlier && scope.job.is_none_or(|erased| erased == id)
        };
        match self.holder {
            Holder::Upload(seen) => seen < erasure.begun && has_file(),
            Holder::FittedFrom(_) => has_file(),
            Holder::Lease(job, token) => has_job(job, token.0),
            Holder::Job(job, accepted) => has_job(job, accepted.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_state::limits::NAME_BYTES_MAX;

    #[test]
    fn every_owner_is_a_file_name_that_reads_back() {
        let (job, index) = (JobId(u128::MAX), u64::MAX);
        let holders = [
            Holder::Upload(LogIndex(index)),
            Holder::FittedFrom(Digest([7; 32])),
            Holder::Lease(job, FencingToken(index)),
            Holder::Job(job, LogIndex(index)),
        ];

        for tenant in [String::new(), "../a.b/店".to_owned(), "/".repeat(NAME_BYTES_MAX)] {
            for holder in holders {
                let owner = FileOwner { tenant: tenant.as_str().into(), holder };
                let record = owner.encode();
                assert!(record.len() <= 243 && !record.contains('/'), "{record}");
                assert_eq!(FileOwner::decode(&record), Some(owner));
            }
        }
        assert_eq!(FileOwner::decode("later.1.YQ"), None);
    }
}
