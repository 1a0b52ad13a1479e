//! Translates the graph that ComfyUI stores in an image.
//!
//! ```text
//!   output node ──► path ──► a stage for each pass ──► recipe
//! ```
//!
//! A node that shapes the image is either understood or named in a warning.

mod graph;
mod mask;
mod model;
mod pass;
mod path;
mod values;

use super::recipe::{Recipe, Size, size_text};
use crate::messages::{Message, image_parameters as messages};
use atelier_prompt::options::STEPS_MAX;
use atelier_prompt::{escaped, infotext, without_loras};
use graph::{Graph, Node};
use pass::{Pass, Steps, is_sampler};
use path::{Path, Stage};
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// The output nodes that are compared with the image.
const OUTPUTS_MAX: usize = 16;
/// Samplers that keep nothing from one step to the next.
const SINGLE_STEP: [&str; 3] = ["euler", "euler_ancestral", "lcm"];
/// What ComfyUI's tokenizer reads as one token, besides `<|name|>`.
const SPECIAL_TOKENS: [&str; 3] = ["think>", "tool_call>", "tool_response>"];
/// What a saver writes for a prompt that is not wired to it. For such a seed it writes 0.
pub(super) const PLACEHOLDER: &str = "unknown";

/// A sampler's inputs, and their keys in the webui's text.
const SAVED_SETTINGS: [(&str, &str); 6] = [
    ("seed", "Seed"),
    ("noise_seed", "Seed"),
    ("steps", "Steps"),
    ("cfg", "CFG scale"),
    ("sampler_name", "Sampler"),
    ("scheduler", "Schedule type"),
];

/// What a graph says about one of its outputs.
pub(super) struct Reading {
    recipe: Recipe,
    /// Whether every node on the way was understood.
    is_understood: bool,
    /// The keys of the webui's text whose values the graph states.
    stated: Vec<&'static str>,
    /// The inputs that could not be evaluated.
    unread: BTreeSet<String>,
    /// How likely this output is the image: by its size, then by whether it was saved.
    rank: (u8, bool),
    nodes: usize,
}

impl Reading {
    /// Returns the parameters, and names the settings that they lack.
    pub(super) fn into_recipe(mut self) -> Recipe {
        self.recipe.warn_of(&self.unread, messages::import_settings_unread);
        self.recipe
    }

    /// Takes what the graph does not tell from the webui's text, which some savers write too. It
    /// has what unknown nodes have computed, such as a prompt from wildcards.
    pub(super) fn complete_from(&mut self, text: &str) {
        let pairs = infotext::read(text);
        let saved = |key: &str| pairs.get(key).and_then(Value::as_str).unwrap_or_default();
        if self.is_understood && self.unread.is_empty() || saved("Prompt") == PLACEHOLDER {
            return;
        }

        let get = |key: &str| {
            let is_placeholder = ["", PLACEHOLDER, "0"].contains(&saved(key));
            (!is_placeholder && !self.stated.contains(&key)).then(|| saved(key))
        };
        let (prompt, loras) = without_loras(saved("Prompt"));
        let prompt = get("Prompt").map(|_| prompt).unwrap_or_default();
        let negative = get("Negative prompt").unwrap_or_default();
        let own = [&mut self.recipe.prompt, &mut self.recipe.negative];
        for (own, saved) in own.into_iter().zip([prompt.as_str(), negative]) {
            // The text has lost the white space at the ends.
            let is_same = atelier_prompt::parse(own).is_ok_and(|it| it.text.trim() == saved);
            if !is_same && !saved.is_empty() {
                *own = as_source(saved);
            }
        }
        if !prompt.is_empty() {
            self.unread.remove("prompt");
        }
        if !self.recipe.has_loras() {
            loras.iter().for_each(|lora| self.recipe.add_lora(&lora.name, lora.weight));
        }
        for (input, key) in SAVED_SETTINGS {
            if let Some(value) = get(key)
                && (self.unread.remove(input) || key == "Seed")
            {
                self.recipe.replace(key, value);
            }
        }
    }
}

