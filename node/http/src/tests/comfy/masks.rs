//! The routes of ComfyUI's mask editor.

use super::*;
use image::{ImageFormat, Rgb, RgbImage, Rgba, RgbaImage};
use std::io::Cursor;

fn encoded(image: impl Into<image::DynamicImage>, format: ImageFormat) -> Vec<u8> {
    let mut file = Cursor::new(Vec::new());
    image.into().write_to(&mut file, format).expect("it is encoded");
    file.into_inner()
}

fn mask_of(original: &str, mask: &[u8]) -> HttpRequest<Body> {
    let reference = json!({ "filename": original, "type": "input" });
    let rest = format!(
        "\r\n--b\r\nContent-Disposition: form-data; name=\"original_ref\"\r\n\r\n{reference}"
    );
    upload("/upload/mask", &format!("{original}.png"), &[mask, rest.as_bytes()].concat())
}

#[tokio::test(start_paused = true)]
async fn the_mask_editor_reads_png_jpeg_and_webp() {
    let door = studio();
    let mask = encoded(RgbaImage::from_pixel(8, 8, Rgba([0, 0, 0, 7])), ImageFormat::Png);
    let pixel = async |query: String| {
        let viewed = door.get(&format!("/view?type=input&filename={query}")).await;
        image::load_from_memory(&viewed.body).expect("an image").into_rgba8()[(0, 0)].0
    };

    for format in [ImageFormat::Png, ImageFormat::Jpeg, ImageFormat::WebP] {
        let name = format!("photo.{}", format.extensions_str()[0]);
        let photo = encoded(RgbImage::from_pixel(8, 8, Rgb([128; 3])), format);
        door.send(upload("/upload/image", &name, &photo)).await;

        assert_eq!(pixel(format!("{name}&channel=rgb")).await, [128, 128, 128, 255]);
        assert_eq!(pixel(format!("{name}&channel=a")).await, [0, 0, 0, 255]);
        assert_eq!(door.send(mask_of(&name, &mask)).await.status, StatusCode::OK);
        assert_eq!(pixel(format!("{name}.png")).await, [128, 128, 128, 7]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_masked_image_that_no_upload_could_hold_names_that_cause() {
    let (door, side) = (studio(), 4_200);
    let noise = |seed: &str, channels: u32| {
        let mut bytes = vec![0; (side * side * channels) as usize];
        blake3::Hasher::new().update(seed.as_bytes()).finalize_xof().fill(&mut bytes);
        bytes
    };
    let photo = RgbImage::from_raw(side, side, noise("photo", 3)).expect("it fits");
    let mask = image::GrayAlphaImage::from_raw(side, side, noise("mask", 2)).expect("it fits");
    door.send(upload("/upload/image", "a.png", &encoded(photo, ImageFormat::Png))).await;

    let reply = door.send(mask_of("a.png", &encoded(mask, ImageFormat::Png))).await.json();

    assert!(reply.to_string().contains("scale the original down"), "{reply}");
}

#[tokio::test(start_paused = true)]
async fn an_image_of_too_many_pixels_is_not_decoded() {
    let door = studio();
    let (huge, small) = (crate::png_of_tests(8_000, 8_000), crate::png_of_tests(8, 8));
    door.send(upload("/upload/image", "huge.png", &huge)).await;
    door.send(upload("/upload/image", "small.png", &small)).await;

    let viewed = door.get("/view?type=input&filename=huge.png&channel=rgb").await;
    let as_original = door.send(mask_of("huge.png", &small)).await;
    let as_mask = door.send(mask_of("small.png", &huge)).await;

    for reply in [viewed, as_original, as_mask] {
        assert_eq!(reply.status, StatusCode::BAD_REQUEST);
        assert!(reply.json().to_string().contains("megapixels"), "{}", reply.json());
    }
}
