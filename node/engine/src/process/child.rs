//! Runs an engine as a child process, and restarts it when it crashes or hangs.
//!
//! Owns the child, its restarts and the work that it carries. It must not know whose work it is.
//! Drawing is one at a time: one more request waits in the queue, others wait for the queue.

use super::pipes::{Crash, Process};
use super::resource_usage;
use super::watchdog::Patience;
use crate::model_files::{FILES_MAX, FileStamp, ModelFile, ModelFiles};
use crate::port::{
    DrawRequest, Engine, EngineCheckpoint, EngineError, EngineEvent, EngineInfo, EngineState,
    EngineStep, Picture, Pictures, Point, Preview, Resume, StageTimes, Vitals,
};
use crate::text_to_image::{Guidance, Lora, Source, TextToImage};
use atelier_proto::engine::v1::{
    self as wire, EngineReply, EngineRequest, engine_reply::Reply, engine_request::Request,
};
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;
use tokio::process::Command;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

/// Requests that wait while one is drawn. Filled by the supervisor; at the brim it waits.
const WORKS_WAITING_MAX: usize = 1;
/// Periods of `start_silence` that a starting child may spend computing without sending a frame.
/// Bounded, because a thread that waits for a hung GPU also uses the CPU.
const START_PERIODS_MAX: u32 = 6;

/// Makes the command of each start, or says why there is none; standard streams are set by the link.
pub type ChildCommand = Box<dyn FnMut() -> Result<Command, String> + Send>;

/// How patient the link is.
#[derive(Clone, Debug)]
pub struct ChildSettings {
    /// While drawing: without any frame for this long, the child is killed. Default 120 s, since
    /// a card compiles kernels for its first picture. An engine with a slow self-test has longer.
    pub silence: Duration,
    /// Between two steps of denoising, the same after so many times the slowest step of the
    /// drawing. Default 30.
    pub silence_steps: u32,
    /// But never sooner than after this, unless `silence` is less. Default 10 s: a busy machine.
    pub silence_floor: Duration,
    /// An engine that has nothing to do is asked for a sign of life this often. Default 5 s.
    pub idle_pause: Duration,
    /// And killed when it gives none for this long. Default 20 s: load alone must not do it.
    pub idle_silence: Duration,
    /// The same before it is ready. Default 600 s: kernels are compiled without a word. A child
    /// that keeps using the CPU gets up to six times as long, for a slow self-test.
    pub start_silence: Duration,
    /// Before the first restart; doubles. Default 0.2 s.
    pub backoff_first: Duration,
    /// Before any restart of an engine that is not unfit. Default 10 s.
    pub backoff_max: Duration,
    /// Upper limit of the back-off between starts of an unfit engine. Default 300 s: each start
    /// may load the whole model.
    pub unfit_backoff_max: Duration,
    /// Starts that may fail in a row, before the engine is unfit. Default 5.
    pub start_failures_max: u32,
    /// A child that lived this long, or finished any work, is worth a quick restart. Default 30 s.
    pub healthy_after: Duration,
    /// From the closing of its pipe to the kill. Default 2 s.
    pub end_grace: Duration,
}

impl Default for ChildSettings {
    fn default() -> ChildSettings {
        ChildSettings {
            silence: Duration::from_secs(120),
            silence_steps: 30,
            silence_floor: Duration::from_secs(10),
            idle_pause: Duration::from_secs(5),
            idle_silence: Duration::from_secs(20),
            start_silence: Duration::from_secs(600),
            backoff_first: Duration::from_millis(200),
            backoff_max: Duration::from_secs(10),
            unfit_backoff_max: Duration::from_secs(300),
            start_failures_max: 5,
            healthy_after: Duration::from_secs(30),
            end_grace: Duration::from_secs(2),
        }
    }
}

/// The engine in a process of its own.
#[derive(Debug)]
pub struct ChildEngine {
    works: mpsc::Sender<Work>,
    state: watch::Receiver<EngineState>,
    /// Of the newest child; 0 before the first.
    pid: Arc<AtomicU32>,
}

impl ChildEngine {
    /// Starts the child and keeps it alive until `shutdown`; join the handle afterwards. What is logged of
    /// it is of the span that this is called in.
    pub fn spawn(
        command: ChildCommand,
        settings: ChildSettings,
        shutdown: CancellationToken,
    ) -> (Arc<ChildEngine>, JoinHandle<()>) {
        let (works, waiting) = mpsc::channel(WORKS_WAITING_MAX);
        let (state_writer, state) = watch::channel(LOADING);
        let pid = Arc::<AtomicU32>::default();
        let keeper =
            Keeper { command, settings, shutdown, waiting, state: state_writer, pid: pid.clone() };
        let task = tokio::spawn(keeper.run().in_current_span());
        (Arc::new(ChildEngine { works, state, pid }), task)
    }

