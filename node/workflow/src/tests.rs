use super::*;
use proptest::prelude::*;
use serde_json::{Value, json};

const GRAPH: &str = r#"{"9":{"inputs":{"z":1.10,"seed":18446744073709551616123,"a":["3",0]},"class_type":"Save","_meta":{"title":"é"}},"3":{"inputs":{"text":"a \"NaN\" cat"},"class_type":"Text"}}"#;

fn stored(bytes: &[u8]) -> Result<String, WorkflowError> {
    let bytes = Request::parse(bytes)?.into_stored()?;
    Ok(String::from_utf8(bytes).expect("it is JSON"))
}

fn refusal(text: &str) -> String {
    stored(text.as_bytes()).expect_err("it is refused").to_string()
}

#[test]
fn a_graph_keeps_its_order_and_its_digits_however_it_was_saved() {
    let expected = Ok(format!(r#"{{"prompt":{GRAPH},"extra_data":{{}}}}"#));
    let utf16 = |order: fn(u16) -> [u8; 2]| {
        Vec::from_iter(format!("\u{feff}{GRAPH}").encode_utf16().flat_map(order))
    };
    for saved in [
        GRAPH.into(),
        format!("\u{feff}{GRAPH}\r\n").into(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
        format!(r#"{{"prompt":{GRAPH},"client_id":"c","prompt_id":null}}"#).into(),
        GRAPH.replace(r#""Text""#, r#""Text", "is_changed": [NaN]"#).into(),
    ] {
        assert_eq!(stored(&saved), expected);
    }
}

#[test]
fn credentials_are_not_stored_and_unknown_fields_are_named() {
    let body = format!(
        r#"{{"prompt":{GRAPH},"front":true,"extra_data":{{"api_key_comfy_org":"secret","x":1}}}}"#
    );
    let request = Request::parse(body.as_bytes()).expect("it is valid");
    assert_eq!(request.removed_credentials, ["api_key_comfy_org"]);
    assert_eq!(request.unknown_fields, ["front"]);
    assert!(stored(body.as_bytes()).expect("it is valid").ends_with(r#""extra_data":{"x":1}}"#));
}

#[test]
fn a_refusal_names_its_cause() {
    let node = |inputs: &str| format!(r#"{{"class_type":"A","inputs":{{{inputs}}}}}"#);
    let many = Vec::from_iter((0..=NODES_MAX).map(|id| format!(r#""{id}":{}"#, node(""))));
    let files = (0..=INPUT_FILES_MAX).map(|it| format!(r#""{it}":"{it:064x}-{it:016x}.png""#));
    for (text, expected) in [
        (r#"{"nodes":[],"links":[],"version":0.4}"#.to_owned(), "Export (API)"),
        (r#"{"prompt":{"nodes":[]}}"#.to_owned(), "Export (API)"),
        (r#"{"client_id":"c"}"#.to_owned(), "no nodes"),
        (r#"{"prompt":"a cat"}"#.to_owned(), "prompt: invalid type"),
        (r#"{"1":{"inputs":{}}}"#.to_owned(), "node \"1\" is not valid: it has no class_type"),
        (format!(r#"{{"1":{0},"1":{0}}}"#, node("")), "\"1\" occurs twice"),
        (format!(r#"{{"1":{}}}"#, node(r#""cfg":NaN"#)), "line 1 column"),
        (format!(r#"{{"1":{},"2":{}}}"#, node(r#""a":["2",0]"#), node(r#""a":["1",0]"#)), "cycle"),
        (format!("{{{}}}", many.join(",")), "4096 nodes"),
        (format!(r#"{{"1":{}}}"#, node(&Vec::from_iter(files).join(","))), "64 input files"),
        ("[".repeat(100_000), "64 levels of nesting"),
        (format!("[{}0]", "0,".repeat(600_000)), "500000 values"),
        (" ".repeat(REQUEST_BYTES_MAX + 1), "8388608 bytes"),
    ] {
        let got = refusal(&text);
        assert!(got.contains(expected), "{got}");
    }
}

#[test]
fn the_summary_is_the_positive_prompt() {
    let text = |text: &str| json!({ "class_type": "CLIPTextEncode", "inputs": { "text": text } });
    let sampler = json!({ "class_type": "K", "inputs": { "negative": ["2", 0] } });
    let graph = json!({ "1": text("a cat"), "2": text("blurry, ugly, noisy"), "3": sampler });
    let request = Request::parse(graph.to_string().as_bytes()).expect("it is valid");
    assert_eq!(request.graph.summary(), "a cat");
}

#[test]
fn an_input_name_has_no_part_of_a_path() {
    let name = |file: &str| InputName::new("a".repeat(64), 7, file, b"\x89PNG\r\n\x1a\n");
    assert_eq!(name("Photo.JPG").extension, "jpg");
    assert_eq!(name("a./../b").extension, "png");
    assert_eq!(InputName::parse(&format!("{} [input]", name("a.png"))), Some(name("a.png")));
    assert_eq!(InputName::parse(&format!("{}/x", name("a.png"))), None);
    assert_eq!(InputName::parse(&name("a.png").file_name()), None);
}

#[test]
fn what_a_browser_would_run_has_no_media_type() {
    let types = ["<svg xmlns='http://www.w3.org/2000/svg'/>", "<!DOCTYPE html><script>", "%PDF-1"];
    assert_eq!(types.map(|it| media::media_type(it.as_bytes())), [media::UNKNOWN; 3]);
    assert_eq!(media::media_type(b"\0\0\0\x20ftypisom\0\0\x02\0"), "video/mp4");
}

#[test]
fn a_manifest_lists_saved_files_first_and_keeps_other_outputs() {
    let file = |name: &str, kind: &str| json!({ "filename": name, "subfolder": "s", "type": kind });
    let outputs = json!({
        "1": { "images": [file("p.png", "temp"), file("i.png", "input")] },
        "2": { "gifs": [{ "filename": "v.mp4", "fullpath": "/srv/v.mp4", "frame_rate": 8 }] },
        "3": { "text": ["hello"] },
    });
    let manifest =
        Manifest::of(serde_json::from_value(outputs).expect("an object")).expect("small");
    let manifest = Manifest::parse(&manifest.to_bytes().expect("small")).expect("it is valid");
    let names = Vec::from_iter(manifest.files.iter().map(|file| &*file.filename));
    assert_eq!(names, ["v.mp4", "p.png"]);
    let named = json!(manifest.outputs_at(|index, _| [index.to_string(), String::new()]));
    let video = json!({ "filename": "0", "subfolder": "", "type": "output", "frame_rate": 8 });
    assert_eq!((&named["2"]["gifs"][0], &named["3"]), (&video, &json!({ "text": ["hello"] })));
    assert_eq!(named["1"]["images"][0]["filename"], "1");
    let many = |count| {
        let outputs = json!({ "1": { "images": vec![file("a.png", "output"); count] } });
        Manifest::of(serde_json::from_value(outputs).expect("an object"))
    };
    assert!(many(FILES_MAX + 1).expect("it can be packed").to_bytes().is_err());
    assert!(many(packing::RESULT_FILES_MAX + 1).is_err());
}

#[test]
fn a_packed_file_lies_within_the_parts_and_no_older_reader_takes_a_part_for_it() {
    let outputs = json!({ "1": { "images": [{ "filename": "a.mp4" }] } });
    let mut manifest =
        Manifest::of(serde_json::from_value(outputs).expect("an object")).expect("small");
    let part = packing::PART_BYTES;
    let mut hasher = blake3::Hasher::new();
    let file =
        packing::PackedFile::new(manifest.files[0].clone(), part - 2, b"", hasher.update(b"12345"));
    assert_eq!(file.pieces(1..4), [(0, part as usize - 1..part as usize), (1, 0..2)]);

    let mut short = manifest.clone();
    short.pack(vec![file.clone()], 1);
    assert!(Manifest::parse(&short.to_bytes().expect("small")).is_err());

    manifest.pack(vec![file], 2);
    assert_eq!(Manifest::parse(&manifest.to_bytes().expect("small")).as_ref(), Ok(&manifest));
    assert_eq!(json!(manifest.outputs), json!({ "1": { "images": [{ "packed": 0 }] } }));
}

#[test]
fn only_models_and_the_inputs_of_built_in_nodes_are_judged() {
    let errors = |module: &str, inputs: Value| {
        let required = json!({
            "model": [["a.safetensors"]], "sampler": ["COMBO", { "options": ["euler"] }],
            "image": [[], { "image_upload": true }], "steps": ["INT", { "min": 1, "max": 9 }],
            "more": ["COMFY_AUTOGROW_V3", {}],
        });
        let class = json!({ "python_module": module, "output_node": true, "input": { "required": required } });
        let graph = json!({ "1": { "class_type": "Any", "inputs": inputs } });
        let request = Request::parse(graph.to_string().as_bytes()).expect("a graph");
        let verdict = validation::validate(&request, |_| Some(class.clone()));
        assert_eq!(verdict.error.is_some(), !verdict.node_errors.is_empty());
        let errors = verdict.node_errors.values().flat_map(|it| it["errors"].as_array()).flatten();
        let mut inputs =
            Vec::from_iter(errors.map(|it| it["extra_info"]["input_name"].to_string()));
        inputs.sort();
        inputs.join(" ").replace('"', "")
    };

    let right =
        json!({ "model": "a.safetensors", "sampler": "euler", "image": "x.png", "steps": 9.5 });
    assert_eq!(errors("nodes", right), "");
    let wrong = json!({ "model": "b.safetensors", "sampler": "other", "steps": 10 });
    assert_eq!(errors("nodes", wrong.clone()), "image model sampler steps");
    assert_eq!(errors("comfy_extras.any", wrong.clone()), "image model steps");
    assert_eq!(errors("custom_nodes.any", wrong), "model");
}

#[test]
fn a_manifest_cannot_multiply_a_long_text_through_its_references() {
    let parse = |kind: &str| {
        let file = json!({ "node": "1", "filename": "a", "subfolder": "", "type": kind });
        let outputs = json!({ "1": { "images": vec![json!({ "artifact": 0 }); 30_000] } });
        Manifest::parse(json!({ "files": [file], "outputs": outputs }).to_string().as_bytes())
    };
    assert!(parse("temp").is_ok());
    assert!(parse(&"x".repeat(500_000)).is_err());
}

#[test]
fn pythons_numbers_become_null_outside_strings() {
    let text = json::without_non_finite(br#"["NaN\\",NaN,-Infinity,Infinity]"#);
    let value: Value = serde_json::from_slice(&text).expect("it is JSON");
    assert_eq!(value, json!(["NaN\\", null, null, null]));
}

proptest! {
    #[test]
    fn whatever_is_accepted_is_stored_unchanged_by_a_second_reading(
        edits in prop::collection::vec((0..GRAPH.len(), any::<u8>()), 0..4),
    ) {
        let mut bytes = GRAPH.as_bytes().to_vec();
        edits.into_iter().for_each(|(at, byte)| bytes[at] = byte);
        if let Ok(first) = stored(&bytes) {
            prop_assert_eq!(stored(first.as_bytes()), Ok(first));
        }
    }
}
