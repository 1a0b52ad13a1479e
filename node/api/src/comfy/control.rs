//! Submits, cancels and deletes prompts.

use super::entries::Prompt;
use super::prompt_id::{self, CHOSEN_BYTES_MAX};
use super::{Comfy, FINISHED, Scope, UNFINISHED};
use crate::admission::deleted_job;
use crate::jobs::DELETE_JOBS_MAX;
use crate::messages::comfy as text;
use crate::pools::binding::first_job;
use crate::{RequestContext, beside};
use atelier_proto::client::v1 as wire;
use atelier_state::lists::PhaseKind;
use atelier_state::{CancelCause, JobId, LogIndex, State};
use atelier_workflow::Request;
use atelier_workflow::validation::{Verdict, validate};
use futures_util::future::try_join_all;
use tonic::{Code, Status};

/// Cancellations that one request proposes at a time.
const CANCELS_MAX: usize = 256;

/// Some of a caller's prompts.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Chosen {
    /// All that the operation applies to.
    All,
    /// Those with these ids. An unknown id is skipped, as in ComfyUI.
    Named(Vec<String>),
}

impl Comfy {
    /// Checks a prompt against what the pool's present and awaited servers have. A retry passes, and
    /// so does any prompt while a catalog is missing or the pool has no worker.
    ///
    /// # Errors
    /// As [`Pools::comfy_pool`](crate::services::Pools::comfy_pool).
    pub async fn validate_prompt(
        &self,
        context: &RequestContext,
        pool: &str,
        key: &str,
        request: &Request,
    ) -> Result<Verdict, Status> {
        let judge = || async {
            let Ok(pool) = self.pools.comfy_pool(context, pool).await else {
                return Ok(Verdict::default());
            };
            let (catalog, request) =
                (self.pools.catalogs.pool_catalog(&pool).await?, request.clone());
            if !catalog.is_complete() {
                return Ok(Verdict::default());
            }
            let describe = move |class: &str| catalog.description(class);
            self.requests.beside(move || Ok(validate(&request, describe))).await
        };
        let verdict = judge().await?;
        if verdict.error.is_none() {
            return Ok(verdict);
        }

        // Only the newest state may refuse.
        let state = self.current_state(context).await?;
        let mut job = self.job_for(context, request.prompt_id.as_deref(), key.to_owned())?;
        context.tenant_of("").clone_into(&mut job.tenant);
        match first_job(&state, &job) {
            Some(_) => Ok(Verdict::default()),
            None => judge().await,
        }
    }

    /// Accepts a prompt. Its `prompt_id`, or else `key` unless that is empty, makes a retry safe.
    ///
    /// # Errors
    /// As [`Pools::submit_workflow`](crate::services::Pools::submit_workflow); ALREADY_EXISTS if the id is another prompt's, or was that
    /// of a deleted one.
    pub async fn submit_prompt(
        &self,
        context: &RequestContext,
        pool: &str,
        key: String,
        request: Request,
    ) -> Result<(wire::SubmitReply, Prompt), Status> {
        self.settled.start(self);
        let chosen = request.prompt_id.clone();
        let job = self.job_for(context, chosen.as_deref(), key)?;
        let submitted = self.pools.submit_workflow(context, job, pool, request).await;
        let reply = submitted.map_err(|status| match (&chosen, status.code()) {
            (Some(id), Code::AlreadyExists) => {
                text::prompt_id_taken(id).status(Code::AlreadyExists)
            }
            _ => deleted_job(&status).map_or(status, |job| {
                text::prompt_id_deleted(chosen.as_ref().unwrap_or(&job)).status(Code::AlreadyExists)
            }),
        })?;
        self.replica.catch_up(LogIndex(reply.log_index)).await;
        let (view, job) = (self.replica.view(), crate::convert::job_id(&reply.job_id)?);
        let id = chosen.unwrap_or_else(|| prompt_id::uuid(job));
        let prompt = match view.state.job(job) {
            Some(job) => Prompt::of(job),
            // The job is accepted, and only its number is not known here yet.
            None if view.applied.0 < reply.log_index => Prompt::unnumbered(id),
            None => return Err(text::prompt_id_deleted(id).status(Code::AlreadyExists)),
        };
        Ok((reply, prompt))
    }

    fn job_for(
        &self,
        context: &RequestContext,
        chosen: Option<&str>,
        key: String,
    ) -> Result<wire::SubmitRequest, Status> {
        if chosen.is_some_and(|id| !(1..=CHOSEN_BYTES_MAX).contains(&id.len())) {
            return Err(text::prompt_id_invalid(CHOSEN_BYTES_MAX).status(Code::InvalidArgument));
        }
        let state = self.replica.state();
        let first = chosen.and_then(|id| prompt_id::find(&state, context.tenant_of(""), id));
        let (job, idempotency_key) = match first {
            Some(job) => (job.id(), job.submit.idempotency_key.as_deref().unwrap_or("").to_owned()),
            None => {
                let job = prompt_id::Owner::of(context).mark(self.admission.new_job_id());
                (job, chosen.map_or(key, prompt_id::key_for))
            }
        };
        Ok(wire::SubmitRequest { job_id: job.to_string(), idempotency_key, ..Default::default() })
    }

