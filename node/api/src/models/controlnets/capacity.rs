//! Refuses ControlNets that fit in no worker's memory.
//!
//! Only what is certain is refused. While a worker is starting or does not respond, the job is
//! accepted, and the engine checks it together with the image's size.

use crate::Gateway;
use crate::messages::errors;
use atelier_engine::port::ControlNetCapacity;
use atelier_ports::Purpose;
use atelier_proto::peer::v1::GreetRequest;
use atelier_state::registry::Blob;
use futures_util::future::join_all;
use std::time::Duration;
use tokio::sync::Mutex;
use tonic::{Code, Request, Status};

/// For the workers to respond.
const TIMEOUT: Duration = Duration::from_millis(500);
/// How long their responses are used, so that a batch does not query them for each job.
const MAX_AGE: Duration = Duration::from_secs(10);

/// The capacity of every worker, or `None` if one is not known; and when that was found.
#[derive(Debug, Default)]
pub(crate) struct KnownCapacities(Mutex<Option<(Duration, Option<Vec<ControlNetCapacity>>)>>);

impl Gateway {
    pub(super) async fn check_capacity(&self, files: &[Blob]) -> Result<(), Status> {
        // No weight takes less than a byte in a file.
        let at_most = files.iter().map(|file| file.bytes).sum();
        let own = self.parts.examined.engine.as_ref().and_then(|it| it.controlnet_capacity());
        if files.is_empty() || own.is_some_and(|own| shortfall(&[own], at_most).is_none()) {
            return Ok(());
        }
        let Some(capacities) = self.capacities().await else { return Ok(()) };
        if shortfall(&capacities, at_most).is_none() {
            return Ok(());
        }
        let mut weights = 0;
        for file in files {
            // A file that is still being fetched counts as F32.
            weights += self.count_weights(*file).await.unwrap_or(file.bytes / 4);
        }
        shortfall(&capacities, weights).map_or(Ok(()), |(needed, available)| {
            let gigabytes = |bytes: u64| format!("{:.2}", bytes as f64 / 1e9);
            let message =
                errors::controlnet_exceeds_memory(gigabytes(needed), gigabytes(available));
            Err(message.status(Code::FailedPrecondition))
        })
    }

    async fn capacities(&self) -> Option<Vec<ControlNetCapacity>> {
        let mut known = self.known_capacities.0.lock().await;
        let now = self.parts.clock.now();
        if known.as_ref().is_none_or(|(at, _)| now >= *at + MAX_AGE) {
            let capacities = tokio::select! {
                capacities = self.query_capacities() => capacities,
                () = self.parts.clock.sleep(TIMEOUT) => None,
            };
            *known = Some((now, capacities));
        }
        known.as_ref()?.1.clone()
    }

    async fn query_capacities(&self) -> Option<Vec<ControlNetCapacity>> {
        let (state, status) = (self.view().state, self.raft_status());
        let query = async |node| {
            if node == status.node {
                return self.parts.examined.engine.as_ref()?.controlnet_capacity();
            }
            let peer = self.parts.leader.lines.peer(status.addresses.get(&node)?, Purpose::Control);
            let request = GreetRequest { cluster: self.cluster(), node: status.node.0 };
            peer.ok()?.greet(Request::new(request)).await.ok()?.into_inner().controlnet_capacity
        };
        let workers = state.registry().nodes.keys().copied();
        join_all(workers.map(query)).await.into_iter().collect()
    }
}

/// Returns the bytes needed and available on the worker that comes closest, if none has enough.
fn shortfall(capacities: &[ControlNetCapacity], weights: u64) -> Option<(u64, u64)> {
    let figures = capacities.iter().map(|capacity| {
        let needed = weights as f64 * f64::from(capacity.bits_per_weight) / 8.0;
        (needed as u64, capacity.available_bytes)
    });
    let closest = figures.min_by_key(|(needed, available)| needed.saturating_sub(*available));
    closest.filter(|(needed, available)| needed > available)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_worker_with_enough_memory_in_its_own_precision_suffices() {
        let worker = |available_bytes, bits_per_weight| ControlNetCapacity {
            available_bytes,
            bits_per_weight,
        };
        let workers = [worker(1_500, 16.0), worker(1_000, 8.0)];
        assert_eq!(shortfall(&workers, 1_000), None);
        assert_eq!(shortfall(&workers, 1_100), Some((1_100, 1_000)));
        assert_eq!(shortfall(&[], 1_100), None, "without workers, jobs wait");
    }
}
