//! What each tenant has used on each day, and what each API key has used of its limits.
//!
//! A job that delivers output counts once, however often it ran:
//!
//! | The job | Counted by | Only once, because |
//! |---|---|---|
//! | Succeeds | `Metered(Complete)` | only one command ends a job |
//! | Is cancelled with finished images | `Metered(Cancel)` | the same |
//! | Fails or is cancelled after part of a response | [`Charge`] | [`Usage::charged`] lists it |

use crate::job::JobId;
use crate::state::State;
use imbl::{OrdMap, Vector};
use std::sync::Arc;

/// Milliseconds of a day. Days are those of UTC, numbered from 1970-01-01.
pub const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
pub(crate) const MINUTE_MS: u64 = 60_000;
/// Days with usage that are retained; the oldest is dropped.
pub const DAYS_MAX: usize = 400;
/// Totals of all days together. Filled by clients; at the limit the oldest day is dropped.
pub const ROWS_MAX: usize = 200_000;
/// Tenants that one day names. Further ones are added up under [`OTHER_TENANTS`].
pub const DAY_TENANTS_MAX: usize = 4_096;
/// Stands for the tenants beyond [`DAY_TENANTS_MAX`]. No client's job has this tenant.
pub const OTHER_TENANTS: &str = "";
/// Charges that are remembered to recognise a repeated proposal; the oldest is dropped.
pub const CHARGED_MAX: usize = 8_192;
/// Each job takes this fraction away from the weight of all earlier ones in [`Speed`].
const SPEED_DECAY: u64 = 16;

/// The replicated usage. Empty below feature level 17. A clone costs O(1).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Usage {
    /// By day and tenant.
    pub days: OrdMap<u64, OrdMap<Arc<str>, Totals>>,
    /// By key id, for the keys that have submitted under a limit.
    pub keys: OrdMap<u64, KeyUsage>,
    /// The recent speed of the image engines.
    pub speed: Speed,
    /// The jobs of the latest charges, oldest first. Empty below feature level 18.
    pub charged: Vector<JobId>,
}

/// Counts the output of a request to a served model that has failed or was cancelled.
///
/// Only the client's node knows what it has sent, and other commands may end the job. So this
/// follows the job's end. It names the tenant, which can delete the job in between.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Charge {
    /// The request's job.
    pub job: JobId,
    /// The job's tenant.
    pub tenant: Arc<str>,
    /// What the delivered output has consumed.
    pub consumed: Consumption,
    /// Wall clock in milliseconds, which selects the day.
    pub finished_ms: u64,
}

/// What a job's output has consumed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Consumption {
    /// Pixels times denoising steps, of all the job's images.
    pub pixel_steps: u64,
    /// The attempt's time in the engine.
    pub engine_us: u64,
    /// Prompt and completion tokens of a request to a served model.
    pub tokens: u64,
    /// The files of a workflow's result, if its artifacts are parts of one archive; otherwise 0.
    /// Totals count them as images. From feature level 27 on.
    pub packed_files: u32,
}

/// The sums over the jobs that delivered output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Totals {
    /// Image jobs and requests to served models.
    pub jobs: u64,
    /// Their images.
    pub images: u64,
    /// What they consumed.
    pub consumed: Consumption,
}

/// What a key has submitted in the current periods of its limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyUsage {
    /// The period is a minute.
    pub jobs: Window,
    /// The period is a day.
    pub images: Window,
}

/// A count within one period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Window {
    /// The period's number since 1970.
    pub period: u64,
    /// What was counted in it.
    pub count: u64,
}

/// A limit of an API key. The numbers are sent between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyLimit {
    /// Accepted jobs in a minute of the clock.
    JobsPerMinute = 1,
    /// Images of the accepted jobs in a day.
    ImagesPerDay = 2,
}

/// Sums over recent image jobs that decay with each job. Their ratio is the time per pixel-step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Speed {
    /// 0 until a job is measured.
    pub pixel_steps: u64,
    /// The engine time of those.
    pub engine_us: u64,
}

impl Consumption {
    /// Creates the measurement of an attempt.
    pub fn new(pixel_steps: u64, engine_us: u64, tokens: u64) -> Consumption {
        Consumption { pixel_steps, engine_us, tokens, packed_files: 0 }
    }
}

impl Charge {
    /// Creates a charge.
    pub fn new(job: JobId, tenant: Arc<str>, consumed: Consumption, finished_ms: u64) -> Charge {
        Charge { job, tenant, consumed, finished_ms }
    }
}

impl Totals {
    /// Creates totals.
    pub fn new(jobs: u64, images: u64, consumed: Consumption) -> Totals {
        Totals { jobs, images, consumed }
    }

    /// Adds other totals. Sums saturate.
    pub fn add(&mut self, other: &Totals) {
        let (own, more) = (&mut self.consumed, other.consumed);
        self.jobs = self.jobs.saturating_add(other.jobs);
        self.images = self.images.saturating_add(other.images);
        own.pixel_steps = own.pixel_steps.saturating_add(more.pixel_steps);
        own.engine_us = own.engine_us.saturating_add(more.engine_us);
        own.tokens = own.tokens.saturating_add(more.tokens);
    }
}

impl KeyLimit {
    /// Every limit.
    pub const ALL: [KeyLimit; 2] = [KeyLimit::JobsPerMinute, KeyLimit::ImagesPerDay];

    pub(crate) fn period_ms(self) -> u64 {
        match self {
            KeyLimit::JobsPerMinute => MINUTE_MS,
            KeyLimit::ImagesPerDay => DAY_MS,
        }
    }
}

impl Window {
    /// Returns the window after `more` is counted in a period.
    ///
    /// Timestamps come from several nodes, so one of the previous period may follow the first of the
    /// next. It counts in the newer period, which it would otherwise reset.
    pub(crate) fn after(self, period: u64, more: u64) -> Window {
        match self.period.checked_sub(period) {
            Some(0 | 1) => Window { count: self.count.saturating_add(more), ..self },
            _ => Window { period, count: more },
        }
    }
}

impl Speed {
    pub(crate) fn record(&mut self, consumed: Consumption) {
        let decayed = |sum: u64, more| (sum - sum / SPEED_DECAY).saturating_add(more);
        self.pixel_steps = decayed(self.pixel_steps, consumed.pixel_steps);
        self.engine_us = decayed(self.engine_us, consumed.engine_us);
    }
}

impl Usage {
    /// Counts the totals of all days.
    pub fn rows(&self) -> usize {
        self.days.values().map(OrdMap::len).sum()
    }

    pub(crate) fn record(&mut self, day: u64, tenant: &Arc<str>, totals: &Totals) {
        let tenants = self.days.entry(day).or_default();
        let is_new = !tenants.contains_key(tenant);
        let is_beyond = is_new && tenants.len() >= DAY_TENANTS_MAX;
        let name = if is_beyond { OTHER_TENANTS.into() } else { Arc::clone(tenant) };
        tenants.entry(name).or_default().add(totals);
        // By count and not by age, so that one timestamp from a wrong clock erases no history.
        while is_new && (self.days.len() > DAYS_MAX || self.rows() > ROWS_MAX) {
            let oldest = *self.days.keys().next().expect("there are days");
            self.days.remove(&oldest);
        }
    }
}

impl State {
    /// Returns the usage of tenants and keys.
    pub fn usage(&self) -> &Usage {
        &self.usage
    }
}
