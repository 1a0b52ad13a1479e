//! The options that say how an input image is changed, and the rules between them.

use super::OptionError;
use crate::infotext::strength_of;
use atelier_proto::client::v1 as wire;

/// The feature level from which a cluster applies these options, and takes any size.
pub const LEVEL: u32 = 23;
/// The kind of a job that needs [`LEVEL`].
pub const KIND: &str = "text_to_image/v6";
/// The pixels of a latent's side. Another size is generated at the next multiple, and cropped.
pub const LATENT_SIDE: u32 = 8;
/// The `mask_mode` that blends by grey levels.
pub const SOFT: &str = "soft";
/// The steps of the schedule that `denoise` selects from: the model's number of timesteps.
const SCHEDULE_STEPS_MAX: u32 = 1000;
/// The default of `mask_padding`.
const PADDING_DEFAULT: u32 = 32;

/// Returns the pixels that outpainting adds: left, top, right and bottom.
pub fn margins(image: &wire::TextToImage) -> [u32; 4] {
    let of = |it: &wire::Editing| {
        [it.outpaint_left, it.outpaint_top, it.outpaint_right, it.outpaint_bottom]
    };
    image.editing.as_ref().map(of).unwrap_or_default()
}

/// Whether a job extends its input image.
pub fn outpaints(image: &wire::TextToImage) -> bool {
    margins(image) != [0; 4]
}

/// Returns the padding around the mask if only that area is generated.
pub fn only_masked(image: &wire::TextToImage) -> Option<u32> {
    let editing = image.editing.as_ref().filter(|editing| editing.mask_area == "masked")?;
    Some(if editing.mask_padding == 0 { PADDING_DEFAULT } else { editing.mask_padding })
}

/// Whether the input image keeps its size, so that width and height are only what the model sees.
pub fn keeps_size(image: &wire::TextToImage) -> bool {
    outpaints(image) || only_masked(image).is_some()
}

/// Whether the generated pixels are blended into the input image after decoding.
pub fn blends(image: &wire::TextToImage) -> bool {
    keeps_size(image)
        || image.editing.as_ref().is_some_and(|it| it.mask_mode == SOFT || it.mask_blur > 0)
}

/// Returns a job's `denoise`.
pub fn denoise(image: &wire::TextToImage) -> Option<f64> {
    image.editing.as_ref().map(|editing| editing.denoise).filter(|denoise| *denoise > 0.0)
}

/// Returns the share of its steps that a job runs on its input image. With `denoise` it has none.
pub fn strength(image: &wire::TextToImage) -> Option<f64> {
    image.source.as_ref().filter(|_| denoise(image).is_none()).map(strength_of)
}

/// Checks `denoise` once a job's steps are known.
///
/// # Errors
/// If the schedule would be finer than the model's timesteps.
pub fn check_denoise(image: &wire::TextToImage) -> Result<(), OptionError> {
    let steps = f64::from(image.steps);
    match denoise(image) {
        Some(denoise) if (steps / denoise) as u32 > SCHEDULE_STEPS_MAX => {
            let least = steps / f64::from(SCHEDULE_STEPS_MAX);
            let expected = format_args!("at least {least} for {steps} steps, or fewer steps");
            Err(OptionError::new("denoise", expected, denoise))
        }
        _ => Ok(()),
    }
}

pub(crate) fn has_mask(image: &wire::TextToImage) -> bool {
    image.source.as_ref().is_some_and(|source| !source.mask.is_empty())
}

