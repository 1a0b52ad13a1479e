//! Carries one request through a ready engine process, and checks the order of its replies.

use super::child::ChildSettings;
use super::pipes::{Crash, Process};
use super::watchdog::Patience;
use super::{order, order_error};
use crate::port::{
    EngineCheckpoint, EngineError, EngineEvent, EngineInfo, EngineStep, Output, Point, Preview,
    Resume, StageTimes, Work, WorkError,
};
use crate::text_to_image::{JobSpec, ParametersError, check_limits};
use atelier_prompt::options;
use atelier_proto::engine::v1::{
    self as wire, EngineRequest, engine_reply::Reply, engine_request::Request,
};
use atelier_state::Warning;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(super) type Answer = oneshot::Sender<Result<Vec<Output>, WorkError>>;

/// A validated request.
#[derive(Debug)]
pub(super) struct Queued {
    work: u64,
    job: JobSpec,
    files: wire::Job,
    checkpoint_steps: u32,
    resume: Option<Resume>,
    events: mpsc::Sender<EngineEvent>,
    stop: CancellationToken,
    pub(super) begun: Arc<AtomicBool>,
    answer: Answer,
}

impl Queued {
    /// Validates a request, and finds the files that its parameters name.
    pub(super) fn new(
        request: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
        answer: Answer,
    ) -> Result<Queued, WorkError> {
        let refuse = |error: ParametersError| EngineError::Refused(error.to_string());
        let job = JobSpec::decode(&request.kind, &request.parameters).map_err(refuse)?;
        check_limits(&job).map_err(refuse)?;
        Ok(Queued {
            work: request.work,
            files: order::files_of(&job, &request)?,
            job,
            checkpoint_steps: request.checkpoint_steps,
            resume: request.resume,
            events,
            stop,
            begun: Arc::default(),
            answer,
        })
    }
}

/// Carries one piece of work to its answer. An error means that the child is of no use any more;
/// its answer is owed until the child has been ended.
pub(super) async fn carry(
    process: &mut Process,
    info: &EngineInfo,
    self_test: Duration,
    work: Queued,
    settings: &ChildSettings,
) -> Result<(), (Crash, Answer)> {
    work.begun.store(true, Ordering::SeqCst);
    let Queued { work, job, files, checkpoint_steps, resume, events, stop, answer, .. } = work;
    let job = job.with_defaults(info.image_defaults());
    let result = match job.output_size() {
        _ if stop.is_cancelled() => Err(EngineError::Stopped.into()),
        Err(error) => Err(EngineError::Refused(error.to_string()).into()),
        Ok((width, height)) => {
            let resume = resume.and_then(|resume| usable(resume, info, &job));
            let mut drawing = Drawing {
                work,
                class: info.class.clone(),
                model: info.model.clone(),
                next: resume.as_ref().map_or(0, |point| point.image),
                images: job.images,
                pictures: Vec::new(),
                events,
                patience: patience(&job, width * height, settings, self_test),
            };
            let (kind, parameters) = (job.kind().to_owned(), job.encode());
            let job = Some(wire::Job { kind, parameters, ..files });
            let draw = wire::Draw { work, job, checkpoint_steps, resume, ..Default::default() };
            let request = EngineRequest { request: Some(Request::Draw(draw)) };
            match drawing.run(process, request, &stop).await {
                Ok(result) => result,
                Err(crash) => return Err((crash, answer)),
            }
        }
    };
    // The asker may be gone; then nobody wants the pictures.
    let _ = answer.send(result);
    Ok(())
}

/// Returns where to go on, unless that was told of another engine or lies outside of the work.
fn usable(resume: Resume, info: &EngineInfo, job: &JobSpec) -> Option<wire::Point> {
    let Resume { class, model, point: Point { image, step, latents } } = resume;
    let ours = class == info.class && model == info.model;
    let steps = job.steps + job.upscale.as_ref().map_or(0, |upscale| upscale.steps);
    (ours && image < job.images && step <= steps).then_some(wire::Point { image, step, latents })
}

/// Allows for the `pixels` of the largest pass, and for ControlNets, which at most double a step.
fn patience(job: &JobSpec, pixels: u32, settings: &ChildSettings, self_test: Duration) -> Patience {
    let is_controlled = options::controls(job).next().is_some();
    let patience = Patience::new(settings, self_test, pixels * (1 + u32::from(is_controlled)));
    let has_two_passes = job.upscale.is_some() && !options::skips_first_pass(job);
    if has_two_passes { patience.with_second_pass_after(job.steps) } else { patience }
}

/// One piece of work on its way.
struct Drawing {
    work: u64,
    class: String,
    model: String,
    /// The image whose picture comes next.
    next: u32,
    images: u32,
    pictures: Vec<Output>,
    events: mpsc::Sender<EngineEvent>,
    patience: Patience,
}

impl Drawing {
    async fn run(
        &mut self,
        process: &mut Process,
        request: EngineRequest,
        stop: &CancellationToken,
    ) -> Result<Result<Vec<Output>, WorkError>, Crash> {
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
    fn take(&mut self, reply: Reply) -> Result<Option<Result<Vec<Output>, WorkError>>, Crash> {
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
                    return Err(Crash::new(format!("received {got} of {images} images")));
                }
                Ok(std::mem::take(&mut self.pictures))
            }
            Reply::Failed(failed) if failed.work == self.work => {
                Err(order_error::from_wire(failed))
            }
            Reply::Stopped(stopped) if stopped.work == self.work => {
                Err(EngineError::Stopped.into())
            }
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
        let wire::Picture { work: _, image, media_type, data, warnings } = picture;
        if image != self.next || image >= self.images {
            return Err(Crash::new(format!(
                "received image {image}, expected {} of {}",
                self.next, self.images
            )));
        }
        self.next += 1;
        let decode = |wire::Warning { code, field, message }| Warning { code, field, message };
        let warnings = warnings.into_iter().map(decode).collect();
        self.pictures.push(Output { image, media_type, data, warnings });
        Ok(())
    }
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
