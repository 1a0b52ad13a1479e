//! The released methods of `Gateway` for jobs. Each calls its service.

use crate::{
    DeletedJobs, FieldFault, Gateway, GenerateRequest, JobEvents, JobFilter, JobWaiter, KeptJobs,
    KeyOrigin, KeyedJob, Keys, Listed, Part, RequestContext, WatchUntil,
};
use atelier_proto::client::v1 as wire;
use atelier_state::{CancelCause, Digest, JobId};
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;

#[doc(hidden)]
impl JobWaiter {
    pub fn give(&mut self, tries: u32) {
        self.set_tries(tries);
        self.jobs.awaited.lock().give(&self.job_id, tries);
    }
}

#[doc(hidden)]
impl Gateway {
    pub async fn set_keep(
        &self,
        context: &RequestContext,
        request: &wire::KeepJobRequest,
    ) -> Result<wire::Job, Status> {
        self.archive.set_keep(context, request).await
    }

    pub fn can_keep(&self) -> bool {
        self.archive.can_keep()
    }

    pub fn uses_stars(&self) -> bool {
        self.archive.uses_stars()
    }

    pub async fn read_kept_jobs(
        &self,
        context: &RequestContext,
        limit: Option<u32>,
        after: Option<&str>,
        only_purged: bool,
    ) -> Result<KeptJobs, Status> {
        self.archive.read_kept_jobs(context, limit, after, only_purged).await
    }

    pub async fn search_kept_jobs(
        &self,
        context: &RequestContext,
        limit: Option<u32>,
        after: Option<&str>,
        only_purged: bool,
        search: Option<&str>,
    ) -> Result<KeptJobs, Status> {
        self.archive.search_kept_jobs(context, limit, after, only_purged, search).await
    }

    pub async fn read_job(&self, context: &RequestContext, id: &str) -> Result<wire::Job, Status> {
        self.jobs.read_job(context, id).await
    }

    pub async fn read_job_locally(
        &self,
        context: &RequestContext,
        id: &str,
    ) -> Result<wire::Job, Status> {
        self.jobs.read_job_locally(context, id).await
    }

    pub fn asked_alone(&self, accepted: &wire::SubmitReply) {
        self.jobs.asked_alone(accepted)
    }

    pub fn job_in_view(&self, id: &str) -> Option<wire::Job> {
        self.jobs.job_in_view(id)
    }

    pub fn has_ended(&self, identity: &atelier_auth::Identity, id: &str) -> bool {
        self.jobs.has_ended(identity, id)
    }

    pub fn media_type(&self, digest: &str) -> Option<String> {
        self.jobs.media_type(digest)
    }

    pub fn queue_limits(&self, tenant: &str) -> Vec<(&'static str, usize, usize)> {
        self.jobs.queue_limits(tenant)
    }

    pub fn queue_limits_in(&self, pool: &str, tenant: &str) -> Vec<(&'static str, usize, usize)> {
        self.jobs.queue_limits_in(pool, tenant)
    }

    pub fn image_parameters(&self, job: &wire::Job, index: u32, png: &[u8]) -> String {
        self.jobs.image_parameters(job, index, png)
    }

    pub fn cancel_cause(&self, job: &wire::Job) -> Option<CancelCause> {
        self.jobs.cancel_cause(job)
    }

    pub async fn finished_images(&self, job: JobId) -> Vec<Digest> {
        self.jobs.finished_images(job).await
    }

    pub async fn watch_job(
        &self,
        context: &RequestContext,
        request: &wire::WatchRequest,
        until: WatchUntil,
    ) -> Result<JobEvents, Status> {
        self.jobs.watch_job(context, request, until).await
    }

    pub async fn cancel(
        &self,
        context: &RequestContext,
        id: &str,
        cause: CancelCause,
    ) -> Result<wire::Job, Status> {
        self.jobs.cancel(context, id, cause).await
    }

    pub async fn delete_jobs(
        &self,
        context: &RequestContext,
        ids: &[String],
    ) -> Result<DeletedJobs, Status> {
        self.jobs.delete_jobs(context, ids).await
    }

    pub fn waiter(self: &Arc<Self>, job_id: &str, cancels: bool) -> JobWaiter {
        self.jobs.waiter(job_id, cancels)
    }

    pub fn take_over(
        self: &Arc<Self>,
        jobs: Vec<wire::SubmitReply>,
        tries: u32,
        cancels: bool,
    ) -> Option<(wire::SubmitReply, JobWaiter)> {
        let job = {
            let mut calls = self.jobs.awaited.lock();
            let job = jobs.into_iter().find(|job| calls.is_free(&job.job_id, tries))?;
            calls.give(&job.job_id, tries);
            job
        };
        let mut waiter = self.jobs.waiter(&job.job_id, cancels);
        waiter.set_tries(tries);
        Some((job, waiter))
    }

