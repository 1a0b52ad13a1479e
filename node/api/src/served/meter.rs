//! Reports the usage of jobs that delivered output without succeeding.
//!
//! The usage of a job that succeeds is reported by its worker.

use super::Served;
use crate::{RequestContext, TENANT_DEFAULT};
use atelier_cluster::proposer::{ProposeFailure, Proposer};
use atelier_ports::view::{View, ViewHandle};
use atelier_ports::{Clock, tasks};
use atelier_state::usage::{Charge, Consumption};
use atelier_state::{Command, JobId, Phase, features};
use std::sync::Arc;
use std::time::Duration;

/// Proposals of one charge; then it is dropped with a warning. Each waits for a leader.
const PROPOSALS_MAX: u32 = 60;
const PROPOSAL_PAUSE: Duration = Duration::from_secs(1);

/// Measures what one request to a served model sends to its client.
///
/// Once dropped, it waits for the job's end, and charges the tenant unless the job has succeeded.
pub struct RelayMeter(Option<Delivery>);

struct Delivery {
    job: JobId,
    tenant: Arc<str>,
    /// The latest attempt's fencing token.
    token: u64,
    /// `None` until there is output.
    consumed: Option<Consumption>,
    /// Where the engine time that is not yet in `consumed` begins.
    measured_until: Duration,
    /// The worker was told to complete the job.
    is_complete: bool,
    view: ViewHandle,
    proposer: Proposer,
    clock: Arc<dyn Clock>,
    _open: Arc<()>,
}

impl Served {
    /// Creates the meter of a job from [`Served::open_relay`].
    pub fn relay_meter(&self, context: &RequestContext, job: JobId) -> RelayMeter {
        RelayMeter(Some(Delivery {
            job,
            tenant: context.tenant.as_deref().unwrap_or(TENANT_DEFAULT).into(),
            token: 0,
            consumed: None,
            measured_until: Duration::ZERO,
            is_complete: false,
            view: self.replica.watch(),
            proposer: self.proposer.clone(),
            clock: self.clock.clone(),
            _open: self.open_meters.clone(),
        }))
    }

    /// Whether a request may still have to be charged, which a shutdown should wait for.
    pub fn has_open_meters(&self) -> bool {
        Arc::strong_count(&self.open_meters) > 1
    }
}

impl RelayMeter {
    /// Records that the attempt with this fencing token begins.
    pub fn begin_attempt(&mut self, token: u64) {
        let delivery = self.delivery();
        (delivery.token, delivery.measured_until) = (token, delivery.clock.now());
    }

    /// Records that output was sent. `tokens` is the total of the request so far.
    pub fn record(&mut self, tokens: u64) {
        let delivery = self.delivery();
        let now = delivery.clock.now();
        let elapsed = now.saturating_sub(std::mem::replace(&mut delivery.measured_until, now));
        let consumed = delivery.consumed.get_or_insert_default();
        let elapsed_us = elapsed.as_micros().try_into().unwrap_or(u64::MAX);
        consumed.engine_us = consumed.engine_us.saturating_add(elapsed_us);
        consumed.tokens = tokens;
    }

    /// As [`RelayMeter::record`], for the end of a complete response.
    pub fn complete(&mut self, tokens: u64) {
        self.record(tokens);
        self.delivery().is_complete = true;
    }

    fn delivery(&mut self) -> &mut Delivery {
        self.0.as_mut().expect("only the drop takes it")
    }
}

impl Drop for RelayMeter {
    fn drop(&mut self) {
        let Some(delivery) = self.0.take() else { return };
        if let Some(consumed) = delivery.consumed {
            tasks::spawn(delivery.charge(consumed));
        }
    }
}

impl Delivery {
    async fn charge(mut self, consumed: Consumption) {
        let finished_ms = self.clock.wall_ms();
        if !self.needs_charge().await {
            return;
        }
        let charge = Charge::new(self.job, self.tenant.clone(), consumed, finished_ms);
        for _ in 0..PROPOSALS_MAX {
            match self.proposer.propose(Command::Charge(charge.clone())).await {
                Ok(_) => return,
                Err(ProposeFailure::Refused(_) | ProposeFailure::Stopped(_)) => break,
                Err(_) => self.clock.sleep(PROPOSAL_PAUSE).await,
            }
        }
        let (job, tenant, tokens) = (self.job, &*self.tenant, consumed.tokens);
        tracing::warn!(%job, tenant, tokens, "the usage of a request may not be counted");
    }

    /// Waits for the job's end, which its deadline bounds, and returns whether it is uncounted.
    async fn needs_charge(&mut self) -> bool {
        let (id, token) = (self.job, self.token);
        let phase = |view: &View| {
            let request = view.state.job(id).filter(|job| job.submit.is_transient());
            request.map(|job| job.phase.clone())
        };
        let has_ended =
            |view: &View| view.applied.0 >= token && phase(view).is_none_or(|it| it.is_terminal());
        let Ok(view) = self.view.until(has_ended).await else { return false };
        // A job that was deleted unseen may have succeeded, and must not count twice.
        let is_uncounted = phase(&view).map_or(!self.is_complete, |it| it != Phase::Succeeded);
        is_uncounted && view.state.features() >= features::CAUSES
    }
}
