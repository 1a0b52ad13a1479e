//! The queue and the history. A prompt is in at least one of them, on every node.
//!
//! Both are read after catching up with the leader, so a client that misses its prompt in the queue
//! finds it in the history. For a client that reads the history first, a prompt stays in the queue
//! for a second after its end. The queue names every prompt, because n8n fails on one that is in
//! neither; only graphs are left out to limit a reply.

use super::entries::{Ended, Prompt};
use super::settled::Since;
use super::{Comfy, FINISHED, Scope, UNFINISHED, prompt_id};
use crate::limits::fair_semaphore::Share;
use crate::{RequestContext, beside};
use atelier_state::lists::PhaseKind;
use atelier_state::{Job, JobId, LogIndex, State};
use futures_util::future::join_all;
use std::cmp::Reverse;
use std::time::Duration;
use tonic::Status;

/// Entries of the history unless the client asks for another number.
const HISTORY_DEFAULT: usize = 64;
/// Entries of one page of the history, and prompts of one list that have their graph.
const ENTRIES_MAX: usize = 1_024;
/// Bytes of the graphs in one list.
const GRAPHS_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Bytes of the manifests in one page of the history; older entries are left out.
const OUTPUTS_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// How long a page waits for a manifest, before it leaves that entry to the next poll.
const OUTPUTS_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long others' prompts cannot push a caller's own out of the default page.
const OWN_MS: u64 = 120_000;
/// Finished jobs that are searched for recent ones.
const SEARCHED_MAX: usize = 16_384;

/// A tenant's unfinished prompts in a pool. It counts against the limit on lists until it is
/// dropped.
pub struct Queue {
    /// With those that have just ended.
    pub running: Vec<Prompt>,
    /// How many at the end of `running` have ended.
    ended: usize,
    /// The oldest first, with those in back-off.
    pub pending: Vec<Prompt>,
    omitted: usize,
    _turn: Share,
}

impl Queue {
    /// Returns how many prompts in the middle of `pending` are left out.
    pub fn omitted(&self) -> usize {
        self.omitted
    }

    /// Returns the running prompts that have not ended.
    pub fn unfinished_running(&self) -> &[Prompt] {
        &self.running[..self.running.len() - self.ended]
    }
}

/// Prompts that have ended. It counts against the limit on lists until it is dropped.
pub struct History {
    /// In the order of their ends.
    pub entries: Vec<Ended>,
    _turn: Share,
}

/// A part of a tenant's history.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct HistoryPage {
    /// Only this prompt.
    pub prompt_id: Option<String>,
    /// How many.
    pub max_items: Option<usize>,
    /// How many of the oldest are skipped; `None`: the page ends with the newest.
    pub offset: Option<usize>,
}

impl Comfy {
    /// Counts the unfinished prompts of the caller's tenant.
    ///
    /// # Errors
    /// As [`Pools::comfy_pool`](crate::services::Pools::comfy_pool); UNAVAILABLE if there is no leader until the deadline.
    pub async fn count_prompts(
        &self,
        context: &RequestContext,
        pool: &str,
    ) -> Result<usize, Status> {
        let scope = self.scope(context, pool).await?;
        let state = self.current_state(context).await?;
        Ok(scope.select(&state, &UNFINISHED).count())
    }

    /// Lists the unfinished prompts of the caller's tenant.
    ///
    /// # Errors
    /// As [`Comfy::count_prompts`].
    pub async fn read_prompt_queue(
        &self,
        context: &RequestContext,
        pool: &str,
    ) -> Result<Queue, Status> {
        self.read_prompt_queue_ends(context, pool, usize::MAX).await
    }

