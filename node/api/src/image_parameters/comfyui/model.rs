//! Reads what lies between a model's loader and its user: LoRAs, a shift and a ControlNet.

use super::super::recipe::{is_true, number_of, text_of, whole_of};
use super::graph::{Graph, Node};

/// The shift that ComfyUI uses for every Z-Image model unless a node sets one.
const SHIFT_DEFAULT: f64 = 3.0;
/// The work of one LoRA, whose tag may have hundreds of digits. Many nodes may share one stack.
const LORA_WORK: usize = 256;
const CONTROLNETS: [&str; 2] = ["QwenImageDiffsynthControlnet", "ZImageFunControlnet"];
/// Nodes that only scale an image.
pub(super) const SCALERS: [&str; 3] = ["ImageScale", "ImageScaleBy", "ImageScaleToTotalPixels"];

/// A patched model.
#[derive(Default)]
pub(super) struct Model<'a> {
    pub(super) name: Option<String>,
    pub(super) shift: f64,
    /// Names and weights, in the order in which they are applied.
    pub(super) loras: Vec<(String, f64)>,
    pub(super) control: Option<Control<'a>>,
}

/// A ControlNet and its input.
pub(super) struct Control<'a> {
    /// `NAME:SCALE`.
    pub(super) text: String,
    /// The node that its image comes from.
    pub(super) image: Option<Node<'a>>,
    /// The thresholds of the edge detector, from 0 to 1.
    pub(super) canny: Option<[Option<f64>; 2]>,
    pub(super) inpaints: bool,
    pub(super) mask_channel: Option<String>,
}

/// A LoRA with its weights for the transformer and for the text encoder.
struct Lora(String, f64, f64);

/// Reads the input `model` of a node.
pub(super) fn read<'a>(graph: &Graph<'a>, user: Node<'a>) -> Model<'a> {
    let mut model = Model { shift: SHIFT_DEFAULT, ..Model::default() };
    for node in graph.chain(graph.source(user, "model"), &["model"]).into_iter().rev() {
        let mut names = ["unet_name", "ckpt_name"].into_iter();
        model.name = names.find_map(|it| text_of(&graph.value(node, it)?)).or(model.name);
        model.shift = graph.setting(node, "shift", number_of).unwrap_or(model.shift);
        graph.understand_if(node, &["ModelSamplingAuraFlow"]);
        let loras = loras_of(graph, node).into_iter().filter(|lora| lora.1 != 0.0);
        model.loras.extend(loras.map(|Lora(name, weight, _)| (name, weight)));
        if model.control.is_none() && node.is_linked("model_patch") {
            model.control = control_of(graph, node);
        }
    }
    model
}

/// Lists the LoRAs of a text encoder's input `clip`, with their weights.
pub(super) fn clip_loras<'a>(graph: &Graph<'a>, encoder: Node<'a>) -> Vec<(String, f64)> {
    let nodes = graph.chain(graph.source(encoder, "clip"), &["clip"]).into_iter().rev();
    let loras = nodes.flat_map(|node| loras_of(graph, node)).filter(|lora| lora.2 != 0.0);
    loras.map(|Lora(name, _, weight)| (name, weight)).collect()
}

fn control_of<'a>(graph: &Graph<'a>, node: Node<'a>) -> Option<Control<'a>> {
    let name = graph.setting(graph.source(node, "model_patch")?, "name", text_of)?;
    let scale = graph.setting(node, "strength", number_of).unwrap_or(1.0);
    if graph.understand_if(node, &CONTROLNETS) && scale == 0.0 {
        graph.ignore(node, "image");
        return None;
    }
    let image = graph.source(node, "image");
    let mut canny = None;
    for step in graph.chain(image, &["image"]) {
        if canny.is_none() && graph.understand_if(step, &["Canny"]) {
            let threshold = |input| graph.setting(step, input, number_of);
            canny = Some(["low_threshold", "high_threshold"].map(threshold));
        } else if !graph.understand_if(step, &SCALERS) {
            break;
        }
    }
    let text = format!("{}:{scale}", name.trim_end_matches(".safetensors"));
    let inpaints = node.is_linked("inpaint_image");
    let mask_channel = inpaints.then(|| super::mask::channel(graph, node)).flatten();
    Some(Control { text, image, canny, inpaints, mask_channel })
}

