//! Carries out [erasures](atelier_state::erasure).
//!
//! | An erasure that… | The leader | Every member |
//! |---|---|---|
//! | covers unfinished jobs | cancels them | |
//! | covers finished jobs | lists their files, and deletes them | |
//! | lists files with names | drops the names that no other job needs | |
//! | covers no job | | clears its log, its files and the archive, and reports that |
//! | every member has cleared | finishes it | |
//!
//! Each step follows from the state and the disk alone, so a restart or another leader continues it.
//! No copy is stored after a member has cleared: it refuses them while the erasure lasts and for a
//! while afterwards, and the erasure lasts until their senders have cleared too.

use super::{Shared, Stage};
use atelier_artifacts::Artifacts;
use atelier_artifacts::inventory::files_of;
use atelier_backup::archive::Archiver;
use atelier_cluster::proposer::Proposer;
use atelier_ports::maintenance::Upkeep;
use atelier_ports::view::ViewHandle;
use atelier_ports::{Clock, Log, RaftStatus, tasks};
use atelier_state::erasure::{Erasure, ErasureStep, STEP_FILES_MAX, Scope};
use atelier_state::file_names::NamedFile;
use atelier_state::limits::FORGET_JOBS_MAX;
use atelier_state::{Cancel, Command, Digest, Job, LogIndex, Reply, State, features};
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
/// A scrub encodes the whole state. So it waits until no erasure has changed for as long as the
/// last scrub took, within these bounds, and a series of erasures shares one.
const QUIET_MIN: Duration = Duration::from_secs(1);
const QUIET_MAX: Duration = Duration::from_secs(10);
/// It waits at most so many times as long in all.
const QUIET_PERIODS_MAX: u32 = 30;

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
    /// The erasures that it is for, each with its [`last_secret`].
    erasures: BTreeMap<Scope, LogIndex>,
    /// `None` once it is done. A retry keeps the index, since each new snapshot would make a slow
    /// follower begin again.
    through: Option<LogIndex>,
    took: Duration,
    /// The wait before the next one.
    series: Option<Series>,
}

/// Erasures that follow each other closely.
struct Series {
    /// The last change of any erasure, and the number that this node can clear.
    progress: (LogIndex, usize),
    begun_at: Duration,
    changed_at: Duration,
}

