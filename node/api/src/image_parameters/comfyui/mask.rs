//! Finds what selects in the file from which a graph loads its mask.
//!
//! Source: ComfyUI `nodes.py`, `LoadImage` and `LoadImageMask`, whose mask is one minus the alpha.

use super::super::recipe::text_of;
use super::graph::{Graph, Node};

/// Returns the `mask_channel` of a node's input `mask`; `None` if no option reads it that way.
pub(super) fn channel<'a>(graph: &Graph<'a>, node: Node<'a>) -> Option<String> {
    let nodes = graph.chain(graph.source(node, "mask"), &["mask"]);
    let origin = *nodes.last()?;
    let channel = graph.value(origin, "channel").as_ref().and_then(text_of).unwrap_or_default();
    let inverters = || nodes.iter().filter(|node| node.class == "InvertMask");

    let channel = match (origin.class, channel.as_str(), inverters().count() % 2 == 1) {
        ("LoadImage" | "LoadImageOutput" | "LoadImageMask", "" | "alpha", is_inverted) => {
            if is_inverted {
                "opacity"
            } else {
                "transparency"
            }
        }
        ("LoadImageMask" | "ImageToMask", color @ ("red" | "green" | "blue"), false) => color,
        _ => return None,
    };
    inverters().chain([&origin]).for_each(|node| graph.understand(*node));
    Some(channel.to_owned())
}
