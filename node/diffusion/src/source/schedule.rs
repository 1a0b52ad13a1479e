//! The noise schedule of a transformer that is not part of a diffusers directory.
//!
//! Turbo and the base model have the same tensors and differ only in the schedule's shift, so a
//! single file's name is often the only evidence.

use std::path::PathBuf;

use super::configs::{Described, embedded};
use super::layout::{Layout, folder_of};
use crate::config::{SchedulerConfig, TransformerConfig, published, read_json};
use crate::loading::LoadError;

pub(super) const FILE: &str = "scheduler_config.json";
const TURBO_SHIFT: f64 = 3.0;
const BASE_SHIFT: f64 = 6.0;

/// The schedule, and the file that it comes from.
pub(super) fn find(
    transformer: &Described<TransformerConfig>,
    layout: &Layout,
) -> Result<(SchedulerConfig, PathBuf), LoadError> {
    let in_root = layout.root.join("scheduler").join(FILE);
    if transformer.selection.is_standard {
        return Ok((SchedulerConfig::read(&layout.root)?, in_root));
    }
    let path = &transformer.selection.set.path;
    let beside = folder_of(path).join(FILE);
    if beside.exists() {
        return Ok((SchedulerConfig::from_json(read_json(&beside)?, &beside)?, beside));
    }
    if let Some(json) = embedded(&transformer.files, path, "scheduler")? {
        return Ok((SchedulerConfig::from_json(json, path)?, path.clone()));
    }
    let named = shift_by_name(&transformer.selection.set.name());
    let in_own_directory = folder_of(folder_of(path)).join("scheduler").join(FILE);
    if let Some(file) = [in_own_directory, in_root].into_iter().find(|file| file.exists()) {
        let config = SchedulerConfig::from_json(read_json(&file)?, &file)?;
        // The base model's file on top of Turbo's directory, or the reverse.
        let is_published = [TURBO_SHIFT, BASE_SHIFT].contains(&config.shift);
        if !is_published || named.is_none_or(|shift| shift == config.shift) {
            return Ok((config, file));
        }
    }
    match named {
        Some(shift) => {
            let model = if shift == BASE_SHIFT { "Z-Image (base)" } else { "Z-Image-Turbo" };
            tracing::info!(path = %path.display(), model, shift, "chose the schedule by file name");
        }
        None => tracing::warn!(
            path = %path.display(),
            "assuming Z-Image-Turbo; for the base model, put \"base\" in the file name or its {FILE} beside the file"
        ),
    }
    let mut json = published::json(published::SCHEDULER);
    json["shift"] = named.unwrap_or(TURBO_SHIFT).into();
    Ok((SchedulerConfig::from_json(json, path)?, path.clone()))
}

/// Distilled models have Turbo's shift or less.
pub(super) fn is_base(schedule: &SchedulerConfig) -> bool {
    schedule.shift > TURBO_SHIFT
}

fn shift_by_name(name: &str) -> Option<f64> {
    let name = name.to_lowercase();
    if name.contains("turbo") {
        return Some(TURBO_SHIFT);
    }
    let is_base = name.replace("based", "").contains("base") || is_plain_z_image(&name);
    is_base.then_some(BASE_SHIFT)
}

/// The base model is published as "Z-Image" plus a format, as in `z_image_bf16.safetensors`.
fn is_plain_z_image(name: &str) -> bool {
    const NUMBERED: [&str; 8] = ["bf", "fp", "f", "q", "int", "nvfp", "e", ""];
    const WORDS: [&str; 11] =
        ["", "k", "s", "m", "l", "scaled", "mixed", "convrot", "safetensors", "sft", "gguf"];
    let is_format = |word: &str| match word.find(|c: char| c.is_ascii_digit()) {
        Some(digit) => NUMBERED.contains(&&word[..digit]),
        None => WORDS.contains(&word),
    };
    let rest = ["z_image", "z-image", "zimage"].iter().find_map(|start| name.strip_prefix(start));
    rest.is_some_and(|rest| rest.split(['_', '-', '.']).all(is_format))
}
