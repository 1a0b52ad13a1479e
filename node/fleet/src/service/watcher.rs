//! The one task that follows the view for all workers of this node.
//!
//! An entry costs it only the leases that have changed. All that depends on time is checked in one
//! pass over the workers, so none has a timer.

use super::access::{leased_job, shutting_down};
use super::{Service, allowance};
use std::convert::Infallible;
use std::time::Duration;
use tonic::Status;

/// Between two passes. A key that is revoked or expires works for at most so much longer.
const PASS_INTERVAL: Duration = Duration::from_millis(250);

/// Ends every session when the watcher stops.
struct Stopping<'a>(&'a Service);

impl Service {
    /// Runs until the log stops. A node without workers does no work.
    pub(super) async fn watch(&self) {
        let _stopping = Stopping(self);
        loop {
            self.has_accounts.notified().await;
            let passes = async {
                while self.check_workers() {
                    self.parts.clock.sleep(PASS_INTERVAL).await;
                }
            };
            tokio::select! {
                biased;
                () = passes => {}
                () = self.wake_leaseholders() => return,
                never = self.wake_all_for_new_addresses() => match never {},
            }
        }
    }

    /// Returns when the log has stopped.
    async fn wake_leaseholders(&self) {
        let mut view = self.view.clone();
        let mut before = view.get_and_mark_seen().state;
        // A session may have sent its first part from an earlier state.
        self.sessions.lock().values().for_each(|session| session.wake.notify_one());
        while view.changed().await.is_ok() {
            let state = view.get_and_mark_seen().state;
            let changed = state.changed_leaseholders(&before);
            before = state;
            let sessions = self.sessions.lock();
            changed.iter().filter_map(|it| sessions.get(it)).for_each(|it| it.wake.notify_one());
        }
    }

    async fn wake_all_for_new_addresses(&self) -> Infallible {
        let mut status = self.status.clone();
        loop {
            let known = status.borrow().addresses.clone();
            if status.wait_for(|status| status.addresses != known).await.is_err() {
                // The sessions end with the view, or at the next pass.
                std::future::pending::<!>().await;
            }
            self.sessions.lock().values().for_each(|session| session.wake.notify_one());
        }
    }

    /// Ends what must not go on, and returns whether any worker is left.
    fn check_workers(&self) -> bool {
        let (clock, lease) = (&self.parts.clock, self.parts.liveness.lease());
        let (now, now_ms) = (clock.now(), clock.wall_ms());
        let mut accounts = self.accounts.lock();
        // Read under the lock, so that no account is newer than this state.
        let state = self.state();
        accounts.retain(|worker, account| {
            if let Err(status) = account.identity.check(&state, now_ms) {
                account.denied.end(status);
                return false;
            }
            account.retain_leases(|lease| {
                leased_job(&state, *worker, lease).is_ok()
                    || allowance::probing(&state, *worker) == Some(lease)
            });
            true
        });
        let has_workers = !accounts.is_empty();
        drop(accounts);
        match self.current_state() {
            Ok(_) => self.sessions.lock().values().for_each(|it| it.check_silence(now, lease)),
            Err(status) => self.end_sessions(&status),
        }
        has_workers
    }

    fn end_sessions(&self, status: &Status) {
        self.sessions.lock().values().for_each(|session| session.ending.end(status.clone()));
    }
}

impl Drop for Stopping<'_> {
    fn drop(&mut self) {
        self.0.end_sessions(&shutting_down());
    }
}
