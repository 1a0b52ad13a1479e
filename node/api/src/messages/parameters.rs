//! Maps faults of a job's parameters to messages.

use super::{Message, errors};
use atelier_engine::model_files::loras::UnknownLora;
use atelier_engine::text_to_image::{
    Fault, GUIDANCE_MAX, IMAGES_MAX, LORA_WEIGHT_MAX, LORAS_MAX, NEGATIVE_BYTES_MAX,
    PROMPT_BYTES_MAX, ParametersError, SIDE_MAX, SIDE_MIN, STEPS_MAX, STRENGTH_MIN,
};
use atelier_prompt::options::OptionError;
use atelier_prompt::options::editing::LATENT_SIDE;

/// Describes a fault of a job's parameters for the client.
pub fn describe_fault(fault: &Fault) -> Message {
    let error = match fault {
        Fault::Limit(error) => error,
        Fault::SeedOverflow { seed, images } => return errors::seed_overflow(seed, images),
    };
    match error {
        ParametersError::Prompt(bytes) => errors::prompt_too_long(bytes, PROMPT_BYTES_MAX),
        ParametersError::Side { name, got, near } => {
            errors::size_out_of_range(name, got, LATENT_SIDE, SIDE_MIN, SIDE_MAX, near)
        }
        ParametersError::Steps(steps) => errors::steps_out_of_range(steps, STEPS_MAX),
        ParametersError::Images(images) => errors::images_out_of_range(images, IMAGES_MAX),
        ParametersError::Negative(bytes) => {
            errors::negative_prompt_too_long(bytes, NEGATIVE_BYTES_MAX)
        }
        ParametersError::Guidance(scale) => errors::guidance_out_of_range(scale, GUIDANCE_MAX),
        ParametersError::Strength(value) => errors::strength_out_of_range(value, STRENGTH_MIN),
        ParametersError::Loras(count) => errors::too_many_loras(count, LORAS_MAX),
        ParametersError::LoraWeight { name, weight } => {
            errors::lora_weight_out_of_range(weight, name.escape_debug(), LORA_WEIGHT_MAX)
        }
        ParametersError::Kind(_) | ParametersError::Malformed(_) | ParametersError::LoraName(_) => {
            errors::invalid_request(error)
        }
    }
}

/// Describes an invalid sampler, ControlNet or upscale option.
pub fn describe_option(error: &OptionError) -> Message {
    let message = errors::option_invalid(&error.name, &error.expected, &error.got);
    Message { text: error.to_string(), ..message }
}

/// Describes why a name does not select one of the `known` LoRAs.
pub(crate) fn describe_unknown_lora(name: &str, error: &UnknownLora, known: &[String]) -> Message {
    let name = name.escape_debug();
    match error.alternatives() {
        candidates if error.is_ambiguous() => errors::lora_ambiguous(name, candidates),
        _ if known.is_empty() => errors::lora_none_loaded(name),
        available => errors::lora_unknown(name, available),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_prompt::options;
    use atelier_proto::client::v1 as wire;

    #[test]
    fn a_rule_between_options_says_what_to_do_and_keeps_its_code() {
        let source = wire::Source { image: "a".into(), strength: 0.5, ..Default::default() };
        let mut job = wire::TextToImage { source: Some(source), ..Default::default() };
        options::set(&mut job, "denoise", "0.5").expect("it is valid alone");

        let Message { coded, text } =
            describe_option(&options::normalize(&mut job).expect_err("they conflict"));

        assert_eq!(text, "denoise: cannot be combined with strength; remove one of them");
        assert_eq!((coded.code.as_str(), coded.args["got"].as_str()), ("option_invalid", "both"));
    }
}
