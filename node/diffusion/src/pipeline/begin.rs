//! From a request and its options to a run: the checks, the prompts, the schedule and the noise.

use std::sync::Arc;
use std::time::Instant;

use super::{Pipeline, Start};
use crate::backend::AnyRun;
use crate::config::SchedulerConfig;
use crate::controlnet::Controlled;
use crate::flow_match::Schedule;
use crate::kernels::Kernels;
use crate::noise::{self, Pass, Purpose};
use crate::options::{BeginError, Control, Noise, Options, Sampler, Scheduler, Upscale};
use crate::plan::{PassWork, Placement, Work};
use crate::request::{self, Request, RequestError, Source};
use crate::run::{Known, Run};
use crate::sampler::Sampling;
use crate::transformer::RefinedCaption;
use crate::transformer::control::Version;
use crate::upscale::{Base, Upscaled};

impl<B: Kernels> Pipeline<B> {
    /// Checks a request without computing anything.
    ///
    /// # Errors
    /// The first thing that is wrong with it. [`Self::begin`] refuses the same and no request that
    /// passes here, except prompts that are too long for a model with few positions.
    pub fn validate(&self, request: &Request) -> Result<(), RequestError> {
        request::validate(&self.config, request)?;
        self.check_first_pass(request, &Options::default())
    }

