//! Reads the generation parameters of an image file, whichever tool wrote them.
//!
//! Other tools' metadata is translated to the webui's text.

use super::recipe::{Recipe, Size};
use super::{comfyui, other_tools};
use crate::messages::{Message, image_parameters as messages};
use atelier_imaging::metadata::{self, TextTooLong, png_text};
use atelier_prompt::embed::{KEYWORD, SIGNATURE};
use atelier_prompt::infotext;
use atelier_prompt::json::{DEPTH_MAX, measure};
use serde_json::Value;
use std::collections::BTreeMap;

/// JSON values of a text. A node of a ComfyUI graph has about 20.
pub(super) const VALUES_MAX: usize = 50_000;
/// The keyword of ComfyUI's graph.
pub(super) const GRAPH: &str = "prompt";
/// The keyword of InvokeAI's JSON.
pub(super) const INVOKEAI: &str = "invokeai_metadata";
/// Where NovelAI, old versions of InvokeAI and others store JSON that is not read.
const UNREAD_KEYWORDS: [&str; 4] = ["Comment", "Dream", "generation_data", "workflow"];

/// The generation parameters of an image.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ImageParameters {
    /// As the webui's text.
    pub text: String,
    /// The texts that they were read from, by keyword.
    pub items: BTreeMap<&'static str, String>,
    /// What shaped the image and is not in `text`.
    pub warnings: Vec<Message>,
    /// The image's own size.
    pub(super) size: Option<Size>,
    /// Whether only a part of an input image was regenerated.
    pub(super) has_mask: bool,
    /// Whether the file has a generator's metadata, even if none of it was understood.
    pub(super) has_metadata: bool,
}

impl From<Recipe> for ImageParameters {
    fn from(recipe: Recipe) -> Self {
        let (text, has_mask) = (recipe.text(), recipe.has_mask);
        ImageParameters { text, warnings: recipe.warnings, has_mask, ..Self::default() }
    }
}

/// Reads the parameters, which are empty if the file has none.
///
/// # Errors
/// If the text that holds them is above a limit.
pub fn read(file: &[u8]) -> Result<ImageParameters, Message> {
    let too_long =
        |keyword| move |it: TextTooLong| messages::image_text_too_long(keyword, it.bytes_max);
    let (own, graph) = match file.starts_with(SIGNATURE) {
        true => (png_text(file, KEYWORD), png_text(file, GRAPH)),
        false => (metadata::comment(file), metadata::exif_graph(file)),
    };
    let (own, graph) = (own.map_err(too_long(KEYWORD))?, graph.map_err(too_long(GRAPH)));
    let invokeai = png_text(file, INVOKEAI).map_err(too_long(INVOKEAI))?;
    let size = metadata::size(file);
    let of_graph = || match &graph {
        Ok(Some(graph)) => graph_of(&parse(GRAPH, graph)?, size),
        other => other.clone().map(|_| None),
    };
    let found = match (&own, &invokeai) {
        (Some(own), _) if own.trim_start().starts_with('{') => translate(own, size)?,
        (Some(own), _) => beside_graph(translate(own, size)?, of_graph()),
        (None, Some(json)) => match parse(INVOKEAI, json)? {
            json @ Value::Object(_) => other_tools::invokeai(&json, size).into(),
            _ => ImageParameters::default(),
        },
        (None, None) => of_graph()?.map(|it| it.into_recipe().into()).unwrap_or_default(),
    };
    let items = [(KEYWORD, own), (GRAPH, graph.unwrap_or_default()), (INVOKEAI, invokeai)];
    let items: BTreeMap<_, _> =
        items.into_iter().filter_map(|(key, text)| Some((key, text?))).collect();

    // A comment in prose may come from a camera or an editor.
    let is_json = |text: &String| text.starts_with(['{', '"']);
    let mut unread = UNREAD_KEYWORDS.iter().filter_map(|keyword| png_text(file, keyword).ok()?);
    let has_metadata =
        items.contains_key(GRAPH) || items.values().any(is_json) || unread.any(|it| is_json(&it));
    within_limits(ImageParameters { items, size, has_metadata, ..found })
}

