//! Admits jobs.

pub(crate) mod capacity;
pub(crate) mod key_limits;

use crate::convert::{self, Stamp};
use crate::error::{internal, not_proposed, refused};
use crate::gateway::Common;
use crate::replica::Replica;
use crate::webhooks::Webhooks;
use atelier_artifacts::Artifacts;
use atelier_cluster::proposer::{ProposeFailure, Proposer};
use atelier_cluster::traces::Tracer;
use atelier_metrics::metrics::Metrics;
use atelier_ports::{Clock, Entropy};
use atelier_proto::client::v1 as wire;
use atelier_state::webhooks::Target;
use atelier_state::{Command, JobId, LogIndex, Reply, State, Submit, features};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tonic::{Code, Status};

/// Admits jobs of every kind to the queue.
#[non_exhaustive]
pub struct Admission {
    replica: Arc<Replica>,
    webhooks: Arc<Webhooks>,
    proposer: Proposer,
    artifacts: Arc<Artifacts>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    metrics: Arc<Metrics>,
    tracer: Tracer,
    attempts_max: u32,
    unfinished_bytes_max: u64,
}

impl Admission {
    pub(crate) fn new(common: &Common, webhooks: &Arc<Webhooks>) -> Arc<Admission> {
        Arc::new(Admission {
            replica: common.replica.clone(),
            webhooks: webhooks.clone(),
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

    /// Makes a job id: time first, so that ids sort by age, then chance.
    pub fn new_job_id(&self) -> JobId {
        let mut chance = [0; 16];
        self.entropy.fill(&mut chance);
        let chance = u128::from_be_bytes(chance) >> 48;
        JobId((u128::from(self.clock.wall_ms()) << 80) | chance)
    }

    /// Proposes a job, and records the time since `resolved` as the time to accept it.
    pub(crate) async fn propose_job(
        &self,
        submit: Submit,
        webhook: Option<Target>,
        deadline: Duration,
        resolved: Duration,
    ) -> Result<wire::SubmitReply, Status> {
        let what = format!("job {}", submit.job);
        let agreement = self.tracer.part(&submit, "log");
        let proposed =
            self.replica.propose(self.submission(submit, webhook)?, deadline, &what).await;
        if let Some(mut agreement) = agreement {
            let index = proposed.as_ref().map_or(0, |(index, _)| index.0);
            agreement.say("atelier.log_index", index);
            agreement.end(proposed.as_ref().err().map(|status| status.message().to_owned()));
        }
        let (_, reply) = proposed?;
        self.proposer.accept_times().record(self.clock.now().saturating_sub(resolved));
        self.submitted(reply)
    }

    /// Reads the reply to a Submit that was not refused.
    pub(crate) fn submitted(&self, reply: Reply) -> Result<wire::SubmitReply, Status> {
        match reply {
            Reply::Submitted { job, duplicate, log_index } => {
                tracing::debug!(%job, duplicate, index = log_index.0, "job accepted");
                let (job_id, log_index) = (job.to_string(), log_index.0);
                Ok(wire::SubmitReply { job_id, duplicate, log_index })
            }
            other => Err(internal(format!("expected an accepted job, got {other:?}"))),
        }
    }

    /// Counts what came of a submission: whether it was a duplicate, or why it was refused.
    pub(crate) fn count_submitted(&self, duplicate: Result<bool, &Status>) {
        self.metrics.submitted(match duplicate {
            Ok(true) => "duplicate",
            Ok(false) => "accepted",
            Err(status) => match status.code() {
                Code::Unavailable => "unavailable",
                Code::DeadlineExceeded => "unknown",
                _ => "refused",
            },
        });
    }

    /// What this peer and the settings, as they are at this moment, add to a submission.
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

    /// Makes the command that accepts a job. `apply` checks the webhook's destination and limits.
    pub(crate) fn submission(
        &self,
        submit: Submit,
        webhook: Option<Target>,
    ) -> Result<Command, Status> {
        let Some(target) = webhook else { return Ok(Command::Submit(submit)) };
        self.webhooks.check_can_deliver()?;
        Ok(Command::WithWebhook(target, Box::new(Command::Submit(submit))))
    }

    pub(crate) fn outcome(
        &self,
        job: JobId,
        answer: Result<(LogIndex, Reply), ProposeFailure>,
    ) -> wire::BatchOutcome {
        let result = match answer {
            Ok((_, Reply::Submitted { job, duplicate, log_index })) => {
                self.replica.acknowledged.fetch_max(log_index.0, Ordering::Relaxed);
                let (job_id, log_index) = (job.to_string(), log_index.0);
                Ok(wire::SubmitReply { job_id, duplicate, log_index })
            }
            Ok((_, Reply::Refused(refusal))) => Err(refused(&refusal)),
            Ok((_, other)) => Err(internal(format!("expected an accepted job, got {other:?}"))),
            Err(failure) => {
                let leader = self.replica.leader.address();
                Err(not_proposed(&failure, &format!("job {job}"), leader.as_deref()))
            }
        };
        self.count_submitted(result.as_ref().map(|reply| reply.duplicate));
        match result {
            Ok(reply) => convert::batch_accepted(reply),
            Err(status) => convert::batch_refused(&status),
        }
    }
}
