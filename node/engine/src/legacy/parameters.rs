//! A job's parameters without its options, which [`JobSpec`] supersedes.

use crate::port::EngineInfo;
use crate::text_to_image::{
    self, Fault, JobSpec, ParametersError, STRENGTH_DEFAULT, input_digest, lora_files_from_wire,
    lora_files_to_wire,
};
use atelier_proto::client::v1 as wire;
use atelier_state::Digest;
use atelier_state::registry::LoraFiles;
use bytes::Bytes;

/// The first nine fields of [`wire::TextToImage`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TextToImage {
    pub prompt: String,
    pub width: u32,
    pub height: u32,
    pub steps: u32,
    pub seed: u64,
    pub images: u32,
    pub guidance: Option<Guidance>,
    pub source: Option<Source>,
    pub loras: Vec<Lora>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Guidance {
    pub scale: f32,
    pub negative_prompt: String,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Source {
    pub image: Digest,
    pub strength: f64,
    pub mask: Option<Digest>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Lora {
    pub name: String,
    pub weight: f64,
    pub files: Option<LoraFiles>,
}

impl TextToImage {
    pub fn kind(&self) -> &'static str {
        JobSpec(self.to_wire()).kind()
    }

    pub fn encode(&self) -> Bytes {
        JobSpec(self.to_wire()).encode()
    }

    pub fn decode(kind: &str, parameters: &[u8]) -> Result<TextToImage, ParametersError> {
        TextToImage::from_wire(decode_whole(kind, parameters)?)
    }

    pub fn to_wire(&self) -> wire::TextToImage {
        let TextToImage { prompt, width, height, steps, seed, images, guidance, source, loras } =
            self.clone();
        let guidance = guidance
            .map(|Guidance { scale, negative_prompt }| wire::Guidance { scale, negative_prompt });
        let source = source.map(|Source { image, strength, mask }| wire::Source {
            image: image.to_string(),
            strength,
            mask: mask.map_or_else(String::new, |mask| mask.to_string()),
        });
        let loras = loras.iter().map(Lora::to_wire).collect();
        let image = wire::TextToImage { prompt, guidance, source, loras, ..Default::default() };
        wire::TextToImage { width, height, steps, seed, images, ..image }
    }

    pub fn from_wire(message: wire::TextToImage) -> Result<TextToImage, ParametersError> {
        let wire::TextToImage { prompt, width, height, steps, seed, images, .. } = message;
        let wire::TextToImage { guidance, source, loras, .. } = message;
        let guidance = guidance
            .map(|wire::Guidance { scale, negative_prompt }| Guidance { scale, negative_prompt });
        let source = source.map(Source::from_wire).transpose()?;
        let loras = loras.into_iter().map(Lora::from_wire).collect::<Result<_, _>>()?;
        Ok(TextToImage { prompt, width, height, steps, seed, images, guidance, source, loras })
    }

    pub fn resolve(mut self, engine: &EngineInfo) -> TextToImage {
        if let Some(source) = self.source.as_mut().filter(|source| source.strength == 0.0) {
            source.strength = STRENGTH_DEFAULT;
        }
        let job = JobSpec(self.to_wire()).with_defaults(engine.image_defaults());
        let wire::TextToImage { width, height, steps, images, .. } = *job;
        TextToImage { width, height, steps, images, ..self }
    }

    pub fn faults(&self) -> Vec<Fault> {
        text_to_image::faults(&self.to_wire())
    }

    pub fn validate(&self) -> Result<(), ParametersError> {
        text_to_image::check_limits(&self.to_wire())
    }
}

impl Source {
    fn from_wire(source: wire::Source) -> Result<Source, ParametersError> {
        let image = input_digest("source.image", &source.image)?;
        let mask = (!source.mask.is_empty()).then(|| input_digest("source.mask", &source.mask));
        Ok(Source { image, strength: source.strength, mask: mask.transpose()? })
    }
}

impl Lora {
    pub fn validate(&self) -> Result<(), ParametersError> {
        text_to_image::check_lora(&self.to_wire())
    }

    fn to_wire(&self) -> wire::Lora {
        let Lora { name, weight, files } = self.clone();
        wire::Lora { name, weight, files: files.map(lora_files_to_wire) }
    }

    fn from_wire(lora: wire::Lora) -> Result<Lora, ParametersError> {
        let wire::Lora { name, weight, files } = lora;
        let files = files.is_some().then(|| lora_files_from_wire(files)).transpose()?;
        Ok(Lora { name, weight, files })
    }
}

pub fn decode_whole(kind: &str, parameters: &[u8]) -> Result<wire::TextToImage, ParametersError> {
    JobSpec::decode(kind, parameters).map(JobSpec::into_wire)
}

/// Returns the kind and the bytes of a job with these parameters and the options of `request`.
pub fn encode_whole(parameters: &TextToImage, request: wire::TextToImage) -> (&'static str, Bytes) {
    let wire::TextToImage { sampling, control, upscale, .. } = request;
    let job = JobSpec(wire::TextToImage { sampling, control, upscale, ..parameters.to_wire() });
    (job.kind(), job.encode())
}
