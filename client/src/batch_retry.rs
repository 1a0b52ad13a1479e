//! Sends a batch until each of its jobs has an outcome, within one deadline.
//!
//! A node that has lost its disk or its leader still responds to a batch, with a failure for each
//! job. The next attempt takes those jobs to another node.

use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::batch_outcome::Outcome;
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::budget::{Budget, Class, Failure, Kind};
use crate::client::Client;
use crate::convert;
use crate::error::Error;
use crate::service::{ATELIER, AtelierClient};

const KIND: Kind = Kind::Repeatable("submit the batch");

impl Client {
    /// Returns an outcome for each job, in order. Fails if no node has responded with outcomes.
    pub(crate) async fn submit_prepared(
        &self,
        jobs: &[wire::SubmitRequest],
    ) -> Result<wire::SubmitBatchReply, Error> {
        let mut progress = Progress::new(jobs.len());
        if let Err(error) = self.send_pending(jobs, &mut progress).await {
            if !progress.has_response {
                return Err(error);
            }
            progress.give_up(&error);
        }
        Ok(wire::SubmitBatchReply { outcomes: progress.outcomes })
    }

    async fn send_pending(
        &self,
        jobs: &[wire::SubmitRequest],
        progress: &mut Progress,
    ) -> Result<(), Error> {
        let mut budget = Budget::new(KIND, self.options(), Instant::now());
        let mut endpoint = self.choose(KIND.wish());
        loop {
            endpoint = self.confirmed(endpoint, &mut budget).await?;
            let jobs = progress.pending.iter().map(|at| jobs[*at].clone()).collect();
            let request = wire::SubmitBatchRequest { jobs };
            let allowed = budget.attempt(Instant::now());
            let attempt =
                self.attempt(&endpoint, allowed, &ATELIER, AtelierClient::submit_batch, request);

            let failure = match attempt.await {
                Ok(reply) => match progress.record(reply.outcomes)? {
                    Some(status) => Failure::new(&endpoint.address, &status),
                    None => return Ok(()),
                },
                Err(failure) => {
                    if failure.class == (Class::Elsewhere { maybe_done: true }) {
                        progress.note_unknown(&failure.message);
                    }
                    failure
                }
            };
            endpoint = self.go_on(&mut budget, failure, endpoint).await?;
        }
    }
}

/// What the responses so far have said about the jobs of a batch.
struct Progress {
    /// One for each job.
    outcomes: Vec<wire::BatchOutcome>,
    has_response: bool,
    /// The positions of the jobs that the next attempt sends.
    pending: Vec<usize>,
}

impl Progress {
    fn new(jobs: usize) -> Self {
        Self {
            outcomes: vec![wire::BatchOutcome::default(); jobs],
            has_response: false,
            pending: (0..jobs).collect(),
        }
    }

    /// Takes the outcomes of the pending jobs, and returns why some of them are still pending.
    fn record(&mut self, outcomes: Vec<wire::BatchOutcome>) -> Result<Option<Status>, Error> {
        convert::check_outcomes(self.pending.len(), outcomes.len())?;
        self.has_response = true;

        for (at, outcome) in self.pending.iter().zip(outcomes) {
            // Any other refusal may come from a node that has not seen the accepted job yet.
            let is_proof = matches!(outcome.outcome, Some(Outcome::Accepted(_)))
                || is_refused(&outcome, Code::InvalidArgument)
                || is_refused(&outcome, Code::AlreadyExists);
            if is_proof || !is_refused(&self.outcomes[*at], Code::DeadlineExceeded) {
                self.outcomes[*at] = outcome;
            }
        }

        let interruption = |at: &usize| interruption_of(&self.outcomes[*at]);
        self.pending.retain(|at| interruption(at).is_some());
        let causes = self.pending.iter().filter_map(interruption);
        Ok(causes.max_by_key(|status| status.code() == Code::DeadlineExceeded))
    }

    /// Notes that an attempt without a response may have submitted any pending job.
    fn note_unknown(&mut self, cause: &str) {
        let refusal =
            wire::BatchRefusal { code: Code::DeadlineExceeded as u32, message: cause.to_owned() };
        for at in &self.pending {
            self.outcomes[*at].outcome = Some(Outcome::Refused(refusal.clone()));
        }
    }

