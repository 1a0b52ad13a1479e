//! The pixels and warnings that input images and masks lead to.

use super::input_images::{edit, put};
use super::*;
use atelier_prompt::options::editing::blends;
use atelier_state::features;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use image::{ImageFormat, RgbImage, Rgba, RgbaImage};

const BLACK: [u8; 4] = [0, 0, 0, 255];
const WHITE: [u8; 4] = [255; 4];
const CLEAR: [u8; 4] = [0; 4];
const EDITS: &str = "/v1/images/edits";

/// A PNG, 64 pixels high, whose first 32 columns have the colour `left`.
fn png(width: u32, left: [u8; 4], right: [u8; 4]) -> Bytes {
    let image = RgbaImage::from_fn(width, 64, |x, _| Rgba(if x < 32 { left } else { right }));
    let mut bytes = std::io::Cursor::new(Vec::new());
    image.write_to(&mut bytes, ImageFormat::Png).expect("writes to memory");
    bytes.into_inner().into()
}

/// A PNG, 64 pixels high, with a feather from column 32 to 64, and all selected right of it.
fn feather(width: u32, pixel: fn(u8) -> [u8; 4]) -> Bytes {
    let level = |x: u32| (x.saturating_sub(32) * 8).min(255) as u8;
    let image = RgbaImage::from_fn(width, 64, |x, _| Rgba(pixel(level(x))));
    let mut bytes = std::io::Cursor::new(Vec::new());
    image.write_to(&mut bytes, ImageFormat::Png).expect("writes to memory");
    bytes.into_inner().into()
}

fn left_half() -> RgbImage {
    atelier_api::input_images::read(&png(64, WHITE, BLACK)).expect("present")
}

impl Door {
    /// Returns the input image and the mask that the engine of the newest job receives.
    async fn inputs(&self) -> (RgbImage, Option<RgbImage>) {
        let read = async |digest| {
            let png = self.gateway.artifact_store().fetch(digest).await.expect("present");
            assert!(atelier_imaging::header(&png).expect("present").is_rgb);
            atelier_api::input_images::read(&png).expect("present")
        };
        let (_, source) = self.source();
        let mask = match source.mask.parse::<Digest>() {
            Ok(mask) => Some(read(mask).await),
            Err(_) => None,
        };
        (read(source.image.parse().expect("a digest")).await, mask)
    }

