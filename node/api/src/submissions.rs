//! Submits image jobs, alone or in a batch.

pub(crate) mod held;
mod retry;

use crate::admission::{Admission, Admitted, Intake};
use crate::error::internal;
use crate::gateway::Common;
use crate::jobs::Jobs;
use crate::replica::Replica;
use crate::requests::Requests;
use crate::resolver::Resolver;
use crate::results::Results;
use crate::{GenerateRequest, RequestContext, convert};
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use std::sync::Arc;
use tokio::sync::OnceCell;
use tonic::Status;

/// Submits image jobs, batches and retries.
#[non_exhaustive]
pub struct Submissions {
    replica: Arc<Replica>,
    requests: Arc<Requests>,
    results: Arc<Results>,
    jobs: Arc<Jobs>,
    admission: Arc<Admission>,
    resolver: Arc<Resolver>,
}

impl Submissions {
    pub(crate) fn new(
        common: &Common,
        results: &Arc<Results>,
        jobs: &Arc<Jobs>,
        admission: &Arc<Admission>,
        resolver: &Arc<Resolver>,
    ) -> Arc<Submissions> {
        Arc::new(Submissions {
            replica: common.replica.clone(),
            requests: common.requests.clone(),
            results: results.clone(),
            jobs: jobs.clone(),
            admission: admission.clone(),
            resolver: resolver.clone(),
        })
    }

    /// Accepts one job.
    pub async fn submit_job(
        &self,
        context: &RequestContext,
        request: wire::SubmitRequest,
    ) -> Result<wire::SubmitReply, Status> {
        self.accept(context, read_request(context, request)).await
    }

    async fn accept(
        &self,
        context: &RequestContext,
        request: Result<GenerateRequest, Status>,
    ) -> Result<wire::SubmitReply, Status> {
        let operation = async {
            let begun = self.admission.begin().await?;
            let mut intake = self.admission.intake(context);
            let job = self.prepare(context, &mut intake, &OnceCell::new(), request?).await?;
            self.admission.propose(context, job, begun).await
        };

        // Boxed, because each caller that nests this large future multiplies it on the stack.
        let outcome = self.requests.measured(context, rpc::SUBMIT, Box::pin(operation)).await;
        self.admission.count(outcome.as_ref());
        outcome
    }

    /// Accepts several jobs, each with its own outcome.
    pub(crate) async fn submit_batch(
        &self,
        context: &RequestContext,
        batch: wire::SubmitBatchRequest,
    ) -> Result<wire::SubmitBatchReply, Status> {
        let operation = async {
            let begun = self.admission.begin().await?;
            convert::check_batch(&batch)?;
            let context = context.for_batch();

            // One at a time, because a prompt may expand to thousands of warnings.
            let mut intake = self.admission.intake(&context);
            let caught_up = OnceCell::new();
            let mut jobs = Vec::with_capacity(batch.jobs.len());
            for request in batch.jobs {
                jobs.push(match read_request(&context, request) {
                    Ok(request) => self.prepare(&context, &mut intake, &caught_up, request).await,
                    Err(invalid) => Err(invalid),
                });
            }

            let mut outcomes = Vec::with_capacity(jobs.len());
            for outcome in self.admission.propose_all(&context, jobs, begun).await {
                self.admission.count(outcome.as_ref());
                outcomes.push(match outcome {
                    Ok(reply) => convert::batch_accepted(reply),
                    Err(status) => convert::batch_refused(&status),
                });
            }
            Ok(wire::SubmitBatchReply { outcomes })
        };
        self.requests.measured(context, rpc::SUBMIT_BATCH, operation).await
    }

    /// Resolves and admits a job. The jobs that share `caught_up` ask the leader at most once.
    async fn prepare(
        &self,
        context: &RequestContext,
        intake: &mut Intake<'_>,
        caught_up: &OnceCell<Result<(), Status>>,
        request: GenerateRequest,
    ) -> Result<Admitted, Status> {
        intake.check_key_limits(&request).await?;

        // Another node may just have changed the version, LoRA or ControlNet that the request names.
        // Without a leader, the proposal reports the failure.
        if request.may_use_registry() {
            caught_up.get_or_init(|| self.replica.freshen(context)).await;
        }

        let mut job = self.resolver.resolve(context, request).await?;
        let webhook = job.webhook.take();
        let submit = job.stamped(self.admission.stamp(&self.replica.state()));
        intake.admit(submit, webhook).await
    }
}

/// Converts a gRPC request.
fn read_request(
    context: &RequestContext,
    request: wire::SubmitRequest,
) -> Result<GenerateRequest, Status> {
    GenerateRequest::from_wire(request).map_err(|empty| {
        let invalid = convert::new_job(*empty, context).err();
        invalid.map_or_else(|| internal("a job without parameters"), Status::from)
    })
}
