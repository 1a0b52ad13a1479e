//! An engine's start: download, load and self-test, with progress reports to the node and the log.
//!
//! Reports come from the work itself and not from a timer, so the node still detects a hung engine.

use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use atelier_diffusion::{
    AnyPipeline, BackendChoice, LoadError, LoadProgress, LoadSettings, ModelPaths, ModelSource,
    PrecisionChoice, Watch, cuda,
};
use atelier_engine::process::EngineServer;

use crate::cli::Engine;
use crate::engine::cpu_fallback;
use crate::hub::Hub;
use crate::locate;
use crate::model::{self, ManifestBuilder};

/// A frame is sent after this many bytes or after [`FRAME_PAUSE`], whichever comes first.
const FRAME_BYTES: u64 = 4 << 20;
const FRAME_PAUSE: Duration = Duration::from_secs(1);
/// Between two lines of the log.
const LOG_PAUSE: Duration = Duration::from_secs(5);

/// Reports how far an engine's start has come.
pub(crate) struct Startup<'a, W: Write> {
    server: &'a mut EngineServer<W>,
    /// Bytes done and total in the last frame.
    sent: (u64, u64),
    sent_at: Instant,
    logged_at: Instant,
}

impl<'a, W: Write> Startup<'a, W> {
    pub(crate) fn new(server: &'a mut EngineServer<W>) -> Self {
        let now = Instant::now();
        Startup { server, sent: (0, 0), sent_at: now, logged_at: now }
    }

    /// Locates or downloads a model and loads it.
    ///
    /// # Errors
    /// The device is unusable, or the model is missing, damaged, unsupported or too large.
    pub(crate) fn load(
        &mut self,
        arguments: &Engine,
        settings: &LoadSettings,
    ) -> Result<(AnyPipeline, ModelSource, ManifestBuilder)> {
        // A worker takes the first frame to mean that the device is usable.
        check_device(settings)?;
        self.send(0, 0);

        let (paths, variant) = match &arguments.stored {
            // Absolute, so that no path in it is taken for a hub id.
            Some(directory) => {
                (ModelPaths::of_copy(&std::path::absolute(directory)?), arguments.stored_variant)
            }
            None => (arguments.model.paths(), arguments.model.variant),
        };
        let check = |outline: &_| {
            AnyPipeline::estimate_in(settings, arguments.precision, outline).map(drop)
        };
        let source = locate::locate(
            &mut Hub::from_environment(),
            &paths,
            variant,
            &check,
            &mut |bytes, total| {
                if self.advance(bytes, total) {
                    tracing::info!(bytes, total, "downloading the model");
                }
            },
        );
        let source = source.context("cannot load the model")?;
        let stored = arguments.stored.as_deref().map(model::stored_files);
        let files = stored.as_deref().unwrap_or(source.portable_files());
        let mut manifest = ManifestBuilder::new(model::family(&source), source.root(), files)?;
        // The registry has the origin of a stored version's variant.
        manifest.variant_origin = stored.is_none().then(|| model::variant_origin(&source));
        let total = manifest.bytes();
        let pipeline = self.read(&source, settings, arguments.precision, total, &mut manifest)?;
        self.send(total, total);
        Ok((pipeline, source, manifest))
    }

    /// Reports that a stage of the self-test begins.
    pub(crate) fn self_testing(&mut self, stage: &str) {
        self.send(self.sent.0, self.sent.1);
        if self.is_log_due() {
            tracing::info!(stage, "running the self-test");
        }
    }

    fn read(
        &mut self,
        source: &ModelSource,
        settings: &LoadSettings,
        precision: PrecisionChoice,
        total: u64,
        manifest: &mut ManifestBuilder,
    ) -> Result<AnyPipeline> {
        let (mut before, mut component) = (0, LoadProgress::default());
        let begun = Instant::now();
        let mut progress = |now: LoadProgress| {
            if now.component != component.component {
                before += component.bytes;
            }
            component = now;
            let bytes = (before + component.bytes).min(total);
            if self.advance(bytes, total) {
                let mb_per_second = (bytes as f64 / 1e6 / begun.elapsed().as_secs_f64()) as u64;
                tracing::info!(bytes, total, mb_per_second, "loading weights");
            }
        };
        let mut see = |path: &Path, bytes: &[u8]| manifest.see(path, bytes);
        let mut watch = Watch { progress: &mut progress, bytes: Some(&mut see) };
        let pipeline =
            AnyPipeline::load_without_digests(settings, precision, source, &mut watch)
                .with_context(|| format!("cannot load the model in {}", source.root().display()))?;

        let elapsed_ms = begun.elapsed().as_millis() as u64;
        let mb_per_second = total as f64 / 1e6 / begun.elapsed().as_secs_f64();
        tracing::info!(bytes = total, elapsed_ms, mb_per_second, "weights loaded");
        Ok(pipeline)
    }

    /// Sends a frame if one is due, and returns whether a line of the log is due.
    fn advance(&mut self, bytes: u64, total: u64) -> bool {
        if total != self.sent.1
            || bytes.abs_diff(self.sent.0) >= FRAME_BYTES
            || self.sent_at.elapsed() >= FRAME_PAUSE
        {
            self.send(bytes, total);
        }
        self.is_log_due()
    }

    fn send(&mut self, bytes: u64, total: u64) {
        (self.sent, self.sent_at) = ((bytes, total), Instant::now());
        if self.server.loading(bytes, total).is_err() {
            // The node is gone. The loader cannot be cancelled, and would hold gigabytes or the
            // download's lock for minutes.
            std::process::exit(1);
        }
    }

    fn is_log_due(&mut self) -> bool {
        let is_due = self.logged_at.elapsed() >= LOG_PAUSE;
        if is_due {
            self.logged_at = Instant::now();
        }
        is_due
    }
}

/// Refuses a GPU that is required and unusable, and warns of a fallback. Needs no model.
pub(crate) fn check_device(settings: &LoadSettings) -> Result<(), LoadError> {
    if settings.backend == BackendChoice::Cuda
        && let Some(reason) = cuda::unusable()
    {
        return Err(LoadError::Device(format!("{reason}; use the backend cpu, or auto")));
    }

    if let Some((fallback, _)) = cpu_fallback::detect(settings.backend) {
        tracing::warn!("using the CPU, although this machine has a GPU: {}", fallback.message);
    }
    Ok(())
}
