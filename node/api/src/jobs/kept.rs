//! Lists kept jobs: those in the state, and those that are only in the archive since their purge.

use super::archive::not_read;
use crate::convert::{self, Invalid};
use crate::{Gateway, RequestContext, beside, visible_job};
use atelier_auth::{Identity, Permission};
use atelier_ports::archive::ArchiveError;
use atelier_proto::client::v1 as wire;
use atelier_state::mutants::FeatureBug;
use atelier_state::{Archive, Digest, Job, JobId, State};
use futures_util::{StreamExt, stream};
use std::sync::Arc;
use tonic::Status;

const PAGE_JOBS_DEFAULT: u32 = 50;
/// A larger page is refused: each purged job takes four requests to the storage.
const PAGE_JOBS_MAX: u32 = 100;
const CONCURRENT_READS: usize = 25;

/// One page of kept jobs.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct KeptJobs {
    /// By descending id. A page that is not the last may be short or empty.
    pub jobs: Vec<wire::Job>,
    /// The jobs of this page whose archived record cannot be read.
    pub damaged: Vec<JobId>,
    /// The cursor of the next page.
    pub next: Option<JobId>,
}

impl Gateway {
    /// Lists the kept, succeeded jobs that the caller may see, with an id below `after`.
    ///
    /// # Errors
    /// UNAVAILABLE while the storage is unreachable, because the list would be incomplete.
    pub async fn read_kept_jobs(
        &self,
        context: &RequestContext,
        limit: Option<u32>,
        after: Option<&str>,
        only_purged: bool,
    ) -> Result<KeptJobs, Status> {
        self.measured(context, "ListKeptJobs", async {
            context.require(Permission::Generate)?;
            let (limit, after) = (page_size(limit)?, after.map(convert::job_id).transpose()?);
            self.freshen(context).await?;
            // The state comes first: a job that is purged meanwhile is then in both.
            let (state, identity) = (self.view().state, &context.principal.identity);
            let archived = match &self.parts.archive {
                Some(archive) => archive.job_ids(identity.confined_to()).await,
                None => Ok(Arc::default()),
            };
            let archived = archived.map_err(not_read)?;
            let turn = self.reading.lists.of(&context.principal.client).wait().await;
            let (walked, caller) = (state.clone(), identity.clone());
            let mut ids = beside(move || {
                let _turn = turn;
                let mut ids = kept_ids(&walked, &caller, &archived, only_purged);
                ids.retain(|id| after.is_none_or(|after| *id < after));
                ids.sort_unstable_by(|a, b| b.cmp(a));
                ids
            })
            .await?;
            let next = (ids.len() > limit).then(|| ids[limit - 1]);
            ids.truncate(limit);
            Ok(KeptJobs { next, ..self.read_page(&state, identity, ids).await? })
        })
        .await
    }

    async fn read_page(
        &self,
        state: &State,
        identity: &Identity,
        ids: Vec<JobId>,
    ) -> Result<KeptJobs, Status> {
        let read = |id| async move {
            match (visible_job(state, identity, id), &self.parts.archive) {
                (None, Some(archive)) => (id, archive.job(id, identity.confined_to()).await),
                // A restore can bring a job back as it was before it was kept.
                (Some(job), Some(archive)) if job.archive == Archive::NotKept => {
                    let found = archive.job(id, Some(&job.submit.tenant)).await;
                    (id, found.map(|found| found.filter(|it| digests(it).eq(digests(job)))))
                }
                (job, _) => (id, Ok(job.cloned())),
            }
        };
        let mut reads = stream::iter(ids).map(read).buffered(CONCURRENT_READS);
        let mut page = KeptJobs::default();
        while let Some((id, read)) = reads.next().await {
            match read {
                Ok(job) => page.jobs.extend(job.map(|job| convert::job(&job, 0))),
                Err(ArchiveError::Damaged(_)) => page.damaged.push(id),
                Err(error) => return Err(not_read(error)),
            }
        }
        Ok(page)
    }
}

fn digests(job: &Job) -> impl Iterator<Item = Digest> {
    job.artifacts.iter().map(|image| image.digest)
}

fn page_size(limit: Option<u32>) -> Result<usize, Invalid> {
    match limit.unwrap_or(PAGE_JOBS_DEFAULT) {
        limit @ 1..=PAGE_JOBS_MAX => Ok(limit as usize),
        limit => Err(Invalid::of(vec![format!("limit {limit}: expected 1 to {PAGE_JOBS_MAX}")])),
    }
}

/// A job in the state hides a different archived one with its id, as it does in every other read.
fn kept_ids(state: &State, caller: &Identity, archived: &[JobId], only_purged: bool) -> Vec<JobId> {
    let is_purged = |id: &JobId| {
        visible_job(state, caller, *id).is_none() && !FeatureBug::PurgedJobUnlisted.is_on()
    };
    let mut ids: Vec<JobId> = archived.iter().copied().filter(is_purged).collect();
    if !only_purged {
        let kept = state.succeeded().filter(|(id, job)| {
            job.archive != Archive::NotKept || archived.binary_search(id).is_ok()
        });
        ids.extend(kept.filter(|(_, job)| caller.sees(&job.submit.tenant)).map(|(id, _)| *id));
    }
    ids
}