/// Lists the LoRAs that a node applies, including those of a stack that it is given.
fn loras_of<'a>(graph: &Graph<'a>, node: Node<'a>) -> Vec<Lora> {
    let stacks = graph.chain(Some(node), &["lora_stack"]).into_iter().rev();
    let stacks = stacks.take_while(|node| graph.spend_on_inputs(*node).is_some());
    let loras = stacks.flat_map(|node| own_loras(graph, node)).filter(|lora| lora.0 != "None");
    loras.take_while(|_| graph.spend(LORA_WORK).is_some()).collect()
}

/// Source: ComfyUI's `nodes.py`, rgthree-comfy, Comfyroll and the Efficiency Nodes.
fn own_loras<'a>(graph: &Graph<'a>, node: Node<'a>) -> Vec<Lora> {
    let lora = |name: &str, model: &str, clip: &str| {
        let weight = |input: &str| graph.setting(node, input, number_of);
        let name = graph.setting(node, name, text_of)?;
        Some(Lora(name, weight(model).unwrap_or(1.0), weight(clip).unwrap_or(0.0)))
    };
    let numbered = |name: &str, model: &str, clip: &str, at: &str| {
        lora(&format!("{name}{at}"), &format!("{model}{at}"), &format!("{clip}{at}"))
    };
    let numbers =
        |name: &'static str| node.input_names().filter_map(move |it| it.strip_prefix(name));
    let is = |input: &str, text: &str| graph.value(node, input).is_some_and(|value| value == text);
    let loras = match node.class {
        "LoraLoader" | "LoraLoaderModelOnly" | "LoraLoader|pysssss" | "CR Apply LoRA Stack" => {
            lora("lora_name", "strength_model", "strength_clip").into_iter().collect()
        }
        "Power Lora Loader (rgthree)" => power_loras(graph, node),
        "Lora Loader Stack (rgthree)" => numbers("lora_")
            .filter_map(|at| numbered("lora_", "strength_", "strength_", at))
            .collect(),
        "CR LoRA Stack" => numbers("lora_name_")
            .filter(|at| is(&format!("switch_{at}"), "On"))
            .filter_map(|at| numbered("lora_name_", "model_weight_", "clip_weight_", at))
            .collect(),
        "LoRA Stacker" => {
            let count = graph.setting(node, "lora_count", whole_of).unwrap_or(0);
            let [model, clip] = match is("input_mode", "simple") {
                true => ["lora_wt_"; 2],
                false => ["model_str_", "clip_str_"],
            };
            numbers("lora_name_")
                .filter(|at| at.parse::<u64>().is_ok_and(|at| at <= count))
                .filter_map(|at| numbered("lora_name_", model, clip, at))
                .collect()
        }
        // Other loaders often have the inputs of the built-in one. They are reported too.
        _ => return lora("lora_name", "strength_model", "strength_clip").into_iter().collect(),
    };
    graph.understand(node);
    loras
}

fn power_loras<'a>(graph: &Graph<'a>, node: Node<'a>) -> Vec<Lora> {
    let lora = |input: &str| {
        let entry = &node.inputs[input];
        graph.spend(1 + entry["lora"].as_str().map_or(0, str::len))?;
        let weight = number_of(&entry["strength"]).filter(|_| is_true(&entry["on"]))?;
        Some(Lora(
            text_of(&entry["lora"])?,
            weight,
            number_of(&entry["strengthTwo"]).unwrap_or(weight),
        ))
    };
    node.input_names().filter_map(lora).collect()
}