/// Checks that each option has what it applies to. The defaults have been removed.
pub(super) fn normalize(image: &mut wire::TextToImage) -> Result<(), OptionError> {
    if let Some(editing) = &mut image.editing {
        (editing.result_width, editing.result_height) = (0, 0);
    }
    image.editing.take_if(|editing| *editing == wire::Editing::default());
    let Some(editing) = &image.editing else { return Ok(()) };
    let Some(source) = &image.source else {
        let advice = "denoise, outpainting and the mask options need an input image; add one, or \
                      remove them";
        let expected = "an input image for denoise, outpainting and the options of a mask";
        return Err(OptionError::new("image", expected, "none").advise(advice));
    };
    if editing.denoise > 0.0 && source.strength != 0.0 {
        let advice = "cannot be combined with strength; remove one of them";
        return Err(OptionError::new("denoise", "either it or strength", "both").advise(advice));
    }
    let has_area = has_mask(image) || outpaints(image);
    let shapes_area = editing.mask_blur > 0 || !editing.mask_area.is_empty();
    let reads_mask = !editing.mask_mode.is_empty() || !editing.mask_channel.is_empty();
    if (shapes_area && !has_area) || (reads_mask && !has_mask(image)) {
        let advice = "mask_mode, mask_channel, mask_blur and mask_area need a mask; add one, \
                      or remove them";
        let expected = "a mask for mask_mode, mask_blur and mask_area";
        return Err(OptionError::new("mask", expected, "none").advise(advice));
    }
    if editing.mask_padding > 0 && editing.mask_area.is_empty() {
        let advice = "must be masked for mask_padding; set it to masked, or remove mask_padding";
        let expected = "masked, since mask_padding is set";
        return Err(OptionError::new("mask_area", expected, "whole").advise(advice));
    }
    if image.upscale.is_some() && blends(image) {
        let advice = "cannot be combined with a soft mask, mask_blur, mask_area or outpainting; \
                      edit the image first, then upscale the result in a second job";
        let expected = "a job of its own after a soft mask, mask_blur, mask_area or outpainting";
        return Err(OptionError::new("upscale", expected, "both in one job").advise(advice));
    }
    // The margins hold nothing worth keeping.
    if outpaints(image)
        && denoise(image).is_none()
        && let Some(source) = image.source.as_mut().filter(|source| source.strength == 0.0)
    {
        source.strength = 1.0;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::{self, set};

    fn job(mask: &str, given: &[(&str, &str)]) -> Result<wire::TextToImage, String> {
        let source = wire::Source { image: "a".into(), mask: mask.into(), strength: 0.0 };
        let mut job = wire::TextToImage { source: Some(source), ..Default::default() };
        for (name, text) in given {
            set(&mut job, name, text).map_err(|error| error.name)?;
        }
        options::normalize(&mut job).map_err(|error| error.name)?;
        Ok(job)
    }

    #[test]
    fn defaults_need_no_mask_and_no_new_level() {
        let given = [("mask_blur", "0"), ("mask_area", "Whole picture"), ("mask_padding", "32")];
        assert_eq!(job("", &given), job("", &[]));
        assert_eq!(job("", &[("outpaint_top", "0")]).expect("valid").editing, None);
        let masked = job("m", &[("mask_area", "Only masked")]).expect("valid");
        assert_eq!((options::level(&masked), options::kind(&masked)), (LEVEL, KIND));
        assert_eq!(only_masked(&masked), Some(32));
        assert_eq!(options::parameter("mask_padding").expect("valid").default, Some("32"));
    }

    #[test]
    fn an_option_without_what_it_applies_to_is_refused() {
        let fault = |mask, given: &[(&str, &str)]| job(mask, given).expect_err("refused");
        assert_eq!(fault("", &[("mask_blur", "4")]), "mask");
        assert_eq!(fault("", &[("mask_mode", "soft"), ("outpaint_top", "8")]), "mask");
        assert_eq!(fault("m", &[("mask_padding", "8")]), "mask_area");
        assert_eq!(fault("m", &[("mask_blur", "4"), ("upscale", "2")]), "upscale");
        let mut plain = wire::TextToImage::default();
        set(&mut plain, "denoise", "0.5").expect("valid");
        assert_eq!(options::normalize(&mut plain).expect_err("refused").name, "image");
        plain.source = Some(wire::Source { strength: 0.5, ..Default::default() });
        assert_eq!(options::normalize(&mut plain).expect_err("refused").name, "denoise");
    }

    #[test]
    fn outpainting_starts_from_noise_unless_told_otherwise() {
        assert_eq!(strength(&job("", &[("outpaint_left", "64")]).expect("valid")), Some(1.0));
        let gentle = job("", &[("outpaint_left", "64"), ("denoise", "0.5")]).expect("valid");
        assert_eq!((strength(&gentle), denoise(&gentle)), (None, Some(0.5)));
    }

    #[test]
    fn denoise_is_limited_by_the_models_timesteps() {
        let job = job("", &[("denoise", "0.01")]).expect("valid");
        let check = |steps| check_denoise(&wire::TextToImage { steps, ..job.clone() });
        assert_eq!(check(10), Ok(()));
        assert!(
            check(11).expect_err("refused").expected.starts_with("at least 0.011 for 11 steps")
        );
    }

    #[test]
    fn any_size_needs_the_new_kind_and_is_upscaled_exactly() {
        let mut job = wire::TextToImage { width: 960, height: 540, ..Default::default() };
        assert_eq!((options::are_set(&job), options::kind(&job)), (true, KIND));
        set(&mut job, "upscale", "2").expect("valid");
        assert_eq!(options::output_size(&job, (960, 540)), Ok((1920, 1080)));
    }
}