    /// An attempt without a usable response may have submitted any pending job.
    fn give_up(&mut self, error: &Error) {
        if !matches!(error, Error::UnknownChange { .. } | Error::Malformed { .. }) {
            return;
        }
        for at in &self.pending {
            if let Some(Outcome::Refused(refusal)) = &mut self.outcomes[*at].outcome {
                refusal.code = Code::DeadlineExceeded as u32;
            }
        }
    }
}

/// Whether the job was refused with this code.
pub(crate) fn is_refused(outcome: &wire::BatchOutcome, code: Code) -> bool {
    matches!(&outcome.outcome, Some(Outcome::Refused(refusal)) if refusal.code == code as u32)
}

/// Returns the job's failure if it is the node's, so that another node may accept the job.
fn interruption_of(outcome: &wire::BatchOutcome) -> Option<Status> {
    let Some(Outcome::Refused(refusal)) = &outcome.outcome else { return None };
    let codes = [Code::Unavailable, Code::DeadlineExceeded];
    let code = codes.into_iter().find(|code| is_refused(outcome, *code))?;
    Some(Status::new(code, &refusal.message))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(code: Code) -> wire::BatchOutcome {
        let outcome = match code {
            Code::Ok => Outcome::Accepted(wire::SubmitReply::default()),
            _ => Outcome::Refused(wire::BatchRefusal { code: code as u32, message: String::new() }),
        };
        wire::BatchOutcome { outcome: Some(outcome) }
    }

    fn respond<const N: usize>(progress: &mut Progress, codes: [Code; N]) -> Option<Code> {
        let cause = progress.record(codes.map(outcome).into()).expect("one outcome for each job");
        cause.map(|status| status.code())
    }

    #[test]
    fn only_the_interrupted_jobs_are_sent_again() {
        let mut progress = Progress::new(4);
        let first = [Code::Ok, Code::DeadlineExceeded, Code::ResourceExhausted, Code::Unavailable];
        assert_eq!(respond(&mut progress, first), Some(Code::DeadlineExceeded));
        assert_eq!(progress.pending, [1, 3]);

        assert_eq!(respond(&mut progress, [Code::Ok, Code::InvalidArgument]), None);
        let expected = [Code::Ok, Code::Ok, Code::ResourceExhausted, Code::InvalidArgument];
        assert_eq!(progress.outcomes, expected.map(outcome));
    }

    #[test]
    fn a_later_failure_does_not_make_an_unknown_outcome_certain() {
        let mut progress = Progress::new(1);
        for code in [Code::DeadlineExceeded, Code::Unavailable, Code::ResourceExhausted] {
            assert_eq!(respond(&mut progress, [code]), Some(Code::DeadlineExceeded));
        }
        assert_eq!(progress.outcomes, [outcome(Code::DeadlineExceeded)]);
    }

    #[test]
    fn no_refusal_is_certain_after_a_first_attempt_without_a_response() {
        let mut progress = Progress::new(3);
        progress.note_unknown("no response");

        let lagging = [Code::Ok, Code::ResourceExhausted, Code::NotFound];
        assert_eq!(respond(&mut progress, lagging), Some(Code::DeadlineExceeded));

        assert_eq!(progress.pending, [1, 2]);
        assert!(progress.outcomes[1..].iter().all(|it| is_refused(it, Code::DeadlineExceeded)));
    }

    #[test]
    fn an_attempt_without_a_response_makes_the_pending_outcomes_unknown() {
        let mut progress = Progress::new(2);
        respond(&mut progress, [Code::Ok, Code::Unavailable]);

        progress.give_up(&Error::Unavailable { tried: Vec::new(), leader: None });
        assert_eq!(progress.outcomes, [Code::Ok, Code::Unavailable].map(outcome));
        progress.give_up(&Error::UnknownChange { change: "submit the batch", tried: Vec::new() });
        assert_eq!(progress.outcomes, [Code::Ok, Code::DeadlineExceeded].map(outcome));
    }
}
