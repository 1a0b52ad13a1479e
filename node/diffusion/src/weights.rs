//! Weights on disk, as tensors on a device.
//!
//! Owns the reading of checkpoints. It must not know what a tensor means; the components ask for
//! what they need by the reference's names and shapes.
//!
//! ```text
//! open ── headers ──▶ expect ── names and shapes judged ──▶ stream ── file by file ──▶ take
//!  files, names         against the walk over `imagined`       read once: digest, widen,
//!                                                              narrow, to the device
//! ```
//!
//! Each file is mapped and read once, from its begin to its end. A tensor is converted, or kept
//! packed as [`crate::storage`] decides, and sent to the device on its own, and the pages behind it are given back: beside the model the host
//! holds no more than one tensor in the device's type. Tensors keep the order of the file, `[out,
//! in]`; [`crate::layers::Linear`] turns them by a view, so nothing is shuffled in memory.
//!
//! Everything is judged before a tensor is made: burn's own record loading panics on a wrong shape,
//! and inside a module visitor such a panic ends the process. For the same reason a component is
//! built by a plain walk over [`Weights::take`] and not by burn's records. The same walk over
//! [`Weights::imagined`] lists every name and shape of a configuration without allocating one.

pub(crate) mod blocks;
pub(crate) mod encoding;
mod entries;
pub(crate) mod files;
mod inspect;
pub(crate) mod int8;
pub(crate) mod json;
mod nvfp4;
mod packed;
pub(crate) mod quantize;
mod scaling;
mod stream;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

pub(crate) use atelier_adapters::{gguf, names};
use burn_tensor::{DType, Tensor};

use crate::kernels::Kernels;
use crate::plan::StreamedLayers;
use crate::storage::{Int8Layers, Storage};
use entries::{Entry, entries};
use files::Files;

pub use encoding::Encoding;
pub use packed::{PackedMatrix, Scales};
pub(crate) use stream::Digests;
pub use stream::{LoadedFile, Watch, Watching};

/// Why weights were refused.
#[derive(Debug, thiserror::Error)]
pub enum WeightsError {
    /// A file is not there, cannot be read, or has a header above the limits.
    #[error("cannot read {path}: {source}; {}", json::remedy_of(source))]
    Read {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// The folder holds no weights, or several files and no index that tells them apart.
    #[error(
        "{folder} holds {found} safetensors files and no {index}; expected an index or exactly one file, safetensors or GGUF"
    )]
    NoIndex {
        /// The folder.
        folder: PathBuf,
        /// The index that was looked for.
        index: String,
        /// Files that end in `.safetensors`.
        found: usize,
    },
    /// The index of the shards is broken.
    #[error("cannot understand {path}: {reason}; copy the file from the checkpoint again")]
    Index {
        /// The file.
        path: PathBuf,
        /// What is wrong in it.
        reason: String,
    },
    /// A file is of no container that is known.
    #[error("{path} is no valid {format} file: {reason}; copy the file from the checkpoint again")]
    Header {
        /// The file.
        path: PathBuf,
        /// `safetensors` or `GGUF`.
        format: &'static str,
        /// What the parser said.
        reason: String,
    },
    /// A file is shorter or longer than its header says.
    #[error(
        "{path} has {got} bytes, expected at least {expected} by its header; it was cut off or damaged, copy it again"
    )]
    Length {
        /// The file.
        path: PathBuf,
        /// Bytes that the header accounts for.
        expected: usize,
        /// Bytes that are there.
        got: usize,
    },
    /// A tensor that the configuration needs is not in the files.
    #[error(
        "{component} lacks the tensor {name} of shape {expected:?}; weights and config.json do not belong together"
    )]
    Missing {
        /// The component.
        component: &'static str,
        /// The tensor.
        name: String,
        /// The shape that it should have.
        expected: Vec<usize>,
    },
    /// A tensor has another shape than the configuration gives it.
    #[error(
        "tensor {name} of {component} has shape {got:?}, expected {expected:?}; weights and config.json do not belong together"
    )]
    Shape {
        /// The component.
        component: &'static str,
        /// The tensor.
        name: String,
        /// The shape that the configuration gives it.
        expected: Vec<usize>,
        /// The shape in the file.
        got: Vec<usize>,
    },
    /// A tensor is of a type that is not supported.
    #[error(
        "tensor {name} of {component} has type {got}, expected F32, BF16, F16, FP8, INT8, or one of the GGUF types Q2_K to Q6_K, Q4_0, Q4_1, Q5_0, Q5_1 and Q8_0; use a file in one of those formats"
    )]
    Type {
        /// The component.
        component: &'static str,
        /// The tensor.
        name: String,
        /// The type in the file.
        got: String,
    },
    /// A tensor is quantised in a way that is not supported.
    #[error(
        "the quantisation of tensor {name} of {component} is not supported: {reason}; use a BF16, FP8, INT8 or GGUF file"
    )]
    Quantization {
        /// The component.
        component: &'static str,
        /// The tensor.
        name: String,
        /// What is not supported.
        reason: String,
    },
    /// The files hold tensors that the model does not use; leaving them out could change the image.
    #[error(
        "{component} has the unknown tensor {name} ({count} in all); it belongs to another model, an extension or an unsupported quantisation: use a plain Z-Image checkpoint in BF16, FP8 or GGUF"
    )]
    Unknown {
        /// The component.
        component: &'static str,
        /// The first of them.
        name: String,
        /// How many there are.
        count: usize,
    },
    /// A tensor holds a value that is no finite number.
    #[error(
        "tensor {name} of {component} holds {got} at element {at}, expected finite numbers; the file is damaged, copy it again"
    )]
    NotFinite {
        /// The component.
        component: &'static str,
        /// The tensor.
        name: String,
        /// Where, counted in the order of the file.
        at: usize,
        /// The value.
        got: f32,
    },
}