    /// Submits a job on an image and returns the codes of its warnings.
    async fn warnings_for(&self, image: &Bytes, mut body: Value) -> Vec<String> {
        body["prompt"] = json!("a cat");
        body["image"] = json!(STANDARD.encode(image));
        let response = self.post("/api/v1/jobs", &body).await;
        assert_eq!(response.status, StatusCode::ACCEPTED, "{:?}", response.body);
        let warnings = response.json()["warnings"].as_array().expect("present").clone();
        warnings
            .iter()
            .map(|warning| warning["code"].as_str().expect("present").to_owned())
            .collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_mask_means_the_same_in_base64_and_by_digest() {
    let door = door().risen();
    let image = png(64, CLEAR, BLACK);
    let brushes =
        [(WHITE, CLEAR), (BLACK, CLEAR), ([9, 9, 9, 90], CLEAR), ([255, 0, 0, 255], BLACK)];
    for (stroke, background) in brushes {
        let mask = png(64, stroke, background);
        let digest = door.send(put(&mask)).await.json()["digest"].clone();
        for mask in [json!(STANDARD.encode(&mask)), digest] {
            assert!(door.warnings_for(&image, json!({ "mask": mask })).await.is_empty());
            assert_eq!(door.inputs().await.1, Some(left_half()), "{stroke:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn another_aspect_ratio_crops_the_image_and_the_mask_with_a_warning() {
    let door = door().risen();
    let wide = png(128, WHITE, BLACK);
    let square = json!({ "width": 64, "height": 64, "mask": STANDARD.encode(&wide) });
    assert_eq!(door.warnings_for(&wide, square).await, ["image_cropped", "mask_empty"]);
    let black = RgbImage::new(64, 64);
    assert_eq!(door.inputs().await, (black.clone(), Some(black)));

    assert!(door.warnings_for(&png(135, WHITE, BLACK), json!({})).await.is_empty(), "rounding");
    let other_shape = json!({ "mask": STANDARD.encode(png(64, WHITE, BLACK)) });
    assert_eq!(door.warnings_for(&wide, other_shape).await, ["mask_stretched"]);
}

#[tokio::test(start_paused = true)]
async fn a_strength_below_one_step_is_reported() {
    let (door, image) = (door().risen(), png(64, WHITE, BLACK));
    let of = async |strength: f64| {
        door.warnings_for(&image, json!({ "steps": 8, "strength": strength })).await
    };
    assert_eq!(of(0.1).await, ["strength_below_one_step"]);
    assert!(of(0.125).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn only_dall_e_2_takes_the_transparency_of_the_image_as_the_mask() {
    let door = door().risen();
    let mask_for = async |model: &str, image: Bytes| {
        let parts = [("prompt", &b"a cat"[..]), ("model", model.as_bytes()), ("image", &image)];
        assert_eq!(door.drawn(edit(&parts, "b")).await.status, StatusCode::OK);
        door.inputs().await.1
    };
    assert_eq!(mask_for("dall-e-2", png(64, CLEAR, BLACK)).await, Some(left_half()));
    assert_eq!(door.source().1.strength, 1.0);
    assert_eq!(mask_for("dall-e-2", png(64, WHITE, BLACK)).await, None);
    assert_eq!(mask_for("gpt-image-1", png(64, CLEAR, BLACK)).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_json_edit_takes_data_urls_and_nothing_else() {
    let door = door().risen();
    let inline =
        |png| json!({ "image_url": format!("data:image/png;base64,{}", STANDARD.encode(png)) });
    let (image, mask) = (inline(png(64, WHITE, BLACK)), inline(png(64, CLEAR, BLACK)));
    let body = json!({ "prompt": "a cat", "images": [image], "mask": mask });
    let response = door.drawn(post(EDITS, &body)).await;
    assert_eq!(response.status, StatusCode::OK, "{:?}", response.body);
    assert_eq!(door.inputs().await, (left_half(), Some(left_half())));

    for (field, value, reason) in [
        ("images", json!([{ "image_url": "https://example.invalid/a.png" }]), "fetches no URLs"),
        ("images", json!([image, image]), "expected one image, got 2"),
        ("images", json!([]), "got none"),
        ("mask", json!({ "file_id": "file-1" }), "no file ids"),
        ("strength", json!(0), "expected 0.001 to 1"),
    ] {
        let mut body = body.clone();
        body[field] = value;
        let error = door.post(EDITS, &body).await.json()["error"].clone();
        assert_eq!(error["param"], field, "{error}");
        assert!(error["message"].as_str().expect("present").contains(reason), "{error}");
    }
    assert_eq!(door.jobs(), 1);
}

#[tokio::test(start_paused = true)]
async fn dropped_transparency_and_doubtful_masks_are_reported() {
    let door = door().risen();
    let (cut_out, opaque) = (png(64, CLEAR, BLACK), png(64, WHITE, BLACK));
    let mask = |left, right| json!({ "mask": STANDARD.encode(png(64, left, right)) });
    assert_eq!(door.warnings_for(&cut_out, json!({})).await, ["transparency_dropped"]);
    assert_eq!(door.warnings_for(&cut_out, mask(BLACK, WHITE)).await, ["transparency_dropped"]);
    assert_eq!(
        door.warnings_for(&opaque, mask([255, 0, 0, 255], WHITE)).await,
        ["mask_has_colors", "mask_rounded"]
    );

    let mut body = mask(WHITE, BLACK);
    body["mask_channel"] = json!("transparency");
    assert_eq!(door.warnings_for(&opaque, body).await, ["mask_without_alpha"]);
    assert_eq!(door.inputs().await.1, Some(left_half()));
}

#[tokio::test(start_paused = true)]
async fn an_image_with_a_hole_is_its_own_mask_as_in_comfyui() {
    let door = door().risen();
    let holed = png(128, [9, 9, 9, 0], BLACK);
    let mut body = json!({ "mask": STANDARD.encode(&holed) });
    let told = door.warnings_for(&holed, body.clone()).await;
    assert_eq!(told, ["transparency_dropped", "mask_may_be_inverted"]);

    body["mask_channel"] = json!("transparency");
    assert!(door.warnings_for(&holed, body).await.is_empty());
    let (image, mask) = door.inputs().await;
    let mask = mask.expect("a mask");
    assert_eq!((image[(0, 0)].0, mask[(0, 0)].0, mask[(99, 0)].0), ([9; 3], [255; 3], [0; 3]));
    assert_eq!(door.source().0.editing, None, "the job's mask is already read");
}

#[tokio::test(start_paused = true)]
async fn the_painter_gets_a_file_as_a_job_reads_it() {
    let door = door().risen();
    let upload = door.send(put(&png(64, [9, 9, 9, 90], CLEAR))).await.json();
    let path = format!("/api/v1/artifacts/{}?as=mask", upload["digest"].as_str().expect("text"));
    assert_eq!(atelier_api::input_images::read(&door.get(&path).await.body), Ok(left_half()));
    assert_eq!(door.get(&format!("{path}&thumbnail=16")).await.status, StatusCode::BAD_REQUEST);
}

#[tokio::test(start_paused = true)]
async fn a_retry_gets_its_job_after_the_upgrade_and_a_new_job_gets_the_new_reading() {
    let layer = feather(2_100, |level| [255, 255, 255, level]);
    let large = feather(500, |level| [level, level, level, 255]);
    for (width, mask, mode) in
        [(500, large, None), (2_100, layer.clone(), None), (2_100, layer, Some("soft"))]
    {
        let door = door();
        let level = features::WEBHOOKS;
        door.log.apply(&[Command::RaiseFeatures(RaiseFeatures { level })]);
        let image = STANDARD.encode(png(width, WHITE, BLACK));
        let mut body = json!({ "prompt": "a cat", "image": image, "mask": STANDARD.encode(mask) });
        if let Some(mode) = mode {
            body["mask_mode"] = json!(mode);
        }
        let submit = async |door: &Door, key| {
            let told = door.send(with(post("/api/v1/jobs", &body), "idempotency-key", key)).await;
            assert!(told.status.is_success(), "{:?}", told.body);
            told.json()["warnings"].to_string()
        };

        assert!(submit(&door, "old").await.contains("input_image_resized"));
        let old = door.source().0;
        assert_eq!((old.width % 16, blends(&old)), (0, mode.is_some()));

        let door = door.risen();
        for key in ["old", "new", "new"] {
            submit(&door, key).await;
        }
        let new = door.source().0;
        assert_eq!((door.jobs(), new.output_size(), blends(&new)), (2, Ok((width, 64)), true));
        assert_eq!(door.inputs().await.1.expect("a mask")[(40, 0)].0, [64; 3]);
    }
}
