//! Proposes admitted jobs, and converts the log's replies.

use super::{Admission, Admitted};
use crate::RequestContext;
use crate::error::internal;
use crate::messages::{Messages, errors};
use atelier_engine::text_to_image::pictures_of;
use atelier_proto::client::v1 as wire;
use atelier_state::{Command, Digest, LogIndex, Reply, Submit};
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Status};

/// The files that a job reads.
struct Inputs {
    tenant: Arc<str>,
    files: Vec<Digest>,
}

impl Inputs {
    fn of(submit: &Submit) -> Inputs {
        Inputs {
            tenant: submit.tenant.clone(),
            files: pictures_of(&submit.kind, &submit.parameters),
        }
    }
}

impl Admission {
    /// Proposes one job, within the timeout of a request that began at `begun`.
    pub(crate) async fn propose(
        &self,
        context: &RequestContext,
        job: Admitted,
        begun: Duration,
    ) -> Result<wire::SubmitReply, Status> {
        let what = match job.submit.retry_of {
            Some(failed) => format!("retrying job {failed}"),
            None => format!("job {}", job.submit.job),
        };
        // A retry only inherits its star, so repeating it does not bring back a removed one.
        let keep = job.submit.keep && job.submit.retry_of.is_none();
        self.check_not_deleted(context, &job.submit).await?;
        let timeout = self.replica.time_left(context, begun);

        // The time before this depends on the request's input images and LoRAs, not on the node.
        let proposed_at = self.clock.now();
        let inputs = Inputs::of(&job.submit);
        let span = self.tracer.part(&job.submit, "log");
        let proposed = self.replica.propose(self.command(job), timeout, &what).await;
        if let Some(mut span) = span {
            span.say("atelier.log_index", proposed.as_ref().map_or(0, |(index, _)| index.0));
            span.end(proposed.as_ref().err().map(|status| status.message().to_owned()));
        }

        let reply = proposed?;
        self.proposer.accept_times().record(self.clock.now().saturating_sub(proposed_at));
        self.note_inputs(inputs, &reply.1).await;
        self.accepted(context, reply, keep).await
    }

    async fn note_inputs(&self, Inputs { tenant, files }: Inputs, reply: &Reply) {
        if let Reply::Submitted { job, duplicate: false, log_index } = *reply {
            self.artifacts.note_inputs(&tenant, job, log_index, &files).await;
        }
    }

    /// Proposes the admitted jobs of a batch together, and returns the outcomes of all in order.
    pub(crate) async fn propose_all(
        &self,
        context: &RequestContext,
        jobs: Vec<Result<Admitted, Status>>,
        begun: Duration,
    ) -> Vec<Result<wire::SubmitReply, Status>> {
        let mut commands = Vec::new();
        let mut pending = Vec::new();
        for job in jobs {
            let checked = async {
                let job = job?;
                self.check_not_deleted(context, &job.submit).await.map(|()| job)
            };
            match checked.await {
                Ok(job) => {
                    pending.push(Ok((job.submit.job, job.submit.keep, Inputs::of(&job.submit))));
                    commands.push(self.replica.with_caller(self.command(job)));
                }
                Err(refusal) => pending.push(Err(refusal)),
            }
        }

        let timeout = self.replica.time_left(context, begun);
        let mut replies = self.proposer.propose_all(commands, timeout).await.into_iter();

        let mut outcomes = Vec::new();
        for job in pending {
            let job = job.map(|job| (job, replies.next().expect("each command has a reply")));
            outcomes.push(async move {
                let ((id, keep, inputs), proposed) = job?;
                let reply = self.replica.acknowledge(proposed, format_args!("job {id}"))?;
                self.note_inputs(inputs, &reply.1).await;
                self.accepted(context, reply, keep).await
            });
        }
        join_all(outcomes).await
    }

    /// Refuses the repeat of a deleted job without the log, which would hold its prompt again.
    async fn check_not_deleted(
        &self,
        context: &RequestContext,
        submit: &Submit,
    ) -> Result<(), Status> {
        let state = self.replica.state();
        match state.reply_to_repeat(state.applied(), submit) {
            Some(Ok(reply @ Reply::Submitted { job, .. })) if state.job(job).is_none() => {
                self.accepted(context, (state.applied(), reply), false).await.map(drop)
            }
            _ => Ok(()),
        }
    }

    /// Converts the reply that accepts a job. With `keep`, a repeat stars the job that it repeats.
    ///
    /// # Errors
    /// NOT_FOUND for a repeat whose job no longer exists.
    pub(crate) async fn accepted(
        &self,
        context: &RequestContext,
        (index, reply): (LogIndex, Reply),
        keep: bool,
    ) -> Result<wire::SubmitReply, Status> {
        let Reply::Submitted { job, duplicate, log_index } = reply else {
            return Err(internal(format!("expected an accepted job, got {reply:?}")));
        };
        tracing::debug!(%job, duplicate, index = log_index.0, "job accepted");

        let reply =
            wire::SubmitReply { job_id: job.to_string(), duplicate, log_index: log_index.0 };
        // A key that has outlived its job is answered with the index of the repeat itself.
        if duplicate && log_index >= index {
            self.replica.show(log_index, &format!("job {job}")).await?;
            let found = self.archive.job(context, &reply.job_id).await;
            found.map_err(|status| match status.code() {
                Code::NotFound => errors::key_job_deleted(job).status(Code::NotFound),
                _ => status,
            })?;
        }
        if keep {
            self.archive.keep_repeated(context, &reply).await?;
        }
        Ok(reply)
    }

    /// Builds the command that accepts a job. `apply` checks the webhook's destination and limits.
    fn command(&self, Admitted { mut submit, webhook }: Admitted) -> Command {
        // Storing a workflow, or resolving the rest of a batch, must not use up the job's deadline.
        let delay_ms = self.clock.wall_ms().saturating_sub(submit.submitted_ms);
        submit.submitted_ms += delay_ms;
        if submit.deadline_ms > 0 {
            submit.deadline_ms += delay_ms;
        }

        let command = Command::Submit(submit);
        match webhook {
            Some(target) => Command::WithWebhook(target, Box::new(command)),
            None => command,
        }
    }
}

/// Returns the job that a submission repeated, if it was refused because that job was deleted.
pub(crate) fn deleted_job(status: &Status) -> Option<String> {
    let messages = Messages::of(status);
    let message = messages.coded().iter().find(|message| message.code == "key_job_deleted")?;
    message.args.get("job").cloned()
}
