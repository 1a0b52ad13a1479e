//! What an update of the PNG library must keep: the files that are read, and the bytes that are written.

use crate::container::png::SIGNATURE;
use crate::{Error, decode, normalize, to_png};
use image::{Rgb, RgbImage, Rgba, RgbaImage};
use png::ColorType;

type Chunk<'a> = (&'a [u8; 4], &'a [u8]);

/// A PNG of 16x16 pixels whose samples are all zero, with chunks before and after its pixels.
/// Its checksums are valid, which random changes of bytes rarely achieve.
fn blank(color: ColorType, depth: u8, before: &[Chunk], after: &[Chunk]) -> Vec<u8> {
    let header = [0, 0, 0, 16, 0, 0, 0, 16, depth, color as u8, 0, 0, 0];
    let row_bytes = 1 + 16 * color.samples() * usize::from(depth) / 8;
    let pixels = fdeflate::compress_to_vec(&vec![0; 16 * row_bytes]);
    let chunks: [&[Chunk]; 5] =
        [&[(b"IHDR", &header)], before, &[(b"IDAT", &pixels)], after, &[(b"IEND", &[])]];

    let mut file = SIGNATURE.to_vec();
    for (kind, data) in chunks.concat() {
        let checked = [kind, data].concat();
        file.extend((data.len() as u32).to_be_bytes());
        file.extend(&checked);
        file.extend(crc32fast::hash(&checked).to_be_bytes());
    }
    file
}

fn with_palette(color: ColorType, length: usize) -> Vec<u8> {
    blank(color, 8, &[(b"PLTE", &vec![7; length])], &[])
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
    let image = decode(&blank(ColorType::Rgb, 8, &[], &[(b"tRNS", &[0; 6])])).expect("an image");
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

#[test]
fn tables_of_any_length_give_an_image_or_an_error() {
    let lengths = [0, 1, 2, 3, 4, 5, 6, 7, 255, 256, 257, 767, 768, 769];
    let formats: [(ColorType, &[u8]); 5] = [
        (ColorType::Grayscale, &[1, 16]),
        (ColorType::Rgb, &[8, 16]),
        (ColorType::Indexed, &[1, 4, 8]),
        (ColorType::GrayscaleAlpha, &[8]),
        (ColorType::Rgba, &[8]),
    ];
    for (color, depths) in formats {
        for &depth in depths {
            let pairs = lengths.iter().flat_map(|&a| lengths.map(|b| (vec![7; a], vec![7; b])));
            let files = pairs.map(|(palette, transparency)| {
                blank(color, depth, &[(b"PLTE", &palette), (b"tRNS", &transparency)], &[])
            });
            let images = files.filter(|file| decode(file).is_ok()).count();
            assert!(images > 0, "no {color:?} file of {depth} bits was read");
        }
    }
}
