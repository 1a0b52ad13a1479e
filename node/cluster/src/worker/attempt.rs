//! Runs one attempt: runs the engine, stores its outputs and records the outcome in the log.
//!
//! Owns the way from a lease to its end. Whatever happens, the attempt ends in one of four ways:
//! Complete, a failure, Revoke, or nothing, when the lease has ended by itself. It must not decide
//! whether its answer counts: the token does.

use super::checkpointer::Checkpointer;
use super::delivery::PoolDelivery;
use super::health::{Health, Stopwatch};
use super::meter::{self, Meter};
use super::overlap::{ADVANCE_WAIT_MAX, Forecast, Turn};
use super::uploads::{FILES_AT_ONCE, Uploads};
use super::{Assignment, LeaseLink, Link, Progress, labels, verdict};
use crate::proposer::ProposeFailure;
use crate::traces::{Attempt, Tracer};
use atelier_artifacts::KeepError;
use atelier_engine::port::{
    ENGINE_EVENTS_MAX, Engine, EngineCheckpoint, EngineError, EngineEvent, EngineState, Inputs,
    Output, Work, WorkError,
};
use atelier_engine::text_to_image::{JobSpec, loras_of, pictures_of};
use atelier_ports::Clock;
use atelier_ports::model_store::ModelStore;
use atelier_state::blame::Cause;
use atelier_state::command::{Command, Complete, Revoke};
use atelier_state::job::{ArtifactRef, Digest};
use atelier_state::lease::RevokeReason;
use atelier_state::part::Part;
use atelier_state::pools::Protocol;
use atelier_state::reply::{Refusal, Reply};
use atelier_state::usage::Consumption;
use atelier_state::{Warning, features, warning};
use futures_util::future::try_join;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

/// Before an answer that did not reach the log is proposed again.
const RETRY: Duration = Duration::from_millis(200);
/// For an engine to reach its next step boundary, once its job is handed over; then the job goes
/// with the checkpoint of an earlier step.
const BOUNDARY_MAX: Duration = Duration::from_secs(3);
/// For an engine to come back to work that it has not begun; then another peer may draw it.
const AWAY_MAX: Duration = Duration::from_secs(3);

/// How long a slot stays empty after its worker has failed a job through its own fault.
const SICK_REST: Duration = Duration::from_secs(5);

/// For the state to get the defaults of a model that has just been loaded.
const DEFAULTS_WAIT_MAX: Duration = Duration::from_secs(5);
/// For the reply to an answer once its lease has ended, because that answer may be what ended it.
const REPLY_WAIT_MAX: Duration = Duration::from_secs(1);

pub(super) struct AttemptParts {
    pub(super) engine: Arc<dyn Engine>,
    pub(super) link: Arc<dyn Link>,
    pub(super) leases: Arc<dyn LeaseLink>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) tracer: Tracer,
    pub(super) health: Arc<Health>,
    pub(super) uploads: Arc<Uploads>,
    pub(super) models: Option<Arc<dyn ModelStore>>,
    /// The model that the lease was granted for.
    pub(super) model: Option<Arc<str>>,
    /// The supervisor's name for the work.
    pub(super) work: u64,
    pub(super) checkpoint_steps: u32,
    pub(super) turn: Turn,
}

/// What a running attempt is told from outside.
#[derive(Clone, Default)]
pub(super) struct Orders {
    /// The lease is gone: nothing is proposed any more.
    pub(super) stop: CancellationToken,
    /// The lease was taken back while the job goes on. Set before `stop`; whoever took it back tells the trace.
    pub(super) taken_back: CancellationToken,
    /// Stop at the next step boundary, leave the checkpoint with another peer and give the lease
    /// back. It comes too late where there are pictures.
    pub(super) hand_over: CancellationToken,
}