/// Reads parameters that were copied as text.
///
/// # Errors
/// If the text is above a limit.
pub fn read_text(text: &str) -> Result<ImageParameters, Message> {
    if text.len() > infotext::BYTES_MAX {
        return Err(too_large());
    }
    within_limits(translate(text, None)?)
}

fn within_limits(found: ImageParameters) -> Result<ImageParameters, Message> {
    if infotext::is_within_limits(&found.text) { Ok(found) } else { Err(too_large()) }
}

pub(super) fn too_large() -> Message {
    messages::infotext_too_large(infotext::BYTES_MAX, infotext::PAIRS_MAX)
}

/// Reads what a tool has written in the place of the webui's text.
fn translate(text: &str, size: Option<Size>) -> Result<ImageParameters, Message> {
    if other_tools::split_sdcpp(text).is_some() {
        // It writes UTF-8 into a PNG's chunk for Latin-1.
        let bytes: Option<Vec<u8>> = text.chars().map(|c| u8::try_from(c).ok()).collect();
        let decoded = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
        if let Some((prompts, line, json)) =
            other_tools::split_sdcpp(decoded.as_deref().unwrap_or(text))
        {
            return Ok(other_tools::sdcpp(prompts, line, &parse(KEYWORD, json)?).into());
        }
    }
    let json = parse(KEYWORD, text)?;
    // SaveImagePlus wraps the graph. A node may have the same id.
    let wrapped = json.get(GRAPH).filter(|inner| inner["class_type"].is_null());
    let recipe = match &json["sui_image_params"] {
        found @ Value::Object(_) => Some(other_tools::swarmui(found, size)),
        _ if json["positive_prompt"].is_string() => Some(other_tools::invokeai(&json, size)),
        _ => match graph_of(wrapped.unwrap_or(&json), size)? {
            Some(reading) => Some(reading.into_recipe()),
            None => {
                let extra = parse(KEYWORD, json["extraMetadata"].as_str().unwrap_or_default())?;
                extra.is_object().then(|| other_tools::civitai(&extra, size))
            }
        },
    };
    let unchanged = || ImageParameters { text: text.to_owned(), ..ImageParameters::default() };
    Ok(recipe.map_or_else(unchanged, ImageParameters::from))
}

fn graph_of(json: &Value, size: Option<Size>) -> Result<Option<comfyui::Reading>, Message> {
    json.as_object().map_or(Ok(None), |nodes| comfyui::read(nodes, size))
}

/// Some of ComfyUI's savers write the webui's text too. The graph is more exact.
fn beside_graph(
    mut found: ImageParameters,
    graph: Result<Option<comfyui::Reading>, Message>,
) -> ImageParameters {
    match graph {
        Ok(Some(mut reading)) => {
            if infotext::is_within_limits(&found.text) {
                reading.complete_from(&found.text);
            }
            return reading.into_recipe().into();
        }
        Ok(None) => {}
        Err(reason) => found.warnings.push(reason),
    }
    found
}

/// Returns null for a text that is not a JSON object.
fn parse(keyword: &str, text: &str) -> Result<Value, Message> {
    if !text.trim_start().starts_with('{') {
        return Ok(Value::Null);
    }
    let size = measure(text.as_bytes());
    if size.values > VALUES_MAX || size.depth > DEPTH_MAX {
        return Err(messages::image_json_too_large(keyword, VALUES_MAX, DEPTH_MAX));
    }
    // Python writes NaN into ComfyUI's graphs, which JSON does not allow.
    let read = |text: &str| crate::json::parse_up_to::<Value>(text, VALUES_MAX);
    let repaired = || read(&text.replace("[NaN]", "[]").replace(": NaN", ": null"));
    Ok(read(text).or_else(|_| repaired()).unwrap_or_default())
}
