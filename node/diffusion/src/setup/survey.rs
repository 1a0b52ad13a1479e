//! The format of every tensor in a model's files, known from their headers.

use std::collections::HashMap;

use burn::backend::flex::{Flex, FlexDevice};

use crate::config::PipelineConfig;
use crate::layout::{Layout, typical_matrix};
use crate::loading::{LoadError, open};
use crate::plan::WeightBytes;
use crate::source::ModelSource;
use crate::storage::Storage;
use crate::weights::{Encoding, Precision, Wanted, Weights};

/// What the choice of a precision needs to know of a model.
pub(crate) struct Survey<'a> {
    pub(super) config: &'a PipelineConfig,
    layout: Layout,
    /// The format in which each tensor can be kept, by its name.
    stored: HashMap<String, Encoding>,
    /// The same when the blocks multiply in INT8.
    in_int8: HashMap<String, Encoding>,
    /// Whether the transformer's file is in rotated INT8.
    pub(super) is_rotated: bool,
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

        let mut stored = HashMap::new();
        let mut in_int8 = HashMap::new();
        let mut is_rotated = false;
        for (component, wanted) in components {
            let format = (Precision::F32, Storage::Dense, false);
            let weights = open::<Flex>(source, component, &FlexDevice, format, wanted)?;
            if let Some(typical) = typical_matrix(wanted, &config.transformer) {
                is_rotated = weights.stored_group(typical).is_some();
            }
            stored.extend(formats(&weights));
            in_int8.extend(formats(&weights.in_int8()));
        }
        Ok(Self { config, layout, stored, in_int8, is_rotated })
    }

    /// Describes files that have every tensor in one format.
    #[cfg(test)]
    pub(super) fn uniform(config: &'a PipelineConfig, encoding: Encoding) -> Self {
        let layout = Layout::of(config);
        let all = [&layout.text_encoder[..], &layout.transformer, &layout.vae].concat();
        let stored: HashMap<_, _> =
            all.iter().map(|one| (one.name.clone(), encoding.clone())).collect();

        let mut in_int8 = stored.clone();
        let rotated = crate::weights::int8::groups(&all, |_| None);
        in_int8.extend(rotated.into_keys().map(|name| (name, Encoding::I8)));
        Self { config, layout, stored, in_int8, is_rotated: encoding == Encoding::I8 }
    }

    /// Returns the format of most of the transformer's file.
    pub(super) fn typical_encoding(&self) -> Encoding {
        let typical = typical_matrix(&self.layout.transformer, &self.config.transformer);
        typical.map_or(Encoding::Bf16, |one| self.encoding(one, false))
    }

    pub(super) fn encoding(&self, wanted: &Wanted, is_int8: bool) -> Encoding {
        let formats = if is_int8 { &self.in_int8 } else { &self.stored };
        formats[&wanted.name].clone()
    }

    pub(super) fn bytes(
        &self,
        precision: Precision,
        storage: Storage,
        is_int8: bool,
    ) -> WeightBytes {
        WeightBytes::of(&self.layout, precision, storage, &|one| self.encoding(one, is_int8))
    }
}

fn formats(weights: &Weights<Flex>) -> impl Iterator<Item = (String, Encoding)> {
    weights.layout().iter().map(|one| (one.name.clone(), weights.keepable(one)))
}