    /// Cancels the caller's prompt with an id. Without one it cancels the oldest that runs, or else
    /// the oldest that waits, which would be running on a server of its own.
    ///
    /// # Errors
    /// As [`Pools::comfy_pool`](crate::services::Pools::comfy_pool); PERMISSION_DENIED if the id is another caller's.
    pub async fn interrupt_prompts(
        &self,
        context: &RequestContext,
        pool: &str,
        id: Option<String>,
    ) -> Result<(), Status> {
        let choose = move |state: &State, scope: &Scope| {
            if let Some(id) = id {
                return own_jobs(state, scope, &UNFINISHED, &Chosen::Named(vec![id]));
            }
            let mut jobs = own_jobs(state, scope, &[PhaseKind::Leased], &Chosen::All)?;
            if jobs.is_empty() {
                jobs = own_jobs(state, scope, &[PhaseKind::Queued], &Chosen::All)?;
            }
            jobs.truncate(1);
            Ok(jobs)
        };
        self.cancel_all(context, self.choose(context, pool, choose).await?).await
    }

    /// Cancels prompts of the caller that wait or run, and returns whether there were any.
    ///
    /// # Errors
    /// As [`Comfy::interrupt_prompts`].
    pub async fn cancel_prompts(
        &self,
        context: &RequestContext,
        pool: &str,
        chosen: Chosen,
    ) -> Result<bool, Status> {
        let choose =
            move |state: &State, scope: &Scope| own_jobs(state, scope, &UNFINISHED, &chosen);
        let jobs = self.choose(context, pool, choose).await?;
        let has_any = !jobs.is_empty();
        self.cancel_all(context, jobs).await.map(|()| has_any)
    }

    /// Cancels prompts of the caller that wait.
    ///
    /// # Errors
    /// As [`Comfy::interrupt_prompts`].
    pub async fn dequeue_prompts(
        &self,
        context: &RequestContext,
        pool: &str,
        chosen: Chosen,
    ) -> Result<(), Status> {
        let choose = move |state: &State, scope: &Scope| {
            own_jobs(state, scope, &[PhaseKind::Queued], &chosen)
        };
        self.cancel_all(context, self.choose(context, pool, choose).await?).await
    }

    /// Deletes finished prompts of the caller with their files, unless they are kept.
    ///
    /// # Errors
    /// As [`Comfy::interrupt_prompts`] and [`Jobs::delete_jobs`](crate::services::Jobs::delete_jobs).
    pub async fn delete_prompts(
        &self,
        context: &RequestContext,
        pool: &str,
        chosen: Chosen,
    ) -> Result<(), Status> {
        let choose = move |state: &State, scope: &Scope| own_jobs(state, scope, &FINISHED, &chosen);
        let jobs = self.choose(context, pool, choose).await?;
        for chunk in jobs.chunks(DELETE_JOBS_MAX) {
            let ids = Vec::from_iter(chunk.iter().map(JobId::to_string));
            self.jobs.delete_jobs(context, &ids).await?;
        }
        Ok(())
    }

    /// Walks the current state on a blocking thread, within the limit on lists.
    async fn choose(
        &self,
        context: &RequestContext,
        pool: &str,
        walk: impl FnOnce(&State, &Scope) -> Result<Vec<JobId>, Status> + Send + 'static,
    ) -> Result<Vec<JobId>, Status> {
        let scope = self.scope(context, pool).await?;
        let state = self.current_state(context).await?;
        let _turn = self.requests.reading.lists.of(&context.principal.client).wait().await;
        beside(move || walk(&state, &scope)).await?
    }

    async fn cancel_all(&self, context: &RequestContext, jobs: Vec<JobId>) -> Result<(), Status> {
        let cancel = |job: JobId| async move {
            match self.jobs.cancel(context, &job.to_string(), CancelCause::Requested).await {
                // It has ended meanwhile.
                Err(it) if matches!(it.code(), Code::FailedPrecondition | Code::NotFound) => Ok(()),
                result => result.map(drop),
            }
        };
        for chunk in jobs.chunks(CANCELS_MAX) {
            // Together, or a worker would begin the next one meanwhile.
            let cancels = Vec::from_iter(chunk.iter().copied().map(cancel));
            try_join_all(cancels).await?;
        }
        Ok(())
    }
}

/// Lists the chosen jobs that are in some phases; of all jobs, the oldest first.
fn own_jobs(
    state: &State,
    scope: &Scope,
    phases: &[PhaseKind],
    chosen: &Chosen,
) -> Result<Vec<JobId>, Status> {
    let Chosen::Named(ids) = chosen else {
        let jobs = scope.select(state, phases).accepted_before(u64::MAX);
        let mut own = Vec::from_iter(jobs.filter(|it| scope.owner.owns(it)).map(|it| it.id()));
        own.reverse();
        return Ok(own);
    };
    let jobs = ids.iter().filter_map(|id| prompt_id::find(state, &scope.tenant, id));
    jobs.filter(|job| phases.contains(&PhaseKind::of(&job.phase)))
        .map(|job| match scope.owner.owns(job) {
            true => Ok(job.id()),
            false => Err(text::prompt_of_other_client(job.id()).status(Code::PermissionDenied)),
        })
        .collect()
}
