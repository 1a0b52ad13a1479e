//! Writes a job as the request that its server understands.
//!
//! Only the fields below are sent, since SGLang has others that name paths and URLs on the server.

use super::target::{Dialect, Target};
use super::warning;
use crate::transport::Transport;
use atelier_engine::port::{EngineError, Inputs, WorkError};
use atelier_proto::client::v1 as wire;
use atelier_state::{Digest, Warning};
use bytes::Bytes;
use image::{ImageFormat, ImageResult, Rgba, RgbaImage};
use reqwest::RequestBuilder;
use reqwest::header::CONTENT_TYPE;
use reqwest::multipart::{Form, Part};
use serde_json::{Map, Value, json};
use std::io::Cursor;
use std::sync::Arc;

/// Enclose the arguments in a stable-diffusion.cpp prompt.
const BLOCK: (&str, &str) = ("<sd_cpp_extra_args>", "</sd_cpp_extra_args>");

/// A request that can be sent several times.
pub(super) struct Request {
    target: Arc<Target>,
    fields: Map<String, Value>,
    /// The PNGs of an edit, by field.
    files: Vec<(&'static str, Bytes)>,
    pub(super) images: usize,
    /// `None` if the server chooses it.
    pub(super) size: Option<(u32, u32)>,
    /// What the server will not apply.
    pub(super) warnings: Vec<Warning>,
}

impl Request {
    /// Translates a job. It may convert a mask, so it blocks.
    ///
    /// # Errors
    /// Declines a job that this kind of server cannot run.
    pub(super) fn new(
        target: Arc<Target>,
        mut job: wire::PoolImages,
        inputs: &Inputs,
    ) -> Result<Request, WorkError> {
        let (image, dialect) = (job.image.clone().unwrap_or_default(), target.dialect);
        let (mut prompt, mut warnings) = (without_blocks(&image.prompt), Vec::new());
        if prompt != image.prompt {
            let text = format!("{} was removed from the prompt: use the request's fields", BLOCK.0);
            warnings.push(warning("prompt_tag_removed", "prompt", text));
        }
        let size = Some((image.width, image.height)).filter(|size| size.0 > 0 && size.1 > 0);
        let images = image.images.max(1);
        if target.is_z_image() {
            convert_z_image_guidance(&mut job, dialect);
        }
        let sampling = sampling_fields(&image, &job);
        if dialect == Dialect::Sglang && sampling.contains_key("strength") {
            let text = "strength was ignored: SGLang does not have it".to_owned();
            warnings.push(warning("pool_field_ignored", "strength", text));
        }
        if dialect == Dialect::VllmOmni && images > 1 {
            let text =
                "vLLM-Omni uses one seed for all images, so seed + 1 does not reproduce the second";
            let (field, message) = ("seed".to_owned(), text.to_owned());
            warnings.push(Warning { code: "pool_seed_shared".to_owned(), field, message });
        }
        if dialect == Dialect::SdCpp {
            prompt += &sd_cpp_block(&sampling)?;
        }
        let mut fields = present([
            ("model", Some(json!(target.model))),
            ("prompt", Some(json!(prompt))),
            ("n", Some(json!(images))),
            ("size", size.map(|(width, height)| json!(format!("{width}x{height}")))),
            ("response_format", Some(json!("b64_json"))),
            ("output_format", Some(json!("png"))),
            ("raw_prompt", (dialect == Dialect::Atelier).then_some(json!(true))),
        ]);
        fields.extend(sampling);
        let files = image.source.map_or(Ok(Vec::new()), |it| files(&it, dialect, inputs))?;
        Ok(Request { target, fields, files, images: images as usize, size, warnings })
    }