/// Works on a lease to its end.
pub(super) async fn run(parts: AttemptParts, assignment: Assignment, orders: Orders) {
    let begun = parts.clock.now();
    let Assignment { trace, job, number, .. } = &assignment;
    let mut trace = parts.tracer.attempt(trace.clone(), *job, *number);
    let ended = tokio::select! {
        biased;
        ended = work(&parts, &assignment, &orders, &mut trace) => ended,
        never = parts.turn.offer(&*parts.link, (*job, assignment.token)) => match never {},
    };
    let elapsed_ms = (parts.clock.now() - begun).as_millis();
    match &ended {
        Ended::Answered => tracing::info!(elapsed_ms, "attempt ends"),
        Ended::Failed(_) | Ended::Sick(_) => {
            tracing::info!(elapsed_ms, "attempt ends without a result")
        }
        Ended::TooLate(refusal) => tracing::info!(%refusal, "answer came too late"),
        Ended::Stopped => tracing::info!("attempt was stopped"),
    }
    let is_recorded = matches!(ended, Ended::Answered | Ended::Failed(_) | Ended::Sick(_));
    let is_sick = matches!(ended, Ended::Sick(_));
    if let Some(trace) = trace.filter(|_| is_recorded || !orders.taken_back.is_cancelled()) {
        trace.end(match ended {
            Ended::Answered => None,
            Ended::Failed(error) | Ended::Sick(error) => Some(error),
            Ended::TooLate(refusal) => Some(format!("the answer came too late: {refusal}")),
            Ended::Stopped => Some("the job was ended".to_owned()),
        });
    }

    // The leader gives no job to a slot whose attempt is still in the heartbeats.
    if is_sick {
        let rest = parts.clock.sleep(SICK_REST);
        drop(parts);
        orders.hand_over.run_until_cancelled(rest).await;
    }
}

/// How an attempt ended.
enum Ended {
    Answered,
    /// The log has taken that there is no result, and why.
    Failed(String),
    /// The same, and the next job would probably fail here too.
    Sick(String),
    TooLate(Refusal),
    Stopped,
}

/// Where an engine's checkpoints go, and the early outputs of a pool's job.
struct Sinks {
    teller: watch::Sender<Option<EngineCheckpoint>>,
    delivery: Option<Arc<PoolDelivery>>,
}

pub(super) fn is_of_pool(job: &Assignment) -> bool {
    Protocol::of_kind(&job.kind).is_some()
}

async fn work(
    parts: &AttemptParts,
    assignment: &Assignment,
    orders: &Orders,
    trace: &mut Option<Attempt>,
) -> Ended {
    let (mut checkpointer, teller) = Checkpointer::new(parts, assignment);
    let (committed, is_committed) = watch::channel(false);
    let lease = (assignment.job, assignment.token);
    let delivery = is_of_pool(assignment)
        .then(|| PoolDelivery::new(parts.link.clone(), parts.uploads.clone(), lease, is_committed));

    // Set once the engine has run.
    let mut consumed = None;
    let sinks = Sinks { teller, delivery: delivery.clone() };
    let drawn =
        draw(parts, assignment, orders, &mut checkpointer, sinks, trace, &mut consumed).await;
    let drawn = check_model(parts).map_err(WorkError::from).and(drawn);
    parts.clock.settled().await;
    let has_result = drawn.is_ok();
    if has_result {
        await_defaults(parts, assignment).await;
    }
    let answer = answer_to(parts, assignment, drawn, orders, &mut checkpointer, delivery).await;
    let mut answer = match answer {
        Some(complete @ Command::Complete(_))
            if parts.link.part(&[]).features >= features::FLEET =>
        {
            Command::Metered(consumed.unwrap_or_default(), Box::new(complete))
        }
        Some(answer) => answer,
        None => return Ended::Stopped,
    };
    let mut reply = conclude(parts, answer.clone(), &orders.stop).await;
    // An answer that breaks a limit would break it again.
    if let Some(Reply::Refused(Refusal::Invalid(reason))) = &reply {
        let error = WorkError::from(EngineError::Failed(format!("result was refused: {reason}")));
        answer = verdict::command(parts, assignment, &error.without_retry());
        reply = conclude(parts, answer.clone(), &orders.stop).await;
    }
    match (reply, answer) {
        (None, _) => Ended::Stopped,
        (Some(Reply::Refused(refusal)), _) => Ended::TooLate(refusal),
        (Some(_), Command::Revoke(_)) => Ended::Failed("the job was handed over".to_owned()),
        (Some(_), Command::Defer(fail, _)) if has_result || parts.health.is_breaker_open() => {
            Ended::Sick(fail.error)
        }
        (Some(_), answer) => {
            committed.send_replace(answer.failure().is_none());
            answer.failure().map_or(Ended::Answered, |(fail, _)| Ended::Failed(fail.error.clone()))
        }
    }
}

