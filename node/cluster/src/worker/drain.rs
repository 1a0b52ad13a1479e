//! The worker's shutdown: it withdraws its slots, returns its leases and waits for its attempts.

use super::Supervisor;
use super::registration::Registered;
use atelier_state::ending::Ending;
use futures_util::future::{join, join_all};
use std::time::Duration;

/// The drain timeout of a worker without leases. It has nothing to lose, and there may be no
/// leader, as when all nodes stop at once.
const IDLE_DRAIN_MAX: Duration = Duration::from_millis(500);

impl Supervisor {
    pub(super) async fn drain(&mut self) {
        let node = self.settings.node;
        let (grace, timeout) = match self.has_leases() {
            false => (Duration::ZERO, IDLE_DRAIN_MAX.min(self.settings.drain)),
            true => (self.grace, self.settings.drain),
        };
        if !grace.is_zero() {
            let grace_ms = grace.as_millis();
            tracing::info!(%node, jobs = self.running.len(), grace_ms, "letting the running jobs finish");
        }

        let deadline = self.parts.clock.sleep(grace + timeout);
        let expired = join(self.hand_over_after(grace), deadline);
        tokio::select! {
            biased;
            _ = expired => tracing::warn!(%node, "not drained in time; the leader will notice"),
            () = self.return_leases() => tracing::info!(%node, "drained"),
        }

        self.registering.shutdown().await;
        self.attempts.shutdown().await;
    }

    /// Asks each running attempt to hand its job over. The attempt stops at the next step, sends its
    /// checkpoint to a peer and returns its lease. One that has its images completes instead.
    fn hand_over_after(&self, grace: Duration) -> impl Future<Output = ()> + use<> {
        let requests: Vec<_> =
            self.running.values().map(|it| it.orders.hand_over.clone()).collect();
        let grace_over = self.parts.clock.sleep(grace);

        async move {
            if !grace.is_zero() {
                grace_over.await;
            }
            for request in requests {
                request.cancel();
            }
        }
    }

    async fn return_leases(&mut self) {
        // A registration in flight could restore the slots.
        while self.registering.join_next().await.is_some() {}

        let link = &self.parts.link;
        let without_slots = self.registration.farewell();
        if let Registered::At(_, index) = self.register(without_slots).await {
            // From here on this process gets no lease, and the part shows all that it has.
            link.applied(index).await;
        }

        // Running attempts return their own leases.
        let mut revokes = Vec::new();
        let part = link.part(&[]);
        for lease in &part.leases {
            let is_own = lease.incarnation == self.registration.incarnation();
            let is_running = self.running.contains_key(&(lease.job, lease.token));
            if is_own && !is_running {
                revokes
                    .push(link.propose(Ending::returned(lease.job, lease.token).command_of(&part)));
            }
        }
        for revoked in join_all(revokes).await {
            if let Err(error) = revoked {
                tracing::warn!(node = %self.settings.node, %error, "a lease was not given back");
            }
        }

        while self.attempts.join_next().await.is_some() {}
    }
}
