//! Decoding, colours, masks and cropping, through the public functions.

use super::*;
use image::codecs::png::PngEncoder;
use image::{DynamicImage, ImageEncoder, ImageFormat, Luma, Rgb, RgbImage, Rgba, RgbaImage};
use moxcms::ColorProfile;
use std::io::Cursor;

fn gradient(width: u32, height: u32) -> RgbImage {
    RgbImage::from_fn(width, height, |x, y| Rgb([(x * 3) as u8, (y * 5) as u8, 90]))
}

fn file(image: impl Into<DynamicImage>, format: ImageFormat) -> Vec<u8> {
    let mut bytes = Cursor::new(Vec::new());
    image.into().write_to(&mut bytes, format).expect("valid test data");
    bytes.into_inner()
}

fn read(bytes: &[u8]) -> RgbImage {
    flatten(&decode(bytes).expect("valid test data"))
}

/// The first column has the colour `stroke`.
fn painted(stroke: [u8; 4], background: [u8; 4]) -> DynamicImage {
    RgbaImage::from_fn(16, 16, |x, _| Rgba(if x == 0 { stroke } else { background })).into()
}

fn with_profile(image: DynamicImage, icc: Vec<u8>) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut encoder = PngEncoder::new(&mut bytes);
    encoder.set_icc_profile(icc).expect("valid test data");
    image.write_with_encoder(encoder).expect("valid test data");
    bytes
}

#[test]
fn png_and_webp_keep_every_pixel_and_jpeg_is_close() {
    let image = gradient(40, 24);
    assert_eq!(read(&to_png(&image)), image);
    assert_eq!(read(&to_webp(&image, None)), image);
    let jpeg = read(&to_jpeg(&image, 95, None));
    assert!(jpeg.iter().zip(image.iter()).all(|(a, b)| a.abs_diff(*b) < 12));
}

#[test]
fn the_exif_orientation_is_applied() {
    let rotate_90 = b"MM\0\x2a\0\0\0\x08\0\x01\x01\x12\0\x03\0\0\0\x01\0\x06\0\0\0\0\0\0";
    let image = gradient(40, 24);
    let upright = read(&to_webp(&image, Some(rotate_90.to_vec())));
    assert_eq!(upright, image::imageops::rotate90(&image));
}

#[test]
fn an_upload_keeps_its_transparency_which_flattens_to_white() {
    let layer = painted([10, 20, 30, 255], [0; 4]);
    let stored = normalize(&file(layer.clone(), ImageFormat::WebP), usize::MAX, None)
        .expect("valid test data");
    assert_eq!(mask(&decode(&stored).expect("valid test data")), mask(&layer));
    let opaque = read(&stored);
    assert_eq!((opaque[(0, 0)].0, opaque[(1, 0)].0), ([10, 20, 30], [255; 3]));
    assert!(!header(&stored).expect("valid test data").is_rgb);

    let solid = file(painted([9, 9, 9, 255], [255; 4]), ImageFormat::Png);
    assert_eq!(
        normalize(&solid, usize::MAX, None).expect("valid test data"),
        to_png(&read(&solid))
    );
}

#[test]
fn an_upload_that_would_not_fit_in_storage_is_halved() {
    let stored = normalize(&to_png(&gradient(64, 48)), 10, None).expect("valid test data");
    assert_eq!(header(&stored).expect("valid test data").size, (32, 24));
}

#[test]
fn a_mask_selects_what_is_light_or_painted() {
    let (black, white, clear) = ([0, 0, 0, 255], [255; 4], [0; 4]);
    let selected = |stroke, background| {
        let mask = mask(&painted(stroke, background));
        (mask[(0, 0)][0] >= 128, mask[(1, 0)][0] >= 128)
    };
    for stroke in [white, black, [255, 255, 255, 60], [0, 0, 200, 102]] {
        assert_eq!(selected(stroke, clear), (true, false), "{stroke:?} on a transparent layer");
    }
    for stroke in [white, [255, 0, 0, 255], [0, 200, 0, 255], [0, 0, 255, 255]] {
        assert_eq!(selected(stroke, black), (true, false), "{stroke:?} on black");
    }
    assert_eq!(selected(black, white), (false, true));
    assert_eq!(selected([255, 0, 0, 255], white), (false, true));
    assert_eq!(selected(white, [0, 0, 0, 254]), (true, false), "nearly opaque is no layer");
    for (stroke, background) in [(clear, clear), (black, black), ([1, 1, 1, 255], black)] {
        assert!(selects_nothing(&mask(&painted(stroke, background))));
    }
}

#[test]
fn an_openai_mask_selects_what_is_transparent() {
    let mask = mask_of_transparency(&painted([0; 4], [255; 4])).expect("valid test data");
    assert_eq!((mask[(0, 0)], mask[(1, 0)]), (Luma([255]), Luma([0])));
    let faint = painted([0, 0, 0, 200], [255; 4]);
    assert_eq!(mask_of_transparency(&faint), Err(Error::NoTransparency));
}

#[test]
fn rgb_and_grey_profiles_are_converted_to_srgb() {
    // CSS Color 4: sRGB red is color(display-p3 0.9175 0.2003 0.1386).
    let p3 = ColorProfile::new_display_p3().encode().expect("valid test data");
    let red =
        decode(&with_profile(painted([234, 51, 35, 77], [255; 4]), p3)).expect("valid test data");
    let [red, green, blue, alpha] = red.to_rgba8()[(0, 0)].0;
    assert!(red > 252 && green < 8 && blue < 8 && alpha == 77, "{red} {green} {blue} {alpha}");

    // Half of the light is 188 in sRGB.
    let linear = ColorProfile::new_gray_with_gamma(1.0).encode().expect("valid test data");
    let grey = image::GrayImage::from_pixel(16, 16, Luma([128]));
    let converted = read(&with_profile(grey.into(), linear));
    assert!(converted.iter().all(|value| value.abs_diff(188) <= 1), "{:?}", converted[(0, 0)]);
}