async fn draw(
    parts: &AttemptParts,
    assignment: &Assignment,
    orders: &Orders,
    checkpointer: &mut Checkpointer<'_>,
    Sinks { teller, delivery }: Sinks,
    trace: &mut Option<Attempt>,
    consumed: &mut Option<Consumption>,
) -> Result<Vec<Output>, WorkError> {
    let progress = parts.leases.progress((assignment.job, assignment.token));
    let mut away = pin!(away(parts));
    let resume = tokio::select! {
        biased;
        () = orders.stop.cancelled() => return Err(EngineError::Stopped.into()),
        () = orders.hand_over.cancelled() => return Err(EngineError::Stopped.into()),
        () = &mut away => return Err(restarted()),
        resume = checkpointer.find() => resume,
    };
    let (inputs, lora_paths) = inputs_of(parts, assignment, orders).await?;
    let (events, mut told) = mpsc::channel(ENGINE_EVENTS_MAX);
    let (work, checkpoint_steps, token) =
        (parts.work, parts.checkpoint_steps, Some(assignment.token));
    let (kind, parameters) = (assignment.kind.clone(), assignment.parameters.clone());
    let request =
        Work { work, token, kind, parameters, inputs, checkpoint_steps, resume, lora_paths };
    let (mut stopwatch, mut meter) = (Stopwatch::new(&request), Meter::start(parts.clock.now()));
    let mut forecast = Forecast::start(&parts.turn, &request, parts.clock.now());
    let mut observe = |event: EngineEvent| {
        forecast.observe(parts.clock.now(), &event);
        stopwatch.observe(parts.clock.now(), &event);
        meter.observe(&event);
        take(event, &progress, &teller, trace);
    };
    let halt = orders.stop.child_token();
    let mut drawn = match delivery {
        Some(delivery) => parts.engine.deliver(request, events, halt.clone(), delivery),
        None => parts.engine.attempt(request, events, halt.clone()),
    };
    let mut carrying = pin!(checkpointer.carry());
    let mut boundary_missed = pin!(async {
        orders.hand_over.cancelled().await;
        halt.cancel();
        parts.clock.sleep(BOUNDARY_MAX).await;
    });
    let mut has_begun = false;
    let result = loop {
        tokio::select! {
            biased;
            Some(event) = told.recv() => {
                has_begun = true;
                observe(event);
            }
            result = &mut drawn => break result,
            never = &mut carrying => match never {},
            () = &mut boundary_missed => break Err(EngineError::Stopped.into()),
            () = &mut away, if !has_begun => break Err(restarted()),
        }
    };
    // The last step and the result may have come together.
    std::iter::from_fn(|| told.try_recv().ok()).for_each(observe);
    forecast.finish(parts.clock.now(), result.is_ok());
    if let Some(times) = result.as_ref().ok().and_then(|outputs| meter.times(outputs.len())) {
        parts.leases.record_times(times);
    }
    let engine = parts.engine.ready().borrow().clone();
    let size = meter::size_of(&assignment.kind, &assignment.parameters, &engine);
    *consumed = Some(meter.finish(parts.clock.now(), size));

    // The probe that may follow needs the engine.
    drop(drawn);
    verdict::record(parts, assignment, orders, result, stopwatch).await
}

