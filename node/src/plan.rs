//! `atelierd plan`: what an engine would load, and how many engines fit. Loads no weights.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Error, Result};
use atelier_diffusion::cuda::{self, Search};
use atelier_diffusion::{
    AnyPipeline, BackendChoice, Estimate, LoadSettings, ModelPaths, ModelSource, Placement,
    VariantOrigin,
};
use atelier_peer::config::{Backend, Config, Devices, EngineSettings, Faults, TextEncoder};
use indicatif::DecimalBytes;
use serde::Serialize;

use crate::cli::Plan;
use crate::{devices, download, locate, model, startup};

/// The engines that would run.
#[derive(Serialize)]
struct Report<'a> {
    device: &'static str,
    gpus: u64,
    precision: &'a str,
    engine_bytes: u64,
    available_bytes: Option<u64>,
    engines: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    cuda: Option<&'a Search>,
}

/// The output of `--json`.
#[derive(Serialize)]
struct ModelReport<'a> {
    #[serde(flatten)]
    report: Report<'a>,
    /// Absent for Turbo by its own schedule, whose output stays that of earlier releases.
    #[serde(flatten)]
    variant: Option<VariantReport>,
}

#[derive(Serialize)]
struct VariantReport {
    variant: String,
    variant_origin: &'static str,
}

/// Prints the plan.
///
/// # Errors
/// The settings are invalid, or loading would fail.
pub(crate) fn run(arguments: &Plan) -> Result<ExitCode> {
    // The search executes the program again, which would find the pipe empty.
    if arguments.reads_a_pipe() {
        cuda::enter();
    }

    let (config, mut faults) = Config::read(&arguments.sources()?);
    faults.retain(|fault| fault.key != "node");
    if !faults.is_empty() {
        return Err(Faults(faults).into());
    }

    // The search may execute the program again, so it comes before any output or download.
    let engine = &config.engine;
    let is_cpu = engine.backend == Backend::Cpu || matches!(engine.devices, Devices::Cpu(_));
    let search = if is_cpu { None } else { cuda::enter() };

    devices::plan_as_first_engine(engine);
    let (backend, gpus) = devices::backend_and_gpus(engine);
    let (source, estimate) = locate_and_estimate(&config, backend)
        .inspect_err(|_| eprint!("{}", search_lines(search)))?;

    let report = Report { cuda: search, ..Report::new(&estimate, gpus as u64) };
    if arguments.json {
        let is_usual = !source.is_guided() && source.variant_origin() == VariantOrigin::Schedule;
        let variant = (!is_usual).then(|| VariantReport {
            variant: source.variant().to_string(),
            variant_origin: model::variant_origin(&source).code(),
        });
        println!("{}", serde_json::to_string(&ModelReport { report, variant })?);
    } else {
        report.print(&source);
    }
    Ok(ExitCode::SUCCESS)
}

fn locate_and_estimate(config: &Config, backend: Backend) -> Result<(ModelSource, Estimate)> {
    download::log_to_stderr();
    let precision = config.precision().parse().map_err(Error::msg)?;
    let variant = config.variant.map(str::parse).transpose().map_err(Error::msg)?;
    let settings = load_settings(backend, config.engine.text_encoder);
    startup::check_device(&settings)?;

    let estimate = |source: &ModelSource| AnyPipeline::estimate_in(&settings, precision, source);
    let source = locate::in_foreground(&paths(&config.engine), variant, &|outline| {
        estimate(outline).map(drop)
    })?;
    let estimate = estimate(&source)?;
    Ok((source, estimate))
}

/// Formats what the search for CUDA found and rejected, under its label.
fn search_lines(search: Option<&Search>) -> String {
    let text = search.map(Search::to_string).unwrap_or_default();
    let labels = std::iter::once("cuda").chain(std::iter::repeat(""));
    labels.zip(text.lines()).map(|(label, line)| format!("{label:<11}{line}\n")).collect()
}

