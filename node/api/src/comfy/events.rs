//! The events of a tenant's prompts that have one `client_id`, whichever node accepted them.
//!
//! Starts and ends come from the replicated state, so a stream has each once, an end follows its
//! commit, and failed attempts are not seen. Nothing is produced before the client asks for it: a
//! slow one misses progress, and never an end.
//!
//! Prompts run in parallel, but a stream tells of one at a time, as ComfyUI's does: previews name no
//! prompt, and some clients take any end for that of their prompt. The others wait for their turn.

use super::entries::{Ended, Outcome};
use super::lists::newest_ended;
use super::prompt_id::{self, Owner};
use super::{Comfy, FINISHED, Scope, UNFINISHED, replay};
use crate::error::unavailable;
use crate::jobs::notifier::{Sight, WAITS_MAX};
use crate::limits::fair_semaphore::Share;
use crate::messages::{comfy as text, errors};
use crate::results::ResultFile;
use crate::{JobWaiter, RequestContext, beside, denied};
use atelier_auth::{Denial, Rule};
use atelier_engine::pool::{NODE_STAGE_PREFIX, workflow_of};
use atelier_engine::port::{EngineStep, Preview};
use atelier_state::lists::PhaseKind;
use atelier_state::pools::Protocol;
use atelier_state::{FencingToken, Job, JobId, Lease, LogIndex, State};
use atelier_workflow::Frame;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, AbortHandle, BoxStream, FuturesUnordered, SelectAll};
use futures_util::{FutureExt, StreamExt};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Status};

/// Between two searches for new prompts, so that a busy log does not wake every socket each time.
const SEARCH_PAUSE: Duration = Duration::from_millis(50);
/// Before a worker is asked for its steps, and before it is asked again.
const STEPS_PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(500)];
/// Between two checks that this node has a leader.
const LEADER_CHECK: Duration = Duration::from_secs(10);
/// Failed checks in a row after which the client is sent to another node.
const LEADERLESS_CHECKS_MAX: u32 = 6;
/// How long a prompt keeps its turn while it waits for another attempt.
const RETRY_WAIT_MAX: Duration = Duration::from_secs(60);
/// Finished jobs of a pool that are searched for ends that a client has missed.
const SEARCHED_MAX: usize = 16_384;

/// Begins with [`PromptEvent::Remaining`], and ends only with an error.
pub type PromptEvents = BoxStream<'static, Result<PromptEvent, Status>>;

/// What a socket is sent. A `String` in first place is a prompt's id.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum PromptEvent {
    /// How many unfinished prompts the tenant has; 0 only after this client's ends.
    Remaining(usize),
    /// Its first attempt has begun, or it has ended without one.
    Started(String),
    /// A node, named by its id, has begun.
    Node(String, String),
    /// That node is at one of so many steps.
    Progress(String, String, u32, u32),
    /// An image from a worker, which has not been checked.
    Preview(Bytes),
    /// A node, named by its id, has sent a file over the socket. It comes just before the end.
    Sent(String, String, Frame, Bytes),
    /// It is in the history of every node.
    Ended(Box<Ended>),
}

/// Which jobs a stream is about.
#[derive(Clone)]
struct Filter {
    /// `None` for all ComfyUI pools.
    pool: Option<String>,
    tenant: String,
    owner: Owner,
    client_id: String,
}

