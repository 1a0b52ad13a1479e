//! Writes files of generated tensors piece by piece, in any storage type.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::PathBuf;

use half::bf16;
use rayon::prelude::*;
use serde_json::{Map, Value, json};

use super::shards::count;
use super::values::{Choice, Values};
use super::{SyntheticError, Written};
use crate::config::EMBEDDED_KEY;
use crate::weights::encoding::Encoding;
use crate::weights::{Precision, Wanted};

/// Values that are generated before they are written; a multiple of every block length.
const PIECE_VALUES: usize = 1 << 20;
/// Values of one parallel task; also such a multiple.
const TASK_VALUES: usize = 1 << 13;

/// One stored tensor.
pub(super) struct TensorPlan {
    pub(super) name: String,
    pub(super) shape: Vec<usize>,
    pub(super) encoding: Encoding,
    /// The reference's tensors that it concatenates; more than one for a fused `qkv`.
    pub(super) parts: Vec<Wanted>,
    /// Whether the diffusers form stores it as BF16. Every form then starts from the rounded values.
    is_rounded: bool,
    /// A factor of all its values.
    pub(super) gain: f32,
}

impl TensorPlan {
    /// A tensor as the diffusers form stores it.
    pub(super) fn plain(wanted: &Wanted, precision: Precision) -> Self {
        let is_rounded = precision != Precision::F32;
        Self {
            name: wanted.name.clone(),
            shape: wanted.shape.clone(),
            encoding: if is_rounded { Encoding::Bf16 } else { Encoding::F32 },
            parts: vec![wanted.clone()],
            is_rounded,
            gain: 1.0,
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes_of(self.shape.iter().product()) as u64
    }

    fn bytes_of(&self, count: usize) -> usize {
        let (values, bytes) = self.encoding.block().expect("only known types are written");
        count / values * bytes
    }

    /// Generates and encodes `length` values from position `first`.
    fn encode(&self, values: &Values, first: usize, length: usize, out: &mut Vec<u8>) {
        out.resize(self.bytes_of(length), 0);
        // Encoding as BF16 rounds by itself.
        let rounds = self.is_rounded && self.encoding != Encoding::Bf16;
        out.par_chunks_mut(self.bytes_of(TASK_VALUES)).enumerate().for_each(|(task, out)| {
            let start = task * TASK_VALUES;
            let wide = &mut [0.0; TASK_VALUES][..TASK_VALUES.min(length - start)];
            values.fill((first + start) as u64, wide);
            if self.gain != 1.0 {
                // Adding 0 turns -0 into 0.
                wide.iter_mut().for_each(|value| *value = *value * self.gain + 0.0);
            }
            if rounds {
                wide.iter_mut().for_each(|value| *value = bf16::from_f32(*value).to_f32());
            }
            self.encoding.quantize(wide, out);
        });
    }
}

/// One file: a header, then its tensors, each padded to a multiple of `alignment` bytes.
pub(super) struct FilePlan {
    pub(super) path: PathBuf,
    pub(super) header: Vec<u8>,
    pub(super) tensors: Vec<TensorPlan>,
    pub(super) alignment: u64,
}

impl FilePlan {
    /// A safetensors file of F32 and BF16 tensors, with `config` in its metadata.
    pub(super) fn safetensors(
        path: PathBuf,
        tensors: Vec<TensorPlan>,
        config: Option<String>,
    ) -> Self {
        let mut metadata = json!({"format": "pt"});
        if let Some(config) = config {
            metadata[EMBEDDED_KEY] = config.into();
        }
        let mut entries = Map::new();
        entries.insert("__metadata__".into(), metadata);
        let mut at = 0;
        for tensor in &tensors {
            let dtype = if tensor.encoding == Encoding::F32 { "F32" } else { "BF16" };
            let end = at + tensor.bytes();
            let entry = json!({"dtype": dtype, "shape": tensor.shape, "data_offsets": [at, end]});
            entries.insert(tensor.name.clone(), entry);
            at = end;
        }
        let mut text = Value::Object(entries).to_string().into_bytes();
        text.resize(text.len().next_multiple_of(8), b' ');
        let mut header = (text.len() as u64).to_le_bytes().to_vec();
        header.extend(text);
        Self { path, header, tensors, alignment: 1 }
    }

    pub(super) fn write(&self, choice: Choice, wrote: &mut dyn FnMut(u64)) -> io::Result<()> {
        fs::create_dir_all(self.path.parent().expect("a file is in a folder"))?;
        let mut file = BufWriter::with_capacity(1 << 20, File::create(&self.path)?);
        file.write_all(&self.header)?;
        let mut piece = Vec::new();
        for tensor in &self.tensors {
            for part in &tensor.parts {
                let (values, total) = (Values::of(part, choice), count(part) as usize);
                for first in (0..total).step_by(PIECE_VALUES) {
                    tensor.encode(&values, first, PIECE_VALUES.min(total - first), &mut piece);
                    file.write_all(&piece)?;
                    wrote(piece.len() as u64);
                }
            }
            let padding = tensor.bytes().next_multiple_of(self.alignment) - tensor.bytes();
            file.write_all(&vec![0; padding as usize])?;
        }
        file.flush()
    }
}

/// Writes the files, and reports the tensor bytes written so far and in total.
pub(super) fn write_all(
    files: &[FilePlan],
    choice: Choice,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Written, SyntheticError> {
    let tensors = || files.iter().flat_map(|file| &file.tensors);
    let total = tensors().map(TensorPlan::bytes).sum();
    let parameters = tensors().flat_map(|tensor| &tensor.parts).map(count).sum();
    let mut bytes = 0;
    for file in files {
        let written = file.write(choice, &mut |more| {
            bytes += more;
            progress(bytes, total);
        });
        written.map_err(|source| SyntheticError::Write { path: file.path.clone(), source })?;
    }
    Ok(Written { parameters, bytes })
}