#[test]
fn an_unusable_profile_is_recorded_with_the_upload() {
    let mut cmyk = ColorProfile::new_srgb().encode().expect("valid test data");
    cmyk[16..20].copy_from_slice(b"CMYK");
    for icc in [cmyk, vec![7; 200]] {
        let stored = normalize(&with_profile(gradient(16, 16).into(), icc), usize::MAX, None)
            .expect("valid test data");
        assert!(header(&stored).expect("valid test data").is_profile_ignored);
        assert_eq!(read(&stored), gradient(16, 16));
    }
}

#[test]
fn a_large_image_is_scaled_down_and_keeps_its_shape() {
    let wide = RgbImage::from_fn(8400, 60, |x, _| Rgb([if x < 4200 { 0 } else { 200 }; 3]));
    let small = read(&to_png(&wide));
    assert_eq!(small.dimensions(), (2800, 20));
    assert_eq!((small[(1398, 9)].0, small[(1401, 9)].0), ([0; 3], [200; 3]));
}

#[test]
fn the_size_limit_is_checked_from_the_header() {
    // These files end where their pixels would begin.
    let error_of = |width, height, depth| {
        let mut bytes = Vec::new();
        let mut encoder = png::Encoder::new(&mut bytes, width, height);
        encoder.set_color(png::ColorType::Rgb);
        encoder.set_depth(depth);
        encoder
            .write_header()
            .expect("valid test data")
            .write_chunk(png::chunk::IDAT, &[])
            .expect("valid test data");
        decode(&bytes).expect_err("no pixels")
    };
    let (eight, sixteen) = (png::BitDepth::Eight, png::BitDepth::Sixteen);
    assert_eq!(error_of(12_000, 9000, eight), Error::TooManyPixels(12_000, 9000));
    assert_eq!(error_of(8160, 6144, sixteen), Error::TooManyPixels(8160, 6144));
    assert!(matches!(error_of(8160, 6144, eight), Error::Corrupt(_)), "50 megapixels pass");
    assert_eq!(error_of(20_000, 16, eight), Error::SideOutOfRange(20_000, 16));
    assert_eq!(error_of(8, 16, eight), Error::SideOutOfRange(8, 16));
}

#[test]
fn other_formats_are_named() {
    let files: [(&[u8], &str); 7] = [
        (b"\0\0\0\x18ftypheic\0\0\0\0mif1heic", "HEIC (HEIF)"),
        (b"\0\0\0\x18ftypmif1\0\0\0\0mif1avif", "AVIF"),
        (b"GIF89a......", "GIF"),
        (b"BM..........", "BMP"),
        (b"II*\0........", "TIFF or camera raw"),
        (b"\xff\x0a....", "JPEG XL"),
        (b"<svg xmlns=", "SVG"),
    ];
    for (bytes, name) in files {
        assert_eq!(decode(bytes), Err(Error::UnsupportedFormat(name)));
    }
    assert_eq!(decode(b""), Err(Error::Empty));
    assert_eq!(decode(b"a cat"), Err(Error::UnknownFormat(5)));
}

#[test]
fn an_image_and_its_mask_are_cropped_alike() {
    let image = gradient(64, 32);
    assert_eq!(
        cover(&image, (32, 32)),
        image::imageops::crop_imm(&image, 16, 0, 32, 32).to_image()
    );
    assert_eq!(Crop::new((64, 32), (32, 32)).lost(), 0.5);
    // At half the image's size, it selects the image's columns 0 to 23.
    let mask = image::GrayImage::from_fn(32, 16, |x, _| Luma([255 * u8::from(x < 12)]));
    let expected = image::GrayImage::from_fn(32, 32, |x, _| Luma([255 * u8::from(x < 8)]));
    assert_eq!(cover_mask(&mask, (64, 32), (32, 32)), expected);
}

#[test]
fn a_line_of_one_pixel_survives_shrinking_wherever_it_is() {
    for row in 0..50 {
        let mask =
            image::GrayImage::from_fn(50, 50, |_, y| [if y == row { 255 } else { 0 }].into());
        let shrunk = cover_mask(&mask, (50, 50), (16, 16));
        assert_eq!(shrunk.pixels().filter(|pixel| pixel.0 == [255]).count(), 16, "row {row}");
    }
}

#[test]
fn an_upload_names_the_tenant_of_its_sender_and_not_that_of_its_file() {
    let stored = |file: &[u8], tenant| normalize(file, usize::MAX, tenant).expect("valid");
    let first = stored(&to_png(&gradient(16, 16)), Some("工作室"));
    assert_eq!(crate::tenant_of(&first).as_deref(), Some("工作室"));
    assert_eq!(crate::tenant_of(&stored(&first, Some("shop"))).as_deref(), Some("shop"));
    assert_eq!(crate::tenant_of(&stored(&first, None)), None);
}

#[test]
fn a_truncated_jpeg_is_refused_even_with_a_whole_thumbnail() {
    let image = RgbImage::from_fn(64, 64, |x, y| Rgb([(x * y) as u8, x as u8, y as u8]));
    let jpeg = to_jpeg(&image, 95, Some(to_jpeg(&image, 10, None).to_vec()));
    assert!(decode(&[&jpeg[..], b"a trailer"].concat()).is_ok());
    assert!(matches!(decode(&jpeg[..jpeg.len() - 300]), Err(Error::Corrupt(_))));
}
