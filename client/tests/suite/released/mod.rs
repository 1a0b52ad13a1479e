//! Runs a program that was written against the released library, to keep its API compatible.
//!
//! Only this file may change with the test support. `calls`, `enums` and `structs` are frozen.

#[expect(clippy::disallowed_methods, reason = "it is the test of the legacy calls")]
mod calls;
mod enums;
mod structs;

use atelier_client::{ArchiveState, Client, Guidance, Lora, Source, Submission, TextToImage};

use super::support::{cluster, quick};

#[tokio::test]
async fn a_program_for_the_released_library_runs() {
    let (_world, peers) = cluster(3);
    calls::run(&peers[0].address).await;
}

#[test]
fn the_program_has_no_rest_pattern_and_no_wildcard_arm() {
    for source in [include_str!("calls.rs"), include_str!("enums.rs"), include_str!("structs.rs")] {
        assert!(!source.contains("..") && !source.contains("_ =>"));
    }
}

#[tokio::test]
async fn a_submission_keeps_its_parameters_and_the_later_getters_return_its_job() {
    let (_world, peers) = cluster(1);
    let client = Client::connect([&peers[0].address], quick()).unwrap();
    let parameters = TextToImage {
        guidance: Some(Guidance { scale: 2.0, negative_prompt: "blurry".into() }),
        source: Some(Source {
            image: "a".repeat(64),
            strength: Some(0.5),
            mask: Some("b".repeat(64)),
        }),
        loras: vec![Lora { name: "ink".into(), weight: 0.8 }],
        ..TextToImage::new("a (cat:1.3)")
    };
    let id = client.submit(&Submission::new(parameters.clone())).await.unwrap().job;

    let (job, warnings) = client.job_with_warnings(id).await.unwrap();
    assert_eq!(job.parameters, Some(TextToImage { prompt: "a cat".into(), ..parameters }));
    assert_eq!(warnings.len(), 1, "the test server removes the weight");
    let details = client.job_details(id).await.unwrap();
    assert_eq!((&details.job, details.archive), (&job, ArchiveState::NotKept));
    assert_eq!(client.finish_with_warnings(id, |_| ()).await.unwrap().1, warnings);
}
