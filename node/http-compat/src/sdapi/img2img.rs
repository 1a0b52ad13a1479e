//! Handles `/sdapi/v1/img2img`: prepares the input image and the mask as the webui does.

use super::params::{self, Params, flag, frame, up_to};
use super::png_info::Reused;
use super::response::Output;
use super::results::Drawn;
use super::{Name, controlnet, ignored_params};
use crate::error::{Fault, Problem};
use crate::fields::Fields;
use crate::request::{HttpRequest, SMALL_BYTES};
use crate::schema::{Schema, array, at_least, boolean, object, range, string};
use crate::source::{self, Given, Picture};
use crate::{HttpState, messages};
use atelier_api::input_images::{Unreadable, mask_warning, transparency_warning};
use atelier_api::warning;
use atelier_engine::text_to_image::SIDE_MAX;
use atelier_imaging::label::carry;
use atelier_imaging::webui::{Finish, Frame, Inpainting, Input, Resize, Selection, Size};
use atelier_imaging::{self as imaging, Mask, to_png};
use atelier_prompt::options::editing::SOFT;
use atelier_proto::client::v1 as wire;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use serde_json::Value;

/// The webui's default for `mask_blur`, in pixels.
const BLUR_DEFAULT: u32 = 4;
/// A larger `mask_blur` is refused. The webui's slider ends at 64.
const BLUR_MAX: u32 = 256;

/// The fields that only img2img has.
#[derive(Clone, Copy)]
struct Options {
    strength: f64,
    resize: Resize,
    inpainting: Inpainting,
    /// Whether a feather blends, and a large image is read whole. 0.3.0 did neither.
    is_upgraded: bool,
}

