//! Gives a request's fields their meaning: prompt syntax, LoRA names and guidance.

use super::{Resolver, extra_args};
use crate::messages::{Message, describe_fault, errors, image_parameters, warning, warnings};
use crate::{GenerateRequest, Interface};
use atelier_engine::text_to_image::{
    Fault, GUIDANCE_DEFAULT, LORAS_MAX, PROMPT_BYTES_MAX, ParametersError,
};
use atelier_prompt::infotext::ends_in_parameters;
use atelier_prompt::{Lost, Prompt, SyntaxError};
use atelier_proto::client::v1 as wire;

/// A longer text is not parsed. It is refused for its length.
const SOURCE_BYTES_MAX: usize = 2 * PROMPT_BYTES_MAX;
/// More LoRAs are refused at once. A smaller excess is reported together with the other faults.
const LORAS_READ_MAX: usize = 4 * LORAS_MAX;
/// Endings that other tools leave on a LoRA's name.
const LORA_EXTENSIONS: [&str; 4] = ["safetensors", "sft", "ckpt", "pt"];

/// The field for which a request is refused, and why.
pub type FieldFault = (&'static str, Message);

impl Resolver {
    /// Interprets a request in place; doing so again changes nothing. A pool's is left alone.
    ///
    /// Submitting does this too. A transport calls it earlier to report a fault with its others.
    ///
    /// # Errors
    /// For unreadable prompt syntax, a prompt that is too long, far too many LoRAs, and a negative
    /// prompt without guidance.
    pub fn interpret(&self, request: &mut GenerateRequest) -> Result<(), FieldFault> {
        if request.sent.is_some() || self.models.pool_named(&request.job.model_version).is_some() {
            return Ok(());
        }
        report_pasted_parameters(request);
        request.sent = Some((request.image.prompt.clone(), request.negative_prompt.clone()));
        let is_guided = self.models.model_is_guided();
        let mut of_negative = Vec::new();
        if !request.job.raw_prompt {
            let prompt = parse("prompt", &request.image.prompt, &mut request.job.warnings)?;
            // The other interfaces have rules of their own for an empty prompt.
            let is_emptied = prompt.text.is_empty() && !request.image.prompt.is_empty();
            if is_emptied && request.interface == Interface::Grpc {
                let reason = "prompt: it has nothing but tags; describe the image";
                return Err(("prompt", errors::invalid_request(reason)));
            }
            request.image.prompt = prompt.text;
            request.image.loras.extend(prompt.loras);
            extra_args::apply(prompt.extra_args, request, is_guided);
            let field = "negative_prompt";
            let negative = parse(field, &request.negative_prompt, &mut of_negative)?;
            let loras = negative.loras.iter().map(|it| warnings::lora_in_negative_prompt(&it.name));
            let block = negative.extra_args.keys().map(warnings::prompt_extra_args_ignored);
            request.job.warnings.extend(loras.chain(block).map(|message| warning(field, message)));
            request.negative_prompt = negative.text;
        }
        if request.image.loras.len() > LORAS_READ_MAX {
            return Err(("loras", errors::too_many_loras(request.image.loras.len(), LORAS_MAX)));
        }
        self.name_loras(request);
        self.decide_guidance(request, is_guided)?;
        if request.image.guidance.as_ref().is_some_and(|guidance| guidance.scale != 0.0) {
            request.job.warnings.extend(of_negative);
        }
        match request.image.prompt.len() {
            // Validation reports it together with the other faults.
            _ if request.interface == Interface::Grpc => Ok(()),
            bytes if bytes > PROMPT_BYTES_MAX => {
                Err(("prompt", describe_fault(&Fault::Limit(ParametersError::Prompt(bytes)))))
            }
            _ => Ok(()),
        }
    }

    /// Reduces the paths and file names that other tools send to the names that the cluster has.
    fn name_loras(&self, request: &mut GenerateRequest) {
        let (state, mut seen) = (self.replica.state(), std::collections::BTreeSet::new());
        for lora in &mut request.image.loras {
            if state.registry().lora(&lora.name).is_none() {
                lora.name = file_stem(&lora.name);
            }
            if !seen.insert(lora.name.to_lowercase()) {
                request.job.warnings.push(warning("loras", warnings::lora_repeated(&lora.name)));
            }
        }
    }

    /// Clients of other products' APIs send a scale and a negative prompt by default, so there both
    /// are dropped for a distilled model. Atelier's own interfaces have them only on purpose.
    pub(super) fn decide_guidance(
        &self,
        request: &mut GenerateRequest,
        is_guided: bool,
    ) -> Result<(), FieldFault> {
        let (interface, negative_prompt) = (request.interface, request.negative_prompt.clone());
        let has_negative = !negative_prompt.is_empty();
        let scale = request.guidance.or((is_guided && has_negative).then_some(GUIDANCE_DEFAULT));
        let is_on = scale.is_some_and(|scale| scale > 0.0);
        let mut warn = |field, message| request.job.warnings.push(warning(field, message));
        if matches!(interface, Interface::Grpc | Interface::Native | Interface::Mcp) {
            if has_negative && scale.is_none_or(|scale| scale == 0.0) {
                return Err(("negative_prompt", errors::negative_prompt_needs_guidance()));
            }
            if is_on && !is_guided && !self.models.active_model().is_empty() {
                warn("guidance", warnings::guidance_on_distilled_model());
            }
        } else if !(is_on && is_guided) {
            let is_webui = interface == Interface::Webui;
            match scale {
                Some(scale) if is_webui && is_on => {
                    warn("cfg_scale", warnings::cfg_scale_ignored(scale + 1.0));
                }
                Some(scale) if !is_webui && scale != 0.0 => {
                    warn("guidance_scale", warnings::guidance_scale_ignored());
                }
                _ => {}
            }
            match (has_negative, is_webui) {
                (true, true) => warn("negative_prompt", warnings::negative_prompt_ignored()),
                (true, false) => warn("negative_prompt", warnings::negative_prompt_unguided()),
                (false, _) => {}
            }
            request.image.guidance = scale.map(|_| wire::Guidance::default());
            return Ok(());
        }
        request.image.guidance = scale.map(|scale| wire::Guidance { scale, negative_prompt });
        Ok(())
    }
}

/// Warns of a prompt that is the whole of an image's copied parameters.
pub(super) fn report_pasted_parameters(request: &mut GenerateRequest) {
    let prompt = &request.image.prompt;
    if prompt.len() <= SOURCE_BYTES_MAX && ends_in_parameters(prompt) {
        request.job.warnings.push(warning("prompt", image_parameters::prompt_has_parameters()));
    }
}

fn parse(
    field: &'static str,
    source: &str,
    reports: &mut Vec<wire::Warning>,
) -> Result<Prompt, FieldFault> {
    if source.len() > SOURCE_BYTES_MAX {
        let mut prompt = Prompt::default();
        source.clone_into(&mut prompt.text);
        return Ok(prompt);
    }
    let prompt = atelier_prompt::parse(source).map_err(|error| match error {
        SyntaxError::LoraWeight(tag) => (field, errors::lora_tag_invalid(field, tag)),
        SyntaxError::ExtraArgs(reason) => (field, errors::extra_args_invalid(field, reason)),
        other => (field, errors::invalid_request(format!("{field}: {other:?}"))),
    })?;
    reports.extend(prompt.lost.iter().map(|lost| warning(field, describe(lost))));
    Ok(prompt)
}

fn describe(lost: &Lost) -> Message {
    match lost {
        Lost::Weight => warnings::prompt_weights_ignored(),
        Lost::Schedule => warnings::prompt_schedule_ignored(),
        Lost::Break => warnings::prompt_break_ignored(),
        Lost::And => warnings::prompt_and_ignored(),
        Lost::Hypernetwork => warnings::prompt_hypernetwork_ignored(),
        Lost::SecondLoraWeight(name, weight) => warnings::lora_second_weight_ignored(name, weight),
        Lost::LoraArgument(name, argument) => warnings::lora_argument_ignored(name, argument),
        Lost::Removed(tag) => warnings::prompt_tag_removed(tag),
        Lost::ReadAsWords(syntax) => warnings::prompt_syntax_read_as_words(syntax),
        Lost::More => warnings::prompt_more_tags_ignored(),
        other => warnings::prompt_syntax_read_as_words(format!("{other:?}")),
    }
}

/// Returns the name of a LoRA or a ControlNet that was sent as a path or a file name.
pub(crate) fn file_stem(sent: &str) -> String {
    let path = sent.replace('\\', "/");
    let is_known =
        |extension: &str| LORA_EXTENSIONS.iter().any(|it| it.eq_ignore_ascii_case(extension));
    let Some((stem, _)) = path.rsplit_once('.').filter(|(_, extension)| is_known(extension)) else {
        return path;
    };
    // `/sdapi/v1/loras` lists paths with this folder, and clients send them back.
    let stem = stem.strip_prefix("loras/").unwrap_or(stem);
    let is_absolute = stem.starts_with('/') || stem.contains(":/");
    if is_absolute { stem.rsplit('/').next().unwrap_or(stem) } else { stem }.to_owned()
}
