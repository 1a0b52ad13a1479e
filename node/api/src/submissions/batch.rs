//! Submits several jobs, each with its own outcome.

use super::Submissions;
use crate::admission::capacity::Capacity;
use crate::admission::key_limits::Allowance;
use crate::convert::{self, NewJob};
use crate::{GenerateRequest, RequestContext};
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::batch_outcome::Outcome;
use tonic::Status;

impl Submissions {
    /// Accepts several jobs, each with its own outcome.
    pub(crate) async fn submit_batch(
        &self,
        context: &RequestContext,
        request: wire::SubmitBatchRequest,
    ) -> Result<wire::SubmitBatchReply, Status> {
        let operation = async {
            self.requests.check_stays()?;
            convert::check_batch(&request)?;
            let begun = self.clock.now();
            self.clock.settled().await;
            let context = context.for_batch();
            let mut allowance = Allowance::of(&self.admission, &context);
            let (mut jobs, mut has_caught_up) = (Vec::with_capacity(request.jobs.len()), false);
            // One at a time, because a prompt may expand to thousands of warnings.
            for job in request.jobs {
                let request = self.read_request(&context, job);
                if !has_caught_up {
                    has_caught_up = self.catch_up_with_registry(&context, &request).await;
                }
                let job =
                    async { self.resolve_within(&context, &mut allowance, request?).await }.await;
                jobs.push(job);
            }
            let deadline = self.replica.time_left(&context, begun);
            let state = self.replica.state();
            let mut room = Capacity::beside(&state, &self.admission);
            let (mut commands, mut outcomes, mut places) = (Vec::new(), Vec::new(), Vec::new());
            for (place, job) in jobs.into_iter().enumerate() {
                let taken = job.and_then(|job| {
                    let (webhook, submit) =
                        (job.webhook.clone(), job.stamped(self.admission.stamp(&state)));
                    room.take(&state, &submit)?;
                    Ok((
                        (place, submit.job, submit.keep),
                        self.admission.submission(submit, webhook)?,
                    ))
                });
                match taken {
                    Ok((place, command)) => {
                        places.push(place);
                        commands.push(self.replica.with_caller(command));
                        outcomes.push(None);
                    }
                    Err(status) => {
                        self.admission.count_submitted(Err(&status));
                        outcomes.push(Some(convert::batch_refused(&status)));
                    }
                }
            }
            // Of a great queue a copy is cheap, and still it keeps what is dropped meanwhile.
            drop(state);
            let answers = self.proposer.propose_all(commands, deadline).await;
            for ((place, job, keep), answer) in places.into_iter().zip(answers) {
                let mut outcome = self.admission.outcome(job, answer);
                if let (true, Some(Outcome::Accepted(reply))) = (keep, &outcome.outcome)
                    && let Err(status) = self.archive.keep_repeated(&context, reply).await
                {
                    outcome = convert::batch_refused(&status);
                }
                outcomes[place] = Some(outcome);
            }
            let outcomes = outcomes.into_iter().flatten().collect();
            Ok(wire::SubmitBatchReply { outcomes })
        };
        self.requests.measured(context, "SubmitBatch", operation).await
    }

    /// Resolves a job of a batch, unless it exceeds the limits of the caller's key.
    async fn resolve_within(
        &self,
        context: &RequestContext,
        allowance: &mut Option<Allowance<'_>>,
        request: GenerateRequest,
    ) -> Result<NewJob, Status> {
        let outline = allowance.is_some().then(|| self.admission.outline(context, &request));
        let mut limited = allowance.as_mut().zip(outline);
        if let Some((allowance, outline)) = &mut limited {
            allowance.check(outline).await?;
        }
        // An invalid job is never proposed, so it must not count against later ones.
        let job = self.resolver.resolve(context, request).await?;
        if let Some((allowance, outline)) = limited {
            allowance.take(&outline);
        }
        Ok(job)
    }
}
