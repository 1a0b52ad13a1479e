//! Fits a job's input image, mask and control image to its output size, and reports what that changes.

use super::{Inputs, MaskRules, Unreadable, Uploader, canvas, notices};
use crate::error::not_fetched;
use crate::messages::{errors, warnings};
use crate::replica::level_needed;
use crate::{RequestContext, convert, warning};
use atelier_artifacts::{ARTIFACT_BYTES_MAX, FetchError};
use atelier_engine::text_to_image::{SIDE_MAX, SIDE_MIN, SIDE_MULTIPLE};
use atelier_imaging::{self as imaging, Crop};
use atelier_prompt::options::editing::{self, SOFT};
use atelier_proto::client::v1 as wire;
use atelier_state::features;
use bytes::Bytes;
use tonic::{Code, Status};

/// Width and height.
pub(super) type Size = (u32, u32);

/// The PNGs that an engine receives.
pub(super) struct Fitted {
    pub(super) size: Size,
    pub(super) image: Bytes,
    pub(super) mask: Option<Bytes>,
    pub(super) is_soft: bool,
    pub(super) warnings: Vec<wire::Warning>,
}

impl Fitted {
    pub(super) fn new(size: Size, image: Bytes) -> Fitted {
        Fitted { size, image, mask: None, is_soft: false, warnings: Vec::new() }
    }
}

impl Inputs {
    /// Replaces a request's input image and mask by RGB PNGs of the output size, and fills in the
    /// sides that the request leaves open. Every API's images pass through here.
    ///
    /// # Errors
    /// FAILED_PRECONDITION in a cluster that is not upgraded yet, NOT_FOUND for an unknown digest.
    pub(crate) async fn fit(
        &self,
        context: &RequestContext,
        uploader: &Uploader,
        asked: &mut wire::TextToImage,
        rules: MaskRules,
    ) -> Result<Vec<wire::Warning>, Status> {
        if asked.guidance.is_none() && asked.source.is_none() {
            return Ok(Vec::new());
        }
        level_needed(
            &self.replica.state(),
            features::INPUT_IMAGES,
            errors::input_images_need_level,
        )?;
        let steps = match asked.steps {
            0 if asked.source.is_some() => self.models.model_defaults().await.steps,
            steps => steps,
        };
        let mut found = self.fit_source(context, uploader, asked, rules).await?;
        found.extend(notices::of_strength(asked, steps));
        Ok(found)
    }

    /// The part of [`Inputs::fit`] that holds for any model.
    pub(crate) async fn fit_source(
        &self,
        context: &RequestContext,
        uploader: &Uploader,
        asked: &mut wire::TextToImage,
        rules: MaskRules,
    ) -> Result<Vec<wire::Warning>, Status> {
        let Some(mut source) = asked.source.clone() else { return Ok(Vec::new()) };
        let _turn = self.requests.turn().await?;
        let image = self.fetch_input(context, "source.image", &source.image).await?;
        let mask = match source.mask.as_str() {
            "" => None,
            mask => Some(self.fetch_input(context, "source.mask", mask).await?),
        };

        let size = (asked.width, asked.height);
        let follows_input = mask.is_some() && size == (0, 0) && rules.may_keep_size;
        let fitted = if follows_input || editing::keeps_size(asked) {
            let fitted = self.requests.beside(move || canvas::whole(image, mask, &rules)).await?;
            canvas::set_sizes(asked, &fitted).map_err(|it| it.status(Code::InvalidArgument))?;
            fitted
        } else {
            let fitted = self.requests.beside(move || fitted(image, mask, size, &rules)).await?;
            (asked.width, asked.height) = fitted.size;
            fitted
        };
        if fitted.is_soft {
            SOFT.clone_into(&mut asked.editing.get_or_insert_default().mask_mode);
        }

        // Storing an unchanged image again keeps it from being collected before the log names it.
        source.image = self.keep_fitted(uploader, &source.image, fitted.image).await?.digest;
        if let Some(mask) = fitted.mask {
            source.mask = self.keep_fitted(uploader, &source.mask, mask).await?.digest;
        }
        asked.source = Some(source);
        Ok(fitted.warnings)
    }

