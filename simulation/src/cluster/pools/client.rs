//! Clients that upload a file, by its name or by its content, submit a workflow, and read its result.

use super::{REQUEST_MAX, Workflow, server};
use crate::checkers::pools::{MISSING, POOL, Truth};
use crate::cluster::caller::Caller;
use crate::cluster::clients::{Reach, job_id};
use crate::cluster::context::{Context, persist, retry};
use crate::cluster::engine::MADE;
use crate::cluster::features::{Feature, Key};
use crate::cluster::files::blob_of;
use crate::cluster::orders::lacks_input;
use crate::cluster::rest::{Broken, Machine, id_in_state};
use atelier_client::{Artifact, ArtifactError, Author, Client, Error};
use atelier_engine::text_to_image::pictures_of;
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::pools_client::PoolsClient;
use atelier_state::{Archive, Job, Phase, State};
use atelier_workflow::media::media_type;
use bytes::Bytes;
use futures_util::stream;
use std::future::pending;
use std::time::Duration;
use tokio::time::timeout;
use tonic::{Code, Status};

/// The time for a workflow once the cluster has converged.
const FRESH_MAX: Duration = Duration::from_secs(30);

/// Plays a deed. `machine` is the node of its first request.
pub(in crate::cluster) async fn play(context: &Context, workflow: Workflow, machine: u64) {
    if workflow.large {
        crate::cluster::small_disks::until_reported(context).await;
    }
    let user = User::new(context, workflow, context.tenant(workflow.tenant()), machine);
    if let Err((property, detail)) = user.run().await {
        context.onlooker.accuse(property, format!("workflow {}: {detail}", workflow.number));
    }
}

/// Checks that a workflow succeeds now. The operator sends it, since its tenant may have no key.
pub(super) async fn run_fresh(context: &Context, workflow: Workflow) -> Result<(), Broken> {
    let user = User::new(context, workflow, context.operator.clone(), 1);
    let ended = async { user.ended(persist(|it| user.submit_once(it)).await.ok()?).await };
    match timeout(FRESH_MAX, ended).await.ok().flatten() {
        Some(job) if job.phase == Phase::Succeeded => user.check_readable().await,
        job => {
            let outcome = job.map(|job| (job.phase, job.attempts));
            Err(("liveness", format!("a fresh workflow does not succeed: {outcome:?}")))
        }
    }
}

/// Checks a workflow that has ended in a restored cluster, whose only server has `models`.
pub(in crate::cluster) fn check_restored(
    context: &Context,
    job: &Job,
    models: &[u64],
) -> Result<(), String> {
    let (id, found) = (job.id(), Vec::from_iter(job.artifacts.iter().map(|it| it.digest)));
    let is_right = match context.workflow(id).is_some_and(|it| models.contains(&it.model)) {
        true => found == context.result(id),
        false => job.last_error().is_some_and(|error| error.contains(MISSING)),
    };
    let wrong = || format!("workflow {id} has {found:?} and the errors {:?}", job.attempts);
    is_right.then(|| context.count("a restored workflow ends")).ok_or_else(wrong)
}

struct User<'a> {
    context: &'a Context,
    workflow: Workflow,
    machine: u64,
    caller: Caller,
    client: Client,
}

