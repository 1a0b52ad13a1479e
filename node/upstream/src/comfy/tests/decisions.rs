//! What follows from a server's responses, without a server.

use super::*;
use crate::comfy::client::{Queued, parse_queue};
use crate::comfy::events::{Progress, Signals};
use crate::comfy::excerpt::excerpt;
use crate::comfy::fetch::is_foreign;
use crate::comfy::files::{self, ABANDONED_AFTER, Which, Written};
use crate::comfy::prompt::{Classes, Prompt, is_id, random_id};
use crate::comfy::readiness::class_of;
use crate::comfy::validation::judge;
use crate::comfy::{catalog, history};
use atelier_engine::port::Preview;
use atelier_engine::port::Symptom;
use atelier_workflow::OutputFile;
use atelier_workflow::json::Object;
use futures_util::FutureExt;
use image::{ImageFormat, RgbImage};
use reqwest::StatusCode;
use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::time::SystemTime;

fn classes() -> Classes {
    [("2".to_owned(), "Loader".to_owned())].into()
}

fn verdict(status: u16, body: &[u8]) -> String {
    match judge(StatusCode::from_u16(status).expect("a status"), body, &classes()) {
        Ok(warnings) if warnings.is_empty() => "run".to_owned(),
        Ok(warnings) => format!("warn: {}", warnings[0].message),
        Err(error) if error.cause == Cause::Capacity => format!("decline: {error}"),
        Err(error) if error.is_final => format!("refuse: {error}"),
        Err(error) => format!("fail: {error}"),
    }
}

#[test]
fn of_the_recorded_responses_only_what_another_server_may_have_is_declined() {
    let recorded = include_str!("../../../../testing/comfyui/exchanges/recorded.jsonl");
    let mut seen = BTreeSet::new();
    for line in recorded.lines().filter(|line| line.starts_with(r#"{"post":"/prompt""#)) {
        let exchange: Value = serde_json::from_str(line).expect("JSON");
        let (status, reply) = (exchange["status"].as_u64(), exchange["reply"].to_string());
        let signs = ["value_not_in_list", "custom_validation_failed", r#""class_type":"Nope""#];
        let expected = match status {
            _ if signs.iter().any(|sign| reply.contains(sign)) => "decline",
            Some(200) if reply.contains("dependent_outputs") => "warn",
            Some(200) => "run",
            Some(400) => "refuse",
            _ => "fail",
        };
        let verdict = verdict(status.expect("a status") as u16, reply.as_bytes());
        assert!(verdict.starts_with(expected) && !verdict.contains("toy."), "{verdict}: {line}");
        let is_about_a_file = reply.contains("custom_validation_failed");
        assert_eq!(verdict.contains("upload it"), is_about_a_file, "{verdict}");
        seen.insert(expected);
    }
    assert!(seen.is_superset(&["decline", "fail", "refuse", "run"].into()), "{seen:?}");
}

#[test]
fn the_responses_of_old_and_odd_servers_are_understood() {
    let old = r#"{"error": {"type": "invalid_prompt", "details": "Node ID '#2'",
        "message": "Cannot execute because node Loader does not exist."}, "node_errors": {}}"#;
    let small = r#"{"node_errors": {"2": {"errors": [{"type": "value_smaller_than_min",
        "message": "Too small", "details": "cfg", "extra_info": {"max": Infinity}}]}}}"#;
    for (status, body, expected) in [
        (400, old, "decline: node 2 (Loader): its class is not installed"),
        (200, small, "warn: some outputs were skipped: node 2 (Loader): Too small: cfg"),
        (400, small, "refuse: ComfyUI refused the workflow: node 2 (Loader): Too small: cfg"),
        (200, "<html>", "fail: "),
        (413, "", "decline: the workflow is too large"),
    ] {
        let verdict = verdict(status, body.as_bytes());
        assert!(verdict.starts_with(expected), "{verdict}");
    }
}