/// In what the components compute.
///
/// F16 is not offered: activations of this model pass its range, and the picture turns black.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Precision {
    /// 32 bits; what the parity tolerances are stated for.
    F32,
    /// The upper 16 bits of an f32; the checkpoint's own precision, for devices that are fast in
    /// it.
    Bf16,
}

impl Precision {
    /// The type of weights and activations.
    #[must_use]
    pub fn dtype(self) -> DType {
        match self {
            Self::F32 => DType::F32,
            Self::Bf16 => DType::BF16,
        }
    }

    pub(crate) fn encoding(self) -> Encoding {
        match self {
            Self::F32 => Encoding::F32,
            Self::Bf16 => Encoding::Bf16,
        }
    }

    /// Bytes of one value.
    #[must_use]
    pub fn bytes(self) -> u64 {
        match self {
            Self::F32 => 4,
            Self::Bf16 => 2,
        }
    }
}

impl FromStr for Precision {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "f32" => Ok(Self::F32),
            "bf16" => Ok(Self::Bf16),
            other => Err(format!("precision is {other}, expected f32 or bf16")),
        }
    }
}

/// How far loading has come.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LoadProgress {
    /// The component that is being loaded: `text_encoder`, `transformer` or `vae`.
    pub component: &'static str,
    /// Tensors of it that have been loaded.
    pub tensors: usize,
    /// Tensors of it that will be.
    pub tensors_total: usize,
    /// Bytes of its files that have been read.
    pub bytes: u64,
    /// Bytes of its files.
    pub bytes_total: u64,
    /// Since its first byte was read.
    pub elapsed: Duration,
}

impl LoadProgress {
    /// The rate so far; 0 before any time has passed.
    #[must_use]
    pub fn bytes_per_second(&self) -> f64 {
        let seconds = self.elapsed.as_secs_f64();
        if seconds > 0.0 { self.bytes as f64 / seconds } else { 0.0 }
    }
}

/// A tensor that a component needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wanted {
    /// The reference's name.
    pub name: String,
    /// Its shape in the file.
    pub shape: Vec<usize>,
    /// Whether it is computed with; the text encoder's last layer is only looked at.
    pub is_used: bool,
    /// Its place, where it is kept in one tensor with others.
    pub stack: Option<Stack>,
}

impl Wanted {
    /// The name that all parts of a fused layer share.
    pub(crate) fn layer(&self) -> &str {
        self.stack.as_ref().map_or(&self.name, |stack| &stack.name)
    }

    /// Whether it is a matrix of a block, or the embedding table.
    pub(crate) fn is_large(&self) -> bool {
        const STACKS: [&str; 6] = [
            "layers.",
            "noise_refiner.",
            "context_refiner.",
            "model.",
            "control_layers.",
            "control_noise_refiner.",
        ];
        self.is_used && self.shape.len() == 2 && STACKS.iter().any(|it| self.name.starts_with(it))
    }

    /// Whether it is the embedding table, of which a prompt reads only a few rows.
    pub(crate) fn is_table(&self) -> bool {
        self.name.ends_with("embed_tokens.weight")
    }
}

/// Where a tensor lies among those that [`Weights::take_stacked`] hands out as one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stack {
    /// The name of the first of them.
    name: String,
    /// Values before this one's.
    first: usize,
    /// Values of them all.
    count: usize,
}

