//! The one path into the queue, for image jobs, batches, retries, workflows and relayed requests.
//!
//! ```text
//!   begin ──► (the service builds its job) ──► Intake::admit ──► propose ──► log
//!   shutdown,                                  capacity, key     trace,
//!   cluster time                               limits, webhook   stars
//! ```
//!
//! Only [`Intake::admit`] creates an [`Admitted`], and nothing else can be proposed. The checks read
//! the local view to refuse a job early; `apply` enforces the replicated limits.

mod capacity;
mod key_limits;
mod proposal;

pub(crate) use proposal::deleted_job;

use crate::RequestContext;
use crate::archive::Archive;
use crate::convert::Stamp;
use crate::gateway::Common;
use crate::replica::Replica;
use crate::requests::Requests;
use crate::webhooks::Webhooks;
use atelier_artifacts::Artifacts;
use atelier_cluster::proposer::Proposer;
use atelier_cluster::traces::Tracer;
use atelier_metrics::metrics::Metrics;
use atelier_ports::{Clock, Entropy};
use atelier_proto::client::v1 as wire;
use atelier_state::webhooks::Target;
use atelier_state::{JobId, State, Submit, features};
use key_limits::Allowance;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Status};

/// Admits jobs of every kind to the queue.
#[non_exhaustive]
pub struct Admission {
    replica: Arc<Replica>,
    requests: Arc<Requests>,
    webhooks: Arc<Webhooks>,
    archive: Arc<Archive>,
    proposer: Proposer,
    artifacts: Arc<Artifacts>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    metrics: Arc<Metrics>,
    tracer: Tracer,
    attempts_max: u32,
    unfinished_bytes_max: u64,
}

/// Admits the jobs of one request. They are not in the state yet, so it counts what they will use.
pub(crate) struct Intake<'a> {
    admission: &'a Admission,
    context: &'a RequestContext,
    /// `None` for a caller without limits.
    allowance: Option<Allowance<'a>>,
    reserved_text_bytes: u64,
    reserved_star_bytes: u64,
}

/// A job that may be proposed.
pub(crate) struct Admitted {
    submit: Submit,
    webhook: Option<Target>,
}

impl Admission {
    pub(crate) fn new(
        common: &Common,
        webhooks: &Arc<Webhooks>,
        archive: &Arc<Archive>,
    ) -> Arc<Admission> {
        Arc::new(Admission {
            replica: common.replica.clone(),
            requests: common.requests.clone(),
            webhooks: webhooks.clone(),
            archive: archive.clone(),
            proposer: common.parts.proposer.clone(),
            artifacts: common.parts.artifacts.clone(),
            clock: common.parts.clock.clone(),
            entropy: common.parts.entropy.clone(),
            metrics: common.parts.metrics.clone(),
            tracer: common.parts.tracer.clone(),
            attempts_max: common.parts.attempts_max,
            unfinished_bytes_max: common.parts.unfinished_bytes_max,
        })
    }

    /// Begins a submission, and returns the time from which its timeout counts.
    ///
    /// # Errors
    /// UNAVAILABLE while this node shuts down.
    pub(crate) async fn begin(&self) -> Result<Duration, Status> {
        self.requests.check_stays()?;
        let begun = self.clock.now();

        // A node that has just started may know neither the cluster's time nor the model's defaults.
        self.clock.settled().await;
        Ok(begun)
    }

    pub(crate) fn intake<'a>(&'a self, context: &'a RequestContext) -> Intake<'a> {
        Intake {
            admission: self,
            context,
            allowance: Allowance::of(self, context),
            reserved_text_bytes: 0,
            reserved_star_bytes: 0,
        }
    }

    /// Counts the outcome of a submission in the metrics.
    pub(crate) fn count(&self, outcome: Result<&wire::SubmitReply, &Status>) {
        self.metrics.submitted(match outcome.map_err(Status::code) {
            Ok(reply) if reply.duplicate => "duplicate",
            Ok(_) => "accepted",
            Err(Code::Unavailable) => "unavailable",
            Err(Code::DeadlineExceeded) => "unknown",
            Err(_) => "refused",
        });
    }

    /// Creates a job id. It begins with the time, so that ids sort by age; the rest is random.
    pub fn new_job_id(&self) -> JobId {
        let mut random = [0; 16];
        self.entropy.fill(&mut random);
        let random = u128::from_be_bytes(random) >> 48;
        JobId((u128::from(self.clock.wall_ms()) << 80) | random)
    }

    /// Returns what this node and the current settings add to a submission.
    pub(crate) fn stamp(&self, state: &State) -> Stamp {
        let settings = state.settings();
        let has_settings = state.features() >= features::SETTINGS;
        Stamp {
            job: self.new_job_id(),
            now_ms: self.clock.wall_ms(),
            attempts_max: match has_settings {
                true => settings.jobs_attempts_max(),
                false => self.attempts_max,
            },
            deadline_s: if has_settings { settings.jobs_deadline_s() } else { 0 },
            max_runtime_s: if has_settings { settings.jobs_max_runtime_s() } else { 0 },
            has_costs: has_settings,
            has_tracestates: state.features() >= features::TRACESTATE,
            has_warnings: state.features() >= features::WARNINGS,
        }
    }
}

impl Intake<'_> {
    /// Checks that a job fits beside the unfinished ones and the request's earlier ones.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED at a limit of the node or of the caller's key, unless the job repeats an
    /// accepted one. FAILED_PRECONDITION if the cluster cannot deliver its webhook.
    pub(crate) async fn admit(
        &mut self,
        submit: Submit,
        webhook: Option<Target>,
    ) -> Result<Admitted, Status> {
        // A relayed request stores nothing but its ticket.
        if !submit.is_transient() {
            self.reserve_capacity(&submit)?;
        }

        if webhook.is_some() {
            self.admission.webhooks.check_can_deliver()?;
        }

        // Last, so that a job which is refused does not count against the key.
        if let Some(allowance) = &mut self.allowance {
            allowance.check(&submit).await?;
            allowance.take(&submit);
        }

        Ok(Admitted { submit, webhook })
    }
}
