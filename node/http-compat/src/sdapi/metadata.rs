//! Metadata routes: the model, samplers, options, and lists that are always empty here.

use super::{empty, ignored_params};
use crate::error::Problem;
use crate::fields::Fields;
use crate::job::{first_warnings, warnings_json};
use crate::request::HttpRequest;
use crate::routes::{Route, get, post};
use crate::schema::{Schema, any, array, integer, map, object, record, string};
use crate::{HttpState, messages, ok};
use atelier_api::messages::{pool_needs_other_api, pool_runs_workflows};
use atelier_api::warning;
use atelier_prompt::label::hash_of;
use atelier_prompt::options::{Choice, SAMPLERS, SCHEDULERS};
use atelier_proto::client::v1 as wire;
use atelier_state::pools::Protocol;
use axum::extract::{Request, State};
use axum::response::Response;
use serde_json::{Value, json};

pub(super) fn routes() -> Vec<Route> {
    let refresh = |path, id| post(path, refreshed).named(id, "Does nothing").returns(empty);
    let own = vec![
        get("/sdapi/v1/options", options)
            .named("webuiGetOptions", "The options, including the served model")
            .returns(options_schema),
        post("/sdapi/v1/options", set_options)
            .named("webuiSetOptions", "Accepts options; cannot change the model")
            .body(options_schema)
            .returns(|| object([("warnings", crate::warnings_schema())]).nullable()),
        get("/sdapi/v1/sd-models", models).named("webuiListModels", "The model").returns(|| {
            let texts =
                record(["title", "model_name", "hash", "filename"].map(|it| (it, string())));
            let nulls = record(["sha256", "config"].map(|it| (it, string().nullable())));
            array(texts.and(nulls).named("WebuiModel"))
        }),
        get("/sdapi/v1/memory", memory)
            .named("webuiGetMemory", "RAM and GPU memory, in bytes")
            .returns(memory_schema),
        post("/sdapi/v1/refresh-loras", refresh_loras)
            .named("webuiRefreshLoras", "Lists the loras/ folders again")
            .returns(empty),
        refresh("/sdapi/v1/refresh-checkpoints", "webuiRefreshCheckpoints"),
        refresh("/sdapi/v1/refresh-vae", "webuiRefreshVae"),
    ];
    let lists: [Route; 4] = [
        get("/sdapi/v1/samplers", samplers).named("webuiListSamplers", "The samplers"),
        get("/sdapi/v1/schedulers", schedulers).named("webuiListSchedulers", "The noise schedules"),
        get("/sdapi/v1/upscalers", upscalers).named("webuiListUpscalers", "The hires upscaler"),
        get("/sdapi/v1/loras", loras).named("webuiListLoras", "The available LoRAs"),
    ];
    let names = || {
        array(record([("name", string())]).with("additionalProperties", true).named("WebuiChoice"))
    };
    let lists = lists.map(|route| route.returns(names));
    own.into_iter().chain(lists).chain(empty_lists()).collect()
}

/// The routes that list what this model has none of.
fn empty_lists() -> Vec<Route> {
    let fixed = |path, id, body: Value| -> Route {
        let schema: fn() -> Schema = if body.is_array() { || array(any()) } else { || map(any()) };
        get(path, async move || ok(&body)).named(id, "Empty; for compatibility").returns(schema)
    };
    vec![
        fixed("/sdapi/v1/scripts", "webuiListScripts", json!({ "txt2img": [], "img2img": [] })),
        fixed("/sdapi/v1/embeddings", "webuiGetEmbeddings", json!({ "loaded": {}, "skipped": {} })),
        fixed("/sdapi/v1/cmd-flags", "webuiGetCommandFlags", json!({})),
        fixed("/sdapi/v1/sd-vae", "webuiListVaes", json!([])),
        fixed("/sdapi/v1/latent-upscale-modes", "webuiListLatentUpscaleModes", json!([])),
        fixed("/sdapi/v1/hypernetworks", "webuiListHypernetworks", json!([])),
        fixed("/sdapi/v1/face-restorers", "webuiListFaceRestorers", json!([])),
        fixed("/sdapi/v1/realesrgan-models", "webuiListRealesrganModels", json!([])),
        fixed("/sdapi/v1/prompt-styles", "webuiListPromptStyles", json!([])),
        fixed("/sdapi/v1/script-info", "webuiListScriptInfo", json!([])),
        fixed("/sdapi/v1/extensions", "webuiListExtensions", json!([])),
        fixed("/sdapi/v1/sd-modules", "webuiListModules", json!([])),
    ]
}