/// The tensors of one component, handed out by name.
#[derive(Debug)]
pub struct Weights<B: Kernels> {
    component: &'static str,
    device: B::Device,
    precision: Precision,
    storage: Storage,
    /// The format for matrices that are not quantised in their file.
    quantized: Option<Encoding>,
    /// The matrices that are multiplied in INT8, each with its group size.
    groups: BTreeMap<String, usize>,
    /// Rotated parts of fused layers that are still incomplete, by their layer and their place in it.
    unjoined: HashMap<String, BTreeMap<usize, PackedMatrix>>,
    /// Whether the matrices stay on the host.
    is_streamed: bool,
    /// The transformer's layers whose matrices stay there, where not all do.
    streamed_layers: StreamedLayers,
    /// `None`: the weights are imagined.
    files: Option<Files>,
    entries: BTreeMap<String, Entry>,
    loaded: HashMap<String, Tensor<B, 1>>,
    packed: HashMap<String, B::Matrix>,
    /// A packed embedding table, which stays on the host.
    table: Option<PackedMatrix>,
    layout: Vec<Wanted>,
}

impl<B: Kernels> Weights<B> {
    /// Maps the files of one component and reads their headers.
    ///
    /// `stem` is what the files are called before `.safetensors`: `diffusion_pytorch_model` or
    /// `model`. Without such files the only safetensors or GGUF file of the folder is taken.
    ///
    /// # Errors
    /// A file that is missing, cut off or of no known container; no tensor has been read yet.
    pub fn open(
        folder: &Path,
        component: &'static str,
        stem: &str,
        device: &B::Device,
        precision: Precision,
    ) -> Result<Self, WeightsError> {
        Ok(Self::from_files(Files::open(folder, stem)?, component, device, precision))
    }

    /// The weights in files that are already mapped.
    pub(crate) fn from_files(
        files: Files,
        component: &'static str,
        device: &B::Device,
        precision: Precision,
    ) -> Self {
        let mut weights = Self::imagined(component, device);
        weights.precision = precision;
        weights.entries = entries(component, &files);
        weights.files = Some(files);
        weights
    }

    /// Weights that are only names and shapes: whatever is asked for is there and is empty.
    #[must_use]
    pub fn imagined(component: &'static str, device: &B::Device) -> Self {
        Self {
            component,
            device: device.clone(),
            precision: Precision::F32,
            storage: Storage::Dense,
            quantized: None,
            groups: BTreeMap::new(),
            unjoined: HashMap::new(),
            is_streamed: false,
            streamed_layers: StreamedLayers::default(),
            files: None,
            entries: BTreeMap::new(),
            loaded: HashMap::new(),
            packed: HashMap::new(),
            table: None,
            layout: Vec::new(),
        }
    }

    /// Weights that lie in no file: each is made by `make` from the number of its values.
    #[must_use]
    pub fn made(
        wanted: &[Wanted],
        device: &B::Device,
        precision: Precision,
        make: impl Fn(usize) -> Tensor<B, 1>,
    ) -> Self {
        let mut weights = Self { precision, ..Self::imagined("made", device) };
        for one in wanted.iter().filter(|wanted| wanted.is_used) {
            weights.keep(one, make(one.shape.iter().product()));
        }
        weights
    }

    /// Keeps a tensor until it is handed out.
    ///
    /// A part of a stack goes to its place at once: to join them later would leave holes in a card's memory.
    fn keep(&mut self, wanted: &Wanted, values: Tensor<B, 1>) {
        let Some(Stack { name, first, count }) = &wanted.stack else {
            self.loaded.insert(wanted.name.clone(), values);
            return;
        };
        let room = || Tensor::empty([*count], (&self.device, values.dtype()));
        let stack = self.loaded.remove(name).unwrap_or_else(room);
        let place = *first..first + values.dims()[0];
        self.loaded.insert(name.clone(), stack.slice_assign(place, values));
    }

    /// Keeps a packed matrix until it is handed out.
    pub fn keep_packed(&mut self, wanted: &Wanted, matrix: PackedMatrix) {
        if wanted.is_table() {
            self.table = Some(matrix);
            return;
        }
        let (name, matrix) = match wanted.stack.as_ref().filter(|_| matrix.rotation().is_some()) {
            None => (&wanted.name, matrix),
            Some(Stack { name, first, count }) => {
                let parts = self.unjoined.entry(name.clone()).or_default();
                parts.insert(*first, matrix);
                if parts.values().map(|part| part.bytes().len()).sum::<usize>() < *count {
                    return;
                }
                (
                    name,
                    PackedMatrix::joined(&std::mem::take(parts).into_values().collect::<Vec<_>>()),
                )
            }
        };
        let place = if self.stays_on_host(wanted) { B::streamed } else { B::packed };
        self.packed.insert(name.clone(), place(matrix, &self.device));
    }