#[test]
fn an_excerpt_has_no_directories_and_no_lists_of_files() {
    for (text, expected) in [
        ("No such file: '/home/ann/ComfyUI/a.png'\n", "No such file: '…/a.png'"),
        (r"cannot open C:\Users\ann\a.png, path=/x/y", "cannot open C:…/a.png, path=…/y"),
        ("'x' not in ['a.ckpt', \"b's\"] or ['c", "'x' not in […] or […]"),
        ("3 / 4 of sd/xl/a.ckpt has shape [1, 4]", "3 / 4 of sd/xl/a.ckpt has shape [1, 4]"),
    ] {
        assert_eq!(excerpt(text), expected);
    }
    assert!(excerpt(&"图 ['a']".repeat(10_000)).len() < 400);
}

#[test]
fn a_prefix_reaches_the_server_unchanged_and_only_the_worker_adds_a_paid_key() {
    let made = |prefix: &str| {
        let graph = json!({"9": {"class_type": "Save", "inputs": {"filename_prefix": prefix}}});
        Prompt::new(
            graph.to_string().as_bytes(),
            "w",
            &BTreeSet::new(),
            Some("paid".to_owned()),
            false,
        )
    };
    for prefix in ["a/b", "", "./"] {
        let prompt = made(prefix).expect("a prompt");
        let body: Value = serde_json::from_slice(&prompt.body).expect("JSON");
        let inputs = json!({"filename_prefix": prefix, "atelier_prompt": prompt.id});
        assert_eq!(body["prompt"]["9"]["inputs"], inputs);
        assert_eq!(body["extra_data"], json!({"api_key_comfy_org": "paid"}));
        assert!(is_id(&prompt.id) && body["prompt_id"] == prompt.id);
    }
    for prefix in ["../a", "a/../../b", r"..\a", "/tmp/a", r"\\host\a", r"C:\a", "wait..."] {
        let error = made(prefix).err().expect("it is refused");
        assert!(error.is_final && error.to_string().starts_with("node 9 (Save): "), "{error}");
    }
}

#[test]
fn in_a_shared_directory_a_linked_prefix_gets_the_suffix_too() {
    let graph = json!({
        "2": {"class_type": "PrimitiveString", "inputs": {"value": "a"}},
        "9": {"class_type": "Save", "inputs": {"filename_prefix": ["2", 0]}},
    });
    let prompt = Prompt::new(graph.to_string().as_bytes(), "w", &BTreeSet::new(), None, true);
    let body: Value = serde_json::from_slice(&prompt.expect("a prompt").body).expect("JSON");

    let link = &body["prompt"]["9"]["inputs"]["filename_prefix"];
    let inputs = json!({"string_a": ["2", 0], "string_b": "-atelierw", "delimiter": ""});
    let joiner = &body["prompt"][link[0].as_str().expect("a link")];
    assert_eq!(*joiner, json!({"class_type": "StringConcatenate", "inputs": inputs}));
}

#[test]
fn a_foreign_prompt_cannot_make_the_queue_unreadable() {
    let body = br#"{"queue_running": [[NaN, 7, {"\ud800": -Infinity}, {"client_id": 1}, []]],
        "queue_pending": [[1, "id", {}, {"client_id": "atelier-a"}, []], []]}"#;
    let queued = |id: &str, client_id: &str, is_running| Queued {
        id: id.to_owned(),
        client_id: client_id.to_owned(),
        is_running,
    };
    let expected = [queued("", "", true), queued("id", "atelier-a", false), queued("", "", false)];
    assert_eq!(parse_queue(body).expect("a queue"), expected);
    assert_eq!(parse_queue(b"{}"), None);
}