    /// Does the same for the control image, after the input image has decided the size.
    pub(crate) async fn fit_control_image(
        &self,
        context: &RequestContext,
        uploader: &Uploader,
        asked: &mut wire::TextToImage,
    ) -> Result<Vec<wire::Warning>, Status> {
        let of_result = canvas::control_size(asked);
        let Some(control) = asked.control.as_mut().filter(|it| !it.image.is_empty()) else {
            return Ok(Vec::new());
        };
        let _turn = self.requests.turn().await?;
        let image = self.fetch_input(context, "control_image", &control.image).await?;
        let size = of_result.unwrap_or((asked.width, asked.height));
        let is_map = control.preprocess.is_empty();
        let fitted = self.requests.beside(move || fitted_control(image, is_map, size)).await?;
        if of_result.is_none() {
            (asked.width, asked.height) = fitted.size;
        }
        control.image = self.keep_fitted(uploader, &control.image, fitted.image).await?.digest;
        let renamed = |it| wire::Warning { field: "control_image".to_owned(), ..it };
        Ok(fitted.warnings.into_iter().map(renamed).collect())
    }

    async fn fetch_input(
        &self,
        context: &RequestContext,
        field: &str,
        digest: &str,
    ) -> Result<Bytes, Status> {
        let digest = convert::digest(digest)?;
        self.results.fetch_visible_or_archived(context, digest).await?.map_err(
            |error| match error {
                FetchError::NotFound(_) => {
                    errors::input_image_not_found(field, digest).status(Code::NotFound)
                }
                FetchError::Unavailable { .. } | FetchError::Archive { .. } => not_fetched(error),
            },
        )
    }
}

fn fitted_control(mut image: Bytes, is_map: bool, asked: Size) -> Result<Fitted, Unreadable> {
    let decoded = imaging::decode(&image)?;
    let opaque = if is_map { imaging::flatten_map(&decoded) } else { imaging::flatten(&decoded) };
    if decoded.color().has_alpha() {
        image = imaging::to_png(&opaque);
    }
    let mut fitted = fitted(image, None, asked, &MaskRules::default())?;
    fitted.warnings.extend(notices::of_control_image(&opaque));
    Ok(fitted)
}

fn fitted(
    mut image: Bytes,
    mask: Option<Bytes>,
    asked: Size,
    rules: &MaskRules,
) -> Result<Fitted, Unreadable> {
    // A workflow's inputs and a worker's results are stored as they came.
    if !imaging::is_plain(&image) {
        image = imaging::normalize(&image, ARTIFACT_BYTES_MAX, None)?;
    }
    let header = imaging::header(&image)?;
    let (own, size) = (header.size, output_size(asked, header.size));
    let mut fitted = Fitted::new(size, image);
    if [size.0, size.1].iter().any(|side| !(SIDE_MIN..=SIDE_MAX).contains(side)) {
        // Validation refuses this size next.
        return Ok(fitted);
    }
    if header.is_profile_ignored {
        fitted.warnings.push(warning("image", warnings::color_profile_ignored()));
    }
    // Where both sides are open, both are rounded.
    let rounding = if asked == (0, 0) { SIDE_MULTIPLE } else { SIDE_MULTIPLE / 2 };
    if shape_difference(own, size) > f64::from(rounding) {
        let percent = (Crop::new(own, size).lost() * 100.0).ceil();
        let message = warnings::image_cropped(text(own), text(size), percent);
        fitted.warnings.push(warning("image", message));
    }
    if mask.is_some() && asked == (0, 0) && own != size {
        fitted
            .warnings
            .push(warning("image", warnings::input_image_resized(text(own), text(size))));
    }

    let mask = mask.map(|file| imaging::decode(&file).map(|it| rules.read(&it))).transpose()?;
    // Also if it fits, so that no engine is the first to decode it.
    let decoded = imaging::decode(&fitted.image)?;
    let opaque = fitted.flatten(&decoded, mask.as_ref(), rules);
    drop(decoded);
    if own != size || !header.is_rgb {
        fitted.image = imaging::to_png(&imaging::cover(&opaque, size));
    }
    drop(opaque);
    if let Some(mask) = mask {
        fitted.add_mask(mask, own, rules);
    }
    Ok(fitted)
}