/// What the input image has become.
enum Plan {
    /// Nothing is to be generated; this PNG is the result.
    Unchanged(Bytes),
    /// The PNGs of a job.
    Generate { image: Bytes, mask: Option<Bytes>, mask_mode: &'static str, finish: Finish },
}

pub(super) async fn handle(http: &HttpState, request: Request) -> Result<Response, Problem> {
    let (mut call, mut fields, body) = HttpRequest::fields_with_pictures(http, request).await?;
    let name = Name::read(http, &mut call, &mut fields, &body)?;
    drop(body);
    ignored_params::accept_aliases(&mut fields);
    let (mut reused, mut fields) = Reused::read(http, fields).await?;
    let mut warnings = Vec::new();
    let image = init_image(&mut fields, &mut warnings)?;
    let mask = source::picture(&mut fields, "mask");
    reused.has_mask = mask.is_some();
    let mut options = Options::read(&mut fields, mask.is_some(), &mut warnings);
    reused.inpainting = options.describe_inpainting();
    let units = controlnet::take_units(&mut fields, &mut warnings);
    let unit = controlnet::only(&mut fields, units);
    if unit.as_ref().is_some_and(|it| it.image.is_some())
        && options.inpainting.only_masked.is_some()
    {
        let reason = "a control image is not cropped to the mask; set inpaint_full_res to false";
        controlnet::refuse(&mut fields, reason);
    }
    warnings.extend(reused.parameters.compare_unit(unit.as_ref().map(|it| &it.control)));
    let side_multiple = name.side_multiple(http, &call).await?;
    let key = name.clone().key(http, &call).await?;
    options.is_upgraded = http.gateway.models.takes_mask_mode(call.tenant(), &key);
    let mut params = Params::read(http, &reused, &mut fields, side_multiple);
    params.end(fields)?;
    let image = bytes_of(http, &call, image).await?.unwrap_or_default();
    let (mask, size) = (bytes_of(http, &call, mask).await?, params.size);
    let work =
        move || Ok((options.plan(&image, mask, size, side_multiple, &mut warnings), warnings));
    let (planned, warnings) = http.gateway.requests.beside(work).await?;
    let (frame, plan) = planned?;
    params.set_size(frame);
    params.order.job.warnings.extend(warnings);
    let (image, mask, finish) = match plan {
        Plan::Generate { image, mask, mask_mode, finish } => {
            // The job's own mask has no grey. The mode tells its retries how the mask was read.
            if !mask_mode.is_empty() {
                params.order.image.editing.get_or_insert_default().mask_mode = mask_mode.to_owned();
            }
            (image, mask, finish)
        }
        Plan::Unchanged(png) => {
            call.taken = None;
            let output = Output::unchanged(http, &call, &params, png).await?;
            return Ok(output.respond(http, &params));
        }
    };
    name.check_key_limits(http, &call, &params.order, None).await?;
    if let Some(unit) = unit {
        // As in the extension, a unit without an image gets the input image.
        let own =
            (unit.image.is_none() && !(unit.inpaints && mask.is_some())).then(|| image.clone());
        unit.attach(http, &call, frame, &mut params.order.image).await?;
        http.attach_control_image(&call, own.map(Picture::Sent), &mut params.order.image).await?;
    }
    let (image, mask) = (Some(Picture::Sent(image)), mask.map(Picture::Sent));
    let strength = if reused.set_denoise(&mut params.order.image) { 0.0 } else { options.strength };
    let given = Given { image, mask, strength };
    params.order.image.source = http.source(&mut call, "init_images", given).await?;
    // The pixels that results are blended into count as an upload while the job waits.
    let _held = match finish.bytes().div_ceil(SMALL_BYTES) {
        0 => None,
        pieces => Some(http.body_room(&call.caller, pieces).await?),
    };
    params.order.job.idempotency_key = name.key(http, &call).await?;
    let mut output = Output::from(Drawn::of(http, &call, &params.order, None).await?);
    output.finish(http, &call, finish).await?;
    output.size = Some(frame.size);
    output.extras.push((super::png_info::INPAINTING, reused.inpainting));
    Ok(output.respond(http, &params))
}

/// Takes the first of `init_images` out of the fields. A fault is noted if it is not base64.
fn init_image(
    fields: &mut Fields,
    warnings: &mut Vec<wire::Warning>,
) -> Result<Option<Picture>, Problem> {
    let sent = match fields.take("init_images") {
        Some(Value::Array(images)) => images,
        None | Some(Value::Null) => Vec::new(),
        Some(one) => vec![one],
    };
    if sent.len() > 1 {
        warnings.push(warning("init_images", messages::first_init_image_used(sent.len())));
    }
    let first = sent
        .into_iter()
        .next()
        .ok_or_else(|| Problem::not_found(messages::init_image_missing()))?;
    let image = match first {
        Value::String(text) => source::in_base64(&text),
        _ => None,
    };
    if image.is_none() {
        let message = "init_images: expected images in base64, got something else".to_owned();
        fields.fault("init_images", message, "value_error");
    }
    Ok(image)
}

pub(super) async fn bytes_of(
    http: &HttpState,
    call: &HttpRequest,
    image: Option<Picture>,
) -> Result<Option<Bytes>, Problem> {
    Ok(match image {
        None => None,
        Some(Picture::Sent(bytes)) => Some(bytes),
        Some(Picture::Kept(digest)) => Some(http.picture(call, &digest).await?),
    })
}

/// Describes the fields that only img2img has.
pub(super) fn schema() -> Schema {
    let mask = "In base64. Light areas are repainted; with transparency, opaque areas are";
    let fill = "0: the surrounding colours; 1: the original; 2 and 3: as 0";
    let only_masked = "Generates only the masked area, and returns the input image's size";
    object([
        ("init_images", array(string()).about("In base64; the first one is used").required()),
        ("resize_mode", range(0, 3).about("0: stretch; 1: crop; 2: pad; 3: as 0")),
        ("mask", string().about(mask)),
        ("inpainting_mask_invert", range(0, 1)),
        ("mask_blur", range(0, BLUR_MAX).about("Sets mask_blur_x and mask_blur_y")),
        ("mask_blur_x", range(0, BLUR_MAX).or(BLUR_DEFAULT)),
        ("mask_blur_y", range(0, BLUR_MAX).or(BLUR_DEFAULT)),
        ("inpainting_fill", range(0, 3).about(fill)),
        ("inpaint_full_res", boolean().or(true).about(only_masked)),
        ("inpaint_full_res_padding", at_least(0).or(0)),
    ])
}

impl Options {
    fn read(fields: &mut Fields, has_mask: bool, warnings: &mut Vec<wire::Warning>) -> Options {
        let strength = params::strength(fields);
        let mode = up_to(fields, "resize_mode", 3);
        if mode == Some(3) {
            warnings.push(warning("resize_mode", messages::latent_resize_replaced()));
        }
        let resize = match mode {
            Some(1) => Resize::Crop,
            Some(2) => Resize::Pad,
            _ => Resize::Stretch,
        };
        if !has_mask {
            return Options {
                strength,
                resize,
                inpainting: Inpainting::default(),
                is_upgraded: false,
            };
        }
        let fill = up_to(fields, "inpainting_fill", 3).unwrap_or(0);
        // At full strength the area starts as pure noise, whatever it contained.
        if fill > 1 && strength < 1.0 {
            warnings.push(warning("inpainting_fill", messages::latent_fill_replaced(fill)));
        }
        let both = up_to(fields, "mask_blur", BLUR_MAX);
        let mut blur = |name| both.or(up_to(fields, name, BLUR_MAX)).unwrap_or(BLUR_DEFAULT);
        let blur = (blur("mask_blur_x"), blur("mask_blur_y"));
        let padding = fields.small("inpaint_full_res_padding").unwrap_or(0);
        let inpainting = Inpainting {
            invert: flag(fields, "inpainting_mask_invert", false),
            blur,
            fill: fill != 1,
            only_masked: flag(fields, "inpaint_full_res", true).then_some(padding),
        };
        Options { strength, resize, inpainting, is_upgraded: false }
    }

