//! The hires fix: scales each image up, and refines it with an img2img job.
//!
//! The key of each job names its [`Place`] in the request. A retry therefore finds the same jobs,
//! and any node can report the progress of the whole request.

use super::ignored_params;
use super::params::{self, Params, flag, frame};
use super::response::{Output, decoded, reserve_image};
use super::results::{Drawn, Place};
use crate::error::Problem;
use crate::fields::Fields;
use crate::request::HttpRequest;
use crate::{HttpState, messages};
use atelier_api::{GenerateRequest, or_default, warning};
use atelier_engine::text_to_image::{SIDE_MAX, SIDE_MIN};
use atelier_imaging::to_png;
use atelier_imaging::webui::{Finish, Frame, Resize, Size};
use atelier_prompt::escaped;
use atelier_prompt::infotext::prompt_with_tags;
use atelier_proto::client::v1 as wire;
use atelier_proto::peer::v1::Drawer;
use atelier_state::limits::PRIORITY_MAX;
use bytes::Bytes;

/// The webui's default for `hr_scale`.
const SCALE_DEFAULT: f64 = 2.0;
/// The webui's default size, used while the model's is unknown.
const SIDE_DEFAULT: u32 = 512;
/// The webui rounds a computed side down to a multiple of this.
const WEBUI_MULTIPLE: u32 = 8;

/// The second pass of a request.
pub(super) struct Hires {
    frame: Frame,
    /// 0: the images are only scaled.
    strength: f64,
    /// The prompt, guidance and steps of its jobs.
    order: GenerateRequest,
}

impl Hires {
    /// Reads the `hr_*` fields, and settles the size of the first pass.
    pub(super) fn read(
        http: &HttpState,
        drawer: &Drawer,
        fields: &mut Fields,
        params: &mut Params,
    ) -> Option<Hires> {
        if !flag(fields, "enable_hr", false) {
            return None;
        }
        let mut sides = |width, height| (params::side(fields, width), params::side(fields, height));
        let (mut first, mut target) = (params.size, sides("hr_resize_x", "hr_resize_y"));
        // Older clients give the first pass its own fields, and the final size as width and height.
        let legacy = sides("firstphase_width", "firstphase_height");
        if legacy != (0, 0) {
            (first, target) = (legacy, if target == (0, 0) { first } else { target });
        }
        let side = |side, default| or_default(or_default(side, default), SIDE_DEFAULT);
        params.size = (side(first.0, drawer.width), side(first.1, drawer.height));
        let frame = frame(final_size(fields, params.size, target));

        let mut order = params.sent.clone();
        order.job.warnings = ignored_params::of_hires(fields);
        let steps = params::steps(fields, "hr_second_pass_steps", &mut order.job.warnings);
        order.image.steps = or_default(steps, params.order.image.steps);
        let mut own = |name| fields.text(name).filter(|text| !text.is_empty());
        let (prompt, negative_prompt) = (own("hr_prompt"), own("hr_negative_prompt"));
        let renamed =
            [("prompt", prompt.is_some()), ("negative_prompt", negative_prompt.is_some())];
        order.image.prompt = prompt.unwrap_or(order.image.prompt);
        order.negative_prompt = negative_prompt.unwrap_or(order.negative_prompt);
        http.interpret(fields, &mut order);
        for mut warning in std::mem::take(&mut order.job.warnings) {
            if renamed.contains(&(&warning.field, true)) {
                warning.field.insert_str(0, "hr_");
            }
            if !params.order.job.warnings.contains(&warning) {
                params.order.job.warnings.push(warning);
            }
        }
        Some(Hires { frame, strength: params::strength(fields), order })
    }

