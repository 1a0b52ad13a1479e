//! Files whose metadata or tables expand to far more than their size.

use crate::container::{self, PROFILE_BYTES_MAX, Profile};
use crate::decode::decode_checked;
use crate::metadata::{TextTooLong, png_text, user_comment};
use crate::{Error, decode, to_jpeg, to_png, to_webp};
use image::{ImageFormat, Rgb, RgbImage};
use moxcms::ColorProfile;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

/// A TIFF structure whose UserComment is "cat".
const EXIF: &[u8] = b"MM\0\x2a\0\0\0\x08\0\x01\x87\x69\0\x04\0\0\0\x01\0\0\0\x1a\0\0\0\0\
                      \0\x01\x92\x86\0\x07\0\0\0\x0b\0\0\0\x2c\0\0\0\0ASCII\0\0\0cat";

fn image() -> RgbImage {
    RgbImage::from_fn(16, 16, |x, y| Rgb([x as u8 * 15, y as u8 * 15, 90]))
}

fn png_with(chunks: &[(&[u8; 4], &[u8])]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut encoder = png::Encoder::new(&mut bytes, 16, 16);
    encoder.set_color(png::ColorType::Rgb);
    let mut writer = encoder.write_header().expect("a header");
    for (kind, data) in chunks {
        writer.write_chunk(png::chunk::ChunkType(**kind), data).expect("a chunk");
    }
    writer.write_image_data(&image()).expect("pixels");
    writer.finish().expect("an end");
    bytes
}

fn compressed(name: &str, data: &[u8]) -> Vec<u8> {
    [name.as_bytes(), b"\0\0", &fdeflate::compress_to_vec(data)].concat()
}

fn jpeg_with(segments: &[u8]) -> Vec<u8> {
    let plain = to_jpeg(&image(), 90, None);
    [&plain[..2], segments, &plain[2..]].concat()
}

fn segment(marker: u8, data: &[u8]) -> Vec<u8> {
    [&[0xff, marker][..], &(data.len() as u16 + 2).to_be_bytes(), data].concat()
}

fn riff(kind: &[u8; 4], data: &[u8]) -> Vec<u8> {
    [&kind[..], &(data.len() as u32).to_le_bytes(), data, &[0][..data.len() % 2]].concat()
}

/// An extended WebP of 16x16 pixels.
fn webp_with(flags: u8, chunks: &[&[u8]]) -> Vec<u8> {
    let header = riff(b"VP8X", &[flags, 0, 0, 0, 15, 0, 0, 15, 0, 0]);
    riff(b"RIFF", &[&b"WEBP"[..], &header, &chunks.concat()].concat())
}

fn animation(frame: &[u8]) -> Vec<u8> {
    let head = [0_u8, 0, 0, 0, 0, 0, 15, 0, 0, 15, 0, 0, 1, 0, 0, 2];
    webp_with(2, &[&riff(b"ANIM", &[0; 6]), &riff(b"ANMF", &[&head[..], frame].concat())])
}

fn refusal(file: &[u8]) -> String {
    match decode(file) {
        Err(Error::Corrupt(reason)) => reason,
        other => panic!("expected a refusal, got {:?}", other.map(|_| "an image")),
    }
}

#[test]
fn a_profile_above_the_limit_is_reported_and_the_image_is_used() {
    let mut icc = ColorProfile::new_srgb().encode().expect("a profile");
    for (length, is_ignored) in [(PROFILE_BYTES_MAX - 1, false), (PROFILE_BYTES_MAX + 1, true)] {
        icc.resize(length, 0);
        let pieces = icc.chunks(60_000).zip(1_u8..).map(|(piece, number)| {
            segment(0xe2, &[&b"ICC_PROFILE\0"[..], &[number, 70], piece].concat())
        });
        let files = [
            png_with(&[(b"iCCP", &compressed("icc", &icc))]),
            jpeg_with(&pieces.collect::<Vec<_>>().concat()),
            webp_with(0x20, &[&riff(b"ICCP", &icc), &to_webp(&image(), None)[12..]]),
        ];
        for file in files {
            assert_eq!(decode_checked(&file).expect("an image").is_profile_ignored, is_ignored);
        }
    }
}

#[test]
fn only_the_tags_of_a_profile_that_affect_colours_are_parsed_and_each_once() {
    let mut icc = vec![0; 128];
    icc.extend(4_u32.to_be_bytes());
    for name in [b"desc", b"A2B0", b"A2B0", b"rTRC"] {
        icc.extend([&name[..], &[1; 8]].concat());
    }
    crate::color::drop_unused_tags(&mut icc).expect("a table");
    let names: Vec<_> = icc[132..].chunks(12).map(|tag| &tag[..4]).collect();
    assert_eq!(names, [&[0; 4], &[0; 4], b"A2B0", b"rTRC"]);
}

#[test]
fn the_decoder_gets_no_metadata() {
    let texts = vec![(b"tEXt", &b"a\0b"[..]); 10_000];
    let png = png_with(&texts);
    assert_eq!(container::split(&png, ImageFormat::Png).expect("parts").pixels, png_with(&[]));
    let xmp = segment(0xe1, &[&b"http://ns.adobe.com/xmp/extension/\0"[..], &[1; 41]].concat());
    let jpeg = jpeg_with(&xmp.repeat(10_000));
    assert_eq!(container::split(&jpeg, ImageFormat::Jpeg).expect("parts").pixels, jpeg_with(&[]));
}

