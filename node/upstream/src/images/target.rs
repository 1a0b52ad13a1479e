//! Finds out whether an image server is ready, which program it is, and which model it has.

use crate::UpstreamSettings;
use crate::health::{CHECK_TIMEOUT, authorization, check_key, without_directories};
use crate::transport::{Transport, Unavailable};
use atelier_state::routing::model_label;
use reqwest::StatusCode;
use reqwest::header::HeaderMap;
use serde_json::Value;

/// The name under which stable-diffusion.cpp lists any model.
const SD_CPP_MODEL: &str = "sd-cpp-local";

/// A server that is ready.
pub(crate) struct Target {
    pub(super) dialect: Dialect,
    /// The server's own name for the model.
    pub(super) model: String,
    /// Identifies the weights, as far as the server names them.
    pub(super) label: String,
    /// The API key, if there is one.
    pub(super) headers: HeaderMap,
}

impl Target {
    /// Returns whether the weights are named as Z-Image's. No server reports the architecture.
    pub(super) fn is_z_image(&self) -> bool {
        self.label.to_ascii_lowercase().replace(['-', '_'], "").contains("zimage")
    }
}

/// The programs whose requests differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    Atelier,
    SdCpp,
    Sglang,
    VllmOmni,
    Other,
}

impl Dialect {
    pub(super) fn name(self) -> &'static str {
        match self {
            Dialect::Atelier => "atelier",
            Dialect::SdCpp => "sd-cpp",
            Dialect::Sglang => "sglang",
            Dialect::VllmOmni => "vllm",
            Dialect::Other => "other",
        }
    }

    fn of(entry: &Value) -> Dialect {
        let owners = [Dialect::Atelier, Dialect::Sglang, Dialect::VllmOmni];
        let owner = owners.into_iter().find(|it| entry["owned_by"] == it.name());
        if entry["id"] == SD_CPP_MODEL { Dialect::SdCpp } else { owner.unwrap_or(Dialect::Other) }
    }
}

/// Checks `/health`, if the server has it, and chooses the model from `/v1/models`.
pub(super) async fn find(
    transport: &Transport,
    settings: &UpstreamSettings,
) -> Result<Target, Unavailable> {
    let headers = authorization(&settings.key_file).await.map_err(Unavailable::Misconfigured)?;
    let get = |path| transport.fetch(transport.get(path, &headers), CHECK_TIMEOUT);
    let (status, _) = get("/health").await?;
    if status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED {
        return Err(Unavailable::Down(format!("the upstream's /health returned {status}")));
    }
    let (status, body) = get("/v1/models").await?;
    check_key(status)?;
    let list: Value = serde_json::from_slice(&body).unwrap_or_default();
    let Some(entries) = list["data"].as_array().filter(|it| status.is_success() && !it.is_empty())
    else {
        return Err(Unavailable::Down(format!(
            "the upstream's /v1/models returned {status} and no model; wait until it has loaded \
             one, or check engine.upstream and engine.protocol"
        )));
    };
    let entry = choose(entries, settings).map_err(Unavailable::Misconfigured)?;
    let (dialect, model) = (Dialect::of(entry), id_of(entry).to_owned());
    let weights = match dialect {
        Dialect::SdCpp => {
            let (_, body) = get("/sdapi/v1/options").await?;
            let options: Value = serde_json::from_slice(&body).unwrap_or_default();
            options["sd_model_checkpoint"].as_str().unwrap_or(SD_CPP_MODEL).to_owned()
        }
        // It lists the active version's label after the family.
        Dialect::Atelier => {
            let prefix = format!("{model}@");
            entries.iter().map(id_of).find(|id| id.starts_with(&prefix)).unwrap_or(&model).into()
        }
        // `root` has the path behind an alias.
        _ => without_directories(entry["root"].as_str().unwrap_or(&model)).to_owned(),
    };
    let label = model_label(&weights, &weights, None);
    Ok(Target { dialect, model, label, headers })
}

/// Accepts only a name that the server lists, since some would run another model under it.
fn choose<'a>(entries: &'a [Value], settings: &UpstreamSettings) -> Result<&'a Value, String> {
    let named = |name: &str| entries.iter().find(|entry| id_of(entry) == name);
    // Atelier lists its image model first.
    let first =
        entries.first().filter(|it| entries.len() == 1 || Dialect::of(it) == Dialect::Atelier);
    let (name, found) = match settings.model.as_str() {
        "" => (&settings.serves, named(&settings.serves).or(first)),
        name => (&settings.model, named(name)),
    };
    found.ok_or_else(|| {
        format!(
            "the upstream lists no model {name}; set engine.upstream_model to one in /v1/models"
        )
    })
}

fn id_of(entry: &Value) -> &str {
    entry["id"].as_str().unwrap_or_default()
}
