//! Erases a job or a tenant for good.

use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::erasures_client::ErasuresClient;
use atelier_proto::line::Line;

use crate::budget::Kind;
use crate::client::Client;
use crate::convert;
use crate::error::Error;
use crate::service::{Service, TooOld};
use crate::types::{Author, JobId, NodeId};

const ERASURES: Service<ErasuresClient<Line>> =
    Service::new(ErasuresClient::new).if_missing(TooOld::Level("make erasures", 26));

/// What an erasure covers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ErasureScope {
    /// Whose data it is.
    pub tenant: String,
    /// `None` for all of the tenant's jobs.
    pub job: Option<JobId>,
    /// The jobs in the cluster.
    pub jobs: u64,
    /// The kept jobs in object storage; `None` if it cannot be read.
    pub kept_jobs: Option<u64>,
    /// The uploads that have a name for workflows.
    pub named_files: u64,
    /// The URL of the object storage, if that keeps old versions of what is deleted.
    pub versioned_storage: Option<String>,
    /// Whether the cluster was restored, so that the kept jobs may also be those of a cluster that
    /// still runs.
    pub shares_kept_jobs: bool,
}

/// How far an erasure has come.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ErasureProgress {
    /// Whether the cluster still has some of its jobs.
    pub has_jobs: bool,
    /// The members that have not yet cleared their files and the object storage.
    pub awaited: Vec<NodeId>,
}

impl Client {
    /// Counts what [`Client::erase`] would delete: a job, a tenant's job, or all that a tenant has.
    ///
    /// # Errors
    /// - [`Error::NotFound`]: the job is unknown, and no tenant is given.
    /// - [`Error::Conflict`]: not every node is upgraded.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn plan_erasure(
        &self,
        tenant: Option<&str>,
        job: Option<JobId>,
    ) -> Result<ErasureScope, Error> {
        let request = wire::EraseRequest { dry_run: true, ..request(tenant.unwrap_or(""), job) };
        let wire::EraseReply {
            tenant,
            jobs,
            kept_jobs,
            named_files,
            versioned_storage,
            shares_kept_jobs,
        } = self.call(Kind::Read, &ERASURES, ErasuresClient::erase, request).await?;
        let versioned_storage = Some(versioned_storage).filter(|url| !url.is_empty());
        Ok(ErasureScope {
            tenant,
            job,
            jobs,
            kept_jobs,
            named_files,
            versioned_storage,
            shares_kept_jobs,
        })
    }

    /// Begins to erase the records, inputs, images and kept results of the jobs in a scope, including
    /// those accepted since the plan. The cluster completes that by itself. Needs an admin key.
    ///
    /// # Errors
    /// [`Error::UnknownChange`]: it may have begun; call this again.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: call this again.
    pub async fn erase(&self, scope: &ErasureScope, author: &Author) -> Result<(), Error> {
        let author = Some(convert::author_to_wire(author));
        let request = wire::EraseRequest { author, ..request(&scope.tenant, scope.job) };
        let kind = Kind::Repeatable("begin the erasure");
        self.call(kind, &ERASURES, ErasuresClient::erase, request).await.map(drop)
    }

    /// Returns how far an erasure has come; `None` if it is complete, or was never begun.
    ///
    /// # Errors
    /// [`Error::Unavailable`] and [`Error::Deadline`] when no node responds.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn erasure_progress(
        &self,
        scope: &ErasureScope,
    ) -> Result<Option<ErasureProgress>, Error> {
        let (wanted, list) = (request(&scope.tenant, scope.job), wire::ListErasuresRequest {});
        let reply = self.call(Kind::Read, &ERASURES, ErasuresClient::list_erasures, list).await?;
        let mut erasures = reply.erasures.into_iter();
        let found = erasures.find(|it| it.tenant == wanted.tenant && it.job_id == wanted.job_id);
        Ok(found.map(|it| ErasureProgress { has_jobs: it.has_jobs, awaited: it.awaited }))
    }
}

fn request(tenant: &str, job: Option<JobId>) -> wire::EraseRequest {
    let job_id = job.map(|job| job.to_string()).unwrap_or_default();
    wire::EraseRequest { tenant: tenant.to_owned(), job_id, ..Default::default() }
}
