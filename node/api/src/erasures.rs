//! Begins erasures, and lists those in progress.

use crate::RequestContext;
use crate::archive::Archive;
use crate::convert::{self, Invalid};
use crate::gateway::Common;
use crate::messages::errors;
use crate::replica::{Replica, level_needed};
use crate::requests::Requests;
use atelier_artifacts::Artifacts;
use atelier_ports::archive::ArchiveService;
use atelier_ports::lineage::generation_of;
use atelier_ports::{Clock, RaftStatus};
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::erasure::{Erasure, ErasureStep, Scope};
use atelier_state::{Command, features};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Status};

/// For the storage to say whether it keeps old versions.
const VERSIONS_WAIT_MAX: Duration = Duration::from_secs(3);

/// Erases jobs and tenants.
pub(crate) struct Erasures {
    replica: Arc<Replica>,
    requests: Arc<Requests>,
    archive: Arc<Archive>,
    archiver: Option<Arc<dyn ArchiveService>>,
    artifacts: Arc<Artifacts>,
    clock: Arc<dyn Clock>,
}

impl Erasures {
    pub(crate) fn new(common: &Common, archive: &Arc<Archive>) -> Erasures {
        Erasures {
            replica: common.replica.clone(),
            requests: common.requests.clone(),
            archive: archive.clone(),
            archiver: common.parts.archive.clone(),
            artifacts: common.parts.artifacts.clone(),
            clock: common.parts.clock.clone(),
        }
    }

    /// Counts what an erasure covers, and begins it unless this is a dry run.
    pub(crate) async fn erase(
        &self,
        context: &RequestContext,
        request: wire::EraseRequest,
    ) -> Result<wire::EraseReply, Status> {
        let operation = async {
            let author = self.replica.author(context, request.author.clone())?;
            self.replica.freshen(context).await?;
            let state = self.replica.state();
            level_needed(&state, features::RESILIENCE, errors::erase_needs_level)?;

            let scope = self.scope_of(context, &request).await?;
            let names = state.file_names(&scope.tenant).filter(|_| scope.job.is_none());
            let mut reply = wire::EraseReply {
                tenant: scope.tenant.to_string(),
                jobs: state.count_jobs_in(&scope) as u64,
                named_files: names
                    .map_or(0, |names| names.values().filter(|it| it.bytes > 0).count() as u64),
                ..Default::default()
            };
            if request.dry_run {
                let (kept_jobs, versioned) =
                    tokio::join!(self.count_kept(&scope), self.versioned_storage());
                reply.kept_jobs = kept_jobs;
                reply.versioned_storage = versioned.unwrap_or_default();
                reply.shares_kept_jobs =
                    generation_of(&self.replica.cluster()) > 0 && kept_jobs != Some(0);
                return Ok(reply);
            }

            let begin = ErasureStep::Begin(generation_of(&self.replica.cluster()), author);
            let what = format!("erasing {scope}");
            self.replica.propose(Command::erase(&scope, begin), context.deadline, &what).await?;
            Ok(reply)
        };
        self.requests.measured(context, rpc::ERASE, operation).await
    }

    pub(crate) async fn list(
        &self,
        context: &RequestContext,
    ) -> Result<wire::ListErasuresReply, Status> {
        let operation = async {
            self.replica.freshen(context).await?;
            let (state, status) = (self.replica.state(), self.replica.raft_status());
            let pending = |(scope, erasure): (&Scope, &Erasure)| wire::PendingErasure {
                tenant: scope.tenant.to_string(),
                job_id: scope.job.map(|job| job.to_string()).unwrap_or_default(),
                has_jobs: state.jobs_in(scope).any(|job| state.is_erased(job)),
                awaited: awaited_members(erasure, &status),
            };
            let erasures = state.cluster().erasures.iter().map(pending).collect();
            Ok(wire::ListErasuresReply { erasures })
        };
        self.requests.measured(context, rpc::LIST_ERASURES, operation).await
    }

    async fn scope_of(
        &self,
        context: &RequestContext,
        wire::EraseRequest { tenant, job_id, .. }: &wire::EraseRequest,
    ) -> Result<Scope, Status> {
        if job_id.is_empty() {
            let fault = "expected a tenant or a job id, got neither".to_owned();
            let scope = (!tenant.is_empty()).then(|| Scope::new(tenant.as_str(), None));
            return Ok(scope.ok_or_else(|| Invalid::of(vec![fault]))?);
        }

        let job = Some(convert::job_id(job_id)?);
        if !tenant.is_empty() {
            let scope = Scope::new(tenant.as_str(), job);
            return match self.archive.job(context, job_id).await {
                Ok(found)
                    if found.tenant != *tenant && self.count_kept(&scope).await == Some(0) =>
                {
                    let refusal = errors::erase_other_tenant(job_id, found.tenant);
                    Err(refusal.status(Code::FailedPrecondition))
                }
                _ => Ok(scope),
            };
        }
        match self.archive.job(context, job_id).await {
            Ok(found) => Ok(Scope::new(found.tenant, job)),
            Err(status) if matches!(status.code(), Code::NotFound | Code::DataLoss) => {
                let state = self.replica.state();
                let pending = state.cluster().erasures.keys().find(|it| it.job == job).cloned();
                pending.ok_or_else(|| errors::erase_needs_tenant(job_id).status(Code::NotFound))
            }
            Err(status) => Err(status),
        }
    }

    /// Returns the location of the storage, if that keeps old versions.
    async fn versioned_storage(&self) -> Option<String> {
        let storage = self.artifacts.bucket()?;
        let has_versions = self.clock.timeout(VERSIONS_WAIT_MAX, storage.has_versions()).await?;
        has_versions.then(|| storage.location().to_owned())
    }

    /// Returns `None` if this node cannot read the cluster's object storage.
    async fn count_kept(&self, scope: &Scope) -> Option<u64> {
        let Some(archiver) = &self.archiver else {
            return self.replica.state().cluster().storage.is_empty().then_some(0);
        };
        let tenant = Some(&*scope.tenant);
        Some(match scope.job {
            Some(job) => archiver.job(job, tenant).await.ok()?.is_some().into(),
            None => archiver.job_ids(tenant).await.ok()?.len() as u64,
        })
    }
}

/// Returns the members that have not cleared an erasure yet.
pub(crate) fn awaited_members(erasure: &Erasure, status: &RaftStatus) -> Vec<u64> {
    let members = status.voters.iter().chain(&status.learners);
    members.filter(|member| !erasure.cleared.contains(*member)).map(|member| member.0).collect()
}
