//! ControlNet files with the published names and shapes, and random values.

use std::io;
use std::path::Path;
use std::str::FromStr;

use super::Channels;
use super::file::{FilePlan, TensorPlan};
use super::values::Choice;
use crate::config::PipelineConfig;
use crate::controlnet::tensors;
use crate::transformer::control::{Architecture, REFINER, Version};
use crate::weights::{Precision, Wanted};

/// Scales the projections of the hints, so that a trained model's image changes but survives.
const HINT_GAIN: f32 = 0.1;

/// A published layout of ControlNet Union.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ControlLayout {
    /// 1.0: a hint after every fifth layer, and no inpainting.
    V1,
    /// 2.0: a hint after every second layer, and an untrained refiner.
    V2_0,
    /// 2.1: a hint after every second layer.
    V2_1,
    /// 2.1 lite: a hint after every tenth layer.
    Lite,
}

impl FromStr for ControlLayout {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "1.0" => Ok(Self::V1),
            "2.0" => Ok(Self::V2_0),
            "2.1" => Ok(Self::V2_1),
            "lite" => Ok(Self::Lite),
            other => Err(format!("layout is {other}, expected 1.0, 2.0, 2.1 or lite")),
        }
    }
}

/// Writes a ControlNet for a model as one BF16 safetensors file; the same arguments give the same bytes.
///
/// Where the layout's spacing does not divide the model's layers, the hints are closer together.
///
/// # Errors
/// The file cannot be written.
pub fn write_controlnet(
    config: &PipelineConfig,
    layout: ControlLayout,
    path: &Path,
) -> io::Result<()> {
    let (version, spacing) = match layout {
        ControlLayout::V1 => (Version::V1, 5),
        ControlLayout::V2_0 => (Version::V2_0, 2),
        ControlLayout::V2_1 => (Version::V2_1, 2),
        ControlLayout::Lite => (Version::V2_1, 10),
    };
    let config = &config.transformer;
    let least = config.n_layers.div_ceil(spacing).max(config.n_refiner_layers);
    let layers = (least..config.n_layers).find(|layers| config.n_layers.is_multiple_of(*layers));
    let architecture = Architecture { version, layers: layers.unwrap_or(config.n_layers) };
    let plan = |wanted: &Wanted| {
        let mut tensor = TensorPlan::plain(wanted, Precision::Bf16);
        let name = &wanted.name;
        if version == Version::V2_0 && name.starts_with(REFINER) && name.contains("_proj.") {
            tensor.gain = 0.0;
        } else if name.contains(".after_proj.") {
            tensor.gain = HINT_GAIN;
        }
        tensor
    };
    let tensors = tensors(config, architecture).iter().map(plan).collect();
    let choice = Choice { seed: 0, channels: Channels::Even };
    FilePlan::safetensors(path.into(), tensors, None).write(choice, &mut |_| {})
}
