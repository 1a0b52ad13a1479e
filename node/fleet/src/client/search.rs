//! Finds a node that serves the worker, by hedged and repeated requests to several addresses.

use super::WorkerEnd;
use super::connection::{Connection, cause_of, sources, within};
use atelier_ports::{Clock, Entropy, Purpose};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Status};

/// For one request, with its DNS lookup, proxy and TLS.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Before the first retry; it doubles.
const BACKOFF_FIRST: Duration = Duration::from_millis(200);
/// For the other nodes to respond once one has refused the worker. That one may be misconfigured.
const REFUSAL_WAIT: Duration = Duration::from_secs(3);
/// A cause that stays the same is logged at every so many failures.
const LOG_EVERY: u32 = 10;

/// What a search is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    Enroll,
    Attach,
}

pub(super) struct Search<'a> {
    pub(super) goal: Goal,
    pub(super) clock: &'a dyn Clock,
    pub(super) entropy: &'a dyn Entropy,
    /// Before the next address is tried as well.
    pub(super) hedge: Duration,
    /// The longest time between two tries of an address.
    pub(super) backoff_max: Duration,
    /// For the whole search.
    pub(super) timeout: Duration,
}

/// Why one address has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Failure {
    Refused(WorkerEnd),
    Tls(String),
    Temporary(String),
}

impl Search<'_> {
    /// Tries the candidates in order, and returns the first success.
    pub(super) async fn run<T, F: Future<Output = Result<T, Status>>>(
        &self,
        candidates: Vec<Arc<Connection>>,
        request: impl Fn(Arc<Connection>) -> F,
    ) -> Result<T, WorkerEnd> {
        let (count, mut untried) = (candidates.len(), candidates.into_iter());
        let (mut pending, mut failures) = (FuturesUnordered::new(), BTreeMap::new());
        let mut late = self.clock.sleep(self.timeout);
        loop {
            if let Some(connection) = untried.next() {
                pending.push(self.try_at(connection, 0, &request));
            }
            let (connection, failed, result) = tokio::select! {
                biased;
                Some(tried) = pending.next() => tried,
                () = &mut late => return Err(self.give_up(&failures)),
                () = self.clock.sleep(self.hedge), if untried.len() > 0 => continue,
            };
            let status = match result {
                Ok(found) => return Ok(found),
                Err(status) => status,
            };
            let failure = classify(self.goal, &connection.address, &status);
            let before = failures.insert(connection.address.clone(), failure.clone());
            let is_refused = failures.values().any(|it| matches!(it, Failure::Refused(_)));
            let is_tls = failures.values().all(|it| matches!(it, Failure::Tls(_)));
            if failures.len() == count && (is_refused || is_tls && self.goal == Goal::Enroll) {
                return Err(self.give_up(&failures));
            }
            match &failure {
                Failure::Refused(end)
                    if self.goal == Goal::Enroll && status.code() != Code::Unauthenticated =>
                {
                    return Err(end.clone());
                }
                Failure::Refused(_) => {
                    late = self.clock.sleep(REFUSAL_WAIT + self.hedge * untried.len() as u32);
                }
                Failure::Tls(cause) | Failure::Temporary(cause) => {
                    if before.as_ref() != Some(&failure) || failed.is_multiple_of(LOG_EVERY) {
                        self.log(&connection.address, cause);
                    }
                    connection.prepare_retry(Purpose::Control, &status, failed + 1);
                    pending.push(self.try_at(connection, failed + 1, &request));
                }
            }
        }
    }

    /// Makes one request to an address that has failed so many times before.
    async fn try_at<T, F: Future<Output = Result<T, Status>>>(
        &self,
        connection: Arc<Connection>,
        failed: u32,
        request: &impl Fn(Arc<Connection>) -> F,
    ) -> (Arc<Connection>, u32, Result<T, Status>) {
        if failed > 0 {
            self.clock.sleep(backoff(self.entropy, failed, self.backoff_max)).await;
        }
        let result = within(self.clock, REQUEST_TIMEOUT, request(connection.clone())).await;
        (connection, failed, result)
    }

    fn log(&self, address: &str, cause: &str) {
        match self.goal {
            Goal::Enroll => tracing::warn!(address, cause, "cannot join the cluster; retrying"),
            Goal::Attach => tracing::warn!(address, cause, "cannot attach to a node; retrying"),
        }
    }

    fn give_up(&self, failures: &BTreeMap<String, Failure>) -> WorkerEnd {
        let mut causes = Vec::new();
        for (address, failure) in failures {
            match failure {
                Failure::Refused(end) => return end.clone(),
                Failure::Tls(cause) | Failure::Temporary(cause) => {
                    causes.push(format!("{address}: {cause}"));
                }
            }
        }
        let (causes, seconds) = (causes.join("; "), self.timeout.as_secs());
        if !failures.is_empty() && failures.values().all(|it| matches!(it, Failure::Tls(_))) {
            return WorkerEnd::Refused(format!("TLS failed at every address: {causes}"));
        }
        WorkerEnd::Unreachable(format!(
            "no node has served this worker for {seconds} s ({causes}); check that this machine \
             can reach those addresses, and run `atelier doctor` on the cluster"
        ))
    }
}

fn classify(goal: Goal, address: &str, status: &Status) -> Failure {
    let kind = |error: &io::Error| error.kind() == io::ErrorKind::InvalidData;
    match refusal(goal, address, status) {
        Some(end) => Failure::Refused(end),
        None if sources(status)
            .any(|error| error.downcast_ref::<io::Error>().is_some_and(kind)) =>
        {
            Failure::Tls(cause_of(status))
        }
        None if status.code() == Code::Unimplemented => Failure::Temporary(
            "it does not serve workers of this version; upgrade the nodes".to_owned(),
        ),
        None => Failure::Temporary(cause_of(status)),
    }
}

/// Returns the end that a node's status means, if it is final.
pub(super) fn refusal(goal: Goal, address: &str, status: &Status) -> Option<WorkerEnd> {
    let cause = status.message();
    match (status.code(), goal) {
        (Code::FailedPrecondition, Goal::Attach) => Some(WorkerEnd::Removed(cause.to_owned())),
        (Code::Unauthenticated, _)
        | (Code::FailedPrecondition | Code::InvalidArgument, Goal::Enroll) => {
            Some(WorkerEnd::Refused(format!("{address} refused this worker: {cause}")))
        }
        _ => None,
    }
}

/// Returns the wait after so many failures: between half and all of a time that doubles.
pub(super) fn backoff(entropy: &dyn Entropy, failures: u32, max: Duration) -> Duration {
    let half = (BACKOFF_FIRST * 2u32.pow(failures.saturating_sub(1).min(10))).min(max) / 2;
    half + jitter(entropy, half)
}

/// Returns a random time below `max`.
pub(super) fn jitter(entropy: &dyn Entropy, max: Duration) -> Duration {
    max * (random(entropy) % 1_000) as u32 / 1_000
}

pub(super) fn random(entropy: &dyn Entropy) -> u64 {
    let mut bytes = [0; 8];
    entropy.fill(&mut bytes);
    u64::from_be_bytes(bytes)
}
