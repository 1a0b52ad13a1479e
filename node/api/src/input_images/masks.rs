//! Applies a request's mask: chooses its channel, decides whether it blends, and reports doubts.
//!
//! A retry must resolve to the bytes of its job, also on a node of another release. So what 0.3.0
//! does differently needs feature level 26, and a retry follows its job.

use super::Unreadable;
use super::fit::{Fitted, Size, shape_difference, text};
use crate::messages::warnings;
use crate::{Interface, warning};
use atelier_engine::text_to_image::{JobSpec, SIDE_MULTIPLE, input_images};
use atelier_imaging::{self as imaging, Greys, Mask, MaskDoubt};
use atelier_prompt::options::editing::SOFT;
use atelier_prompt::options::unaligned_side;
use atelier_proto::client::v1 as wire;
use atelier_state::{Digest, features};
use bytes::Bytes;
use image::{DynamicImage, RgbImage};

const TRANSPARENCY: &str = "transparency";

/// What a request and its cluster allow a mask to do.
#[derive(Default)]
pub(crate) struct MaskRules {
    /// Whether the result may have the input's size, whatever that is.
    pub(super) may_keep_size: bool,
    may_soften: bool,
    blends_feathers: bool,
    /// The inputs of the job that is retried.
    accepted: Vec<Digest>,
    mode: String,
    channel: String,
    /// The input image is its own mask, and keeps the colours under it as in ComfyUI.
    ignores_alpha: bool,
}

impl MaskRules {
    /// Returns the rules of a request for the built-in model. `first` is the job that it retries.
    pub(crate) fn new(level: u32, first: Option<&JobSpec>) -> MaskRules {
        let is_upgraded = level >= features::RESILIENCE;
        let mut rules = MaskRules { blends_feathers: is_upgraded, ..MaskRules::default() };
        let Some(first) = first else {
            (rules.may_keep_size, rules.may_soften) = (is_upgraded, level >= features::FRAMING);
            return rules;
        };

        let editing = first.editing.clone().unwrap_or_default();
        rules.may_keep_size = editing.result_width > 0 || unaligned_side(first).is_some();
        rules.may_soften = editing.mask_mode == SOFT;
        rules.accepted = input_images(first);
        rules
    }

    /// Returns the rules of a request for a pool, whose servers decide what grey means.
    pub(crate) fn of_pool() -> MaskRules {
        MaskRules { mode: "hard".to_owned(), ..MaskRules::default() }
    }

    /// Adds a request's options, and removes `mask_channel` from it: a job's mask is already read.
    pub(crate) fn with_request(mut self, job: &mut wire::TextToImage, via: Interface) -> MaskRules {
        if let Some(editing) = &mut job.editing {
            self.mode.clone_from(&editing.mask_mode);
            self.channel = std::mem::take(&mut editing.mask_channel);
        }
        job.editing.take_if(|editing| *editing == wire::Editing::default());

        let is_own_mask = job.source.as_ref().is_some_and(|it| it.image == it.mask);
        self.ignores_alpha = is_own_mask && self.channel == TRANSPARENCY;
        if self.channel.is_empty() && via == Interface::OpenAi {
            TRANSPARENCY.clone_into(&mut self.channel);
        }
        self.may_soften &= job.upscale.is_none();
        self.may_keep_size &= job.upscale.is_none();
        self
    }

    pub(super) fn read(&self, mask: &DynamicImage) -> Mask {
        Mask::read(mask, &self.channel)
    }
}

impl Fitted {
    /// Makes the input image opaque, and reports transparency that the mask does not replace.
    pub(super) fn flatten(
        &mut self,
        image: &DynamicImage,
        mask: Option<&Mask>,
        rules: &MaskRules,
    ) -> RgbImage {
        if imaging::loses_transparency(image, mask.map(|mask| &mask.levels)) {
            self.warnings.push(transparency_warning("image"));
        }
        if rules.ignores_alpha { image.to_rgb8() } else { imaging::flatten(image) }
    }

    /// Fits the mask of an image whose size was `own`.
    pub(super) fn add_mask(&mut self, mut mask: Mask, own: Size, rules: &MaskRules) {
        self.warnings.extend(mask_warning(&mask));
        let size = mask.levels.dimensions();
        if shape_difference(own, size) > f64::from(SIDE_MULTIPLE / 2) {
            self.warnings.push(warning("mask", warnings::mask_stretched(text(size), text(own))));
        }
        if own != self.size || own != size {
            mask.levels = imaging::cover_mask(&mask.levels, own, self.size);
        }

        let blends = if rules.blends_feathers { mask.blends() } else { mask.has_gradient() };
        self.is_soft = rules.mode == SOFT || rules.mode.is_empty() && rules.may_soften && blends;
        let greys = imaging::greys(&mask.levels);
        if rules.mode.is_empty() && !self.is_soft && (mask.blends() || greys == Greys::Flat) {
            self.warnings.push(warning("mask", warnings::mask_rounded()));
        }
        // Dark grey selects nothing only where it is rounded.
        if imaging::selects_nothing(&mask.levels) && !(self.is_soft && greys != Greys::None) {
            self.warnings.push(warning("mask", warnings::mask_empty()));
        }

        // 0.3.0 rounded every layer, even in a soft job.
        let was_rounded = || {
            let png = imaging::mask_to_png(&mask.clone().into_levels(false));
            rules.accepted.contains(&Digest(*blake3::hash(&png).as_bytes()))
        };
        let may_keep_grey = self.is_soft && rules.blends_feathers;
        let keeps_grey = may_keep_grey && (rules.accepted.is_empty() || !was_rounded());
        self.mask = Some(imaging::mask_to_png(&mask.into_levels(keeps_grey)));
    }
}

/// Returns what a file selects by default, as a PNG in which white is regenerated.
pub(super) fn preview(file: &[u8]) -> Result<Bytes, Unreadable> {
    let mask = Mask::read(&imaging::decode(file)?, "");
    let is_soft = mask.blends();
    Ok(imaging::mask_to_png(&mask.into_levels(is_soft)))
}

/// Reports a doubtful reading of a mask.
pub fn mask_warning(mask: &Mask) -> Option<wire::Warning> {
    let message = match mask.doubt? {
        MaskDoubt::Hole => warnings::mask_may_be_inverted(),
        MaskDoubt::NoAlpha => warnings::mask_without_alpha(),
        _ => warnings::mask_has_colors(),
    };
    Some(warning("mask", message))
}

/// Reports that the image in `field` has lost its transparency.
pub fn transparency_warning(field: &str) -> wire::Warning {
    warning(field, warnings::transparency_dropped())
}