struct Follower {
    comfy: Arc<Comfy>,
    context: RequestContext,
    filter: Filter,
    /// The index at which the stream began.
    opened: LogIndex,
    /// Of the tenant's newest job at the last search.
    sequence: u64,
    /// The tenant's unfinished prompts at the last search.
    unfinished: usize,
    /// The last [`PromptEvent::Remaining`].
    remaining: usize,
    leaderless_checks: u32,
    // Jobs move from `found` through `jobs` and `ended` to `ending`.
    found: VecDeque<Arc<Job>>,
    jobs: BTreeMap<JobId, Followed>,
    ended: VecDeque<Arc<Job>>,
    ending: Option<Ending>,
    /// The job whose events are sent now.
    turn: Option<JobId>,
    /// Those of `jobs` that have begun or ended, and wait for their turn.
    ready: VecDeque<JobId>,
    retry_wait: BoxFuture<'static, ()>,
    /// At most those of one change or step.
    events: VecDeque<PromptEvent>,
    changes: FuturesUnordered<BoxFuture<'static, (JobId, Sight)>>,
    steps: SelectAll<BoxStream<'static, (JobId, EngineStep)>>,
    denial: BoxFuture<'static, Denial>,
    search: BoxFuture<'static, ()>,
    replay: BoxFuture<'static, ()>,
    leader_check: BoxFuture<'static, ()>,
}

struct Followed {
    /// As it was last seen.
    job: Arc<Job>,
    /// Whether its start has been sent.
    is_started: bool,
    is_over: bool,
    attempt: Option<Attempt>,
    /// A node that shuts down waits for the job.
    _waiter: JobWaiter,
    _share: Share,
}

/// The end of a prompt, and the files that are sent before it, each with its node.
struct Ending {
    ended: Ended,
    files: VecDeque<(String, Frame, ResultFile)>,
    /// The response budget of the file that is being sent.
    room: Option<Share>,
}

struct Attempt {
    token: FencingToken,
    /// The running node.
    node: String,
    steps: AbortHandle,
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.steps.abort();
    }
}

impl Comfy {
    /// Streams the events of every prompt with a `client_id` that is unfinished or submitted from
    /// now on, and the ends that the client may have missed. An empty `pool` stands for all,
    /// because Dify drops the path from its socket's URL.
    ///
    /// # Errors
    /// As [`Comfy::count_prompts`]. The stream fails when its caller loses access, and when this
    /// node shuts down or has had no leader for a minute.
    pub async fn follow_prompts(
        self: &Arc<Self>,
        context: &RequestContext,
        pool: &str,
        client_id: &str,
    ) -> Result<PromptEvents, Status> {
        self.requests.check_stays()?;
        self.settled.start(self);
        let pool = if pool.is_empty() { None } else { Some(self.scope(context, pool).await?.pool) };
        let (tenant, owner) = (context.tenant_of("").to_owned(), Owner::of(context));
        let filter = Filter { pool, tenant, owner, client_id: client_id.to_owned() };
        let state = self.current_state(context).await?;
        let (opened, unfinished) = (state.applied(), filter.count(&state));
        let sequence = filter.newest_sequence(&state);
        let turn = self.requests.reading.lists.of(&context.principal.client).wait().await;
        let walker = filter.clone();
        let found = beside(move || walker.accepted_after(&state, &UNFINISHED, 0)).await?;
        drop(turn);
        let rule = Rule::of_http("GET", "/ws").expect("the table has it");
        let identity = context.principal.identity.clone();
        let follower = Follower {
            comfy: self.clone(),
            context: context.clone(),
            filter,
            opened,
            sequence,
            unfinished,
            remaining: unfinished,
            leaderless_checks: 0,
            found: found.into(),
            jobs: BTreeMap::new(),
            ended: VecDeque::new(),
            ending: None,
            turn: None,
            ready: VecDeque::new(),
            retry_wait: std::future::pending().boxed(),
            events: [PromptEvent::Remaining(unfinished)].into(),
            changes: FuturesUnordered::new(),
            steps: SelectAll::new(),
            denial: self.authenticator.clone().until_denied(identity, rule).boxed(),
            search: std::future::ready(()).boxed(),
            replay: self.clock.sleep(replay::HOLD),
            leader_check: self.clock.sleep(LEADER_CHECK),
        };
        let next = |mut follower: Follower| async move {
            let event = follower.context.clone().run(follower.next()).await?;
            Ok(Some((event, follower)))
        };
        Ok(stream::try_unfold(follower, next).boxed())
    }