/// Returns the fewest pixels by which a side of `size` must change to have the shape of `own`.
pub(super) fn shape_difference(own: Size, size: Size) -> f64 {
    let ratio = f64::from(own.0) / f64::from(own.1);
    let (width, height) = (f64::from(size.0), f64::from(size.1));
    (height * ratio - width).abs().min((width / ratio - height).abs())
}

pub(super) fn text((width, height): Size) -> String {
    format!("{width}x{height}")
}

/// Fills in open sides: near the image's own size, or so that its aspect ratio is kept.
pub(super) fn output_size(asked: Size, own: Size) -> Size {
    let near = |side: f64| {
        let multiple = f64::from(SIDE_MULTIPLE);
        let side = ((side / multiple).round() * multiple) as u32;
        side.clamp(SIDE_MIN, SIDE_MAX)
    };
    let (width, height) = (f64::from(own.0), f64::from(own.1));
    match asked {
        (0, 0) => {
            let shrunk = (f64::from(SIDE_MAX) / width.max(height)).min(1.0);
            (near(width * shrunk), near(height * shrunk))
        }
        (w, 0) => (w, near(f64::from(w) * height / width)),
        (0, h) => (near(f64::from(h) * width / height), h),
        both => both,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_map_is_put_on_black_and_a_blank_one_is_reported() {
        let fit = |line: u8, is_map| {
            let pixel = |x, _| image::Rgba(if x == 9 { [line, line, line, 255] } else { [0; 4] });
            let mut png = std::io::Cursor::new(Vec::new());
            let layer = image::RgbaImage::from_fn(64, 64, pixel);
            layer.write_to(&mut png, image::ImageFormat::Png).expect("a PNG");
            let fitted = fitted_control(png.into_inner().into(), is_map, (0, 0)).expect("an image");
            let opaque = crate::input_images::read(&fitted.image).expect("an image");
            (opaque.get_pixel(0, 0)[0], opaque.get_pixel(9, 0)[0], fitted.warnings.len())
        };
        assert_eq!([fit(255, true), fit(0, true)], [(0, 255, 0), (0, 0, 1)]);
        assert_eq!(fit(0, false), (255, 0, 0));
    }

    #[test]
    fn only_a_plain_and_intact_png_reaches_an_engine_unchanged() {
        let image = image::RgbImage::from_fn(64, 64, |x, y| image::Rgb([x as u8, y as u8, 0]));
        let png = imaging::to_png(&image);
        let rules = MaskRules::default();
        let fit = |file: &Bytes| fitted(file.clone(), None, (64, 64), &rules).map(|it| it.image);
        let upload = imaging::normalize(&png, usize::MAX, Some("ada")).expect("an image");
        assert_eq!([fit(&png), fit(&upload)], [Ok(png.clone()), Ok(upload)]);

        let with_text = atelier_prompt::embed::in_png(&png, "a graph");
        let with_tail = Bytes::from([&png[..], b"more"].concat());
        let normalized = imaging::normalize(&png, usize::MAX, None).expect("an image");
        for file in [with_text, with_tail, imaging::to_webp(&image, None)] {
            assert_eq!(fit(&file), Ok(normalized.clone()));
        }

        let mut damaged = png.to_vec();
        damaged[50..90].fill(0xff);
        assert!(fit(&damaged.into()).is_err());
    }

    #[test]
    fn an_open_size_is_near_that_of_the_image() {
        assert_eq!(output_size((0, 0), (512, 384)), (512, 384));
        assert_eq!(output_size((0, 0), (500, 380)), (496, 384));
        assert_eq!(output_size((0, 0), (4096, 2048)), (2048, 1024));
        assert_eq!(output_size((0, 0), (16, 16)), (64, 64));
        assert_eq!(output_size((256, 0), (512, 384)), (256, 192));
        assert_eq!(output_size((0, 192), (512, 384)), (256, 192));
        assert_eq!(output_size((128, 128), (512, 384)), (128, 128));
    }
}
