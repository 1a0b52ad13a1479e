//! A picture on its way, step by step.
//!
//! Owns the latents between steps, guidance, and the account of time. It must not know where a run
//! comes from: [`crate::pipeline::Pipeline`] makes it, of a request or of parts.
//!
//! Latents are f32 whatever the transformer computes in, and so is the arithmetic of guidance and
//! steps.

use std::sync::Arc;
use std::time::{Duration, Instant};

use burn_tensor::Tensor;
use burn_tensor::backend::Backend;

use crate::controlnet::Controlled;
use crate::flow_match::Schedule;
use crate::image::Image;
use crate::kernels::pixels::Flaw;
use crate::kernels::{Kernels, Reading, first_not_finite};
use crate::options::Sampler;
use crate::pipeline::{Pipeline, Start};
use crate::sampler::Sampling;
use crate::tap::{Tap, values};
use crate::transformer::{RefinedCaption, Sequence};

/// The time of a step up to which the next one is started early.
const AHEAD_STEP_MAX: Duration = Duration::from_millis(250);

/// Why a run could not go on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StepError {
    /// A value is no finite number; nothing is drawn, since it would be a black picture.
    #[error(
        "{what} hold a value that is no finite number; check the weights, and never compute in F16"
    )]
    NotFinite {
        /// What holds it.
        what: String,
    },
    /// The decoder gave black, or one colour to the last bit, as it does where nothing was computed.
    #[error("the image is black or has only one colour; check the weights and the device")]
    Blank,
    /// A checkpoint does not belong to this run.
    #[error(
        "the checkpoint has {got} values after step {step}, expected {expected} and a step up to \
         {steps}; start over"
    )]
    Checkpoint {
        /// Values in the checkpoint.
        got: usize,
        /// Values of this run's latents.
        expected: usize,
        /// The step that it was taken after.
        step: usize,
        /// Steps of this run.
        steps: usize,
    },
}

impl From<Flaw> for StepError {
    fn from(flaw: Flaw) -> Self {
        match flaw {
            Flaw::NotFinite => Self::NotFinite { what: "the decoded pixels".into() },
            Flaw::Blank => Self::Blank,
        }
    }
}

/// What one step tells.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct StepReport {
    /// Steps done, this one included.
    pub step: usize,
    /// Steps of the run.
    pub steps: usize,
    /// The share of noise that is left.
    pub sigma: f32,
    /// How long this step took.
    pub elapsed: Duration,
}

/// How long each stage of a run took.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StageTimes {
    /// Tokens, features and refined caption; nearly nothing for a prompt that is cached.
    pub encode: Duration,
    /// All steps so far.
    pub denoise: Duration,
    /// The decoder, if it has run.
    pub decode: Duration,
}

/// Classifier-free guidance, for models that were not distilled.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Guidance {
    /// How far to go beyond the prompt's prediction; 0 is none. ComfyUI's number is larger by 1.
    pub scale: f32,
    /// The time, 0 to 1, after which there is no guidance; 1 is never.
    pub truncation: f32,
    /// The prediction's norm at most, in norms of the prompt's own; 0 is no bound.
    pub normalization: f32,
}

/// What inpainting keeps of a given picture.
#[derive(Debug, Clone, PartialEq)]
pub struct Known {
    /// The given picture's latents, scaled. `[channels, height / 8, width / 8]`
    pub clean: Vec<f32>,
    /// The noise that the run starts from; the same shape.
    pub noise: Vec<f32>,
    /// 1 where the picture is drawn anew, 0 where it is kept. `[height / 8, width / 8]`
    pub repaint: Vec<f32>,
    /// The given picture's pixels, row by row; none where it is drawn anew.
    pub pixels: Vec<Option<[u8; 3]>>,
}

impl Known {
    /// Puts what is kept back after a step, with as much noise as the step left.
    ///
    /// x → `(1 - repaint) · (sigma · noise + (1 - sigma) · clean) + repaint · x`
    ///
    /// Source: diffusers `pipelines/z_image/pipeline_z_image_inpaint.py`.
    fn put_back(&self, latents: &mut [f32], sigma: f32) {
        let kept = self.clean.iter().zip(&self.noise);
        let repaint = self.repaint.iter().cycle();
        for ((x, (clean, noise)), m) in latents.iter_mut().zip(kept).zip(repaint) {
            let known = sigma * noise + (1.0 - sigma) * clean;
            *x = (1.0 - m) * known + m * *x;
        }
    }