/// Rejects the result of another model than the lease names.
///
/// 1. A rollout changes the node's target, and the node begins to load the candidate.
/// 2. It is rolled back before the roster shows that, and the node gets a lease for the stable version.
/// 3. The candidate becomes ready and runs the job.
///
/// A node does not switch again while it holds the lease, so checking afterwards is enough.
fn check_model(parts: &AttemptParts) -> Result<(), EngineError> {
    let is_other = |state: &EngineState| match (state, &parts.model) {
        (EngineState::Ready(info), Some(model)) => {
            info.files.manifest.is_some() && *info.model != **model
        }
        _ => false,
    };
    match parts.engine.engines().iter().any(is_other) {
        true => Err(EngineError::Unfit("it has loaded another model version".to_owned())),
        false => Ok(()),
    }
}

/// Waits for the stored defaults of the job's model, if the job has left its size or steps to them.
/// A fast first job would otherwise succeed, and show 0 for them, before its node has reported them.
async fn await_defaults(parts: &AttemptParts, assignment: &Assignment) {
    let job = JobSpec::decode(&assignment.kind, &assignment.parameters);
    let is_open = job.is_ok_and(|job| [job.width, job.height, job.steps].contains(&0));
    let has_files = matches!(
        &*parts.engine.ready().borrow(),
        EngineState::Ready(info) if info.files.manifest.is_some()
    );
    let Some(model) = parts.model.as_deref().filter(|_| is_open && has_files) else { return };
    let mut changes = parts.link.changes();
    let stored = async {
        while expects_defaults(&parts.link.part(&[]), model) && changes.next().await.is_some() {}
    };
    parts.clock.timeout(DEFAULTS_WAIT_MAX, stored).await;
}

/// Whether a model's defaults are missing, and it is a version or is about to become the first.
fn expects_defaults(part: &Part, model: &str) -> bool {
    let becomes_first = part.registry.active.is_none() && part.may_add_model;
    part.features >= features::FLEET
        && !part.defaults.contains(model)
        && (becomes_first || part.registry.find(model).is_some())
}

/// Fetches a job's input images and weights and waits for its turn, unless the attempt is told to end.
async fn inputs_of(
    parts: &AttemptParts,
    assignment: &Assignment,
    orders: &Orders,
) -> Result<(Inputs, BTreeMap<Digest, PathBuf>), WorkError> {
    let inputs = async {
        Ok::<_, WorkError>((pictures(parts, assignment).await?, loras(parts, assignment).await?))
    };
    let turn = async {
        let reason = match parts.clock.timeout(ADVANCE_WAIT_MAX, parts.turn.wait()).await {
            Some(true) => return Ok(()),
            Some(false) => "the job before this one has failed",
            None => "the job before this one has not ended",
        };
        Err(EngineError::Unfit(reason.to_owned()).into())
    };
    tokio::select! {
        biased;
        () = orders.stop.cancelled() => Err(EngineError::Stopped.into()),
        () = orders.hand_over.cancelled() => Err(EngineError::Stopped.into()),
        ready = try_join(inputs, turn) => ready.map(|(inputs, ())| inputs),
    }
}

/// Fetches the files of a job's LoRAs and ControlNets.
async fn loras(
    parts: &AttemptParts,
    assignment: &Assignment,
) -> Result<BTreeMap<Digest, PathBuf>, WorkError> {
    let loras = loras_of(&assignment.kind, &assignment.parameters);
    let blobs: BTreeSet<_> = loras.iter().flat_map(|files| files.blobs()).collect();
    let Some(store) = parts.models.as_ref().filter(|_| !blobs.is_empty()) else {
        return Ok(BTreeMap::new());
    };
    let fetched = store.fetch(blobs.clone()).await;
    let failed = |error| WorkError::storage(format!("cannot fetch a LoRA or ControlNet: {error}"));
    fetched.map_err(failed)?;
    Ok(blobs.into_iter().map(|blob| (blob.digest, store.path(blob))).collect())
}

fn restarted() -> WorkError {
    EngineError::Unfit("it is being started again".to_owned()).into()
}

