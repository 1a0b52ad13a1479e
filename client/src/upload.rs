//! Adds model versions, LoRAs and ControlNets from local files: hash, upload, register.
//!
//! Files are read piece by piece on blocking threads, so memory does not grow with their size.

mod local_file;
mod transfer;

use std::io;
use std::path::{Path, PathBuf};

use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::control_nets_client::ControlNetsClient;
use atelier_proto::client::v1::models_client::ModelsClient;

use crate::client::Client;
use crate::controlnets::{self, CONTROLNETS, ControlNetEntry, check_controlnet_name};
use crate::convert;
use crate::error::Error;
use crate::models::{MODELS, check_level, check_lora_name, check_version_name};
use crate::service::{self, TooOld};
use crate::types::{Author, LoraEntry, ModelVersion, Models};
use local_file::{LocalFile, hash_all};
use transfer::Upload;

/// The feature level from which a version has the variant that it was added with.
const VARIANT_LEVEL: u32 = 27;

/// Pieces that are being read, hashed or sent at a time; the others wait.
const PIECES_IN_FLIGHT: usize = 4;

/// How far an upload is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UploadProgress {
    /// What it is doing.
    pub stage: UploadStage,
    /// The completed part of the stage. It decreases if the upload moves to another node.
    pub bytes: u64,
    /// The size of the stage.
    pub total_bytes: u64,
}

/// The stages of an upload, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum UploadStage {
    /// The local files are hashed.
    Hashing,
    /// The pieces that the node lacks are sent.
    Sending,
}

/// A model version or a LoRA could not be added.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum UploadError {
    /// The cluster refused it, or could not be reached. Another call resumes the upload.
    #[error(transparent)]
    Call(#[from] Error),
    /// A local file cannot be read.
    #[error("cannot read {}: {source}", .path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// A local file changed during the upload. Nothing was registered.
    #[error(
        "{} changed while it was being added; add it again when nothing writes to it",
        .path.display()
    )]
    Changed {
        /// The file.
        path: PathBuf,
    },
    /// The node has too little disk space, or a write failed.
    #[error("the node at {address} cannot store the files: {message}")]
    Disk {
        /// The node.
        address: String,
        /// Its error.
        message: String,
    },
}

impl Client {
    /// Uploads a model to one node and registers it as a version. The other nodes then fetch it.
    ///
    /// `files` pairs each path in the version with its local file; `atelierd files` prints them and
    /// the `family`. Only the pieces that the node lacks are sent. The upload may take any time:
    /// [`Options::deadline`](crate::Options::deadline) limits only retries that make no progress.
    /// Adding the same files under the same name again succeeds.
    ///
    /// # Errors
    /// As the variants of [`UploadError`] say. [`Error::Conflict`]: another version has the name.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: another call resumes the upload.
    pub async fn add_model(
        &self,
        name: &str,
        family: &str,
        files: &[(String, PathBuf)],
        author: &Author,
        on_progress: impl FnMut(UploadProgress),
    ) -> Result<Models, UploadError> {
        self.add_model_with_origin(name, family, None, files, author, on_progress).await
    }

    /// As [`Self::add_model`], and records what decided the variant, which `family` states.
    ///
    /// `atelierd files` prints the `variant_origin` too.
    ///
    /// # Errors
    /// As [`Self::add_model`]. The origin `setting` needs feature level 27.
    pub async fn add_model_with_origin(
        &self,
        name: &str,
        family: &str,
        variant_origin: Option<&str>,
        files: &[(String, PathBuf)],
        author: &Author,
        mut on_progress: impl FnMut(UploadProgress),
    ) -> Result<Models, UploadError> {
        check_version_name(name)?;
        let models = self.models().await?;
        let level = self.settled_level(models.features).await?;
        check_level(level)?;
        if variant_origin == Some("setting") {
            // An older node would accept the version, and then read another variant from its files.
            service::check_level("choosing a version's variant needs", VARIANT_LEVEL, level)?;
        }
        let namesake = models.versions.iter().find(|version| version.name == name);

        let mut local = Vec::new();
        for (_, source) in files {
            local.push(LocalFile::open(source).await?);
        }
        let sizes = files.iter().zip(&local).map(|((path, _), file)| (path, file.bytes(), None));
        check_same_files(namesake, sizes)?;
        let hashed = hash_all(local, &mut on_progress).await?;
        let contents = files.iter().zip(&hashed);
        let digests = contents.clone().map(|((path, _), it)| (path, it.bytes(), Some(&it.digest)));
        check_same_files(namesake, digests)?;

        let request = wire::AddModelRequest {
            name: name.to_owned(),
            family: family.to_owned(),
            files: contents
                .map(|((path, _), file)| wire::VersionFile {
                    path: path.clone(),
                    content: Some(file.blob()),
                })
                .collect(),
            author: Some(convert::author_to_wire(author)),
            variant_origin: variant_origin.unwrap_or_default().to_owned(),
        };
        let upload = Upload::new(self, hashed, on_progress);
        let reply = upload.run("add the model", &MODELS, ModelsClient::add_model, request).await?;
        Ok(convert::models(reply))
    }

