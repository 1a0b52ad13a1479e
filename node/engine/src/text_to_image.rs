//! The parameters of a `text_to_image` job, and their limits.
//!
//! Owns the bounds, the defaults and the bytes of the parameters; shared by the gateway, which
//! refuses what an engine would refuse, and by the engine's link. Everything between them sees
//! bytes.

mod lora;
mod pixel_steps;
mod validate;
mod with_options;

#[doc(hidden)]
pub use crate::legacy::{LORAS_LEVEL, PICTURES_LEVEL};
pub use lora::{
    Lora, blob_from_wire, blob_to_wire, lora_files_from_wire, lora_files_to_wire, loras_of,
};
pub use pixel_steps::pixel_steps;
pub use validate::{Fault, check_images, check_side, check_strength};
pub use with_options::{decode_whole, encode_whole, option_values, skips_first_pass};

use crate::port::EngineInfo;
use atelier_proto::client::v1 as wire;
use atelier_state::limits::{NAME_BYTES_MAX, PARAMETERS_BYTES_MAX};
use atelier_state::Digest;
use bytes::Bytes;
use prost::Message;

/// The kind of jobs that begin from noise and have no guidance.
pub const TEXT_TO_IMAGE_KIND: &str = "text_to_image/v1";
/// The kind of those with guidance or a picture to begin from. Another one, since an engine of an earlier version would
/// leave both out and draw something else; it refuses a kind that it does not know.
pub const TEXT_TO_IMAGE_2_KIND: &str = "text_to_image/v2";
/// The kind of those with LoRAs, for the same reason.
pub const TEXT_TO_IMAGE_3_KIND: &str = "text_to_image/v3";
/// The kind of jobs that name their LoRAs' files by digest.
pub const TEXT_TO_IMAGE_4_KIND: &str = "text_to_image/v4";
/// The kind of jobs with a sampler, a ControlNet, an upscale or another such option.
pub const TEXT_TO_IMAGE_5_KIND: &str = "text_to_image/v5";
const KINDS: [&str; 5] = [
    TEXT_TO_IMAGE_KIND,
    TEXT_TO_IMAGE_2_KIND,
    TEXT_TO_IMAGE_3_KIND,
    TEXT_TO_IMAGE_4_KIND,
    TEXT_TO_IMAGE_5_KIND,
];
/// Bytes of a prompt; longer ones are refused. The model reads 512 tokens and ignores the rest,
/// which no text of this length stays below in any script.
pub const PROMPT_BYTES_MAX: usize = 8 * 1024;
/// Bytes of a negative prompt; longer ones are refused.
pub const NEGATIVE_BYTES_MAX: usize = 4 * 1024;
/// Guidance at most; the base model is used with 3 to 5.
pub const GUIDANCE_MAX: f32 = atelier_prompt::options::GUIDANCE_MAX;
/// Guidance of the base model where a request names none; the default of diffusers' `ZImagePipeline`.
pub const GUIDANCE_DEFAULT: f32 = 5.0;
/// Share of a picture that is drawn anew, at least: less leaves no step to run.
pub const STRENGTH_MIN: f64 = atelier_prompt::options::STRENGTH_MIN;
/// Where a job leaves it open; the reference's default.
pub const STRENGTH_DEFAULT: f64 = atelier_prompt::infotext::STRENGTH_DEFAULT;
/// LoRAs of one job; more are refused.
pub const LORAS_MAX: usize = 4;
/// Weight of a LoRA, either way; most are used with 0.5 to 1, those that are sliders beyond.
pub const LORA_WEIGHT_MAX: f64 = atelier_prompt::options::LORA_WEIGHT_MAX;
/// Pixels of one side, at least.
pub const SIDE_MIN: u32 = *atelier_prompt::options::SIDES.start();
/// Pixels of one side, at most; the model was trained up to this.
pub const SIDE_MAX: u32 = *atelier_prompt::options::SIDES.end();
/// Sides are a multiple of this: the autoencoder's 8 times the transformer's patch of 2.
pub const SIDE_MULTIPLE: u32 = atelier_prompt::options::SIDE_MULTIPLE;
/// The most denoising steps of one image. Turbo needs 8.
pub const STEPS_MAX: u32 = atelier_prompt::options::STEPS_MAX;
/// Pictures of one job, at most.
pub const IMAGES_MAX: u32 = atelier_prompt::options::IMAGES_MAX;

