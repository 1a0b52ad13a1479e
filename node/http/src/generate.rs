//! Submits a generation request, waits for its job and fetches the images.
//!
//! A call is held over an election and over a worker's death, because submitting and watching are.
//! A client that leaves takes its job along, unless it asked for the job alone; since clients that
//! lost their connection repeat the call at once, the job is given a moment first.

use super::Front;
use super::error::Problem;
use super::key_lookup::ANEW;
use super::request::Call;
use crate::messages;
use atelier_api::{Gateway, Principal, RequestContext, WatchUntil, or_default, tenant_for};
use atelier_engine::text_to_image::{GUIDANCE_DEFAULT, TextToImage};
use atelier_ports::tasks;
use atelier_proto::client::v1 as wire;
use atelier_proto::metadata::STORAGE;
use atelier_proto::peer::v1::Drawer;
use atelier_state::limits::NAME_BYTES_MAX;
use atelier_state::{CancelCause, Job, State};
use axum::http::StatusCode;
use bytes::Bytes;
use futures_util::StreamExt;
use std::time::Duration;
use tonic::{Code, Status};

/// Seeds that chance draws are below this: what every client of these dialects can write.
const SEEDS: u64 = 4_294_967_294;
/// The longest that a call is held for its pictures; then it is told the job, which goes on.
const HELD_MAX: Duration = Duration::from_secs(600);
/// Between a client's leaving and its job's end: a repeat of the call takes the job over.
const LEFT_MAX: Duration = Duration::from_secs(3);
/// Before the first repetition of a call by OpenAI's libraries.
const PAUSE_FIRST: Duration = Duration::from_millis(500);
/// For a repeated call to come here.
const ARRIVES_MAX: Duration = Duration::from_secs(1);
/// How often a job whose client left is cancelled, while nobody knows it or nobody leads: with the pauses longer
/// than a submission is held.
const CANCELS_MAX: u32 = 12;
/// Before a peer that lags, or a holder that does not answer, is asked again.
pub(super) const AGAIN: Duration = Duration::from_millis(250);
/// Questions for one picture; with the pauses about ten seconds, which is longer than an election.
const FETCHES_MAX: u32 = 40;

/// Jobs under one key that may be called off; then a repeat is refused. Filled by a client that never waits as long as a
/// picture takes.
const CALLED_OFF_MAX: u32 = 16;

/// A call for pictures, in the words of all dialects.
#[derive(Clone, Debug, Default)]
pub(super) struct Order {
    pub(super) prompt: String,
    /// 0: the model's default.
    pub(super) width: u32,
    /// 0: the model's default.
    pub(super) height: u32,
    /// 0: the model's default.
    pub(super) steps: u32,
    /// None: by chance; where the order has a key, by the key, so that a repeat is the same order.
    pub(super) seed: Option<u64>,
    pub(super) images: u32,
    pub(super) job_id: String,
    pub(super) key: Option<String>,
    /// Jobs under the key that were called off before.
    pub(super) called_off: u32,
    pub(super) tenant: String,
    pub(super) priority: Option<u32>,
    pub(super) deadline_s: u32,
    pub(super) max_runtime_s: u32,
    pub(super) guidance: Option<wire::Guidance>,
    pub(super) source: Option<wire::Source>,
    pub(super) loras: Vec<wire::Lora>,
    /// The only model version that may run it; empty: any.
    pub(super) model_version: String,
    /// What the API could not apply as sent.
    pub(super) warnings: Vec<wire::Warning>,
    /// Whether the results are archived in object storage.
    pub(super) keep: bool,
}

impl Order {
    /// Whether it leaves something to the model. Beside a picture to begin from, an open size is that one's.
    fn is_open(&self) -> bool {
        let has_size = self.source.is_some() || (self.width > 0 && self.height > 0);
        self.steps == 0 || !has_size
    }

    /// The key of its job. Each that was called off has spent one, so the next has another.
    fn unspent_key(&self) -> Option<String> {
        let key = self.key.clone()?;
        if self.called_off == 0 {
            return Some(key);
        }
        let behind = format!("{ANEW}{}", self.called_off);
        let fits = key.len() + behind.len() <= NAME_BYTES_MAX;
        Some(if fits { key } else { blake3::hash(key.as_bytes()).to_string() } + &behind)
    }
}

