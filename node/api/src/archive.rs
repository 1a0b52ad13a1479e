//! Keeps or stars jobs, and reads kept jobs from object storage after their purge.

pub(crate) mod kept;
mod kept_search;

use crate::auth::own_figures::positioned;
use crate::error::{not_fetched, storage_unavailable};
use crate::gateway::Common;
use crate::messages::errors;
use crate::replica::{Replica, level_needed};
use crate::requests::Requests;
use crate::{RequestContext, convert, not_found};
use atelier_artifacts::{Artifacts, CacheUsage, FetchError};
use atelier_auth::{Identity, Permission};
use atelier_engine::text_to_image::JobSpec;
use atelier_ports::Clock;
use atelier_ports::archive::{ArchiveError, ArchiveService};
use atelier_ports::blobs::BlobFault;
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::stars::MB;
use atelier_state::{
    Archive as KeepState, Command, Digest, JobId, LogIndex, Phase, SetArchive, State, Submit,
    features,
};
use atelier_workflow::media;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Status};

/// How long a client waits for an image of a purged job.
const IMAGE_READ_MAX: Duration = Duration::from_secs(8);
/// How long a job's reader waits for the names of its objects.
const OBJECTS_READ_MAX: Duration = Duration::from_secs(3);
/// The largest image that can be starred before its size in bytes is known.
const STAR_IN_ADVANCE_PIXELS_MAX: u64 = 2_048 * 2_048;

/// Keeps results beyond retention, and reads them back.
#[non_exhaustive]
pub struct Archive {
    replica: Arc<Replica>,
    requests: Arc<Requests>,
    artifacts: Arc<Artifacts>,
    clock: Arc<dyn Clock>,
    archiver: Option<Arc<dyn ArchiveService>>,
}

impl Archive {
    pub(crate) fn new(common: &Common) -> Arc<Archive> {
        Arc::new(Archive {
            replica: common.replica.clone(),
            requests: common.requests.clone(),
            artifacts: common.parts.artifacts.clone(),
            clock: common.parts.clock.clone(),
            archiver: common.parts.archive.clone(),
        })
    }

    /// Keeps a job, or stops keeping one that is not archived yet.
    pub async fn set_keep(
        &self,
        context: &RequestContext,
        request: &wire::KeepJobRequest,
    ) -> Result<wire::Job, Status> {
        let operation = async {
            self.replica.freshen(context).await?;
            let found = self.job(context, &request.job_id).await?;
            if found.archive() == wire::ArchiveState::Archived {
                return Ok(self.with_objects(found).await);
            }
            let archive = if request.undo { KeepState::NotKept } else { KeepState::Pending };
            let job = (convert::job_id(&request.job_id)?, LogIndex(found.log_index));
            self.set_archive(context, job, archive).await?;
            Ok(self.job(context, &request.job_id).await.unwrap_or(found))
        };
        self.requests.measured(context, rpc::KEEP_JOB, operation).await
    }

    /// Whether this node accepts jobs to be kept.
    pub fn can_keep(&self) -> bool {
        self.check_can_keep(&self.replica.state()).is_ok()
    }

    pub(crate) fn check_can_keep(&self, state: &State) -> Result<(), Status> {
        level_needed(state, features::ARCHIVE, errors::keep_needs_level)?;
        if self.archiver.is_some() || state.uses_stars() {
            return Ok(());
        }
        if state.cluster().storage.is_empty() {
            level_needed(state, features::STARS, errors::stars_need_level)?;
        }
        self.check_can_archive(state)
    }

    /// Whether kept jobs stay in the cluster, because it has no object storage.
    pub fn uses_stars(&self) -> bool {
        self.archiver.is_none() && self.replica.state().uses_stars()
    }

    pub(crate) fn check_can_archive(&self, state: &State) -> Result<(), Status> {
        level_needed(state, features::ARCHIVE, errors::keep_needs_level)?;
        let refusal = || errors::keep_needs_storage().status(Code::FailedPrecondition);
        self.archiver.as_ref().map(drop).ok_or_else(refusal)
    }

    /// Keeps the job that answers a repeated submission, which may not have asked for it.
    pub(crate) async fn keep_repeated(
        &self,
        context: &RequestContext,
        reply: &wire::SubmitReply,
    ) -> Result<(), Status> {
        if !reply.duplicate {
            return Ok(());
        }
        self.replica.catch_up_with_own_writes().await;
        let (id, state) = (convert::job_id(&reply.job_id)?, self.replica.state());
        let accepted = LogIndex(reply.log_index);
        match state.job(id).filter(|job| job.accepted == accepted).map(|job| &job.phase) {
            None | Some(Phase::Failed | Phase::Cancelled) => Ok(()),
            Some(_) => self.set_archive(context, (id, accepted), KeepState::Pending).await,
        }
    }

    async fn set_archive(
        &self,
        context: &RequestContext,
        (id, accepted): (JobId, LogIndex),
        archive: KeepState,
    ) -> Result<(), Status> {
        let state = self.replica.state();
        let job =
            state.job(id).filter(|job| job.accepted == accepted).ok_or_else(|| not_found(id))?;
        if [archive, KeepState::Archived].contains(&job.archive) {
            return Ok(());
        }
        if archive == KeepState::Pending {
            self.check_can_keep(&state)?;
            check_star_space(&state, self.artifacts.usage(), job.result_bytes())?;
            if !job.phase.is_terminal() {
                check_star_in_advance(&state, &job.submit)?;
            }
        }
        if matches!(job.phase, Phase::Failed | Phase::Cancelled) {
            let refusal = errors::keep_without_result(id, job.phase.name());
            return Err(refusal.status(Code::FailedPrecondition));
        }
        let set = SetArchive { job: id, archive };
        let command = match state.features() >= features::KEPT_BY_INDEX {
            true => Command::SetArchiveOf(set, accepted),
            false => Command::SetArchive(set),
        };
        drop(state);
        let what = format!("keeping job {id}");
        let (index, _) = self.replica.propose(command, context.deadline, &what).await?;
        self.replica.show(index, &what).await
    }

