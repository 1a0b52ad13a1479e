//! LoRA files with the names and shapes of a trainer's, and random values.

use std::io;
use std::path::Path;

use super::Channels;
use super::file::{FilePlan, TensorPlan};
use super::values::Choice;
use crate::config::PipelineConfig;
use crate::layout::Layout;
use crate::weights::{Precision, Wanted};

/// Scales the second factors, so that a trained model's image changes but survives.
const GAIN: f32 = 0.1;

/// Writes a LoRA for the attention and the feed-forward layer of each main block, as one BF16
/// safetensors file. The same arguments give the same bytes.
///
/// # Errors
/// The file cannot be written.
pub fn write_lora(config: &PipelineConfig, rank: usize, path: &Path) -> io::Result<()> {
    let is_adapted = |weight: &&Wanted| {
        weight.name.starts_with("layers.")
            && weight.shape.len() == 2
            && !weight.name.contains("adaLN")
    };
    let factors = |weight: &Wanted| {
        let layer = weight.name.trim_end_matches(".weight");
        let (d_out, d_in) = (weight.shape[0], weight.shape[1]);
        [("A", [rank, d_in], 1.0), ("B", [d_out, rank], GAIN)].map(|(factor, shape, gain)| {
            let name = format!("diffusion_model.{layer}.lora_{factor}.weight");
            let wanted = Wanted { name, shape: shape.into(), is_used: true, stack: None };
            let mut tensor = TensorPlan::plain(&wanted, Precision::Bf16);
            tensor.gain = gain;
            tensor
        })
    };

    let tensors =
        Layout::of(config).transformer.iter().filter(is_adapted).flat_map(factors).collect();
    let choice = Choice { seed: 0, channels: Channels::Even };
    FilePlan::safetensors(path.into(), tensors, None).write(choice, &mut |_| {})
}
