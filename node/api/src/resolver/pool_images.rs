//! Turns a request for images whose model is a pool into that pool's job.
//!
//! The pool's servers have their own model, so the job gets none of the built-in model's defaults
//! and prompt syntax. It takes nothing from the cluster's state, so a retry has the same bytes.

use super::{Resolver, retry};
use crate::RequestContext;
use crate::convert::{self, Invalid, NewJob};
use crate::error::refused_by_pool;
use crate::input_images::{MaskRules, Uploader};
use crate::messages::{Message, errors, warning, warnings};
use crate::{GenerateRequest, Interface};
use atelier_engine::text_to_image::{GUIDANCE_MAX, PROMPT_BYTES_MAX, input_images, pictures_of};
use atelier_prompt::options::{self, editing};
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::submit_request::Parameters;
use atelier_state::pools::Protocol;
use atelier_state::{Digest, State};
use prost::Message as _;
use tonic::{Code, Status};

/// Images of one job. OpenAI's API allows no more, and SGLang would return only so many.
const IMAGES_MAX: u32 = 10;

impl Resolver {
    /// Returns `None` unless a request goes to a pool, and else the inputs of the job that it
    /// retries. A retry follows its first job, even if the pools have changed since.
    ///
    /// # Errors
    /// For a ComfyUI pool, and for a pool that does not admit the tenant.
    pub(super) fn route_to_pool(
        &self,
        state: &State,
        context: &RequestContext,
        job: &wire::SubmitRequest,
    ) -> Result<Option<Vec<Digest>>, Status> {
        let (pool, tenant) = (job.model_version.as_str(), job.tenant.as_str());
        if pool.is_empty() {
            return Ok(None);
        }
        if let Some(first) = retry::accepted_job(state, context, job)? {
            let first = &first.submit;
            let inputs = || pictures_of(&first.kind, &first.parameters);
            return Ok((first.pool() == Some(pool)).then(inputs));
        }
        match self.models.pool_named(pool) {
            None => Ok(None),
            Some(Protocol::ComfyUi) => {
                Err(errors::pool_runs_workflows(pool).status(Code::InvalidArgument))
            }
            Some(protocol) => match state.check_pool(pool, protocol, tenant) {
                Ok(()) => Ok(Some(Vec::new())),
                Err(refusal) => Err(refused_by_pool(refusal, pool, tenant)),
            },
        }
    }

    /// As [`Resolver::resolve`], for a request that goes to a pool.
    pub(super) async fn resolve_for_pool(
        &self,
        context: &RequestContext,
        mut request: GenerateRequest,
        accepted: Vec<Digest>,
    ) -> Result<NewJob, Status> {
        // A transport has interpreted it if this node did not have the pool at that moment.
        if let Some(sent) = request.sent.take() {
            (request.image.prompt, request.negative_prompt) = sent;
        }
        let faults = faults(&request);
        if !faults.is_empty() {
            return Err(Invalid(faults).into());
        }
        drop_unforwarded(&mut request);
        self.choose_seed(context, &mut request);
        let GenerateRequest { mut image, mut job, negative_prompt, true_cfg_scale, .. } = request;
        // In gRPC, a negative prompt cannot be sent without a scale.
        let is_placeholder = request.interface == Interface::Grpc && !negative_prompt.is_empty();
        let guidance_scale = request.guidance.filter(|scale| *scale > 0.0 || !is_placeholder);

        let uploader = Uploader { tenant: job.tenant.clone(), accepted };
        let inputs = input_images(&image);
        let rules = MaskRules::of_pool().with_request(&mut image, request.interface);
        job.warnings.extend(self.inputs.fit_source(context, &uploader, &mut image, rules).await?);
        self.inputs.renew_uploads(&uploader, inputs, &image).await;

        let pool = std::mem::take(&mut job.model_version);
        // The scale is checked already, and the shared validation would refuse 0.
        image.guidance =
            Some(wire::Guidance { scale: 1.0, negative_prompt: negative_prompt.clone() });
        let parameters = Some(Parameters::TextToImage(image.clone()));
        let new = convert::new_job(wire::SubmitRequest { parameters, ..job }, context)?;
        let guidance = wire::Guidance { scale: guidance_scale.unwrap_or(0.0), negative_prompt };
        image.guidance = Some(guidance).filter(|it| *it != wire::Guidance::default());
        image.images = image.images.max(1);
        let parameters = wire::PoolImages { image: Some(image), guidance_scale, true_cfg_scale };
        Ok(new.in_image_pool(&pool, parameters.encode_to_vec().into()))
    }
}

/// Lists what a pool's servers are not sent, and without which the result would be another one.
///
/// SGLang and vLLM-Omni do take a LoRA, but as a path on the server, which no client may choose.
fn faults(request: &GenerateRequest) -> Vec<Message> {
    let (image, pool) = (&request.image, &request.job.model_version);
    let unsupported = [
        ("loras", !image.loras.is_empty()),
        ("controlnet", image.control.is_some()),
        ("upscale", image.upscale.is_some()),
        ("denoise", editing::denoise(image).is_some()),
        ("mask_channel", image.editing.as_ref().is_some_and(|it| !it.mask_channel.is_empty())),
        ("mask_mode, mask_blur, mask_area or outpainting", editing::blends(image)),
    ];
    let unsupported = unsupported.into_iter().filter(|(_, is_set)| *is_set);
    let mut faults =
        Vec::from_iter(unsupported.map(|(field, _)| errors::pool_field_unsupported(field, pool)));
    for (field, scale) in
        [("guidance", request.guidance), ("true_cfg_scale", request.true_cfg_scale)]
    {
        // Also rejects NaN.
        let invalid = scale.filter(|scale| !(0.0..=GUIDANCE_MAX).contains(scale));
        faults.extend(invalid.map(|it| errors::pool_scale_out_of_range(field, it, GUIDANCE_MAX)));
    }
    if image.images > IMAGES_MAX {
        faults.push(errors::images_out_of_range(image.images, IMAGES_MAX));
    }
    if image.source.is_none() && (image.width == 0) != (image.height == 0) {
        faults.push(errors::pool_size_incomplete());
    }
    faults
}

/// Reports the sampling options, which it removes, and the syntax that stays in the prompts.
fn drop_unforwarded(request: &mut GenerateRequest) {
    super::interpret::report_pasted_parameters(request);
    let GenerateRequest { image, job, negative_prompt, .. } = request;
    let ignored = options::values(image).into_iter();
    job.warnings.extend(ignored.map(|(name, _)| warning(name, warnings::pool_field_ignored(name))));
    (image.sampling, image.editing) = (None, None);
    for (field, text) in [("prompt", &image.prompt), ("negative_prompt", &*negative_prompt)] {
        // A longer one is refused for its length.
        if !job.raw_prompt && text.len() <= PROMPT_BYTES_MAX && has_syntax(text) {
            job.warnings.push(warning(field, warnings::pool_prompt_uninterpreted()));
        }
    }
}

fn has_syntax(text: &str) -> bool {
    !atelier_prompt::parse(text).is_ok_and(|it| it.loras.is_empty() && it.lost.is_empty())
}
