//! A masked job without a size keeps the input's size and every pixel outside the mask: for any
//! size, kind of mask and interface, on a real node with the toy model.

use std::fs;
use std::io::Cursor;

use atelier_state::features::LATEST;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use image::{DynamicImage, GrayImage, ImageFormat, Luma, Rgb, RgbImage, Rgba, RgbaImage};
use serde_json::{Value, json};

use crate::support::keys::request;
use crate::support::{Cluster, Setup, risen};

const PROMPT: &str = "a dog on a red background";
/// Aligned, unaligned, below the model's smallest size, above its largest, and above what other
/// jobs decode.
const SIZES: [(u32, u32); 5] = [(128, 64), (108, 135), (33, 47), (2_100, 50), (4_200, 24)];
const INTERFACES: [Interface; 5] = [
    Interface::Cli,
    Interface::Native,
    Interface::OpenAi,
    Interface::Webui { only_masked: true },
    Interface::Webui { only_masked: false },
];
/// The ways to paint a level into a file, and whether the edge is feathered.
const KINDS: [(Paint, bool); 5] = [
    (|level| [level, level, level, 255], false),
    (|level| [level, level, level, 255], true),
    (|level| [level, 0, 0, 255], false),
    (|level| [0, 0, 0, level / 2], false),
    (|level| [255, 255, 255, level], true),
];

type Paint = fn(u8) -> [u8; 4];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Interface {
    Cli,
    Native,
    OpenAi,
    Webui { only_masked: bool },
}

fn png(image: impl Into<DynamicImage>) -> Vec<u8> {
    let mut bytes = Cursor::new(Vec::new());
    image.into().write_to(&mut bytes, ImageFormat::Png).unwrap();
    bytes.into_inner()
}

/// Returns a number below `end` that depends only on its arguments.
fn random(seed: usize, name: &str, end: u32) -> u32 {
    let hash = blake3::hash(format!("{seed} {name}").as_bytes());
    u32::from_le_bytes(*hash.as_bytes().first_chunk().unwrap()) % end
}

/// A rectangle of a third of each side, at a random place. A feather lies inside two edges.
fn selection(seed: usize, (width, height): (u32, u32), is_feathered: bool) -> GrayImage {
    let (left, top) = (random(seed, "left", width * 2 / 3), random(seed, "top", height * 2 / 3));
    GrayImage::from_fn(width, height, |x, y| {
        let is_inside =
            (left..left + width / 3).contains(&x) && (top..top + height / 3).contains(&y);
        let step = if is_feathered { 64 } else { 255 };
        Luma([if is_inside { (((x - left).min(y - top) + 1) * step).min(255) as u8 } else { 0 }])
    })
}

async fn post(cluster: &Cluster, route: &str, body: &Value) -> Value {
    let (status, response) = request(&cluster.http(1), None, route, &body.to_string()).await;
    assert!((200..300).contains(&status), "{route}: {response}");
    serde_json::from_str(&response).unwrap()
}

async fn inpaint(cluster: &Cluster, via: Interface, image: &[u8], mask: &[u8]) -> Vec<u8> {
    let folder = tempfile::tempdir().unwrap();
    let path = |name| folder.path().join(name).to_str().unwrap().to_owned();
    let [image_text, mask_text] = [image, mask].map(|it| STANDARD.encode(it));
    let decoded = |text: &Value| STANDARD.decode(text.as_str().unwrap()).unwrap();
    match via {
        Interface::Cli => {
            let [image_file, mask_file, output] = ["image.png", "mask.png", "out.png"].map(path);
            fs::write(&image_file, image).unwrap();
            fs::write(&mask_file, mask).unwrap();
            let files = ["--image", &image_file, "--mask", &mask_file, "-o", &output];
            cluster.cli(&[&["generate", PROMPT, "--steps", "1"][..], &files].concat());
            fs::read(output).unwrap()
        }
        Interface::Native => {
            let body =
                json!({ "prompt": PROMPT, "steps": 1, "image": image_text, "mask": mask_text });
            let job = post(cluster, "/api/v1/jobs", &body).await;
            let (id, output) = (job["id"].as_str().unwrap(), path("out.png"));
            cluster.cli(&["job", "fetch", id, "--to", &output]);
            fs::read(output).unwrap()
        }
        Interface::OpenAi => {
            let url = |text| json!({ "image_url": format!("data:image/png;base64,{text}") });
            let body = json!({
                "prompt": PROMPT, "num_inference_steps": 1, "response_format": "b64_json",
                "images": [url(image_text)], "mask": url(mask_text),
            });
            decoded(&post(cluster, "/v1/images/edits", &body).await["data"][0]["b64_json"])
        }
        Interface::Webui { only_masked } => {
            let body = json!({
                "prompt": PROMPT, "steps": 1, "init_images": [image_text], "mask": mask_text,
                "mask_blur": 0, "inpaint_full_res": only_masked,
            });
            decoded(&post(cluster, "/sdapi/v1/img2img", &body).await["images"][0])
        }
    }
}

async fn check(cluster: &Cluster, seed: usize, size: (u32, u32), kind: usize, via: Interface) {
    let case = format!("seed {seed}, {size:?}, kind {kind}, {via:?}");
    let (paint, is_feathered) = KINDS[kind];
    let erase: Paint = |level| [90, 90, 90, 255 - level];
    let paint = if via == Interface::OpenAi { erase } else { paint };
    let levels = selection(seed, size, is_feathered);
    let mask = RgbaImage::from_fn(size.0, size.1, |x, y| Rgba(paint(levels[(x, y)][0])));
    let texture = |x: u32, y: u32| Rgb([(x * 37) as u8, (y * 91) as u8, ((x + y) % 2 * 255) as u8]);
    let input = RgbImage::from_fn(size.0, size.1, texture);

    let result = inpaint(cluster, via, &png(input.clone()), &png(mask)).await;
    let result = image::load_from_memory(&result).unwrap().into_rgb8();

    assert_eq!(result.dimensions(), size, "{case}");
    let changed = |level: u8| {
        let pixels = levels.enumerate_pixels().filter(|(_, _, it)| it[0] == level);
        pixels.filter(|&(x, y, _)| result[(x, y)] != input[(x, y)]).count()
    };
    assert_eq!(changed(0), 0, "{case}: pixels outside the mask changed");
    assert!(changed(255) > 0, "{case}: nothing was regenerated");
    assert_eq!(changed(64) > 0, is_feathered, "{case}: the faint part of a feather");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_masked_job_without_a_size_changes_only_what_was_painted() {
    let cluster = Cluster::start(Setup { peers: 1, ..Setup::default() });
    risen(&cluster.client(), LATEST).await;
    cluster.ready(1).await;

    let side = |seed, name| 30 + random(seed, name, 170);
    let others = (0..atelier_testing::rounds(1, 10)).map(|it| (side(it, "x"), side(it, "y")));
    for (row, size) in SIZES.into_iter().chain(others).enumerate() {
        for (column, via) in INTERFACES.into_iter().enumerate() {
            // One round already pairs each kind with each size and with each interface.
            for round in 0..atelier_testing::rounds(1, KINDS.len()) {
                let kind = (row + column + round) % KINDS.len();
                check(&cluster, 100 * row + 10 * column + round, size, kind, via).await;
            }
        }
    }
}
