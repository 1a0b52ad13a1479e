//! What a workflow gets from a server that works.

use super::*;
use crate::comfy::InMemory;
use atelier_engine::port::{Delivery, Preview};
use atelier_workflow::InputName;
use atelier_workflow::packing::PackedFile;
use futures_util::future::BoxFuture;
use image::{ImageFormat, Rgba, RgbaImage};
use std::io::{Cursor, Read};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_result_has_the_files_and_their_names_and_leaves_nothing_behind() {
    let Some(server) = ComfyUi::start(Options::default()) else { return };
    let directory = server.directory().to_owned();
    let worker = Worker::ready(PoolSettings { directory, ..settings(&server) }).await;

    let mut graph = graphs::batch(0x102030, 2);
    graph["9"]["inputs"]["filename_prefix"] = "a b&c/图".into();
    let outputs = worker.run(&graph).await.expect("a result");
    assert_eq!(colors(&outputs), [0x102030; 2]);
    let types = Vec::from_iter(outputs.iter().map(|it| (it.image, &*it.media_type)));
    assert_eq!(types, [(0, "image/png"), (1, "image/png"), (2, "application/json")]);
    let file = manifest(&outputs).files.remove(1);
    assert_eq!([file.node, file.subfolder, file.filename], ["9", "a b&c", "图_00002_.png"]);

    let video = worker.run(&graphs::video(1_000)).await.expect("a result");
    assert_eq!((&*video[0].media_type, video[0].data.len()), ("video/mp4", 1_000));
    let text = manifest(&worker.run(&graphs::text("NaN")).await.expect("a result"));
    assert_eq!(text.outputs.get("9"), Some(&json!({"text": ["NaN"]})));

    let mut png = Cursor::new(Vec::new());
    let photo = RgbaImage::from_pixel(16, 16, Rgba([1, 2, 3, 0]));
    photo.write_to(&mut png, ImageFormat::Png).expect("it is encoded");
    let digest = Digest([2; 32]);
    let name = InputName::new(digest.to_string(), 7, "a.png", &[]).to_string();
    let inputs = Inputs([(digest, Bytes::from(png.into_inner()))].into());
    let mask = worker.begin_with(&graphs::masking(&name), inputs).ended().await;
    assert_eq!(colors(&mask.expect("a result")), [0xffffff]);

    let folders =
        ["input/atelier", "output/a b&c", "output/video"].map(|it| server.directory().join(it));
    until("the files are deleted", async || folders.iter().all(|it| count_files(it) == 0)).await;
    assert!(folders.iter().all(|it| it.is_dir()));
    assert_eq!(server.get("/history"), json!({}));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_saver_that_returns_no_file_causes_a_warning() {
    let Some(server) = ComfyUi::start(Options::default()) else { return };
    let directory = server.directory().to_owned();
    let worker = Worker::ready(PoolSettings { directory, ..settings(&server) }).await;
    // Like `VAESave`, node 8 has a prefix and lists no file.
    let mut graph = graphs::plain(1);
    graph["7"] = graphs::text("a")["1"].take();
    let inputs = json!({"source": ["7", 0], "filename_prefix": "vae/merged"});
    graph["8"] = json!({"class_type": "PreviewAny", "inputs": inputs});
    let warning = worker.run(&graph).await.expect("a result")[0].warnings.remove(0);
    assert_eq!(warning.code, "file_not_returned");
    assert!(warning.message.starts_with("node 8 (PreviewAny)"), "{warning:?}");
}

/// Returns the content of each file of a packed result, as the manifest and `tar` both find it.
fn unpacked(outputs: &[Output]) -> Vec<Vec<u8>> {
    let parts = &outputs[..outputs.len() - 1];
    let cut = |file: &PackedFile| {
        let pieces = file.pieces(0..file.bytes).into_iter();
        let content =
            Vec::from_iter(pieces.map(|(part, range)| parts[part].data.slice(range))).concat();
        assert_eq!(blake3::hash(&content).to_string(), file.digest);
        content
    };
    let files = Vec::from_iter(manifest(outputs).packed.iter().map(cut));

    let whole = Vec::from_iter(parts.iter().map(|part| part.data.clone())).concat();
    let mut archive = tar::Archive::new(&whole[..]);
    let entries = archive.entries().expect("a tar file").map(|entry| {
        let mut content = Vec::new();
        entry.expect("an entry").read_to_end(&mut content).expect("its content");
        content
    });
    assert!(Vec::from_iter(entries) == files);
    files
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn many_files_and_large_ones_are_packed_and_surplus_previews_are_dropped() {
    let Some(server) = ComfyUi::start(Options::default()) else { return };
    let directory = server.directory().to_owned();
    let worker = Worker::ready(PoolSettings { directory, ..settings(&server) }).await;

    let frames = unpacked(&worker.run(&graphs::batch(7, 81)).await.expect("a result"));
    assert!(frames.len() == 81 && frames.iter().all(|it| it.starts_with(b"\x89PNG")));

    let video = worker.run(&graphs::video(70 << 20)).await.expect("a result");
    assert_eq!((video.len(), &*manifest(&video).packed[0].media_type), (4, "video/mp4"));
    assert_eq!(unpacked(&video)[0].len(), 70 << 20);

    let mut previewing = graphs::previewing(1);
    previewing["1"]["inputs"]["batch_size"] = 300.into();
    let previews = worker.run(&previewing).await.expect("a result");
    assert_eq!(unpacked(&previews).len(), 256);
    assert_eq!(previews.last().expect("a manifest").warnings[0].code, "previews_dropped");
}

/// Takes a result, which never reaches the log.
struct Uncommitted(InMemory);

impl Delivery for Uncommitted {
    fn label(&self, file: Output) -> BoxFuture<'_, Output> {
        self.0.label(file)
    }

    fn store(&self, output: Output) -> BoxFuture<'_, Result<(), WorkError>> {
        self.0.store(output)
    }

    fn is_committed(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn what_the_cluster_does_not_have_stays_on_the_server() {
    let Some(server) = ComfyUi::start(Options::default()) else { return };
    let directory = server.directory().to_owned();
    let worker = Worker::ready(PoolSettings { directory, ..settings(&server) }).await;

    let too_large = worker.run(&graphs::video((1 << 30) + 1)).await;
    assert!(check_error(too_large, Cause::PresumedRequest, &["node 9", "1024 MiB"]).is_final);
    let (work, events) = (work_of(&graphs::video(1_000), Inputs::default()), mpsc::channel(1).0);
    let delivery = Arc::new(Uncommitted(InMemory::default()));
    worker
        .engine
        .deliver(work, events, CancellationToken::new(), delivery)
        .await
        .expect("a result");

    // An attempt begins only after the clean-up of the one before it.
    worker.check_works(2).await;
    assert_eq!(count_files(&server.directory().join("output/video")), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn images_that_are_sent_over_the_socket_or_saved_without_a_folder_are_results() {
    let Some(server) = ComfyUi::start(Options::default()) else { return };
    let worker = Worker::ready(settings(&server)).await;

    let savers = [("SaveImageWebsocket", None), ("TestSendWithMarker", Some(12_345))];
    for (class, marker) in savers {
        // The sampler's previews are no results.
        let mut graph = graphs::sleeping(5, 0.0, 2);
        graph["9"] = json!({"class_type": class, "inputs": {"images": ["2", 0]}});
        let outputs = worker.run(&graph).await.expect("a result");

        assert_eq!(colors(&outputs), [5], "{class}");
        let frame = manifest(&outputs).files[0].frame.expect("it was sent");
        assert_eq!((frame.header, frame.marker), ([0, 0, 0, 1, 0, 0, 0, 2], marker));
    }

    let mut graph = graphs::plain(6);
    graph["9"]["class_type"] = "TestSaveWithoutFolders".into();
    graph["9"]["inputs"]["filename_prefix"] = "order".into();
    assert_eq!(colors(&worker.run(&graph).await.expect("a result")), [6]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_repeated_workflow_never_gets_a_file_from_the_servers_cache() {
    let Some(server) = ComfyUi::start(Options::default()) else { return };
    let worker = Worker::ready(settings(&server)).await;
    let mut linked = graphs::plain(1);
    linked["2"] = json!({"class_type": "PrimitiveString", "inputs": {"value": "linked"}});
    linked["9"]["inputs"]["filename_prefix"] = json!(["2", 0]);
    // The server has cached this one before the worker knows that its class writes files.
    assert_eq!(server.run(&linked).len(), 1);

    for graph in [linked, graphs::previewing(1), graphs::plain(1)] {
        for _ in 0..2 {
            for kind in ["output", "temp"].map(|it| server.directory().join(it)) {
                fs::remove_dir_all(&kind).ok();
                fs::create_dir(kind).expect("the folder is created");
            }
            assert_eq!(colors(&worker.run(&graph).await.expect("a result")), [1], "{graph}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn nodes_report_their_steps_and_previews() {
    let Some(server) = ComfyUi::start(Options::default()) else { return };
    let worker = Worker::ready(settings(&server)).await;
    server.set_hold(true);
    let mut attempt = worker.begin(&graphs::sleeping(1, 0.0, 2));
    let mut seen = Vec::new();
    loop {
        let event = timeout(WAIT_MAX, attempt.events.recv()).await.expect("an event");
        let Some(EngineEvent::Step(step)) = event else { panic!("expected a step: {event:?}") };
        seen.push(format!("{} {}/{}", step.stage, step.step, step.steps));
        if step.step == 2 && Preview::into_bytes(step.preview).starts_with(b"\xff\xd8") {
            break;
        }
    }
    seen.dedup();
    assert_eq!(seen, ["node:1 0/0", "node:2 0/0", "node:2 1/2", "node:2 2/2"]);

    // A second slot's workflow waits in the worker, where it is not mistaken for a foreign one.
    let mut second = worker.begin(&graphs::plain(2));
    server.set_hold(false);
    assert_eq!(colors(&attempt.ended().await.expect("a result")), [1]);
    assert_eq!(colors(&second.ended().await.expect("a result")), [2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_bad_workflow_gets_its_reason_and_leaves_the_worker_ready() {
    let options = Options { without: &["ImageInvert"], ..Options::default() };
    let Some(server) = ComfyUi::start(options) else { return };
    let worker = Worker::ready(settings(&server)).await;
    let mut state = worker.engine.ready();
    state.mark_unchanged();
    let check = async |graph: Value, cause: Cause, parts: &[&str]| {
        check_error(worker.run(&graph).await, cause, parts)
    };

    check(graphs::inverting("a.png"), Cause::Capacity, &["node 2 (ImageInvert)"]).await;
    check(graphs::masking("absent.png"), Cause::Capacity, &["LoadImage", "absent.png"]).await;
    let needing = graphs::needing_model(1, "absent.safetensors");
    let parts = ["node 2 (TestLoadModel)", "absent.safetensors"];
    let error = check(needing, Cause::Capacity, &parts).await;
    assert!(!error.to_string().contains("toy"), "{error}");
    assert!(check(graphs::batch(1, 0), Cause::PresumedRequest, &["batch_size"]).await.is_final);
    for (fault, part) in [(Fault::Raise, "test node failed"), (Fault::OutOfMemory, "OutOfMemory")] {
        let graph = graphs::with_second_output(graphs::failing(2, fault));
        assert!(!check(graph, Cause::PresumedRequest, &["node 2 (TestFail)", part]).await.is_final);
    }
    let skipping = graphs::with_second_output(graphs::sleeping(3, -1.0, 0));
    let outputs = worker.run(&skipping).await.expect("a result");
    assert_eq!((colors(&outputs), &*outputs[0].warnings[0].code), (vec![3], "outputs_skipped"));
    assert!(!state.has_changed().expect("the engine exists"));

    // The valid branch begins to run, and would end in a success without the model.
    server.set_hold(true);
    let mut partly = graphs::sleeping(4, 0.0, 1);
    partly["7"] = graphs::needing_model(4, "absent.safetensors")["2"].take();
    partly["8"] = json!({"class_type": "PreviewImage", "inputs": {"images": ["7", 0]}});
    check(partly, Cause::Capacity, &["node 7", "absent.safetensors"]).await;
    worker.check_works(5).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_catalog_hides_uploads_and_follows_the_models() {
    let Some(server) = ComfyUi::start(Options::default()) else { return };
    fs::write(server.directory().join("input/private.png"), "").expect("it is written");
    let worker = Worker::ready(settings(&server)).await;
    let mut catalog = worker.engine.pool().expect("a pool").catalog;
    let text = String::from_utf8(catalog.borrow_and_update().to_vec()).expect("UTF-8");
    for hidden in ["private.png", "\"argv\"", "\"vram_free\""] {
        assert!(!text.contains(hidden), "{hidden}");
    }
    let first: Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(first["models"]["checkpoints"], json!(["toy.safetensors"]));
    assert_eq!(first["object_info"]["LoadImage"]["input"]["required"]["image"][0], json!([]));

    server.add_model("new.safetensors");
    check_error(worker.run(&graphs::needing_model(1, "absent")).await, Cause::Capacity, &[]);
    timeout(WAIT_MAX, catalog.changed()).await.expect("it is read").expect("the engine exists");
    let second: Value = serde_json::from_slice(&catalog.borrow()).expect("JSON");
    assert_eq!(second["models"]["checkpoints"], json!(["new.safetensors", "toy.safetensors"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_a_second_server_in_a_directory_writes_under_another_prefix() {
    let Some(server) = ComfyUi::start(Options::default()) else { return };
    let worker = Worker::ready(settings(&server)).await;
    let output = server.directory().join("output");
    worker.check_works(1).await;
    assert!(output.join("test_00001_.png").exists());

    fs::write(output.join("atelier/first-server.txt"), "another server").expect("it is written");
    let outputs = worker.run(&graphs::plain(2)).await.expect("a result");

    assert!(!output.join("test_00002_.png").exists());
    assert_eq!(
        (colors(&outputs), &*manifest(&outputs).files[0].filename),
        (vec![2], "test_00001_.png")
    );
}
