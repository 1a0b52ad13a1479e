//! What quantised checkpoints store beside a weight: its scales, and a description of its format.
//!
//! Everything found here changes the weight's values, so it is either applied or refused.

use std::collections::HashMap;

use serde_json::{Map, Value};

use super::encoding::Encoding;
use super::files::{Files, Stored};
use super::int8::{GROUP_MAX, rotate};
use super::names::{DESCRIPTION, SCALES, TENSOR_SCALE, is_companion};
use super::nvfp4::Nvfp4;
use super::packed::Scales;

const NVFP4: &str = "nvfp4";
const WEIGHT_ONLY: &str = "full_precision_matrix_mult";
/// Formats in which a weight is its stored values times its scales.
const FORMATS: [&str; 7] = [
    NVFP4,
    "float8_e4m3fn",
    "float8_e5m2",
    "float8_e4m3fn_rowwise",
    "float8_e4m3fn_blockwise",
    "int8_tensorwise",
    "int8_blockwise",
];
/// Fields of a description that are read, follow from the shapes, or only select a kernel.
const FIELDS: [&str; 8] = [
    "format",
    "convrot",
    "convrot_groupsize",
    "group_size",
    "per_row",
    "orig_dtype",
    "orig_shape",
    WEIGHT_ONLY,
];
const ROTATION_DEFAULT: u64 = 256;
/// The largest group of a rotation; the loader's tasks are multiples of it.
pub(super) const ROTATION_MAX: usize = 4096;

/// What turns the stored values of a tensor into its true ones.
#[derive(Debug, Clone, Default)]
pub(super) struct Scaling {
    pub(super) scales: Option<Scales>,
    /// Columns that ComfyUI's "convrot" rotated together; a power of four.
    pub(super) rotation: Option<usize>,
    /// Set for a tensor in NVFP4, which has neither of the above.
    pub(super) nvfp4: Option<Nvfp4>,
    /// Whether the file asks that its inputs are not quantised.
    pub(super) is_weight_only: bool,
    /// Values in a row.
    columns: usize,
}

impl Scaling {
    /// Corrects values of the stored tensor from its element `first` on.
    pub(super) fn apply(&self, first: usize, values: &mut [f32]) {
        if let Some(scales) = &self.scales {
            let (mut at, mut rest) = (first, &mut *values);
            while !rest.is_empty() {
                let (row, column) = (at / self.columns, at % self.columns);
                let (run, after) = rest.split_at_mut((self.columns - column).min(rest.len()));
                scales.apply(row, column, self.columns, run);
                (at, rest) = (at + run.len(), after);
            }
        }
        if let Some(group) = self.rotation {
            rotate(values, group);
        }
    }

    /// Whether [`Self::apply`] is sure to leave finite values of this encoding finite.
    pub(super) fn keeps_finite(&self, encoding: &Encoding) -> bool {
        const ROTATED_BYTE_MAX: f32 = 128.0 * ROTATION_MAX as f32;

        let Some(scales) = &self.scales else { return self.rotation.is_none() };
        *encoding == Encoding::I8
            && scales.values.iter().all(|scale| (scale * ROTATED_BYTE_MAX).is_finite())
    }

    /// Returns the group size of a tensor that is stored as products in INT8 take it.
    pub(super) fn int8_group(&self, encoding: &Encoding) -> Option<usize> {
        let has_row_scales = self.scales.as_ref()?.tile[1] >= self.columns;
        self.rotation
            .filter(|group| *encoding == Encoding::I8 && has_row_scales && *group <= GROUP_MAX)
    }
}

/// The companions of all weights of a component.
pub(super) struct Companions<'a> {
    files: &'a Files,
    by_name: HashMap<&'a str, &'a Stored>,
    /// Descriptions by layer, where the file's header has them instead of tensors.
    in_header: Result<Map<String, Value>, String>,
}

impl<'a> Companions<'a> {
    pub(super) fn of(files: &'a Files) -> Self {
        let companions = files.stored.iter().filter(|stored| is_companion(&stored.name));
        let in_header = files.metadata("_quantization_metadata").map_or(Ok(Map::new()), |text| {
            super::json::check(text.as_bytes())
                .map_err(|size| format!("the header's _quantization_metadata has {size}"))?;
            let layers = serde_json::from_str(text)
                .ok()
                .and_then(|all: Value| all.get("layers").and_then(Value::as_object).cloned());
            layers.ok_or_else(|| "the header's _quantization_metadata lists no layers".to_owned())
        });
        let by_name = companions.map(|stored| (stored.name.as_str(), stored)).collect();
        Self { files, by_name, in_header }
    }

    /// Returns the scaling of a tensor, or why its quantisation is not supported.
    pub(super) fn scaling(&self, stored: &Stored) -> Result<Scaling, String> {
        let shape = match stored.shape[..] {
            [rows, _, ..] => [rows, stored.shape[1..].iter().product()],
            _ => [1, stored.shape.iter().product()],
        };
        let mut scaling = Scaling { columns: shape[1], ..Scaling::default() };
        if let Some(layer) = stored.name.strip_suffix(".weight") {
            let mut is_nvfp4 = false;
            if let Some(description) = self.description(layer)? {
                is_nvfp4 = description.get("format").is_some_and(|format| format == NVFP4);
                scaling.is_weight_only = description.get(WEIGHT_ONLY).is_some_and(|it| it == true);
                scaling.rotation = rotation(description, shape[1])?;
            }

            // All are multiplied by, `_inv` too: it inverts the quantiser's scale.
            let mut scales = SCALES.iter().filter_map(|ending| self.companion(layer, ending));
            let mut tensor_scale = self.companion(layer, TENSOR_SCALE);
            if is_nvfp4 {
                scaling.nvfp4 = Some(self.nvfp4(stored, scales.next(), tensor_scale.take())?);
            } else if let Some(scale) = scales.next() {
                scaling.scales = Some(self.scales(scale, shape)?);
            }
            if let Some(second) = scales.next().or(tensor_scale) {
                return Err(format!("it has a second scale, {}", second.name));
            }
        }
        if stored.encoding == Encoding::I8 && scaling.scales.is_none() {
            return Err("it has type I8 and no weight_scale".to_owned());
        }
        Ok(scaling)
    }