/// One call that waits for a job.
pub(super) struct Holder {
    front: Front,
    job_id: String,
    /// Its client knows how it went.
    told: bool,
    /// Which repetition of a call it is, from 1; 0: it is none.
    tries: u32,
}

impl Front {
    /// As [`Front::submit`], for a call that has the job from its first moment on: where `cancels` says so, a client that
    /// leaves before its job is accepted takes it along as well.
    ///
    /// # Errors
    /// As the gateway refuses.
    pub(super) async fn submit_held(
        &self,
        call: &Call,
        order: Order,
        cancels: bool,
    ) -> Result<(wire::SubmitReply, Holder), Problem> {
        let job_id = self.gateway.new_job_id().to_string();
        let has_own_key = call.header("idempotency-key").is_some();
        let mut holder = self.holder(&job_id, cancels);
        let accepted = self.submit(call, Order { job_id, ..order }).await;
        // A repeat is told another job than its own. Held before the first holder goes, a job is never nobody's.
        let held = accepted.map(|accepted| {
            // One that somebody asked for alone is not a repeated call's to end; one whose client left is, and one that a
            // proxy brings again, whose peer has died.
            let is_own = !has_own_key || !accepted.duplicate;
            let holder = self.holder(&accepted.job_id, cancels && is_own);
            (accepted, holder)
        });
        holder.told();
        held
    }

    /// Accepts an order; the call is held while there is no leader. What was called off under its key is drawn anew.
    ///
    /// # Errors
    /// As the gateway refuses, and where too many jobs under the key were called off.
    pub(super) async fn submit(
        &self,
        call: &Call,
        mut order: Order,
    ) -> Result<wire::SubmitReply, Problem> {
        loop {
            let accepted = self.submit_one(call, order.clone()).await?;
            if order.key.is_none() || !self.was_called_off(&accepted).await {
                return Ok(accepted);
            }
            order.called_off += 1;
            if order.called_off == CALLED_OFF_MAX {
                let text = messages::key_cancelled_too_often(CALLED_OFF_MAX);
                return Err(Problem::new(StatusCode::CONFLICT, "cancelled", text));
            }
        }
    }

    async fn was_called_off(&self, accepted: &wire::SubmitReply) -> bool {
        if !accepted.duplicate {
            return false;
        }
        self.gateway.catch_up_with_own_writes().await;
        let state = self.gateway.view().state;
        let job = accepted.job_id.parse().ok().and_then(|id| state.job(id));
        job.is_some_and(|job| job.cancel_cause() == Some(CancelCause::Disconnected))
    }

    async fn submit_one(&self, call: &Call, order: Order) -> Result<wire::SubmitReply, Problem> {
        match self.submit_once(call, order.clone()).await {
            // Another peer may have filled in the first one otherwise; once that is known here, both are the same.
            Err(problem) if problem.code == "idempotency_conflict" && order.is_open() => {
                self.newest_state().await;
                self.submit_once(call, order).await
            }
            submitted => submitted,
        }
    }

    async fn submit_once(&self, call: &Call, order: Order) -> Result<wire::SubmitReply, Problem> {
        let named = or_default(order.tenant.as_str(), call.tenant());
        let tenant = tenant_for(&call.identity, named).to_owned();
        let order = self.filled_in(order, &tenant).await;
        let images = order.images.max(1);
        let seed = order.seed.unwrap_or_else(|| self.seed(&order));
        let idempotency_key = order.unspent_key().unwrap_or_default();
        let Order { prompt, width, height, steps, guidance, source, loras, .. } = order;
        let size = wire::TextToImage { width, height, ..Default::default() };
        let picture =
            wire::TextToImage { prompt, steps, seed, images, guidance, source, loras, ..size };
        let priority = order.priority.map_or(0, |asked| asked + 1);
        let request = wire::SubmitRequest {
            job_id: order.job_id,
            tenant,
            idempotency_key,
            priority,
            deadline_s: order.deadline_s,
            max_runtime_s: order.max_runtime_s,
            model_version: order.model_version,
            warnings: order.warnings,
            keep: order.keep,
            parameters: Some(wire::submit_request::Parameters::TextToImage(picture)),
            ..wire::SubmitRequest::default()
        };
        Ok(self.gateway.submit_job(&call.context(), request).await?)
    }

