//! The model, with the LoRAs that an order names.
//!
//! Owns which of them are on. Those of the last order stay, since jobs of one kind often follow one another.

use std::fs::File;
use std::io::Read;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use atelier_diffusion::AnyPipeline;
use atelier_diffusion::lora::{Lora as Change, LoraError};
use atelier_peer::engine_link::DrawFailure;
use atelier_peer::model_files::{FileStamp, ModelFile, ModelFiles, NOT_HASHED};
use atelier_peer::parameters::Lora;

/// Bytes of a LoRA's file; a longer one is refused. Reading one takes up to three times as much of the host's memory;
/// rank 128 of the full model has 0.8 GB.
const FILE_BYTES_MAX: u64 = 2 << 30;

/// A model that draws with LoRAs or without.
pub(crate) struct Adapted {
    pipeline: AnyPipeline,
    /// As the model was loaded.
    files: Arc<ModelFiles>,
    /// Which are on.
    on: Vec<Lora>,
}

impl Adapted {
    pub(crate) fn new(pipeline: AnyPipeline, files: Arc<ModelFiles>) -> Adapted {
        Adapted { pipeline, files, on: Vec::new() }
    }

    /// The model with these LoRAs and no others.
    ///
    /// # Errors
    /// [`DrawFailure::Failed`] for a file that is not here, or not as it was, and for want of memory: another peer
    /// may have either.
    /// [`DrawFailure::Refused`] for one that does not fit the model.
    pub(crate) fn with(&mut self, asked: &[Lora]) -> Result<&AnyPipeline, DrawFailure> {
        if self.on == asked {
            return Ok(&self.pipeline);
        }
        let unfit = |error: LoraError| failure(asked, &error);
        let mut changes = Vec::new();
        for Lora { name, weight } in asked {
            let read = self.read_lora(name);
            let (bytes, config) =
                read.map_err(|error| DrawFailure::Failed(format!("{error:#}")))?;
            let change = Change::parse_with_config(&bytes, config.as_deref(), *weight as f32);
            changes.push(change.map_err(unfit)?);
        }
        // Where it fails none is on.
        self.on.clear();
        self.pipeline.adapt(&changes).map_err(unfit)?;
        self.on = asked.to_vec();
        Ok(&self.pipeline)
    }

    /// Reads a LoRA's weights and its PEFT configuration.
    fn read_lora(&self, name: &str) -> Result<(Vec<u8>, Option<Vec<u8>>)> {
        let file = self.files.lora(name)?;
        let config = self.files.adapter_config(file).map(|config| self.read(config));
        Ok((self.read(file)?, config.transpose()?))
    }

    /// Reads a file, which must be the one that the model's name covers: else peers would draw different pictures.
    fn read(&self, file: &ModelFile) -> Result<Vec<u8>> {
        let path = self.files.directory.join(&file.path);
        let length = file.stamp.bytes;
        if length > FILE_BYTES_MAX {
            bail!("{} has {length} bytes, expected at most {FILE_BYTES_MAX}", path.display());
        }
        let mut bytes = Vec::new();
        let read = File::open(&path).and_then(|file| file.take(length + 1).read_to_end(&mut bytes));
        read.with_context(|| format!("cannot read {}", path.display()))?;
        let is_unchanged = match file.digest {
            NOT_HASHED => FileStamp::of(&path.metadata()?).is_unmodified_since(file.stamp),
            digest => *blake3::hash(&bytes).as_bytes() == digest,
        };
        if !is_unchanged {
            bail!(
                "{} was changed since the model was loaded; restore it, or restart this node",
                path.display()
            );
        }
        Ok(bytes)
    }
}

fn failure(asked: &[Lora], error: &LoraError) -> DrawFailure {
    let names: Vec<_> = asked.iter().map(|lora| lora.name.as_str()).collect();
    let text = format!("{}: {error}", names.join(", "));
    match error {
        LoraError::Memory { .. } => DrawFailure::Failed(text),
        _ => DrawFailure::Refused(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loras_that_are_too_large_for_this_card_are_left_to_another() {
        let large = LoraError::Memory { needed: 2, available: 1 };
        assert!(matches!(failure(&[], &large), DrawFailure::Failed(_)));
        let foreign = LoraError::Unused("blocks_0".to_owned());
        assert!(matches!(failure(&[], &foreign), DrawFailure::Refused(_)));
    }
}
