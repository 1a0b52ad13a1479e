//! Post-processes the images of a request and builds its response.

use super::params::Params;
use super::results::Drawn;
use crate::error::Problem;
use crate::job::{first_warnings, warnings_json};
use crate::request::HttpRequest;
use crate::schema::{Schema, any, array, map, record, string};
use crate::{HttpState, headers, messages, ok};
use atelier_api::warning;
use atelier_imaging::webui::{Finish, RgbImage, Size};
use atelier_imaging::{self as imaging, to_png};
use atelier_prompt::infotext::{self, strength_of};
use atelier_prompt::options::{SAMPLERS, label_of};
use atelier_prompt::{embed, label};
use atelier_proto::client::v1 as wire;
use axum::http::StatusCode;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use time::OffsetDateTime;

/// The outcome of a request.
#[derive(Default)]
pub(super) struct Output {
    /// PNGs, each with its index in the request.
    pub(super) images: Vec<(u32, Bytes)>,
    /// The parameters of the first job.
    pub(super) job_params: wire::TextToImage,
    /// The size that reproduces the images, where it may differ from theirs.
    pub(super) size: Option<Size>,
    pub(super) strength: Option<f64>,
    /// Further pairs for the infotext.
    pub(super) extras: Vec<(&'static str, String)>,
    pub(super) warnings: Vec<wire::Warning>,
    /// How the first job was accepted, and the last job. `None` if no job was needed.
    jobs: Option<(wire::SubmitReply, wire::Job)>,
}

/// Describes the body of [`Output::respond`].
pub(super) fn schema() -> Schema {
    record([
        ("images", array(string()).about("PNGs in base64")),
        ("parameters", map(any()).about("The request's fields")),
        ("warnings", crate::warnings_schema()),
        ("info", string().about("JSON encoded as a string, as in stable-diffusion-webui")),
    ])
    .named("WebuiImages")
}

impl From<Drawn> for Output {
    fn from(drawn: Drawn) -> Output {
        let mut warnings = drawn.warnings;
        if drawn.interrupted {
            warnings.push(warning("interrupted", messages::request_interrupted()));
        }
        if !drawn.skipped.is_empty() {
            let numbers: Vec<_> = drawn.skipped.iter().map(|at| (at + 1).to_string()).collect();
            warnings.push(warning("skipped", messages::images_skipped(numbers.join(", "))));
        }
        if let Some(reason) = drawn.broken {
            warnings.push(warning("unfinished", messages::images_unfinished(reason)));
        }
        Output {
            images: drawn.pictures,
            strength: drawn.asked.source.as_ref().map(strength_of),
            job_params: drawn.asked,
            warnings,
            jobs: Some((drawn.accepted, drawn.job)),
            ..Output::default()
        }
    }
}

impl Output {
    /// Returns the input image as every image of a request.
    pub(super) async fn unchanged(
        http: &HttpState,
        call: &HttpRequest,
        params: &Params,
        png: Bytes,
    ) -> Result<Output, Problem> {
        let order = params.order.image.clone();
        reserve_image(http, call, png.len() * order.images as usize).await?;
        let job_params = wire::TextToImage {
            prompt: order.prompt,
            steps: order.steps,
            seed: order.seed,
            ..Default::default()
        };
        let images = (0..order.images).map(|index| (index, png.clone())).collect();
        Ok(Output { images, job_params, strength: Some(0.0), ..Output::default() })
    }

    /// Records a later job of the same request, apart from its images.
    pub(super) fn continue_with(&mut self, later: Drawn) {
        self.warnings.extend(later.warnings);
        if later.interrupted {
            self.warnings.push(warning("interrupted", messages::request_interrupted()));
        }
        if let Some((_, job)) = &mut self.jobs {
            *job = later.job;
        }
    }

    /// Crops and blends the images, one at a time.
    pub(super) async fn finish(
        &mut self,
        http: &HttpState,
        call: &HttpRequest,
        finish: Finish,
    ) -> Result<(), Problem> {
        if finish.is_identity() {
            return Ok(());
        }
        let finish = Arc::new(finish);
        for (_, png) in &mut self.images {
            let (finish, generated) = (finish.clone(), png.clone());
            let work = move || Ok(edited(&generated, |image| finish.apply(image)));
            let finished = http.gateway.requests.beside(work).await??;
            reserve_image(http, call, finished.len().saturating_sub(png.len())).await?;
            *png = finished;
        }
        Ok(())
    }

