//! Carries out [erasures](atelier_state::erasure).
//!
//! | An erasure that… | The leader | Every member |
//! |---|---|---|
//! | covers unfinished jobs | cancels them | |
//! | covers finished jobs | lists their files, and deletes them | |
//! | covers no job | | clears its log, its files and the archive, and reports that |
//! | every member has cleared | finishes it | deletes the copies that have arrived since it cleared |
//!
//! Each step follows from the state alone, so a restart or another leader continues it.
//! The exception is the deletion of late copies, which a restart leaves to the ordinary collection.

use super::{Shared, Stage};
use atelier_artifacts::Artifacts;
use atelier_artifacts::inventory::files_of;
use atelier_backup::archive::Archiver;
use atelier_cluster::proposer::Proposer;
use atelier_ports::blob_store::ShelfError;
use atelier_ports::maintenance::Upkeep;
use atelier_ports::view::ViewHandle;
use atelier_ports::{Clock, Log, RaftStatus};
use atelier_state::erasure::{Erasure, ErasureStep, STEP_FILES_MAX, Scope};
use atelier_state::limits::FORGET_JOBS_MAX;
use atelier_state::{Cancel, Command, Digest, Job, LogIndex, Reply, State};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Between two rounds that have nothing to do, or must wait.
const PAUSE: Duration = Duration::from_millis(500);
/// A member's round walks all jobs and files, so it pauses this many times as long as that took.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The further wait after a failure.
const RETRY: Duration = Duration::from_secs(5);

struct Eraser {
    view: ViewHandle,
    status: watch::Receiver<RaftStatus>,
    proposer: Proposer,
    upkeep: Arc<dyn Upkeep>,
    artifacts: Arc<Artifacts>,
    archiver: Option<Arc<Archiver>>,
    clock: Arc<dyn Clock>,
}

/// The latest scrub of this node's log.
#[derive(Default)]
struct Scrub {
    /// The erasures that it is for, each with the entry that began it.
    erasures: BTreeMap<Scope, LogIndex>,
    /// `None` once it is done. A retry keeps the index, since each new snapshot would make a slow
    /// follower begin again.
    through: Option<LogIndex>,
}

impl Shared {
    pub(super) fn start_eraser(&self, archiver: Option<Arc<Archiver>>) {
        let eraser = Eraser {
            view: self.log.view_handle(),
            status: self.log.status(),
            proposer: self.proposer.clone(),
            upkeep: self.log.clone(),
            artifacts: self.artifacts.clone(),
            archiver,
            clock: self.outside.clock.clone(),
        };
        self.tasks.spawn_loop(Stage::Loops, "eraser", async move {
            tokio::join!(biased; eraser.lead(), eraser.clear());
        });
    }
}

impl Eraser {
    async fn lead(&self) {
        loop {
            let (state, status) = (self.view.state(), self.status.borrow().clone());
            let mut has_deleted = false;
            for (scope, erasure) in state.cluster().erasures.iter().filter(|_| status.is_leader) {
                let mut members = status.voters.iter().chain(&status.learners);
                if members.all(|member| erasure.cleared.contains(member)) {
                    self.propose(Command::erase(scope, ErasureStep::Finish(erasure.changed))).await;
                } else if erasure.cleared.is_empty() {
                    has_deleted |= self.delete_jobs(scope).await;
                }
            }
            if !has_deleted {
                self.clock.sleep(PAUSE).await;
            }
        }
    }

    /// Cancels or deletes some of the covered jobs, and returns whether that made progress.
    async fn delete_jobs(&self, scope: &Scope) -> bool {
        let state = self.view.state();
        let covered = state.jobs_in(scope).filter(|job| state.is_erased(job)).take(FORGET_JOBS_MAX);
        let (finished, unfinished): (Vec<&Job>, Vec<&Job>) =
            covered.partition(|job| job.phase.is_terminal());

        let cancel = |job: &&Job| {
            let reason = "erased by an administrator".to_owned();
            let finished_ms = self.clock.wall_ms();
            self.propose(Command::Cancel(Cancel { job: job.id(), reason, finished_ms }))
        };
        let has_cancelled = join_all(unfinished.iter().map(cancel)).await.contains(&true);
        if finished.is_empty() {
            return has_cancelled;
        }

        let files = Vec::from_iter(finished.iter().flat_map(|job| files_of(job)));
        for files in files.chunks(STEP_FILES_MAX) {
            if !self.propose(Command::erase(scope, ErasureStep::AddFiles(files.to_vec()))).await {
                return false;
            }
        }
        let jobs = finished.iter().map(|job| (job.id(), job.accepted)).collect();
        self.propose(Command::Delete(jobs)).await
    }