    /// An order with the steps and the size that the model takes where they were left open: so its job says what was drawn,
    /// whatever model is loaded when somebody asks. A repeat is filled in as the first one was.
    async fn filled_in(&self, order: Order, tenant: &str) -> Order {
        if !order.is_open() {
            return order;
        }
        let first = {
            let state = self.gateway.view().state;
            let by_key = order.key.as_deref().and_then(|key| state.key_owner(tenant, key));
            let job = by_key.or_else(|| order.job_id.parse().ok()).and_then(|id| state.job(id));
            let job = job.filter(|job| *job.submit.tenant == *tenant);
            job.and_then(|job| TextToImage::decode(&job.submit.kind, &job.submit.parameters).ok())
        };
        let (width, height, steps) = match first {
            Some(first) => (first.width, first.height, first.steps),
            None => {
                let drawer = self.gateway.model_defaults().await;
                (drawer.width, drawer.height, drawer.steps)
            }
        };
        let size = match order.source {
            Some(_) => (order.width, order.height),
            None => (or_default(order.width, width), or_default(order.height, height)),
        };
        Order { width: size.0, height: size.1, steps: or_default(order.steps, steps), ..order }
    }

    fn seed(&self, order: &Order) -> u64 {
        let name = order.key.as_deref().filter(|key| !key.is_empty()).unwrap_or(&order.job_id);
        let mut bytes = [0; 8];
        if name.is_empty() {
            self.gateway.entropy().fill(&mut bytes);
        } else {
            bytes.copy_from_slice(&blake3::hash(name.as_bytes()).as_bytes()[..8]);
        }
        u64::from_be_bytes(bytes) % SEEDS
    }

    /// Notes that a call waits for a job; the job is cancelled when the last such call is dropped
    /// before its end, where that is asked for.
    pub(super) fn holder(&self, job_id: &str, cancels: bool) -> Holder {
        self.gateway.awaited().lock().enter(job_id, cancels);
        Holder { front: self.clone(), job_id: job_id.to_owned(), told: false, tries: 0 }
    }

    /// Has a repeated call take over the first of some jobs that is no other call's.
    ///
    /// A job is another's while a call waits for it, and where it was given to one at the same try or a later one: a client
    /// that lost its answer once more comes with the next try. So equal calls that are repeated together get a job each.
    /// That holds at one peer. What others have given is not known here, so calls that are repeated at several peers may
    /// take over the same job, and share its pictures.
    pub(super) fn take_over(
        &self,
        jobs: Vec<wire::SubmitReply>,
        tries: u32,
        cancels: bool,
    ) -> Option<(wire::SubmitReply, Holder)> {
        let job = {
            let mut held = self.gateway.awaited().lock();
            let job = jobs.into_iter().find(|job| held.is_free(&job.job_id, tries))?;
            held.give(&job.job_id, tries);
            held.enter(&job.job_id, cancels);
            job
        };
        let job_id = job.job_id.clone();
        let holder = Holder { front: self.clone(), job_id, told: false, tries };
        Some((job, holder))
    }

    /// Submits an order and holds its call to the end of the job. One that another peer calls off, which has not heard of
    /// this call, is begun anew.
    ///
    /// # Errors
    /// As [`Front::submit`] and [`Front::end_of`].
    pub(super) async fn draw(
        &self,
        call: &Call,
        order: &Order,
    ) -> Result<(wire::SubmitReply, wire::Job), Problem> {
        loop {
            let (accepted, holder) = self.submit_held(call, order.clone(), true).await?;
            let job = self.end_of(call, &accepted, holder).await?;
            if !self.is_called_off(&job) {
                return Ok((accepted, job));
            }
        }
    }