    pub async fn end_of(
        &self,
        context: &RequestContext,
        accepted: &wire::SubmitReply,
        waiter: JobWaiter,
    ) -> Result<wire::Job, Status> {
        self.jobs.end_of(context, accepted, waiter).await
    }

    pub async fn call_off(&self, job_id: &str, is_shared: bool) {
        self.jobs.call_off(job_id, is_shared).await
    }

    pub fn is_called_off(&self, job: &wire::Job) -> bool {
        self.jobs.is_called_off(job)
    }

    pub async fn unfinished_jobs(&self, keys: Keys) -> Result<Vec<KeyedJob>, Status> {
        self.jobs.unfinished_jobs(keys).await
    }

    pub async fn newest_job(&self, keys: Keys) -> Result<Option<JobId>, Status> {
        self.jobs.newest_job(keys).await
    }

    pub async fn continuing_requests(&self, keys: Keys) -> Result<Vec<String>, Status> {
        self.jobs.continuing_requests(keys).await
    }

    pub async fn request_in_progress(&self, keys: Keys) -> Result<Option<String>, Status> {
        self.jobs.request_in_progress(keys).await
    }

    pub async fn recent_request(
        &self,
        keys: Keys,
        tenant: String,
        suffix: String,
    ) -> Result<Option<String>, Status> {
        self.jobs.recent_request(keys, tenant, suffix).await
    }

    pub async fn equal_jobs(&self, keys: Keys) -> Result<Vec<wire::SubmitReply>, Status> {
        self.jobs.equal_jobs(keys).await
    }

    pub fn request_of(&self, keys: &Keys, job: &str) -> Option<String> {
        self.jobs.request_of(keys, job)
    }

    pub fn is_key_taken(&self, tenant: &str, key: &str) -> bool {
        self.jobs.is_key_taken(tenant, key)
    }

    pub fn part_of(&self, job: &wire::Job) -> Part {
        self.jobs.part_of(job)
    }

    pub async fn read_jobs(
        &self,
        context: &RequestContext,
        request: wire::ListJobsRequest,
    ) -> Result<Listed<wire::ListJobsReply>, Status> {
        self.jobs.read_jobs(context, request).await
    }

    pub async fn search_jobs(
        &self,
        context: &RequestContext,
        request: wire::ListJobsRequest,
        filter: JobFilter,
    ) -> Result<Listed<wire::ListJobsReply>, Status> {
        self.jobs.search_jobs(context, request, filter).await
    }

    pub fn is_paused(&self) -> bool {
        self.jobs.is_paused()
    }

    pub fn retention(&self) -> (Duration, usize) {
        self.jobs.retention()
    }

    pub async fn read_queue(
        &self,
        context: &RequestContext,
    ) -> Result<wire::QueueStatsReply, Status> {
        self.jobs.read_queue(context).await
    }

    pub async fn has_heirs(&self, job: JobId) -> bool {
        self.jobs.has_heirs(job).await
    }

    pub async fn check_key_limits(
        &self,
        context: &RequestContext,
        request: &GenerateRequest,
    ) -> Result<(), Status> {
        self.admission.check_key_limits(context, request).await
    }

    pub fn new_job_id(&self) -> JobId {
        self.admission.new_job_id()
    }

    pub fn interpret(&self, request: &mut GenerateRequest) -> Result<(), FieldFault> {
        self.resolver.interpret(request)
    }

    pub async fn submit_held(
        self: &Arc<Self>,
        context: &RequestContext,
        request: GenerateRequest,
        cancels: bool,
        has_own_key: bool,
    ) -> Result<(wire::SubmitReply, JobWaiter), Status> {
        let origin = if has_own_key { KeyOrigin::Client } else { KeyOrigin::Unique };
        self.submissions.submit_held(context, request, cancels, origin).await
    }

    pub async fn submit_images(
        &self,
        context: &RequestContext,
        request: GenerateRequest,
    ) -> Result<wire::SubmitReply, Status> {
        self.submissions.submit_images(context, request).await
    }

    pub async fn retry(
        &self,
        context: &RequestContext,
        id: &str,
    ) -> Result<wire::SubmitReply, Status> {
        self.submissions.retry(context, id).await
    }

    pub async fn submit_job(
        &self,
        context: &RequestContext,
        request: wire::SubmitRequest,
    ) -> Result<wire::SubmitReply, Status> {
        self.submissions.submit_job(context, request).await
    }
}
