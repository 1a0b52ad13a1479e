//! The sizes of a job whose input image keeps its own: "only masked", outpainting, and
//! inpainting without a size.
//!
//! The job holds the whole image. Its width and height are what the model sees, and its result has
//! the size of the image with its margins.

use super::fit::{Fitted, Size, output_size, text};
use super::{MaskRules, Unreadable, WHOLE_BYTES_MAX};
use crate::messages::{Message, errors, warnings};
use crate::warning;
use atelier_engine::text_to_image::{SIDE_MAX, SIDE_MIN};
use atelier_imaging::{self as imaging, INPUT_SIDE_MAX, WHOLE_PIXELS_MAX};
use atelier_prompt::options::editing;
use atelier_proto::client::v1 as wire;
use bytes::Bytes;

/// Pixels of all results of a job, which a worker holds at once: four of the largest.
const RESULT_PIXELS_MAX: u64 = 4 * WHOLE_PIXELS_MAX;
/// Bytes of the input image and its mask. With a control image they fit into an engine's frame.
const INPUT_BYTES_MAX: usize = WHOLE_BYTES_MAX + 4_000_000;

/// Returns an input image and its mask as RGB PNGs of the image's own size.
pub(super) fn whole(
    mut image: Bytes,
    mask: Option<Bytes>,
    rules: &MaskRules,
) -> Result<Fitted, Unreadable> {
    // A workflow's inputs and a worker's results are stored as they came.
    if !imaging::is_plain(&image) {
        image = imaging::normalize_whole(&image, WHOLE_BYTES_MAX, None)?;
    }
    let mask =
        mask.map(|file| imaging::decode_whole(&file).map(|it| rules.read(&it))).transpose()?;
    let (header, decoded) = (imaging::header(&image)?, imaging::decode_whole(&image)?);
    let size = (decoded.width(), decoded.height());
    let mut fitted = Fitted::new(size, image);
    if header.is_profile_ignored {
        fitted.warnings.push(warning("image", warnings::color_profile_ignored()));
    }
    if imaging::is_reduced(&fitted.image) || size != header.size {
        fitted.warnings.push(warning("image", warnings::input_image_reduced(text(size))));
    }
    if !header.is_rgb || size != header.size {
        fitted.image = imaging::to_png(&fitted.flatten(&decoded, mask.as_ref(), rules));
    }
    drop(decoded);
    if let Some(mask) = mask {
        fitted.add_mask(mask, size, rules);
    }
    Ok(fitted)
}

/// Sets the size of the results, and the sides that a request leaves open.
///
/// # Errors
/// If the input or the results would be too large.
pub(super) fn set_sizes(job: &mut wire::TextToImage, input: &Fitted) -> Result<(), Message> {
    let [left, top, right, bottom] = editing::margins(job);
    let size = (left + input.size.0 + right, top + input.size.1 + bottom);
    let pixels = u64::from(size.0) * u64::from(size.1);
    if pixels > WHOLE_PIXELS_MAX || size.0.max(size.1) > INPUT_SIDE_MAX {
        let megapixels = WHOLE_PIXELS_MAX / 1_000_000;
        return Err(errors::result_too_large(text(size), INPUT_SIDE_MAX, megapixels));
    }
    if pixels * u64::from(job.images) > RESULT_PIXELS_MAX {
        return Err(errors::results_too_large(job.images, text(size), RESULT_PIXELS_MAX / pixels));
    }
    let bytes = input.image.len() + input.mask.as_ref().map_or(0, Bytes::len);
    if bytes > INPUT_BYTES_MAX {
        let megabytes = bytes.div_ceil(1_000_000);
        return Err(errors::input_too_large_to_keep(megabytes, INPUT_BYTES_MAX / 1_000_000));
    }
    if editing::only_masked(job).is_none() {
        (job.width, job.height) = match (job.width, job.height) {
            (0, 0) => within_limits(size),
            asked => output_size(asked, size),
        };
    }
    if editing::keeps_size(job) || size != (job.width, job.height) {
        let editing = job.editing.get_or_insert_default();
        (editing.result_width, editing.result_height) = size;
    }
    Ok(())
}

/// Returns the size of the control image of a job that [`set_sizes`] has seen. It spans the result.
pub(super) fn control_size(job: &wire::TextToImage) -> Option<Size> {
    let editing = job.editing.as_ref().filter(|editing| editing.result_width > 0)?;
    Some(within_limits((editing.result_width, editing.result_height)))
}

/// Scales a size down until the model can generate it.
fn within_limits((width, height): Size) -> Size {
    let scale = (f64::from(SIDE_MAX) / f64::from(width.max(height))).min(1.0);
    let side = |side| ((f64::from(side) * scale).round() as u32).max(SIDE_MIN);
    (side(width), side(height))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sized(input: Size, outpaint_right: u32, images: u32) -> Result<(Size, Size), String> {
        let editing = Some(wire::Editing { outpaint_right, ..Default::default() });
        let mut job = wire::TextToImage { editing, images, ..Default::default() };
        set_sizes(&mut job, &Fitted::new(input, Bytes::new())).map_err(|it| it.to_string())?;
        let editing = job.editing.expect("it was set");
        Ok(((job.width, job.height), (editing.result_width, editing.result_height)))
    }

    #[test]
    fn the_model_sees_the_whole_result_within_its_limits() {
        assert_eq!(sized((1000, 750), 101, 16), Ok(((1101, 750), (1101, 750))));
        assert_eq!(sized((4000, 3000), 96, 1), Ok(((2048, 1500), (4096, 3000))));
    }

    #[test]
    fn results_that_are_too_large_are_refused() {
        assert!(sized((6000, 4000), 501, 1).expect_err("refused").contains("6501x4000"));
        assert!(sized((16_000, 100), 400, 1).expect_err("refused").contains("16384 a side"));
        assert!(sized((6000, 4000), 8, 5).expect_err("refused").ends_with("at most 4"));
    }
}
