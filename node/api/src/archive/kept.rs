//! Lists kept jobs: those in the state, and those that are only in the archive since their purge.

use super::{Archive, not_read};
use crate::convert::{self, Invalid};
use crate::{RequestContext, visible_job};
use atelier_auth::{Identity, Permission};
use atelier_ports::archive::ArchivePage;
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::mutants::FeatureBug;
use atelier_state::{Job, JobId, State};
use futures_util::future::join_all;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use tonic::Status;

const PAGE_JOBS_DEFAULT: u32 = 50;
/// A larger page is refused: each purged job takes a request to the storage.
const PAGE_JOBS_MAX: u32 = 100;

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
    /// The id and tenant of each job of this page whose id leads to another job.
    pub shadowed: Vec<(JobId, String)>,
}

impl Archive {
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
        let operation = async {
            context.require(Permission::Generate)?;
            let (limit, after) = (page_size(limit)?, after.map(convert::job_id).transpose()?);
            self.replica.freshen(context).await?;
            // The state comes first: a job that is purged meanwhile is then in both.
            let (state, identity) = (self.replica.state(), &context.principal.identity);
            let Some(highest) = after.map_or(Some(u128::MAX), |id| id.0.checked_sub(1)).map(JobId)
            else {
                return Ok(KeptJobs::default());
            };
            let archive = self.reader()?;

            let retained = state.kept_jobs(identity.confined_to(), highest);
            let retained =
                retained.take_while(|job| !only_purged && identity.sees(&job.submit.tenant));
            let retained = Vec::from_iter(retained.take(limit + 1).map(Job::id));
            // If the state fills the page, the archive is needed only for the ids between its jobs.
            let lowest = (retained.len() > limit).then(|| retained[limit - 1]);
            let mut archived = match archive {
                Some(archive) if !FeatureBug::PurgedJobUnlisted.is_on() => {
                    let ids = lowest.unwrap_or(JobId(0))..=highest;
                    let page = archive.page(&state, identity.confined_to(), ids, limit);
                    page.await.map_err(not_read)?
                }
                _ => ArchivePage::default(),
            };
            archived.next = archived.next.or(lowest);
            if only_purged {
                archived.jobs.retain(|job| !state.job(job.id()).is_some_and(|it| is_copy(job, it)));
            }
            let mut page = merge(&state, identity, &retained, &archived, limit);
            page.jobs = join_all(page.jobs.into_iter().map(|job| self.with_objects(job))).await;
            Ok(page)
        };
        self.requests.measured(context, rpc::LIST_KEPT_JOBS, operation).await
    }
}

/// Makes a page of `limit` ids from the state's jobs and the archive's.
fn merge(
    state: &State,
    caller: &Identity,
    retained: &[JobId],
    archived: &ArchivePage,
    limit: usize,
) -> KeptJobs {
    let mut jobs: Vec<(&Job, bool)> =
        retained.iter().filter_map(|id| Some((state.job(*id)?, false))).collect();
    let mut last = None;
    for job in &archived.jobs {
        let id = job.id();
        let is_first = last.replace(id) != Some(id) && !archived.damaged.contains(&id);
        // An id leads to the job in the state, and after its purge to the first archived one.
        let is_reached = visible_job(state, caller, id).map_or(is_first, |it| is_copy(job, it));
        jobs.push((job, !is_reached));
    }
    jobs.sort_by_key(|(job, _)| Reverse(job.id()));
    let ids = jobs.iter().map(|(job, _)| job.id()).chain(archived.damaged.iter().copied());
    let ids: BTreeSet<JobId> = ids.filter(|id| Some(*id) >= archived.next).collect();
    let next = if ids.len() > limit { ids.into_iter().nth_back(limit - 1) } else { archived.next };
    jobs.retain(|(job, _)| Some(job.id()) >= next);
    let shadowed = jobs.iter().filter(|(_, is_shadowed)| *is_shadowed);
    // Engine time and webhook are not archived, and a reused id may have another job's.
    let convert = |job: &Job| {
        let is_retained = state.job(job.id()).is_some_and(|it| it.is_same_job(job));
        let shown = convert::job(job, 0);
        if !is_retained {
            return shown;
        }
        wire::Job {
            engine_ms: state.engine_ms(job.id()),
            ..convert::with_webhook(state, job, shown)
        }
    };
    KeptJobs {
        jobs: jobs.iter().map(|(job, _)| convert(job)).collect(),
        damaged: archived.damaged.iter().copied().filter(|id| Some(*id) >= next).collect(),
        next,
        shadowed: shadowed.map(|(job, _)| (job.id(), job.submit.tenant.to_string())).collect(),
    }
}

/// Whether an archived job is the state's, which a release or a restore has left as not kept.
fn is_copy(archived: &Job, job: &Job) -> bool {
    let digests = |job: &Job| Vec::from_iter(job.artifacts.iter().map(|image| image.digest));
    archived.is_same_job(job) && digests(archived) == digests(job)
}

fn page_size(limit: Option<u32>) -> Result<usize, Invalid> {
    match limit.unwrap_or(PAGE_JOBS_DEFAULT) {
        limit @ 1..=PAGE_JOBS_MAX => Ok(limit as usize),
        limit => Err(Invalid::of(vec![format!("limit {limit}: expected 1 to {PAGE_JOBS_MAX}")])),
    }
}
