//! The keys of `[engine]` that configure an upstream.

use super::{Field, Kind, RELAY, path, path_text};
use crate::config::Continuation;
use atelier_state::limits::NAME_BYTES_MAX;
use atelier_state::pools::Protocol;
use atelier_upstream::base_url;
use toml::Value;

pub(super) const FIELDS: &[Field] = &[
    text!(
        "engine.upstream",
        "an http or https URL without credentials, or nothing",
        url,
        String::clone,
        engine.upstream.url,
        "A server that speaks engine.protocol, with or without /v1. The node then runs that\n\
         server's requests instead of generating images. Requires engine.serves."
    ),
    text!(
        "engine.protocol",
        "openai, comfyui or openai-images",
        protocol,
        |protocol: &Option<Protocol>| protocol.map_or(RELAY, Protocol::name).to_owned(),
        pool.protocol,
        "The upstream's API. openai relays language and speech requests, on permanent nodes only.\n\
         The other two make the node a worker of the pool that engine.serves names."
    ),
    text!(
        "engine.serves",
        "a name of at most 128 bytes without spaces, or nothing",
        name,
        String::clone,
        engine.upstream.serves,
        "The model name that clients request, or the pool's name. Nodes with the same name share\n\
         one queue."
    ),
    text!(
        "engine.upstream_model",
        "a model name, or nothing",
        |text: &str| Some(text.to_owned()),
        String::clone,
        engine.upstream.model,
        "The upstream's own name for the model. Empty: engine.serves if the upstream lists it,\n\
         else its only model."
    ),
    text!(
        "engine.upstream_key_file",
        "a file, or nothing",
        path,
        path_text,
        engine.upstream.key_file,
        "A file with the upstream's API key. A change takes effect without a restart."
    ),
    text!(
        "engine.comfy_org_key_file",
        "a file, or nothing",
        path,
        path_text,
        pool.comfy_org_key_file,
        "A file with a comfy.org API key, which the node adds to every workflow for ComfyUI's paid\n\
         API nodes. Every tenant of the pool can spend its credits."
    ),
    text!(
        "engine.upstream_dir",
        "a directory, or nothing",
        path,
        path_text,
        pool.directory,
        "The directory that holds ComfyUI's input, output and temp. The node deletes the files of\n\
         its own jobs there. Empty: they stay."
    ),
    number!(
        "engine.upstream_timeout_ms",
        100..=3_600_000,
        " ms",
        engine.upstream.timeout_ms,
        "How long the upstream may send nothing before the attempt fails, as long as it responds\n\
         to health checks. A response that is not streamed must finish within it."
    ),
    text!(
        "engine.continuation",
        "auto, always or never",
        Continuation::parse,
        |continuation: &Continuation| continuation.as_str().to_owned(),
        engine.upstream.continuation,
        "Whether the upstream can continue a stream that another worker began. auto finds out\n\
         with two short requests."
    ),
    Field {
        key: "engine.command",
        kind: Kind::Array,
        expected: "an array of a program and its arguments, such as [\"vllm\", \"serve\", \"MODEL\"]",
        doc: "Starts the upstream, without a shell. The node restarts it when it exits, logs its\n\
              output until it is ready, and stops it when the node ends.",
        set: |config, text| command(text).map(|it| config.engine.upstream.command = it).is_some(),
        get: |config| Value::from(config.engine.upstream.command.clone()).to_string(),
    },
];

// The limit is a literal above, so that errors can quote it.
const _: () = assert!(NAME_BYTES_MAX == 128);

fn url(text: &str) -> Option<String> {
    if text.is_empty() { Some(String::new()) } else { base_url(text) }
}

fn protocol(text: &str) -> Option<Option<Protocol>> {
    if text == RELAY { Some(None) } else { Protocol::parse(text).map(Some) }
}

fn name(text: &str) -> Option<String> {
    let is_plain = !text.contains(|c: char| c.is_whitespace() || c.is_control());
    (is_plain && text.len() <= NAME_BYTES_MAX).then(|| text.to_owned())
}

fn command(text: &str) -> Option<Vec<String>> {
    if text.is_empty() {
        return Some(Vec::new());
    }
    let command: Vec<String> = text.parse::<Value>().ok()?.try_into().ok()?;
    command.first().is_none_or(|program| !program.is_empty()).then_some(command)
}
