//! Z-Image in burn: prompt and seed to picture; has no word of jobs or peers.
//!
//! ```text
//!  model directory (diffusers layout)
//!   ├ *.json ─────────▶ config
//!   ├ tokenizer/ ─────▶ tokenizer ─ ids ─▶ text_encoder ─ features ─▶ transformer
//!   └ */*.safetensors ▶ weights ─▶ layers (+ lora) ─▶ each component       │ caption, cached
//!                                                                          ▼
//!  seed ─▶ noise ─ latents ─▶ sampler: one step ◀─ velocity ─ transformer (+ controlnet)
//!                             … 8 times … ─▶ autoencoder ─▶ image ─▶ PNG
//!
//!  source    finds the files of a model              setup  chooses precision and memory plan
//!  loading   checks all headers, then reads each file once
//!  pipeline  holds the components and runs them step by step
//!  options   sampler, schedule, noise and control    upscale  joins two passes into one run
//!  backend   chooses CPU (burn-flex) or CUDA (burn-cuda) when the program runs
//!  cuda      finds CUDA's libraries and headers
//!  planner   has the GPU's attention kernels compiled before a job needs them
//!  kernels   what a backend does in its own way      tap  a window for the parity check
//! ```
//!
//! Everything but [`backend`] is generic over the burn backend. Names in [`transformer`],
//! [`text_encoder`] and [`autoencoder`] are the reference's. Whether the numbers are right is
//! proved by `tests/suite/parity.rs` against tensors that the reference itself computed.
//!
//! ```no_run
//! use atelier_diffusion::{AnyPipeline, BackendChoice, Request};
//!
//! let directory = "node/diffusion/toy/model".as_ref();
//! let model = AnyPipeline::load(BackendChoice::Auto, directory, &mut |_| {})?;
//! let request = Request { seed: 7, ..Request::new("a cat on a blue background", 128, 128) };
//! let mut run = model.begin(&request)?;
//! while let Some(report) = run.step()? {
//!     println!("step {} of {}", report.step, report.steps);
//! }
//! std::fs::write("cat.png", run.decode()?.to_png())?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod autoencoder;
pub mod backend;
pub mod config;
mod controlnet;
pub mod cuda;
pub mod flow_match;
pub mod image;
mod isa;
pub mod kernels;
pub mod layers;
pub mod layout;
mod legacy;
pub mod loading;
pub mod lora;
pub mod noise;
mod options;
pub mod pipeline;
pub mod plan;
mod planner;
pub mod preview;
pub mod request;
pub mod run;
mod sampler;
mod setup;
pub mod source;
pub mod storage;
pub mod synthetic;
pub mod tap;
pub mod text_encoder;
mod tiles;
pub mod tokenizer;
pub mod transformer;
mod upscale;
pub mod weights;

pub use backend::{AnyPipeline, AnyRun, BackendChoice, Estimate, LoadSettings};
pub use controlnet::{ControlNetCapacity, ControlNetError};
pub use image::Image;
pub use isa::check_isa_limit;
#[doc(hidden)]
pub use legacy::WeightPrecision;
pub use loading::{LoadError, LoadOptions};
pub use options::{BeginError, Control, Noise, Options, Sampler, Scheduler, UnknownName, Upscale};
pub use pipeline::{Pipeline, SanityCheck};
pub use plan::{MemoryPlan, Placement};
pub use planner::Planner;
pub use request::{GuidanceRequest, Mask, Request, RequestError, Source};
pub use run::{Run, StageTimes, StepError, StepReport};
pub use source::{ModelPaths, ModelSource, SourceError, Variant, VariantOrigin};
pub use storage::PrecisionChoice;
pub use weights::{LoadProgress, LoadedFile, Precision, Watch};
