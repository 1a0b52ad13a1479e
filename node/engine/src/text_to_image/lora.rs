//! The files of a job's LoRAs and their wire format.

use super::{JobSpec, ParametersError, TEXT_TO_IMAGE_4_KIND};
use atelier_prompt::options;
use atelier_proto::client::v1 as wire;
use atelier_state::Digest;
use atelier_state::registry::{Blob, LoraFiles};

/// Returns the files of a job's LoRAs and then of its ControlNets, which are stored alike. Decodes
/// only the kinds that have any.
pub fn loras_of(kind: &str, parameters: &[u8]) -> Vec<LoraFiles> {
    if kind != TEXT_TO_IMAGE_4_KIND && !options::is_kind(kind) {
        return Vec::new();
    }
    JobSpec::decode(kind, parameters).map_or_else(|_| Vec::new(), |job| job.files())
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
