//! Pictures that begin from another one, on real processes with the bundled model: near it by strength, untouched
//! where a mask says so, and the same bytes whoever draws them.

use crate::support::{Cluster, Setup, denoising, picture, risen, slow, until};
use atelier_client::{Artifact, Client, Error, Guidance, Job, JobId, JobRequest};
use atelier_diffusion::Image;

const CAT: &str = "a cat on a blue background";
const DOG: &str = "a dog on a red background";
const SIDE: u32 = 128;
const STEPS: u32 = 8;
/// A half of a picture that is drawn anew differs from its source by more than this, in levels of 0..255.
const ANEW_MIN: f64 = 10.0;
/// One that keeps to its source differs by less: the autoencoder has seen it.
const KEPT_MAX: f64 = 8.0;

/// The mean distance of two pictures, over the pixels of a half.
fn apart(one: &Image, other: &Image, is_left: bool) -> f64 {
    assert_eq!((one.width, one.height), (other.width, other.height));
    let is_there = |at: usize| ((at as u32 / 3 % one.width) < one.width / 2) == is_left;
    let pairs = one.rgb.iter().zip(&other.rgb).enumerate().filter(|(at, _)| is_there(*at));
    let off: Vec<f64> = pairs.map(|(_, (a, b))| f64::from(a.abs_diff(*b))).collect();
    off.iter().sum::<f64>() / off.len() as f64
}

fn both(one: &Image, other: &Image) -> f64 {
    f64::midpoint(apart(one, other, true), apart(one, other, false))
}

/// A dog that begins from a picture.
fn dog(image: &Artifact, strength: f64, mask: Option<&Artifact>, steps: u32) -> JobRequest {
    let wanted = picture(DOG, 11, steps).input_image(image).strength(strength);
    mask.into_iter().fold(wanted, JobRequest::mask)
}

async fn draw(client: &Client, wanted: &JobRequest) -> (Job, Image, Vec<u8>) {
    let (job, mut images) = client.run(wanted, |_, _| ()).await.unwrap();
    let bytes = images.remove(0).bytes;
    (job.into_summary(), Image::from_png(&bytes).unwrap(), bytes.to_vec())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_picture_begins_from_another_one_by_strength_and_mask() {
    let cluster = Cluster::start(Setup::default());
    let client = cluster.client();
    risen(&client, 4).await;
    let (_, cat, bytes) = draw(&client, &picture(CAT, 7, STEPS)).await;
    let source = client.put_artifact(bytes).await.unwrap();

    let (job, near, _) = draw(&client, &dog(&source, 0.05, None, STEPS)).await;
    let told = job.parameters.expect("they are told");
    assert_eq!((told.width, told.height), (SIDE, SIDE), "the source's own size");
    let (_, far, again) = draw(&client, &dog(&source, 0.9, None, STEPS)).await;
    let same = dog(&source, 0.5, None, STEPS).prompt(CAT);
    let (_, same_words, _) = draw(&client, &same).await;
    let [same_words, near, far] = [same_words, near, far].map(|drawn| both(&cat, &drawn));
    println!(
        "off its source: {same_words:.1} by its own words, {near:.1} by 0.05 of others, {far:.1} by 0.9"
    );
    assert!(same_words < KEPT_MAX, "{same_words}");
    // The bundled model knows few pictures, so it is on its way to another one at once.
    assert!(near > KEPT_MAX && near + ANEW_MIN < far, "{near} and {far}");
    // The same job at another peer, whatever it drew meanwhile.
    let (_, _, same) = draw(&client, &dog(&source, 0.9, None, STEPS)).await;
    assert_eq!(again, same);

    let half = |at: u32| if at % SIDE < SIDE / 2 { [0; 3] } else { [255; 3] };
    let rgb = (0..SIDE * SIDE).flat_map(half).collect();
    let mask = Image { width: SIDE, height: SIDE, rgb }.to_png();
    let mask = client.put_artifact(mask).await.unwrap();
    let (_, masked, _) = draw(&client, &dog(&source, 1.0, Some(&mask), STEPS)).await;
    let (kept, anew) = (apart(&cat, &masked, true), apart(&cat, &masked, false));
    assert!(kept <= 0.0 && anew > ANEW_MIN, "{kept} and {anew}");

    let refused = client.put_artifact(&b"not a picture"[..]).await.expect_err("refused");
    assert!(matches!(refused, Error::Invalid { .. }), "{refused}");
    let unknown = Artifact { digest: "0".repeat(64), ..source };
    let refused =
        client.submit_request(&dog(&unknown, 0.5, None, STEPS)).await.expect_err("refused");
    assert!(matches!(refused, Error::NotFound { .. }), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn its_bytes_are_the_same_after_the_death_of_whoever_drew_it() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.client();
    risen(&client, 4).await;
    let (_, _, bytes) = draw(&client, &picture(CAT, 7, STEPS)).await;
    let source = client.put_artifact(bytes).await.unwrap();
    let wanted = slow(dog(&source, 0.8, None, 0));
    let (_, _, undisturbed) = draw(&client, &wanted).await;

    // The peer that took the picture may be the one that dies: another one has it as well.
    let again = wanted.job_id(JobId::generate());
    let accepted = client.submit_request(&again).await.unwrap();
    let event = until(&client, accepted.job, |event| denoising(event, 25)).await;
    let worker = event.job.node.expect("somebody draws it");
    cluster.kill(worker);
    let finished = client.follow(accepted.job, |_, _| ()).await.unwrap();
    assert_ne!(finished.node, Some(worker), "another peer finished it");
    let drawn = client.fetch(&finished).await.unwrap().remove(0).bytes;
    assert_eq!(drawn.to_vec(), undisturbed);
}

#[tokio::test(flavor = "multi_thread")]
async fn guidance_leads_a_picture_away_from_a_text() {
    let cluster = Cluster::start(Setup::default());
    let client = cluster.client();
    risen(&client, 4).await;
    let (_, plain, _) = draw(&client, &picture(CAT, 7, STEPS)).await;
    let negative_prompt = "a blue background".to_owned();
    let wanted = picture(CAT, 7, STEPS).guidance(2.0).negative_prompt(&negative_prompt);
    let (job, guided, _) = draw(&client, &wanted).await;
    let guidance = job.parameters.and_then(|told| told.guidance);
    assert_eq!(guidance, Some(Guidance { scale: 2.0, negative_prompt }));
    assert!(both(&plain, &guided) > 1.0, "it is another picture");
    let wanted = wanted.guidance(31.0).job_id(JobId::generate());
    let refused = client.submit_request(&wanted).await.expect_err("refused");
    assert!(refused.to_string().contains("at most 30"), "{refused}");
}