    async fn draw_one(
        &self,
        request: DrawRequest,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> Result<Vec<Picture>, EngineError> {
        let refuse =
            |error: crate::text_to_image::ParametersError| EngineError::Refused(error.to_string());
        let parameters = TextToImage::decode(&request.kind, &request.parameters).map_err(refuse)?;
        parameters.validate().map_err(refuse)?;
        let source = parameters.source.as_ref().map(|source| begin_from(source, &request.pictures));
        let source = source.transpose()?;
        // A dropped future cancels the child token, and with it the work.
        let stop = stop.child_token();
        let _stop_when_dropped = stop.clone().drop_guard();
        let begun = Arc::new(AtomicBool::new(false));
        let (answer, answered) = oneshot::channel();
        let work = Work {
            work: request.work,
            parameters,
            source,
            checkpoint_steps: request.checkpoint_steps,
            resume: request.resume,
            events,
            stop: stop.clone(),
            begun: begun.clone(),
            answer,
        };
        let carried = async {
            if self.works.send(work).await.is_err() {
                return Err(self.gone());
            }
            answered.await.unwrap_or_else(|_| Err(self.gone()))
        };
        let never_begun = async {
            stop.cancelled().await;
            if begun.load(Ordering::SeqCst) {
                // The child answers at its next step boundary; until then it is busy.
                std::future::pending::<()>().await;
            }
        };
        let mut state = self.state.clone();
        let unfit = async {
            // Also returns when the keeper has ended.
            let _ = state.wait_for(|state| matches!(state, EngineState::Unfit(_))).await;
        };
        tokio::select! {
            biased;
            result = carried => result,
            () = unfit => Err(self.gone()),
            () = never_begun => Err(EngineError::Stopped),
        }
    }

    fn gone(&self) -> EngineError {
        match &*self.state.borrow() {
            EngineState::Unfit(error) => EngineError::Unfit(error.clone()),
            _ => EngineError::Stopped,
        }
    }
}

impl Engine for ChildEngine {
    fn draw(
        &self,
        request: DrawRequest,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Picture>, EngineError>> {
        Box::pin(self.draw_one(request, events, stop))
    }

    fn ready(&self) -> watch::Receiver<EngineState> {
        self.state.clone()
    }

    fn vitals(&self) -> Vitals {
        resource_usage::of(self.pid.load(Ordering::Relaxed))
    }
}

const LOADING: EngineState = EngineState::Loading { bytes: 0, total: 0 };

type Answer = oneshot::Sender<Result<Vec<Picture>, EngineError>>;

#[derive(Debug)]
struct Work {
    work: u64,
    parameters: TextToImage,
    source: Option<wire::Source>,
    checkpoint_steps: u32,
    resume: Option<Resume>,
    events: mpsc::Sender<EngineEvent>,
    stop: CancellationToken,
    begun: Arc<AtomicBool>,
    answer: Answer,
}

/// The event loop: one child after another.
struct Keeper {
    command: ChildCommand,
    settings: ChildSettings,
    shutdown: CancellationToken,
    waiting: mpsc::Receiver<Work>,
    state: watch::Sender<EngineState>,
    pid: Arc<AtomicU32>,
}

/// How the life of one child ended.
enum End {
    Shutdown,
    /// Before it was ready.
    StartFailed(Crash),
    Died {
        crash: Crash,
        healthy: bool,
        // To the work that it carried.
        owed: Option<Answer>,
    },
}

impl Keeper {
    async fn run(mut self) {
        let mut backoff = self.settings.backoff_first;
        let mut start_failures: u32 = 0;
        loop {
            match self.live().await {
                End::Shutdown => return,
                End::StartFailed(crash) => {
                    start_failures = start_failures.saturating_add(1);
                    tracing::warn!(error = %crash, start_failures, "engine did not start");
                    if start_failures >= self.settings.start_failures_max {
                        let retry_ms = backoff.as_millis();
                        tracing::error!(error = %crash, start_failures, retry_ms, "engine is unfit");
                        self.state.send_replace(EngineState::Unfit(crash.to_string()));
                    }
                }
                End::Died { crash, healthy, owed } => {
                    tracing::warn!(error = %crash, "engine died");
                    start_failures = 0;
                    backoff = match healthy {
                        true => self.settings.backoff_first,
                        false => backoff.min(self.settings.backoff_max),
                    };
                    self.state.send_replace(LOADING);
                    // The child is gone by now, and whoever hears of the crash sees that. The asker
                    // may be gone as well.
                    if let Some(answer) = owed {
                        let _ = answer.send(Err(EngineError::Crashed(crash.to_string())));
                    }
                }
            }
            self.report_loading(LOADING);
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                () = tokio::time::sleep(backoff) => {}
            }
            let limit = match self.is_unfit() {
                true => self.settings.unfit_backoff_max,
                false => self.settings.backoff_max,
            };
            backoff = (backoff * 2).min(limit);
        }
    }

