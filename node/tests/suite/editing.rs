//! Sizes, soft masks, "only masked" and outpainting, on real processes with the toy model.

use crate::support::{Cluster, Setup, picture, risen};
use atelier_client::{Client, JobRequest};
use atelier_diffusion::Image;
use atelier_state::features::FRAMING;

const CAT: &str = "a cat on a blue background";
const DOG: &str = "a dog on a red background";

fn image(width: u32, height: u32, color: impl Fn(u32, u32) -> [u8; 3]) -> Image {
    let rgb = (0..width * height).flat_map(|at| color(at % width, at / width)).collect();
    Image { width, height, rgb }
}

fn at(image: &Image, x: u32, y: u32) -> [u8; 3] {
    image.rgb.as_chunks().0[(y * image.width + x) as usize]
}

fn cropped(from: &Image, [left, top, width, height]: [u32; 4]) -> Image {
    image(width, height, |x, y| at(from, left + x, top + y))
}

fn distance(one: &Image, other: &Image, area: [u32; 4]) -> f64 {
    let (one, other) = (cropped(one, area).rgb, cropped(other, area).rgb);
    one.iter().zip(&other).map(|(a, b)| f64::from(a.abs_diff(*b))).sum::<f64>() / one.len() as f64
}

/// Returns the image, and the codes of the warnings.
async fn generate(client: &Client, request: JobRequest) -> (Image, Vec<String>) {
    let (job, images) = client.run(&request, |_, _| ()).await.unwrap();
    let codes = job.warnings().iter().map(|warning| warning.code.clone()).collect();
    (Image::from_png(&images[0].bytes).unwrap(), codes)
}

async fn edit(
    client: &Client,
    input: &Image,
    mask: Option<&Image>,
    with: &[(&str, &str)],
) -> JobRequest {
    let mut request = JobRequest::new(DOG).seed(11).steps(4);
    request = request.input_image(&client.put_artifact(input.to_png()).await.unwrap());
    if let Some(mask) = mask {
        request = request.mask(&client.put_artifact(mask.to_png()).await.unwrap()).strength(1.0);
    }
    with.iter().fold(request, |request, (name, value)| request.option(name, value).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_size_between_multiples_of_eight_is_the_centre_of_the_next() {
    let cluster = Cluster::start(Setup { peers: 1, ..Setup::default() });
    let client = cluster.client();
    risen(&client, FRAMING).await;
    let sized = |width, height| picture(CAT, 7, 2).width(width).height(height);
    let (whole, _) = generate(&client, sized(136, 120)).await;
    let (part, warnings) = generate(&client, sized(132, 114)).await;
    assert_eq!((whole.width, whole.height), (136, 120));
    assert!(part == cropped(&whole, [2, 3, 132, 114]) && warnings.is_empty());

    let (larger, _) = generate(&client, sized(90, 70).upscale(1.5)).await;
    assert_eq!((larger.width, larger.height), (135, 105));

    let left = image(132, 114, |x, _| [255 * u8::from(x < 66); 3]);
    let request = edit(&client, &part, Some(&left), &[]).await.width(132).height(114);
    let (changed, _) = generate(&client, request).await;
    assert!(cropped(&changed, [66, 0, 66, 114]) == cropped(&part, [66, 0, 66, 114]));
    assert!(distance(&changed, &part, [0, 0, 66, 114]) > 10.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_changes_what_it_selects_and_keeps_every_other_pixel() {
    let cluster = Cluster::start(Setup { peers: 1, ..Setup::default() });
    let client = cluster.client();
    risen(&client, FRAMING).await;

    // Wider than any other job reads an image.
    let photo = image(4_301, 203, |x, y| [x as u8, y as u8, 250]);
    let is_hand = |x, y| (4_000..4_040).contains(&x) && (90..130).contains(&y);
    let hand = image(4_301, 203, |x, y| [255 * u8::from(is_hand(x, y)); 3]);
    let request = edit(&client, &photo, Some(&hand), &[("mask_area", "masked")]).await;
    let (repaired, warnings) = generate(&client, request).await;
    assert_eq!((repaired.width, repaired.height, warnings), (4_301, 203, vec![]));
    let outside = |x, y| at(if is_hand(x, y) { &photo } else { &repaired }, x, y);
    assert!(image(4_301, 203, outside) == photo);
    assert!(distance(&repaired, &photo, [4_000, 90, 40, 40]) > 10.0);

    let (cat, _) = generate(&client, picture(CAT, 7, 4)).await;
    let margins = [("outpaint_left", "40"), ("outpaint_bottom", "13")];
    let (wider, _) = generate(&client, edit(&client, &cat, None, &margins).await).await;
    assert_eq!((wider.width, wider.height), (168, 141));
    assert!(cropped(&wider, [40, 0, 128, 128]) == cat);
    let repeated = image(168, 128, |_, y| at(&cat, 0, y));
    assert!(distance(&wider, &repeated, [0, 0, 40, 128]) > 1.0, "the margin is generated");

    let ramp = image(128, 128, |x, _| [(x.saturating_sub(32) * 4).min(255) as u8; 3]);
    let (soft, warnings) = generate(&client, edit(&client, &cat, Some(&ramp), &[]).await).await;
    let [none, some, all] = [0, 40, 112].map(|x| distance(&soft, &cat, [x, 0, 16, 128]));
    assert!(none <= 0.0 && some > 0.0 && some < all / 2.0 && warnings.is_empty(), "{some} {all}");
    let request = edit(&client, &cat, Some(&ramp), &[("mask_mode", "hard")]).await;
    assert!(distance(&generate(&client, request).await.0, &cat, [0, 0, 64, 128]) <= 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_low_denoise_changes_less_than_one_step_and_a_full_strength_warns() {
    let cluster = Cluster::start(Setup { peers: 1, ..Setup::default() });
    let client = cluster.client();
    risen(&client, FRAMING).await;
    let (cat, _) = generate(&client, picture(CAT, 7, 8)).await;
    let (gentle, warnings) =
        generate(&client, edit(&client, &cat, None, &[("denoise", "0.02")]).await).await;
    let (one_step, _) =
        generate(&client, edit(&client, &cat, None, &[]).await.strength(0.25)).await;
    let [gentle, one_step] = [gentle, one_step].map(|it| distance(&it, &cat, [0, 0, 128, 128]));
    assert!(gentle < one_step / 2.0 && warnings.is_empty(), "{gentle} {one_step}");

    let (_, warnings) = generate(&client, edit(&client, &cat, None, &[]).await.strength(0.9)).await;
    assert_eq!(warnings, ["input_image_unused"]);
}