/// Returns when no engine has been ready for long.
async fn away(parts: &AttemptParts) {
    let mut state = parts.engine.ready();
    let is_loading = |state: &EngineState| matches!(state, EngineState::Loading { .. });
    loop {
        if state.wait_for(is_loading).await.is_err() {
            // It has ended, and its answer says so.
            std::future::pending::<()>().await;
        }
        let loaded = state.wait_for(|state| !is_loading(state));
        if parts.clock.timeout(AWAY_MAX, loaded).await.is_none() {
            return;
        }
    }
}

/// Fetches the pictures that a job begins from.
///
/// # Errors
/// No reachable node has one. The job waits for its holder, unless every node says that it is gone.
async fn pictures(parts: &AttemptParts, assignment: &Assignment) -> Result<Inputs, WorkError> {
    let missing = |error| match is_of_pool(assignment) {
        true => format!("cannot fetch an input: {error}"),
        false => format!("cannot fetch an input image: {error}"),
    };
    let fetch = |digest: Digest| async move {
        let lease = (assignment.job, assignment.token);
        let error = match parts.leases.fetch_image(lease, digest).await {
            Ok(bytes) => return Ok((digest, bytes)),
            Err(error) => WorkError::storage(missing(error)),
        };
        match parts.leases.is_lost(lease, digest).await {
            true => Err(error.caused_by(Cause::Request)),
            false => Err(error),
        }
    };
    let digests = pictures_of(&assignment.kind, &assignment.parameters);
    stream::iter(digests).map(fetch).buffered(FILES_AT_ONCE).try_collect().await.map(Inputs)
}

fn take(
    event: EngineEvent,
    progress: &Progress,
    teller: &watch::Sender<Option<EngineCheckpoint>>,
    trace: &mut Option<Attempt>,
) {
    match event {
        EngineEvent::Step(step) => {
            let (image, steps) = (step.image, step.steps);
            tracing::trace!(stage = step.stage, image, step = step.step, steps, "step");
            if let Some(trace) = trace {
                trace.step(&step);
            }
            progress(step);
        }
        EngineEvent::Checkpoint(checkpoint) => {
            teller.send_replace(Some(checkpoint));
        }
    }
}

/// Turns what the engine answered into what the log shall hear; nothing where the lease is gone.
async fn answer_to(
    parts: &AttemptParts,
    assignment: &Assignment,
    drawn: Result<Vec<Output>, WorkError>,
    orders: &Orders,
    checkpointer: &mut Checkpointer<'_>,
    delivery: Option<Arc<PoolDelivery>>,
) -> Option<Command> {
    let error = match drawn {
        Ok(mut pictures) => {
            // The checkpointer labels the built-in engine's images, as it stores them.
            if is_of_pool(assignment) {
                for file in &mut pictures {
                    labels::apply(&*parts.link, file).await;
                }
            }
            let warnings = engine_warnings(parts, &pictures);
            let stored = async {
                match delivery {
                    Some(delivery) => delivery.finish(pictures).await,
                    None => checkpointer.finish(pictures).await,
                }
            };
            let kept = tokio::select! {
                biased;
                () = orders.stop.cancelled() => return None,
                kept = stored => kept,
            };
            return Some(answer_with(parts, assignment, kept, warnings));
        }
        Err(error) => error,
    };
    match &error.error {
        EngineError::Stopped if orders.hand_over.is_cancelled() && !orders.stop.is_cancelled() => {
            tokio::select! {
                biased;
                () = orders.stop.cancelled() => return None,
                () = checkpointer.hand_over() => {}
            }
            Some(revoke(assignment))
        }
        EngineError::Stopped => {
            tracing::info!("attempt was stopped");
            None
        }
        EngineError::Unfit(reason) => {
            tracing::warn!(reason, "the job returns to the queue");
            Some(revoke(assignment))
        }
        _ => {
            let cause = error.cause.code();
            match error.cause {
                Cause::Capacity if is_of_pool(assignment) => {
                    tracing::info!(%error, cause, "declined; another worker may run the job");
                }
                Cause::Capacity => tracing::info!(%error, cause, "the job is too large here"),
                _ => tracing::warn!(%error, cause, is_final = error.is_final, "attempt failed"),
            }
            // For the next attempt, here or elsewhere. No node can fetch it from an ephemeral worker.
            if !error.is_final && parts.link.part(&[]).is_ephemeral {
                orders.stop.run_until_cancelled(checkpointer.hand_over()).await;
            } else if !error.is_final {
                checkpointer.settle().await;
            }
            Some(verdict::command(parts, assignment, &error))
        }
    }
}

