//! Reads a sampler node, with its guider, noise, schedule and prompts.
//!
//! Source: ComfyUI 0.33.0, `comfy/samplers.py` and `comfy_extras/nodes_custom_sampler.py`.

use super::super::recipe::{is_true, number_of, text_of, whole_of};
use super::graph::{Graph, Node};
use super::model::{self, Model};

const SAMPLERS: [&str; 4] =
    ["KSampler", "KSamplerAdvanced", "SamplerCustom", "SamplerCustomAdvanced"];

/// What one sampler does.
pub(super) struct Pass<'a> {
    pub(super) seed: Option<u64>,
    /// No unknown node has computed the seed.
    pub(super) is_seed_exact: bool,
    pub(super) adds_noise: bool,
    /// Its last step removes all noise, even before the end of the schedule.
    pub(super) drops_noise: bool,
    pub(super) sampler: Option<String>,
    pub(super) scheduler: Option<String>,
    pub(super) steps: Option<Steps>,
    pub(super) cfg_scale: Option<f64>,
    pub(super) prompt: Conditioning,
    /// Empty without guidance.
    pub(super) negative: Conditioning,
    pub(super) model: Model<'a>,
}

/// The part of a schedule that a sampler runs.
#[derive(Clone, Copy)]
pub(super) struct Steps {
    pub(super) total: u64,
    pub(super) start: u64,
    pub(super) end: u64,
    /// As the node has it; 1 if it has none.
    denoise: f64,
}

/// An encoded prompt.
#[derive(Default, PartialEq)]
pub(super) struct Conditioning {
    pub(super) text: Option<String>,
    pub(super) is_zeroed: bool,
    /// No unknown node has computed or encoded the text.
    pub(super) is_exact: bool,
    /// The LoRAs of its text encoder.
    pub(super) loras: Vec<(String, f64)>,
}

impl Steps {
    /// The last `steps` of a schedule of `steps / denoise`.
    fn new(steps: u64, denoise: f64) -> Steps {
        let total = if denoise > 0.9999 { steps } else { (steps as f64 / denoise) as u64 };
        let total = total.max(steps);
        Steps { total, start: total - steps, end: total, denoise }
    }

    /// Keeps the steps from `start` to `end`, counted from the first one that runs.
    fn within(self, start: u64, end: u64) -> Steps {
        let at = |offset: u64| self.start.saturating_add(offset).min(self.end);
        Steps { start: at(start.min(end)), end: at(end), ..self }
    }

    /// The number of steps from the first one that runs to the end of the schedule.
    pub(super) fn count(self) -> u64 {
        self.total - self.start
    }

    /// Returns a `denoise` with which [`Steps::count`] steps have this schedule.
    pub(super) fn denoise(self) -> f64 {
        if Steps::new(self.count(), self.denoise).total == self.total {
            return self.denoise;
        }
        let (count, total) = (self.count() as f64, self.total as f64);
        // Half a step more, so that rounding cannot shorten the schedule.
        (count / (total + 0.5) * 1e6).round() / 1e6
    }
}

/// Whether a node denoises a latent image.
pub(super) fn is_sampler(node: Node<'_>) -> bool {
    node.is_linked("latent_image") && (node.is_linked("positive") || node.is_linked("guider"))
}

/// Whether a sampler adds noise. Otherwise it takes up where the previous one stopped.
pub(super) fn adds_noise<'a>(graph: &Graph<'a>, node: Node<'a>) -> bool {
    graph.value(node, "add_noise").is_none_or(|flag| flag != "disable" && is_true(&flag))
        && graph.source(node, "noise").is_none_or(|noise| noise.class != "DisableNoise")
}

