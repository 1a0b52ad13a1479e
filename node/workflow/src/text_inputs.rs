//! Finds the inputs of a graph that hold text, and so name no file that is read.

use crate::graph::{Graph, Node, linked_node};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// ComfyUI's node that passes its one line of text on.
const STRING_CLASS: &str = "PrimitiveString";

impl Graph {
    /// Lists the inputs that a catalog declares as text, each by its node's id and its name.
    /// `describe` returns the entry of `/object_info` for a class.
    ///
    /// Loaders take paths as `STRING` too. So a string is text only if it is multiline, belongs to an
    /// output node, as a file's prefix does, or is the value of a primitive that feeds only text.
    pub fn text_inputs(
        &self,
        describe: impl Fn(&str) -> Option<Value>,
    ) -> BTreeSet<(String, String)> {
        let classes = BTreeSet::from_iter(self.nodes().iter().map(|node| &*node.class_type));
        let classes = BTreeMap::from_iter(classes.into_iter().map(|it| (it, describe(it))));
        let is_text = |node: &Node, input: &str| {
            classes[&*node.class_type].as_ref().is_some_and(|class| is_declared_text(class, input))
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

fn is_declared_text(class: &Value, input: &str) -> bool {
    let mut declarations =
        ["required", "optional"].into_iter().map(|group| &class["input"][group][input]);
    declarations
        .any(|it| it[0] == "STRING" && (it[1]["multiline"] == true || class["output_node"] == true))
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
        });
        let node = |class, inputs| json!({ "class_type": class, "inputs": inputs });
        let graph = json!({
            "encode": node("Encode", json!({ "text": "a.png" })),
            "load": node("Load", json!({ "image_prompt": "a.png" })),
            "save": node("Save", json!({ "name": "a.png" })),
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
            ["encode", "save", "words"]
        );
    }
}