    /// Puts the pixels that are kept back into the finished picture. The autoencoder changes all of them a little; the
    /// reference leaves that to its callers.
    fn restore(&self, image: &mut Image) {
        for (drawn, given) in image.rgb.as_chunks_mut().0.iter_mut().zip(&self.pixels) {
            if let Some(given) = given {
                *drawn = *given;
            }
        }
    }
}

/// A picture, or a batch of them, on its way.
pub struct Run<'a, B: Kernels> {
    pipeline: &'a Pipeline<B>,
    captions: Vec<Arc<RefinedCaption<B>>>,
    sequence: Sequence<B>,
    guided: Option<Guided<B>>,
    /// On the host between steps: a checkpoint then costs nothing, and every step is checked.
    latents: Vec<f32>,
    /// The clean latents that the last step predicted: the preview, and a multistep sampler's history.
    prediction: Option<Vec<f32>>,
    shape: [usize; 4],
    schedule: Schedule,
    known: Option<Known>,
    /// The next step, if the device has it already: its latents there, and on their way to the host.
    ahead: Option<(Tensor<B, 4>, Reading)>,
    /// Whether a step has taken longer than [`AHEAD_STEP_MAX`], or copies layers from the host.
    is_slow: bool,
    /// The first step that is run.
    first: usize,
    done: usize,
    pub(crate) sampling: Sampling,
    /// The share of noise in latents before step 0; a sampler may lower the schedule's own.
    pub(crate) initial_sigma: f32,
    pub(crate) control: Option<Controlled<'a, B>>,
    pub(crate) times: StageTimes,
}

impl<'a, B: Kernels> Run<'a, B> {
    /// Prepares a run; the latents have been checked to be of `shape`.
    pub(crate) fn new(pipeline: &'a Pipeline<B>, start: Start<B>, shape: [usize; 4]) -> Self {
        let [_, _, height, width] = shape;
        let guided = start.guidance.map(|(guidance, negatives)| {
            let captions: Vec<_> = start.captions.iter().cloned().chain(negatives).collect();
            Guided { guidance, sequence: pipeline.sequence([height, width], &captions), captions }
        });
        Self {
            sequence: pipeline.sequence([height, width], &start.captions),
            guided,
            captions: start.captions,
            latents: start.latents,
            prediction: None,
            shape,
            initial_sigma: start.schedule.sigmas()[0],
            schedule: start.schedule,
            known: start.known,
            ahead: None,
            is_slow: pipeline.streamed_layers.count > 0,
            first: start.first_step,
            done: start.first_step,
            sampling: Sampling::default(),
            control: None,
            times: StageTimes::default(),
            pipeline,
        }
    }
}