    /// As [`Comfy::read_prompt_queue`], but of the waiting prompts it may return only the `count`
    /// oldest, the `count` newest, and those that have their graph.
    ///
    /// # Errors
    /// As [`Comfy::count_prompts`].
    pub async fn read_prompt_queue_ends(
        &self,
        context: &RequestContext,
        pool: &str,
        count: usize,
    ) -> Result<Queue, Status> {
        // From the request's arrival, however long it then waits for a leader.
        let since = self.settled.since(self.clock.as_ref());
        let scope = self.scope(context, pool).await?;
        let state = self.current_state(context).await?;
        let turn = self.requests.reading.lists.of(&context.principal.client).wait().await;
        let walk = move || {
            let (running, pending) = queue_of(&state, &scope, since, count);
            let omitted = scope.select(&state, &[PhaseKind::Queued]).count() - pending.len();
            let first = running.iter().chain(&pending).take(ENTRIES_MAX);
            let first = Vec::from_iter(first.filter_map(|it| state.job_shared(it.id()).cloned()));
            let prompts = |jobs: Vec<&Job>| Vec::from_iter(jobs.into_iter().map(Prompt::of));
            let ended = running.iter().filter(|job| job.phase.is_terminal()).count();
            (prompts(running), ended, prompts(pending), omitted, first)
        };
        let (mut running, ended, mut pending, omitted, first) = beside(walk).await?;
        let jobs = first.iter().map(AsRef::as_ref);
        let prompts = Vec::from_iter(running.iter_mut().chain(&mut pending).zip(jobs));
        self.add_graphs(prompts, GRAPHS_BYTES_MAX).await;
        Ok(Queue { running, ended, pending, omitted, _turn: turn })
    }

    /// Returns an unfinished prompt of the caller's tenant, and whether it runs.
    ///
    /// # Errors
    /// As [`Comfy::count_prompts`].
    pub async fn find_unfinished_prompt(
        &self,
        context: &RequestContext,
        pool: &str,
        id: &str,
    ) -> Result<Option<(Prompt, bool)>, Status> {
        let scope = self.scope(context, pool).await?;
        let state = self.current_state(context).await?;
        let job = prompt_id::find(&state, &scope.tenant, id).filter(|it| !it.phase.is_terminal());
        Ok(job.map(|job| (Prompt::of(job), job.lease().is_some())))
    }

    /// Lists finished prompts of the caller's tenant.
    ///
    /// # Errors
    /// As [`Comfy::count_prompts`].
    pub async fn read_prompt_history(
        &self,
        context: &RequestContext,
        pool: &str,
        page: HistoryPage,
    ) -> Result<History, Status> {
        let scope = self.scope(context, pool).await?;
        let entries = match page.prompt_id.clone() {
            Some(id) => Vec::from_iter(self.history_entry(context, &scope, &id).await?),
            None => self.history_page(context, scope, page).await?,
        };
        let turn = self.requests.reading.lists.of(&context.principal.client).wait().await;
        Ok(History { entries, _turn: turn })
    }

    async fn history_entry(
        &self,
        context: &RequestContext,
        scope: &Scope,
        id: &str,
    ) -> Result<Option<Ended>, Status> {
        let finished = |state: &State| {
            prompt_id::find(state, &scope.tenant, id).filter(|it| it.phase.is_terminal()).cloned()
        };
        // An end is final, so only its absence needs the leader.
        let mut job = finished(&self.replica.state());
        if job.is_none() {
            job = finished(&self.current_state(context).await?);
        }
        let Some(job) = job else { return Ok(None) };
        let mut ended = self.patiently(context, || self.describe_end(&job)).await?;
        self.add_graphs(vec![(&mut ended.prompt, &job)], usize::MAX).await;
        Ok(Some(ended))
    }