    async fn ending_of(&self, job: &Job) -> Result<Ending, Status> {
        let (ended, mut files) = (self.describe_end(job).await?, VecDeque::new());
        if let Outcome::Succeeded(_) = ended.outcome {
            let manifest = self.results.manifest_of(job).await?;
            files.extend(manifest.results().into_iter().enumerate().filter_map(|(at, file)| {
                Some((file.node.clone(), file.frame?, ResultFile::of_job(job, &manifest, at)?))
            }));
        }
        Ok(Ending { ended, files, room: None })
    }
}

impl Follower {
    async fn next(&mut self) -> Result<PromptEvent, Status> {
        loop {
            if let Some(denial) = (&mut self.denial).now_or_never() {
                return Err(denied(denial));
            }
            if let Some(event) = self.events.pop_front() {
                return Ok(event);
            }
            if let Some(ending) = self.ending.take() {
                return self.continue_ending(ending).await;
            }
            if let Some(job) = self.ended.pop_front() {
                self.ending =
                    Some(self.comfy.patiently(&self.context, || self.comfy.ending_of(&job)).await?);
                continue;
            }
            if let Some(job) = self.found.pop_front() {
                self.follow(job)?;
                tokio::task::coop::consume_budget().await;
                continue;
            }
            if self.turn.is_none()
                && let Some(job) = self.ready.pop_front()
            {
                self.turn = Some(job);
                self.narrate(job);
                continue;
            }
            let remaining = self.unfinished.max(self.jobs.len());
            if std::mem::replace(&mut self.remaining, remaining) != remaining {
                return Ok(PromptEvent::Remaining(remaining));
            }
            self.wait().await?;
        }
    }

    async fn continue_ending(&mut self, mut ending: Ending) -> Result<PromptEvent, Status> {
        let Some((node, frame, file)) = ending.files.pop_front() else {
            return Ok(PromptEvent::Ended(Box::new(ending.ended)));
        };
        let (comfy, context) = (&self.comfy, &self.context);
        drop(ending.room.take());
        ending.room =
            Some(comfy.patiently(context, || comfy.requests.room_for(file.memory_bytes())).await?);
        let content = comfy.patiently(context, || comfy.results.read_whole(context, &file)).await?;
        let event = PromptEvent::Sent(ending.ended.prompt.id.clone(), node, frame, content);
        self.ending = Some(ending);
        Ok(event)
    }

    async fn wait(&mut self) -> Result<(), Status> {
        let mut closing = self.comfy.closing.clone();
        let closing = async move { closing.wait_for(|is_closing| *is_closing).await.is_ok() };
        tokio::select! {
            biased;
            denial = &mut self.denial => return Err(denied(denial)),
            Some((job, sight)) = self.changes.next() => self.examine(job, sight),
            _ = closing => return Err(unavailable(errors::node_shutting_down(), None)),
            () = &mut self.search => self.search(),
            () = &mut self.retry_wait => self.end_turn(),
            () = &mut self.replay => self.replay().await?,
            () = &mut self.leader_check => self.check_leader()?,
            Some((job, step)) = self.steps.next() => self.report(job, step),
        }
        Ok(())
    }

    fn search(&mut self) {
        let mut view = self.comfy.replica.watch();
        let state = view.get_and_mark_seen().state;
        self.found.extend(self.filter.accepted_after(&state, &PhaseKind::ALL, self.sequence));
        self.sequence = self.sequence.max(self.filter.newest_sequence(&state));
        self.unfinished = self.filter.count(&state);
        let pause = self.comfy.clock.sleep(SEARCH_PAUSE);
        self.search = Box::pin(async move {
            pause.await;
            if view.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        });
    }

