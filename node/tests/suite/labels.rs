//! The label of generated images, as `exiftool` reads it.

use crate::support::keys::request;
use crate::support::{Cluster, Setup, denoising, picture, risen, until};
use atelier_client::JobId;
use atelier_state::features::LATEST;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

const PRODUCER: &str = r#"画室 "A" <&> \ 1"#;
pub(crate) const ENABLE: [&str; 4] =
    ["config", "set", "labels.generated=true", r#"labels.producer=画室 "A" <&> \ 1"#];
const SOURCE_TYPE: &str = "http://cv.iptc.org/newscodes/digitalsourcetype/trainedAlgorithmicMedia";

pub(crate) fn has_exiftool() -> bool {
    let is_found = Command::new("exiftool").arg("-ver").output().is_ok();
    if !is_found {
        atelier_testing::skip("exiftool is missing", "install libimage-exiftool-perl");
    }
    is_found
}

/// Runs `exiftool` on a copy of a file, and returns its output.
fn exiftool(arguments: &[&str], file: &[u8]) -> Vec<u8> {
    let copy = tempfile::NamedTempFile::new().unwrap();
    fs::write(&copy, file).unwrap();
    let mut command = Command::new("exiftool");
    let output = command.args(arguments).arg("-").stdin(copy.reopen().unwrap()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

/// Checks that a file has the label of [`ENABLE`], and returns the image's id in it.
#[track_caller]
pub(crate) fn labelled_id(file: &[u8]) -> String {
    let tags = &serde_json::from_slice::<Value>(&exiftool(&["-json", "-G1"], file)).unwrap()[0];
    assert_eq!(tags["XMP-iptcExt:DigitalSourceType"], SOURCE_TYPE, "{tags}");
    assert!(tags["ExifTool:Warning"].is_null(), "{tags}");
    let aigc = tags["XMP-TC260:Aigc"].as_str().unwrap_or_else(|| panic!("{tags}"));
    let aigc: Value = serde_json::from_str(aigc).unwrap();
    let id = aigc["ProduceID"].as_str().unwrap();
    let expected = json!({
        "Label": "1", "ContentProducer": PRODUCER, "ProduceID": id, "ReservedCode1": "",
        "ContentPropagator": PRODUCER, "PropagateID": id, "ReservedCode2": "",
    });
    assert_eq!(aigc, expected);
    id.to_owned()
}

async fn node() -> Cluster {
    let setup = Setup { peers: 1, jobs: "checkpoint_steps = 1", ..Setup::default() };
    let cluster = Cluster::start(setup);
    risen(&cluster.client(), LATEST).await;
    cluster.await_registry().await;
    cluster
}

/// Returns the image at a JSON pointer of the response.
async fn post(cluster: &Cluster, route: &str, body: &Value, pointer: &str) -> Vec<u8> {
    let (status, response) = request(&cluster.http(1), None, route, &body.to_string()).await;
    assert_eq!(status, 200, "{route}: {response}");
    let response: Value = serde_json::from_str(&response).unwrap();
    BASE64_STANDARD.decode(response.pointer(pointer).unwrap().as_str().unwrap()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_label_is_reproducible_and_survives_every_conversion() {
    if !has_exiftool() {
        return;
    }
    let cluster = node().await;
    let generate = async || {
        let ran = cluster.client().run(&picture("a cat", 7, 1), |_, _| ()).await;
        ran.unwrap().1.remove(0).bytes
    };
    let plain = generate().await;
    assert!(atelier_imaging::is_plain(&plain));
    cluster.cli(&ENABLE);
    let (labelled, id) = (generate().await, blake3::hash(&plain).to_string());
    assert_eq!(labelled_id(&labelled), id);
    assert!(generate().await == labelled);

    let url = format!("http://{}/api/v1/artifacts/{}", cluster.http(1), blake3::hash(&labelled));
    for query in ["format=jpeg", "format=webp", "thumbnail=256"] {
        let mut curl = Command::new("curl");
        let got = curl.args(["-sS", "--noproxy", "*", &format!("{url}?{query}")]).output().unwrap();
        assert!(got.stdout != labelled[..] && labelled_id(&got.stdout) == id, "{query}");
    }
    let folder = tempfile::tempdir().unwrap();
    let [from, again] = ["from", "again.png"].map(|it| format!("{}/{it}", folder.path().display()));
    for format in ["png", "jpeg", "webp"] {
        let body = json!({"prompt": "a fox", "steps": 1, "size": "64x64", "output_format": format});
        let image = post(&cluster, "/v1/images/generations", &body, "/data/0/b64_json").await;
        fs::write(&from, &image).unwrap();
        cluster.cli(&["generate", "--from", &from, "-o", &again]);
        assert_eq!(labelled_id(&fs::read(&again).unwrap()), labelled_id(&image), "{format}");
    }
    let mut cropped = json!({"prompt": "a fox", "steps": 1, "width": 72, "height": 72});
    labelled_id(&post(&cluster, "/sdapi/v1/txt2img", &cropped, "/images/0").await);
    (cropped["enable_hr"], cropped["denoising_strength"]) = (json!(true), json!(0));
    labelled_id(&post(&cluster, "/sdapi/v1/txt2img", &cropped, "/images/0").await);
    let unchanged =
        json!({"init_images": [BASE64_STANDARD.encode(&labelled)], "denoising_strength": 0});
    assert_eq!(
        labelled_id(&post(&cluster, "/sdapi/v1/img2img", &unchanged, "/images/0").await),
        id
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_batch_is_labelled_once() {
    let cluster = node().await;
    cluster.cli(&ENABLE);
    let (client, batch) = (cluster.client(), picture("a cat", 7, 12).width(256).height(256));
    let batch = batch.images(2);
    let job = client.submit_request(&batch).await.unwrap().job;
    let is_second = |it: &atelier_client::Event| it.progress.iter().any(|it| it.image == 1);
    until(&client, job, |event| is_second(event) && denoising(event, 2)).await;
    cluster.signal_engine(1, Signal::KILL);
    let (_, resumed) = client.run(&batch, |_, _| ()).await.unwrap();
    assert!(cluster.log_of(1).contains("resuming from a checkpoint"));
    let first = batch.images(1).job_id(JobId::generate());
    let (_, undisturbed) = client.run(&first, |_, _| ()).await.unwrap();
    assert!(resumed[0].bytes == undisturbed[0].bytes);
    assert!(resumed.iter().all(|image| atelier_imaging::label::is_present(&image.bytes)));
}

#[test]
fn another_programs_metadata_remains() {
    if !has_exiftool() {
        return;
    }
    let image = atelier_imaging::webui::RgbImage::new(16, 16);
    let files = [
        (atelier_imaging::to_png(&image), "Compact=Shorthand"),
        (atelier_imaging::to_jpeg(&image, 90, None), "Compact=OneDesc"),
        (atelier_imaging::to_webp(&image, None), "Compact=NoPadding"),
    ];
    for (file, style) in files {
        let theirs = ["-api", style, "-XMP:Title=a cat", "-XMP:DigitalSourceType=other"];
        let file = atelier_imaging::label::add(&exiftool(&theirs, &file).into(), Some(PRODUCER));
        let read = ["-a", "-s3", "-validate", "-warning", "-Title", "-DigitalSourceType"];
        let found = String::from_utf8(exiftool(&read, &file.unwrap())).unwrap();
        assert_eq!(found, format!("OK\na cat\n{SOURCE_TYPE}\n"));
    }
}
