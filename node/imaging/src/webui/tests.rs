use super::*;
use image::Luma;

const BLUE: Rgb<u8> = Rgb([0, 0, 255]);
const RED: Rgb<u8> = Rgb([255, 0, 0]);
const FRAME: Frame = Frame { size: (64, 64), job: (64, 64) };

fn rectangle(size: Size, xs: std::ops::Range<u32>, ys: std::ops::Range<u32>) -> GrayImage {
    let inside = |x, y| Luma([if xs.contains(&x) && ys.contains(&y) { 255 } else { 0 }]);
    GrayImage::from_fn(size.0, size.1, inside)
}

fn inpaint(image: RgbImage, mask: GrayImage, options: Inpainting) -> Prepared {
    let selection = Selection::new(mask, image.dimensions(), options).expect("not empty");
    FRAME.inpaint(&image, Resize::Stretch, selection).expect("not cropped away")
}

#[test]
fn only_stretching_distorts_a_square() {
    let square = rectangle((128, 64), 48..80, 16..48);
    let size_after = |mode| {
        let mut image = resized(&square, (64, 64), mode);
        image.iter_mut().for_each(|value| *value /= SELECTED_MIN);
        Region::around(&image).expect("visible").size
    };
    let sizes = [Resize::Stretch, Resize::Crop, Resize::Pad].map(size_after);
    assert_eq!(sizes, [(16, 32), (32, 32), (16, 16)]);
}

#[test]
fn padding_for_the_job_is_cropped_again_without_resampling() {
    let frame = Frame { size: (72, 67), job: (80, 80) };
    let image = RgbImage::from_fn(72, 67, |x, y| Rgb([x as u8, y as u8, 0]));
    let prepared = frame.prepare(&image, Resize::Stretch);
    assert_eq!(prepared.image.dimensions(), (80, 80));
    assert_eq!(prepared.finish.apply(&prepared.image), image);
}

#[test]
fn blur_is_gaussian_and_each_axis_has_its_own() {
    let mut mask = rectangle((128, 128), 0..64, 0..64);
    blur::gaussian(&mut mask, (8, 0));
    // 255 times the normal distribution at 8.5, 0.5 and -7.5 pixels from the edge.
    for (x, expected) in [(55, 218), (63, 134), (71, 44), (100, 0)] {
        assert!(mask.get_pixel(x, 63).0[0].abs_diff(expected) <= 5, "at {x}");
        assert_eq!(mask.get_pixel(x, 64).0, [0]);
    }
}

#[test]
fn a_blurred_mask_fades_outside_the_painted_area() {
    let options = Inpainting { blur: (4, 4), ..Inpainting::default() };
    let image = RgbImage::from_pixel(64, 64, BLUE);
    let prepared = inpaint(image, rectangle((64, 64), 0..32, 0..64), options);
    let result = prepared.finish.apply(&RgbImage::from_pixel(64, 64, RED));
    assert_eq!((result[(31, 9)], result[(48, 9)]), (RED, BLUE));
    assert!((40..215).contains(&result[(35, 9)].0[0]), "{:?}", result[(35, 9)]);
    assert_eq!(prepared.mask.expect("a mask")[(35, 9)].0, [255; 3], "the job generates the blend");
}

#[test]
fn fill_hides_what_was_under_the_mask() {
    let mask = rectangle((64, 64), 21..43, 21..43);
    let image = RgbImage::from_fn(64, 64, |x, y| if mask[(x, y)].0[0] > 0 { RED } else { BLUE });
    let centre = |fill| {
        let options = Inpainting { fill, ..Inpainting::default() };
        inpaint(image.clone(), mask.clone(), options).image[(32, 32)]
    };
    assert_eq!((centre(false), centre(true)), (RED, BLUE));
}

#[test]
fn the_masked_region_is_padded_and_extended_inside_the_image() {
    let grown = |x, y, size, padding| Region { x, y, size }.grown(padding, (64, 64), (200, 100));
    assert_eq!(grown(50, 40, (40, 10), 5), Region { x: 45, y: 20, size: (50, 50) });
    assert_eq!(grown(190, 0, (10, 40), 0), Region { x: 160, y: 0, size: (40, 40) });
    assert_eq!(grown(9, 9, (1, 1), u32::MAX), Region { x: 0, y: 0, size: (200, 100) });
}

#[test]
fn only_masked_pastes_the_patch_into_the_full_size_image() {
    let options = Inpainting { only_masked: Some(8), ..Inpainting::default() };
    let mask = rectangle((300, 200), 100..116, 50..66);
    let prepared = inpaint(RgbImage::from_pixel(300, 200, BLUE), mask.clone(), options);
    let job_mask = prepared.mask.expect("a mask");
    assert_eq!((job_mask[(17, 17)].0[0], job_mask[(4, 4)].0[0]), (255, 0), "enlarged twice");
    let result = prepared.finish.apply(&RgbImage::from_pixel(64, 64, RED));
    let expected = |x, y| if mask[(x, y)].0[0] > 0 { RED } else { BLUE };
    assert!(result == RgbImage::from_fn(300, 200, expected));
}

#[test]
fn a_dark_mask_selects_nothing_unless_inverted() {
    let selects = |invert| {
        let options = Inpainting { invert, ..Inpainting::default() };
        Selection::new(GrayImage::from_pixel(16, 16, Luma([76])), (16, 16), options).is_some()
    };
    assert_eq!((selects(false), selects(true)), (false, true));
}