impl<'a> User<'a> {
    fn new(context: &'a Context, workflow: Workflow, caller: Caller, machine: u64) -> User<'a> {
        let client = context.client(&caller, &format!("artist-{}", workflow.number));
        User { context, workflow, machine, caller, client }
    }

    async fn run(&self) -> Result<(), Broken> {
        let (context, workflow, sent_ms) = (self.context, self.workflow, self.context.now_ms());
        let is_calm = || context.impaired(sent_ms, context.now_ms()).is_empty();
        let must_accept = self.is_welcome();
        let log_index = match retry(|attempt| self.submit_once(attempt)).await {
            Some(Ok(log_index)) => log_index,
            Some(Err(())) => {
                context.count("a pool refuses a tenant");
                return Ok(());
            }
            None if must_accept && is_calm() => {
                let last = self.submit(0).await;
                return Err(("liveness", format!("it is not accepted; it now gets {last:?}")));
            }
            None => return Ok(()),
        };
        let lost = || ("kept", "it was accepted, and is gone".to_owned());
        let job = tokio::select! {
            biased;
            job = self.ended(log_index) => job.ok_or_else(lost)?,
            () = self.until_waiting_is_in_vain() => return self.cancel().await,
        };
        if job.phase != Phase::Succeeded {
            return check_failure(&job, is_calm());
        }
        if is_calm() && !workflow.keep {
            self.check_copies(&job)?;
        }
        self.check_readable().await?;
        if workflow.keep {
            let is_archived = |job: &Job| job.archive == Archive::Archived;
            persist(|_| async { self.job(log_index)?.filter(is_archived) }).await;
        }
        if workflow.purge {
            let (operator, ids) = (context.client(&context.operator, "janitor"), [self.id()]);
            persist(|_| async {
                let is_purged = operator.purge(&ids, &Author::default()).await.is_ok();
                (is_purged || self.job(log_index)?.is_none()).then_some(())
            })
            .await;
        }
        if workflow.keep && workflow.purge {
            self.check_readable().await?;
            context.count("a kept workflow is purged");
        }
        Ok(())
    }

    fn id(&self) -> atelier_client::JobId {
        job_id(self.workflow.job())
    }

    /// Whether nothing but a fault can keep the cluster from accepting the workflow.
    fn is_welcome(&self) -> bool {
        let (setup, tenant) = (&self.context.setup, self.workflow.tenant());
        self.context.newest().is_some_and(|view| {
            tenant == Key::TenantA
                && view.state.pool_admits(POOL, tenant.name())
                && (!setup.has(Feature::Keys)
                    || view.state.auth().key_named(tenant.name()).is_some())
                && !(self.workflow.keep && setup.has(Feature::MinimalSpare))
                && !setup.has(Feature::SmallStore)
        })
    }

    /// Returns the log index, an error if the pool refuses the second tenant, or `None` to retry.
    async fn submit_once(&self, attempt: u64) -> Option<Result<u64, ()>> {
        let is_final = |status: &Status| {
            status.code() == Code::PermissionDenied && self.workflow.tenant() == Key::TenantB
        };
        match self.submit(attempt).await {
            Ok(log_index) => Some(Ok(log_index)),
            Err(status) => is_final(&status).then_some(Err(())),
        }
    }

    /// Uploads the input to one node, and submits the workflow to the next.
    async fn submit(&self, attempt: u64) -> Result<u64, Status> {
        let Workflow { number, model, files, keep, .. } = self.workflow;
        let tenant = self.workflow.tenant().name().to_owned();
        let client = |turn: u64| {
            let machine = 1 + (self.machine + turn) % self.context.plan.shape.endpoints();
            let line = self.caller.line(&format!("artist-{number}"), &self.caller.address(machine));
            PoolsClient::new(line.expect("it is in memory"))
        };
        let submit = async {
            let mut input = None;
            if let Some(data) = self.workflow.input_file().filter(|_| number % 2 == 1) {
                input = Some(
                    self.overwrite(attempt, &data).await.ok_or_else(|| Status::unavailable(""))?,
                );
            } else if let Some(data) = self.workflow.input_file() {
                let (file_name, tenant) = ("photo.png".to_owned(), tenant.clone());
                let chunks = stream::iter([wire::InputChunk { data, file_name, tenant }]);
                input = Some(client(attempt).put_input(chunks).await?.into_inner().name);
            }
            let graph = server::graph(model, &self.workflow.prompt(), input.as_deref(), files);
            let (job_id, idempotency_key) = (self.id().to_string(), self.workflow.prompt());
            let job =
                wire::SubmitRequest { job_id, tenant, idempotency_key, keep, ..Default::default() };
            let (pool, workflow) = (POOL.to_owned(), graph.to_string().into());
            let request = wire::SubmitWorkflowRequest { job: Some(job), pool, workflow };
            // Every second round uses one node, since the others may have been removed.
            let is_split = (attempt / self.context.plan.shape.endpoints()).is_multiple_of(2);
            client(attempt + u64::from(is_split)).submit_workflow(request).await
        };
        let reply = timeout(REQUEST_MAX, submit).await;
        Ok(reply.unwrap_or_else(|_| Err(Status::deadline_exceeded("")))?.into_inner().log_index)
    }

    /// Uploads an older file through one node, and replaces it through the next. The workflow must get
    /// the newer one.
    async fn overwrite(&self, attempt: u64, content: &[u8]) -> Option<String> {
        let (place, name) =
            ((POOL, self.workflow.tenant().name()), format!("{}.png", self.workflow.number));
        let endpoints = self.context.plan.shape.endpoints();
        let machine = |turn: u64| 1 + (self.machine + turn) % endpoints;
        let is_split = (attempt / endpoints).is_multiple_of(2);

        let older = machine(attempt + 2 * u64::from(is_split));
        self.caller.upload(older, place, (&name, b"an older file"), false).await?;
        let given = self.caller.upload(machine(attempt), place, (&name, content), true).await?;
        if given == name {
            self.context.count("an upload replaces a name");
        }
        Some(given)
    }

    /// Returns the job from the newest state; `None` until that has reached `log_index`.
    fn job(&self, log_index: u64) -> Option<Option<Job>> {
        let view = self.context.newest().filter(|view| view.applied.0 >= log_index)?;
        Some(view.state.job(id_in_state(self.workflow.job())).cloned())
    }

    /// Waits for the job's end; `None` if it does not exist.
    async fn ended(&self, log_index: u64) -> Option<Job> {
        let is_over = |job: &Option<Job>| job.as_ref().is_none_or(|job| job.phase.is_terminal());
        persist(|_| async { self.job(log_index).filter(is_over) }).await
    }

    /// Returns if every server has declined the workflow, and it waits after healing for one that left
    /// during an upgrade. That one has not reported its models, so no other ends the hour's wait.
    async fn until_waiting_is_in_vain(&self) {
        let (context, job) = (self.context, id_in_state(self.workflow.job()));
        if context.plan.shape.level == 0 {
            return pending().await;
        }

        let waits_in_vain = |state: &State| {
            context.now_ms() > context.plan.shape.heal_ms
                && state.job(job).is_some_and(|job| job.phase == Phase::Queued)
                && state.pool(POOL).is_some_and(|pool| !pool.awaited.is_empty())
                && state.nodes_of(Some(POOL)).all(|(node, _)| state.is_declined(job, node))
        };
        persist(|_| async { context.newest().filter(|view| waits_in_vain(&view.state)) }).await;
    }

    async fn cancel(&self) -> Result<(), Broken> {
        let operator = self.context.client(&self.context.operator, "janitor");
        retry(|_| async { operator.cancel(self.id()).await.ok() }).await;
        Ok(())
    }

    /// Checks that two permanent nodes have the request, the input and each artifact.
    fn check_copies(&self, job: &Job) -> Result<(), Broken> {
        let inputs = pictures_of(&job.submit.kind, &job.submit.parameters);
        if inputs.len() != 1 + usize::from(self.workflow.input) {
            return Err(("request", format!("the job names the inputs {inputs:?}")));
        }
        let least = if self.context.plan.shape.peers == 1 { 1 } else { 2 };
        for digest in inputs.into_iter().chain(job.artifacts.iter().map(|it| it.digest)) {
            let copies = self.context.permanent_hosts().filter(|host| host.holds(digest)).count();
            if copies < least {
                return Err(("copies", format!("{digest} has {copies}, and there was no fault")));
            }
        }
        self.context.count("a workflow has two copies");
        Ok(())
    }

    /// Reads the job, its files and its manifest. A fault may keep every node from responding.
    async fn check_readable(&self) -> Result<(), Broken> {
        let read = retry(|_| self.read()).await.unwrap_or(Ok(()));
        read.map_err(|detail| ("workflow result", detail))
    }

    /// Returns a client of a node with storage, if "not found" needs its confirmation. The usual
    /// client may have discovered a spare without storage, which does not find purged jobs.
    fn client_with_storage(&self) -> Option<Client> {
        let Self { context, workflow, .. } = self;
        let is_purged =
            context.newest().is_none_or(|it| it.state.job(id_in_state(workflow.job())).is_none());
        (workflow.keep && is_purged && context.setup.has(Feature::MinimalSpare))
            .then(|| context.client_of(&self.caller, self.machine))
    }

    /// Returns `None` if no node can tell now.
    async fn read(&self) -> Option<Result<(), String>> {
        let describe = |file: &Bytes| {
            let (blob, media_type) = (blob_of(file), media_type(file).to_owned());
            Artifact { digest: blob.digest.to_string(), bytes: blob.bytes, media_type }
        };
        let result = self.workflow.result();
        let artifacts = Vec::from_iter(result.iter().map(describe));
        let mut job = self.client.job_info(self.id()).await;
        if matches!(job, Err(Error::NotFound { .. }))
            && let Some(client) = self.client_with_storage()
        {
            job = client.job_info(self.id()).await;
        }
        match job {
            Ok(job) if job.phase != atelier_client::Phase::Succeeded => return None,
            // The manifest is not among a job's files.
            Ok(job) if job.artifacts == artifacts[..artifacts.len() - 1] => {}
            Ok(job) => return Some(Err(format!("it has {:?} of {artifacts:?}", job.artifacts))),
            Err(error @ Error::NotFound { .. }) => return Some(Err(error.to_string())),
            Err(_) => return None,
        }
        for (artifact, file) in artifacts.iter().zip(&result) {
            let mut read = self.client.artifact(artifact).await;
            if matches!(read, Err(ArtifactError::Call(Error::NotFound { .. })))
                && let Some(client) = self.client_with_storage()
            {
                read = client.artifact(artifact).await;
            }
            match read {
                Ok(bytes) if bytes == *file => {}
                Err(ArtifactError::Call(it)) if !matches!(it, Error::NotFound { .. }) => {
                    return None;
                }
                other => return Some(Err(format!("reading {artifact:?} gives {other:?}"))),
            }
        }
        self.context.count("a workflow's result is read");
        Some(Ok(()))
    }
}

/// Checks that the plan explains every error. The log's checker judges a missing model.
fn check_failure(job: &Job, is_calm: bool) -> Result<(), Broken> {
    let is_excused =
        |it: &str| it.contains(MADE) || it.contains(MISSING) || lacks_input(it) && !is_calm;
    match job.attempts.iter().find(|attempt| !is_excused(&attempt.error)) {
        None if job.phase == Phase::Failed => Ok(()),
        other => Err(("workflow result", format!("it is {} after {other:?}", job.phase.name()))),
    }
}
