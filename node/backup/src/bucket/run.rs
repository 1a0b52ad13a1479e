//! The task that makes a node's requested and scheduled backups, one after another.

use super::layout::{BACKUPS, Catalog};
use super::{BucketBackups, BucketError, FIRST_MAX, old_layout, schedule};
use crate::SETTLE;
use crate::owner::Owner;
use bytes::Bytes;
use std::convert::Infallible;
use std::time::Duration;

/// How often the wall clock is read. Sleeping until the next backup would miss a step of that clock.
const TICK: Duration = Duration::from_secs(1);
/// The pause after a failure, or while another node's backup is awaited. It doubles up to [`REFRESH`].
const PAUSE_MIN: Duration = Duration::from_secs(5);
/// How often the bucket is listed when nothing is due.
const REFRESH: Duration = Duration::from_secs(600);
/// A follower makes a due backup when no node has been writing for this long, times its rank. The
/// leader then has no bucket, or cannot reach it.
const TAKEOVER: Duration = Duration::from_secs(120);
/// How often a node shows that it is still writing a backup.
const HEARTBEAT: Duration = Duration::from_secs(30);

/// What the task remembers between ticks. Times are of the monotonic clock.
#[derive(Default)]
struct Progress {
    /// As last read.
    catalog: Catalog,
    /// Whose catalog it is.
    owner: Option<Owner>,
    /// Whether a backup was due, and whether this node led, at the last tick.
    seen: (bool, bool),
    next_check: Duration,
    pause: Duration,
    /// While a follower awaits a backup: the size of the heartbeats, and since when.
    unchanged: Option<(u64, Duration)>,
}

impl BucketBackups {
    pub(super) async fn make_all(&self) -> Infallible {
        let clock = &self.parts.clock;
        let settled = clock.now() + SETTLE.min(Duration::from_secs(self.settings.every_s));
        let (mut progress, mut requests) = (Progress::default(), self.requests.subscribe());
        clock.settled().await;
        loop {
            let request = requests.borrow_and_update().next();
            if let Some((ticket, is_full)) = request {
                let made = self.make(&mut progress.catalog, is_full).await;
                let made = made.map_err(|error| error.to_string());
                self.report(&progress.catalog, made.as_ref().err().cloned());
                progress.next_check = clock.now() + PAUSE_MIN;
                self.requests.send_modify(|requests| requests.finish(ticket, made));
                continue;
            }
            // A new cluster gets its model first, which may have to be downloaded.
            let may_start = progress.catalog.newest().is_some()
                || clock.now() >= settled && (!self.awaits_model() || clock.now() >= FIRST_MAX / 2);
            self.tick(&mut progress, may_start).await;
            clock.timeout(TICK, requests.changed()).await;
        }
    }

    async fn tick(&self, progress: &mut Progress, may_start: bool) {
        let seen = (may_start && self.is_due(&progress.catalog), self.leads());
        let (was_seen, owner) = (std::mem::replace(&mut progress.seen, seen) == seen, self.owner());
        if std::mem::replace(&mut progress.owner, owner) != owner || !was_seen && seen.0 {
            (progress.next_check, progress.pause) = (Duration::ZERO, Duration::ZERO);
        }
        if self.parts.clock.now() < progress.next_check {
            return;
        }
        let failure = self.check(progress, may_start).await.err().map(|error| error.to_string());
        progress.seen.0 = may_start && self.is_due(&progress.catalog);
        let pause = if failure.is_none() && !progress.seen.0 {
            (progress.pause, progress.unchanged) = (Duration::ZERO, None);
            REFRESH
        } else {
            progress.pause = (progress.pause * 2).clamp(PAUSE_MIN, REFRESH);
            progress.pause
        };
        progress.next_check = self.parts.clock.now() + pause;
        self.report(&progress.catalog, failure);
    }

    /// Reads the catalog, and makes a backup if one is due from this node.
    async fn check(&self, progress: &mut Progress, may_start: bool) -> Result<(), BucketError> {
        progress.catalog = self.catalog().await?;
        self.look_for_other_clusters().await;
        if may_start
            && self.is_due(&progress.catalog)
            && (self.leads() || self.takes_over(progress).await?)
        {
            return self.make(&mut progress.catalog, false).await.map(drop);
        }
        if self.notices.borrow().prune_failed.is_some() || self.notices.borrow().keeps_deleted {
            self.apply_retention(&progress.catalog).await;
        }
        if self.standing.borrow().failed.is_some() {
            // A listing does not show that writes work again.
            let probe = format!("{}/{}", self.activity(), self.node());
            self.store.put(&probe, Bytes::from(vec![0; 1 << 20])).await?;
            self.store.delete(&probe).await?;
        }
        Ok(())
    }

    async fn takes_over(&self, progress: &mut Progress) -> Result<bool, BucketError> {
        let mut heartbeats = self.store.list(&self.activity()).await?;
        heartbeats.extend(self.store.list(&old_layout::activity(&self.cluster)).await?);
        let bytes = heartbeats.iter().map(|it| it.bytes).sum();
        let now = self.parts.clock.now();
        let unchanged = progress.unchanged.filter(|(before, _)| *before == bytes);
        let (_, since) = *progress.unchanged.insert(unchanged.unwrap_or((bytes, now)));
        let status = self.parts.status.borrow();
        let rank = 1 + status.addresses.range(..status.node).count() as u32;
        Ok(status.follows_closely() && now.saturating_sub(since) >= TAKEOVER * rank)
    }

    /// Runs `work`, and meanwhile grows this node's heartbeat object, so that no follower takes over.
    pub(super) async fn announced<T>(&self, work: impl Future<Output = T>) -> T {
        let (name, mut count) = (format!("{}/{}", self.activity(), self.node()), 0);
        let heartbeats = async {
            loop {
                self.parts.clock.sleep(HEARTBEAT).await;
                count += 1;
                // If the bucket fails, `work` reports it.
                let _ = self.store.put(&name, Bytes::from(vec![0; count])).await;
            }
        };
        tokio::select! {
            biased;
            result = work => result,
            never = heartbeats => never,
        }
    }

    fn activity(&self) -> String {
        let folder = Catalog::folder_of(&self.cluster, self.owner().unwrap_or_default());
        format!("{BACKUPS}/{folder}/activity")
    }

    fn is_due(&self, catalog: &Catalog) -> bool {
        // A restore learns the id from a backup, and finds the kept results by it.
        let has_id = self.owner().is_some_and(|owner| owner.id != 0);
        let is_id_unrecorded = has_id && catalog.newest().is_some_and(|(_, done)| done.id() == 0);
        is_id_unrecorded || schedule::is_due(catalog, &self.settings, self.parts.clock.wall_ms())
    }

    fn leads(&self) -> bool {
        let status = self.parts.status.borrow();
        status.is_leader && status.is_led()
    }
}