fn options_schema() -> Schema {
    object(["sd_model_checkpoint", "sd_checkpoint_hash", "samples_format"].map(|it| (it, string())))
        .and(object([("CLIP_stop_at_last_layers", integer())]))
        .named("WebuiOptions")
}

fn memory_schema() -> Schema {
    let bytes = record(["free", "used", "total"].map(|it| (it, integer()))).named("MemoryUsage");
    let cuda = object([("system", bytes.clone()), ("events", map(any())), ("error", string())]);
    record([("ram", bytes), ("cuda", cuda)]).named("WebuiMemory")
}

/// What tools show for the model, and send back to choose it.
fn title(http: &HttpState) -> String {
    let name = http.gateway.models.model_name();
    match hash_of(&http.gateway.models.active_model()).as_str() {
        "" => name,
        hash => format!("{name} [{hash}]"),
    }
}

async fn options(State(http): State<HttpState>) -> Response {
    ok(&settings(&http))
}

/// The webui's settings, as far as they mean something here.
pub(super) fn settings(http: &HttpState) -> Value {
    json!({
        "sd_model_checkpoint": title(http),
        "sd_checkpoint_hash": hash_of(&http.gateway.models.active_model()),
        "samples_format": "png",
        "CLIP_stop_at_last_layers": 1,
    })
}

/// Whether a caller's name is one of the model that draws; none at all is, and any while no peer has loaded one.
pub(super) fn is_ours(http: &HttpState, asked: &str) -> bool {
    let (title, model) = (title(http), http.gateway.models.active_model());
    let hash = model.rsplit_once('@').map_or("", |(_, hash)| hash);
    let names =
        ["", title.as_str(), &http.gateway.models.model_name(), &model, hash, &hash_of(&model)];
    model.is_empty()
        || names.iter().any(|name| name.eq_ignore_ascii_case(asked))
        || http.gateway.models.served_version(asked).is_some_and(|label| label == model)
}

/// Returns `override_settings.sd_model_checkpoint`; empty if there is none.
pub(super) fn checkpoint(fields: &Fields) -> &str {
    let settings = fields.value("override_settings");
    settings.and_then(|settings| settings["sd_model_checkpoint"].as_str()).unwrap_or_default()
}

/// Refuses a checkpoint that is a pool's name, unless the built-in model has that name too.
pub(super) fn refuse_pool(http: &HttpState, fields: &mut Fields) {
    let name = checkpoint(fields);
    let message = match http.gateway.models.pool_named(name) {
        Some(Protocol::ComfyUi) => pool_runs_workflows(name),
        Some(_) if name != http.gateway.models.model_name() => pool_needs_other_api(name),
        _ => return,
    };
    fields.fault("override_settings", message.to_string(), "value_error");
}

/// Changes nothing: refuses another model, and warns about other settings that differ.
async fn set_options(State(http): State<HttpState>, request: Request) -> Response {
    let result = async {
        let (_, mut fields, _) = HttpRequest::fields(&http, request).await?;
        let asked = fields.text("sd_model_checkpoint").unwrap_or_default();
        if !is_ours(&http, &asked) {
            let title = title(&http);
            let message = format!(
                "sd_model_checkpoint: expected {title:?}, got {asked:?}; the cluster serves one model, and a client cannot change it"
            );
            fields.fault("sd_model_checkpoint", message, "value_error");
        }
        let sent = fields.echo();
        fields.end()?;
        let ignored =
            sent.as_object().into_iter().flat_map(|it| ignored_params::settings(&http, it));
        let warnings =
            first_warnings(ignored.map(|name| warning(name, messages::settings_ignored(name))));
        let body = (!warnings.is_empty()).then(|| json!({ "warnings": warnings_json(&warnings) }));
        Ok::<_, Problem>(ok(&json!(body)))
    };
    result.await.unwrap_or_else(|problem| problem.sdapi())
}

