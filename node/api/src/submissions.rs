//! Accepts one job. Batches and retries share this code.

mod batch;
pub(crate) mod held;
mod retry;

use crate::admission::Admission;
use crate::admission::capacity::Capacity;
use crate::archive::Archive;
use crate::error::internal;
use crate::gateway::Common;
use crate::jobs::Jobs;
use crate::replica::Replica;
use crate::requests::Requests;
use crate::resolver::Resolver;
use crate::results::Results;
use crate::{GenerateRequest, RequestContext};
use atelier_cluster::proposer::Proposer;
use atelier_ports::Clock;
use atelier_proto::client::v1 as wire;
use std::sync::Arc;
use tonic::Status;

/// Submits image jobs, batches and retries.
#[non_exhaustive]
pub struct Submissions {
    replica: Arc<Replica>,
    requests: Arc<Requests>,
    archive: Arc<Archive>,
    results: Arc<Results>,
    jobs: Arc<Jobs>,
    admission: Arc<Admission>,
    resolver: Arc<Resolver>,
    proposer: Proposer,
    clock: Arc<dyn Clock>,
}

impl Submissions {
    pub(crate) fn new(
        common: &Common,
        archive: &Arc<Archive>,
        results: &Arc<Results>,
        jobs: &Arc<Jobs>,
        admission: &Arc<Admission>,
        resolver: &Arc<Resolver>,
    ) -> Arc<Submissions> {
        Arc::new(Submissions {
            replica: common.replica.clone(),
            requests: common.requests.clone(),
            archive: archive.clone(),
            results: results.clone(),
            jobs: jobs.clone(),
            admission: admission.clone(),
            resolver: resolver.clone(),
            proposer: common.parts.proposer.clone(),
            clock: common.parts.clock.clone(),
        })
    }

    /// Accepts one job.
    pub async fn submit_job(
        &self,
        context: &RequestContext,
        request: wire::SubmitRequest,
    ) -> Result<wire::SubmitReply, Status> {
        self.accept(context, self.read_request(context, request)).await
    }

    async fn accept(
        &self,
        context: &RequestContext,
        request: Result<GenerateRequest, Status>,
    ) -> Result<wire::SubmitReply, Status> {
        let accept = async {
            self.requests.check_stays()?;
            let (begun, request) = (self.clock.now(), request?);
            // A node that has just started may not know the model yet, whose defaults the job gets.
            self.clock.settled().await;
            self.admission.check_key_limits(context, &request).await?;
            self.catch_up_with_registry(context, [&request]).await;
            let job = self.resolver.resolve(context, request).await?;
            // The time before this depends on the request's input image and LoRAs, not on the node.
            let resolved = self.clock.now();
            let deadline = self.replica.time_left(context, begun);
            let state = self.replica.state();
            let (webhook, submit) =
                (job.webhook.clone(), job.stamped(self.admission.stamp(&state)));
            Capacity::beside(&state, &self.admission).take(&state, &submit)?;
            drop(state);
            let keep = submit.keep;
            let reply = self.admission.propose_job(submit, webhook, deadline, resolved).await?;
            if keep {
                self.archive.keep_repeated(context, &reply).await?;
            }
            Ok(reply)
        };
        // Boxed, because each caller that nests this large future multiplies it on the stack.
        let result = self.requests.measured(context, "Submit", Box::pin(accept)).await;
        self.admission.count_submitted(result.as_ref().map(|reply| reply.duplicate));
        result
    }

    /// Converts a gRPC request.
    fn read_request(
        &self,
        context: &RequestContext,
        request: wire::SubmitRequest,
    ) -> Result<GenerateRequest, Status> {
        GenerateRequest::from_wire(request).map_err(|empty| {
            let invalid = crate::convert::new_job(*empty, context).err();
            invalid.map_or_else(|| internal("a job without parameters"), Status::from)
        })
    }

    /// Catches up with the leader if a request may name a version, a LoRA or a ControlNet, which
    /// another node may just have changed. Without a leader, the proposal reports the failure.
    /// Returns whether it was needed.
    async fn catch_up_with_registry(
        &self,
        context: &RequestContext,
        requests: impl IntoIterator<Item = &GenerateRequest>,
    ) -> bool {
        let is_needed = requests.into_iter().any(GenerateRequest::may_use_registry);
        if is_needed {
            let _ = self.replica.freshen(context).await;
        }
        is_needed
    }
}