    async fn history_page(
        &self,
        context: &RequestContext,
        scope: Scope,
        page: HistoryPage,
    ) -> Result<Vec<Ended>, Status> {
        let state = self.current_state(context).await?;
        let turn = self.requests.reading.lists.of(&context.principal.client).wait().await;
        let now_ms = self.clock.wall_ms();
        let walk = move || {
            let jobs = page_of(&state, &scope, &page, now_ms);
            Vec::from_iter(jobs.into_iter().filter_map(|it| state.job_shared(it.id()).cloned()))
        };
        let jobs = beside(walk).await?;
        drop(turn);
        let mut loads = Vec::new();
        for job in &jobs {
            loads.push(self.describe_end_soon(job));
        }
        let mut entries = Vec::from_iter(join_all(loads).await.into_iter().flatten());
        let prompts = Vec::from_iter(entries.iter_mut().map(|(it, job)| (&mut it.prompt, *job)));
        self.add_graphs(prompts, GRAPHS_BYTES_MAX).await;
        entries.sort_by_key(|(_, job)| (job.finished, job.id()));
        Ok(entries.into_iter().map(|(ended, _)| ended).collect())
    }

    async fn describe_end_soon<'a>(&self, job: &'a Job) -> Option<(Ended, &'a Job)> {
        let ended = self.clock.timeout(OUTPUTS_WAIT_MAX, self.describe_end(job)).await?;
        Some((ended.ok()?, job))
    }
}

/// Returns the running jobs and both ends of the waiting ones, each the oldest first.
fn queue_of<'a>(
    state: &'a State,
    scope: &Scope,
    since: Since,
    count: usize,
) -> (Vec<&'a Job>, Vec<&'a Job>) {
    // A cancelled prompt leaves at once: its client checks for that.
    let ended = newest_ended(state, scope, &[PhaseKind::Succeeded, PhaseKind::Failed]);
    let mut running = scope.select(state, &[PhaseKind::Leased]).oldest(usize::MAX);
    running.extend(ended.take(SEARCHED_MAX).take_while(|job| since.precedes_end_of(job)));

    let queued = scope.select(state, &[PhaseKind::Queued]);
    let mut pending = queued.oldest(count.max(ENTRIES_MAX));
    let rest = queued.count() - pending.len();
    let newest = Vec::from_iter(queued.accepted_before(u64::MAX).take(count.min(rest)));
    pending.extend(newest.into_iter().rev());
    (running, pending)
}

/// Chooses the jobs of a page: first the caller's own, then the others, each the newest first.
fn page_of<'a>(state: &'a State, scope: &Scope, page: &HistoryPage, now_ms: u64) -> Vec<&'a Job> {
    let mut count = page.max_items.unwrap_or(HISTORY_DEFAULT).min(ENTRIES_MAX);
    let mut skipped = 0;
    if let Some(offset) = page.offset {
        let rest = scope.select(state, &FINISHED).count().saturating_sub(offset);
        count = count.min(rest);
        skipped = rest - count;
    }
    let mut newest = newest_ended(state, scope, &FINISHED).skip(skipped);
    let mut jobs = Vec::from_iter(newest.by_ref().take(count));
    if page.max_items.is_none() && page.offset.is_none() {
        let recent = newest
            .take(SEARCHED_MAX)
            .take_while(|it| now_ms.saturating_sub(it.finished_ms) < OWN_MS);
        jobs.extend(recent.filter(|job| scope.owner.owns(job)).take(HISTORY_DEFAULT));
    }
    jobs.sort_by_key(|job| Reverse(scope.owner.owns(job)));
    let mut bytes = 0;
    jobs.retain(|job| {
        // A larger manifest is invalid, and is not read.
        let manifest = job.manifest().map_or(0, |it| it.bytes);
        bytes += manifest.min(atelier_workflow::MANIFEST_BYTES_MAX as u64);
        bytes <= OUTPUTS_BYTES_MAX
    });
    jobs
}

pub(super) fn newest_ended<'a>(
    state: &'a State,
    scope: &Scope,
    phases: &[PhaseKind],
) -> impl Iterator<Item = &'a Job> + use<'a> {
    scope.select(state, phases).finished_before((LogIndex(u64::MAX), JobId(0)))
}