/// Reads a sampler. An unknown one is read by the names of the built-in ones' inputs.
pub(super) fn read<'a>(graph: &Graph<'a>, node: Node<'a>) -> Pass<'a> {
    graph.understand_if(node, &SAMPLERS);
    let part = |input: &str, classes: &[&str]| {
        let source = graph.source(node, input);
        source.inspect(|source| _ = graph.understand_if(*source, classes)).unwrap_or(node)
    };
    let guider = part("guider", &["BasicGuider", "CFGGuider"]);
    let noise = part("noise", &["RandomNoise", "DisableNoise"]);
    let leftover = graph.value(node, "return_with_leftover_noise");
    let cfg_scale = graph.setting(guider, "cfg", number_of);
    let negative = if cfg_scale.is_some_and(|scale| scale != 1.0) {
        conditioning(graph, guider, "negative")
    } else {
        graph.ignore(guider, "negative");
        Conditioning::default()
    };
    let (steps, scheduler, schedule) = schedule(graph, node);
    let mut model = model::read(graph, guider);
    if schedule.id != node.id && schedule.is_linked("model") {
        model.shift = model::read(graph, schedule).shift;
    }
    let seed = if noise.has("seed") { "seed" } else { "noise_seed" };
    Pass {
        seed: graph.setting(noise, seed, whole_of),
        is_seed_exact: graph.exact(noise, seed).is_some_and(|seed| seed.is_u64()),
        adds_noise: adds_noise(graph, node),
        drops_noise: leftover.is_some_and(|leftover| leftover == "disable"),
        sampler: graph.setting(part("sampler", &["KSamplerSelect"]), "sampler_name", text_of),
        scheduler,
        steps,
        cfg_scale,
        prompt: conditioning(graph, guider, "positive"),
        negative,
        model,
    }
}

/// Returns a sampler's steps, the name of its schedule, and the node that computes it.
fn schedule<'a>(graph: &Graph<'a>, sampler: Node<'a>) -> (Option<Steps>, Option<String>, Node<'a>) {
    let nodes = graph.chain(Some(sampler), &["sigmas"]);
    let node = nodes.last().copied().unwrap_or(sampler);
    let whole = |node, input: &str| graph.setting(node, input, whole_of);
    let number = |input: &str| graph.setting(node, input, number_of);
    let mut steps = whole(node, "steps").map(|it| Steps::new(it, number("denoise").unwrap_or(1.0)));
    for split in nodes.iter().rev().filter(|it| graph.understand_if(**it, &["SplitSigmas"])) {
        let at = whole(*split, "step").unwrap_or(0);
        let (start, end) = if split.slot == 0 { (0, at) } else { (at, u64::MAX) };
        steps = steps.map(|steps| steps.within(start, end));
    }
    let (start, end) = (whole(sampler, "start_at_step"), whole(sampler, "end_at_step"));
    let steps = steps.map(|steps| steps.within(start.unwrap_or(0), end.unwrap_or(u64::MAX)));
    let beta = match (node.class, number("alpha"), number("beta")) {
        ("BetaSamplingScheduler", Some(0.6), Some(0.6)) => Some("beta".to_owned()),
        ("BetaSamplingScheduler", Some(0.5), Some(0.7)) => Some("beta57".to_owned()),
        _ => None,
    };
    if beta.is_some() || node.class == "BasicScheduler" {
        graph.understand(node);
    }
    (steps, beta.or_else(|| graph.setting(node, "scheduler", text_of)), node)
}

/// Follows a guider's input `positive` or `negative` to its text.
fn conditioning<'a>(graph: &Graph<'a>, guider: Node<'a>, side: &str) -> Conditioning {
    let inputs = [side, "conditioning", "conditioning_to", "conditioning_1"];
    let mut found = Conditioning::default();
    for node in graph.chain(Some(guider), &inputs).into_iter().skip(1) {
        if graph.understand_if(node, &["ConditioningZeroOut"]) {
            graph.ignore(node, "conditioning");
            return Conditioning { is_zeroed: true, is_exact: true, ..found };
        }
        if let Some(input) = ["text", "prompt", "user_prompt"].into_iter().find(|it| node.has(it)) {
            let is_known = graph.understand_if(node, &["CLIPTextEncode"]);
            found.is_exact = is_known && graph.exact(node, input).is_some();
            found.text = graph.setting(node, input, |text| text.as_str().map(str::to_owned));
            found.loras = model::clip_loras(graph, node);
            break;
        }
    }
    found
}

impl Pass<'_> {
    /// Lists the settings that a job has once, and in which another pass differs.
    pub(super) fn differences(&self, other: &Pass<'_>) -> Vec<&'static str> {
        let settings = [
            ("prompt", self.prompt == other.prompt),
            ("negative prompt", self.negative == other.negative),
            ("CFG scale", self.cfg_scale.unwrap_or(1.0) == other.cfg_scale.unwrap_or(1.0)),
            ("model", self.model.name == other.model.name),
            ("LoRAs", self.model.loras == other.model.loras),
            ("shift", self.model.shift == other.model.shift),
        ];
        settings.into_iter().filter(|(_, is_same)| !is_same).map(|(name, _)| name).collect()
    }
}
