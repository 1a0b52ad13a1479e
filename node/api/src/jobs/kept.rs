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
use std::collections::BTreeMap;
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
    /// The id and tenant of each job of this page whose id now leads to another tenant's job.
    pub shadowed: Vec<(JobId, String)>,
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
            let reused =
                match self.parts.archive.as_ref().filter(|_| identity.confined_to().is_none()) {
                    Some(archive) => Some(archive.reused_ids().await.map_err(not_read)?),
                    None => None,
                };
            let turn = self.reading.lists.of(&context.principal.client).wait().await;
            let (walked, caller) = (state.clone(), identity.clone());
            let (mut ids, next) = beside(move || {
                let _turn = turn;
                let mut ids = BTreeMap::<JobId, Wanted>::new();
                let listed = kept_ids(&walked, &caller, &archived, only_purged);
                let shadowed = reused.map(|it| maybe_shadowed(&walked, &archived, &it));
                let is_later = |id: &JobId| after.is_none_or(|after| *id < after);
                // The newest, and one more that shows whether a page follows.
                let mut want = |id, change: fn(&mut Wanted)| {
                    change(ids.entry(id).or_default());
                    if ids.len() > limit + 1 {
                        ids.pop_first();
                    }
                };
                listed.into_iter().filter(is_later).for_each(|id| want(id, |it| it.current = true));
                let shadowed = shadowed.into_iter().flatten().filter(is_later);
                shadowed.for_each(|id| want(id, |it| it.shadowed = true));
                let ids = Vec::from_iter(ids.into_iter().rev());
                let next = (ids.len() > limit).then(|| ids[limit - 1].0);
                (ids, next)
            })
            .await?;
            ids.truncate(limit);
            Ok(KeptJobs { next, ..self.read_page(&state, identity, ids).await? })
        })
        .await
    }

    async fn read_page(
        &self,
        state: &State,
        identity: &Identity,
        ids: Vec<(JobId, Wanted)>,
    ) -> Result<KeptJobs, Status> {
        let read = |(id, is_shadowed): (JobId, bool)| async move {
            let job = match (visible_job(state, identity, id), &self.parts.archive) {
                (Some(job), _) if is_shadowed => self.shadowed_job(id, &job.submit.tenant).await,
                (None, Some(archive)) => archive.job(id, identity.confined_to()).await,
                // A restore can bring a job back as it was before it was kept.
                (Some(job), Some(archive)) if job.archive == Archive::NotKept => {
                    let found = archive.job(id, Some(&job.submit.tenant)).await;
                    found.map(|found| found.filter(|it| digests(it).eq(digests(job))))
                }
                (job, _) => Ok(job.cloned()),
            };
            (id, is_shadowed, job)
        };
        let mut wanted = Vec::new();
        for (id, Wanted { current, shadowed }) in ids {
            wanted.extend(current.then_some((id, false)));
            wanted.extend(shadowed.then_some((id, true)));
        }
        let mut reads = stream::iter(wanted).map(read).buffered(CONCURRENT_READS);
        let mut page = KeptJobs::default();
        while let Some((id, is_shadowed, read)) = reads.next().await {
            match read {
                Ok(None) => {}
                Ok(Some(job)) => {
                    page.shadowed.extend(is_shadowed.then(|| (id, job.submit.tenant.to_string())));
                    page.jobs.push(convert::job(&job, 0));
                }
                Err(ArchiveError::Damaged(_)) => page.damaged.push(id),
                Err(error) => return Err(not_read(error)),
            }
        }
        page.damaged.dedup();
        Ok(page)
    }

    async fn shadowed_job(&self, id: JobId, tenant: &str) -> Result<Option<Job>, ArchiveError> {
        let Some(archive) = &self.parts.archive else { return Ok(None) };
        Ok(archive.job(id, None).await?.filter(|first| *first.submit.tenant != *tenant))
    }
}

/// Which jobs with one id a page reads.
#[derive(Clone, Copy, Default)]
struct Wanted {
    /// The one that the id leads to.
    current: bool,
    /// Another tenant's archived one, if there is any.
    shadowed: bool,
}

/// Lists the archived ids that a job in the state has without being the first archived under them.
fn maybe_shadowed(state: &State, archived: &[JobId], reused: &[JobId]) -> Vec<JobId> {
    let is_other =
        |job: &Job| job.archive != Archive::Archived || reused.binary_search(&job.id()).is_ok();
    archived.iter().copied().filter(|id| state.job(*id).is_some_and(is_other)).collect()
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

/// Lists the ids that lead to a kept job. A job in the state comes before an archived one.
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
