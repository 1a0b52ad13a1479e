//! The process that owns a device: the only place where cluster meets model.
//!
//! Owns `atelierd engine`, a child of the peer that speaks frames over standard input and output. It knows
//! orders and pictures, not jobs or leases. When it dies only this process dies; the peer starts another.

pub(crate) mod cpu_fallback;
mod sanity;

use std::io::{self, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use atelier_diffusion::tokenizer::Tokenizer;
use atelier_diffusion::{
    AnyPipeline, AnyRun, BeginError, Image, LoadSettings, Options, Request, RequestError, StepError,
};
use atelier_engine::port::{
    ControlNetCapacity, EngineInfo, EngineStep, ImageDefaults, Output, Point, Preview, StageTimes,
};
use atelier_engine::process::{DrawFailure, EngineServer, Order, OrderError, Teller, Told};
use atelier_prompt::label::{STEPS_BASE, STEPS_DISTILLED, TOY};
use atelier_state::Warning;
use bytes::Bytes;

use crate::cli::Engine;
use crate::framing::Framing;
use crate::loras::Adapted;
use crate::startup::Startup;
use crate::{job_options, self_test};

/// How far the engine steps back: where it draws on the peer's own cores, a heartbeat must not wait for a picture.
const NICENESS: i32 = 10;
/// Work that costs more than this is worth a checkpoint where the order leaves that open.
const CHECKPOINT_WORTH: Duration = Duration::from_millis(250);
/// Between two reports while a ControlNet loads, which show the node that the engine is alive.
const LOADING_REPORT: Duration = Duration::from_secs(1);
/// Bytes of a result. A frame to the node and a stored image have a little more.
const PNG_BYTES_MAX: usize = 64_000_000;
const MEDIA_TYPE: &str = "image/png";

/// Loads a model, then draws what the peer asks for until it closes the pipe.
///
/// # Errors
/// When the model cannot be loaded, the self-test picture is another one than in `records`, the pipe fails, or drawings
/// keep giving no picture; the text says what to do.
pub(crate) fn run(
    arguments: &Engine,
    settings: &LoadSettings,
    frames: impl Write + Send,
) -> Result<()> {
    if let Err(error) = rustix::process::nice(NICENESS) {
        tracing::warn!(%error, "cannot lower the engine's priority");
    }
    let mut server = EngineServer::new(frames);
    let mut startup = Startup::new(&mut server);
    let (mut pipeline, source, manifest) = startup.load(arguments, settings)?;
    let (edge, guided) = (pipeline.config().autoencoder.sample_size, source.is_guided());
    let (label, files) = manifest.finish()?;
    let info = EngineInfo {
        class: pipeline.class().to_owned(),
        model: label,
        serves: None,
        images: Some(ImageDefaults {
            width: edge,
            height: edge,
            steps: if guided { STEPS_BASE } else { STEPS_DISTILLED },
            guided,
        }),
        files: Arc::new(files),
    };
    let mut warnings = Vec::new();
    if let Some(records) = &arguments.records {
        let mut progress = |stage| startup.self_testing(stage);
        let took = self_test::check(&mut pipeline, &info.model, records, &mut progress)?;
        if let Some((report, warning)) = sanity::check(&pipeline, &mut progress) {
            server.warn_of_self_test(report);
            warnings.push(warning);
        }
        server.self_tested(took);
    }
    tracing::info!(model = info.model, class = info.class, "engine ready");
    if info.model == TOY {
        tracing::info!("this is the toy model, which generates only simple icons");
    }
    if let Some(capacity) = pipeline.controlnet_capacity() {
        let (available_bytes, bits_per_weight) =
            (capacity.available_bytes, capacity.bits_per_weight);
        server.has_capacity(ControlNetCapacity { available_bytes, bits_per_weight });
    }

    if let Some((fallback, warning)) = cpu_fallback::detect(settings.backend) {
        server.fell_back(fallback);
        warnings.push(warning);
    }

    let planner = pipeline.planner();
    server.plan_with(move |job| {
        if let Ok((request, options)) = job_options::without_files(job) {
            planner.plan_ahead(&request, &options);
        }
    });
    let mut model = Adapted::new(pipeline, info.files.directory.clone());
    server.run_overlapped(io::stdin(), &info, |order, tell| {
        let last = draw(&mut model, order, &warnings, tell)?;
        Ok(Box::new(move |tell: &mut Teller<'_>| _ = last.encode(tell)))
    })?;
    Ok(())
}

/// Draws every image of an order that is not finished, telling each step. Returns the last one.
fn draw(
    model: &mut Adapted,
    order: &Order,
    engine_warnings: &[Warning],
    tell: &mut Teller<'_>,
) -> Result<Decoded, OrderError> {
    let mut framing = Framing::new(order)?;
    let request = job_options::request(&order.job, &mut framing);
    let (begun, first) = (Instant::now(), order.resume.as_ref().map_or(0, |point| point.image));
    let (options, controlnets) = job_options::read(order, &framing)?;
    let mut reported = begun;
    let pipeline = model.with_all(order, &controlnets, &mut |_, _| {
        if reported.elapsed() >= LOADING_REPORT {
            reported = Instant::now();
            let (stage, spent) = ("encode".to_owned(), StageTimes::default());
            tell(Told::Step(EngineStep {
                stage,
                image: first,
                step: 1,
                steps: 1,
                spent,
                preview: None,
            }));
        }
    })?;
    // LoRAs are read before the prompt is.
    let spent = StageTimes { encode_us: micros(begun), ..StageTimes::default() };
    let mut warnings = truncations(pipeline.tokenizer(), &request);
    warnings.extend_from_slice(engine_warnings);
    let is_tiled = pipeline.needs_tiles(&request, &options);
    if is_tiled {
        warnings.push(tiling());
    }
    let mut drawing =
        Drawing { pipeline, order, framing, request, options, warnings, is_tiled, spent, tell };
    let last = order.job.images.saturating_sub(1);
    (first..last).try_for_each(|image| drawing.draw_one(image))?;
    drawing.generate(last)
}

/// Returns a warning for each prompt that the model reads only in part.
fn truncations(tokenizer: &Tokenizer, request: &Request) -> Vec<Warning> {
    let guidance = request.guidance.as_ref().filter(|guidance| guidance.scale > 0.0);
    let negative = guidance.map(|guidance| ("negative_prompt", &guidance.negative_prompt));
    let truncation = |(field, text): (&str, &String)| {
        let tokens = tokenizer.encode(text);
        let (read, total) = (tokens.ids.len(), tokens.ids.len() + tokens.cut);
        (total > read).then(|| Warning {
            code: "prompt_truncated".to_owned(),
            field: field.to_owned(),
            message: format!(
                "{field} was truncated: it has {total} tokens and the model reads only the first \
                 {read}; shorten it, or put what matters first"
            ),
        })
    };
    [("prompt", &request.prompt)].into_iter().chain(negative).filter_map(truncation).collect()
}

fn tiling() -> Warning {
    Warning {
        code: "vae_tiled".to_owned(),
        field: String::new(),
        message: "the worker had too little memory for this size, so the VAE ran in tiles and \
                  colours may be uneven; use a smaller size, or give the worker more memory"
            .to_owned(),
    }
}

/// An image that no longer needs the device.
struct Decoded {
    image: u32,
    pixels: Image,
    warnings: Vec<Warning>,
    spent: StageTimes,
}

impl Decoded {
    /// Reports it as a PNG. Returns the order's times so far, and whether to go on.
    fn encode(self, tell: &mut Teller<'_>) -> (StageTimes, bool) {
        let Decoded { image, pixels, warnings, mut spent } = self;
        let start = Instant::now();
        let data = pixels.to_png().into();
        spent.decode_us += micros(start);
        let stage = "decode".to_owned();
        tell(Told::Step(EngineStep { stage, image, step: 2, steps: 2, spent, preview: None }));
        let output = Output { image, media_type: MEDIA_TYPE.to_owned(), data, warnings };
        (spent, tell(Told::Picture(output)))
    }
}

/// An order on its way.
struct Drawing<'a, 'b> {
    pipeline: &'a AnyPipeline,
    order: &'a Order,
    framing: Framing,
    request: Request,
    options: Options,
    warnings: Vec<Warning>,
    is_tiled: bool,
    spent: StageTimes,
    tell: &'a mut Teller<'b>,
}

impl Drawing<'_, '_> {
    /// Finishes an image that is not the last.
    fn draw_one(&mut self, image: u32) -> Result<(), OrderError> {
        let begun = Instant::now();
        let (spent, mut goes_on) = self.generate(image)?.encode(self.tell);
        self.spent = spent;
        let next = Point { image: image + 1, step: 0, latents: Bytes::new() };
        if goes_on && begun.elapsed() > CHECKPOINT_WORTH {
            goes_on = self.checkpoint(next.clone());
        }
        if goes_on { Ok(()) } else { Err(self.stopped(next)) }
    }

    fn generate(&mut self, image: u32) -> Result<Decoded, OrderError> {
        let order = self.order;
        // Image i of a job is image 0 of a job with the seed plus i, so that any one can be drawn again alone.
        self.request.seed = order.job.seed.wrapping_add(u64::from(image));

        let begun = Instant::now();
        let mut run = self.pipeline.begin_with(&self.request, &self.options).map_err(not_begun)?;
        self.spent.encode_us += micros(begun);
        if self.is_tiled {
            let (width, height) = (order.job.width, order.job.height);
            tracing::warn!(width, height, "too little memory for the VAE; using tiles");
        }
        let mut goes_on = self.step("encode", image, (1, 1), None);
        if goes_on && self.resume(image, &mut *run) {
            let done = (run.steps_done(), run.steps());
            goes_on = self.step("denoise", image, done, None);
        }
        while goes_on {
            let start = Instant::now();
            let Some(report) = run.step().map_err(failed)? else { break };
            self.spent.denoise_us += micros(start);
            goes_on = self.step("denoise", image, (report.step, report.steps), preview(&*run));
            if goes_on && is_due(order.checkpoint_steps, report.step, report.elapsed) {
                goes_on = self.checkpoint(point(image, &*run));
            }
        }
        if !goes_on {
            return Err(self.stopped(point(image, &*run)));
        }
        let start = Instant::now();
        let pixels = self.framing.finish(run.decode().map_err(failed)?);
        check_encodable(&pixels)?;
        self.spent.decode_us += micros(start);
        self.step("decode", image, (1, 2), None);
        Ok(Decoded { image, pixels, warnings: self.warnings.clone(), spent: self.spent })
    }

    /// Goes on where an earlier attempt stood, if there was one and its latents are of use.
    fn resume(&self, image: u32, run: &mut dyn AnyRun) -> bool {
        let resume = self.order.resume.as_ref();
        let Some(point) = resume.filter(|point| point.image == image && point.step > 0) else {
            return false;
        };
        let (values, rest) = point.latents.as_chunks::<4>();
        let latents: Vec<f32> = values.iter().map(|value| f32::from_le_bytes(*value)).collect();
        let resumed = match rest {
            [] => run.resume_from(latents, point.step as usize).map_err(|error| error.to_string()),
            _ => Err(format!("the checkpoint has {} bytes", point.latents.len())),
        };
        if let Err(error) = &resumed {
            tracing::warn!(
                image,
                step = point.step,
                error,
                "checkpoint is unusable; restarting the image"
            );
        }
        resumed.is_ok()
    }

    fn step(
        &mut self,
        stage: &str,
        image: u32,
        (step, steps): (usize, usize),
        preview: Option<Preview>,
    ) -> bool {
        let (stage, spent) = (stage.to_owned(), self.spent);
        let (step, steps) = (step as u32, steps as u32);
        (self.tell)(Told::Step(EngineStep { stage, image, step, steps, spent, preview }))
    }

    /// Offers a checkpoint, and returns whether to go on.
    ///
    /// Work that may have come from tiles stays here: a node with more memory would finish it without the warning.
    fn checkpoint(&mut self, at: Point) -> bool {
        let Options { control, upscale, .. } = &self.options;
        let has_encoded = self.request.source.is_some() || control.is_some() || upscale.is_some();
        (self.is_tiled && (has_encoded || at.image > 0)) || (self.tell)(Told::Checkpoint(at))
    }

    /// Leaves what is there for whoever goes on.
    fn stopped(&mut self, at: Point) -> OrderError {
        if at.image > 0 || at.step > 0 {
            self.checkpoint(at);
        }
        DrawFailure::Stopped.into()
    }
}

/// Refuses an image whose PNG would be too large. Only one of over 14 megapixels is encoded for it.
fn check_encodable(image: &Image) -> Result<(), OrderError> {
    // The fast encoder spends at most 12 bits on a byte.
    if image.rgb.len() / 2 * 3 <= PNG_BYTES_MAX || image.to_png().len() <= PNG_BYTES_MAX {
        return Ok(());
    }
    let (Image { width, height, .. }, max) = (image, PNG_BYTES_MAX / 1_000_000);
    Err(job_options::refused(format!(
        "the result of {width}x{height} pixels has more than {max} MB as a PNG; use a smaller \
         input image or smaller margins"
    )))
}

fn not_begun(error: BeginError) -> OrderError {
    match error {
        BeginError::Memory { needed, available, .. }
        | BeginError::Request(RequestError::Memory { needed, available })
        | BeginError::Upscale(RequestError::Memory { needed, available }) => {
            OrderError::too_large(error.to_string(), needed, available)
        }
        _ => DrawFailure::Refused(error.to_string()).into(),
    }
}

fn failed(error: StepError) -> DrawFailure {
    match error {
        StepError::Checkpoint { .. } => DrawFailure::Failed(error.to_string()),
        _ => DrawFailure::Numeric(error.to_string()),
    }
}

/// Whether a checkpoint follows a step: after every so many, or, at 0, after each that costs much.
fn is_due(every: u32, step: usize, took: Duration) -> bool {
    match every {
        0 => took > CHECKPOINT_WORTH,
        every => step.is_multiple_of(every as usize),
    }
}

/// Where a run stands between two steps.
fn point(image: u32, run: &dyn AnyRun) -> Point {
    let step = run.steps_done() as u32;
    let latents = if step == 0 { Vec::new() } else { run.latents() };
    let latents: Vec<u8> = latents.into_iter().flat_map(f32::to_le_bytes).collect();
    Point { image, step, latents: latents.into() }
}

/// What the picture will be. Made at each step, whether somebody looks or not: it costs less than
/// a hundredth of a step, and nobody has to tell an engine who is looking.
fn preview(run: &dyn AnyRun) -> Option<Preview> {
    Preview::new(run.preview()?.to_png().into())
}

fn micros(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use atelier_diffusion::config::PipelineConfig;
    use atelier_diffusion::layout::Layout;
    use atelier_diffusion::{BackendChoice, MemoryPlan, Placement, Precision, Watch};
    use atelier_engine::text_to_image::JobSpec;
    use atelier_proto::client::v1 as wire;

    use super::*;

    /// Generates two images with `missing` bytes less than its strips need. Returns the codes of their
    /// warnings, and the last image that a checkpoint is of.
    fn generate_short_of(missing: u64) -> (Vec<String>, Option<u32>) {
        let toy = Path::new(env!("CARGO_MANIFEST_DIR")).join("diffusion/toy/model");
        let config = PipelineConfig::read(&toy).expect("the toy");
        let (layout, size) = (Layout::of(&config), [544, 640]);
        let plan = MemoryPlan::new(&config, &layout, Precision::F32, Placement::Device, size);
        let memory_bytes = Some(plan.device_bytes() - missing);
        let settings =
            LoadSettings { backend: BackendChoice::Cpu, text_encoder: None, memory_bytes };
        let watch = &mut Watch { progress: &mut |_| {}, bytes: None };
        let pipeline = AnyPipeline::load_with(&settings, &toy, watch).expect("the toy");
        let (prompt, [height, width]) = ("a cat".to_owned(), size);
        let job = wire::TextToImage { prompt, width, height, ..Default::default() };
        let job = JobSpec::new(wire::TextToImage { steps: 1, seed: 7, images: 2, ..job });
        let mut order = Order::new(1, job.expect("valid"));
        order.checkpoint_steps = 1;
        let (mut codes, mut last) = (Vec::new(), None);
        let mut tell = |told| {
            match told {
                Told::Picture(image) => codes.extend(image.warnings.into_iter().map(|it| it.code)),
                Told::Checkpoint(point) => last = Some(point.image),
                Told::Step(_) => {}
            }
            true
        };
        let model = &mut Adapted::new(pipeline, toy);
        draw(model, &order, &[], &mut tell).expect("an image").encode(&mut tell);
        (codes, last)
    }

    #[test]
    fn a_job_in_tiles_gets_a_warning_and_no_checkpoint_after_them() {
        assert_eq!(generate_short_of(0), (vec![], Some(1)));
        assert_eq!(generate_short_of(1), (vec!["vae_tiled".to_owned(); 2], Some(0)));
    }

    #[test]
    fn steps_that_cost_much_are_kept_each_and_quick_ones_never() {
        let due = |every, took_ms| -> Vec<usize> {
            (1..=8).filter(|step| is_due(every, *step, Duration::from_millis(took_ms))).collect()
        };
        assert_eq!(due(0, 251), (1..=8).collect::<Vec<_>>());
        assert!(due(0, 250).is_empty());
        assert_eq!(due(3, 1), [3, 6], "what was asked for counts, whatever a step costs");
        assert_eq!(due(3, 60_000), [3, 6]);
    }

    #[test]
    fn a_value_that_is_no_number_counts_against_the_engine() {
        let error = StepError::NotFinite { what: "the latents".to_owned() };
        assert!(matches!(failed(error), DrawFailure::Numeric(_)));
    }

    #[test]
    fn a_picture_that_is_too_large_for_this_card_is_left_to_another() {
        let large = RequestError::Memory { needed: 2, available: 1 };
        assert_eq!(not_begun(large.into()).missing_bytes, 1);
        let invalid = not_begun(RequestError::Steps { got: 0 }.into());
        assert!(matches!(invalid.failure, DrawFailure::Refused(_)));
    }
}