impl<'a> Report<'a> {
    fn new(estimate: &'a Estimate, gpus: u64) -> Self {
        let Estimate { is_gpu, engine_bytes, available_bytes, .. } = *estimate;
        let gpus = if is_gpu { gpus.max(1) } else { 0 };
        let copies = |available: Option<u64>, each| available?.checked_div(each);
        let engines = match is_gpu {
            true => copies(estimate.host_available_bytes, estimate.host_bytes)
                .map_or(gpus, |copies| copies.min(gpus)),
            false => copies(available_bytes, engine_bytes).unwrap_or(1),
        };
        Report {
            device: if is_gpu { "cuda" } else { "cpu" },
            gpus,
            precision: &estimate.precision,
            engine_bytes,
            available_bytes,
            engines: engines.max(1),
            cuda: None,
        }
    }

    fn print(&self, source: &ModelSource) {
        for (number, file) in source.files().iter().enumerate() {
            let bytes = DecimalBytes(file.metadata().map_or(0, |metadata| metadata.len()));
            println!("{:<11}{} ({bytes})", if number == 0 { "files" } else { "" }, file.display());
        }
        let origin = match source.variant_origin() {
            VariantOrigin::Setting => "from engine.variant",
            VariantOrigin::Schedule => "from the model's schedule",
            VariantOrigin::FileName => "from the file's name",
            _ => "a guess; set engine.variant (--variant) to turbo or base",
        };
        println!("variant    {} ({origin})", source.variant());
        print!("{}", search_lines(self.cuda));
        match self.gpus {
            0 => println!("device     {}", self.device),
            gpus => println!("device     {} ({gpus} visible)", self.device),
        }
        println!("precision  {}", self.precision);
        let available = self.available_bytes.map(|bytes| DecimalBytes(bytes).to_string());
        let available = available.as_deref().unwrap_or("an unknown amount");
        println!(
            "memory     {} per engine, {available} available",
            DecimalBytes(self.engine_bytes)
        );
        println!("engines    up to {} on this machine", self.engines);
    }
}

fn paths(engine: &EngineSettings) -> ModelPaths {
    let set = |path: &PathBuf| (!path.as_os_str().is_empty()).then(|| path.clone());
    ModelPaths {
        model: set(&engine.model),
        transformer: set(&engine.transformer),
        text_encoder: set(&engine.text_encoder_file),
        vae: set(&engine.vae),
        tokenizer: set(&engine.tokenizer),
    }
}

fn load_settings(backend: Backend, text_encoder: TextEncoder) -> LoadSettings {
    let backend = match backend {
        Backend::Auto => BackendChoice::Auto,
        Backend::Cpu => BackendChoice::Cpu,
        Backend::Cuda => BackendChoice::Cuda,
    };
    let text_encoder = match text_encoder {
        TextEncoder::Auto => None,
        TextEncoder::Device => Some(Placement::Device),
        TextEncoder::Host => Some(Placement::Host),
    };
    LoadSettings { backend, text_encoder, ..LoadSettings::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn engines_are_limited_by_memory_and_by_gpus() {
        let engines = |is_gpu, gpus, available_bytes, host_available_bytes| {
            let estimate = Estimate {
                is_gpu,
                precision: "q8_0".to_owned(),
                engine_bytes: 10,
                host_bytes: 4,
                available_bytes,
                host_available_bytes,
            };
            Report::new(&estimate, gpus).engines
        };
        assert_eq!(engines(false, 8, Some(29), None), 2);
        assert_eq!(engines(false, 0, Some(9), None), 1);
        assert_eq!(engines(false, 0, None, None), 1);
        assert_eq!(engines(true, 4, Some(80), Some(100)), 4);
        assert_eq!(engines(true, 4, Some(80), Some(9)), 2);
        assert_eq!(engines(true, 4, Some(80), None), 4);
    }
}