    /// Keeps these matrices for products in INT8. Call it after [`Self::expect`], with a storage
    /// that is not dense.
    #[must_use]
    pub(crate) fn in_int8(self, layers: Int8Layers) -> Self {
        let mut groups = match layers {
            Int8Layers::None => BTreeMap::new(),
            _ => int8::groups(&self.layout, |wanted| self.stored_group(wanted)),
        };
        let is_rotated = self.layout.iter().any(|one| self.stored_group(one).is_some());
        if layers == Int8Layers::AsStored && is_rotated {
            // The parts of a fused layer are a single product, so one wide part keeps all wide.
            let wide = self.layout.iter().filter(|one| !self.is_stored_for_int8(one));
            let wide: BTreeSet<&str> = wide.map(Wanted::layer).collect();
            for one in self.layout.iter().filter(|one| wide.contains(one.layer())) {
                groups.remove(&one.name);
            }
        }
        Self { groups, ..self }
    }

    /// Names the matrices that multiply in INT8.
    pub(crate) fn int8_matrices(&self) -> impl Iterator<Item = &String> {
        self.groups.keys()
    }

    /// Whether a file has a matrix in rotated INT8, and allows its inputs in INT8 too.
    pub(crate) fn is_stored_for_int8(&self, wanted: &Wanted) -> bool {
        let scaling = self.entries.get(&wanted.name).and_then(|entry| entry.scaling.as_ref().ok());
        scaling.is_some_and(|it| !it.is_weight_only) && self.stored_group(wanted).is_some()
    }

    /// Returns the group size of a matrix that its file has in rotated INT8.
    fn stored_group(&self, wanted: &Wanted) -> Option<usize> {
        let (files, entry) = self.files.as_ref().zip(self.entries.get(&wanted.name))?;
        entry.scaling.as_ref().ok()?.int8_group(&files.stored[entry.stored].encoding)
    }

    /// Sets how [`Self::stream`] keeps the large matrices.
    #[must_use]
    pub fn stored_as(self, storage: Storage) -> Self {
        Self { storage, ..self }
    }

    /// Quantises the large matrices that the file has in 16 bits or more, unless the storage is dense.
    pub(crate) fn quantized_to(self, quantized: Option<Encoding>) -> Self {
        Self { quantized, ..self }
    }

    /// Keeps every matrix on the host from now on, as [`Kernels::streamed`] does.
    #[must_use]
    pub fn on_host(self) -> Self {
        Self { is_streamed: true, ..self }
    }

    /// As [`Self::on_host`], for some layers of the transformer.
    #[doc(hidden)]
    #[must_use]
    pub fn with_layers_on_host(self, streamed_layers: StreamedLayers) -> Self {
        Self { streamed_layers, ..self }
    }

    fn stays_on_host(&self, wanted: &Wanted) -> bool {
        (self.is_streamed && wanted.shape.len() == 2) || self.streamed_layers.contains(wanted)
    }

    /// Returns the format in which a tensor could be kept at about the size that it has in its file,
    /// or the one that it is quantised to.
    pub(crate) fn keepable(&self, wanted: &Wanted) -> Encoding {
        if self.groups.contains_key(&wanted.name) {
            return Encoding::I8;
        }
        let found = self.files.as_ref().zip(self.entries.get(&wanted.name));
        let own = found
            .map_or(Encoding::F32, |(files, entry)| entry.keepable(&files.stored[entry.stored]));
        self.quantized.clone().filter(|_| !own.is_quantized()).unwrap_or(own)
    }

    /// The device that the tensors go to.
    #[must_use]
    pub fn device(&self) -> &B::Device {
        &self.device
    }

    /// In what the component computes.
    #[must_use]
    pub fn precision(&self) -> Precision {
        self.precision
    }

    /// Every tensor asked for so far, in order.
    #[must_use]
    pub fn layout(&self) -> &[Wanted] {
        &self.layout
    }

