//! Follows an image back from the node that saved it, through samplers and resizes, to its origin.

use super::super::recipe::{Size, number_of, size_of, text_of, whole_of};
use super::graph::{Graph, Node};
use super::model::SCALERS;
use super::pass::{self, Pass, is_sampler};
use serde_json::Value;

/// The inputs by which nodes take the image that they change.
const IMAGE_INPUTS: [&str; 9] = [
    "latent_image",
    "samples",
    "latent",
    "pixels",
    "images",
    "image",
    "source",
    "image1",
    "anything",
];
const EMPTY_LATENTS: [&str; 2] = ["EmptySD3LatentImage", "EmptyLatentImage"];
const LATENT_SCALERS: [&str; 2] = ["LatentUpscale", "LatentUpscaleBy"];
/// The pixels that one latent stands for, along a side.
const LATENT_PIXELS: u32 = 8;
/// A job has a first pass and an upscale.
const STAGES_MAX: usize = 2;

/// The nodes that an image passed through.
pub(super) struct Path<'a> {
    /// From its origin to the output.
    pub(super) nodes: Vec<Node<'a>>,
    /// At most [`STAGES_MAX`].
    pub(super) stages: Vec<Stage<'a>>,
    /// The size of the saved image, if the graph determines it.
    pub(super) size: Option<Size>,
}

/// One run of a schedule, which several samplers may share.
pub(super) struct Stage<'a> {
    pub(super) pass: Pass<'a>,
    /// The samplers that continue it.
    pub(super) continuations: Vec<Pass<'a>>,
    pub(super) input: Input,
}

/// What a stage starts from.
#[derive(Default)]
pub(super) struct Input {
    pub(super) size: Option<Size>,
    /// How much it was enlarged since the previous stage, if the graph determines it.
    pub(super) scale: Option<f64>,
    /// It was encoded from pixels.
    pub(super) is_encoded: bool,
    pub(super) is_latent_scaled: bool,
    pub(super) has_mask: bool,
    pub(super) mask_channel: Option<String>,
    /// The ways in which its pixels were scaled, except Lanczos.
    pub(super) upscalers: Vec<String>,
    pub(super) batch_size: u64,
}

/// Reads the path that ends in `output`.
pub(super) fn read<'a>(graph: &Graph<'a>, output: Node<'a>) -> Path<'a> {
    let mut nodes = graph.chain(Some(output), &IMAGE_INPUTS);
    if !nodes.iter().any(|node| is_sampler(*node)) {
        // An unknown node has an input of another name.
        let sampler = graph.upstream(output).into_iter().find(|node| is_sampler(*node));
        nodes = graph.chain(sampler, &IMAGE_INPUTS);
    }
    nodes.reverse();
    let last = nodes.iter().rposition(|node| is_sampler(*node)).unwrap_or(0);
    let mut stages = Vec::<Stage<'a>>::new();
    let (mut input, mut follows_sampler) = (Input { scale: Some(1.0), ..Input::default() }, false);
    for (at, &node) in nodes.iter().enumerate() {
        graph.understand_if(node, &["VAEDecode"]);
        let is_full = stages.len() == STAGES_MAX;
        if !is_sampler(node) {
            if at < last && !is_full {
                input.prepare(graph, node, stages.is_empty());
            }
            input.resize(graph, node);
        } else if let Some(stage) = stages.last_mut().filter(|_| follows_sampler)
            && !pass::adds_noise(graph, node)
        {
            stage.continuations.push(pass::read(graph, node));
        } else if !is_full {
            let next = Input { size: input.size, scale: Some(1.0), ..Input::default() };
            let input = std::mem::replace(&mut input, next);
            stages.push(Stage { pass: pass::read(graph, node), continuations: Vec::new(), input });
        } else {
            follows_sampler = false;
            continue;
        }
        follows_sampler = is_sampler(node);
    }
    Path { nodes, stages, size: input.size }
}

impl Input {
    /// Notes what a node does to the input of the next sampler.
    fn prepare<'a>(&mut self, graph: &Graph<'a>, node: Node<'a>, is_first: bool) {
        let text = |node, input: &str| graph.value(node, input).as_ref().and_then(text_of);
        graph.understand_if(node, &["VAEEncode"]);
        graph.understand_if(node, &EMPTY_LATENTS);
        self.is_encoded |= node.is_linked("pixels");
        self.is_latent_scaled |= graph.understand_if(node, &LATENT_SCALERS);
        self.batch_size = graph.setting(node, "batch_size", whole_of).unwrap_or(self.batch_size);
        if is_first && node.is_linked("mask") && (node.has("samples") || node.has("pixels")) {
            graph.understand_if(node, &["SetLatentNoiseMask"]);
            self.has_mask = true;
            self.mask_channel = super::mask::channel(graph, node);
        }
        if graph.understand_if(node, &SCALERS) {
            self.upscalers.extend(text(node, "upscale_method").filter(|name| name != "lanczos"));
        }
        if graph.understand_if(node, &["ImageUpscaleWithModel"]) {
            let name = graph.source(node, "upscale_model").and_then(|it| text(it, "model_name"));
            self.upscalers.push(name.unwrap_or_else(|| node.class.to_owned()));
        }
    }

    /// Applies a node to the size. An unknown node is taken to keep it.
    fn resize<'a>(&mut self, graph: &Graph<'a>, node: Node<'a>) {
        let value = |input: &'static str| {
            // Where the graph does not tell, the image has the size.
            graph.ignore(node, input);
            graph.exact(node, input).unwrap_or(Value::Null)
        };
        let scaled = |size: Option<Size>, factor: Option<f64>, multiple: u32| -> Option<Size> {
            let ((width, height), factor) = size.zip(factor)?;
            let side =
                |side: u32| (f64::from(side) * factor / f64::from(multiple)).round_ties_even();
            Some([width, height].map(|it| (side(it) as u32).saturating_mul(multiple)).into())
        };
        let cropped = |size: Option<Size>| -> Option<Size> {
            size.map(|(width, height)| [width, height].map(|it| it - it % LATENT_PIXELS).into())
        };
        let mut factor = None;
        self.size = match node.class {
            "EmptySD3LatentImage" | "EmptyLatentImage" | "LatentUpscale" => {
                cropped(size_of(&value("width"), &value("height")))
            }
            "ImageScale" => size_of(&value("width"), &value("height")),
            "ImageScaleBy" | "LatentUpscaleBy" => {
                factor = number_of(&value("scale_by"));
                let multiple = if node.class == "ImageScaleBy" { 1 } else { LATENT_PIXELS };
                scaled(self.size, factor, multiple)
            }
            "ImageScaleToTotalPixels" => {
                let pixels = number_of(&value("megapixels")).map(|it| it * 1024.0 * 1024.0);
                let own = self.size.map(|(width, height)| f64::from(width) * f64::from(height));
                let multiple = whole_of(&value("resolution_steps")).unwrap_or(1).clamp(1, 256);
                scaled(self.size, pixels.zip(own).map(|it| (it.0 / it.1).sqrt()), multiple as u32)
            }
            "ImageUpscaleWithModel" => None,
            _ => {
                factor = Some(1.0);
                if node.is_linked("pixels") { cropped(self.size) } else { self.size }
            }
        };
        self.scale = self.scale.zip(factor).map(|(scale, factor)| scale * factor);
    }
}
