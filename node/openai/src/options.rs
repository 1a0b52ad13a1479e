//! Which options of a chat request allow a continuation.
//!
//! An option that is not listed forbids it, because a server might apply it to the continuation as
//! if that were a whole response. The names are those of OpenAI, llama.cpp, vLLM and SGLang.

use crate::object::Object;
use serde_json::json;

/// The options that count generated tokens. A continuation reduces them.
pub(crate) const TOKEN_COUNTS: [&str; 4] =
    ["max_tokens", "max_completion_tokens", "n_predict", "min_tokens"];
/// The options that set the number of choices.
pub(crate) const CHOICE_COUNTS: [&str; 2] = ["n", "n_cmpl"];

/// Harmless with any value.
#[rustfmt::skip]
const NEUTRAL: &[&str] = &[
    // The prompt.
    "model", "messages", "documents", "chat_template_kwargs", "mm_processor_kwargs",
    "reasoning_effort", "verbosity", "add_generation_prompt", "continue_final_message",
    // Sampling.
    "temperature", "top_p", "top_k", "min_p", "typical_p", "top_n_sigma", "min_keep", "seed",
    "samplers", "logit_bias", "allowed_token_ids", "frequency_penalty", "presence_penalty",
    "repetition_penalty", "repeat_penalty", "repeat_last_n", "dry_multiplier", "dry_base",
    "dry_allowed_length", "dry_penalty_last_n", "dry_sequence_breakers", "dynatemp_range",
    "dynatemp_exponent", "xtc_probability", "xtc_threshold", "mirostat", "mirostat_tau",
    "mirostat_eta", "stop", "stop_token_ids", "ignore_eos",
    // Without effect unless there are tools.
    "tool_choice", "parallel_tool_calls",
    // Delivery, caching and bookkeeping.
    "stream", "stream_options", "return_progress", "timings_per_token", "cache_prompt", "cache_salt",
    "prompt_cache_key", "user", "safety_identifier", "metadata", "store", "service_tier",
];
/// Harmless when switched off.
const SWITCHES: [&str; 8] = [
    "tools",
    "functions",
    "logprobs",
    "top_logprobs",
    "n_probs",
    "echo",
    "response_format",
    "grammar",
];

pub(crate) fn allow_continuation(fields: &Object) -> bool {
    let off = [json!(false), json!(0), json!(""), json!([]), json!({ "type": "text" })];
    fields.names().all(|name| {
        NEUTRAL.contains(&name)
            || (SWITCHES.contains(&name) && off.contains(&fields.option(name)))
            || (TOKEN_COUNTS.contains(&name) && fields.integer(name).is_some())
            || (CHOICE_COUNTS.contains(&name) && fields.integer(name) == Some(1))
    })
}