async fn models(State(http): State<HttpState>) -> Response {
    let model = http.gateway.models.active_model();
    if model.is_empty() {
        // None is loaded yet.
        return ok(&json!([]));
    }
    ok(&json!([{
        "title": title(&http),
        "model_name": http.gateway.models.model_name(),
        "hash": hash_of(&model),
        "sha256": null,
        "filename": model,
        "config": null,
    }]))
}

/// Handles `/sdapi/v1/loras`: the registered LoRAs and those in the nodes' `loras/` folders.
async fn loras(State(http): State<HttpState>, call: HttpRequest) -> Response {
    let entry = |wire::LoraEntry { name, .. }| {
        let path = format!("loras/{name}.safetensors");
        json!({ "name": name, "alias": name, "path": path, "metadata": {} })
    };
    match http.gateway.adapters.read_loras(&call.context(), false).await {
        Ok(listed) => ok(&listed.loras.into_iter().map(entry).collect::<Value>()),
        Err(status) => Problem::from(status).sdapi(),
    }
}

/// Handles `/sdapi/v1/refresh-loras`: every node lists its `loras/` folder again.
async fn refresh_loras(State(http): State<HttpState>, call: HttpRequest) -> Response {
    match http.gateway.adapters.read_loras(&call.context(), true).await {
        Ok(_) => ok(&Value::Null),
        Err(status) => Problem::from(status).sdapi(),
    }
}

/// Below their feature level, only the default exists.
fn usable<'a>(http: &HttpState, choices: &'a [Choice]) -> std::slice::Iter<'a, Choice> {
    if http.gateway.models.has_options() { choices } else { &choices[..1] }.iter()
}

async fn samplers(State(http): State<HttpState>) -> Response {
    let sampler = |Choice { name, label, aliases, .. }: &Choice| json!({ "name": label, "aliases": ([&[*name], *aliases].concat()), "options": {} });
    ok(&usable(&http, &SAMPLERS).map(sampler).collect::<Value>())
}

async fn schedulers(State(http): State<HttpState>) -> Response {
    let names = usable(&http, &SCHEDULERS).map(|choice| (choice.name, choice.label));
    let scheduler = |(name, label)| {
        json!({
            "name": name,
            "label": label,
            "aliases": null,
            "default_rho": -1.0,
            "need_inner_model": false,
        })
    };
    ok(&[("automatic", "Automatic")].into_iter().chain(names).map(scheduler).collect::<Value>())
}

async fn upscalers() -> Response {
    let upscaler = |name| json!({ "name": name, "model_name": null, "model_path": null, "model_url": null, "scale": 4 });
    ok(&json!(["None", "Lanczos"].map(upscaler)))
}

/// The memory of this peer's machine, and of its first graphics card; without one it is told as the webui does.
async fn memory(State(http): State<HttpState>) -> Response {
    let told = |total: u64, free: u64| {
        let used = total.saturating_sub(free);
        json!({ "free": free, "used": used, "total": total })
    };
    let text = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let ram = told(bytes_of(&text, "MemTotal:"), bytes_of(&text, "MemAvailable:"));
    let cards = http.gateway.metrics().cards();
    let cuda = cards.first().map_or_else(
        || json!({ "error": "unavailable" }),
        |card| {
            let free = card.memory_total.saturating_sub(card.memory_used);
            json!({ "system": told(card.memory_total, free), "events": {} })
        },
    );
    ok(&json!({ "ram": ram, "cuda": cuda }))
}

/// One line of the system's account of its memory, which counts in KiB.
fn bytes_of(text: &str, name: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    let number = line.and_then(|line| line.trim().trim_end_matches(" kB").parse::<u64>().ok());
    number.unwrap_or(0) * 1024
}

async fn refreshed() -> Response {
    ok(&Value::Null)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_read_in_bytes() {
        let text = "MemTotal:       24585296 kB\nMemFree:  1 kB\nMemAvailable:   20016488 kB\n";
        assert_eq!(bytes_of(text, "MemAvailable:"), 20_016_488 * 1024);
        assert_eq!(bytes_of("", "MemTotal:"), 0);
    }
}