const _: () = assert!(IMAGES_MAX as usize <= atelier_state::limits::ARTIFACTS_MAX);
// Both prompts with all numbers, digests and names of LoRAs and two ControlNets fit into a job's
// parameters.
const _: () = assert!(
    PROMPT_BYTES_MAX + NEGATIVE_BYTES_MAX + 1024 + (LORAS_MAX + 2) * (NAME_BYTES_MAX + 192)
        <= PARAMETERS_BYTES_MAX
);

/// A request for pictures; 0 leaves width, height and steps to the model, and means one picture.
///
/// It lacks a job's options, which [`decode_whole`] and [`encode_whole`] preserve.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TextToImage {
    /// What to draw.
    pub prompt: String,
    /// Pixels, a multiple of 16.
    pub width: u32,
    /// Pixels, a multiple of 16.
    pub height: u32,
    /// Forwards of the transformer.
    pub steps: u32,
    /// Of image 0; image i is drawn from seed + i.
    pub seed: u64,
    /// How many.
    pub images: u32,
    /// None: as Turbo is drawn.
    pub guidance: Option<Guidance>,
    /// None: from noise alone.
    pub source: Option<Source>,
    /// At most [`LORAS_MAX`].
    pub loras: Vec<Lora>,
}

/// Classifier-free guidance, for models that were not distilled.
#[derive(Clone, Debug, PartialEq)]
pub struct Guidance {
    /// Above 0, at most [`GUIDANCE_MAX`].
    pub scale: f32,
    /// What the picture is led away from.
    pub negative_prompt: String,
}

/// A picture to begin from. Its bytes go round the log, as those of results do.
#[derive(Clone, Debug, PartialEq)]
pub struct Source {
    /// A PNG of the size that is drawn.
    pub image: Digest,
    /// How much is drawn anew: [`STRENGTH_MIN`] to 1; 0: [`STRENGTH_DEFAULT`].
    pub strength: f64,
    /// A PNG of the same size: what is light is drawn anew; none: all is.
    pub mask: Option<Digest>,
}

/// Why parameters are refused. Mend the request; another attempt would fail in the same way.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ParametersError {
    /// Another kind of job.
    #[error("kind {0:?} is not known; expected {TEXT_TO_IMAGE_KIND:?} to {TEXT_TO_IMAGE_5_KIND:?}")]
    Kind(String),
    /// Not the bytes of these parameters.
    #[error("parameters are no text_to_image message: {0}")]
    Malformed(String),
    /// Too long.
    #[error("prompt has {0} bytes, at most {PROMPT_BYTES_MAX} are allowed")]
    Prompt(usize),
    /// Too small, too large, or no multiple.
    #[error(
        "{name} {got} is not a multiple of {SIDE_MULTIPLE} from {SIDE_MIN} to {SIDE_MAX}; \
         use {near}"
    )]
    Side {
        /// `width` or `height`.
        name: &'static str,
        /// What came.
        got: u32,
        /// The nearest that is allowed.
        near: u32,
    },
    /// Too many.
    #[error("{0} steps, at most {STEPS_MAX} are allowed")]
    Steps(u32),
    /// Too many.
    #[error("{0} images, at most {IMAGES_MAX} are allowed")]
    Images(u32),
    /// Too long.
    #[error("negative_prompt has {0} bytes, at most {NEGATIVE_BYTES_MAX} are allowed")]
    Negative(usize),
    /// Too strong, or none.
    #[error("guidance {0}: expected more than 0 and at most {GUIDANCE_MAX}; leave it out for none")]
    Guidance(f32),
    /// Out of range.
    #[error("strength {0}: expected {STRENGTH_MIN} to 1, or 0 for {STRENGTH_DEFAULT}")]
    Strength(f64),
    /// Too many.
    #[error("{0} LoRAs, at most {LORAS_MAX} are allowed")]
    Loras(usize),
    /// No name, or one that is too long.
    #[error("a LoRA's name has {0} bytes, expected 1 to {NAME_BYTES_MAX}")]
    LoraName(usize),
    /// Out of range, or without effect.
    #[error(
        "weight {weight} of LoRA {name:?}: expected -{LORA_WEIGHT_MAX} to {LORA_WEIGHT_MAX} and not 0; 1 is usual, leave \
         the LoRA out for none"
    )]
    LoraWeight {
        /// The LoRA.
        name: String,
        /// What came.
        weight: f64,
    },
}