/// Reads the output that most likely is an image of this size; `None` if none has a sampler.
///
/// # Errors
/// If evaluating the graph takes too much work.
pub(super) fn read(
    nodes: &Map<String, Value>,
    own_size: Option<Size>,
) -> Result<Option<Reading>, Message> {
    let all = || nodes.iter().map(Node::of);
    let takes_image = |node: &Node<'_>| node.is_linked("images") || node.is_linked("image");
    let saves = all().filter(|node| is_save(*node)).filter(takes_image);
    let mut outputs: Vec<_> = saves.chain(all().filter(|it| it.class == "PreviewImage")).collect();
    if outputs.is_empty() {
        outputs.extend(all().filter(|node| is_sampler(*node)));
    }
    let mut readings = Vec::new();
    for output in outputs.iter().take(OUTPUTS_MAX) {
        let graph = Graph::new(nodes);
        readings.extend(read_output(&graph, *output, own_size));
        if graph.is_exhausted() {
            return Err(messages::image_graph_too_large());
        }
    }
    readings.sort_by_key(|reading| (reading.rank, reading.nodes));
    let Some(mut best) = readings.pop() else { return Ok(None) };
    let text = best.recipe.text();
    let is_rival = |other: &Reading| other.rank == best.rank && other.recipe.text() != text;
    if outputs.len() > OUTPUTS_MAX || readings.iter().any(is_rival) {
        best.recipe.warnings.push(messages::import_output_ambiguous());
    }
    Ok(Some(best))
}

/// Returns a prompt that gives the model what ComfyUI gives it. ComfyUI has no syntax for this
/// model, except that it removes the backslash before a round bracket.
pub(super) fn as_source(text: &str) -> String {
    escaped(&text.replace("\\)", ")").replace("\\(", "("))
}

fn is_save(node: Node<'_>) -> bool {
    node.class.contains("Save")
}

fn read_output<'a>(graph: &Graph<'a>, output: Node<'a>, own_size: Option<Size>) -> Option<Reading> {
    let path = path::read(graph, output);
    let (first, second) = (path.stages.first()?, path.stages.get(1));
    if is_save(output) {
        // A saver's other inputs only name and describe the file.
        graph.understand(output);
        let others = output.input_names().filter(|input| !input.starts_with("image"));
        others.for_each(|input| graph.ignore(output, input));
    }
    let last_size = second.unwrap_or(first).input.size.or(own_size);
    let first_size = second.map_or(last_size, |second| first_size(first, second, last_size));
    let mut recipe = Recipe::default();
    write_prompts(&first.pass, &mut recipe);
    // ComfyUI crops such an input to whole latents. Left open, the size is the input's own.
    let inpaints_unscaled = first.input.mask_channel.is_some() && first.input.scale == Some(1.0);
    let is_open = inpaints_unscaled && second.is_none();
    write_first(first, first_size.filter(|_| !is_open), &mut recipe);
    if let Some(second) = second {
        write_second(&path, first, second, last_size, &mut recipe);
    }
    path.stages.iter().for_each(|stage| check_schedule(stage, &mut recipe));
    if let Some((own, used)) = own_size.zip(last_size).filter(|(own, used)| own != used) {
        recipe.warn(messages::import_size_differs(size_text(own), size_text(used)));
    }
    let (lost, mut unread) = (graph.lost(output), graph.unread());
    if first.pass.prompt.text.is_none() {
        unread.remove("text");
        unread.insert("prompt".to_owned());
    }
    let is_understood = lost.is_empty();
    let is_sized = first_size.is_some() || first.input.is_encoded;
    unread.extend((!is_sized).then(|| "size".to_owned()));
    recipe.warn_of(lost, messages::import_nodes_lost);
    recipe.warn_of(graph.other_files(output), messages::import_settings_lost);
    let fit = path.size.zip(own_size).map_or(1, |(size, own)| 2 * u8::from(size == own));
    let (rank, nodes) = ((fit, is_save(output)), path.nodes.len());
    Some(Reading { recipe, is_understood, stated: stated_keys(&first.pass), unread, rank, nodes })
}

