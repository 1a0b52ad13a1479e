//! The ControlNets that are resident beside a model.
//!
//! Owns their loading, their format in memory and their share of the memory plan. The forward pass
//! is in `transformer::control`.

mod condition;
mod error;
mod recognize;

use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(crate) use self::condition::Controlled;
pub use self::error::ControlNetError;
pub(crate) use self::recognize::tensors;
use crate::config::TransformerConfig;
use crate::kernels::Kernels;
use crate::layout::Layout;
use crate::pipeline::Pipeline;
use crate::plan::{WeightBytes, Work, controlled_step_bytes, work_bytes};
use crate::storage::{Int8Layers, Storage};
use crate::transformer::control::{Architecture, LAYERS, ZImageControlNetModel};
use crate::weights::files::{FileSet, Files};
use crate::weights::{Digests, Encoding, LoadProgress, LoadedFile, Wanted, Watch, Weights};

/// Resident ControlNets at most: one for each pass. More are refused.
const CONTROLNETS_MAX: usize = 2;

/// The edge of the image whose work must fit beside the ControlNets.
const SMALL_EDGE_PIXELS: u32 = 256;

/// How large the resident ControlNets may be.
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
pub struct ControlNetCapacity {
    /// Device memory beside the model and the work of a 256×256 image. LoRAs share it.
    pub available_bytes: u64,
    /// What a weight of an unquantised file takes when it is resident.
    pub bits_per_weight: f32,
}

/// A ControlNet on the device.
pub(crate) struct Resident<B: Kernels> {
    pub(crate) model: ZImageControlNetModel<B>,
    path: PathBuf,
    /// `None` if it was loaded without its digest.
    file: Option<LoadedFile>,
    device_bytes: u64,
}

/// A file whose header has been checked.
struct Opened<B: Kernels> {
    path: PathBuf,
    weights: Weights<B>,
    architecture: Architecture,
    device_bytes: u64,
}

