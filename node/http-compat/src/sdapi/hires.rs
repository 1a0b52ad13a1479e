//! The hires fix: scales each image up and refines it.
//!
//! That is the job's own upscale, unless the second pass has other prompts or another aspect ratio,
//! or the cluster is too old. Then each image gets an img2img job, whose key names its [`Place`] in
//! the request. A retry therefore finds the same jobs, and any node can report the whole progress.

use super::params::{self, Params, flag};
use super::png_info::Reused;
use super::response::{Output, edited, reserve_image};
use super::results::{Drawn, Place, part_key};
use super::{controlnet, ignored_params, sampling};
use crate::error::Problem;
use crate::fields::Fields;
use crate::generate::read_option;
use crate::request::HttpRequest;
use crate::schema::{Schema, at_least, boolean, number, object, range, string};
use crate::{HttpState, messages};
use atelier_api::{GenerateRequest, or_default, warning};
use atelier_engine::text_to_image::{SIDE_MAX, SIDE_MIN, SIDE_MULTIPLE};
use atelier_imaging::webui::{Finish, Frame, Resize, Size};
use atelier_prompt::escaped;
use atelier_prompt::infotext::prompt_with_tags;
use atelier_prompt::options::{SAMPLERS, SCHEDULERS, UPSCALE_STRENGTH_MIN, label_of};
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
    /// The prompt, guidance, steps, sampler and Tile ControlNet of its jobs.
    order: GenerateRequest,
}

/// Describes the fields of [`Hires::read`].
pub(super) fn schema() -> Schema {
    let texts = ["hr_sampler_name", "hr_scheduler", "hr_prompt", "hr_negative_prompt"];
    object([
        ("enable_hr", boolean().about("Scales each image up and refines it with img2img")),
        ("hr_scale", number().or(SCALE_DEFAULT)),
        ("hr_resize_x", range(0, SIDE_MAX).about("The final width, instead of hr_scale")),
        ("hr_resize_y", range(0, SIDE_MAX).about("The final height, instead of hr_scale")),
        ("hr_second_pass_steps", at_least(0).about("0: as steps")),
    ])
    .and(object(texts.map(|name| (name, string().about("By default that of the first pass")))))
}

impl Hires {
    /// Reads the `hr_*` fields, and settles the size of the first pass.
    pub(super) fn read(
        http: &HttpState,
        drawer: &Drawer,
        reused: &Reused,
        fields: &mut Fields,
        params: &mut Params,
        tile: Option<wire::Control>,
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
        let frame = params.frame(final_size(fields, params.size, target));

        let mut order = params.sent.clone();
        order.job.warnings = ignored_params::of_hires(fields);
        let steps = params::steps(fields, "hr_second_pass_steps", &mut order.job.warnings);
        order.image.steps = or_default(steps, params.order.image.steps);
        let sampling = order.image.sampling.get_or_insert_default();
        sampling::read_hires(fields, sampling, &mut order.job.warnings);
        order.image.control = tile_of(fields, tile);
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
        let hires = Hires { frame, strength: params::strength(fields), order };
        if http.gateway.models.has_options() && !reused.parameters.is_of_two_jobs() {
            params.order.image.upscale = hires.as_upscale(params, reused, drawer.steps);
        }
        Some(hires)
    }

    /// Returns the second pass as a part of the first one's job, if it can be that.
    fn as_upscale(
        &self,
        params: &Params,
        reused: &Reused,
        default_steps: u32,
    ) -> Option<wire::Upscale> {
        let (own, first) = (&self.order.image, &params.order.image);
        let ((width, height), from) = (self.frame.job, params.frame(params.size).job);
        let stretch = (width * from.1).abs_diff(height * from.0) / from.0.max(from.1);
        let fits = (&own.prompt, &own.loras, &own.guidance)
            == (&first.prompt, &first.loras, &first.guidance)
            && self.strength >= UPSCALE_STRENGTH_MIN
            && (width >= from.0 && height >= from.1)
            && (stretch <= SIDE_MULTIPLE || reused.parameters.is_of_upscale());
        let sampling = own.sampling.clone().unwrap_or_default();
        fits.then(|| wire::Upscale {
            factor: 0.0,
            width,
            height,
            strength: self.strength,
            steps: or_default(own.steps, default_steps),
            sampler: or_default(sampling.sampler, SAMPLERS[0].name.to_owned()),
            scheduler: or_default(sampling.scheduler, SCHEDULERS[0].name.to_owned()),
            control: own.control.clone(),
        })
    }

