//! Low-rank changes to the transformer.
//!
//! Owns the reading of LoRA files, their dialects of key names, and which are on a model:
//!
//! `x W' = x W + strength · factor · (x downᵀ) upᵀ`, where factor is `alpha / rank`, or 1 without an alpha.
//!
//! A change lies beside its weight and never in it, so taking it off gives back the model that was loaded, bit for
//! bit. It costs the device its own size, 0.2 GB for rank 32 of the full model in BF16, and one or two hundredths of a
//! step. Refused: to add it to the weights, which for an exact way back takes a copy of all that it changes, up to
//! 12 GB, or reads them again.
//!
//! The classic failure is silent: no key matches and nothing changes. So a LoRA of which nothing fits is refused, and
//! what does not fit of another one is told.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::PoisonError;

use burn::tensor::backend::Backend;
use burn::tensor::{DType, Tensor, TensorData};
use half::{bf16, f16};
use safetensors::{Dtype, SafeTensors};

use crate::kernels::Kernels;
use crate::layers::{LinearPart, LowRank};
use crate::pipeline::Pipeline;
use crate::plan::gigabytes;

/// Why a LoRA was refused.
#[derive(Debug, thiserror::Error)]
pub enum LoraError {
    /// The file cannot be read.
    #[error("cannot read the LoRA: {0}; check the path")]
    Read(#[from] std::io::Error),
    /// The file is no safetensors file.
    #[error("the LoRA is no valid safetensors file: {0}; download it again")]
    Format(#[from] safetensors::SafeTensorError),
    /// A key is of a kind that is not supported.
    #[error(
        "the LoRA has the key {0}, expected lora_A and lora_B or lora_down and lora_up; convert it"
    )]
    Key(String),
    /// A matrix holds a value that is no finite number.
    #[error("the LoRA's {0} holds a value that is no finite number; download it again")]
    NotFinite(String),
    /// A pair of matrices does not fit together.
    #[error("the LoRA's matrices for {path} do not fit together: {reason}; download it again")]
    Pair {
        /// The path of the weight, with underscores.
        path: String,
        /// What does not fit.
        reason: String,
    },
    /// No layer of the model is named in it.
    #[error(
        "the LoRA changes none of the model's layers, its first path is {0}; it was made for another model"
    )]
    Unused(String),
    /// A layer has other widths.
    #[error(
        "the LoRA changes {path} from {} to {}, the layer is from {} to {}; it was made for another model",
        got[0], got[1], expected[0], expected[1]
    )]
    Widths {
        /// The path of the weight, with underscores.
        path: String,
        /// The layer's widths, in and out.
        expected: [usize; 2],
        /// Those of the matrices.
        got: [usize; 2],
    },
    /// The device has no room beside the model.
    #[error(
        "the LoRAs need {}, the device has {} beside the model; use fewer or smaller ones",
        gigabytes(*needed),
        gigabytes(*available)
    )]
    Memory {
        /// Bytes that they would take.
        needed: u64,
        /// Bytes that there are.
        available: u64,
    },
}

/// One pair of matrices.
#[derive(Debug, Default, Clone)]
struct Delta {
    /// `[rank, in]`
    down: Vec<f32>,
    down_shape: Vec<usize>,
    /// `[out, rank]`
    up: Vec<f32>,
    up_shape: Vec<usize>,
    alpha: Option<f32>,
    /// The type that down has in the file.
    dtype: Option<Dtype>,
}

impl Delta {
    /// Multiplies down by `alpha / rank`, rounded to the type that the file has it in.
    ///
    /// The rounding is the reference's: diffusers converts such files by scaling the stored matrix,
    /// and where the factor is no power of two the difference passes the parity tolerance a
    /// hundredfold.
    fn scale_by_alpha(&mut self) {
        let Some(alpha) = self.alpha else { return };
        let factor = (f64::from(alpha) / self.up_shape[1] as f64) as f32;
        for value in &mut self.down {
            *value = match self.dtype {
                Some(Dtype::BF16) => bf16::from_f32(*value * factor).to_f32(),
                Some(Dtype::F16) => f16::from_f32(*value * factor).to_f32(),
                _ => *value * factor,
            };
        }
    }

    /// Widths of the layer that it changes, in and out.
    fn widths(&self) -> [usize; 2] {
        [self.down_shape[1], self.up_shape[0]]
    }

    /// `[rank, in]` and `[out, rank]`, the strength in the second.
    fn tensors<B: Backend>(
        &self,
        strength: f32,
        (device, dtype): (&B::Device, DType),
    ) -> [Tensor<B, 2>; 2] {
        let tensor = |values: Vec<f32>, shape: &[usize]| {
            let data = TensorData::new(values, [shape[0], shape[1]]);
            Tensor::<B, 2>::from_data(data, (device, DType::F32)).cast(dtype)
        };
        let up = self.up.iter().map(|value| strength * value).collect();
        [tensor(self.down.clone(), &self.down_shape), tensor(up, &self.up_shape)]
    }
}