impl<B: Kernels> Pipeline<B> {
    /// Makes exactly these ControlNets resident, and returns their files in the same order.
    ///
    /// One whose path is loaded already is kept, and the others are freed before any is read. A path
    /// that is named twice is loaded once. `progress` receives the bytes read and the bytes to read,
    /// at least once for each tensor.
    ///
    /// # Errors
    /// A file is no ControlNet for this model, or they do not fit beside the model and its LoRAs.
    /// Then none is resident.
    pub fn set_controlnets(
        &mut self,
        paths: &[PathBuf],
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<Vec<LoadedFile>, ControlNetError> {
        let mut resident = std::mem::take(&mut self.controlnets);
        if paths.len() > CONTROLNETS_MAX {
            return Err(ControlNetError::TooMany { got: paths.len() });
        }
        let count = resident.len();
        resident.retain(|net| paths.contains(&net.path));
        if resident.len() < count {
            B::memory_cleanup(&self.device);
        }
        let mut missing: Vec<_> = paths.iter().collect();
        missing.retain(|path| resident.iter().all(|net| net.path != **path));
        missing.dedup();
        let opened = missing.into_iter().map(|path| self.open_controlnet(path));
        let opened = opened.collect::<Result<Vec<_>, _>>()?;

        let added: u64 = opened.iter().map(|one| one.device_bytes).sum();
        let needed = distinct_bytes(&resident) + added;
        let capacity = self.controlnet_capacity().map_or(u64::MAX, |all| all.available_bytes);
        let available = capacity.saturating_sub(self.controlnet_bytes_in(self.lora_bytes));
        if needed > available {
            return Err(ControlNetError::Memory { needed, available });
        }

        self.reserve(needed);
        let total: u64 = opened.iter().map(|one| one.weights.file_bytes()).sum();
        let mut read = 0;
        for one in opened {
            let file_bytes = one.weights.file_bytes();
            let net = one.load(&self.config.transformer, self.digests, &mut |bytes| {
                progress(read + bytes, total)
            })?;
            read += file_bytes;
            resident.push(Arc::new(net));
        }
        let find = |path: &PathBuf| resident.iter().find(|net| net.path == *path).cloned();
        self.controlnets =
            paths.iter().map(|path| find(path).expect("it was kept or loaded")).collect();
        Ok(self.controlnets.iter().filter_map(|net| net.file.clone()).collect())
    }

    /// Returns how large ControlNets may be; `None` if the device's memory is unknown.
    #[must_use]
    pub fn controlnet_capacity(&self) -> Option<ControlNetCapacity> {
        let (config, precision) = (&self.config, self.precision);
        let small = Work::plain([SMALL_EDGE_PIXELS; 2], false);
        let work = work_bytes(config, precision, small)
            .max(controlled_step_bytes(config, precision, small));
        let dim = config.transformer.dim;
        let name = format!("{LAYERS}.0.after_proj.weight");
        let matrix = Wanted { name, shape: vec![dim, dim], is_used: true, stack: None };
        // Beside INT8 the adaLN layers are in Q8_0, which is slightly larger.
        let beside_int8 = (self.int8 != Int8Layers::None).then_some(Encoding::Q8_0);
        let stored = self.control_encoding.clone().or(beside_int8).unwrap_or(Encoding::Bf16);
        let bytes = self.weight_bytes(vec![matrix], &|_| stored.clone()).transformer;
        Some(ControlNetCapacity {
            available_bytes: self.controlnet_bytes_in(self.work_bytes_max?.saturating_sub(work)),
            bits_per_weight: (8.0 * bytes as f64 / (dim * dim) as f64) as f32,
        })
    }

    /// Returns the device memory that the resident ControlNets take.
    pub(crate) fn controlnet_bytes(&self) -> u64 {
        distinct_bytes(&self.controlnets)
    }

    /// Returns what the resident ControlNets count as against the memory for jobs.
    pub(crate) fn counted_controlnet_bytes(&self) -> u64 {
        (self.controlnet_bytes() as f64 * self.controlnet_weight) as u64
    }

    /// Returns the size of ControlNets that count as `work_bytes`.
    fn controlnet_bytes_in(&self, work_bytes: u64) -> u64 {
        (work_bytes as f64 / self.controlnet_weight) as u64
    }

    fn open_controlnet(&self, path: &Path) -> Result<Opened<B>, ControlNetError> {
        let files = Files::of(&FileSet::single(path))?;
        let mut weights = Weights::from_files(files, "ControlNet", &self.device, self.precision)
            .stored_as(self.storage)
            .quantized_to(self.control_encoding.clone());
        let architecture = recognize::check(&mut weights, &self.config.transformer)?;
        let weights = weights.in_int8(self.int8);
        let bytes = self.weight_bytes(weights.layout().to_vec(), &|one| weights.keepable(one));
        // A packed model has the GPU's buffer for widened layers in its plan already.
        let has_buffer = self.storage == Storage::Q8_0 || self.control_encoding.is_some();
        let bytes = if B::can_stream() && !has_buffer { bytes.on_gpu() } else { bytes };
        Ok(Opened { path: path.into(), weights, architecture, device_bytes: bytes.transformer })
    }

    fn weight_bytes(
        &self,
        wanted: Vec<Wanted>,
        stored: &dyn Fn(&Wanted) -> Encoding,
    ) -> WeightBytes {
        let layout = Layout { text_encoder: Vec::new(), transformer: wanted, vae: Vec::new() };
        WeightBytes::of(&layout, self.precision, self.storage, stored)
    }
}

impl<B: Kernels> Opened<B> {
    fn load(
        self,
        config: &TransformerConfig,
        digests: Digests,
        progress: &mut dyn FnMut(u64),
    ) -> Result<Resident<B>, ControlNetError> {
        let Self { path, mut weights, architecture, device_bytes } = self;
        let progress = &mut |now: LoadProgress| progress(now.bytes);
        let file = weights.stream_with(digests, &mut Watch { progress, bytes: None })?.pop();
        let model = ZImageControlNetModel::load(&mut weights, config, architecture)?;
        let Architecture { version, layers } = architecture;
        tracing::info!(path = %path.display(), ?version, layers, bytes = device_bytes, "ControlNet loaded");
        Ok(Resident { model, path, file, device_bytes })
    }
}

/// Counts a ControlNet that serves both passes once.
fn distinct_bytes<B: Kernels>(nets: &[Arc<Resident<B>>]) -> u64 {
    nets.chunk_by(Arc::ptr_eq).map(|same| same[0].device_bytes).sum()
}

/// Returns the format of unquantised ControlNets beside a quantised transformer, else `None`.
///
/// In 16 bits a ControlNet would take far more memory and time for each block than such a model.
/// Q6_K has the fast kernels of the K-quants, and less error than any other of them.
pub(crate) fn encoding_beside(transformer: Encoding) -> Option<Encoding> {
    match transformer {
        Encoding::Q2K | Encoding::Q3K | Encoding::Q4K | Encoding::Q5K | Encoding::Q6K => {
            Some(Encoding::Q6K)
        }
        other => other.is_quantized().then_some(Encoding::Q8_0),
    }
}