    fn is_unfit(&self) -> bool {
        matches!(*self.state.borrow(), EngineState::Unfit(_))
    }

    /// An unfit engine stays unfit until it is ready, so that its alert does not flap on retries.
    fn report_loading(&self, loading: EngineState) {
        if !self.is_unfit() {
            self.state.send_replace(loading);
        }
    }

    async fn live(&mut self) -> End {
        let command = (self.command)().map_err(Crash::new);
        let mut process = match command.and_then(Process::start) {
            Ok(process) => process,
            Err(crash) => return End::StartFailed(crash),
        };
        self.pid.store(process.id(), Ordering::Relaxed);
        let shutdown = self.shutdown.clone();
        let end = tokio::select! {
            biased;
            () = shutdown.cancelled() => End::Shutdown,
            end = self.serve(&mut process) => end,
        };
        let last_words = match &end {
            End::Shutdown => process.end(self.settings.end_grace).await,
            End::StartFailed(_) | End::Died { .. } => process.reap().await,
        };
        match end {
            End::Shutdown => End::Shutdown,
            End::StartFailed(crash) => End::StartFailed(crash.with(last_words)),
            End::Died { crash, healthy, owed } => {
                End::Died { crash: crash.with(last_words), healthy, owed }
            }
        }
    }

    async fn serve(&mut self, process: &mut Process) -> End {
        let (info, self_test) = match self.wait_until_ready(process).await {
            Ok(ready) => ready,
            Err(crash) => return End::StartFailed(crash),
        };
        tracing::info!(class = info.class, model = info.model, "engine is ready");
        self.state.send_replace(EngineState::Ready(info.clone()));
        let ready_at = Instant::now();
        let mut worked = false;
        let (crash, owed) = loop {
            let work = tokio::select! {
                biased;
                frame = process.next() => break (idle_frame(frame), None),
                work = self.waiting.recv() => work,
                () = tokio::time::sleep(self.settings.idle_pause) => {
                    match answers(process, self.settings.idle_silence).await {
                        Ok(()) => continue,
                        Err(crash) => break (crash, None),
                    }
                }
            };
            // Without handles nobody can ask again; the owner's shutdown ends the child.
            let Some(work) = work else { return std::future::pending().await };
            match carry(process, &info, self_test, work, &self.settings).await {
                Ok(()) => worked = true,
                Err((crash, answer)) => break (crash, Some(answer)),
            }
        };
        let healthy = worked || ready_at.elapsed() >= self.settings.healthy_after;
        End::Died { crash, healthy, owed }
    }

