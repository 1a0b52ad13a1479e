//! Carries one request through a ready engine process, and checks the order of its replies.

use super::child::ChildSettings;
use super::convert::{lora_to_wire, options_to_wire};
use super::order_error;
use super::pipes::{Crash, Process};
use super::watchdog::Patience;
use crate::port::{
    EngineCheckpoint, EngineError, EngineEvent, EngineInfo, EngineStep, Inputs, Output, Point,
    Preview, Resume, StageTimes, Work, WorkError,
};
use crate::text_to_image::{Guidance, ParametersError, Source, TextToImage, decode_whole};
use atelier_prompt::options::output_size;
use atelier_proto::client::v1 as client;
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
    parameters: TextToImage,
    source: Option<wire::Source>,
    loras: Vec<wire::Lora>,
    options: Option<wire::Options>,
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
        let whole = decode_whole(&request.kind, &request.parameters).map_err(refuse)?;
        let missing = |error: EngineError| WorkError::storage(error.to_string());
        let options = options_to_wire(&whole, &request).map_err(missing)?;
        let parameters = TextToImage::from_wire(whole).map_err(refuse)?;
        parameters.validate().map_err(refuse)?;
        let source = parameters.source.as_ref().map(|source| begin_from(source, &request.inputs));
        let loras = parameters.loras.iter().map(|lora| lora_to_wire(lora, &request.lora_paths));
        Ok(Queued {
            work: request.work,
            source: source.transpose().map_err(missing)?,
            loras: loras.collect::<Result<_, _>>().map_err(missing)?,
            parameters,
            options,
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
    let Queued { events, stop, answer, .. } = work;
    let Queued { work, parameters, source, loras, options, checkpoint_steps, resume, .. } = work;
    let draw = draw_request(parameters.resolve(info), source, loras, options);
    let result = match draw {
        _ if stop.is_cancelled() => Err(EngineError::Stopped.into()),
        Err(refused) => Err(refused.into()),
        Ok(draw) => {
            let resume = resume.and_then(|resume| usable(resume, info, &draw));
            let mut drawing = Drawing {
                work,
                class: info.class.clone(),
                model: info.model.clone(),
                next: resume.as_ref().map_or(0, |point| point.image),
                images: draw.images,
                pictures: Vec::new(),
                events,
                patience: patience(&draw, settings, self_test),
            };
            let draw = wire::Draw { work, checkpoint_steps, resume, ..draw };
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
fn usable(resume: Resume, info: &EngineInfo, draw: &wire::Draw) -> Option<wire::Point> {
    let Resume { class, model, point: Point { image, step, latents } } = resume;
    let ours = class == info.class && model == info.model;
    let steps = draw.steps + upscale_of(draw).map_or(0, |upscale| upscale.steps);
    (ours && image < draw.images && step <= steps).then_some(wire::Point { image, step, latents })
}

fn upscale_of(draw: &wire::Draw) -> Option<&client::Upscale> {
    draw.options.as_ref()?.upscale.as_ref()
}

/// Allows for the largest pass, and for ControlNets, which at most double a step.
fn patience(draw: &wire::Draw, settings: &ChildSettings, self_test: Duration) -> Patience {
    let (options, upscale) = (draw.options.as_ref(), upscale_of(draw));
    let pixels = upscale.map_or(draw.width * draw.height, |it| it.width * it.height);
    let is_controlled = options.is_some_and(|options| !options.paths.is_empty());
    let patience = Patience::new(settings, self_test, pixels * (1 + u32::from(is_controlled)));
    let has_two_passes = upscale.is_some() && options.is_some_and(|it| !it.skips_first_pass);
    if has_two_passes { patience.with_second_pass_after(draw.steps) } else { patience }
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

/// Returns what the engine is to generate, from parameters whose defaults are filled in.
fn draw_request(
    parameters: TextToImage,
    source: Option<wire::Source>,
    loras: Vec<wire::Lora>,
    mut options: Option<wire::Options>,
) -> Result<wire::Draw, EngineError> {
    let TextToImage { prompt, width, height, steps, seed, images, .. } = parameters;
    let TextToImage { guidance, source: named, .. } = parameters;
    let guidance = guidance
        .map(|Guidance { scale, negative_prompt }| wire::Guidance { scale, negative_prompt });
    // What was left open has been filled in since the bytes were found.
    let strength = named.map_or(0.0, |source| source.strength);
    let source = source.map(|source| wire::Source { strength, ..source });
    if let Some(upscale) = options.as_mut().and_then(|options| options.upscale.as_mut()) {
        let job = client::TextToImage { upscale: Some(upscale.clone()), ..Default::default() };
        let size = output_size(&job, (width, height));
        (upscale.width, upscale.height) =
            size.map_err(|it| EngineError::Refused(it.to_string()))?;
    }
    let draw = wire::Draw { prompt, guidance, source, loras, options, ..Default::default() };
    Ok(wire::Draw { width, height, steps, seed, images, ..draw })
}

/// The bytes of a picture to begin from.
///
/// # Errors
/// [`EngineError::Failed`] where they did not come with the request.
fn begin_from(source: &Source, pictures: &Inputs) -> Result<wire::Source, EngineError> {
    let bytes = |digest| {
        let missing = || EngineError::Failed(format!("the input image {digest} is missing"));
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
