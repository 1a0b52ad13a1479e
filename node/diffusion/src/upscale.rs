//! An upscale as one run: the first pass, then a second one on the enlarged image.
//!
//! ```text
//! first pass ─ decode ─ Lanczos ─ encode ─ add noise ─ second pass ─ decode
//!                                    └──── Tile condition ────┘
//! ```
//!
//! Everything between the passes is part of the second pass's first step. So a checkpoint belongs
//! to the first pass up to and including its last step, and to the second pass after that.

use std::time::{Duration, Instant};

use crate::backend::AnyRun;
use crate::controlnet::Controlled;
use crate::image::Image;
use crate::kernels::Kernels;
use crate::options::{Control, Upscale};
use crate::pipeline::Pipeline;
use crate::run::{Run, StageTimes, StepError, StepReport, check_finite};

/// The image that is enlarged.
pub(crate) enum Base<'a, B: Kernels> {
    Generated(Box<Run<'a, B>>),
    Given(Image),
}

/// Both passes of an upscale.
pub(crate) struct Upscaled<'a, B: Kernels> {
    pipeline: &'a Pipeline<B>,
    base: Base<'a, B>,
    /// Holds no meaningful latents until its first step or a checkpoint of it.
    second: Run<'a, B>,
    /// The initial noise of the second pass.
    noise: Vec<f32>,
    upscale: Upscale,
    /// Whether a step of the second pass is done.
    is_in_second: bool,
    /// The time spent between the passes.
    enlarging: Duration,
}

impl<'a, B: Kernels> Upscaled<'a, B> {
    /// Joins the passes; the latents of `second` are pure noise.
    pub(crate) fn new(
        pipeline: &'a Pipeline<B>,
        base: Base<'a, B>,
        second: Run<'a, B>,
        mut upscale: Upscale,
    ) -> Self {
        upscale.control.take_if(|control| control.scale == 0.0);
        let (noise, enlarging) = (second.latents(), Duration::ZERO);
        Self { pipeline, base, second, noise, upscale, is_in_second: false, enlarging }
    }

    fn first(&self) -> Option<&Run<'a, B>> {
        match &self.base {
            Base::Generated(run) => Some(run),
            Base::Given(_) => None,
        }
    }

    fn first_steps(&self) -> usize {
        self.first().map_or(0, Run::steps)
    }

    /// The first pass's latents if the Tile condition is made from them, else nothing.
    fn base_latents(&self) -> &[f32] {
        let is_tile = matches!(self.upscale.control, Some(Control { image: None, .. }));
        self.first().filter(|_| is_tile).map_or(&[], Run::current)
    }

    fn enlarged(&mut self) -> Result<Image, StepError> {
        let Upscale { width, height, .. } = self.upscale;
        Ok(match &mut self.base {
            Base::Generated(run) => run.decode()?.enlarged(width, height),
            Base::Given(image) => image.enlarged(width, height),
        })
    }

    /// Computes what the second pass still lacks: its first latents, and its condition.
    fn prepare(&mut self) -> Result<(), StepError> {
        let (begun, pipeline) = (Instant::now(), self.pipeline);
        let mut clean = None;
        if !self.is_in_second {
            let latents = pipeline.encode_mean(&self.enlarged()?);
            self.second.restart_from(&latents, &self.noise);
            clean = Some(latents);
        }
        if self.second.control.is_none()
            && let Some(control) = self.upscale.control.clone()
        {
            let latents = match (&control.image, clean) {
                (Some(image), _) => pipeline.encode_mean(image),
                (None, Some(clean)) => clean,
                (None, None) => pipeline.encode_mean(&self.enlarged()?),
            };
            let size = pipeline.latents_size(self.upscale.height, self.upscale.width);
            self.second.control =
                Some(Controlled::new(pipeline, &control, Some(latents), None, size));
        }
        self.enlarging += begun.elapsed();
        Ok(())
    }

    /// Returns the length of the state after `step` steps of the whole run.
    fn state_len(&self, step: usize) -> usize {
        match step.checked_sub(self.first_steps()) {
            None | Some(0) => self.first().map_or(0, |run| run.state_len(step)),
            Some(own) => self.second.state_len(own) + self.base_latents().len(),
        }
    }
}

impl<B: Kernels> AnyRun for Upscaled<'_, B> {
    fn step(&mut self) -> Result<Option<StepReport>, StepError> {
        let (begun, steps) = (Instant::now(), self.steps());
        if self.steps_done() == steps {
            return Ok(None);
        }
        if let (false, Base::Generated(first)) = (self.is_in_second, &mut self.base)
            && let Some(report) = first.step()?
        {
            return Ok(Some(StepReport { steps, ..report }));
        }
        self.prepare()?;
        let report = self.second.step()?.expect("a step is left");
        self.is_in_second = true;
        Ok(Some(StepReport { step: self.steps_done(), steps, elapsed: begun.elapsed(), ..report }))
    }

    fn latents(&self) -> Vec<f32> {
        if !self.is_in_second {
            return self.first().map(Run::latents).unwrap_or_default();
        }
        let mut state = self.second.latents();
        state.extend(self.base_latents());
        state
    }

    fn steps_done(&self) -> usize {
        match self.is_in_second {
            true => self.first_steps() + self.second.steps_done(),
            false => self.first().map_or(0, Run::steps_done),
        }
    }

    fn steps(&self) -> usize {
        self.first_steps() + self.second.steps()
    }

    fn resume_from(&mut self, mut latents: Vec<f32>, step: usize) -> Result<(), StepError> {
        let (got, expected, steps) = (latents.len(), self.state_len(step), self.steps());
        if got != expected || step > steps {
            return Err(StepError::Checkpoint { got, expected, step, steps });
        }
        check_finite(&latents, || "the latents of the checkpoint".into())?;
        let own = step.saturating_sub(self.first_steps());
        if own > 0 {
            let base = latents.split_off(got - self.base_latents().len());
            self.second.resume_from(latents, own)?;
            if let (Base::Generated(first), false) = (&mut self.base, base.is_empty()) {
                first.finish_with(base);
            }
        } else if let Base::Generated(first) = &mut self.base {
            first.resume_from(latents, step)?;
        }
        self.is_in_second = own > 0;
        // A Tile condition belongs to the first pass's latents, which may have changed.
        self.second.control = None;
        Ok(())
    }

    fn preview(&self) -> Option<Image> {
        if self.is_in_second { self.second.preview() } else { self.first()?.preview() }
    }

    fn decode(&mut self) -> Result<Image, StepError> {
        if self.is_in_second { self.second.decode() } else { self.enlarged() }
    }

    fn times(&self) -> StageTimes {
        let (first, second) =
            (self.first().map(Run::times).unwrap_or_default(), self.second.times());
        StageTimes {
            encode: first.encode + self.enlarging,
            denoise: first.denoise + second.denoise,
            decode: second.decode,
        }
    }
}
