//! The device and the memory are checked before weights are downloaded.

use super::*;

#[test]
fn an_unusable_gpu_is_reported_before_any_request() {
    let machine = Machine::new();

    for verb in ["plan", "engine"] {
        let mut command = machine.atelierd(&[verb, "--backend", "cuda", "--model", REPOSITORY]);
        let output = command.env("CUDA_VISIBLE_DEVICES", "-1").output().unwrap();
        assert_fails(output, "cannot use the device");
    }

    assert_eq!(machine.hub.state().requests.len(), 0);
}

#[test]
fn a_worker_with_an_unusable_gpu_does_not_contact_its_cluster() {
    let machine = Machine::new();
    let node = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let addresses = vec![node.local_addr().unwrap().to_string()];
    let token = atelier_proto::worker_token::WorkerToken::new(addresses, [7; 40]).encode();

    let mut worker = machine.atelierd(&["worker", &token, "--backend", "cuda", "--data", "data"]);
    worker.args(["--set", "listen.http=127.0.0.1:0"]).env("CUDA_VISIBLE_DEVICES", "-1");
    assert_fails(worker.output().unwrap(), "cannot use the device");

    node.set_nonblocking(true).unwrap();
    assert!(node.accept().is_err());
}

#[test]
fn a_model_that_does_not_fit_is_refused_by_its_headers() {
    let machine = Machine::new();
    let mut state = machine.hub.state();
    let config = state.files.get_mut("vae/config.json").unwrap();
    let mut settings: Value = serde_json::from_slice(config).unwrap();
    settings["sample_size"] = json!(1 << 20);
    *config = settings.to_string().into_bytes();

    // The plan needs a header that exceeds the first request, and a description at the file's end.
    let transformer = state.files.get_mut(TRANSFORMER).unwrap();
    *transformer = edited(transformer, |header, data| {
        let description = br#"{"format": "float8_e4m3fn"}"#;
        let offsets = [data.len(), data.len() + description.len()];
        header["layers.0.feed_forward.w1.comfy_quant"] =
            json!({ "dtype": "U8", "shape": [description.len()], "data_offsets": offsets });
        header["__metadata__"] = json!({ "notes": "x".repeat(200_000) });
        data.extend(description);
    });
    drop(state);

    let temporary = tempfile::tempdir().unwrap();
    for verb in ["plan", "engine"] {
        let mut command = machine.atelierd(&[verb, "--backend", "cpu", "--model", REPOSITORY]);
        let output = command.env("TMPDIR", temporary.path()).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains("memory"), "{error}");
    }

    assert_eq!(machine.hub.downloads().len(), 0);
    assert!(files_in(&machine.cache(FOLDER)).values().all(|file| file.len() < 100_000));
    assert_eq!(fs::read_dir(&temporary).unwrap().count(), 0);
}

#[test]
fn a_model_is_downloaded_unchecked_without_a_temporary_directory() {
    let machine = Machine::new();

    let output = machine.plan(&["--model", REPOSITORY]).env("TMPDIR", "absent").output().unwrap();

    assert!(String::from_utf8_lossy(&output.stderr).contains("set TMPDIR"));
    succeeded(output);
}
