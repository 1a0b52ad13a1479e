//! Finds the inputs of a graph that hold text, and so name no file that is read.

use crate::graph::{Graph, Node, is_model_file, linked_node};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// ComfyUI's node that passes its one line of text on.
const STRING_CLASS: &str = "PrimitiveString";

impl Graph {
    /// Lists the inputs that a catalog declares as text, each by its node's id and its name.
    /// `describe` returns the entry of `/object_info` for a class.
    ///
    /// Loaders take paths as `STRING` too. So a string is text only if it is multiline, belongs to an
    /// output node that gets another node's result, as a file's prefix does, or is the value of a
    /// primitive that feeds only text. A list's option is text unless the list may be one of uploads.
    pub fn text_inputs(
        &self,
        describe: impl Fn(&str) -> Option<Value>,
    ) -> BTreeSet<(String, String)> {
        let classes = BTreeSet::from_iter(self.nodes().iter().map(|node| &*node.class_type));
        let classes = BTreeMap::from_iter(classes.into_iter().map(|it| (it, describe(it))));
        let is_text = |node: &Node, input: &str| {
            classes[&*node.class_type]
                .as_ref()
                .is_some_and(|class| is_declared_text(class, node, input))
        };

        let mut feeds_only_text = BTreeMap::new();
        for node in self.nodes() {
            for (input, value) in &node.inputs.0 {
                let Some(source) = linked_node(value) else { continue };
                *feeds_only_text.entry(source).or_insert(true) &= is_text(node, input);
            }
        }

        let mut found = BTreeSet::new();
        for node in self.nodes() {
            let is_constant =
                node.class_type == STRING_CLASS && feeds_only_text.get(&node.id) == Some(&true);
            let texts = node.strings().filter(|(input, _)| is_constant || is_text(node, input));
            found.extend(texts.map(|(input, _)| (node.id.clone(), input.to_owned())));
        }
        found
    }
}

fn is_declared_text(class: &Value, node: &Node, input: &str) -> bool {
    let saves = || {
        class["output_node"] == true
            && node.inputs.0.iter().any(|(_, it)| linked_node(it).is_some())
    };
    let is_text = |declared: &Value| match declared[0] == "STRING" {
        true => declared[1]["multiline"] == true || saves(),
        false => {
            node.strings().any(|(name, text)| name == input && is_fixed_option(declared, &text))
        }
    };
    ["required", "optional"].into_iter().any(|group| is_text(&class["input"][group][input]))
}

/// Some loaders list the server's input files without a flag, but those have extensions.
fn is_fixed_option(declared: &Value, text: &str) -> bool {
    let options = declared[0].as_array().or(declared[1]["options"].as_array());
    let mut flags = declared[1].as_object().into_iter().flatten();
    options.is_some_and(|options| options.iter().any(|option| option == text))
        && !flags.any(|(flag, _)| flag.ends_with("upload"))
        && (!text.contains('.') || is_model_file(text))
}

#[cfg(test)]
mod tests {
    use crate::Request;
    use serde_json::json;

    #[test]
    fn only_the_catalog_makes_an_input_text() {
        let inputs = |inputs| json!({ "input": { "required": inputs } });
        let catalog = json!({
            "Encode": inputs(json!({ "text": ["STRING", { "multiline": true }] })),
            "Load": inputs(json!({ "image_prompt": ["STRING", {}] })),
            "PrimitiveString": inputs(json!({ "value": ["STRING", { "multiline": false }] })),
            "Save": { "input": { "optional": { "name": ["STRING"] } }, "output_node": true },
            "Scale": inputs(json!({ "crop": [["center"]], "video": [["a.mp4"]] })),
            "Upload": inputs(json!({ "image": [["center"], { "image_upload": true }] })),
        });
        let node = |class, inputs| json!({ "class_type": class, "inputs": inputs });
        let graph = json!({
            "encode": node("Encode", json!({ "text": "a.png" })),
            "load": node("Load", json!({ "image_prompt": "a.png" })),
            "save": node("Save", json!({ "name": "a.png", "images": ["load", 0] })),
            "shown loader": node("Save", json!({ "name": "a.png" })),
            "option": node("Scale", json!({ "crop": "center" })),
            "listed file": node("Scale", json!({ "video": "a.mp4" })),
            "listed upload": node("Upload", json!({ "image": "center" })),
            "unknown": node("Custom", json!({ "text": "a.png" })),
            "words": node("PrimitiveString", json!({ "value": "a.png" })),
            "path": node("PrimitiveString", json!({ "value": "a.png" })),
            "1": node("Encode", json!({ "text": ["words", 0] })),
            "2": node("Encode", json!({ "text": ["path", 0] })),
            "3": node("Load", json!({ "image_prompt": ["path", 0] })),
        });
        let graph = Request::parse(graph.to_string().as_bytes()).expect("valid").graph;

        let found = graph.text_inputs(|class| catalog.get(class).cloned());

        assert_eq!(
            Vec::from_iter(found.iter().map(|(node, _)| &**node)),
            ["encode", "option", "save", "words"]
        );
    }
}