    fn follow(&mut self, job: Arc<Job>) -> Result<(), Status> {
        let (id, notifier) = (job.id(), &self.comfy.notifier);
        let too_many = || text::socket_follows_too_many(WAITS_MAX).status(Code::ResourceExhausted);
        let share =
            notifier.waits.of(&self.context.principal.client).take(1).ok_or_else(too_many)?;
        let sight = notifier.watch(id, &self.comfy.replica.view());
        let waiter = self.comfy.jobs.prompt_waiter(&id.to_string());
        // An earlier socket was sent the start of the first one that runs.
        let is_first = self.turn.is_none() && self.ready.is_empty();
        let is_started = is_first && job.accepted <= self.opened && job.leases > 0;
        let followed = Followed {
            job,
            is_started,
            is_over: false,
            attempt: None,
            _waiter: waiter,
            _share: share,
        };
        self.jobs.insert(id, followed);
        self.examine(id, sight);
        Ok(())
    }

    fn examine(&mut self, id: JobId, mut sight: Sight) {
        let Some(followed) = self.jobs.get_mut(&id) else { return };
        let state = self.comfy.replica.state();
        // After a purge, another tenant may use the id.
        let current = state.job_shared(id).filter(|job| job.accepted == followed.job.accepted);
        followed.is_over = current.is_none_or(|job| job.phase.is_terminal());
        if let Some(job) = current {
            followed.job = job.clone();
        }

        let has_news = followed.is_over || followed.job.lease().is_some();
        if !followed.is_over {
            self.changes.push(Box::pin(async move {
                sight.changed().await;
                (id, sight)
            }));
        }
        if self.turn == Some(id) {
            self.narrate(id);
        } else if has_news && !self.ready.contains(&id) {
            self.ready.push_back(id);
        }
    }

    /// Brings the client up to date with the job whose turn it is.
    fn narrate(&mut self, id: JobId) {
        let Some(mut followed) = self.jobs.remove(&id) else { return self.end_turn() };
        if !std::mem::replace(&mut followed.is_started, true) {
            self.events.push_back(PromptEvent::Started(prompt_id::of(&followed.job)));
        }
        if followed.is_over {
            self.ended.push_back(followed.job);
            return self.end_turn();
        }

        let lease = followed.job.lease();
        if lease.map(|it| it.token) != followed.attempt.as_ref().map(|it| it.token) {
            followed.attempt = lease.map(|lease| self.follow_steps(id, lease));
        }
        self.retry_wait = match lease {
            Some(_) => std::future::pending().boxed(),
            None => self.comfy.clock.sleep(RETRY_WAIT_MAX),
        };
        self.jobs.insert(id, followed);
    }

    fn end_turn(&mut self) {
        self.turn = None;
        self.retry_wait = std::future::pending().boxed();
    }

    fn follow_steps(&mut self, job: JobId, lease: &Lease) -> Attempt {
        let (progress, token, node) = (self.comfy.progress.clone(), lease.token, lease.node);
        let (clock, [first, again]) = (self.comfy.clock.clone(), STEPS_PAUSES);
        let pauses = stream::iter([first]).chain(stream::repeat(again));
        let opens = pauses.then(move |pause| clock.sleep(pause));
        let steps = opens.flat_map(move |()| progress.follow(job, token, node, true));
        let (steps, handle) = stream::abortable(steps.map(move |step| (job, step)));
        self.steps.push(steps.boxed());
        Attempt { token, node: String::new(), steps: handle }
    }

    fn report(&mut self, job: JobId, step: EngineStep) {
        let Some(Followed { job, attempt: Some(attempt), .. }) = self.jobs.get_mut(&job) else {
            return;
        };
        // Some clients would take an empty id for the end.
        let node = step.stage.strip_prefix(NODE_STAGE_PREFIX).filter(|it| !it.is_empty());
        let (Some(node), id) = (node, prompt_id::of(job)) else { return };
        if attempt.node != node {
            node.clone_into(&mut attempt.node);
            self.events.push_back(PromptEvent::Node(id.clone(), node.to_owned()));
        }
        if step.steps > 0 {
            self.events.push_back(PromptEvent::Progress(
                id,
                node.to_owned(),
                step.step,
                step.steps,
            ));
        }
        if step.preview.is_some() {
            self.events.push_back(PromptEvent::Preview(Preview::into_bytes(step.preview)));
        }
    }