    pub(super) fn build(&self, transport: &Transport) -> RequestBuilder {
        let headers = &self.target.headers;
        if self.files.is_empty() {
            let request = transport.post_to("/v1/images/generations", headers);
            let body = Value::Object(self.fields.clone()).to_string();
            return request.header(CONTENT_TYPE, "application/json").body(body);
        }
        let mut form = Form::new();
        for (name, value) in &self.fields {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            form = form.text(name.clone(), text);
        }
        for (name, png) in &self.files {
            let part = Part::bytes(png.to_vec()).file_name(format!("{name}.png"));
            form = form.part(*name, part.mime_str("image/png").expect("it is a media type"));
        }
        transport.post_to("/v1/images/edits", headers).multipart(form)
    }
}

/// Moves a job's only scale to the field that the server applies to Z-Image.
///
/// Z-Image's `guidance_scale` is off at 0, whereas a true CFG scale, which is the only kind that
/// stable-diffusion.cpp has, is off at 1.
fn convert_z_image_guidance(job: &mut wire::PoolImages, dialect: Dialect) {
    match (dialect, job.guidance_scale, job.true_cfg_scale) {
        (Dialect::SdCpp, Some(guidance), None) => {
            job.guidance_scale = None;
            job.true_cfg_scale = Some(guidance + 1.0);
        }
        (Dialect::Sglang | Dialect::VllmOmni, None, Some(cfg)) => {
            job.guidance_scale = Some((cfg - 1.0).max(0.0));
            job.true_cfg_scale = None;
        }
        _ => {}
    }
}

/// Returns the fields that OpenAI's own API lacks. What the job leaves open is the server's choice.
fn sampling_fields(image: &wire::TextToImage, job: &wire::PoolImages) -> Map<String, Value> {
    let negative = image.guidance.as_ref().map(|it| &it.negative_prompt);
    let strength = image.source.as_ref().map(|it| it.strength);
    // 3.3 as it was sent, not 3.299999952316284.
    let decimal = |scale: f32| json!(scale.to_string().parse::<f64>().unwrap_or_default());
    present([
        ("seed", Some(json!(image.seed))),
        ("negative_prompt", negative.filter(|it| !it.is_empty()).map(|it| json!(it))),
        ("num_inference_steps", (image.steps > 0).then_some(json!(image.steps))),
        ("guidance_scale", job.guidance_scale.map(decimal)),
        ("true_cfg_scale", job.true_cfg_scale.map(decimal)),
        ("strength", strength.filter(|it| *it > 0.0).map(Value::from)),
    ])
}

/// stable-diffusion.cpp ignores the sampling fields, and reads them from a block in the prompt.
fn sd_cpp_block(fields: &Map<String, Value>) -> Result<String, WorkError> {
    let field = |name: &str| fields.get(name).cloned();
    if field("seed").is_some_and(|seed| !seed.is_i64()) {
        let text = "stable-diffusion.cpp needs a seed below 2^63; use a smaller one";
        return Err(WorkError::declined(text.to_owned()));
    }
    let (cfg, distilled) = match field("true_cfg_scale") {
        Some(cfg) => (Some(cfg), field("guidance_scale")),
        None => (field("guidance_scale"), None),
    };
    // Clients send 0 to turn guidance off, but here it would turn the prompt off.
    let cfg = cfg.and_then(|it| it.as_f64()).map(|scale| json!(scale.max(1.0)));
    let guidance = present([("txt_cfg", cfg), ("distilled_guidance", distilled)]);
    let steps = field("num_inference_steps");
    let sampling = present([("sample_steps", steps), ("guidance", Some(guidance.into()))]);
    let mut arguments = present(["seed", "negative_prompt", "strength"].map(|it| (it, field(it))));
    arguments.insert("sample_params".to_owned(), sampling.into());
    // A negative prompt must not end the block.
    let json = Value::Object(arguments).to_string().replace('<', "\\u003c");
    Ok([BLOCK.0, &json, BLOCK.1].concat())
}

/// Removes a client's own blocks, which could set any argument of the server. A space takes the
/// place of each, so that the rest cannot form a new one.
fn without_blocks(prompt: &str) -> String {
    let mut parts = prompt.split(BLOCK.0);
    let head = parts.next().unwrap_or_default();
    let rest = parts.map(|part| part.split_once(BLOCK.1).map_or(part, |(_, after)| after));
    Vec::from_iter([head].into_iter().chain(rest)).join(" ")
}

/// Returns the input image and the mask. In a job's mask, the light area is regenerated.
fn files(
    source: &wire::Source,
    dialect: Dialect,
    inputs: &Inputs,
) -> Result<Vec<(&'static str, Bytes)>, WorkError> {
    let input = |digest: &str| {
        let found = digest.parse::<Digest>().ok().and_then(|it| inputs.0.get(&it).cloned());
        found.ok_or_else(|| WorkError::storage(format!("the input image {digest} is missing")))
    };
    let image = ("image", input(&source.image)?);
    if source.mask.is_empty() {
        return Ok(vec![image]);
    }
    let mask = input(&source.mask)?;
    let mask = match dialect {
        Dialect::SdCpp => ("mask", mask),
        Dialect::VllmOmni => ("mask_image", mask),
        // Some versions would accept it and ignore it.
        Dialect::Sglang => {
            return Err(WorkError::declined("SGLang supports no mask; leave it out".to_owned()));
        }
        Dialect::Atelier | Dialect::Other => {
            let unreadable = |error| EngineError::Refused(format!("cannot read the mask: {error}"));
            ("mask", transparent_where_light(&mask).map_err(unreadable)?)
        }
    };
    Ok(vec![image, mask])
}

/// Converts a mask to OpenAI's form, in which the transparent area is regenerated.
fn transparent_where_light(png: &[u8]) -> ImageResult<Bytes> {
    let mask = image::load_from_memory_with_format(png, ImageFormat::Png)?.into_luma8();
    let pixel = |x, y| {
        let level = mask[(x, y)][0];
        Rgba([level, level, level, u8::MAX - level])
    };
    let mut png = Cursor::new(Vec::new());
    RgbaImage::from_fn(mask.width(), mask.height(), pixel).write_to(&mut png, ImageFormat::Png)?;
    Ok(png.into_inner().into())
}

fn present<const N: usize>(fields: [(&str, Option<Value>); N]) -> Map<String, Value> {
    fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
}