    /// Judges the files against what a component will ask for.
    ///
    /// # Errors
    /// A tensor that is computed with is missing, or one that is there has another shape or a type
    /// that cannot be read. Nothing has been read yet.
    pub fn expect(&mut self, wanted: &[Wanted]) -> Result<(), WeightsError> {
        let Some(files) = &self.files else { return Ok(()) };
        let component = self.component;
        for Wanted { name, shape, is_used, .. } in wanted {
            let Some(entry) = self.entries.get(name) else {
                if !is_used {
                    continue;
                }
                let (name, expected) = (name.clone(), shape.clone());
                return Err(WeightsError::Missing { component, name, expected });
            };
            // The type comes first: an unsupported one often has another shape too.
            let stored = &files.stored[entry.stored];
            if let (true, Err(reason)) = (is_used, &entry.scaling) {
                let (name, reason) = (name.clone(), reason.clone());
                return Err(WeightsError::Quantization { component, name, reason });
            }
            if *is_used && !entry.is_readable(stored) {
                let (name, got) = (name.clone(), stored.encoding.to_string());
                return Err(WeightsError::Type { component, name, got });
            }
            if entry.shape != *shape {
                let (name, expected) = (name.clone(), shape.clone());
                let got = entry.shape.clone();
                return Err(WeightsError::Shape { component, name, expected, got });
            }
        }
        self.layout = wanted.to_vec();
        Ok(())
    }

    /// Names in the files, as the reference would call them, that [`Self::expect`] knew nothing of.
    #[must_use]
    pub fn unknown(&self) -> Vec<&str> {
        let known: BTreeSet<&str> = self.layout.iter().map(|wanted| wanted.name.as_str()).collect();
        self.entries.keys().map(String::as_str).filter(|name| !known.contains(name)).collect()
    }

    /// Hands out one tensor, once.
    ///
    /// # Shapes
    /// - output: `shape`, as in the file; `[0; D]` when the weights are imagined.
    ///
    /// # Errors
    /// The tensor was not among those that [`Self::expect`] judged and [`Self::stream`] read, or
    /// was handed out before.
    pub fn take<const D: usize>(
        &mut self,
        name: &str,
        shape: [usize; D],
    ) -> Result<Tensor<B, D>, WeightsError> {
        self.take_stacked(&[(name.to_owned(), shape)])
    }

    /// Hands out tensors as one, behind each other along the first axis, in which alone they differ.
    ///
    /// # Errors
    /// As [`Self::take`].
    ///
    /// # Panics
    /// When none is named.
    pub fn take_stacked<const D: usize>(
        &mut self,
        parts: &[(String, [usize; D])],
    ) -> Result<Tensor<B, D>, WeightsError> {
        let (name, mut shape) = parts[0].clone();
        shape[0] = parts.iter().map(|(_, shape)| shape[0]).sum();
        if self.files.is_none() && self.loaded.is_empty() {
            let mut next = Stack { name, first: 0, count: shape.iter().product() };
            for (name, shape) in parts.iter().cloned() {
                let stack = (parts.len() > 1).then(|| next.clone());
                next.first += shape.iter().product::<usize>();
                self.layout.push(Wanted { name, shape: shape.to_vec(), is_used: true, stack });
            }
            return Ok(Tensor::empty([0; D], (&self.device, self.precision.dtype())));
        }
        let missing = || WeightsError::Missing {
            component: self.component,
            name: name.clone(),
            expected: shape.to_vec(),
        };
        let tensor = self.loaded.remove(&name).ok_or_else(missing)?;
        Ok(tensor.reshape(shape))
    }

    /// Hands out the weight of a linear layer, or of several that are fused along `out`.
    ///
    /// # Errors
    /// As [`Self::take`].
    pub fn take_matrix(
        &mut self,
        parts: &[(String, [usize; 2])],
    ) -> Result<B::Matrix, WeightsError> {
        // Rotated parts were joined already, under the name of the first.
        let count = if self.unjoined.remove(&parts[0].0).is_some() { 1 } else { parts.len() };
        match parts[..count].iter().map(|(name, _)| self.packed.remove(name)).collect() {
            Some(packed) => Ok(B::stack(packed)),
            None => Ok(B::matrix(self.take_stacked(parts)?)),
        }
    }

    /// Hands out the embedding table if it is packed; otherwise [`Self::take`] has it.
    pub(crate) fn take_table(&mut self) -> Option<PackedMatrix> {
        self.table.take()
    }

    /// Accepts a tensor that the checkpoint has and the computation never needs.
    pub fn pass_over(&mut self, name: &str, shape: &[usize]) {
        if self.files.is_none() {
            let (name, shape) = (name.to_owned(), shape.to_vec());
            self.layout.push(Wanted { name, shape, is_used: false, stack: None });
        }
    }
}