    async fn replay(&mut self) -> Result<(), Status> {
        self.replay = std::future::pending().boxed();
        let (comfy, filter, opened) = (self.comfy.clone(), self.filter.clone(), self.opened);
        let followed = Vec::from_iter(self.jobs.values().map(|it| it.job.clone()));
        let _turn = comfy.requests.reading.lists.of(&self.context.principal.client).wait().await;
        let (state, now_ms) = (comfy.replica.state(), comfy.clock.wall_ms());
        let walk = move || {
            let mut jobs = filter.ended_recently(&state, now_ms);
            jobs.extend(followed);
            replay::missed(jobs, opened, now_ms)
        };
        let mut missed = beside(walk).await?;
        missed.retain(|job| comfy.delivered.get(&job.id()).is_none());
        self.ended.extend(missed);
        Ok(())
    }

    fn check_leader(&mut self) -> Result<(), Status> {
        self.leader_check = self.comfy.clock.sleep(LEADER_CHECK);
        let is_led = self.comfy.replica.log.status().borrow().is_led();
        self.leaderless_checks = if is_led { 0 } else { self.leaderless_checks + 1 };
        match self.leaderless_checks < LEADERLESS_CHECKS_MAX {
            true => Ok(()),
            false => Err(self.comfy.replica.may_be_stale()),
        }
    }
}

impl Filter {
    fn scopes(&self, state: &State) -> Vec<Scope> {
        let pools = state.pools().filter(|(name, pool)| {
            pool.protocol == Protocol::ComfyUi && self.pool.as_deref().is_none_or(|it| it == *name)
        });
        let (tenant, owner) = (&self.tenant, self.owner);
        pools.map(|(name, _)| Scope { pool: name.into(), tenant: tenant.clone(), owner }).collect()
    }

    fn count(&self, state: &State) -> usize {
        self.scopes(state).iter().map(|scope| scope.select(state, &UNFINISHED).count()).sum()
    }

    fn newest_sequence(&self, state: &State) -> u64 {
        let newest =
            |it: &Scope| it.select(state, &PhaseKind::ALL).accepted_before(u64::MAX).next();
        self.scopes(state).iter().filter_map(newest).map(|job| job.sequence).max().unwrap_or(0)
    }

    /// Lists the client's jobs after a sequence number, the oldest first.
    fn accepted_after(&self, state: &State, phases: &[PhaseKind], sequence: u64) -> Vec<Arc<Job>> {
        let mut jobs = Vec::new();
        for scope in self.scopes(state) {
            let newest = scope.select(state, phases).accepted_before(u64::MAX);
            let later = newest.take_while(|job| job.sequence > sequence);
            jobs.extend(later.filter_map(|job| self.of_client(state, job)));
        }
        jobs.sort_by_key(|job| job.sequence);
        jobs
    }

    fn ended_recently(&self, state: &State, now_ms: u64) -> Vec<Arc<Job>> {
        let mut jobs = Vec::new();
        for scope in self.scopes(state) {
            let newest = newest_ended(state, &scope, &FINISHED).take(SEARCHED_MAX);
            let recent =
                newest.filter(|job| now_ms.saturating_sub(job.finished_ms) < replay::AGE_MS_MAX);
            jobs.extend(recent.filter_map(|job| self.of_client(state, job)));
        }
        jobs
    }

    fn of_client(&self, state: &State, job: &Job) -> Option<Arc<Job>> {
        let workflow = workflow_of(&job.submit.kind, &job.submit.parameters)?;
        (workflow.client_id == self.client_id).then(|| state.job_shared(job.id()).cloned())?
    }
}
