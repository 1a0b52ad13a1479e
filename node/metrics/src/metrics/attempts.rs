//! Metrics of this node's attempts and their outcomes.

use super::Scrape;
use atelier_cluster::worker::Assignment;
use atelier_engine::port::Output;
use atelier_prompt::embed::size_of;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use std::time::Duration;

/// Why a job was given out, as labels.
const REASONS: [&str; 3] = ["first", "failed", "node_lost"];

pub(super) struct Attempts {
    waits: Histogram,
    begun: Family<Reason, Counter>,
    pub(super) too_large: Counter,
    images: Counter,
    pixels: Histogram,
    batch: Histogram,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Reason {
    reason: &'static str,
}

impl Attempts {
    pub(super) fn new() -> Attempts {
        let begun = Family::default();
        for reason in REASONS {
            drop(begun.get_or_create(&Reason { reason }));
        }
        Attempts {
            // From at once to most of a day.
            waits: Histogram::new(exponential_buckets(0.005, 2.0, 24)),
            begun,
            too_large: Counter::default(),
            images: Counter::default(),
            // From 128 to 2,048 pixels a side.
            pixels: Histogram::new(exponential_buckets(16_384.0, 4.0, 5)),
            batch: Histogram::new(exponential_buckets(1.0, 2.0, 5)),
        }
    }

    pub(super) fn report(&self, scrape: &mut Scrape) {
        scrape.add(
            "queue_wait_seconds",
            "Queue wait of jobs whose first attempt ran on this node, by the nodes' wall clocks",
            self.waits.clone(),
        );
        scrape.add(
            "job_attempts",
            "Attempts started on this node, by cause: the first, after a failure, or after a node was lost, restarted, drained or too small",
            self.begun.clone(),
        );
        scrape.add(
            "jobs_too_large",
            "Jobs that this node declined because they did not fit into its memory",
            self.too_large.clone(),
        );

        scrape.add("images", "Images generated on this node and its workers", self.images.clone());
        scrape.add("image_pixels", "Pixels per image generated on this node", self.pixels.clone());
        scrape.add(
            "batch_size",
            "Images per job generated on this node and its workers",
            self.batch.clone(),
        );
    }

    pub(super) fn began(&self, assignment: &Assignment, now_ms: u64) {
        let reason = match (assignment.number, assignment.failures) {
            (0 | 1, _) => "first",
            // Whether the last one failed is not told where others were lost.
            (number, failures) if failures + 1 == number => "failed",
            // A lease has no other end than its node's silence, restart or leave.
            _ => "node_lost",
        };
        self.begun.get_or_create(&Reason { reason }).inc();
        if reason == "first" {
            let waited = Duration::from_millis(now_ms.saturating_sub(assignment.submitted_ms));
            self.waits.observe(waited.as_secs_f64());
        }
    }

    pub(super) fn count_images(&self, images: u32) {
        self.images.inc_by(images.into());
        self.batch.observe(images.into());
    }

    pub(super) fn drew(&self, pictures: &[Output]) {
        self.count_images(pictures.len() as u32);
        for (width, height) in pictures.iter().filter_map(|picture| size_of(&picture.data)) {
            self.pixels.observe(f64::from(width) * f64::from(height));
        }
    }
}