/// A LoRA, read and not yet on a model.
#[derive(Debug)]
pub struct Lora {
    /// By the path of the weight with every dot made an underscore, which all dialects agree on.
    deltas: BTreeMap<String, Delta>,
    strength: f32,
}

impl Lora {
    /// Reads a LoRA file.
    ///
    /// # Errors
    /// The file is missing, or as [`Self::parse`].
    pub fn read(path: &Path, strength: f32) -> Result<Self, LoraError> {
        Self::parse(&std::fs::read(path)?, strength)
    }

    /// Reads the bytes of a LoRA file.
    ///
    /// # Errors
    /// They are broken, or of a kind that is not supported (LoKr, LoHa, DoRA).
    pub fn parse(bytes: &[u8], strength: f32) -> Result<Self, LoraError> {
        Self::parse_with_config(bytes, None, strength)
    }

    /// Parses a LoRA file together with the `adapter_config.json` of its PEFT folder, if any.
    ///
    /// # Errors
    /// As [`Self::parse`].
    pub fn parse_with_config(
        bytes: &[u8],
        adapter_config: Option<&[u8]>,
        strength: f32,
    ) -> Result<Self, LoraError> {
        let config = adapter_config.map(serde_json::from_slice::<serde_json::Value>).transpose();
        let config = config.map_err(std::io::Error::from)?;
        let alpha = config.and_then(|config| config["lora_alpha"].as_f64());
        let file = SafeTensors::deserialize(bytes)?;
        let mut deltas: BTreeMap<String, Delta> = BTreeMap::new();
        for (key, view) in file.tensors() {
            let (path, part) = split_key(&key).ok_or_else(|| LoraError::Key(key.clone()))?;
            let values =
                floats(view.dtype(), view.data()).ok_or_else(|| LoraError::Key(key.clone()))?;
            if !values.iter().all(|value| value.is_finite()) {
                return Err(LoraError::NotFinite(key));
            }
            let delta = deltas.entry(path).or_default();
            let shape = view.shape().to_vec();
            match part {
                Part::Down => {
                    (delta.down, delta.down_shape, delta.dtype) =
                        (values, shape, Some(view.dtype()));
                }
                Part::Up => (delta.up, delta.up_shape) = (values, shape),
                Part::Alpha => delta.alpha = values.first().copied(),
            }
        }
        for (path, delta) in &mut deltas {
            check_pair(path, delta)?;
            delta.alpha = delta.alpha.or(alpha.map(|alpha| alpha as f32));
            delta.scale_by_alpha();
        }
        Ok(Self { deltas: split_fused(deltas), strength })
    }

    /// Judges it against the widths of a model's layers; gives the paths that fit none.
    fn check(&self, layers: &BTreeMap<String, [usize; 2]>) -> Result<Vec<String>, LoraError> {
        let mut unused = Vec::new();
        for (path, delta) in &self.deltas {
            match layers.get(path) {
                None => unused.push(path.clone()),
                Some(widths) if *widths == delta.widths() => {}
                Some(widths) => {
                    let (path, expected, got) = (path.clone(), *widths, delta.widths());
                    return Err(LoraError::Widths { path, expected, got });
                }
            }
        }
        if unused.len() == self.deltas.len() {
            let first = unused.into_iter().next();
            return Err(LoraError::Unused(first.unwrap_or_else(|| "none".to_owned())));
        }
        Ok(unused)
    }

    /// Values of its matrices.
    fn count(&self) -> u64 {
        self.deltas.values().map(|delta| (delta.down.len() + delta.up.len()) as u64).sum()
    }
}

impl<B: Kernels> Pipeline<B> {
    /// Draws from now on with these LoRAs and no others; without any, with the model as it was loaded.
    ///
    /// Gives the paths of the files that fit no layer: what they were to change stays as it is.
    ///
    /// # Errors
    /// One does not fit the model, or all together not the device. Then none is on.
    pub fn adapt(&mut self, loras: &[Lora]) -> Result<Vec<String>, LoraError> {
        // They were refined by the transformer as it was.
        self.captions.get_mut().unwrap_or_else(PoisonError::into_inner).clear();
        self.lora_bytes = 0;
        let mut layers: Vec<_> =
            self.transformer.linears().flat_map(|layer| &mut layer.parts).collect();
        layers.iter_mut().for_each(|layer| layer.low_rank = None);
        B::memory_cleanup(&self.device);
        let widths = layers.iter().map(|layer| (path_of(layer), layer.widths)).collect();
        let unused = loras.iter().map(|lora| lora.check(&widths)).collect::<Result<Vec<_>, _>>()?;
        let needed = loras.iter().map(Lora::count).sum::<u64>() * self.precision.bytes();
        if let Some(available) = self.work_bytes_max.filter(|available| needed >= *available) {
            return Err(LoraError::Memory { needed, available });
        }
        for layer in &mut layers {
            layer.low_rank = together(loras, layer, (&self.device, self.precision.dtype()));
        }
        let changed = layers.iter().filter(|layer| layer.low_rank.is_some()).count();
        if changed > 0 {
            tracing::info!(loras = loras.len(), layers = changed, bytes = needed, "LoRAs applied");
        }
        self.lora_bytes = needed;
        Ok(unused.concat())
    }
}