    /// Returns what the child is, and how long its self-test took.
    async fn wait_until_ready(
        &mut self,
        process: &mut Process,
    ) -> Result<(EngineInfo, Duration), Crash> {
        loop {
            match process.next_while_busy(self.settings.start_silence, START_PERIODS_MAX).await? {
                Reply::Loading(wire::Loading { bytes, bytes_total: total }) => {
                    self.report_loading(EngineState::Loading { bytes, total });
                }
                Reply::Ready(ready) => {
                    let self_test = Duration::from_micros(ready.self_test_us);
                    return Ok((info_from_wire(ready), self_test));
                }
                other => return Err(Crash::unexpected(&other)),
            }
        }
    }
}

/// Asks an idle child for a sign of life; one that hangs would be found by the next job alone.
async fn answers(process: &mut Process, silence: Duration) -> Result<(), Crash> {
    process.send(EngineRequest { request: Some(Request::Ping(wire::Ping {})) }, silence).await?;
    match process.next_within(silence).await? {
        Reply::Pong(_) => Ok(()),
        other => Err(Crash::unexpected(&other)),
    }
}

/// Carries one piece of work to its answer. An error means that the child is of no use any more;
/// its answer is owed until the child has been ended.
async fn carry(
    process: &mut Process,
    info: &EngineInfo,
    self_test: Duration,
    work: Work,
    settings: &ChildSettings,
) -> Result<(), (Crash, Answer)> {
    work.begun.store(true, Ordering::SeqCst);
    let Work { work, parameters, source, checkpoint_steps, resume, events, stop, answer, .. } =
        work;
    let result = if stop.is_cancelled() {
        Err(EngineError::Stopped)
    } else {
        let parameters = parameters.resolve(info);
        let resume = resume.and_then(|resume| usable(resume, info, &parameters));
        let mut drawing = Drawing {
            work,
            class: info.class.clone(),
            model: info.model.clone(),
            next: resume.as_ref().map_or(0, |point| point.image),
            images: parameters.images,
            pictures: Vec::new(),
            events,
            patience: Patience::new(settings, self_test, parameters.width * parameters.height),
        };
        let request = draw_request(work, parameters, source, checkpoint_steps, resume);
        match drawing.run(process, request, &stop).await {
            Ok(result) => result,
            Err(crash) => return Err((crash, answer)),
        }
    };
    // The asker may be gone; then nobody wants the pictures.
    let _ = answer.send(result);
    Ok(())
}

/// Returns where to go on, unless that was told of another engine or lies outside of the work.
fn usable(resume: Resume, info: &EngineInfo, parameters: &TextToImage) -> Option<Point> {
    let Resume { class, model, point } = resume;
    let ours = class == info.class && model == info.model;
    let within = point.image < parameters.images && point.step <= parameters.steps;
    (ours && within).then_some(point)
}

/// One piece of work on its way.
struct Drawing {
    work: u64,
    class: String,
    model: String,
    /// The image whose picture comes next.
    next: u32,
    images: u32,
    pictures: Vec<Picture>,
    events: mpsc::Sender<EngineEvent>,
    patience: Patience,
}

impl Drawing {
    async fn run(
        &mut self,
        process: &mut Process,
        request: EngineRequest,
        stop: &CancellationToken,
    ) -> Result<Result<Vec<Picture>, EngineError>, Crash> {
        process.send(request, self.patience.silence()).await?;
        let mut stop_sent = false;
        loop {
            // A stopped child gets the time of one silence, from its last frame on.
            let silence = self.patience.silence();
            let reply = tokio::select! {
                biased;
                reply = process.next_within(silence) => reply?,
                () = stop.cancelled(), if !stop_sent => {
                    process.send(stop_request(self.work), silence).await?;
                    stop_sent = true;
                    continue;
                }
            };
            if let Some(result) = self.take(reply)? {
                return Ok(result);
            }
        }
    }

    /// Takes one reply; the last one is an answer.
    fn take(&mut self, reply: Reply) -> Result<Option<Result<Vec<Picture>, EngineError>>, Crash> {
        let result = match reply {
            Reply::Step(step) if step.work == self.work => {
                self.patience.told(&step, Instant::now());
                // A listener that is slow loses steps.
                let _ = self.events.try_send(EngineEvent::Step(step_from_wire(step)));
                return Ok(None);
            }
            Reply::Checkpoint(checkpoint) if checkpoint.work == self.work => {
                self.tell_checkpoint(checkpoint)?;
                return Ok(None);
            }
            Reply::Picture(picture) if picture.work == self.work => {
                self.keep(picture)?;
                return Ok(None);
            }
            Reply::Done(done) if done.work == self.work => {
                if self.next != self.images {
                    let (got, images) = (self.next, self.images);
                    return Err(Crash::new(format!("{got} pictures of {images} came")));
                }
                Ok(std::mem::take(&mut self.pictures))
            }
            Reply::Failed(failed) if failed.work == self.work => Err(match failed.permanent {
                true => EngineError::Refused(failed.error),
                false => EngineError::Failed(failed.error),
            }),
            Reply::Stopped(stopped) if stopped.work == self.work => Err(EngineError::Stopped),
            other => return Err(Crash::unexpected(&other)),
        };
        Ok(Some(result))
    }

    fn tell_checkpoint(&mut self, checkpoint: wire::Checkpoint) -> Result<(), Crash> {
        let wire::Point { image, step, latents } = checkpoint.point.unwrap_or_default();
        if image != self.next {
            let next = self.next;
            return Err(Crash::new(format!("a checkpoint of image {image} came, not of {next}")));
        }
        let checkpoint = EngineCheckpoint {
            class: self.class.clone(),
            model: self.model.clone(),
            point: Point { image, step, latents },
            pictures: self.pictures.clone(),
        };
        // A listener that is slow loses it, and the next one serves as well.
        let _ = self.events.try_send(EngineEvent::Checkpoint(checkpoint));
        Ok(())
    }

