//! What one worker has used of this node, and the limits of that.
//!
//! The rates are far above what an honest worker needs. Each node counts by itself.

use super::access::Identity;
use super::allowance::{Allowance, Content};
use super::capacity::{Lane, Lanes};
use super::{LeaseKey, Service};
use atelier_artifacts::ARTIFACT_BYTES_MAX;
use atelier_engine::pool::CATALOG_BYTES_MAX;
use atelier_state::limits::{SLOTS_MAX, WORKFLOW_FILES_MAX};
use atelier_state::{ArtifactRef, Digest};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tonic::Status;

/// Requests, and apart from them the messages of `Attach`.
const REQUESTS: Rate = Rate { per_s: 2_000, burst: 4_000 };
/// Commands, apart from each lease's first offer and its first result or failure. This keeps the log
/// from filling.
const COMMANDS: Rate = Rate { per_s: 2, burst: 2 * SLOTS_MAX as u64 };
/// Bytes of images that no job's result names. They stay on disk until the next collection.
const UNUSED_BYTES: Rate = Rate { per_s: 1 << 20, burst: 1 << 30 };
/// The same for the files of workflows, of which the largest result must fit.
const UNUSED_OUTPUT_BYTES: Rate = Rate {
    per_s: UNUSED_BYTES.per_s,
    burst: UNUSED_BYTES.burst + (WORKFLOW_FILES_MAX * ARTIFACT_BYTES_MAX) as u64,
};
/// Bytes of catalogs: one of 15 MiB at each of an engine's readings.
const CATALOG_BYTES: Rate = Rate { per_s: 1 << 19, burst: 4 * CATALOG_BYTES_MAX as u64 };
/// What a small catalog counts for, which limits their number.
const CATALOG_BYTES_MIN: u64 = 1 << 20;

#[derive(Clone, Copy, Debug)]
pub(super) struct Rate {
    pub(super) per_s: u64,
    pub(super) burst: u64,
}

/// A token bucket, kept as the time at which it is full again.
#[derive(Debug, Default)]
pub(super) struct Bucket {
    full_at: Duration,
}

/// A status that is set once, and ends whatever waits for it.
#[derive(Debug, Default)]
pub(super) struct Ending(watch::Sender<Option<Status>>);

/// One worker on this node.
pub(super) struct Account {
    pub(super) identity: Identity,
    /// Set when it loses access.
    pub(super) denied: Ending,
    pub(super) lanes: Lanes<Arc<Semaphore>>,
    used: Mutex<Used>,
}

#[derive(Default)]
struct Used {
    requests: Bucket,
    messages: Bucket,
    commands: Bucket,
    unused_bytes: Bucket,
    catalog_bytes: Bucket,
    /// The watcher drops those that have ended.
    leases: BTreeMap<LeaseKey, UsedByLease>,
}

#[derive(Default)]
struct UsedByLease {
    /// With their lengths.
    images: BTreeMap<Digest, u64>,
    is_reported: bool,
    is_offered: bool,
}

impl Rate {
    fn time_of(self, tokens: u64) -> Duration {
        Duration::from_micros(tokens.saturating_mul(1_000_000) / self.per_s)
    }
}

impl Bucket {
    /// Takes tokens, or returns how long it takes until there are enough.
    pub(super) fn take(&mut self, rate: Rate, tokens: u64, now: Duration) -> Result<(), Duration> {
        let full_at = self.full_at.max(now) + rate.time_of(tokens);
        match full_at.saturating_sub(now + rate.time_of(rate.burst)) {
            Duration::ZERO => self.full_at = full_at,
            wait => return Err(wait),
        }
        Ok(())
    }

    fn refund(&mut self, rate: Rate, tokens: u64) {
        self.full_at = self.full_at.saturating_sub(rate.time_of(tokens));
    }
}

impl Ending {
    pub(super) fn end(&self, status: Status) {
        self.0.send_if_modified(|slot| slot.is_none() && slot.replace(status).is_none());
    }

    pub(super) async fn wait(&self) -> Status {
        let mut receiver = self.0.subscribe();
        let status = receiver.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
        status.expect("the sender outlives this call")
    }
}

impl Service {
    /// Returns the account of a worker whose identity has been checked.
    pub(super) fn account_of(&self, identity: Identity) -> Arc<Account> {
        let open = || {
            self.has_accounts.notify_one();
            Arc::new(Account::new(identity))
        };
        self.accounts.lock().entry(identity.node).or_insert_with(open).clone()
    }
}

impl Account {
    pub(super) fn new(identity: Identity) -> Account {
        let lanes = Lanes::new(|lane: Lane| Arc::new(Semaphore::new(lane.limits().of_one)));
        Account { identity, denied: Ending::default(), lanes, used: Mutex::default() }
    }

    pub(super) fn count_request(&self, weight: u64, now: Duration) -> Result<(), Status> {
        self.used.lock().requests.take(REQUESTS, weight, now).map_err(|_| too_many("requests"))
    }

    /// Returns how long to wait if the worker sends too fast.
    pub(super) fn count_message(&self, now: Duration) -> Result<(), Duration> {
        self.used.lock().messages.take(REQUESTS, 1, now)
    }

    /// `ends` is the current lease whose result or failure the command is.
    pub(super) fn count_command(
        &self,
        ends: Option<LeaseKey>,
        now: Duration,
    ) -> Result<(), Status> {
        let mut used = self.used.lock();
        if let Some(lease) = ends
            && !std::mem::replace(&mut used.leases.entry(lease).or_default().is_reported, true)
        {
            return Ok(());
        }
        used.commands.take(COMMANDS, 1, now).map_err(|_| too_many("commands"))
    }