/// The path of a layer as [`split_key`] gives it.
fn path_of<B: Kernels>(layer: &LinearPart<B>) -> String {
    layer.name.replace('.', "_")
}

/// What several LoRAs add to one layer: their ranks side by side, so that it costs two products however many they are.
fn together<B: Kernels>(
    loras: &[Lora],
    layer: &LinearPart<B>,
    place: (&B::Device, DType),
) -> Option<LowRank<B>> {
    let path = path_of(layer);
    let pairs =
        loras.iter().filter_map(|lora| Some(lora.deltas.get(&path)?.tensors(lora.strength, place)));
    let (down, up): (Vec<_>, Vec<_>) = pairs.map(|[down, up]| (down, up)).unzip();
    (!down.is_empty()).then(|| LowRank {
        down: B::matrix(Tensor::cat(down, 0)),
        up: B::matrix(Tensor::cat(up, 1)),
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    Down,
    Up,
    Alpha,
}

/// Splits a key of any dialect into the weight's path, with underscores, and the matrix.
///
/// `transformer.layers.0.attention.to_q.lora_A.weight`, `diffusion_model.….lora_B.weight`,
/// `lora_unet_layers_0_attention_to_q.lora_down.weight`, `….lora.up.weight`,
/// `….lora_A.default.weight`
fn split_key(key: &str) -> Option<(String, Part)> {
    let key = key.replace(".default.", ".").replace(".lora.", ".lora_");
    let suffixes = [
        (".lora_A.weight", Part::Down),
        (".lora_down.weight", Part::Down),
        (".lora_B.weight", Part::Up),
        (".lora_up.weight", Part::Up),
        (".alpha", Part::Alpha),
    ];
    let (path, part) =
        suffixes.iter().find_map(|&(suffix, part)| Some((key.strip_suffix(suffix)?, part)))?;
    let prefixes = ["base_model.model.", "transformer.", "diffusion_model.", "lora_unet_"];
    let path = prefixes.iter().fold(path, |path, prefix| path.strip_prefix(prefix).unwrap_or(path));
    let mut path = path.replace('.', "_");
    if path.ends_with("_attention_out") {
        path = path.replace("_attention_out", "_attention_to_out_0");
    }
    Some((path, part))
}

fn check_pair(path: &str, delta: &Delta) -> Result<(), LoraError> {
    let reason = match (&delta.down_shape[..], &delta.up_shape[..]) {
        ([rank, inner], [_, up_rank]) if rank == up_rank && *rank > 0 && *inner > 0 => {
            return Ok(());
        }
        ([], _) | (_, []) => "one of the two is missing".to_owned(),
        (down, up) => format!("down has shape {down:?}, up has shape {up:?}"),
    };
    Err(LoraError::Pair { path: path.to_owned(), reason })
}

/// Splits changes to a fused `attention.qkv`: the rows of up are those of q, k and v; down is
/// shared.
fn split_fused(deltas: BTreeMap<String, Delta>) -> BTreeMap<String, Delta> {
    let mut split = BTreeMap::new();
    for (path, delta) in deltas {
        let Some(stem) = path.strip_suffix("_qkv").filter(|_| delta.up_shape[0] % 3 == 0) else {
            split.insert(path, delta);
            continue;
        };
        let third = delta.up.len() / 3;
        for (i, part) in ["to_q", "to_k", "to_v"].iter().enumerate() {
            let up = delta.up[i * third..(i + 1) * third].to_vec();
            let up_shape = vec![delta.up_shape[0] / 3, delta.up_shape[1]];
            split.insert(format!("{stem}_{part}"), Delta { up, up_shape, ..delta.clone() });
        }
    }
    split
}

fn floats(dtype: Dtype, bytes: &[u8]) -> Option<Vec<f32>> {
    let four = |c: &[u8]| f32::from_le_bytes(c.try_into().expect("chunks of four"));
    let two = |c: &[u8]| <[u8; 2]>::try_from(c).expect("chunks of two");
    match dtype {
        Dtype::F32 => Some(bytes.chunks_exact(4).map(four).collect()),
        Dtype::BF16 => {
            Some(bytes.chunks_exact(2).map(|c| bf16::from_le_bytes(two(c)).to_f32()).collect())
        }
        Dtype::F16 => {
            Some(bytes.chunks_exact(2).map(|c| f16::from_le_bytes(two(c)).to_f32()).collect())
        }
        _ => None,
    }
}