    fn nvfp4(
        &self,
        weight: &Stored,
        block_scales: Option<&Stored>,
        tensor_scale: Option<&Stored>,
    ) -> Result<Nvfp4, String> {
        let (Some(block_scales), Some(tensor_scale)) = (block_scales, tensor_scale) else {
            return Err(format!("its format {NVFP4} needs a weight_scale and a weight_scale_2"));
        };
        Nvfp4::new(weight, block_scales, self.scales(tensor_scale, [1, 1])?.values[0])
    }

    fn companion(&self, layer: &str, ending: &str) -> Option<&'a Stored> {
        self.by_name.get(format!("{layer}{ending}").as_str()).copied()
    }

    fn bytes(&self, stored: &Stored) -> &[u8] {
        &self.files.shards[stored.shard].bytes()[stored.bytes.clone()]
    }

    fn description(&self, layer: &str) -> Result<Option<Map<String, Value>>, String> {
        // The header may name a layer without the prefix of an all-in-one file.
        let mut names = std::iter::successors(Some(layer), |name| Some(name.split_once('.')?.1));
        let in_header = self.in_header.as_ref()?;
        let found = match (
            names.find_map(|name| in_header.get(name)),
            self.companion(layer, DESCRIPTION),
        ) {
            (Some(Value::String(format)), _) => serde_json::json!({ "format": format }),
            (Some(description), _) => description.clone(),
            // The tensor's own length is not trusted: 64 KiB is far more than any description.
            (None, Some(tensor)) if tensor.bytes.len() < 1 << 16 => {
                serde_json::from_slice(self.bytes(tensor)).unwrap_or_default()
            }
            (None, Some(_)) => Value::Null,
            (None, None) => return Ok(None),
        };
        match found {
            Value::Object(fields) => Ok(Some(fields)),
            _ => Err(format!("{layer}{DESCRIPTION} is not a JSON object")),
        }
    }

    fn scales(&self, scale: &Stored, [rows, columns]: [usize; 2]) -> Result<Scales, String> {
        let Stored { name, encoding, shape, .. } = scale;
        if !matches!(encoding, Encoding::F32 | Encoding::Bf16 | Encoding::F16) {
            return Err(format!("its scale {name} has type {encoding}"));
        }
        let count = shape.iter().product();
        let counts = match shape[..] {
            _ if count == 1 => [1, 1],
            [down, across] => [down, across],
            [down, ..] if down == count && down == rows => [down, 1],
            _ => [0, 0],
        };
        let (Some(height), Some(width)) = (tile(rows, counts[0]), tile(columns, counts[1])) else {
            return Err(format!("its scale {name} has shape {shape:?} for [{rows}, {columns}]"));
        };
        let mut values = vec![0.0; count];
        encoding.widen(self.bytes(scale), 1.0, &mut values);
        Ok(Scales { values, tile: [height, width] })
    }
}

/// Returns the edge of a tile where `count` of them cover `length`: all of it, or a power of two.
fn tile(length: usize, count: usize) -> Option<usize> {
    let edge = match count {
        0 => return None,
        1 => length,
        _ => length.div_ceil(count).next_power_of_two(),
    };
    (edge > 0 && length.div_ceil(edge) == count).then_some(edge)
}

/// Checks a description, and returns the group size of its rotation.
fn rotation(mut fields: Map<String, Value>, columns: usize) -> Result<Option<usize>, String> {
    if let Some(Value::Object(nested)) = fields.remove("params") {
        fields.extend(nested);
    }
    let format = fields.get("format").and_then(Value::as_str).unwrap_or("unnamed");
    if !FORMATS.contains(&format) {
        return Err(format!("its format is {format}"));
    }
    let is_set = |value: &Value| !matches!(value, Value::Null | Value::Bool(false));
    let mut set = fields.iter().filter(|(_, value)| is_set(value));
    if let Some((key, value)) = set.find(|(key, _)| !FIELDS.contains(&key.as_str())) {
        return Err(format!("its format {format} has the option {key} = {value}"));
    }
    if !fields.get("convrot").is_some_and(is_set) {
        return Ok(None);
    }
    if format == NVFP4 {
        return Err(format!("its format {format} has the option convrot"));
    }
    let size = fields.get("convrot_groupsize").map_or(Some(ROTATION_DEFAULT), Value::as_u64);
    let mut sizes = std::iter::successors(Some(4), |size| (*size < ROTATION_MAX).then(|| size * 4));
    match sizes.find(|known| Some(*known as u64) == size) {
        Some(size) if columns.is_multiple_of(size) => Ok(Some(size)),
        _ => Err(format!("its convrot_groupsize is not a power of four that divides {columns}")),
    }
}
