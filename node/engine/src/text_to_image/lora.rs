//! A job's LoRAs and their wire format.

use super::{ParametersError, TEXT_TO_IMAGE_4_KIND, TEXT_TO_IMAGE_5_KIND, decode_whole};
use atelier_prompt::options;
use atelier_proto::client::v1 as wire;
use atelier_state::Digest;
use atelier_state::registry::{Blob, LoraFiles};

/// A change of the model for one job.
#[derive(Clone, Debug, PartialEq)]
pub struct Lora {
    /// Its name in the registry or in `loras/`.
    pub name: String,
    /// How strongly it is applied; 1 is as it was trained. Not 0, and at most
    /// [`LORA_WEIGHT_MAX`](super::LORA_WEIGHT_MAX) either way.
    pub weight: f64,
    /// Its files, fixed when the job is accepted. Without them the engine looks the name up in its
    /// own `loras/`.
    pub files: Option<LoraFiles>,
}

impl Lora {
    pub(super) fn into_wire(self) -> wire::Lora {
        let Lora { name, weight, files } = self;
        wire::Lora { name, weight, files: files.map(lora_files_to_wire) }
    }

    pub(super) fn from_wire(lora: wire::Lora) -> Result<Lora, ParametersError> {
        let wire::Lora { name, weight, files } = lora;
        let files = files.is_some().then(|| lora_files_from_wire(files)).transpose()?;
        Ok(Lora { name, weight, files })
    }
}

/// Returns the files of a job's LoRAs and then of its ControlNets, which are stored alike. Decodes
/// only the kinds that have any.
pub fn loras_of(kind: &str, parameters: &[u8]) -> Vec<LoraFiles> {
    if ![TEXT_TO_IMAGE_4_KIND, TEXT_TO_IMAGE_5_KIND].contains(&kind) {
        return Vec::new();
    }
    let job = decode_whole(kind, parameters).unwrap_or_default();
    let loras = job.loras.iter().map(|lora| lora.files.clone());
    let controlnets = options::controls(&job)
        .map(|control| Some(wire::LoraFiles { weights: control.file.clone(), config: None }));
    loras.chain(controlnets).filter_map(|files| lora_files_from_wire(files).ok()).collect()
}

/// Converts a blob for clients.
pub fn blob_to_wire(blob: Blob) -> wire::Blob {
    wire::Blob { digest: blob.digest.to_string(), bytes: blob.bytes }
}

/// Reads a required blob.
///
/// # Errors
/// [`ParametersError::Malformed`] if it is absent or its digest is invalid.
pub fn blob_from_wire(blob: Option<wire::Blob>) -> Result<Blob, ParametersError> {
    let wire::Blob { digest, bytes } = blob.unwrap_or_default();
    let digest = digest.parse::<Digest>();
    let digest =
        digest.map_err(|error| ParametersError::Malformed(format!("a file's digest: {error}")))?;
    Ok(Blob { digest, bytes })
}

/// Converts a LoRA's files for clients.
pub fn lora_files_to_wire(files: LoraFiles) -> wire::LoraFiles {
    let LoraFiles { weights, config } = files;
    wire::LoraFiles { weights: Some(blob_to_wire(weights)), config: config.map(blob_to_wire) }
}

/// Reads the required files of a LoRA.
///
/// # Errors
/// [`ParametersError::Malformed`] if the weights are absent or a digest is invalid.
pub fn lora_files_from_wire(files: Option<wire::LoraFiles>) -> Result<LoraFiles, ParametersError> {
    let wire::LoraFiles { weights, config } = files.unwrap_or_default();
    let config = config.is_some().then(|| blob_from_wire(config)).transpose()?;
    Ok(LoraFiles { weights: blob_from_wire(weights)?, config })
}

#[cfg(test)]
mod tests {
    use super::super::TextToImage;
    use super::*;

    #[test]
    fn a_lora_with_files_makes_the_fourth_kind_and_survives_encoding() {
        let blob = |byte| Blob { digest: Digest([byte; 32]), bytes: u64::MAX };
        let files = LoraFiles { weights: blob(1), config: Some(blob(2)) };
        let lora = |files| Lora { name: "ink".to_owned(), weight: 1.0, files };
        let job = TextToImage { loras: vec![lora(None), lora(Some(files))], ..Default::default() };
        assert_eq!(job.kind(), TEXT_TO_IMAGE_4_KIND);
        assert_eq!(loras_of(job.kind(), &job.encode()), [files]);
        assert_eq!(TextToImage::decode(job.kind(), &job.encode()), Ok(job));
        assert!(matches!(lora_files_from_wire(None), Err(ParametersError::Malformed(_))));
    }
}
