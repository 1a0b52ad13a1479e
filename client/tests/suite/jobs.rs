//! Job commands against nodes that lack the service `Jobs`, and uploads that expire.

use atelier_client::{Client, Error, JobRequest};
use tonic::Code;

use super::auth::failed;
use super::commands::{JOB, run};
use super::support::{Act, cluster, quick};

#[test]
fn an_older_node_never_ignores_a_filter_or_a_deletion() {
    let (_world, peers) = cluster(1);
    let commands: [&[&str]; 3] = [
        &["job", "list", "--search", "cat"],
        &["job", "list", "--kept"],
        &["job", "delete", JOB, "--yes"],
    ];
    for command in commands {
        failed(&run(&peers[0], command), 4, "upgrade every node");
    }
    assert!(peers[0].calls("list_jobs").is_empty());
}

#[test]
fn filters_that_cannot_be_applied_are_refused() {
    let (_world, peers) = cluster(1);
    for flags in ["--kept --phase failed", "--search cat --served smol", "--purged", "--search="] {
        let words: Vec<_> = ["job", "list"].into_iter().chain(flags.split(' ')).collect();
        assert_eq!(run(&peers[0], &words).status.code(), Some(2), "{flags}");
    }
}

#[tokio::test]
async fn another_cause_of_not_found_costs_one_upload() {
    let (_world, peers) = cluster(1);
    let client = Client::connect([&peers[0].address], quick()).unwrap();
    let image = client.upload_image(&b"a photo"[..]).await.unwrap();
    for _ in 0..3 {
        peers[0].script("submit", Act::Refuse(Code::NotFound, "no such version", Vec::new()));
    }
    let refused = client.submit_request(&JobRequest::new("a cat").input_upload(&image)).await;
    assert!(matches!(refused, Err(Error::NotFound { .. })), "{refused:?}");
    assert_eq!(["submit", "put_artifact"].map(|method| peers[0].calls(method).len()), [2, 2]);
}