impl Scrub {
    /// Notes the progress of a series, and returns whether a scrub may begin.
    fn has_waited(&mut self, progress: (LogIndex, usize), now: Duration) -> bool {
        let series = self.series.get_or_insert(Series { progress, begun_at: now, changed_at: now });
        if series.progress != progress {
            (series.progress, series.changed_at) = (progress, now);
        }

        let quiet = self.took.clamp(QUIET_MIN, QUIET_MAX);
        now >= (series.changed_at + quiet).min(series.begun_at + quiet * QUIET_PERIODS_MAX)
    }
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
        // The erasures whose names are dropped, each as of this change.
        let mut unnamed = BTreeMap::new();
        loop {
            let (state, status) = (self.view.state(), self.status.borrow().clone());
            unnamed.retain(|scope, _| state.cluster().erasures.contains_key(scope));

            let mut has_deleted = false;
            for (scope, erasure) in state.cluster().erasures.iter().filter(|_| status.is_leader) {
                if unnamed.get(scope) != Some(&erasure.changed) {
                    if !self.drop_names(&state, scope, erasure).await {
                        continue;
                    }
                    unnamed.insert(scope.clone(), erasure.changed);
                }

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

    /// Drops the names of a job's listed files, and returns whether none is left to drop.
    async fn drop_names(&self, state: &State, scope: &Scope, erasure: &Erasure) -> bool {
        // A tenant loses its names when its erasure begins.
        if scope.job.is_none() || state.features() < features::RECORDED_FACTS {
            return true;
        }

        let (state, tenant, erasure) =
            (state.clone(), Scope::new(scope.tenant.clone(), None), erasure.clone());
        let files = tasks::blocking(move || named_only_for(&state, &tenant, &erasure)).await;
        let files = files.expect("a walk does not panic");
        for files in files.chunks(STEP_FILES_MAX) {
            if !self.propose(Command::erase(scope, ErasureStep::DropNames(files.to_vec()))).await {
                return false;
            }
        }
        true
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
        let mut scrub = Scrub::default();
        loop {
            let begun = self.clock.now();
            if let Err(error) = self.clear_once(&self.view.state(), &mut scrub).await {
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
                due.push((scope, erasure));
            }
        }

        let needs_scrub = due
            .iter()
            .any(|(scope, it)| scrub.erasures.get(*scope) != Some(&last_secret(scope, it)));
        let last_change = state.cluster().erasures.values().map(|it| it.changed).max();
        let progress = (last_change.unwrap_or_default(), due.len());
        if needs_scrub && !scrub.has_waited(progress, self.clock.now()) {
            return Ok(());
        }
        scrub.series = None;

        let scopes = BTreeSet::from_iter(due.iter().map(|(scope, _)| (*scope).clone()));
        let sweep = self.artifacts.sweep(state, &scopes).await?;
        for (scope, files) in sweep.related {
            let files = files.into_iter().take(STEP_FILES_MAX).collect();
            self.propose(Command::erase(&scope, ErasureStep::AddFiles(files))).await;
        }

        if needs_scrub {
            scrub.erasures =
                due.iter().map(|&(scope, it)| (scope.clone(), last_secret(scope, it))).collect();
            scrub.through = Some(state.applied());
        }
        if let Some(through) = scrub.through {
            let begun = self.clock.now();
            self.upkeep.scrub(through).await?;
            (scrub.through, scrub.took) = (None, self.clock.now().saturating_sub(begun));
        }

        for (scope, erasure) in due {
            let is_swept = self.archiver.iter().all(|it| it.has_erased(scope, erasure.begun));
            if is_swept && !sweep.waiting.contains(scope) {
                let cleared = ErasureStep::Cleared(node, erasure.changed);
                self.propose(Command::erase(scope, cleared)).await;
            }
        }
        Ok(())
    }

    /// Returns whether a command was applied. The next round repeats one that was not.
    async fn propose(&self, command: Command) -> bool {
        let Ok((index, Reply::Done)) = self.proposer.propose(command).await else { return false };
        let mut view = self.view.clone();
        self.clock.timeout(PAUSE, view.until(|view| view.applied >= index)).await.is_some()
    }
}

/// Returns an erasure's files that an earlier name keeps, and that no other job of the tenant needs.
fn named_only_for(state: &State, tenant: &Scope, erasure: &Erasure) -> Vec<Digest> {
    let names = state.file_names(&tenant.tenant).into_iter().flat_map(|names| names.values());
    let named = names.filter(|file| file.used < erasure.begun).filter_map(NamedFile::digest);
    let mut files = BTreeSet::from_iter(named.filter(|file| erasure.files.contains(file)));

    let mut others = state.jobs_in(tenant).filter(|job| !state.is_erased(job));
    while !files.is_empty()
        && let Some(job) = others.next()
    {
        files_of(job).iter().for_each(|file| _ = files.remove(file));
    }
    Vec::from_iter(files)
}

/// Returns the last entry after which the log must be scrubbed for an erasure. A job's may lose names
/// at any change.
fn last_secret(scope: &Scope, erasure: &Erasure) -> LogIndex {
    if scope.job.is_some() { erasure.changed } else { erasure.begun }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds at which scrubs begin, if an erasure arrives in each of the first rounds.
    fn scrubs_of(erasures: u32) -> Vec<u64> {
        let (mut scrub, mut scrubbed, mut begun_s) = (Scrub::default(), 0, Vec::new());
        for round in 1..400 {
            let arrived = round.min(erasures);
            let progress = (LogIndex(arrived.into()), (arrived - scrubbed) as usize);
            if arrived > scrubbed && scrub.has_waited(progress, PAUSE * round) {
                (scrub.series, scrubbed) = (None, arrived);
                begun_s.push((PAUSE * round).as_secs());
            }
        }
        begun_s
    }

    #[test]
    fn a_series_of_erasures_shares_scrubs_but_cannot_put_them_off() {
        assert_eq!(scrubs_of(1), [1]);
        assert_eq!(scrubs_of(100), [30, 51]);
    }
}
