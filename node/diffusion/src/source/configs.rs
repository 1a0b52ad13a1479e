//! The configuration of a component, from a file, from header metadata or from tensor shapes.
//!
//! Shapes do not determine settings such as `axes_dims` or the VAE's scaling factor. The published
//! values are therefore assumed only for files that have the published widths.

use std::path::{Path, PathBuf};

use serde_json::Value;

use super::component::Component;
use super::layout::{Layout, Selection, folder_of};
use super::shapes::Shapes;
use super::{SourceError, quantization};
use crate::config::{ConfigError, EMBEDDED_KEY, TextEncoderConfig, published, read_json};
use crate::loading::LoadError;
use crate::weights::files::Files;

/// A component's weights and configuration.
#[derive(Debug)]
pub(super) struct Described<T> {
    pub(super) selection: Selection,
    pub(super) files: Files,
    pub(super) config: T,
    /// The file that the configuration comes from: a `config.json`, or the weights themselves.
    pub(super) origin: PathBuf,
}

/// Reads the headers of a selection and determines its configuration.
pub(super) fn describe<T>(
    component: &Component,
    selection: Selection,
    layout: &Layout,
    read: fn(&Path) -> Result<T, ConfigError>,
    from_json: fn(Value, &Path) -> Result<T, ConfigError>,
) -> Result<Described<T>, LoadError> {
    let files = Files::of(&selection.set)?.only(component.name);
    refuse_split(&files, &selection.set.path)?;
    quantization::check_tensors(component, &files)?;
    let (config, origin) = if selection.is_standard {
        let origin = layout.root.join(component.name).join("config.json");
        quantization::check_config(&read_json(&origin)?, &origin)?;
        (read(&layout.root)?, origin)
    } else {
        let (json, origin) = infer(component, &selection, &files, layout)?;
        // A configuration from another folder says nothing about how these weights are stored.
        if folder_of(&origin) == folder_of(&selection.set.path) {
            quantization::check_config(&json, &origin)?;
        }
        let (path, config) = (selection.set.path.display(), origin.display());
        tracing::info!(component = component.name, %path, %config, "selected model file");
        (from_json(json, &origin)?, origin)
    };
    Ok(Described { selection, files, config, origin })
}

/// The first configuration that matches the shapes: embedded in the file, beside it, in the
/// diffusers directory, or published.
fn infer(
    component: &Component,
    selection: &Selection,
    files: &Files,
    layout: &Layout,
) -> Result<(Value, PathBuf), LoadError> {
    let path = &selection.set.path;
    let shapes =
        Shapes::of(component, files).ok_or_else(|| component.absent_from(&selection.set))?;
    if let Some(config) = embedded(files, path, component.name)?.and_then(|c| shapes.apply(c)) {
        return Ok((config, path.clone()));
    }
    let mut candidates = vec![folder_of(path).join("config.json")];
    candidates
        .extend(layout.is_diffusers.then(|| layout.root.join(component.name).join("config.json")));
    for candidate in candidates.into_iter().filter(|candidate| candidate.exists()) {
        if let Some(config) = shapes.apply(read_json(&candidate)?) {
            return Ok((config, candidate));
        }
    }
    match shapes.apply(published::json(component.published)) {
        Some(config) => Ok((config, path.clone())),
        None => Err(LoadError::Source(SourceError::NoConfig {
            path: path.clone(),
            component: component.label,
            shapes: shapes.to_string(),
        })),
    }
}

/// One configuration from the metadata that `checkpoint generate` writes.
pub(super) fn embedded(
    files: &Files,
    path: &Path,
    name: &str,
) -> Result<Option<Value>, ConfigError> {
    let Some(text) = files.metadata(EMBEDDED_KEY) else { return Ok(None) };
    let all: Value = crate::weights::json::check(text.as_bytes())
        .map_err(<serde_json::Error as serde::de::Error>::custom)
        .and_then(|()| serde_json::from_str(text))
        .map_err(|source| ConfigError::Parse { path: path.into(), source })?;
    Ok(all.get(name).cloned())
}

fn refuse_split(files: &Files, path: &Path) -> Result<(), SourceError> {
    match files.number("split.count") {
        Some(count) if count > 1.0 => Err(SourceError::Metadata {
            path: path.into(),
            key: "split.count".into(),
            got: count.to_string(),
            expected: "1".into(),
            advice: "join the parts with `llama-gguf-split --merge`",
        }),
        _ => Ok(()),
    }
}

/// Applies the hyperparameters in a GGUF text encoder's header, and refuses unsupported ones.
///
/// They take precedence over a `config.json`, which may be that of another release: Qwen3-4B and
/// Qwen3-4B-Instruct-2507 differ only in the rotary base.
///
/// Source: ggml `docs/gguf.md`, "Standardized key-value pairs".
pub(super) fn apply_gguf(encoder: &mut Described<TextEncoderConfig>) -> Result<(), LoadError> {
    let Described { selection, files, config, .. } = encoder;
    let path = &selection.set.path;
    let refuse = |key: &str, got: String, expected: String| {
        let (path, key, advice) = (path.clone(), key.into(), "use a GGUF file of Qwen3-4B");
        Err(LoadError::Source(SourceError::Metadata { path, key, got, expected, advice }))
    };
    // gguf-connector writes "pig" for every model. Files marked "llama" have permuted q and k rows.
    for (key, accepted) in [
        ("general.architecture", &["qwen3", "pig"][..]),
        ("qwen3.rope.scaling.type", &["none"][..]),
    ] {
        if let Some(got) = files.metadata(key).filter(|got| !accepted.contains(got)) {
            return refuse(key, got.into(), accepted[0].into());
        }
    }
    for (key, expected) in [
        ("qwen3.block_count", config.num_hidden_layers),
        ("qwen3.attention.head_count", config.num_attention_heads),
        ("qwen3.attention.head_count_kv", config.num_key_value_heads),
        ("qwen3.attention.key_length", config.head_dim),
        ("qwen3.rope.dimension_count", config.head_dim),
        ("qwen3.attention.sliding_window", 0),
        ("qwen3.rope.scale_linear", 1),
    ] {
        if let Some(got) = files.number(key).filter(|got| *got != expected as f64) {
            return refuse(key, got.to_string(), expected.to_string());
        }
    }
    // The header has F32 values. Their shortest decimal form restores the original, such as 1e-6.
    let decimal = |key: &str| (files.number(key)? as f32).to_string().parse::<f64>().ok();
    let (theta, eps) =
        (decimal("qwen3.rope.freq_base"), decimal("qwen3.attention.layer_norm_rms_epsilon"));
    Ok(config.set_hyperparameters(theta, eps, path)?)
}
