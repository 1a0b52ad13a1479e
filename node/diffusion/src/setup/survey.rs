//! The format of every tensor in a model's files, known from their headers.

use std::collections::HashMap;

use burn_flex::{Flex, FlexDevice};

use crate::config::PipelineConfig;
use crate::controlnet::encoding_beside;
use crate::layout::{Layout, typical_matrix};
use crate::loading::{LoadError, open};
use crate::plan::{Streaming, WeightBytes};
use crate::source::ModelSource;
use crate::storage::{Format, Formats, Int8Layers, Storage};
use crate::weights::{Encoding, Precision, Wanted, int8};

/// A model is small if it takes at most this much in F32.
const SMALL_BYTES_MAX: u64 = 4_000_000_000;

/// What the choice of a precision needs to know of a model.
pub(crate) struct Survey<'a> {
    pub(super) config: &'a PipelineConfig,
    layout: Layout,
    tensors: HashMap<String, Tensor>,
    /// Whether most of the transformer's file is stored for products in INT8.
    pub(super) is_rotated: bool,
}

/// How one tensor can be kept.
struct Tensor {
    /// Its format where it does not multiply in INT8.
    stored: Encoding,
    /// The least that makes it multiply in INT8; [`Int8Layers::None`] if nothing does.
    int8: Int8Layers,
    is_text_encoder: bool,
}

impl<'a> Survey<'a> {
    /// Checks the headers of all components.
    pub(crate) fn of(source: &'a ModelSource) -> Result<Self, LoadError> {
        let config = source.config();
        let layout = Layout::of(config);
        let components = [
            ("text_encoder", &layout.text_encoder),
            ("transformer", &layout.transformer),
            ("vae", &layout.vae),
        ];

        let mut tensors = HashMap::new();
        let mut is_rotated = false;
        for (component, wanted) in components {
            let format = Format::dense(Precision::F32);
            let mut weights = open::<Flex>(source, component, &FlexDevice, format, wanted)?;
            if let Some(typical) = typical_matrix(wanted, &config.transformer) {
                is_rotated = weights.is_stored_for_int8(typical);
            }

            let is_text_encoder = component == "text_encoder";
            for one in wanted {
                let (stored, int8) = (weights.keepable(one), Int8Layers::None);
                tensors.insert(one.name.clone(), Tensor { stored, int8, is_text_encoder });
            }
            for layers in [Int8Layers::All, Int8Layers::AsStored] {
                weights = weights.in_int8(layers);
                for name in weights.int8_matrices() {
                    tensors.get_mut(name).expect("it is in the layout").int8 = layers;
                }
            }
        }
        Ok(Self { config, layout, tensors, is_rotated })
    }

    /// Describes files that have every tensor in one format; [`Encoding::I8`] is rotated INT8.
    #[cfg(test)]
    pub(super) fn uniform(config: &'a PipelineConfig, encoding: Encoding) -> Self {
        let layout = Layout::of(config);
        let all = [&layout.text_encoder[..], &layout.transformer, &layout.vae].concat();
        let groups = int8::groups(&all, |_| None);

        let tensor = |one: &Wanted| {
            let is_text_encoder = layout.text_encoder.contains(one);
            let (stored, int8) = match (&encoding, groups.contains_key(&one.name)) {
                (Encoding::I8, true) if !is_text_encoder => (Encoding::Q8_0, Int8Layers::AsStored),
                (Encoding::I8, true) => (Encoding::Bf16, Int8Layers::AsStored),
                (Encoding::I8, false) => (Encoding::Bf16, Int8Layers::None),
                (_, true) => (encoding.clone(), Int8Layers::AsStored),
                (_, false) => (encoding.clone(), Int8Layers::None),
            };
            (one.name.clone(), Tensor { stored, int8, is_text_encoder })
        };
        let tensors = all.iter().map(tensor).collect();
        Self { config, layout, tensors, is_rotated: encoding == Encoding::I8 }
    }

    /// Whether the model is so small that narrower weights save nothing worth their error.
    pub(super) fn is_small(&self) -> bool {
        let dense = self.bytes(Formats::uniform(Format::dense(Precision::F32)));
        dense.text_encoder + dense.transformer + dense.vae <= SMALL_BYTES_MAX
    }

    fn typical(&self) -> Option<&Wanted> {
        typical_matrix(&self.layout.transformer, &self.config.transformer)
    }

    /// Returns the format of most of the transformer's file.
    pub(super) fn typical_encoding(&self) -> Encoding {
        self.typical().map_or(Encoding::Bf16, |one| self.tensors[&one.name].stored.clone())
    }

    /// Returns a tensor's format before the storage of `formats.main` is applied.
    fn encoding(&self, wanted: &Wanted, formats: Formats) -> Encoding {
        let Tensor { stored, int8, is_text_encoder } = &self.tensors[&wanted.name];
        let format = if *is_text_encoder { formats.text_encoder } else { formats.main };
        match (format.int8, int8) {
            (Int8Layers::All, Int8Layers::All | Int8Layers::AsStored)
            | (Int8Layers::AsStored, Int8Layers::AsStored) => Encoding::I8,
            _ if format.storage == Storage::Q8_0 && !stored.is_quantized() => Encoding::Q8_0,
            _ => stored.clone(),
        }
    }

    pub(super) fn bytes(&self, formats: Formats) -> WeightBytes {
        let Format { precision, storage, .. } = formats.main;
        WeightBytes::of(&self.layout, precision, storage, &|one| self.encoding(one, formats))
    }

    pub(super) fn streaming(&self, formats: Formats) -> Streaming<'a> {
        let stored = |one: &Wanted| self.encoding(one, formats);
        Streaming::new(self.config, &self.layout, formats.main.storage, &stored)
    }

    /// Returns the GPU memory that a 16-bit ControlNet with these tensors takes beside the model.
    pub(super) fn controlnet_bytes(&self, tensors: &[Wanted], formats: Formats) -> u64 {
        let Format { precision, storage, int8 } = formats.main;
        let beside = self.typical().and_then(|one| encoding_beside(self.encoding(one, formats)));
        let groups = int8::groups(tensors, |_| None);
        let stored = |one: &Wanted| match int8 != Int8Layers::None && groups.contains_key(&one.name)
        {
            true => Encoding::I8,
            false => beside.clone().unwrap_or(Encoding::Bf16),
        };

        let layout =
            Layout { text_encoder: Vec::new(), transformer: tensors.to_vec(), vae: Vec::new() };
        WeightBytes::of(&layout, precision, storage, &stored).transformer
    }

    /// Returns how many times larger a ControlNet is in `formats` than in `other`, at most.
    pub(super) fn controlnet_growth(&self, formats: Formats, other: Formats) -> f64 {
        // A ControlNet consists of blocks like the transformer's, in slightly other proportions.
        let bytes = |formats| self.controlnet_bytes(&self.layout.transformer, formats) as f64;
        let growth = bytes(formats) / bytes(other);
        if growth > 1.0 { growth * 1.01 } else { 1.0 }
    }
}
