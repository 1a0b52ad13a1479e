//! The hires fix: scales each image up, and refines it with an img2img job.
//!
//! The key of each job names its [`Place`] in the request. A retry therefore finds the same jobs,
//! and any node can report the progress of the whole request.

use super::params::{self, Params, flag, frame};
use super::response::{Output, decoded};
use super::results::{Drawn, Place};
use super::{ignored_params, prompt};
use crate::error::Problem;
use crate::fields::Fields;
use crate::generate::Order;
use crate::request::Call;
use crate::{Front, messages};
use atelier_api::{or_default, warning};
use atelier_engine::text_to_image::{SIDE_MAX, SIDE_MIN};
use atelier_imaging::to_png;
use atelier_imaging::webui::{Finish, Frame, Resize, Size};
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
    order: Order,
}

impl Hires {
    /// Reads the `hr_*` fields, and settles the size of the first pass.
    pub(super) fn read(drawer: &Drawer, fields: &mut Fields, params: &mut Params) -> Option<Hires> {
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

        let (mut order, warnings) = (params.order.clone(), &mut params.order.warnings);
        warnings.extend(ignored_params::of_hires(fields));
        order.steps =
            or_default(params::steps(fields, "hr_second_pass_steps", warnings), order.steps);
        if fields.text("hr_prompt").is_some_and(|text| !text.is_empty()) {
            (order.prompt, order.loras) = prompt::with_loras(fields, "hr_prompt", warnings);
        }
        if fields.text("hr_negative_prompt").is_some_and(|text| !text.is_empty()) {
            order.guidance = params::guidance_of(drawer, fields, "hr_negative_prompt", warnings);
        }
        Some(Hires { frame, strength: params::strength(fields), order })
    }

    /// Runs both passes. An image whose second pass is interrupted or skipped is only scaled.
    pub(super) async fn generate(
        &self,
        front: &Front,
        call: &Call,
        params: &Params,
    ) -> Result<Output, Problem> {
        let count = params.order.images;
        let place = (self.strength > 0.0).then_some(Place { offset: 0, total: 2 * count });
        let first = Drawn::of(front, call, &params.order, place).await?;
        // Skipped images are missing, and a preview is not worth a second pass.
        let mut continues = place.is_some() && !first.interrupted && !first.is_preview;
        let total = count + first.pictures.last().map_or(0, |(index, _)| index + 1);
        let mut output = Output::from(first);
        for (index, png) in std::mem::take(&mut output.images) {
            let scaled = self.scaled(front, frame(params.size), png).await?;
            let mut refined = None;
            if continues {
                let (stored, _) =
                    front.gateway.store_image(&call.context(), scaled.clone()).await?;
                let order = self.order_of(params, &output, index, stored.digest);
                let place = Place { offset: count + index, total };
                let mut second = Drawn::of(front, call, &order, Some(place)).await?;
                continues = !second.interrupted;
                refined = second.pictures.pop().filter(|_| !second.is_preview).map(|(_, png)| png);
                output.continue_with(second);
            }
            if refined.is_none() {
                front.reserve_image(call, scaled.len()).await?;
                let lost = place.map(|_| messages::hires_pass_missing(index + 1));
                output.warnings.extend(lost.map(|message| warning("enable_hr", message)));
            }
            output.images.push((index, refined.unwrap_or(scaled)));
        }
        output.finish(front, call, self.frame.into()).await?;
        let (width, height) = self.frame.size;
        output.size = Some(params.size);
        output.strength = Some(self.strength);
        output.extras = vec![
            ("Hires resize", format!("{width}x{height}")),
            ("Hires steps", or_default(self.order.steps, output.job_params.steps).to_string()),
            ("Hires upscaler", "Lanczos".to_owned()),
        ];
        Ok(output)
    }

    /// Scales an image of the first pass to the size of the second pass's job.
    async fn scaled(&self, front: &Front, first: Frame, png: Bytes) -> Result<Bytes, Problem> {
        let frame = self.frame;
        let work = move || {
            Ok(decoded(&png, |image| {
                to_png(&frame.prepare(&Finish::from(first).apply(image), Resize::Crop).image)
            }))
        };
        front.gateway.beside(work).await?
    }

    fn order_of(&self, params: &Params, first: &Output, index: u32, image: String) -> Order {
        Order {
            key: params.order.key.clone(),
            width: self.frame.job.0,
            height: self.frame.job.1,
            steps: or_default(self.order.steps, first.job_params.steps),
            seed: Some(first.job_params.seed.wrapping_add(index.into())),
            images: 1,
            // The request has already waited its turn.
            priority: Some(PRIORITY_MAX.into()),
            source: Some(wire::Source { image, strength: self.strength, mask: String::new() }),
            warnings: params.order.warnings.clone(),
            keep: params.order.keep,
            ..self.order.clone()
        }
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