impl TextToImage {
    /// The kind of a job with these parameters.
    pub fn kind(&self) -> &'static str {
        match (&self.guidance, &self.source, &self.loras[..]) {
            (None, None, []) => TEXT_TO_IMAGE_KIND,
            (_, _, []) => TEXT_TO_IMAGE_2_KIND,
            (_, _, loras) if loras.iter().any(|lora| lora.files.is_some()) => TEXT_TO_IMAGE_4_KIND,
            _ => TEXT_TO_IMAGE_3_KIND,
        }
    }

    /// Makes the bytes that a job carries.
    pub fn encode(&self) -> Bytes {
        self.to_wire().encode_to_vec().into()
    }

    /// As clients see them.
    pub fn to_wire(&self) -> wire::TextToImage {
        let TextToImage { prompt, width, height, steps, seed, images, guidance, source, loras } =
            self.clone();
        let guidance = guidance.map(|guidance| {
            let Guidance { scale, negative_prompt } = guidance;
            wire::Guidance { scale, negative_prompt }
        });
        let source = source.map(|Source { image, strength, mask }| wire::Source {
            image: image.to_string(),
            strength,
            mask: mask.map_or_else(String::new, |mask| mask.to_string()),
        });
        let loras = loras.into_iter().map(Lora::into_wire).collect();
        let image = wire::TextToImage { prompt, guidance, source, loras, ..Default::default() };
        wire::TextToImage { width, height, steps, seed, images, ..image }
    }

    /// Reads what clients write. Bounds are not checked: see [`TextToImage::validate`].
    ///
    /// # Errors
    /// [`ParametersError::Malformed`] for a digest that is none.
    pub fn from_wire(message: wire::TextToImage) -> Result<TextToImage, ParametersError> {
        let wire::TextToImage { prompt, width, height, steps, seed, images, .. } = message;
        let wire::TextToImage { guidance, source, loras, .. } = message;
        let guidance = guidance.map(|guidance| {
            let wire::Guidance { scale, negative_prompt } = guidance;
            Guidance { scale, negative_prompt }
        });
        let source = source.map(source_from_wire).transpose()?;
        let loras = loras.into_iter().map(Lora::from_wire).collect::<Result<_, _>>()?;
        Ok(TextToImage { prompt, width, height, steps, seed, images, guidance, source, loras })
    }

    /// Reads the bytes that a job carries. Bounds are not checked: see [`TextToImage::validate`].
    ///
    /// # Errors
    /// [`ParametersError::Kind`] and [`ParametersError::Malformed`].
    pub fn decode(kind: &str, parameters: &[u8]) -> Result<TextToImage, ParametersError> {
        TextToImage::from_wire(decode_whole(kind, parameters)?)
    }

    /// Fills in what was left open, from the model that will draw.
    pub fn resolve(self, engine: &EngineInfo) -> TextToImage {
        let or = |value, default| if value == 0 { default } else { value };
        TextToImage {
            width: or(self.width, engine.image_defaults().width),
            height: or(self.height, engine.image_defaults().height),
            steps: or(self.steps, engine.image_defaults().steps),
            images: or(self.images, 1),
            source: self.source.map(|source| Source {
                strength: if source.strength == 0.0 { STRENGTH_DEFAULT } else { source.strength },
                ..source
            }),
            ..self
        }
    }
}