#[test]
fn only_an_entry_without_errors_has_a_result() {
    let entry = |status: &str, message: &str, output: &str| {
        let body = format!(
            r#"{{"id": {{"prompt": [NaN], "outputs": {{"2.0.1": {output}}},
            "meta": {{"2.0.1": {{"real_node_id": "2"}}}},
            "status": {{"status_str": "{status}", "messages": [{message}]}}}}}}"#
        );
        history::parse(body.as_bytes()).expect("JSON").expect("an entry")
    };
    let file = r#"{"images": [{"filename": "a.png"}], "loss": [NaN]}"#;
    let cached = entry("success", r#"["execution_cached", {"nodes": ["2"]}]"#, file);
    assert_eq!(cached.cached_source(&cached.manifest(&classes()).expect("a result")), Some("2"));

    let raised = r#"["execution_error", {"node_id": "2", "exception_type": "OSError",
        "exception_message": "no /a/b\n", "current_inputs": {"cfg": [NaN]}}]"#;
    let long = json!({"text": ["a".repeat(5 << 20)]}).to_string();
    let many = json!({"images": vec![json!({"filename": "a.png"}); 1_025]}).to_string();
    for (status, message, output, expected) in [
        ("success", raised, file, "node 2 (Loader) failed: OSError: no …/b"),
        ("error", "", file, "the workflow failed"),
        ("success", "", &long, "save them as files"),
        ("success", "", &many, "1024 output files"),
    ] {
        let error = entry(status, message, output).manifest(&classes()).expect_err("no result");
        assert!(error.to_string().contains(expected), "{error}");
    }
    for (kind, message, symptom) in [
        ("OSError", "[Errno 28] any words", Symptom::Shortage),
        ("OSError", "image file is truncated", Symptom::Ambiguous),
        ("torch.OutOfMemoryError", "any words", Symptom::Shortage),
        ("RuntimeError", "CUDA error: out of memory", Symptom::Ambiguous),
        ("ValueError", "[Errno 28] CUDA error: out of memory", Symptom::Plain),
    ] {
        let raised = raised.replace("OSError", kind).replace("no /a/b", message);
        let error = entry("error", &raised, file).manifest(&classes()).expect_err("no result");
        assert_eq!((error.cause, error.symptom), (Cause::PresumedRequest, symptom), "{error}");
    }
    assert!(history::parse(b"{}").expect("JSON").is_none());
}

