//! What an update of the PNG library must keep: the files that are read, and the bytes that are written.

use crate::container::png::SIGNATURE;
use crate::{Error, decode, normalize, to_png};
use image::{Rgb, RgbImage, Rgba, RgbaImage};
use png::ColorType;

/// A PNG of 16x16 pixels whose samples are all zero.
fn blank(color: ColorType, palette: Option<&[u8]>, late_transparency: Option<&[u8]>) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut encoder = png::Encoder::new(&mut bytes, 16, 16);
    encoder.set_color(color);
    if let Some(palette) = palette {
        encoder.set_palette(palette);
    }
    let mut writer = encoder.write_header().expect("a header");
    writer.write_image_data(&vec![0; 16 * 16 * color.samples()]).expect("pixels");
    if let Some(transparency) = late_transparency {
        writer.write_chunk(png::chunk::tRNS, transparency).expect("a chunk");
    }
    writer.finish().expect("an end");
    bytes
}

fn with_palette(color: ColorType, length: usize) -> Vec<u8> {
    blank(color, Some(&vec![7; length]), None)
}

#[test]
fn a_palette_with_an_incomplete_colour_is_refused() {
    let image = decode(&with_palette(ColorType::Indexed, 3)).expect("an image");
    assert_eq!(image.to_rgb8(), RgbImage::from_pixel(16, 16, Rgb([7; 3])));

    for length in [4, 5, 767] {
        let result = decode(&with_palette(ColorType::Indexed, length));
        assert!(matches!(result, Err(Error::Corrupt(_))), "{length} bytes");
    }
}

#[test]
fn a_damaged_palette_that_no_pixel_uses_is_ignored() {
    for color in [ColorType::Rgb, ColorType::Rgba] {
        let image = decode(&with_palette(color, 4)).expect("an image");
        assert_eq!(image.to_rgb8(), RgbImage::new(16, 16));
    }
}

#[test]
fn transparency_after_the_pixels_is_ignored() {
    let image = decode(&blank(ColorType::Rgb, None, Some(&[0; 6]))).expect("an image");
    assert_eq!(image.to_rgba8(), RgbaImage::from_pixel(16, 16, Rgba([0, 0, 0, 255])));
}

/// A job names its input by its digest, and may be sent again to a node of another release.
#[test]
fn an_image_has_the_same_bytes_in_every_release() {
    let pixel = |x: u32, y: u32| Rgb([(x * y * 31 % 251) as u8, x as u8, (y / 8) as u8]);
    let plain = to_png(&RgbImage::from_fn(301, 203, pixel));
    let upload = normalize(&plain, usize::MAX, Some("ada")).expect("an image");

    let digests = [plain, upload].map(|png| blake3::hash(&png).to_hex()[..16].to_owned());
    assert_eq!(digests, ["42d6ded558f1d8e9", "e16dbebbfc4f58b2"]);
}

/// A file with valid checksums, which random changes of bytes rarely give.
fn file_of(chunks: &[(&[u8; 4], Vec<u8>)]) -> Vec<u8> {
    let mut file = SIGNATURE.to_vec();
    for (kind, data) in chunks {
        let checked = [&kind[..], data].concat();
        file.extend((data.len() as u32).to_be_bytes());
        file.extend(&checked);
        file.extend(crc32fast::hash(&checked).to_be_bytes());
    }
    file
}

#[test]
fn tables_of_any_length_give_an_image_or_an_error() {
    let lengths = [0, 1, 2, 3, 4, 5, 6, 7, 255, 256, 257, 767, 768, 769];
    let pixels = fdeflate::compress_to_vec(&[1; 4_096]);
    for (color, depth) in [(0, 1), (0, 16), (2, 8), (2, 16), (3, 1), (3, 4), (3, 8), (4, 8), (6, 8)]
    {
        let mut images = 0;
        for (palette, transparency) in lengths.iter().flat_map(|&a| lengths.map(|b| (a, b))) {
            let file = file_of(&[
                (b"IHDR", vec![0, 0, 0, 16, 0, 0, 0, 16, depth, color, 0, 0, 0]),
                (b"PLTE", vec![7; palette]),
                (b"tRNS", vec![7; transparency]),
                (b"IDAT", pixels.clone()),
                (b"IEND", vec![]),
            ]);
            images += usize::from(decode(&file).is_ok());
        }
        assert!(images > 0, "no file of type {color} and {depth} bits was read");
    }
}
