//! Notices control images and strengths that would not have the effect that their user expects.

use crate::messages::warnings;
use crate::warning;
use atelier_engine::text_to_image::STRENGTH_MIN;
use atelier_imaging::{self as imaging, Contrast};
use atelier_prompt::options::editing;
use atelier_prompt::options::skips_first_pass;
use atelier_proto::client::v1 as wire;
use image::RgbImage;

/// Reports a strength that changes more than it says, or that leaves nothing of the input image.
pub(super) fn of_strength(job: &wire::TextToImage, steps: u32) -> Option<wire::Warning> {
    let source = job.source.as_ref().filter(|_| steps > 0 && !skips_first_pass(job))?;
    let all = f64::from(steps);
    if (STRENGTH_MIN..1.0 / all).contains(&source.strength) {
        let needed = (1.0 / source.strength).ceil();
        let message = warnings::strength_below_one_step(source.strength, steps, needed);
        return Some(warning("strength", message));
    }
    if !source.mask.is_empty() || editing::outpaints(job) {
        return None;
    }
    // The first sigma of a schedule is 1, so at least one step must be skipped.
    let (field, value, needed, max) = match (editing::denoise(job), editing::strength(job)) {
        (Some(denoise), _) if all / denoise < all + 1.0 => {
            ("denoise", denoise, all, all / (all + 1.0))
        }
        (_, Some(strength)) if all - all * strength < 1.0 => {
            ("strength", strength, all.max(2.0), 1.0 - 1.0 / all.max(2.0))
        }
        _ => return None,
    };
    let max = (max * 100.0).floor() / 100.0;
    Some(warning(field, warnings::input_image_unused(field, value, steps, max, needed)))
}

/// Reports a control image in which a ControlNet sees little or nothing.
pub(super) fn of_control_image(image: &RgbImage) -> Option<wire::Warning> {
    let message = match imaging::contrast(image) {
        Contrast::Blank => warnings::control_image_blank(),
        Contrast::Dark => warnings::control_image_dark(),
        Contrast::Flat(levels) => warnings::control_image_flat(levels),
        _ => return None,
    };
    Some(warning("image", message))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(strength: f64, denoise: f64, mask: &str) -> wire::TextToImage {
        let source = Some(wire::Source { strength, mask: mask.into(), ..Default::default() });
        let editing = (denoise > 0.0).then(|| wire::Editing { denoise, ..Default::default() });
        wire::TextToImage { source, editing, ..Default::default() }
    }

    #[test]
    fn a_first_step_from_pure_noise_is_reported_with_the_highest_useful_value() {
        let told = |strength, denoise, mask| {
            let message = of_strength(&job(strength, denoise, mask), 8)?.message;
            Some(message.rsplit("; ").next()?.to_owned())
        };
        let advice = |max| Some(format!("use at most {max} with 8 steps"));
        assert_eq!([told(1.0, 0.0, ""), told(0.9, 0.0, "")], [advice(0.87), advice(0.87)]);
        assert_eq!([told(0.0, 0.9, ""), told(0.0, 0.88, "")], [advice(0.88), None]);
        assert_eq!([told(0.875, 0.0, ""), told(1.0, 0.0, "mask")], [None, None]);
    }
}