    fn keep(&mut self, picture: wire::Picture) -> Result<(), Crash> {
        let wire::Picture { work: _, image, media_type, data } = picture;
        if image != self.next || image >= self.images {
            return Err(Crash::new(format!(
                "picture {image} came, but {} of {} was expected",
                self.next, self.images
            )));
        }
        self.next += 1;
        self.pictures.push(Picture { image, media_type, data });
        Ok(())
    }
}

fn idle_frame(frame: Result<Reply, Crash>) -> Crash {
    match frame {
        Ok(reply) => Crash::unexpected(&reply),
        Err(crash) => crash,
    }
}

fn draw_request(
    work: u64,
    parameters: TextToImage,
    source: Option<wire::Source>,
    checkpoint_steps: u32,
    resume: Option<Point>,
) -> EngineRequest {
    let TextToImage { prompt, width, height, steps, seed, images, .. } = parameters;
    let TextToImage { guidance, source: named, loras, .. } = parameters;
    let resume = resume.map(|Point { image, step, latents }| wire::Point { image, step, latents });
    let guidance = guidance
        .map(|Guidance { scale, negative_prompt }| wire::Guidance { scale, negative_prompt });
    let loras = loras.into_iter().map(|Lora { name, weight }| wire::Lora { name, weight });
    // What was left open has been filled in since the bytes were found.
    let strength = named.map_or(0.0, |source| source.strength);
    let source = source.map(|source| wire::Source { strength, ..source });
    let draw = wire::Draw {
        work,
        prompt,
        width,
        height,
        steps,
        seed,
        images,
        checkpoint_steps,
        resume,
        guidance,
        source,
        loras: loras.collect(),
    };
    EngineRequest { request: Some(Request::Draw(draw)) }
}

/// The bytes of a picture to begin from.
///
/// # Errors
/// [`EngineError::Failed`] where they did not come with the request.
fn begin_from(source: &Source, pictures: &Pictures) -> Result<wire::Source, EngineError> {
    let bytes = |digest| {
        let missing = || EngineError::Failed(format!("the picture {digest} is not there"));
        pictures.0.get(digest).cloned().ok_or_else(missing)
    };
    let mask = source.mask.as_ref().map(bytes).transpose()?.unwrap_or_default();
    Ok(wire::Source { image: bytes(&source.image)?, strength: source.strength, mask })
}

fn step_from_wire(step: wire::Step) -> EngineStep {
    let wire::Step { stage, image, step: number, steps, .. } = step;
    let wire::Step { encode_us, denoise_us, decode_us, preview, .. } = step;
    let spent = StageTimes { encode_us, denoise_us, decode_us };
    EngineStep { stage, image, step: number, steps, spent, preview: Preview::new(preview) }
}

fn stop_request(work: u64) -> EngineRequest {
    EngineRequest { request: Some(Request::Stop(wire::Stop { work })) }
}

fn info_from_wire(ready: wire::Ready) -> EngineInfo {
    let wire::Ready { class, model, default_width, default_height, default_steps, .. } = ready;
    let guided = ready.guided;
    let files = ready.files.into_iter().take(FILES_MAX).filter_map(file_from_wire).collect();
    let files = Arc::new(ModelFiles { directory: ready.directory.into(), files });
    EngineInfo { class, model, default_width, default_height, default_steps, guided, files }
}

/// None for a file whose digest has another length; such a file is not looked after.
fn file_from_wire(file: wire::ModelFile) -> Option<ModelFile> {
    let wire::ModelFile { path, bytes, inode, modified_ns, changed_ns, digest } = file;
    let digest = digest.as_ref().try_into().ok()?;
    let stamp = FileStamp { bytes, inode, modified_ns, changed_ns };
    Some(ModelFile { path: path.into(), stamp, digest })
}

/// Returns the reply of a frame, for the process.
pub(super) fn reply_of(frame: EngineReply) -> Result<Reply, Crash> {
    frame.reply.ok_or_else(|| Crash::new("the engine sent an empty reply".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::port::PREVIEW_BYTES_MAX;

    #[test]
    fn a_preview_that_is_too_long_is_dropped_and_its_step_is_not() {
        let check = |bytes: usize| {
            let step = wire::Step { step: 3, preview: vec![7; bytes].into(), ..Default::default() };
            let step = step_from_wire(step);
            (step.step, step.preview.is_some())
        };
        assert_eq!(check(0), (3, false));
        assert_eq!(check(PREVIEW_BYTES_MAX), (3, true));
        assert_eq!(check(PREVIEW_BYTES_MAX + 1), (3, false));
    }
}