    /// Waits for the end of a job, over elections and changes of the worker.
    ///
    /// # Errors
    /// When this peer has held it for as long as it may while it leaves, and after [`HELD_MAX`].
    ///
    /// # Cancel safety
    /// A call that is dropped takes its job along, as its holder says.
    pub(super) async fn end_of(
        &self,
        call: &Call,
        accepted: &wire::SubmitReply,
        mut holder: Holder,
    ) -> Result<wire::Job, Problem> {
        let ended = tokio::select! {
            ended = self.ended(call, accepted) => ended,
            () = self.gateway.clock().sleep(HELD_MAX) => {
                let text = messages::job_still_running(&accepted.job_id, HELD_MAX.as_secs());
                Err(Problem::new(StatusCode::GATEWAY_TIMEOUT, "outcome_unknown", text))
            }
        };
        holder.told();
        ended.map_err(|problem| {
            let state = self.gateway.view().state;
            let job = accepted.job_id.parse().ok().and_then(|id| state.job(id));
            problem.about(&accepted.job_id, job.map_or(0, |job| job.leases))
        })
    }

    async fn ended(&self, call: &Call, accepted: &wire::SubmitReply) -> Result<wire::Job, Problem> {
        loop {
            let request = wire::WatchRequest {
                job_id: accepted.job_id.clone(),
                after_index: accepted.log_index,
                previews: false,
            };
            match last_of(&self.gateway, &call.context(), request).await {
                Ok(job) => return Ok(job),
                Err(status) if status.code() == Code::Unavailable && !self.is_closing() => {
                    self.gateway.clock().sleep(AGAIN).await;
                }
                Err(status) => return Err(status.into()),
            }
        }
    }

    /// Cancels the job of a client that left, unless it `is_shared` and others wait for it. It may
    /// still be on its way into the log.
    pub(super) async fn call_off(&self, job_id: &str, is_shared: bool) {
        let Ok(job) = job_id.parse() else { return };
        let has_ended =
            |state: State| state.job(job).is_some_and(|job: &Job| job.phase.is_terminal());
        for _ in 0..CANCELS_MAX {
            // Each time: somebody may have come back while nobody led.
            if has_ended(self.gateway.view().state)
                || (is_shared && self.gateway.has_heirs(job).await)
            {
                return;
            }
            // The client is gone, so the node cancels on its own behalf.
            let context = RequestContext::new(Principal::default()).with_timeout(LEFT_MAX);
            match self.gateway.cancel(&context, job_id, CancelCause::Disconnected).await {
                Ok(_) => {
                    tracing::info!(job = job_id, "its client left, so the job is cancelled");
                    return;
                }
                Err(status) if may_come(status.code()) => {
                    self.gateway.clock().sleep(LEFT_MAX).await;
                }
                Err(status) => {
                    tracing::debug!(job = job_id, reason = status.message(), "not cancelled");
                    return;
                }
            }
        }
    }

    /// Whether a job was cancelled only because its client disconnected.
    pub(super) fn is_called_off(&self, job: &wire::Job) -> bool {
        self.gateway.cancel_cause(job) == Some(CancelCause::Disconnected)
    }

    pub(super) fn is_closing(&self) -> bool {
        self.gateway.is_closing()
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.gateway.is_leaving()
    }

    /// The pictures of a job that succeeded, in order, with room for an answer that has them in base64.
    ///
    /// # Errors
    /// When no peer that answers has one, and where clients read as much as they may.
    pub(super) async fn pictures(
        &self,
        call: &Call,
        job: &wire::Job,
    ) -> Result<Vec<Bytes>, Problem> {
        let bytes: u64 = job.artifacts.iter().map(|artifact| artifact.bytes).sum();
        if let Some(open) = &call.open {
            let room = self.take_room(open, bytes + bytes / 2).await;
            room.map_err(|problem| problem.about(&job.job_id, job.attempts))?;
        }
        let mut pictures = Vec::new();
        for artifact in &job.artifacts {
            pictures.push(self.picture(call, &artifact.digest).await?);
        }
        Ok(pictures)
    }

    /// The bytes of an artifact, from whichever peer has them; one that died may be back soon.
    ///
    /// # Errors
    /// When no peer that answers has them.
    pub(super) async fn picture(&self, call: &Call, digest: &str) -> Result<Bytes, Problem> {
        let mut left = FETCHES_MAX;
        loop {
            left -= 1;
            match self.gateway.read_artifact(&call.context(), digest).await {
                Err(status) if status.metadata().contains_key(STORAGE) => return Err(status.into()),
                Err(status) if status.code() == Code::Unavailable && left > 0 => {
                    self.gateway.clock().sleep(AGAIN).await;
                }
                other => return Ok(other?),
            }
        }
    }