    pub(super) fn respond(self, http: &HttpState, params: &Params) -> Response {
        let job = self.jobs.as_ref().map(|(_, job)| job);
        let model = job.map_or_else(
            || http.gateway.models.active_model(),
            |job| http.gateway.models.model_of(job),
        );
        let texts: Vec<String> =
            self.images.iter().map(|(index, png)| self.infotext(*index, png, &model)).collect();
        let sent = self.images.iter().zip(&texts).filter(|_| params.sends_images);
        let hides = http.gateway.jobs.hides_prompts();
        let files = sent.map(|((_, png), text)| embed::in_png(png, if hides { "" } else { text }));
        let images: Vec<String> = files.map(|png| STANDARD.encode(png)).collect();
        // A job stores a limited number of warnings, and none before the cluster is upgraded.
        let warnings =
            first_warnings(params.order.job.warnings.iter().chain(&self.warnings).cloned());
        let mut info = self.info(params, &model, &texts);
        let submitted_ms = job.map_or_else(|| http.gateway.clock().wall_ms(), |it| it.submitted_ms);
        info["extra_generation_params"] = json!(by_field(&warnings));
        info["job_timestamp"] = json!(timestamp(submitted_ms));
        info["job_id"] = json!(job.map(|job| &job.job_id));
        let mut response = ok(&json!({
            "images": images,
            "parameters": params.echo,
            // Clients expect JSON inside a string.
            "info": info.to_string(),
            "warnings": warnings_json(&warnings),
        }));
        if let Some((accepted, job)) = &self.jobs {
            headers::tell_job(http, job, response.headers_mut());
            headers::tell_replayed(accepted, response.headers_mut());
        }
        response
    }

    fn size_of(&self, png: Option<&Bytes>) -> Size {
        let own = || png.and_then(|png| embed::size_of(png));
        self.size.or_else(own).unwrap_or((self.job_params.width, self.job_params.height))
    }

    fn infotext(&self, index: u32, png: &Bytes, model: &str) -> String {
        let strength = self.strength.map(|it| ("Denoising strength", it.to_string()));
        let extras = strength.into_iter().chain(self.extras.iter().cloned());
        infotext::write(&self.job_params, index, self.size_of(Some(png)), model, extras)
    }

    fn info(&self, params: &Params, model: &str, texts: &[String]) -> Value {
        let job = &self.job_params;
        let (prompt, count) = (infotext::prompt_with_tags(job), texts.len());
        let seed = |(index, _): &(u32, Bytes)| job.seed.saturating_add((*index).into());
        let seeds: Vec<u64> = self.images.iter().map(seed).collect();
        let first = seeds.first().copied().unwrap_or(job.seed);
        let (width, height) = match job.upscale {
            Some(_) => (job.width, job.height),
            None => self.size_of(self.images.first().map(|(_, png)| png)),
        };
        json!({
            "prompt": prompt,
            "all_prompts": vec![&prompt; count],
            "negative_prompt": params.negative_prompt,
            "all_negative_prompts": vec![&params.negative_prompt; count],
            "seed": first,
            "all_seeds": seeds,
            "subseed": first,
            "all_subseeds": seeds,
            "subseed_strength": 0,
            "width": width,
            "height": height,
            "sampler_name": label_of(&SAMPLERS, &job.sampling.clone().unwrap_or_default().sampler),
            "cfg_scale": infotext::cfg_scale(job),
            "steps": job.steps,
            "batch_size": params.batch_size,
            "restore_faces": false,
            "face_restoration_model": null,
            "sd_model_name": label::name_of(model),
            "sd_model_hash": label::hash_of(model),
            "sd_vae_name": null,
            "sd_vae_hash": null,
            "seed_resize_from_w": 0,
            "seed_resize_from_h": 0,
            "denoising_strength": self.strength.or(job.upscale.as_ref().map(|it| it.strength)),
            "index_of_first_image": 0,
            "infotexts": texts,
            "styles": [],
            "clip_skip": 1,
            "is_using_inpainting_conditioning": false,
        })
    }
}

/// Counts PNG bytes, as base64, against the limit on responses.
pub(super) async fn reserve_image(
    http: &HttpState,
    call: &HttpRequest,
    bytes: usize,
) -> Result<(), Problem> {
    match &call.open {
        Some(open) if bytes > 0 => http.take_room(open, (bytes + bytes / 2) as u64).await,
        _ => Ok(()),
    }
}

/// Changes the pixels of a generated image, and keeps its label. This blocks.
pub(super) fn edited(png: &[u8], edit: impl Fn(&RgbImage) -> RgbImage) -> Result<Bytes, Problem> {
    let image = imaging::decode(png).map_err(|error| {
        let text = messages::generated_image_unreadable(error);
        Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", text)
    })?;
    Ok(imaging::label::carry(png, to_png(&edit(&imaging::flatten(&image)))))
}

/// Joins the messages about each field. A warning without a field is listed under its code.
fn by_field(warnings: &[wire::Warning]) -> BTreeMap<&str, String> {
    let mut fields = BTreeMap::<&str, String>::new();
    for wire::Warning { code, field, message } in warnings {
        let text = fields.entry(if field.is_empty() { code } else { field }).or_default();
        text.push_str(if text.is_empty() { "" } else { "; " });
        text.push_str(message);
    }
    fields
}

/// Formats a time as the webui does, `20261121164500`, in UTC.
fn timestamp(unix_ms: u64) -> String {
    let seconds = i64::try_from(unix_ms / 1_000).unwrap_or_default();
    let at = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (hour, minute, second) = at.to_hms();
    let (year, month, day) = (at.year(), u8::from(at.month()), at.day());
    format!("{year:04}{month:02}{day:02}{hour:02}{minute:02}{second:02}")
}
