//! Feathers, channels and doubtful readings of masks.

use super::*;
use image::{DynamicImage, Rgba, RgbaImage};

fn image(pixel: impl Fn(u32, u32) -> [u8; 4]) -> DynamicImage {
    RgbaImage::from_fn(256, 256, |x, y| Rgba(pixel(x, y))).into()
}

/// The level of a disc whose edge fades over `feather` pixels.
fn disc(radius: f64, feather: f64) -> impl Fn(u32, u32) -> u8 {
    move |x, y| {
        let distance = (f64::from(x) - 127.3).hypot(f64::from(y) - 127.6);
        (((radius - distance) / feather + 0.5).clamp(0.0, 1.0) * 255.0).round() as u8
    }
}

#[test]
fn a_feather_blends_beside_any_area_and_an_antialiased_edge_does_not() {
    for radius in [20.0, 60.0, 120.0] {
        for feather in [1.0, 4.0, 9.0, 32.0] {
            let level = disc(radius, feather);
            let grey = |level| [level, level, level, 255];
            for (file, channel) in [
                (image(|x, y| grey(level(x, y))), ""),
                (image(|x, y| grey(255 - level(x, y))), ""),
                (image(|x, y| [0, 0, 0, level(x, y)]), ""),
                (image(|x, y| [9, 9, 9, 255 - level(x, y)]), "transparency"),
            ] {
                let has_feather = Mask::read(&file, channel).has_feather;
                assert_eq!(has_feather, feather > 1.0, "{radius} {feather} {channel}");
            }
        }
    }
}

#[test]
fn compression_gives_a_hard_mask_no_feather_and_no_doubt() {
    let level = disc(90.0, 1.0);
    for color in [[1, 1, 1], [1, 0, 0], [0, 1, 0]] {
        for quality in [50, 90] {
            let paint = |x, y| image::Rgb(color.map(|it| it * level(x, y)));
            let jpeg = to_jpeg(&image::RgbImage::from_fn(256, 256, paint), quality, None);
            let mask = Mask::read(&decode(&jpeg).expect("a JPEG"), "");
            assert_eq!((mask.blends(), mask.doubt), (false, None), "{color:?} at {quality}");
        }
    }
}

#[test]
fn a_layer_is_relative_to_its_strongest_stroke() {
    let mask = Mask::read(&image(|x, _| [0, 0, 0, x.min(100) as u8]), "");
    assert_eq!([0, 20, 200].map(|x| mask.levels[(x, 0)][0]), [0, 51, 255]);
    let hard = mask.into_levels(false);
    assert_eq!([49, 50].map(|x| hard[(x, 0)][0]), [0, 255]);
}

#[test]
fn a_channel_selects_by_its_own_levels() {
    let file = image(|_, _| [10, 20, 30, 40]);
    let levels = ["red", "green", "blue", "transparency"].map(|it| Mask::read(&file, it).levels);
    assert_eq!(levels.map(|it| it[(0, 0)][0]), [10, 20, 30, 215]);
}

#[test]
fn a_reading_that_may_not_be_meant_is_doubted() {
    let doubt = |file: &DynamicImage, channel| Mask::read(file, channel).doubt;
    let photo =
        |hole| image(move |x, y| [x as u8, y as u8, 120, if x < hole { 0 } else { u8::MAX }]);
    let two = |left, right| image(move |x, _| if x < 64 { left } else { right });
    let (red, black, white, clear) = ([255, 0, 0, 255], [0, 0, 0, 255], [255; 4], [0; 4]);

    for holed in [photo(16), photo(200), two(clear, black)] {
        assert_eq!(doubt(&holed, ""), Some(MaskDoubt::Hole));
        assert_eq!([doubt(&holed, "opacity"), doubt(&holed, "transparency")], [None, None]);
    }
    for colorful in [photo(0), two(red, white)] {
        assert_eq!(doubt(&colorful, ""), Some(MaskDoubt::Colors));
    }
    for plain in [two(red, clear), two(red, black), two(black, red), two(black, white)] {
        assert_eq!(doubt(&plain, ""), None);
    }
    assert_eq!(doubt(&two(white, black), "transparency"), Some(MaskDoubt::NoAlpha));
}