    /// Adds the names of an archived job's objects. A failing storage must not fail the read of a
    /// job that the state has, so they are then left out.
    pub(crate) async fn with_objects(&self, job: wire::Job) -> wire::Job {
        let Some(folder) = self.folder(&job).await else { return job };
        let name = |(at, file): (usize, &wire::Artifact)| {
            format!("{folder}/{at}.{}", media::extension(&file.media_type))
        };
        wire::Job { objects: job.artifacts.iter().enumerate().map(name).collect(), ..job }
    }

    async fn folder(&self, job: &wire::Job) -> Option<String> {
        let is_archived = job.archive() == wire::ArchiveState::Archived;
        let archive = self.archiver.as_ref().filter(|_| is_archived)?;
        let folder = archive.folder(job.job_id.parse().ok()?, LogIndex(job.log_index), &job.tenant);
        self.clock.timeout(OBJECTS_READ_MAX, folder).await?.ok()?
    }

    /// Returns `None` if the cluster has no archive.
    ///
    /// # Errors
    /// UNAVAILABLE if only other nodes can read it, so that a client asks one of those.
    pub(crate) fn reader(&self) -> Result<Option<&dyn ArchiveService>, Status> {
        if self.archiver.is_none() && !self.replica.state().cluster().storage.is_empty() {
            return Err(errors::archive_on_other_nodes().status(Code::Unavailable));
        }
        Ok(self.archiver.as_deref())
    }

    /// Reads a job that the state does not have from the archive.
    async fn archived_job(&self, identity: &Identity, id: JobId) -> Result<wire::Job, Status> {
        let archive = self.reader()?.filter(|_| identity.may(Permission::Generate));
        let archive = archive.ok_or_else(|| not_found(id))?;
        let job = archive.job(id, identity.confined_to()).await.map_err(not_read)?;
        job.map(|job| convert::job(&job, 0)).ok_or_else(|| not_found(id))
    }

    /// Reads an image from the archive, if an archived job that the caller may see names it.
    pub(crate) async fn archived_image(
        &self,
        identity: &Identity,
        image: Digest,
    ) -> Result<Option<Bytes>, Status> {
        let archive = self.archiver.as_ref().filter(|_| identity.may(Permission::Generate));
        let Some(archive) = archive else { return Ok(None) };
        let is_visible = match identity.confined_to() {
            Some(tenant) => archive.has_image(image, tenant),
            None => archive.owns_image(image),
        };
        if !is_visible.await.map_err(not_read)? {
            return Ok(None);
        }
        let fetch = self.artifacts.fetch_archived_of(image, identity.confined_to());
        match self.clock.timeout(IMAGE_READ_MAX, fetch).await {
            Some(Ok(archived)) => Ok(Some(archived.bytes)),
            Some(Err(FetchError::NotFound(_))) => Ok(None),
            Some(Err(error)) => Err(not_fetched(error)),
            None => Err(storage_unavailable(errors::archive_unavailable(BlobFault::Unreachable))),
        }
    }

    /// A job as this peer knows it; one that it does not know is looked for.
    pub(crate) async fn job(
        &self,
        context: &RequestContext,
        id: &str,
    ) -> Result<wire::Job, Status> {
        let job = convert::job_id(id)?;
        let view = match self.replica.find_visible(context, job).await {
            Err(status) if status.code() == Code::NotFound => {
                let archived = self.archived_job(&context.principal.identity, job).await?;
                return Ok(convert::with_defaults(&self.replica.state(), archived));
            }
            found => found?,
        };
        let found = view.state.job(job).ok_or_else(|| super::not_found(job))?;
        Ok(positioned(&view.state, found, context.principal.identity.confined_to()))
    }
}

/// Refuses the star of an unfinished job whose images may be far larger than their reservation.
/// Many such jobs would all pass the limits in MB, and then exceed them.
pub(crate) fn check_star_in_advance(state: &State, submit: &Submit) -> Result<(), Status> {
    if !state.uses_stars() {
        return Ok(());
    }
    let spec = JobSpec::decode(&submit.kind, &submit.parameters).ok();
    let (width, height) = spec.and_then(|spec| spec.output_size().ok()).unwrap_or_default();
    if u64::from(width) * u64::from(height) <= STAR_IN_ADVANCE_PIXELS_MAX {
        return Ok(());
    }
    Err(errors::star_needs_result(width, height).status(Code::FailedPrecondition))
}

/// Refuses a star if stars would take more than half of this node's image store. Nothing evicts
/// them, and a full store refuses every job.
pub(crate) fn check_star_space(
    state: &State,
    store: Option<CacheUsage>,
    bytes: u64,
) -> Result<(), Status> {
    match store.filter(|_| state.uses_stars()).map(|store| store.bytes_max / 2) {
        Some(most) if state.star_usage(None).bytes + bytes > most => {
            Err(errors::stars_fill_image_store(most / MB).status(Code::FailedPrecondition))
        }
        _ => Ok(()),
    }
}

pub(super) fn not_read(error: ArchiveError) -> Status {
    match error {
        ArchiveError::Unavailable(reason) => {
            storage_unavailable(errors::archive_unavailable(reason))
        }
        ArchiveError::Damaged(object) => errors::archive_damaged(object).status(Code::DataLoss),
    }
}