fn stated_keys(pass: &Pass<'_>) -> Vec<&'static str> {
    let keys = [
        ("Prompt", pass.prompt.is_exact),
        ("Negative prompt", pass.negative.is_exact),
        ("Seed", pass.is_seed_exact),
        ("Steps", pass.steps.is_some()),
        ("CFG scale", pass.cfg_scale.is_some()),
        ("Sampler", pass.sampler.is_some()),
        ("Schedule type", pass.scheduler.is_some()),
    ];
    keys.into_iter().filter(|key| key.1).map(|key| key.0).collect()
}

/// Returns the size of the first of two passes, if need be from that of the second.
fn first_size(first: &Stage<'_>, second: &Stage<'_>, last: Option<Size>) -> Option<Size> {
    first.input.size.or_else(|| {
        let ((width, height), scale) = last.zip(second.input.scale)?;
        Some([width, height].map(|side| (f64::from(side) / scale / 8.0).round() * 8.0))
            .map(|[width, height]| (width as u32, height as u32))
    })
}

fn write_prompts(pass: &Pass<'_>, recipe: &mut Recipe) {
    let texts = [&pass.prompt, &pass.negative].map(|it| it.text.as_deref().unwrap_or_default());
    [recipe.prompt, recipe.negative] = texts.map(as_source);
    let has_token = |text: &str| {
        let is_special = |tag: &str| {
            SPECIAL_TOKENS.iter().any(|token| tag.trim_start_matches('/').starts_with(token))
                || tag.starts_with('|') && tag.contains("|>")
        };
        text.split('<').skip(1).any(is_special)
    };
    if texts.into_iter().any(has_token) {
        recipe.warn(messages::import_special_tokens());
    }
    if pass.negative.is_zeroed {
        recipe.warn(messages::import_zeroed_negative());
    }
    pass.model.loras.iter().for_each(|(name, weight)| recipe.add_lora(name, *weight));
    let [model, encoder] = [&pass.model.loras, &pass.prompt.loras].map(|loras| {
        BTreeSet::from_iter(loras.iter().map(|(name, weight)| (name, weight.to_bits())))
    });
    let names: BTreeSet<_> = model.symmetric_difference(&encoder).map(|lora| lora.0).collect();
    recipe.warn_of(names, messages::import_lora_text_encoder);
}

fn write_first(stage: &Stage<'_>, size: Option<Size>, recipe: &mut Recipe) {
    let Stage { pass, input, .. } = stage;
    recipe.has_mask = input.has_mask || pass.model.control.as_ref().is_some_and(|it| it.inpaints);
    // From the schedule's first step, nothing of an input image remains.
    let is_partial = pass.steps.is_some_and(|steps| steps.start > 0);
    let is_img2img = recipe.has_mask || input.is_encoded && is_partial;
    let (steps, strength) = match pass.steps {
        Some(steps) if is_img2img => as_img2img(steps),
        steps => (steps.map(Steps::count), None),
    };
    if is_partial && !is_img2img {
        recipe.warn(messages::import_partial_schedule());
    }
    recipe.set("Steps", steps);
    recipe.set_sampling((pass.sampler.clone(), pass.scheduler.clone()), pass.cfg_scale, pass.seed);
    recipe.set_size("Size", size);
    recipe.set("Model", pass.model.name.as_ref());
    if let Some((key, value)) = strength {
        recipe.set(key, Some(value));
        recipe.warn_of(&input.upscalers, messages::import_upscaler_replaced);
        recipe.warnings.extend(input.is_latent_scaled.then(messages::import_latent_pass));
    }
    let of_control = pass.model.control.as_ref().and_then(|it| it.mask_channel.as_ref());
    recipe.set("Mask channel", input.mask_channel.as_ref().or(of_control));
    recipe.set("Shift", Some(pass.model.shift));
    recipe.set("RNG", Some("CPU"));
    if let Some(control) = &pass.model.control {
        recipe.set("ControlNet", Some(&control.text));
        recipe.warn(messages::import_controlnet_differs());
        if let Some([low, high]) = control.canny {
            let level = |threshold: f64| (threshold * 255.0).round().clamp(1.0, 255.0);
            recipe.set("ControlNet preprocessor", Some("canny"));
            recipe.set("Canny low", low.map(level));
            recipe.set("Canny high", high.map(level));
            recipe.warn(messages::import_canny_differs());
        }
    }
    recipe.warnings.extend(recipe.has_mask.then(messages::import_inpainting_differs));
    if input.batch_size > 1 {
        recipe.warn(messages::import_batch(input.batch_size));
    }
}

/// Returns the steps, and the pair with which img2img runs the same part of the same schedule.
fn as_img2img(steps: Steps) -> (Option<u64>, Option<(&'static str, f64)>) {
    let (count, total) = (steps.count() as f64, steps.total as f64);
    // A strength of less than one whole step would be reported.
    if steps.start > 0 && (steps.total > u64::from(STEPS_MAX) || steps.count() < 2) {
        return (Some(steps.count()), Some(("Denoise", steps.denoise())));
    }
    // Half a step less, so that rounding cannot add one.
    let strength = if steps.start == 0 { 1.0 } else { ((count - 0.5) / total * 1e3).round() / 1e3 };
    (Some(steps.total), Some(("Denoising strength", strength)))
}

fn write_second(
    path: &Path<'_>,
    first: &Stage<'_>,
    Stage { pass, input, .. }: &Stage<'_>,
    size: Option<Size>,
    recipe: &mut Recipe,
) {
    let is_img2img = recipe.has("Denoising strength") || recipe.has("Denoise");
    let key = if is_img2img { "Hires denoising strength" } else { "Denoising strength" };
    recipe.set(key, pass.steps.map(Steps::denoise));
    recipe.set_size("Hires resize", size);
    recipe.set("Hires steps", pass.steps.map(Steps::count));
    recipe.set_sampler("Hires sampler", pass.sampler.as_deref().unwrap_or("euler"));
    recipe.set("Hires schedule type", pass.scheduler.as_ref());
    let mut differences = first.pass.differences(pass);
    differences.extend((pass.seed != first.pass.seed).then_some("seed"));
    if let Some(control) = &pass.model.control {
        // A Tile ControlNet gets the image that the first pass made.
        let after_first = path.nodes.iter().skip_while(|node| !is_sampler(**node));
        let mut ids = after_first.map(|node| node.id);
        if control.image.is_some_and(|image| ids.any(|id| id == image.id)) {
            recipe.set("Hires ControlNet", Some(&control.text));
            recipe.warn(messages::import_controlnet_differs());
        } else {
            differences.push("ControlNet");
        }
    }
    recipe.warn_of(differences, messages::import_passes_differ);
    recipe.warn_of(&input.upscalers, messages::import_upscaler_replaced);
    if input.is_latent_scaled || !input.is_encoded {
        recipe.warn(messages::import_latent_pass());
    }
}

/// Reports a stage that does not run one schedule to its end, as a job does.
fn check_schedule(Stage { pass, continuations, .. }: &Stage<'_>, recipe: &mut Recipe) {
    let (mut steps, mut is_whole, mut differences) = (pass.steps, pass.adds_noise, BTreeSet::new());
    for next in continuations {
        let follows = |(a, b): (Steps, Steps)| (a.total, a.end) == (b.total, b.start);
        is_whole &= steps.zip(next.steps).is_some_and(follows);
        steps = next.steps;
        differences.extend(pass.differences(next));
        differences.extend((next.sampler != pass.sampler).then_some("sampler"));
        differences.extend((next.scheduler != pass.scheduler).then_some("scheduler"));
        let [own, other] = [pass, next].map(|it| it.model.control.as_ref().map(|it| &it.text));
        differences.extend((own != other).then_some("ControlNet"));
        if let Some(sampler) = pass.sampler.as_deref().filter(|it| !SINGLE_STEP.contains(it)) {
            recipe.warn(messages::import_sampler_restarted(sampler));
        }
    }
    let ends_early = |it: &Pass<'_>| it.drops_noise;
    let stops_between = continuations.iter().rev().skip(1).chain([pass]).any(ends_early);
    if !is_whole
        || steps.is_some_and(|steps| steps.end < steps.total)
        || stops_between && !continuations.is_empty()
    {
        recipe.warn(messages::import_partial_schedule());
    }
    recipe.warn_of(differences, messages::import_passes_differ);
}