    /// Encodes the prompts, or takes them from the cache, and draws the noise.
    ///
    /// # Errors
    /// The request is invalid.
    pub fn begin(&self, request: &Request) -> Result<Run<'_, B>, RequestError> {
        self.validate(request)?;
        self.reserve_for(request, &Options::default());
        self.first_pass(request, &Options::default())
    }

    /// As [`Self::begin`], with a sampler, a ControlNet or an upscale.
    ///
    /// With an upscale the run covers both passes: its steps count through, and it decodes the
    /// enlarged image. Default options give the bytes of [`Self::begin`].
    ///
    /// # Errors
    /// The request or an option is invalid, or a pass does not fit into the device's memory.
    pub fn begin_with(
        &self,
        request: &Request,
        options: &Options,
    ) -> Result<Box<dyn AnyRun + '_>, BeginError> {
        self.validate_with(request, options)?;
        self.reserve_for(request, options);
        let Some(upscale) = &options.upscale else {
            return Ok(Box::new(self.first_pass(request, options)?));
        };
        let base = match request.source.as_ref().filter(|_| upscale.skips_first_pass) {
            Some(source) => Base::Given(source.image.clone()),
            None => Base::Generated(Box::new(self.first_pass(request, options)?)),
        };
        let second = self.second_pass(request, options, upscale)?;
        Ok(Box::new(Upscaled::new(self, base, second, upscale.clone())))
    }

    /// Checks a request and its options without computing anything.
    ///
    /// # Errors
    /// As [`Self::begin_with`], except for prompts that are too long for a model with few positions.
    pub fn validate_with(&self, request: &Request, options: &Options) -> Result<(), BeginError> {
        options.check(&self.config, request)?;
        let upscale = options.upscale.as_ref();
        let tile = upscale.and_then(|upscale| upscale.control.as_ref());
        let loaded = self.controlnets.len();
        if let Some(control) = options.control.iter().chain(tile).find(|one| one.net >= loaded) {
            return Err(BeginError::NotLoaded { net: control.net, loaded });
        }
        if let Some(Control { net, image: None, .. }) = options.control
            && self.controlnets[net].model.architecture.version == Version::V1
        {
            return Err(BeginError::NoControlImage);
        }
        let resident = self.controlnet_bytes();
        let refusal = |error, otherwise: fn(RequestError) -> BeginError| match error {
            RequestError::Memory { needed, available } if resident > 0 => {
                BeginError::Memory { needed, available, resident }
            }
            error => otherwise(error),
        };
        if !upscale.is_some_and(|upscale| upscale.skips_first_pass) {
            let checked = self.check_first_pass(request, options);
            checked.map_err(|error| refusal(error, BeginError::Request))?;
        }
        let Some(upscale) = upscale else { return Ok(()) };
        let size = [upscale.height, upscale.width];
        let checked = self.check_memory(request, size, tile.is_some());
        checked.map_err(|error| refusal(error, BeginError::Upscale))
    }

    /// Whether an image of the request is encoded and decoded in tiles, for lack of memory.
    ///
    /// Its colours then differ a little from those on a device with more. The answer holds for the
    /// LoRAs and ControlNets that are loaded now.
    #[must_use]
    pub fn needs_tiles(&self, request: &Request, options: &Options) -> bool {
        let upscale = options.upscale.as_ref();
        let first = (!upscale.is_some_and(|upscale| upscale.skips_first_pass))
            .then_some([request.height, request.width]);
        let second = upscale.map(|upscale| [upscale.height, upscale.width]);
        first.into_iter().chain(second).any(|size| self.route(size).is_tiled)
    }

    fn check_first_pass(&self, request: &Request, options: &Options) -> Result<(), RequestError> {
        self.check_memory(request, [request.height, request.width], options.control.is_some())
    }

    /// Checks that every stage of a pass fits.
    fn check_memory(
        &self,
        request: &Request,
        size: [u32; 2],
        is_controlled: bool,
    ) -> Result<(), RequestError> {
        let (needed, available) =
            (self.pass_bytes(request, size, is_controlled), self.work_bytes_left());
        if needed > available {
            return Err(RequestError::Memory { needed, available });
        }
        Ok(())
    }

    pub(super) fn reserve_for(&self, request: &Request, options: &Options) {
        let first =
            self.pass_bytes(request, [request.height, request.width], options.control.is_some());
        let second = options.upscale.as_ref().map_or(0, |upscale| {
            self.pass_bytes(request, [upscale.height, upscale.width], upscale.control.is_some())
        });
        self.reserve(first.max(second));
    }

    /// Returns the memory that the largest stage of a pass needs beside the weights.
    fn pass_bytes(&self, request: &Request, size: [u32; 2], is_controlled: bool) -> u64 {
        let pass = PassWork {
            work: Work { is_guided: request.guidance.is_some(), ..Work::plain(size, false) },
            route: self.route(size),
            is_controlled,
            streams_text: self.plan.placement == Placement::Host && B::can_stream(),
        };
        pass.bytes(&self.config, self.precision)
    }

    fn first_pass(&self, request: &Request, options: &Options) -> Result<Run<'_, B>, RequestError> {
        let begun = Instant::now();
        let size = [request.height, request.width];
        let denoise = options.denoise.filter(|_| request.source.is_some()).unwrap_or(1.0);
        let whole = (f64::from(request.steps) / denoise) as usize;
        let schedule =
            self.schedule(options, options.scheduler, whole, size).last(request.steps as usize);
        let mut start =
            self.start_from_noise(request, options.noise, Pass::First, size, schedule)?;
        let encode = begun.elapsed();
        if let Some(source) = &request.source {
            self.begin_from(source, request, options.noise, &mut start)?;
        }
        let mut run = self.sample(start, request, options, options.sampler, Pass::First)?;
        run.times.encode = encode;
        if let Some(control) = options.control.as_ref().filter(|control| control.scale > 0.0) {
            let latents = control.image.as_ref().map(|image| self.encode_mean(image));
            let size = self.latents_size(request.height, request.width);
            run.control =
                Some(Controlled::new(self, control, latents, request.source.as_ref(), size));
        }
        Ok(run)
    }

    /// Returns the run of an upscale, with pure noise as its latents and without its control.
    fn second_pass(
        &self,
        request: &Request,
        options: &Options,
        upscale: &Upscale,
    ) -> Result<Run<'_, B>, RequestError> {
        let size = [upscale.height, upscale.width];
        let whole = (f64::from(upscale.steps) / upscale.strength) as usize;
        let schedule =
            self.schedule(options, upscale.scheduler, whole, size).last(upscale.steps as usize);
        let start = self.start_from_noise(request, options.noise, Pass::Upscale, size, schedule)?;
        self.sample(start, request, options, upscale.sampler, Pass::Upscale)
    }

    fn schedule(
        &self,
        options: &Options,
        scheduler: Scheduler,
        steps: usize,
        size: [u32; 2],
    ) -> Schedule {
        Schedule::spaced(&self.scheduler_config(options), scheduler, steps, self.image_tokens(size))
    }

    /// Returns the model's configuration with the shift of the options.
    fn scheduler_config(&self, options: &Options) -> SchedulerConfig {
        let mut config = self.config.scheduler.clone();
        if let Some(shift) = options.shift {
            (config.shift, config.use_dynamic_shifting) = (f64::from(shift), false);
        }
        config
    }

    fn image_tokens(&self, [height, width]: [u32; 2]) -> usize {
        let [height, width] = self.in_whole_patches(self.latents_size(height, width));
        height * width / self.config.transformer.patch_size().pow(2)
    }

    fn start_from_noise(
        &self,
        request: &Request,
        noise: Noise,
        pass: Pass,
        [height, width]: [u32; 2],
        schedule: Schedule,
    ) -> Result<Start<B>, RequestError> {
        let captions = vec![self.prompt(&request.prompt)?];
        let guidance = match &request.guidance {
            Some(asked) if asked.scale > 0.0 => {
                Some((asked.guidance(), vec![self.prompt(&asked.negative_prompt)?]))
            }
            _ => None,
        };
        let [rows, columns] = self.latents_size(height, width);
        let count = self.config.transformer.in_channels * rows * columns;
        let latents = noise::initial(noise, request.seed, request.image_index, pass, count);
        Ok(Start {
            captions,
            guidance,
            width,
            height,
            latents,
            schedule,
            first_step: 0,
            known: None,
        })
    }

    /// Starts a run with a sampler.
    fn sample(
        &self,
        mut start: Start<B>,
        request: &Request,
        options: &Options,
        sampler: Sampler,
        pass: Pass,
    ) -> Result<Run<'_, B>, RequestError> {
        // The latents are mixed with the original sigma; only the steps use the lower one.
        let sigma = start.schedule.sigmas()[0];
        if sampler == Sampler::Dpmpp2mSde {
            let tokens = self.image_tokens([start.height, start.width]);
            start.schedule.start_below_one(&self.scheduler_config(options), tokens);
        }
        let mut run = self.start(start)?;
        run.sampling =
            Sampling { sampler, seed: request.seed, image_index: request.image_index, pass };
        run.initial_sigma = sigma;
        Ok(run)
    }

    /// The caption of a prompt as a user wrote it.
    pub(super) fn prompt(&self, prompt: &str) -> Result<Arc<RefinedCaption<B>>, RequestError> {
        let tokens = self.tokenizer.encode(prompt);
        if tokens.cut > 0 {
            tracing::warn!(cut = tokens.cut, "prompt is longer than 512 tokens and was cut off");
        }
        self.caption(&tokens)
    }

    /// Makes a run begin from an image: image-to-image, and with a mask inpainting.
    fn begin_from(
        &self,
        source: &Source,
        request: &Request,
        generator: Noise,
        start: &mut Start<B>,
    ) -> Result<(), RequestError> {
        let noise = std::mem::take(&mut start.latents);
        let (seed, index) = (request.seed, request.image_index);
        // diffusers samples the encoder with torch's first draw. ComfyUI takes the mean, so that its
        // first draw is the noise, and torch's noise follows ComfyUI.
        let clean = match generator {
            Noise::Torch => self.encode_mean(&source.image),
            Noise::Philox => {
                let posterior = noise::normal(seed, index, Purpose::Posterior, noise.len());
                self.encode(&source.image, &posterior)?
            }
        };
        start.first_step = start.schedule.first_step(source.strength);
        start.latents = start.schedule.noised(start.first_step, &clean, &noise);
        if let Some(mask) = &source.mask {
            let size = self.latents_size(request.height, request.width);
            let (repaint, pixels) = (mask.shrunk(size), mask.kept(&source.image));
            start.known = Some(Known { clean, noise, repaint, pixels });
        }
        Ok(())
    }
}