#[test]
fn an_image_with_the_graph_of_another_prompt_is_foreign() {
    let png = |text: &str| [b"\x89PNG", text.as_bytes()].concat();
    assert!(is_foreign(&png(r#"{"atelier_prompt": "other"}"#), "own"));
    assert!(!is_foreign(&png(r#"{"atelier_prompt": "own"}"#), "own"));
    assert!(!is_foreign(&png("no metadata"), "own"));
}

#[test]
fn versions_are_compared_by_their_numbers() {
    let class = |version: &str| {
        let stats = json!({"system": {"comfyui_version": version}, "devices": [{"name": "cpu"}]});
        class_of(stats.to_string().as_bytes()).ok()
    };
    assert_eq!(class("0.3.64").as_deref(), Some("comfyui/0.3.64/cpu"));
    assert!(["0.10.0", "0.33.0-dev", "v1.0"].into_iter().all(|it| class(it).is_some()));
    assert!(["0.3.63", "0.3.9", "0.2.70", "dev"].into_iter().all(|it| class(it).is_none()));
    assert!(class_of(b"<html>").is_err());
}

#[test]
fn equal_servers_have_equal_catalogs_in_their_own_order() {
    let catalog = |files: &str, folders: &str, free: u64| {
        let classes = format!(
            r#"{{"Z": {{"b": [{files}, {{"image_upload": true}}], "a": [{folders}],
            "max": Infinity}},
            "A": [{{"in": ["COMBO", {{"options": {files}, "video_upload": true}}]}}]}}"#
        );
        let system = json!({"argv": [free], "ram_free": free, "ram_total": (1_u64 << 30) + free});
        let stats = json!({"system": system, "devices": [{"vram_free": free}]}).to_string();
        let bytes = catalog::assemble(classes.as_bytes(), Object::default(), stats.as_bytes());
        String::from_utf8(bytes.expect("a catalog")).expect("UTF-8")
    };
    let expected = concat!(
        r#"{"object_info":{"Z":{"b":[[],{"image_upload":true}],"a":[["3d"]],"max":null},"#,
        r#""A":[{"in":["COMBO",{"options":[],"video_upload":true}]}]},"models":{},"#,
        r#""system_stats":{"devices":[{}],"system":{"ram_total":1073741824}}}"#
    );
    let own = format!(r#"["3d", "atelier", "atelier/{}"]"#, random_id());
    assert_eq!(catalog(r#"["a.png"]"#, &own, 1), expected);
    assert_eq!(catalog("[]", r#"["3d"]"#, 2), expected);
}

#[tokio::test]
async fn only_a_prompts_own_events_are_signs_of_life_and_large_previews_are_shrunk() {
    let ((sender, mut events), signals) = (mpsc::channel(8), Signals::default());
    let last_nodes = BTreeSet::new();
    let mut progress = Progress::new("id", &sender, &signals, &last_nodes);
    progress.take_text(br#"{"type": "monitor", "data": {"cpu": 1}}"#);
    progress.take_text(br#"{"type": "executing", "data": {"prompt_id": "other", "node": "1"}}"#);
    assert!(signals.alive.notified().now_or_never().is_none() && events.is_empty());

    let data = json!({"prompt_id": "id", "node": "3", "value": 1.0, "max": 4});
    progress.take_text(json!({"type": "progress", "data": data}).to_string().as_bytes());
    let noise = RgbImage::from_fn(192, 192, |_, _| rand::random::<[u8; 3]>().into());
    let mut png = std::io::Cursor::new(Vec::new());
    noise.write_to(&mut png, ImageFormat::Png).expect("it is encoded");
    progress.take_binary([vec![0, 0, 0, 1, 0, 0, 0, 2], png.into_inner()].concat().into()).await;
    let Ok(EngineEvent::Step(step)) = events.try_recv() else { panic!("expected a step") };
    assert_eq!((&*step.stage, step.step, step.steps), ("node:3", 1, 4));
    assert!(Preview::into_bytes(step.preview).starts_with(b"\xff\xd8"));
    assert!(signals.alive.notified().now_or_never().is_some());

    let data = json!({"prompt_id": "id", "node_id": "5", "exception_message": "Blocked"});
    progress.take_text(json!({"type": "execution_error", "data": data}).to_string().as_bytes());
    assert_eq!(progress.blocked.as_deref(), Some("node 5: Blocked"));
}

#[tokio::test]
async fn only_workers_folders_are_deleted_and_no_link_is_followed() {
    let directory = tempfile::tempdir().expect("a directory");
    let (root, [own, linked, recent, old]) = (directory.path(), [(); 4].map(|()| random_id()));
    let folder = |id: &str| root.join("output/atelier").join(id);
    let kept = [root.join("elsewhere").join(&own), folder(&recent), folder("notes")];
    for path in kept.iter().chain(&[folder(&own).join("a/b"), folder(&old)]) {
        fs::create_dir_all(path).and_then(|()| fs::write(path.join("file"), "")).expect("a file");
    }
    fs::create_dir(root.join("input")).expect("a folder");
    for link in [folder(&own).join("link"), folder(&linked), root.join("input/atelier")] {
        symlink(root.join("elsewhere"), link).expect("a link");
    }
    for name in [&*old, "notes"] {
        let opened = fs::File::open(folder(name)).expect("a folder");
        opened.set_modified(SystemTime::now() - 2 * ABANDONED_AFTER).expect("it is changed");
    }

    for name in [own, linked, "notes".to_owned(), "..".to_owned()] {
        files::delete(root, Which::Own(name, Vec::new())).await;
    }
    files::delete(root, Which::Abandoned).await;
    assert!(kept.iter().all(|path| path.join("file").exists()));
    assert_eq!(count_files(&root.join("output/atelier")), 2);
}

#[tokio::test]
async fn only_a_listed_file_that_the_prompt_has_written_is_deleted() {
    let directory = tempfile::tempdir().expect("a directory");
    let root = directory.path();
    fs::create_dir_all(root.join("output/a")).expect("a folder");
    symlink(root, root.join("output/link")).expect("a link");
    let names =
        ["gone.png", "a/new.png", "old.png", "longer.png", "../outside.png", "link/outside.png"];
    for name in &names[1..] {
        fs::write(root.join("output").join(name), if *name == "longer.png" { "12" } else { "1" })
            .expect("a file");
    }
    let old = fs::File::open(root.join("output/old.png")).expect("it exists");
    old.set_modified(SystemTime::now() - ABANDONED_AFTER).expect("it is changed");

    let since = SystemTime::now() - Duration::from_secs(60);
    let written = |name: &str| Written {
        file: OutputFile::saved("9".into(), name.into(), None),
        bytes: Some(1),
        since,
    };
    files::delete(root, Which::Own(random_id(), names.map(written).into())).await;

    let exists = names.map(|name| root.join("output").join(name).exists());
    assert_eq!(exists, [false, false, true, true, true, true]);
}
