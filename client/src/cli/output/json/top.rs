//! JSON output for `top`.

use serde::Serialize;

use super::job::{JobView, ProgressView};
use super::member::StatusView;
use super::queue::QueueView;

#[derive(Debug, Serialize)]
pub(crate) struct TopView {
    #[serde(flatten)]
    pub(crate) status: StatusView,
    /// Nobody leads: all of this is what the peers last knew.
    pub(crate) stale: bool,
    /// Null where nobody told.
    pub(crate) queue: Option<QueueView>,
    /// Jobs that are being drawn, newest first; not all of them where there are many.
    pub(crate) running: Vec<RunningView>,
    pub(crate) running_total: u64,
    /// Null where there is only one reading.
    pub(crate) rates: Option<RatesView>,
}

#[derive(Debug, Serialize)]
pub(crate) struct RunningView {
    #[serde(flatten)]
    pub(crate) job: JobView,
    /// Null before an attempt's first step.
    pub(crate) progress: Option<ProgressView>,
}

/// What changed between two readings, a second.
#[derive(Debug, Serialize)]
pub(crate) struct RatesView {
    /// Between the readings.
    pub(crate) seconds: f64,
    pub(crate) accepted_per_second: f64,
    pub(crate) ended_per_second: f64,
    pub(crate) entries_per_second: f64,
}
