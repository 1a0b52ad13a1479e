//! Copies from a sole voter to a learner that is down, slow, or refuses some files.

use crate::support::*;
use atelier_artifacts::{ArtifactParts, ArtifactSettings, Artifacts};
use atelier_cluster::liveness::LivenessTable;
use atelier_ports::blob_store::{MemoryShelf, Shelf, ShelfError};
use atelier_ports::{Clock, Log};
use atelier_state::command::RaiseFeatures;
use atelier_state::limits::FEATURES;
use atelier_state::{Command, Digest, JobId, NodeId, Submit};
use bytes::Bytes;
use futures_util::future::{BoxFuture, pending, ready};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// A write of this size never ends on the learner.
const ENDLESS_BYTES: usize = 300_000;
const TEST_MAX: Duration = Duration::from_secs(40);

#[tokio::test]
async fn a_file_that_is_refused_or_never_ends_delays_no_other() {
    let (pair, listener) = Pair::new().await;
    pair.learner.serve(listener);
    let mut small = pair.keep_while_learner_is_down([ENDLESS_BYTES, 1, 2, 3]).await;
    small.retain(|_, bytes| *bytes != ENDLESS_BYTES);
    let (first, _) = small.pop_first().unwrap();
    pair.disk.refused.lock().unwrap().insert(first);

    let copied = async {
        while pair.disk.list().await.unwrap().len() < small.len() {
            sleep(ms(10)).await;
        }
    };

    tokio::select! {
        () = pair.voter.clone().run_collector(CancellationToken::new()) => unreachable!(),
        copied = timeout(TEST_MAX, copied) => copied.expect("the other files are copied"),
    }
}

#[tokio::test]
async fn files_that_have_ended_a_repair_come_last_in_the_next() {
    let (pair, listener) = Pair::new().await;
    pair.learner.serve(listener);
    let files = pair.keep_while_learner_is_down(1..=5).await;
    pair.disk.refused.lock().unwrap().extend(files.keys().take(3));

    assert_eq!(pair.voter.replace_lost().await, Ok(0));
    assert_eq!(pair.voter.replace_lost().await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_dead_learner_delays_no_result_and_costs_no_timeout_for_each_file() {
    let (pair, _silent) = Pair::new().await;
    let begun = tokio::time::Instant::now();

    pair.keep_while_learner_is_down(1..=100).await;
    assert_eq!(begun.elapsed(), Duration::ZERO);

    // The survey, one copy and one probe may time out.
    assert_eq!(pair.voter.replace_lost().await, Ok(0));
    assert!(begun.elapsed() < Duration::from_secs(10), "{:?}", begun.elapsed());
}

#[tokio::test]
async fn a_job_with_a_time_limit_does_not_spend_it_on_a_slow_copy() {
    let (pair, listener) = Pair::new().await;
    pair.learner.serve(listener);
    pair.cluster.apply(Command::RaiseFeatures(RaiseFeatures { level: FEATURES }));
    pair.cluster.apply(Command::Submit(Submit { max_runtime_s: 18, ..submit(1) }));

    let kept = pair.voter.keep_output(
        Some((JobId(1), atelier_state::FencingToken(1))),
        vec![0; ENDLESS_BYTES].into(),
    );
    let kept = timeout(Duration::from_secs(18), kept).await.expect("it ends within the limit");

    assert_eq!(kept.unwrap().holders, [NodeId(1)]);
}

#[tokio::test]
async fn the_second_copy_does_not_wait_for_the_first() {
    let (pair, listener) = Pair::new().await;
    pair.learner.serve(listener);
    let shelf = Arc::new(FaultyShelf { hangs: true, ..FaultyShelf::new(pair.parts.clock.clone()) });
    let parts = ArtifactParts { shelf, ..pair.parts.clone() };
    let voter = Artifacts::new(parts, ArtifactSettings::new(CLUSTER));

    let copied = async {
        while pair.disk.list().await.unwrap().is_empty() {
            sleep(ms(10)).await;
        }
    };

    tokio::select! {
        kept = voter.keep("a result".into()) => panic!("its own disk hangs: {kept:?}"),
        copied = timeout(TEST_MAX, copied) => copied.expect("the learner has its copy"),
    }
}

struct Pair {
    parts: ArtifactParts,
    cluster: Arc<PerfectCluster>,
    voter: Arc<Artifacts>,
    learner: Arc<TestPeer>,
    disk: Arc<FaultyShelf>,
}

impl Pair {
    /// Also returns the learner's listener, which nothing serves yet.
    async fn new() -> (Pair, TcpListener) {
        let cluster = PerfectCluster::new(Leads::One(NodeId(1)));
        let clock = ScriptedClock::running(WALL_MS);
        let log = cluster.log_at(1, "http://127.0.0.1:1");

        let (listener, address) = listener().await;
        let disk = Arc::new(FaultyShelf::new(clock.clone()));
        let liveness = LivenessTable::new(LEASE);
        let learner =
            TestPeer::with(cluster.log_at(2, &address), clock.clone(), disk.clone(), liveness);

        let mut status = log.status().borrow().clone();
        status.voters = [NodeId(1)].into();
        status.learners = [NodeId(2)].into();
        let parts = ArtifactParts {
            shelf: Arc::new(MemoryShelf::new(clock.clone())),
            lines: learner.lines.clone(),
            status: watch::channel(status).1,
            view: log.view(),
            clock,
        };
        let voter = Arc::new(Artifacts::new(parts.clone(), ArtifactSettings::new(CLUSTER)));
        (Pair { parts, cluster, voter, learner, disk }, listener)
    }

    /// Stores files of these sizes, and returns them in the order of their repair.
    async fn keep_while_learner_is_down(
        &self,
        sizes: impl IntoIterator<Item = usize>,
    ) -> BTreeMap<Digest, usize> {
        let mut files = BTreeMap::new();
        for bytes in sizes {
            self.voter.set_unresponsive(&[NodeId(2)].into());
            let kept = self.voter.keep(vec![0; bytes].into()).await.unwrap();
            assert_eq!(kept.holders, [NodeId(1)]);
            files.insert(kept.digest, bytes);
        }
        self.voter.set_unresponsive(&BTreeSet::new());
        files
    }
}

struct FaultyShelf {
    stored: MemoryShelf,
    refused: Mutex<BTreeSet<Digest>>,
    hangs: bool,
}

impl FaultyShelf {
    fn new(clock: Arc<dyn Clock>) -> FaultyShelf {
        FaultyShelf { stored: MemoryShelf::new(clock), refused: Mutex::default(), hangs: false }
    }
}

impl Shelf for FaultyShelf {
    fn put(&self, digest: Digest, bytes: Bytes) -> BoxFuture<'_, Result<(), ShelfError>> {
        if self.hangs || bytes.len() == ENDLESS_BYTES {
            return Box::pin(pending());
        }
        if self.refused.lock().unwrap().contains(&digest) {
            let error = ShelfError::Medium { what: "cannot write".into(), error: "EIO".into() };
            return Box::pin(ready(Err(error)));
        }
        self.stored.put(digest, bytes)
    }

    fn get(&self, digest: Digest) -> BoxFuture<'_, Result<Option<Bytes>, ShelfError>> {
        self.stored.get(digest)
    }

    fn length(&self, digest: Digest) -> BoxFuture<'_, Result<Option<u64>, ShelfError>> {
        self.stored.length(digest)
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<(Digest, Duration)>, ShelfError>> {
        self.stored.list()
    }

    fn remove(&self, digest: Digest) -> BoxFuture<'_, Result<(), ShelfError>> {
        self.stored.remove(digest)
    }
}