impl<B: Kernels> Run<'_, B> {
    /// Does the next step; `None` when all are done.
    ///
    /// # Errors
    /// The latents are no longer finite. The run is of no use then.
    pub fn step(&mut self) -> Result<Option<StepReport>, StepError> {
        if self.done >= self.schedule.steps() {
            return Ok(None);
        }
        let begun = Instant::now();
        let [mut next, mut prediction] = self.advance();
        if let Some(known) = &self.known {
            known.put_back(&mut next, self.schedule.sigmas()[self.done + 1]);
            known.put_back(&mut prediction, 0.0);
        }
        check_finite(&next, || format!("the latents after step {}", self.done + 1))?;
        (self.latents, self.prediction) = (next, Some(prediction));
        self.done += 1;
        let elapsed = begun.elapsed();
        self.times.denoise += elapsed;
        self.is_slow |= elapsed > AHEAD_STEP_MAX;
        let sigma = self.schedule.sigmas()[self.done];
        Ok(Some(StepReport { step: self.done, steps: self.schedule.steps(), sigma, elapsed }))
    }

    /// Returns the next latents, and the predicted clean latents `x - sigma · v`.
    fn advance(&mut self) -> [Vec<f32>; 2] {
        let step = self.done;
        let uploaded = |run: &Self| run.pipeline.tensor(run.latents.clone(), run.shape);
        if self.sampling.sampler == Sampler::Euler {
            let started = self.ahead.take();
            let (next, reading) = started.unwrap_or_else(|| self.start_euler(step, uploaded(self)));
            self.ahead = self.runs_ahead().then(|| self.start_euler(step + 1, next));
            // Its two latents give the prediction without a second transfer.
            let (next, sigmas) = (reading(), self.schedule.sigmas());
            let beyond = sigmas[step + 1] / (sigmas[step] - sigmas[step + 1]);
            let pairs = next.iter().zip(&self.latents);
            let prediction = pairs.map(|(next, now)| next + beyond * (next - now)).collect();
            return [next, prediction];
        }
        let sigmas = self.schedule.sigmas();
        let pairs = self.latents.iter().zip(values(self.velocity(&uploaded(self))));
        let prediction: Vec<f32> = pairs.map(|(x, v)| x - sigmas[step] * v).collect();
        let next = self.sampling.advance(sigmas, step, &self.latents, &prediction, self.history());
        [next, prediction]
    }

    /// Starts an Euler step, which is taken on the device, as the reference does.
    fn start_euler(&self, step: usize, latents: Tensor<B, 4>) -> (Tensor<B, 4>, Reading) {
        let velocity = self.velocity_at(step, &latents);
        let next = self.schedule.step(step, latents, velocity);
        (next.clone(), B::start_reading(next))
    }

    /// Whether the step after this one starts now, so that the device does not wait for the host between them.
    ///
    /// A run that is stopped wastes that step, and starting it may delay this one's report. So slow steps take turns.
    fn runs_ahead(&self) -> bool {
        let is_unchanged = self.known.is_none() && self.done + 1 < self.steps();
        B::IS_QUEUED && is_unchanged && !self.is_slow
    }

    /// The last prediction, if the sampler needs it for the next step.
    fn history(&self) -> Option<&[f32]> {
        self.prediction.as_deref().filter(|_| self.sampling.sampler.is_multistep())
    }

    /// The velocity at the current step: the transformer's output, guided and negated.
    ///
    /// # Shapes
    /// - latents, output: `[batch, channels, height / 8, width / 8]`
    pub fn velocity(&self, latents: &Tensor<B, 4>) -> Tensor<B, 4> {
        self.velocity_at(self.done, latents)
    }

    fn velocity_at(&self, step: usize, latents: &Tensor<B, 4>) -> Tensor<B, 4> {
        let t = self.schedule.t_model(step);
        // The reference goes without guidance after `truncation` of the time.
        let guided = self.guided.as_ref().filter(|g| g.guidance.scale > 0.0);
        let guided = guided.filter(|g| g.guidance.truncation > 1.0 || t <= g.guidance.truncation);
        let output = match guided {
            None => self.forward(latents.clone(), step, &self.captions, &self.sequence),
            Some(guided) => {
                let both = latents.clone().repeat_dim(0, 2);
                let output = self.forward(both, step, &guided.captions, &guided.sequence);
                guide(output, guided.guidance)
            }
        };
        output.neg()
    }

    fn forward(
        &self,
        latents: Tensor<B, 4>,
        step: usize,
        captions: &[Arc<RefinedCaption<B>>],
        sequence: &Sequence<B>,
    ) -> Tensor<B, 4> {
        let captions: Vec<_> = captions.iter().map(AsRef::as_ref).collect();
        let t = vec![self.schedule.t_model(step); captions.len()];
        let transformer = &self.pipeline.transformer;
        let (place, [_, _, height, width]) = ([step, self.steps()], self.shape);
        let control = self.control.as_ref();
        let steering =
            control.and_then(|control| control.at(self.pipeline, place, [height, width]));
        let latents = self.pipeline.wrapped(latents);
        let is_padded = latents.dims()[2..] != [height, width];
        let output = B::pass(|| match &steering {
            Some(steering) => {
                transformer.forward_controlled(latents, &t, &captions, sequence, steering)
            }
            None => transformer.forward(latents, &t, &captions, sequence, &mut Tap::closed()),
        });
        if is_padded { output.narrow(2, 0, height).narrow(3, 0, width) } else { output }
    }

    /// Steps done so far, skipped ones included.
    #[must_use]
    pub fn steps_done(&self) -> usize {
        self.done
    }

    /// Steps of the run.
    #[must_use]
    pub fn steps(&self) -> usize {
        self.schedule.steps()
    }

    /// The latents as they are now: with the seed and [`Self::steps_done`], a checkpoint.
    ///
    /// # Shapes
    /// - output: `[batch, channels, height / 8, width / 8]`; after a step of a multistep sampler, its
    ///   prediction of the same shape follows
    #[must_use]
    pub fn latents(&self) -> Vec<f32> {
        [self.current(), self.history().unwrap_or_default()].concat()
    }

    /// The latents without the sampler's history.
    pub(crate) fn current(&self) -> &[f32] {
        &self.latents
    }

    /// Returns the length of [`Self::latents`] after `step` steps.
    pub(crate) fn state_len(&self, step: usize) -> usize {
        // Before the first step that is run there is no history.
        let has_history = self.sampling.sampler.is_multistep() && step != self.first;
        self.latents.len() * if has_history { 2 } else { 1 }
    }

    /// Goes back to step 0, with a mix of clean latents and noise.
    pub(crate) fn restart_from(&mut self, clean: &[f32], noise: &[f32]) {
        let sigma = self.initial_sigma;
        let mix = |(clean, noise): (&f32, &f32)| sigma * noise + (1.0 - sigma) * clean;
        self.latents = clean.iter().zip(noise).map(mix).collect();
        (self.prediction, self.ahead, self.done) = (None, None, 0);
    }

    /// Skips to the end, with final latents that are only decoded.
    pub(crate) fn finish_with(&mut self, latents: Vec<f32>) {
        assert_eq!(latents.len(), self.latents.len());
        (self.latents, self.prediction, self.done) = (latents, None, self.steps());
        self.ahead = None;
    }

    /// Goes on from a checkpoint that was taken after `step` steps.
    ///
    /// On a device of the same determinism class the picture is that of an undisturbed run, byte
    /// for byte.
    ///
    /// # Errors
    /// The checkpoint is of another size, lacks the sampler's history, is of a step that the run does
    /// not have, or is not finite.
    pub fn resume_from(&mut self, mut latents: Vec<f32>, step: usize) -> Result<(), StepError> {
        let (got, expected, steps) = (latents.len(), self.state_len(step), self.schedule.steps());
        let is_skipped = self.sampling.sampler.is_multistep() && step < self.first;
        if got != expected || step > steps || is_skipped {
            return Err(StepError::Checkpoint { got, expected, step, steps });
        }
        check_finite(&latents, || "the latents of the checkpoint".into())?;
        let history = latents.split_off(self.latents.len());
        self.latents = latents;
        self.prediction = (!history.is_empty()).then_some(history);
        (self.ahead, self.done) = (None, step);
        Ok(())
    }

    /// Shows roughly what the first picture of the batch will be, small and without the
    /// autoencoder; none before the first step.
    ///
    /// `x_0 = x_t - sigma · v` → a linear map of the channels to colours
    ///
    /// Only reads: the picture's bytes are the same with it and without it.
    #[must_use]
    pub fn preview(&self) -> Option<Image> {
        let [_, channels, height, width] = self.shape;
        let first = &self.prediction.as_ref()?[..channels * height * width];
        Some(self.pipeline.preview(first, [height, width]))
    }

    /// Decodes the first picture of the batch as it is now.
    ///
    /// # Errors
    /// The picture is not finite, or blank.
    pub fn decode(&mut self) -> Result<Image, StepError> {
        let begun = Instant::now();
        let [_, channels, height, width] = self.shape;
        let count = channels * height * width;
        let first = &self.latents[..count];
        let mut image = self.pipeline.decode_image(first, [height, width])?;
        self.pipeline.learn(first, &image, [height, width]);
        if let Some(known) = &self.known {
            known.restore(&mut image);
        }
        self.times.decode = begun.elapsed();
        Ok(image)
    }

    /// How long each stage has taken so far.
    #[must_use]
    pub fn times(&self) -> StageTimes {
        self.times
    }
}