fn source_from_wire(source: wire::Source) -> Result<Source, ParametersError> {
    let digest = |name: &str, text: &str| {
        text.parse::<Digest>().map_err(|error| {
            let hint = "expected the digest that was returned when the image was uploaded";
            ParametersError::Malformed(format!("{name}: {error}; {hint}"))
        })
    };
    let image = digest("source.image", &source.image)?;
    let mask = match source.mask.as_str() {
        "" => None,
        mask => Some(digest("source.mask", mask)?),
    };
    Ok(Source { image, strength: source.strength, mask })
}

/// The pictures that a job's parameters name: who draws it needs them, and they are kept as long as it is remembered.
pub fn pictures_of(kind: &str, parameters: &[u8]) -> Vec<Digest> {
    // Jobs of the first kind are many, and begin from none.
    if kind == TEXT_TO_IMAGE_KIND {
        return Vec::new();
    }
    let wire::TextToImage { source, control, .. } =
        decode_whole(kind, parameters).unwrap_or_default();
    let inputs = source.into_iter().flat_map(|source| [source.image, source.mask]);
    inputs.chain(control.map(|control| control.image)).filter_map(|it| it.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::port::ImageDefaults;
    use proptest::collection::vec;
    use proptest::prelude::*;

    fn cat() -> TextToImage {
        TextToImage { prompt: "a cat".to_owned(), width: 512, height: 512, ..Default::default() }
    }

    #[test]
    fn a_refused_side_names_the_nearest_allowed_one() {
        let check = |width, near| {
            let error = TextToImage { width, ..cat() }.validate().expect_err("refused");
            assert_eq!(error, ParametersError::Side { name: "width", got: width, near });
        };
        check(1000, 1008);
        check(999, 992);
        check(8, 64);
        check(u32::MAX, 2048);
        assert_eq!(TextToImage { width: 0, ..cat() }.validate(), Ok(()));
    }

    #[test]
    fn defaults_fill_only_what_was_left_open() {
        let engine = EngineInfo {
            class: String::new(),
            model: String::new(),
            serves: None,
            images: Some(ImageDefaults { width: 1024, height: 768, steps: 8, guided: false }),
            files: Default::default(),
        };
        let open = TextToImage { height: 0, ..cat() }.resolve(&engine);
        assert_eq!((open.width, open.height, open.steps, open.images), (512, 768, 8, 1));
    }

    #[test]
    fn guidance_and_strength_have_bounds() {
        let guided = |scale| {
            let guidance = Some(Guidance { scale, negative_prompt: String::new() });
            TextToImage { guidance, ..cat() }.validate().is_ok()
        };
        assert_eq!(
            [0.0, f32::NAN, -1.0, 30.1, 0.5, 30.0].map(guided),
            [false, false, false, false, true, true]
        );
        let begun = |strength| {
            let source = Some(Source { image: Digest([1; 32]), strength, mask: None });
            TextToImage { source, ..cat() }.validate().is_ok()
        };
        assert_eq!(
            [0.0, 0.001, 1.0, 0.0001, 1.1, f64::NAN, -0.5].map(begun),
            [true, true, true, false, false, false, false]
        );
        let long = Guidance { scale: 1.0, negative_prompt: "x".repeat(NEGATIVE_BYTES_MAX + 1) };
        let refused = TextToImage { guidance: Some(long), ..cat() }.validate();
        assert_eq!(refused, Err(ParametersError::Negative(NEGATIVE_BYTES_MAX + 1)));
    }

    #[test]
    fn loras_have_bounds() {
        let named = |name: &str, weight| Lora { name: name.to_owned(), weight, files: None };
        let weighed = |weight| named("ink", weight).validate().is_ok();
        assert_eq!(
            [1.0, -10.0, 0.01, 0.0, 10.1, -11.0, f64::NAN, f64::INFINITY].map(weighed),
            [true, true, true, false, false, false, false, false]
        );
        assert_eq!(named("", 1.0).validate(), Err(ParametersError::LoraName(0)));
        let long = "x".repeat(NAME_BYTES_MAX + 1);
        assert_eq!(named(&long, 1.0).validate(), Err(ParametersError::LoraName(long.len())));
        let with =
            |count| TextToImage { loras: vec![named("ink", 1.0); count], ..cat() }.validate();
        assert_eq!(with(LORAS_MAX), Ok(()));
        assert_eq!(with(LORAS_MAX + 1), Err(ParametersError::Loras(LORAS_MAX + 1)));
    }

    /// What lies in logs and snapshots: these bytes are compared with those of a repeated submission.
    #[test]
    fn jobs_of_earlier_versions_have_the_same_bytes_and_no_loras() {
        let check = |kind: &str, bytes: &[u8], asked: &TextToImage| {
            assert_eq!(TextToImage::decode(kind, bytes).as_ref(), Ok(asked));
            assert_eq!((asked.kind(), &asked.encode()[..]), (kind, bytes));
            assert!(asked.loras.is_empty());
        };
        let plain = TextToImage { steps: 8, seed: 7, images: 1, ..cat() };
        let bytes = b"\x0a\x05a cat\x10\x80\x04\x18\x80\x04\x20\x08\x28\x07\x30\x01";
        check("text_to_image/v1", bytes, &plain);
        let guidance = Some(Guidance { scale: 4.0, negative_prompt: "dog".to_owned() });
        let guided = [&bytes[..], b"\x3a\x0a\x0d\x00\x00\x80\x40\x12\x03dog"].concat();
        check("text_to_image/v2", &guided, &TextToImage { guidance, ..plain });
    }

    proptest! {
        #[test]
        fn parameters_survive_their_bytes(
            prompt in ".{0,40}", width: u32, steps: u32, seed: u64, images: u32,
            negative in ".{0,40}", scale in 0.1_f32..30.0, strength in 0.001..1.0, mask: bool,
            guides: bool, begins: bool,
            loras in vec(("[a-z]{1,9}", 0.1..9.0), 0..3),
        ) {
            let loras = loras.into_iter().map(|(name, weight)| Lora { name, weight, files: None });
            let guidance = Guidance { scale, negative_prompt: negative };
            let mask = mask.then_some(Digest([2; 32]));
            let source = Source { image: Digest([1; 32]), strength, mask };
            let asked = TextToImage {
                prompt, width, height: 64, steps, seed, images,
                guidance: guides.then_some(guidance),
                source: begins.then_some(source),
                loras: loras.collect(),
            };
            let read = TextToImage::decode(asked.kind(), &asked.encode());
            let named = pictures_of(asked.kind(), &asked.encode());
            prop_assert_eq!(named.len(), usize::from(begins) * (1 + usize::from(mask.is_some())));
            let kind = match (guides || begins, asked.loras.is_empty()) {
                (_, false) => TEXT_TO_IMAGE_3_KIND,
                (true, true) => TEXT_TO_IMAGE_2_KIND,
                (false, true) => TEXT_TO_IMAGE_KIND,
            };
            prop_assert_eq!(asked.kind(), kind);
            prop_assert_eq!(read, Ok(asked));
        }

        #[test]
        fn the_nearest_side_is_allowed(width: u32) {
            if let Err(ParametersError::Side { near, .. }) =
                (TextToImage { width, ..cat() }).validate()
            {
                prop_assert_eq!(TextToImage { width: near, ..cat() }.validate(), Ok(()));
            }
        }
    }
}