#[test]
fn a_webp_chunk_is_no_longer_than_its_file() {
    let file = webp_with(0x20, &[&to_webp(&image(), None)[12..], b"ICCP\xf0\xff\xff\xffabc"]);
    let parts = container::split(&file, ImageFormat::WebP).expect("parts");
    assert!(matches!(parts.profile, Profile::Present(icc) if icc.len() <= 4));
}

#[test]
fn a_jpeg_with_too_many_scans_is_refused() {
    let plain = jpeg_with(&[]);
    let (start, end) = plain.split_at(plain.len() - 2);
    let scans = segment(0xda, &[1, 1, 0, 0, 63, 0]).repeat(100);
    assert_eq!(refusal(&[start, &scans, end].concat()), "more than 100 scans");
}

#[test]
fn a_webp_frame_larger_than_its_image_is_refused() {
    let frame = riff(b"VP8 ", b"\0\0\0\x9d\x01\x2a\xff\x3f\xff\x3f\0\0\0\0\0\0\0\0");
    for file in [webp_with(0, &[&frame]), animation(&frame)] {
        assert_eq!(refusal(&file), "a frame of 16383x16383 exceeds the image");
    }
    let first = decode(&animation(&to_webp(&image(), None)[12..])).expect("an image");
    assert_eq!(first.to_rgb8(), image());
}

/// A lossless stream with `256 * (high + 1)` groups, each with 2,048 codes of 11 bits.
fn stream_with_groups(high: u32) -> Vec<u8> {
    let single = |symbol: u32| [(0b101, 3), (symbol, 8)];
    // No transform, a colour cache of 11 bits, and one block, whose image has no cache.
    let mut fields: Vec<(u32, u32)> = vec![(0, 1), (1, 1), (11, 4), (1, 1), (7, 3), (0, 1)];
    fields.extend([255, high, 0, 0, 0].into_iter().flat_map(single));
    for _ in 0..256 * (high + 1) {
        // Of 15 lengths only the last, which stands for 11, is used. It applies to 2,048 symbols.
        fields.extend([(0, 1), (11, 4), (0, 21), (0, 21), (1, 3), (1, 1), (5, 3), (2046, 12)]);
        fields.extend([0; 4].into_iter().flat_map(single));
    }
    let bits = fields.iter().flat_map(|&(value, count)| (0..count).map(move |at| value >> at));
    let bits: Vec<u8> = bits.map(|bit| bit as u8 & 1).chain([0; 4096]).collect();
    bits.chunks(8).map(|byte| byte.iter().rev().fold(0, |all, bit| (all << 1) | bit)).collect()
}

#[test]
fn the_huffman_tables_of_a_webp_are_limited() {
    let lossless = |high| {
        let header = [&[0x2f][..], &(15_u32 | (15 << 14)).to_le_bytes()].concat();
        riff(b"VP8L", &[header, stream_with_groups(high)].concat())
    };
    assert!(decode(&webp_with(0, &[&lossless(0)])).is_ok());
    let alpha = riff(b"ALPH", &[vec![1], stream_with_groups(3)].concat());
    let with_alpha = webp_with(0x10, &[&alpha, &riff(b"VP8 ", &[0; 16])]);
    for file in [webp_with(0, &[&lossless(3)]), animation(&lossless(3)), with_alpha] {
        assert_eq!(refusal(&file), "its Huffman tables need more than 32 MiB");
    }
}

#[test]
fn a_text_above_its_limit_is_an_error_and_the_image_still_decodes() {
    let stored = |length| [&b"a\0"[..], &vec![b'x'; length]].concat();
    let inflated = compressed("b", &vec![0; (1 << 20) + 1]);
    let file = png_with(&[
        (b"tEXt", &stored((8 << 20) + 1)),
        (b"zTXt", &inflated),
        (b"zTXt", &compressed("c", b"caf\xe9")),
    ]);
    assert_eq!(png_text(&file, "a"), Err(TextTooLong { bytes_max: 8 << 20 }));
    assert_eq!(png_text(&file, "b"), Err(TextTooLong { bytes_max: 1 << 20 }));
    assert_eq!(png_text(&file, "c"), Ok(Some("café".to_owned())));
    assert_eq!(png_text(&file, "d"), Ok(None));
    assert_eq!(decode(&file).expect("an image").to_rgb8(), image());
}

#[test]
fn a_comment_is_found_in_every_container() {
    let avif = [&b"\0\0\0\x10ftypavif\0\0\0\0II*\0\xff\xff\xff\xff"[..], EXIF].concat();
    let files = [
        to_jpeg(&image(), 90, Some(EXIF.to_vec())).to_vec(),
        to_webp(&image(), Some([&b"Exif\0\0"[..], EXIF].concat())).to_vec(),
        avif,
        EXIF.to_vec(),
    ];
    for file in files {
        assert_eq!(user_comment(&file), Ok(Some("cat".to_owned())));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn splitting_a_damaged_file_never_makes_it_longer(
        kind in 0..3_usize,
        changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 0..8),
    ) {
        let exif = Some(EXIF.to_vec());
        let (file, format) = match kind {
            0 => (to_png(&image()), ImageFormat::Png),
            1 => (to_jpeg(&image(), 90, exif), ImageFormat::Jpeg),
            _ => (to_webp(&image(), exif), ImageFormat::WebP),
        };
        let mut file = file.to_vec();
        for (at, byte) in changes {
            *at.get_mut(&mut file) = byte;
        }
        let _ = container::webp::check_frame(&file, (16, 16));
        let comment = user_comment(&file).expect("a short file").unwrap_or_default();
        let pixels = container::split(&file, format).map_or(0, |parts| parts.pixels.len());
        prop_assert!(pixels <= file.len() && comment.len() <= 3 * file.len());
    }
}
