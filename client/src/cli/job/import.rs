//! `atelier generate --from`: takes what the flags leave open from an image's parameters.

use std::path::Path;

use atelier_client::{Client, ImportedParameters};
use atelier_prompt::escaped;

use super::inputs;
use super::options::JobOptions;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::text::note;

/// Fills `options` from an image, prints what the import has lost, and returns the prompt.
pub(super) async fn fill(
    client: &Client,
    path: &Path,
    prompt: Option<String>,
    options: &mut JobOptions,
) -> Result<String, Failure> {
    let usage = |what: &str| Failure::new(Exit::Usage, format!("{} {what}", path.display()));
    let found = client.import_parameters_or_reason(inputs::read(path)?).await?;
    let found = found.map_err(|reason| match reason {
        Some(reason) => usage(&format!("cannot be imported: {}", reason.message)),
        None => usage("has no generation parameters").hint(
            "use the file that the tool saved, since editors and websites remove the metadata, \
             and this program writes it only with --metadata; for img2img, use --image",
        ),
    })?;
    found.warnings.iter().for_each(|warning| note(&format!("warning: {warning}")));
    let missing = missing_flags(&found, options);
    if !missing.is_empty() {
        let what = "was generated from images that it does not contain";
        return Err(usage(what).hint(format!("add {}", missing.join(" and "))));
    }
    let outpaints = found.options.iter().any(|(name, _)| name.starts_with("outpaint"));
    if found.needs.iter().any(|need| need == "image") && options.mask.is_none() && !outpaints {
        note("note: the whole input image is regenerated; if the file was inpainted, add --mask");
    }
    // The image's prompts are in the prompt syntax, so --raw-prompt is for the typed ones.
    let is_raw = std::mem::take(&mut options.raw_prompt);
    let typed = |text: String| if is_raw { escaped(&text) } else { text };
    let [prompt, negative_prompt] =
        [prompt, Some(std::mem::take(&mut options.negative_prompt))].map(|it| it.map(typed));
    options.negative_prompt = negative_prompt.unwrap_or_default();
    let prompt = prompt.unwrap_or_else(|| found.prompt.clone());
    if prompt.is_empty() {
        return Err(usage("has no prompt that could be read").hint("add the prompt as an argument"));
    }
    apply(found, options).map_err(|why| usage(&format!("has an invalid option: {why}")))?;
    Ok(prompt)
}

fn missing_flags(found: &ImportedParameters, options: &JobOptions) -> Vec<&'static str> {
    let has_canny = found.options.iter().any(|(name, _)| *name == "control_preprocess");
    // A ControlNet may have inpainted without a control image.
    let has_control = options.named.control_image.is_some() || options.mask.is_some() && !has_canny;
    let flags = [
        ("image", options.image.is_some(), "--image FILE"),
        ("mask", options.mask.is_some(), "--mask FILE"),
        ("control_image", has_control, "--control-image FILE"),
    ];
    let is_needed = |name: &str| found.needs.iter().any(|need| need == name);
    flags
        .into_iter()
        .filter(|(name, is_given, _)| !is_given && is_needed(name))
        .map(|it| it.2)
        .collect()
}

fn apply(found: ImportedParameters, options: &mut JobOptions) -> Result<(), String> {
    let or = |own: u32, imported: u32| if own == 0 { imported } else { own };
    let given: Vec<_> = options.named.values().map(|(name, text)| (name, text == "none")).collect();
    let is_given = |name: &str| given.iter().any(|given| given.0 == name);
    for (name, text) in &found.options {
        let is_replaced = match *name {
            "upscale" => is_given("upscale_width"),
            "upscale_width" | "upscale_height" => is_given("upscale"),
            "denoise" => options.strength.is_some(),
            "canny_low" | "canny_high" => given.contains(&("control_preprocess", true)),
            _ => false,
        };
        if !is_replaced && !is_given(name) {
            options.named.set(name, text)?;
        }
    }
    (options.width, options.height) =
        (or(options.width, found.width), or(options.height, found.height));
    options.steps = or(options.steps, found.steps);
    options.seed = options.seed.or(Some(found.seed));
    options.guidance = options.guidance.or(found.guidance);
    options.strength = options.strength.or(found.strength.filter(|_| !is_given("denoise")));
    if options.negative_prompt.is_empty() && options.guidance != Some(0.0) {
        options.negative_prompt = found.negative_prompt;
    }
    if options.loras.is_empty() {
        options.loras = found.loras;
    }
    Ok(())
}