/// Returns the warnings of the engine and of its model, or none while some node could not store them.
fn engine_warnings(parts: &AttemptParts, images: &[Output]) -> Vec<Warning> {
    let part = parts.link.part(&[]);
    if part.features < features::WARNINGS {
        return Vec::new();
    }

    let of_images = images.iter().flat_map(|image| image.warnings.iter().cloned());
    warning::bounded(of_images.chain(guessed_variant(&part)))
}

/// Warns if the variant of the node's model is a guess. The registry decides, not the engine: another
/// node may have been told the variant.
fn guessed_variant(part: &Part) -> Option<Warning> {
    let loaded = &part.node.as_ref()?.model;
    let mut manifests = part.registry.versions.iter().map(|version| &version.manifest);
    let variant = manifests.find(|manifest| **manifest.label() == **loaded)?.guessed_variant()?;

    Some(Warning {
        code: "variant_guessed".to_owned(),
        field: String::new(),
        message: format!(
            "the model ran as the variant {variant}, which is a guess; a wrong one gives poor \
             images, so the operator should set engine.variant, or --variant of `atelier model add`"
        ),
    })
}

fn answer_with(
    parts: &AttemptParts,
    assignment: &Assignment,
    kept: Result<Vec<ArtifactRef>, KeepError>,
    warnings: Vec<Warning>,
) -> Command {
    match kept {
        Ok(artifacts) => complete(parts, assignment, artifacts, warnings),
        Err(error) => {
            tracing::warn!(%error, "cannot store the images");
            let error = match error {
                KeepError::TooLarge(_) => EngineError::Refused(error.to_string()).into(),
                _ => WorkError::storage(error.to_string()),
            };
            verdict::command(parts, assignment, &error)
        }
    }
}

/// Proposes the answer until the log has taken or refused it; none when the lease ended first.
async fn conclude(
    parts: &AttemptParts,
    answer: Command,
    stop: &CancellationToken,
) -> Option<Reply> {
    while !stop.is_cancelled() {
        let lease_ended = async {
            stop.cancelled().await;
            parts.clock.sleep(REPLY_WAIT_MAX).await;
        };
        let proposed = tokio::select! {
            biased;
            proposed = parts.link.propose(answer.clone()) => proposed,
            () = lease_ended => return None,
        };
        match proposed {
            Ok((_, reply)) => return Some(reply),
            Err(error @ (ProposeFailure::Refused(_) | ProposeFailure::Stopped(_))) => {
                tracing::error!(%error, "answer cannot be proposed");
                return None;
            }
            // `apply` answers a repeat as it answered the first.
            Err(error) => tracing::warn!(%error, "answer is not in the log yet, tries again"),
        }
        parts.clock.sleep(RETRY).await;
    }
    None
}

fn revoke(assignment: &Assignment) -> Command {
    let (job, token) = (assignment.job, assignment.token);
    Command::Revoke(Revoke { job, token, reason: RevokeReason::Drained })
}

fn complete(
    parts: &AttemptParts,
    assignment: &Assignment,
    artifacts: Vec<ArtifactRef>,
    warnings: Vec<Warning>,
) -> Command {
    Command::Complete(Complete {
        job: assignment.job,
        token: assignment.token,
        artifacts,
        finished_ms: parts.clock.wall_ms(),
        warnings,
    })
}