    /// Runs both passes. An image whose second pass is interrupted or skipped is only scaled.
    pub(super) async fn generate(
        &self,
        http: &HttpState,
        call: &HttpRequest,
        params: &Params,
    ) -> Result<Output, Problem> {
        let count = params.order.image.images;
        let place = (self.strength > 0.0).then_some(Place { offset: 0, total: 2 * count });
        let first = Drawn::of(http, call, &params.order, place).await?;
        // Skipped images are missing, and a preview is not worth a second pass.
        let mut continues = place.is_some() && !first.interrupted && !first.is_preview;
        let total = count + first.pictures.last().map_or(0, |(index, _)| index + 1);
        let mut output = Output::from(first);
        for (index, png) in std::mem::take(&mut output.images) {
            let scaled = self.scaled(http, frame(params.size), png).await?;
            let mut refined = None;
            if continues {
                let (stored, _) = http.gateway.store_image(&call.context(), scaled.clone()).await?;
                let order = self.order_of(params, &output, index, stored.digest);
                let place = Place { offset: count + index, total };
                let mut second = Drawn::of(http, call, &order, Some(place)).await?;
                continues = !second.interrupted;
                refined = second.pictures.pop().filter(|_| !second.is_preview).map(|(_, png)| png);
                output.continue_with(second);
            }
            if refined.is_none() {
                reserve_image(http, call, scaled.len()).await?;
                let lost = place.map(|_| messages::hires_pass_missing(index + 1));
                output.warnings.extend(lost.map(|message| warning("enable_hr", message)));
            }
            output.images.push((index, refined.unwrap_or(scaled)));
        }
        output.finish(http, call, self.frame.into()).await?;
        let (width, height) = self.frame.size;
        output.size = Some(params.size);
        output.strength = Some(self.strength);
        output.extras = vec![
            ("Hires resize", format!("{width}x{height}")),
            (
                "Hires steps",
                or_default(self.order.image.steps, output.job_params.steps).to_string(),
            ),
            ("Hires upscaler", "Lanczos".to_owned()),
        ];
        let negative =
            |it: &GenerateRequest| it.image.guidance.clone().map(|it| it.negative_prompt);
        let prompts = |it: &GenerateRequest| (prompt_with_tags(&it.image), negative(it));
        let (first, second) = (prompts(&params.order), prompts(&self.order));
        output.extras.extend((second.0 != first.0).then_some(("Hires prompt", second.0)));
        let negative = second.1.filter(|text| Some(text) != first.1.as_ref());
        output.extras.extend(negative.map(|text| ("Hires negative prompt", escaped(&text))));
        Ok(output)
    }

    /// Scales an image of the first pass to the size of the second pass's job.
    async fn scaled(&self, http: &HttpState, first: Frame, png: Bytes) -> Result<Bytes, Problem> {
        let frame = self.frame;
        let work = move || {
            Ok(decoded(&png, |image| {
                to_png(&frame.prepare(&Finish::from(first).apply(image), Resize::Crop).image)
            }))
        };
        http.gateway.beside(work).await?
    }

    fn order_of(
        &self,
        params: &Params,
        first: &Output,
        index: u32,
        image: String,
    ) -> GenerateRequest {
        let mut order = self.order.clone();
        order.job = params.order.job.clone();
        (order.image.width, order.image.height) = self.frame.job;
        order.image.steps = or_default(order.image.steps, first.job_params.steps);
        order.image.images = 1;
        order.image.source =
            Some(wire::Source { image, strength: self.strength, mask: String::new() });
        order.set_seed(Some(first.job_params.seed.wrapping_add(index.into())));
        // The request has already waited its turn.
        order.set_priority(Some(PRIORITY_MAX.into()));
        order
    }
}

/// Completes `target` from the first pass's aspect ratio, or from `hr_scale` if it is left out.
fn final_size(fields: &mut Fields, first: Size, target: Size) -> Size {
    let scaled = |side: u32, numerator: f64, denominator: u32| {
        (f64::from(side) * numerator / f64::from(denominator)) as u32 / WEBUI_MULTIPLE
            * WEBUI_MULTIPLE
    };
    let (field, (width, height)) = match target {
        (0, 0) => {
            let scale = fields.float("hr_scale").unwrap_or(SCALE_DEFAULT);
            ("hr_scale", (scaled(first.0, scale, 1), scaled(first.1, scale, 1)))
        }
        (width, 0) => ("hr_resize_x", (width, scaled(first.1, width.into(), first.0))),
        (0, height) => ("hr_resize_y", (scaled(first.0, height.into(), first.1), height)),
        both => return both,
    };
    if [width, height].iter().all(|side| (SIDE_MIN..=SIDE_MAX).contains(side)) {
        return (width, height);
    }
    let message = format!(
        "{field}: the hires size would be {width}x{height}, expected sides of {SIDE_MIN} to \
         {SIDE_MAX} pixels; change {field}, or width and height"
    );
    fields.fault(field, message, "value_error");
    first
}