    async fn clear(&self) {
        let (mut scrub, mut watched) = (Scrub::default(), BTreeSet::new());
        loop {
            let begun = self.clock.now();
            let round = async {
                let state = self.view.state();
                self.delete_late_copies(&state, &mut watched).await?;
                self.clear_once(&state, &mut scrub).await
            };
            if let Err(error) = round.await {
                tracing::warn!(%error, "cannot erase data from this node yet; will retry");
                self.clock.sleep(RETRY).await;
            }
            let took = self.clock.now().saturating_sub(begun);
            self.clock.sleep((took * PAUSE_FACTOR).clamp(PAUSE, PAUSE_MAX)).await;
        }
    }

    async fn clear_once(
        &self,
        state: &State,
        scrub: &mut Scrub,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let node = self.status.borrow().node;
        let mut due = Vec::new();
        for (scope, erasure) in &state.cluster().erasures {
            let has_jobs = || state.jobs_in(scope).any(|job| state.is_erased(job));
            if !erasure.cleared.contains(&node) && !has_jobs() {
                due.push((scope, erasure, self.files_of(scope, erasure).await?));
            }
        }

        let files = BTreeSet::from_iter(due.iter().flat_map(|(.., files)| files).copied());
        let left = self.artifacts.erase(files).await?;

        if due.iter().any(|(scope, it, _)| scrub.erasures.get(*scope) != Some(&it.begun)) {
            let erasures = due.iter().map(|&(scope, it, _)| (scope.clone(), it.begun)).collect();
            *scrub = Scrub { erasures, through: Some(state.applied()) };
        }
        if let Some(through) = scrub.through {
            self.upkeep.scrub(through).await?;
            scrub.through = None;
        }

        for (scope, erasure, files) in due {
            let is_swept = self.archiver.iter().all(|it| it.has_erased(scope, erasure.begun));
            if is_swept && files.is_disjoint(&left) {
                let cleared = ErasureStep::Cleared(node, erasure.changed);
                self.propose(Command::erase(scope, cleared)).await;
            }
        }
        Ok(())
    }

    /// Erases the files of a finished erasure once more. A member that had not yet seen it may have
    /// repaired one of them onto this node, after this node had cleared it.
    async fn delete_late_copies(
        &self,
        state: &State,
        watched: &mut BTreeSet<Digest>,
    ) -> Result<(), ShelfError> {
        let listed = state.cluster().erasures.values().flat_map(|erasure| erasure.files.iter());
        let listed = BTreeSet::from_iter(listed.copied());

        let left = self.artifacts.erase(&*watched - &listed).await?;
        *watched = &listed | &left;
        Ok(())
    }

    /// A job names only the fitted copy of an input, so a tenant's erasure adds its uploads.
    async fn files_of(
        &self,
        scope: &Scope,
        erasure: &Erasure,
    ) -> Result<BTreeSet<Digest>, ShelfError> {
        let mut files = BTreeSet::from_iter(erasure.files.iter().copied());
        if scope.job.is_none() {
            let age = Duration::from_millis(self.clock.wall_ms().saturating_sub(erasure.begun_ms));
            files.extend(self.artifacts.uploads_of(&scope.tenant, age).await?);
        }
        Ok(files)
    }

    /// Returns whether a command was applied. The next round repeats one that was not.
    async fn propose(&self, command: Command) -> bool {
        let Ok((index, Reply::Done)) = self.proposer.propose(command).await else { return false };
        let mut view = self.view.clone();
        self.clock.timeout(PAUSE, view.until(|view| view.applied >= index)).await.is_some()
    }
}
