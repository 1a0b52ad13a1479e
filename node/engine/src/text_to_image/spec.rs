//! A job's validated parameters, their kind and their bytes.

use super::{
    Fault, KINDS, ParametersError, TEXT_TO_IMAGE_2_KIND, TEXT_TO_IMAGE_3_KIND,
    TEXT_TO_IMAGE_4_KIND, TEXT_TO_IMAGE_KIND, faults, lora_files_from_wire,
};
use crate::port::ImageDefaults;
use atelier_prompt::options::{self, OptionError};
use atelier_proto::client::v1 as wire;
use atelier_state::registry::LoraFiles;
use bytes::Bytes;
use prost::Message;
use std::ops::Deref;

/// The parameters of an image job: either validated, or read from a job that was.
///
/// It dereferences to the protocol's message, so a new field there needs no change here. A width,
/// height or number of steps of 0 is left to the model.
#[derive(Clone, Debug, PartialEq)]
pub struct JobSpec(pub(crate) wire::TextToImage);

impl JobSpec {
    /// Validates the parameters of a new job. Its options must have passed `options::normalize`.
    ///
    /// # Errors
    /// Every fault, in the order of the fields.
    pub fn new(mut job: wire::TextToImage) -> Result<JobSpec, Vec<Fault>> {
        let faults = faults(&job);
        if !faults.is_empty() {
            return Err(faults);
        }
        // The state compares a retry's bytes with the first job's, so a value has one spelling.
        job.images = job.images.max(1);
        let inputs = job.source.iter_mut().flat_map(|it| [&mut it.image, &mut it.mask]);
        let files = job.loras.iter_mut().flat_map(|lora| &mut lora.files);
        let blobs = files.flat_map(|files| files.weights.iter_mut().chain(&mut files.config));
        for digest in inputs.chain(blobs.map(|blob| &mut blob.digest)) {
            digest.make_ascii_lowercase();
        }
        Ok(JobSpec(job))
    }

    /// Reads the bytes that a job carries.
    ///
    /// # Errors
    /// [`ParametersError::Kind`] and [`ParametersError::Malformed`].
    pub fn decode(kind: &str, parameters: &[u8]) -> Result<JobSpec, ParametersError> {
        if !KINDS.contains(&kind) && !options::is_kind(kind) {
            return Err(ParametersError::Kind(kind.to_owned()));
        }
        let job = wire::TextToImage::decode(parameters);
        job.map(JobSpec).map_err(|error| ParametersError::Malformed(error.to_string()))
    }

    /// Returns the bytes that the job carries.
    pub fn encode(&self) -> Bytes {
        self.0.encode_to_vec().into()
    }

    /// Returns the oldest kind that has all of these parameters. An older node refuses a kind that
    /// it does not know, where it would ignore a field.
    pub fn kind(&self) -> &'static str {
        if options::are_set(self) {
            options::kind(self)
        } else if self.loras.iter().any(|lora| lora.files.is_some()) {
            TEXT_TO_IMAGE_4_KIND
        } else if !self.loras.is_empty() {
            TEXT_TO_IMAGE_3_KIND
        } else if self.guidance.is_some() || self.source.is_some() {
            TEXT_TO_IMAGE_2_KIND
        } else {
            TEXT_TO_IMAGE_KIND
        }
    }

    /// Fills in the size, steps and number of images that the job leaves to the model.
    #[must_use]
    pub fn with_defaults(self, defaults: ImageDefaults) -> JobSpec {
        let or = |value, default| if value == 0 { default } else { value };
        JobSpec(wire::TextToImage {
            width: or(self.width, defaults.width),
            height: or(self.height, defaults.height),
            steps: or(self.steps, defaults.steps),
            images: or(self.images, 1),
            ..self.0
        })
    }

    /// Returns the width and height of the finished images.
    ///
    /// # Errors
    /// If an upscale would shrink the image, or make it larger than the model can generate.
    pub fn output_size(&self) -> Result<(u32, u32), OptionError> {
        options::output_size(self, (self.width, self.height))
    }

    /// Lists the files of the LoRAs and then of the ControlNets, which are stored alike.
    pub(crate) fn files(&self) -> Vec<LoraFiles> {
        let loras = self.loras.iter().map(|lora| lora.files.clone());
        let controlnets = options::controls(self)
            .map(|control| Some(wire::LoraFiles { weights: control.file.clone(), config: None }));
        loras.chain(controlnets).filter_map(|files| lora_files_from_wire(files).ok()).collect()
    }

    /// Returns the parameters as clients see them.
    pub fn into_wire(self) -> wire::TextToImage {
        self.0
    }
}

impl Deref for JobSpec {
    type Target = wire::TextToImage;

    fn deref(&self) -> &wire::TextToImage {
        &self.0
    }
}
