//! Measures how long each stage of a job took. Reads no clock.
//!
//! The worker tells what it spent in each stage; what else passed between submission and result went to the
//! queue, the log and the storing of the picture.

use std::time::Duration;

use atelier_client::{Event, Progress};
use tokio::time::Instant;

use crate::cli::output::json::job::Seconds;

const ROWS: usize = 5;

/// Books time to the stage that took it.
#[derive(Clone, Debug)]
pub(crate) struct Timeline {
    submitted: Instant,
    ended: Option<Instant>,
    fetched: Instant,
    /// The newest word of the attempt that counts.
    worker: Option<Progress>,
}

impl Timeline {
    /// Begins when the job is submitted.
    pub(crate) fn new(now: Instant) -> Self {
        Self { submitted: now, ended: None, fetched: now, worker: None }
    }

    /// Takes note of an event.
    pub(crate) fn observe(&mut self, event: &Event, now: Instant) {
        // What a lost attempt spent was waited for like the queue.
        let counts = |progress: &&Progress| progress.token == event.job.token;
        self.worker = event.progress.as_ref().filter(counts).cloned();
        self.ended = event.job.phase.is_terminal().then_some(now);
        self.fetched = now;
    }

    /// Ends the book.
    pub(crate) fn finish(mut self, now: Instant) -> Self {
        self.fetched = now;
        self
    }

    fn stages(&self) -> [Duration; ROWS] {
        let ended = self.ended.unwrap_or(self.fetched);
        let worker = self.worker.as_ref();
        let [encode, denoise, decode] =
            worker.map_or([Duration::ZERO; 3], |spent| [spent.encode, spent.denoise, spent.decode]);
        let waited = ended.saturating_duration_since(self.submitted);
        let queue = waited.saturating_sub(encode + denoise + decode);
        [queue, encode, denoise, decode, self.fetched.saturating_duration_since(ended)]
    }

    pub(crate) fn seconds(&self) -> Seconds {
        let [queue, encode, denoise, decode, fetch] = self.stages().map(rounded);
        let total = rounded(self.stages().iter().sum());
        Seconds { queue, encode, denoise, decode, fetch, total }
    }

    /// Stage by stage, with the words for a person.
    pub(crate) fn rows(&self) -> [(&'static str, Duration); ROWS] {
        let [queue, encode, denoise, decode, fetch] = self.stages();
        [
            ("queue and storage", queue),
            ("encode", encode),
            ("denoise", denoise),
            ("decode", decode),
            ("fetch", fetch),
        ]
    }
}

fn rounded(time: Duration) -> f64 {
    (time.as_secs_f64() * 1_000.0).round() / 1_000.0
}
