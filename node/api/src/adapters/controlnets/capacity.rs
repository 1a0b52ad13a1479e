//! Refuses ControlNets that fit in no worker's memory.
//!
//! Only what is certain is refused. While a worker is starting or has not reported its memory, the
//! job is accepted, and the engine checks it together with the image's size.

use crate::adapters::Adapters;
use crate::messages::errors;
use atelier_state::capacity::WorkerMemory;
use atelier_state::registry::Blob;
use tonic::{Code, Status};

impl Adapters {
    pub(super) async fn check_capacity(&self, files: &[Blob]) -> Result<(), Status> {
        let state = self.replica.state();
        let workers = state.image_workers();
        let reported = workers.map(|(id, node)| state.worker_memory(id).filter(|_| node.slots > 0));
        let Some(capacities) = reported.collect::<Option<Vec<_>>>() else { return Ok(()) };
        // No weight takes less than two bits in a file.
        let at_most = files.iter().map(|file| 4 * file.bytes).sum();
        if shortfall(&capacities, at_most).is_none() {
            return Ok(());
        }
        let mut weights = 0;
        for file in files {
            // A file that is still being fetched counts as F32.
            let net = self.check_controlnet_file(*file).await;
            weights += net.map_or(file.bytes / 4, |net| net.weights());
        }
        shortfall(&capacities, weights).map_or(Ok(()), |(needed, available)| {
            let gigabytes = |bytes: u64| format!("{:.2}", bytes as f64 / 1e9);
            let message =
                errors::controlnet_exceeds_memory(gigabytes(needed), gigabytes(available));
            Err(message.status(Code::FailedPrecondition))
        })
    }
}

/// Returns the bytes needed and available on the worker that comes closest, if none has enough.
fn shortfall(capacities: &[&WorkerMemory], weights: u64) -> Option<(u64, u64)> {
    let figures = capacities.iter().map(|capacity| {
        (weights.saturating_mul(capacity.bits_per_thousand_weights) / 8_000, capacity.spare_bytes)
    });
    let closest = figures.min_by_key(|(needed, available)| needed.saturating_sub(*available));
    closest.filter(|(needed, available)| needed > available)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_worker_with_enough_memory_in_its_own_precision_suffices() {
        let worker = |spare_bytes, bits| WorkerMemory::new("cpu", "model", spare_bytes, bits);
        let workers = [&worker(1_500, 16_000), &worker(1_000, 8_000)];
        assert_eq!(shortfall(&workers, 1_000), None);
        assert_eq!(shortfall(&workers, 1_100), Some((1_100, 1_000)));
        assert_eq!(shortfall(&[], 1_100), None, "without workers, jobs wait");
    }
}
