//! Finds the inputs of a graph that a user names, and changes their values.
//!
//! Ids, titles and the names of inputs may all contain dots, so an address is compared, not split.

use std::fmt;

use atelier_workflow::json::raw;
use atelier_workflow::media::extension_of_name;
use atelier_workflow::{Graph, Node};
use serde_json::value::RawValue;
use serde_json::{Number, Value};

/// Candidates that an error lists; more are counted.
const CANDIDATES_MAX: usize = 40;

/// One input of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) node: String,
    pub(super) input: String,
}

impl Place {
    fn new(node: &Node, input: &str) -> Self {
        Self { node: node.id.clone(), input: input.to_owned() }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}.{}", self.node, self.input)
    }
}

/// Finds the input at `NODE.INPUT`.
pub(super) fn find(graph: &Graph, address: &str) -> Result<Place, String> {
    let named = named(graph, address);
    let exists = |(node, input): &&(&Node, &str)| node.inputs.get(input).is_some();
    let place = |(node, input): &(&Node, &str)| Place::new(node, input);
    let mut found = Vec::from_iter(named.iter().filter(exists).map(place));
    if found.iter().any(|place| place.to_string() == address) {
        // An id goes before a title.
        found.retain(|place| place.to_string() == address);
    }
    match (&found[..], named.first()) {
        ([place], _) => Ok(place.clone()),
        ([], Some((node, input))) => Err(format!(
            "node {} ({}) has no input {input:?}; its inputs are {}",
            node.id,
            label(node),
            listed(node.inputs.0.iter().map(|(name, _)| name))
        )),
        ([], None) => Err(no_node(graph, address)),
        _ => Err(format!("{address:?} is ambiguous; use one of {}", listed(found.iter()))),
    }
}

/// Finds the string inputs whose value is `target`, or else the one at that address.
pub(super) fn of_file(graph: &Graph, target: &str) -> Result<Vec<Place>, String> {
    let mut strings = Vec::new();
    for node in graph.nodes() {
        strings.extend(node.strings().map(|(input, text)| (Place::new(node, input), text)));
    }
    let equal = strings.iter().filter(|(_, text)| text == target);
    let equal = Vec::from_iter(equal.map(|(place, _)| place.clone()));
    if !equal.is_empty() {
        return Ok(equal);
    }
    // `1.png` is likelier a file than an input of node 1.
    if named(graph, target).iter().any(|(node, input)| node.inputs.get(input).is_some()) {
        let place = find(graph, target)?;
        return match strings.iter().any(|(string, _)| *string == place) {
            true => Ok(vec![place]),
            false => Err(format!("{place} is not a string, so it cannot name a file")),
        };
    }
    if strings.iter().any(|(_, text)| is_file_name(text)) {
        strings.retain(|(_, text)| is_file_name(text));
    }
    let candidate = |(place, text): &(Place, String)| format!("{place} = {:?}", cut(text));
    Err(format!(
        "no input of the workflow has the value or the address {target:?}; the candidates are {}",
        listed(strings.iter().map(candidate))
    ))
}

/// Reads `text` as a value of the type that a place has, and puts it there.
pub(super) fn set(graph: &mut Graph, place: &Place, text: &str) -> Result<(), String> {
    let inputs = graph.inputs_mut(&place.node).expect("the place was found");
    let old = inputs.get(&place.input).expect("the place was found").get();
    let json = RawValue::from_string(text.trim().to_owned()).ok();
    let expected = |what: &str| format!("{place}: expected {what}, got {:?}", cut(text));
    let new =
        match old.as_bytes()[0] {
            b'"' => raw(text),
            b'n' => json.unwrap_or_else(|| raw(text)),
            b't' | b'f' => {
                let flag = text.trim().to_lowercase().parse::<bool>();
                raw(&flag.map_err(|_| expected("true or false"))?)
            }
            b'{' => json.filter(|it| it.get().starts_with('{')).ok_or(expected("a JSON object"))?,
            b'[' => json.filter(|it| it.get().starts_with('[')).ok_or_else(|| {
                match serde_json::from_str::<(String, u64)>(old) {
                    Ok((id, _)) => {
                        format!("{place} is linked to node {id}; set an input of that node")
                    }
                    Err(_) => expected("a JSON array"),
                }
            })?,
            // The editor exports 8.0 as 8, so a whole number does not rule out a fraction.
            _ => {
                let number = json.filter(|it| it.get().parse::<Number>().is_ok());
                number.ok_or(expected("a number such as 7 or 0.5"))?
            }
        };
    inputs.insert(&place.input, new);
    Ok(())
}

/// Returns a node's title, or else its class.
pub(super) fn label(node: &Node) -> String {
    cut(&title(node).unwrap_or_else(|| node.class_type.clone()))
}

fn title(node: &Node) -> Option<String> {
    let meta: Value = serde_json::from_str(node.rest.get("_meta")?.get()).ok()?;
    meta["title"].as_str().map(str::to_owned)
}

/// Lists the nodes whose id or title begins an address, each with the rest of the address.
fn named<'a>(graph: &'a Graph, address: &'a str) -> Vec<(&'a Node, &'a str)> {
    let rest = |name: &str| address.strip_prefix(name)?.strip_prefix('.');
    let mut named = Vec::new();
    for node in graph.nodes() {
        let by_title = title(node).filter(|title| *title != node.id).and_then(|it| rest(&it));
        named.extend([rest(&node.id), by_title].into_iter().flatten().map(|input| (node, input)));
    }
    named
}

fn no_node(graph: &Graph, address: &str) -> String {
    let input = address.rsplit('.').next().unwrap_or(address);
    let similar = graph.nodes().iter().filter(|node| node.inputs.get(input).is_some());
    let similar = Vec::from_iter(similar.map(|node| Place::new(node, input)));
    let nodes = listed(graph.nodes().iter().map(|node| format!("{} ({})", node.id, label(node))));
    let hint = match similar.is_empty() {
        true => String::new(),
        false => format!("; did you mean {}?", listed(similar.iter())),
    };
    format!("{address:?} is not NODE.INPUT of any node; the nodes are {nodes}{hint}")
}

fn is_file_name(text: &str) -> bool {
    // The editor may add the folder, as in `mask.png [input]`.
    extension_of_name(text.rsplit_once(" [").map_or(text, |(name, _)| name)).is_some()
}

fn listed(items: impl ExactSizeIterator<Item = impl fmt::Display>) -> String {
    let count = items.len();
    let shown = Vec::from_iter(items.take(CANDIDATES_MAX).map(|item| item.to_string())).join(", ");
    match count {
        0 => "none".to_owned(),
        1..=CANDIDATES_MAX => shown,
        _ => format!("{shown} and {} more", count - CANDIDATES_MAX),
    }
}

fn cut(text: &str) -> String {
    format!("{text:.100}")
}