    /// Runs both passes.
    pub(super) async fn generate(
        &self,
        http: &HttpState,
        call: &HttpRequest,
        params: &mut Params,
    ) -> Result<Output, Problem> {
        // A retry must find the jobs that its request got before the cluster was upgraded.
        let count = params.order.image.images;
        let key = part_key(&params.order, self.first_place(count), &(0..count));
        if self.strength > 0.0 && http.gateway.jobs.is_key_taken(call.tenant(), &key) {
            params.order.image.upscale = None;
        }
        if params.order.image.upscale.is_none() {
            return self.generate_in_jobs(http, call, params).await;
        }
        let mut output = Output::from(Drawn::of(http, call, &params.order, None).await?);
        output.finish(http, call, self.frame.into()).await?;
        (output.job_params.width, output.job_params.height) = params.size;
        output.extras = vec![("Hires upscaler", "Lanczos".to_owned())];
        Ok(output)
    }

    /// Returns the place of the first pass's job among several; `None` without a second pass.
    pub(super) fn first_place(&self, count: u32) -> Option<Place> {
        (self.strength > 0.0).then_some(Place { offset: 0, total: 2 * count })
    }

    /// An image whose second pass is interrupted or skipped is only scaled.
    async fn generate_in_jobs(
        &self,
        http: &HttpState,
        call: &HttpRequest,
        params: &Params,
    ) -> Result<Output, Problem> {
        let count = params.order.image.images;
        let place = self.first_place(count);
        let first = Drawn::of(http, call, &params.order, place).await?;
        // Skipped images are missing, and a preview is not worth a second pass.
        let mut continues = place.is_some() && !first.interrupted && !first.is_preview;
        let total = count + first.pictures.last().map_or(0, |(index, _)| index + 1);
        let mut output = Output::from(first);
        for (index, png) in std::mem::take(&mut output.images) {
            let scaled = self.scaled(http, params.frame(params.size), png).await?;
            let mut refined = None;
            if continues {
                let (stored, _) =
                    http.gateway.inputs.store_image(&call.context(), scaled.clone()).await?;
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
        if http.gateway.models.has_options() {
            output.extras.extend(self.own_sampling(&params.order.image));
        }
        Ok(output)
    }

    /// Lists the sampler, schedule and ControlNet of the second pass, where they are not the first's.
    fn own_sampling(&self, first: &wire::TextToImage) -> Vec<(&'static str, String)> {
        let [own, first] =
            [&self.order.image, first].map(|it| it.sampling.clone().unwrap_or_default());
        let pairs = [
            ("Hires sampler", &SAMPLERS[..], own.sampler, first.sampler),
            ("Hires schedule type", &SCHEDULERS[..], own.scheduler, first.scheduler),
        ];
        let pairs = pairs.into_iter().filter(|(_, _, own, first)| own != first);
        let pairs = pairs.map(|(key, choices, own, _)| (key, label_of(choices, &own).to_owned()));
        let tile = self.order.image.control.iter();
        pairs
            .chain(tile.map(|it| ("Hires ControlNet", format!("{}:{}", it.name, it.scale))))
            .collect()
    }

    /// Scales an image of the first pass to the size of the second pass's job.
    async fn scaled(&self, http: &HttpState, first: Frame, png: Bytes) -> Result<Bytes, Problem> {
        let frame = self.frame;
        let work = move || {
            Ok(edited(&png, |image| {
                frame.prepare(&Finish::from(first).apply(image), Resize::Crop).image
            }))
        };
        http.gateway.requests.beside(work).await?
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
        order.image.control.iter_mut().for_each(|tile| tile.image.clone_from(&image));
        order.image.source =
            Some(wire::Source { image, strength: self.strength, mask: String::new() });
        order.set_seed(Some(first.job_params.seed.wrapping_add(index.into())));
        // The request has already waited its turn.
        order.set_priority(Some(PRIORITY_MAX.into()));
        order
    }
}

/// Returns the second pass's ControlNet: that of a unit, or else that of the infotext.
fn tile_of(fields: &mut Fields, unit: Option<wire::Control>) -> Option<wire::Control> {
    let mut named = wire::TextToImage::default();
    read_option(fields, "upscale_control", "control", &mut named);
    let Some(unit) = unit else { return named.control };
    if unit.start > 0.0 || (0.01..1.0).contains(&unit.end) || !unit.preprocess.is_empty() {
        let reason = "a unit without an image applies to the whole second pass, without canny";
        controlnet::refuse(fields, reason);
    }
    Some(wire::Control { name: unit.name, scale: unit.scale, ..Default::default() })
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