    /// Uploads a LoRA, registers or replaces it under a name, and returns all LoRAs.
    ///
    /// `weights` is a safetensors file, and `config` is PEFT's `adapter_config.json`. Accepted jobs
    /// keep the LoRA that they were accepted with.
    ///
    /// # Errors
    /// As the variants of [`UploadError`] say.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: another call resumes the upload.
    pub async fn add_lora(
        &self,
        name: &str,
        weights: &Path,
        config: Option<&Path>,
        author: &Author,
        mut on_progress: impl FnMut(UploadProgress),
    ) -> Result<Vec<LoraEntry>, UploadError> {
        check_lora_name(name)?;
        let mut local = vec![LocalFile::open(weights).await?];
        if let Some(config) = config {
            local.push(LocalFile::open(config).await?);
        }
        check_level(self.feature_level().await?)?;
        let hashed = hash_all(local, &mut on_progress).await?;
        let [weights, config] = [0, 1].map(|at| hashed.get(at).map(|file| file.blob()));
        let request = wire::AddLoraRequest {
            name: name.to_owned(),
            files: Some(wire::LoraFiles { weights, config }),
            author: Some(convert::author_to_wire(author)),
        };
        let upload = Upload::new(self, hashed, on_progress);
        let reply = upload.run("add the LoRA", &MODELS, ModelsClient::add_lora, request).await?;
        Ok(convert::loras(reply))
    }

    /// Uploads a ControlNet, registers or replaces it under a name, and returns all ControlNets.
    ///
    /// Accepted jobs keep the file that they were accepted with.
    ///
    /// # Errors
    /// As the variants of [`UploadError`] say.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: another call resumes the upload.
    pub async fn add_controlnet(
        &self,
        name: &str,
        file: &Path,
        author: &Author,
        mut on_progress: impl FnMut(UploadProgress),
    ) -> Result<Vec<ControlNetEntry>, UploadError> {
        check_controlnet_name(name)?;
        let local = vec![LocalFile::open(file).await?];
        self.check_options_level(crate::JOB_OPTIONS_LEVEL).await?;
        let hashed = hash_all(local, &mut on_progress).await?;
        let request = wire::AddControlNetRequest {
            name: name.to_owned(),
            file: hashed.first().map(|file| file.blob()),
            author: Some(convert::author_to_wire(author)),
        };
        let service = CONTROLNETS.if_missing(TooOld::Registry);
        let upload = Upload::new(self, hashed, on_progress);
        let reply = upload
            .run("add the ControlNet", &service, ControlNetsClient::add_control_net, request)
            .await?;
        Ok(controlnets::entries(reply))
    }
}

/// Refuses a name that is taken before the long work, as soon as a path, size or digest shows it.
fn check_same_files<'a>(
    namesake: Option<&ModelVersion>,
    mut files: impl ExactSizeIterator<Item = (&'a String, u64, Option<&'a String>)>,
) -> Result<(), Error> {
    let Some(version) = namesake else { return Ok(()) };
    let is_same = files.len() == version.files.len()
        && files.all(|(path, bytes, digest)| {
            let file = version.files.iter().find(|file| file.path == *path);
            file.is_some_and(|it| it.bytes == bytes && digest.is_none_or(|own| it.digest == *own))
        });
    is_same.then_some(()).ok_or_else(|| Error::Conflict {
        message: format!(
            "another model version has the name {}; choose another name, or remove that version",
            version.name
        ),
        leader: None,
    })
}