    /// Lists what is done to the mask and its area outside the job; empty if nothing is.
    fn describe_inpainting(&self) -> String {
        let Inpainting { invert, blur, fill, only_masked } = self.inpainting;
        let steps = [
            invert.then(|| "inverted".to_owned()),
            (blur != (0, 0)).then(|| format!("blur {}x{}", blur.0, blur.1)),
            fill.then(|| "filled".to_owned()),
            only_masked.map(|padding| format!("only masked with padding {padding}")),
        ];
        Vec::from_iter(steps.into_iter().flatten()).join("; ")
    }

    /// Decodes and prepares the images. This blocks.
    fn plan(
        self,
        file: &[u8],
        mask: Option<Bytes>,
        size: Size,
        side_multiple: u32,
        warnings: &mut Vec<wire::Warning>,
    ) -> Result<(Frame, Plan), Problem> {
        let is_whole = mask.is_some() && size == (0, 0) && self.is_upgraded;
        let decode = if is_whole { imaging::decode_whole } else { imaging::decode };
        let mask = mask.map(|file| decode(&file).map(|mask| Mask::read(&mask, "")));
        let mask = mask.transpose().map_err(|error| unreadable("mask", error))?;
        warnings.extend(mask.as_ref().and_then(mask_warning));
        let is_soft = self.is_upgraded && mask.as_ref().is_some_and(Mask::blends);
        let mask = mask.map(|mask| mask.into_levels(is_soft));

        let replaced = mask.as_ref().filter(|_| !self.inpainting.invert);
        let (Input { image, is_profile_ignored, is_scaled_down }, loses_transparency) =
            Input::read_with_mask(file, replaced, is_whole)
                .map_err(|error| unreadable("init_images", error))?;
        if is_profile_ignored {
            warnings.push(warning("init_images", messages::init_image_profile_ignored()));
        }
        warnings.extend(loses_transparency.then(|| transparency_warning("init_images")));

        let own = image.dimensions();
        let frame = frame(completed(size, own), side_multiple);
        let only_masked = self.inpainting.only_masked.is_some();
        let select = |mask| Selection::with_mode(mask, own, self.inpainting, is_soft);
        let selection = match mask.map(select) {
            Some(None) if only_masked => {
                warnings.push(warning("mask", messages::empty_mask_ignored()));
                None
            }
            selection => selection,
        };
        let keeps_size = (only_masked || is_whole) && selection.is_some();
        if keeps_size && is_scaled_down {
            warnings.push(warning("init_images", messages::init_image_scaled_down(own.0, own.1)));
        }
        let unchanged = || match keeps_size {
            true => Plan::Unchanged(carry(file, to_png(&image))),
            false => Plan::Unchanged(carry(file, to_png(&frame.resize(&image, self.resize)))),
        };
        if self.strength == 0.0 {
            return Ok((frame, unchanged()));
        }
        let prepared = match selection {
            None => Some(frame.prepare(&image, self.resize)),
            Some(selection) => selection
                .and_then(|it| frame.inpaint(&image, self.resize, it.keeping_size(is_whole))),
        };
        let Some(prepared) = prepared else {
            warnings.push(warning("mask", messages::empty_mask_changes_nothing()));
            return Ok((frame, unchanged()));
        };
        let (image, mask) = (to_png(&prepared.image), prepared.mask.as_ref().map(to_png));
        let mask_mode = match (&mask, is_soft, is_whole) {
            (Some(_), true, _) => SOFT,
            (Some(_), _, true) => "hard",
            _ => "",
        };
        Ok((frame, Plan::Generate { image, mask, mask_mode, finish: prepared.finish }))
    }
}

/// Fills in omitted sides from the input image's size, keeping its aspect ratio.
fn completed(size: Size, own: Size) -> Size {
    let (width, height) = (f64::from(own.0), f64::from(own.1));
    let scale = match size {
        (0, 0) => 1.0,
        (requested, 0) => f64::from(requested) / width,
        (0, requested) => f64::from(requested) / height,
        both => return both,
    };
    let scale = scale.min(f64::from(SIDE_MAX) / width.max(height));
    let side = |side: f64| ((side * scale).round() as u32).max(1);
    (side(width), side(height))
}

pub(super) fn unreadable(field: &str, error: imaging::Error) -> Problem {
    let (field, message) = (field.to_owned(), format!("{field}: {}", Unreadable::from(error)));
    Problem::invalid(vec![Fault { field, message, kind: "value_error" }])
}
