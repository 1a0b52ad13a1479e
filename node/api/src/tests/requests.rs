//! Seeds and prompt syntax over gRPC.

use super::models::context;
use crate::testing::{World, cat, world};
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::submit_request::Parameters;

fn request(key: &str, prompt: &str) -> wire::SubmitRequest {
    let image = wire::TextToImage { prompt: prompt.to_owned(), ..Default::default() };
    let parameters = Some(Parameters::TextToImage(image));
    wire::SubmitRequest { idempotency_key: key.to_owned(), parameters, ..cat() }
}

/// Returns whether the request was a retry, and its job's parameters.
async fn submit(world: &World, request: wire::SubmitRequest) -> (bool, wire::TextToImage) {
    let accepted =
        world.gateway.submissions.submit_job(&context(), request).await.expect("accepted");
    let job = world.gateway.jobs.job_in_view(&accepted.job_id).expect("it exists");
    let wire::job::Parameters::TextToImage(image) = job.parameters.expect("an image job");
    (accepted.duplicate, image)
}

#[tokio::test]
async fn seed_0_is_a_seed_and_a_random_one_is_the_same_for_a_retry() {
    let world = world();
    assert_eq!(submit(&world, request("a", "a cat")).await.1.seed, 0);
    let random = |key| wire::SubmitRequest { random_seed: true, ..request(key, "a cat") };
    let (first, other) = (submit(&world, random("b")).await.1, submit(&world, random("c")).await.1);
    assert!(first.seed != 0 && first.seed != other.seed);
    assert_eq!(submit(&world, random("b")).await, (true, first));
}

#[tokio::test]
async fn a_retry_of_a_job_that_kept_its_syntax_is_that_job() {
    let world = world();
    let as_released = wire::SubmitRequest { raw_prompt: true, ..request("a", "a (cat:1.3)") };
    let (_, first) = submit(&world, as_released).await;
    assert_eq!(first.prompt, "a (cat:1.3)");
    assert_eq!(submit(&world, request("a", "a (cat:1.3)")).await, (true, first));
    assert_eq!(submit(&world, request("b", "a (cat:1.3)")).await.1.prompt, "a cat");
    assert!(submit(&world, request("b", "a (cat:1.3)")).await.0);
}
