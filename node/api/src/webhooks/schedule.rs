//! Decides which webhook the leader attempts next. A new leader starts with an empty schedule.

use atelier_state::mutants::FeatureBug;
use atelier_state::webhooks::Webhook;
use atelier_state::{JobId, LogIndex, State};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Attempts at a time in all, for one tenant, and to one scheme, host and port.
const RUNNING_MAX: usize = 64;
const TENANT_RUNNING_MAX: usize = 16;
const ORIGIN_RUNNING_MAX: usize = 4;
/// The origin's limit for a tenant that has no attempt there. Behind a shared gateway, one tenant's
/// slow receiver thus delays no other tenant.
const SHARED_ORIGIN_RUNNING_MAX: usize = 16;

/// The next attempt of a webhook's round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Attempt {
    due: Duration,
    pub(super) round: LogIndex,
    pub(super) job: JobId,
    /// The earlier attempts of this leader.
    pub(super) failures: u32,
}

/// One tenant's webhooks to one origin. Lanes take turns, so a long one delays no other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lane {
    origin: Arc<str>,
    tenant: Arc<str>,
}

#[derive(Debug, Default)]
struct Queue {
    attempts: BTreeSet<Attempt>,
    last_turn: u64,
}

#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// The webhooks that became due up to this index have been queued.
    seen: LogIndex,
    queues: BTreeMap<Lane, Queue>,
    running: Vec<Lane>,
    turns: u64,
}

impl Attempt {
    /// Returns its webhook, unless the job was deleted or the round has ended.
    pub(super) fn webhook<'a>(&self, state: &'a State) -> Option<&'a Webhook> {
        state.webhook(self.job).filter(|it| it.round == self.round && it.delivery.is_pending())
    }
}

impl Schedule {
    pub(super) fn is_behind(&self, state: &State) -> bool {
        state.webhook_backlog(self.seen).next().is_some()
    }

    /// Queues the webhooks that have become due since the last call.
    pub(super) fn update(&mut self, state: &State, now: Duration) {
        if self.seen == LogIndex(0) && FeatureBug::WebhookBacklogLostAtFailover.is_on() {
            self.seen = state.applied();
        }
        for (job, webhook) in state.webhook_backlog(self.seen) {
            let (origin, tenant) = (webhook.target.origin().into(), job.submit.tenant.clone());
            let attempt = Attempt { due: now, round: webhook.round, job: job.id(), failures: 0 };
            self.push(Lane { origin, tenant }, attempt);
        }
        self.seen = state.applied();
        // Deletions and redeliveries leave obsolete attempts behind.
        let queued: usize = self.queues.values().map(|queue| queue.attempts.len()).sum();
        let is_bloated = queued > 2 * state.webhook_backlog_count();
        self.queues.retain(|_, queue| {
            if is_bloated {
                queue.attempts.retain(|attempt| attempt.webhook(state).is_some());
            }
            !queue.attempts.is_empty()
        });
    }

    /// Takes an attempt that is due, if the limits allow one. It counts until `finish`.
    pub(super) fn start(&mut self, now: Duration) -> Option<(Lane, Attempt)> {
        let due = self.open_lanes().filter(|(_, due, _)| *due <= now);
        let lane = due.min_by_key(|(_, due, last_turn)| (*last_turn, *due))?.0.clone();
        let queue = self.queues.get_mut(&lane)?;
        self.turns += 1;
        queue.last_turn = self.turns;
        self.running.push(lane.clone());
        Some((lane, queue.attempts.pop_first()?))
    }

    /// Returns when `start` has the next attempt, unless something else happens before.
    pub(super) fn next_due(&self) -> Option<Duration> {
        self.open_lanes().map(|(_, due, _)| due).min()
    }

    pub(super) fn finish(&mut self, lane: Lane, attempt: Attempt, retry_at: Option<Duration>) {
        let place = self.running.iter().position(|it| *it == lane).expect("it was started");
        self.running.swap_remove(place);
        if let Some(due) = retry_at {
            self.push(lane, Attempt { due, failures: attempt.failures + 1, ..attempt });
        }
    }

    fn push(&mut self, lane: Lane, attempt: Attempt) {
        // A new lane goes before the one that was served last, and cannot starve the others.
        let new = Queue { last_turn: self.turns.saturating_sub(1), ..Queue::default() };
        self.queues.entry(lane).or_insert(new).attempts.insert(attempt);
    }

    /// Walks the lanes that may start an attempt, with the time of their first and their last turn.
    fn open_lanes(&self) -> impl Iterator<Item = (&Lane, Duration, u64)> {
        let running = &self.running;
        let open = self.queues.iter().filter(move |(lane, _)| {
            let origin_max =
                if running.contains(lane) { ORIGIN_RUNNING_MAX } else { SHARED_ORIGIN_RUNNING_MAX };
            running.len() < RUNNING_MAX
                && running.iter().filter(|it| it.origin == lane.origin).count() < origin_max
                && running.iter().filter(|it| it.tenant == lane.tenant).count() < TENANT_RUNNING_MAX
        });
        open.filter_map(|(lane, queue)| Some((lane, queue.attempts.first()?.due, queue.last_turn)))
    }
}