struct Guided<B: Backend> {
    guidance: Guidance,
    /// The positive captions, then the negative ones.
    captions: Vec<Arc<RefinedCaption<B>>>,
    sequence: Sequence<B>,
}

/// Guides the first half of a batch away from the second.
///
/// pos, neg → `pos + scale · (pos - neg)` → no longer than `normalization` times pos
fn guide<B: Backend>(output: Tensor<B, 4>, guidance: Guidance) -> Tensor<B, 4> {
    let halves: [_; 2] = output.chunk(2, 0).try_into().expect("two chunks were asked for");
    let [pos, neg] = halves;
    let pred = pos.clone() + (pos.clone() - neg).mul_scalar(guidance.scale);
    if guidance.normalization <= 0.0 {
        return pred;
    }
    let norms = |x: &Tensor<B, 4>| {
        let batch = x.dims()[0];
        let rest = x.dims().iter().skip(1).product();
        x.clone().reshape([batch, rest]).square().sum_dim(1).sqrt()
    };
    // Where the prediction is short enough the factor is 1.
    let longest = norms(&pos).mul_scalar(guidance.normalization);
    let factor: Tensor<B, 4> = (longest / norms(&pred)).clamp_max(1.0).unsqueeze_dims(&[-1, -1]);
    pred * factor
}

/// Refuses values of which one is no finite number.
pub(crate) fn check_finite(values: &[f32], what: impl FnOnce() -> String) -> Result<(), StepError> {
    if first_not_finite(values).is_none() {
        return Ok(());
    }
    Err(StepError::NotFinite { what: what() })
}