    /// Counts the offer of a current lease's slot.
    pub(super) fn count_offer(&self, lease: LeaseKey, now: Duration) -> Result<(), Status> {
        let is_repeat = std::mem::replace(
            &mut self.used.lock().leases.entry(lease).or_default().is_offered,
            true,
        );
        if is_repeat { self.count_command(None, now) } else { Ok(()) }
    }

    /// Counts a file before it is stored. A repeat under a lease is free.
    pub(super) fn count_file(
        &self,
        Allowance { lease, content, files_max }: Allowance,
        (digest, bytes): (Digest, u64),
        now: Duration,
    ) -> Result<(), Status> {
        let Used { leases, unused_bytes, catalog_bytes, .. } = &mut *self.used.lock();
        if content == Content::Catalog {
            let taken = catalog_bytes.take(CATALOG_BYTES, bytes.max(CATALOG_BYTES_MIN), now);
            return taken.map_err(|_| too_many("catalogs"));
        }
        let images = &mut leases.entry(lease).or_default().images;
        if images.contains_key(&digest) {
            return Ok(());
        }
        if images.len() >= files_max {
            let text = format!("this lease has stored {files_max} files, which is its limit");
            return Err(Status::permission_denied(text));
        }
        let rate = if content == Content::Output { UNUSED_OUTPUT_BYTES } else { UNUSED_BYTES };
        let taken = unused_bytes.take(rate, bytes, now);
        taken.map_err(|_| too_many("images that no result names"))?;
        images.insert(digest, bytes);
        Ok(())
    }

    /// Returns the bytes that were counted for the images of a result, and counts them no more.
    pub(super) fn take_counted(&self, lease: LeaseKey, result: &[ArtifactRef]) -> u64 {
        let mut used = self.used.lock();
        let Some(lease) = used.leases.get_mut(&lease) else { return 0 };
        result.iter().filter_map(|it| lease.images.get_mut(&it.digest).map(std::mem::take)).sum()
    }

    /// Gives back what [`Account::take_counted`] returned, once the job has succeeded.
    pub(super) fn refund(&self, bytes: u64) {
        self.used.lock().unused_bytes.refund(UNUSED_BYTES, bytes);
    }

    pub(super) fn retain_leases(&self, is_current: impl Fn(LeaseKey) -> bool) {
        self.used.lock().leases.retain(|lease, _| is_current(*lease));
    }
}

pub(super) fn too_many(what: &str) -> Status {
    Status::resource_exhausted(format!("this worker sends too many {what}; retry later"))
}

#[cfg(test)]
mod tests {
    use super::super::access::Credential;
    use super::*;
    use atelier_state::{FencingToken, JobId};
    use tonic::Code;
    use tonic::codegen::http::{HeaderMap, HeaderValue};

    const NOW: Duration = Duration::from_secs(1);

    fn account() -> Account {
        let mut headers = HeaderMap::new();
        headers.insert(atelier_proto::metadata::WORKER, HeaderValue::from_static("9:9"));
        Account::new(Identity::of(Credential::ClusterToken, &headers).expect("an identity"))
    }

    fn lease(job: u64) -> LeaseKey {
        (JobId(job.into()), FencingToken(job))
    }

    #[test]
    fn only_the_first_end_of_a_lease_passes_when_the_commands_are_used_up() {
        let account = account();
        (0..COMMANDS.burst).for_each(|_| account.count_command(None, NOW).expect("the burst"));
        let passes = |ends, now| account.count_command(ends, now).is_ok();
        assert!(!passes(None, NOW));
        assert_eq!([1, 2, 1].map(|job| passes(Some(lease(job)), NOW)), [true, true, false]);
        assert_eq!([(); 3].map(|()| passes(None, 2 * NOW)), [true, true, false]);
    }

    #[test]
    fn the_first_offer_of_a_lease_is_free_and_so_is_its_end_afterwards() {
        let account = account();
        (0..COMMANDS.burst).for_each(|_| account.count_command(None, NOW).expect("the burst"));
        let passed = [1, 2, 1].map(|job| account.count_offer(lease(job), NOW).is_ok());
        assert_eq!(passed, [true, true, false]);
        assert!(account.count_command(Some(lease(1)), NOW).is_ok());
    }

    #[test]
    fn the_largest_result_of_a_workflow_fits_once_and_catalogs_are_counted_apart() {
        let account = account();
        let stored = |job, content, bytes: usize| {
            let allowed = Allowance { lease: lease(job), content, files_max: 65 };
            let fits = |at: &u8| {
                account.count_file(allowed, (Digest([*at; 32]), bytes as u64), NOW).is_ok()
            };
            (0..=u8::MAX).take_while(fits).count()
        };
        assert_eq!([1, 2].map(|job| stored(job, Content::Output, ARTIFACT_BYTES_MAX)), [65, 15]);
        assert_eq!(stored(0, Content::Catalog, 1), 128);
    }

    #[test]
    fn images_that_no_result_names_are_limited_across_leases() {
        let (account, digest, bytes) = (account(), Digest([1; 32]), UNUSED_BYTES.burst / 2);
        let store = |job| {
            let allowed = Allowance { lease: lease(job), content: Content::Image, files_max: 1 };
            account.count_file(allowed, (digest, bytes), NOW).map_err(|it| it.code())
        };
        assert_eq!([1, 1, 2, 3].map(store), [Ok(()), Ok(()), Ok(()), Err(Code::ResourceExhausted)]);
        let result = [ArtifactRef { digest, bytes, media_type: String::new(), holders: vec![] }];
        (0..2).for_each(|_| account.refund(account.take_counted(lease(1), &result)));
        assert_eq!([3, 4].map(store), [Ok(()), Err(Code::ResourceExhausted)]);
    }
}