    /// What this peer's engine says of itself, where it can draw.
    pub(super) fn engine(&self) -> Option<atelier_engine::port::EngineInfo> {
        let state = self.probes.health.engine.as_ref()?.borrow().clone();
        match state {
            atelier_engine::port::EngineState::Ready(info) => info.images.and(Some(info)),
            _ => None,
        }
    }
}

/// Whether a cancel that was answered so may be taken later: the job is on its way, or nobody leads.
fn may_come(code: Code) -> bool {
    matches!(code, Code::Unavailable | Code::NotFound | Code::DeadlineExceeded)
}

/// Follows a job to its end.
async fn last_of(
    gateway: &Gateway,
    context: &RequestContext,
    request: wire::WatchRequest,
) -> Result<wire::Job, Status> {
    let mut events = gateway.watch_job(context, &request, WatchUntil::Closing).await?;
    let mut last = None;
    while let Some(event) = events.next().await {
        last = event?.job;
    }
    last.ok_or_else(|| Status::internal("expected a watch to end with its job, got nothing"))
}

/// Guidance, where the model takes it: one that was distilled does better without.
///
/// Returns `None` to leave it to the model's default, and a scale of 0 to turn it off.
pub(super) fn guidance(
    drawer: &Drawer,
    scale: Option<f64>,
    negative_prompt: &str,
) -> Option<wire::Guidance> {
    let scale = match scale {
        Some(scale) => scale as f32,
        None if drawer.guided && !negative_prompt.is_empty() => GUIDANCE_DEFAULT,
        None => return None,
    };
    Some(match drawer.guided && scale > 0.0 {
        true => wire::Guidance { scale, negative_prompt: negative_prompt.to_owned() },
        false => wire::Guidance::default(),
    })
}

/// A job that ended well.
///
/// # Errors
/// Says how it ended instead.
pub(super) fn succeeded(front: &Front, job: wire::Job) -> Result<wire::Job, Problem> {
    let id = &job.job_id;
    match job.phase() {
        wire::Phase::Succeeded => Ok(job),
        _ if front.gateway.cancel_cause(&job) == Some(CancelCause::VersionRetired) => {
            let text = messages::job_version_retired(id, front.model());
            Err(Problem::ended(StatusCode::CONFLICT, "failed_precondition", text, &job))
        }
        wire::Phase::Cancelled => {
            let text = messages::job_cancelled(id, &job.error);
            Err(Problem::ended(StatusCode::CONFLICT, "cancelled", text, &job))
        }
        _ => {
            let text = messages::job_failed(id, &job.error);
            let is_late = (1..=job.finished_ms).contains(&job.deadline_ms);
            let (status, code) = match is_late {
                true => (StatusCode::GATEWAY_TIMEOUT, "deadline_missed"),
                false => (StatusCode::INTERNAL_SERVER_ERROR, "job_failed"),
            };
            Err(Problem::ended(status, code, text, &job))
        }
    }
}

/// The longest that a client may take to call again: OpenAI's libraries double their pause at each try, up to eight seconds.
fn pause_after(tries: u32) -> Duration {
    let pause = PAUSE_FIRST * 2_u32.pow(tries.min(4));
    LEFT_MAX.max(pause + ARRIVES_MAX)
}

impl Holder {
    /// The client was told how it went, so its leaving means nothing more.
    pub(super) fn told(&mut self) {
        self.told = true;
    }

    /// Has the job be a repeated call's, as [`Front::take_over`] does.
    pub(super) fn give(&mut self, tries: u32) {
        self.tries = tries;
        self.front.gateway.awaited().lock().give(&self.job_id, tries);
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        // Where the peer leaves its clients are sent elsewhere, and find their jobs there.
        let told = self.told || self.front.is_leaving();
        let left = self.front.gateway.awaited().lock().leave(&self.job_id, told);
        let Some(leaving) = left else { return };
        let (front, job_id, pause) =
            (self.front.clone(), self.job_id.clone(), pause_after(self.tries));
        tasks::spawn(async move {
            front.gateway.clock().sleep(pause).await;
            let is_over = front.gateway.awaited().lock().is_over(&job_id, leaving);
            if is_over && !front.is_leaving() {
                front.call_off(&job_id, true).await;
            }
        });
    }
}
