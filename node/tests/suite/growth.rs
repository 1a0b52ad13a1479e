//! A request costs what it returns or changes, and its reply stays exact.

use std::fs;
use std::path::Path;

use crate::support::models::text_of;
use crate::support::{Cluster, Setup, risen};
use atelier_client::{BatchOutcome, JobRequest, WorkflowRequest};
use atelier_state::features::RECORDED_FACTS;
use atelier_testing::polling::until;
use futures_util::stream::{self, StreamExt};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

async fn started(peers: u64, engine: bool) -> Cluster {
    let cluster = Cluster::start(Setup { peers, engine, ..Setup::default() });
    cluster.ready(1).await;
    risen(&cluster.client(), RECORDED_FACTS).await;
    cluster
}

/// Submits jobs whose prompts are `prompt` and a number, and returns their ids.
async fn submit(cluster: &Cluster, prompt: &str, count: usize) -> Vec<String> {
    submit_all(cluster, (0..count).map(|number| format!("{prompt} {number}"))).await
}

/// Returns 1,000 prompts of 1 kB. Repeated text would have few places where a segment can end.
fn varied_prompts(seed: &str) -> impl Iterator<Item = String> {
    let word = move |job, word| blake3::hash(format!("{seed} {job} {word}").as_bytes()).to_string();
    (0..1_000).map(move |job| (0..16).map(|number| word(job, number)).collect())
}

async fn submit_all(cluster: &Cluster, prompts: impl Iterator<Item = String>) -> Vec<String> {
    let request = |prompt| JobRequest::new(prompt).width(64).height(64).steps(1);
    let requests = Vec::from_iter(prompts.map(request));
    let outcomes = cluster.client().submit_requests(&requests).await.unwrap();
    let id = |outcome| match outcome {
        BatchOutcome::Accepted(accepted) => accepted.job.to_string(),
        other => panic!("{other:?}"),
    };
    outcomes.into_iter().map(id).collect()
}

async fn json(cluster: &Cluster, node: u64, path: &str) -> Value {
    serde_json::from_str(&cluster.get(node, path).await.1).unwrap()
}

/// Returns the status and the entity tag of node 1's response.
async fn fetch(cluster: &Cluster, path: &str, known_tag: &str) -> (u16, String) {
    let mut socket = TcpStream::connect(("127.0.0.1", cluster.peers[&1].http)).await.unwrap();
    let request = format!("GET {path} HTTP/1.0\r\nIf-None-Match: {known_tag}\r\n\r\n");
    socket.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    socket.read_to_end(&mut response).await.unwrap();

    let response = String::from_utf8_lossy(&response);
    let tag = response.lines().find_map(|line| line.strip_prefix("etag: "));
    (response[9..12].parse().unwrap(), tag.unwrap_or_default().to_owned())
}

fn has_text(path: &Path, text: &str) -> bool {
    match fs::read_dir(path) {
        Ok(mut entries) => entries.any(|entry| has_text(&entry.unwrap().path(), text)),
        Err(_) => String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).contains(text),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_thumbnail_and_a_304_read_no_original_and_end_with_an_erasure() {
    let cluster = started(1, true).await;
    let id = submit(&cluster, "a cat", 1).await.remove(0);
    let image = until("it succeeds", || async {
        json(&cluster, 1, &format!("/api/v1/jobs/{id}")).await["images"].get(0).cloned()
    })
    .await;
    let mut known = Vec::new();
    for url in ["url", "artifact_url"].map(|field| image[field].as_str().unwrap()) {
        for path in ["", "?format=webp", "?thumbnail=32"].map(|query| format!("{url}{query}")) {
            let (status, tag) = fetch(&cluster, &path, "none").await;
            assert_eq!(status, 200, "{path}");
            known.push((path, tag));
        }
    }

    let original = cluster.data_of(1).join("artifacts").join(image["digest"].as_str().unwrap());
    fs::remove_file(original).unwrap();
    for (path, tag) in &known {
        assert_eq!(fetch(&cluster, path, tag).await.0, 304, "{path}");
        let expected = if path.contains("thumbnail") { 200 } else { 404 };
        assert_eq!(fetch(&cluster, path, "none").await.0, expected, "{path}");
    }

    cluster.cli(&["erase", "--job", &id, "--yes"]);
    for (path, tag) in &known {
        for tag in [tag, "none"] {
            assert_eq!(fetch(&cluster, path, tag).await.0, 404, "{path}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn erased_jobs_leave_the_shared_segments_and_the_others_survive_a_restart() {
    let mut cluster = started(1, false).await;
    submit_all(&cluster, varied_prompts("earlier")).await;
    let erased = submit(&cluster, "a PRIVATE dog", 100).await;
    submit_all(&cluster, varied_prompts("later")).await;
    cluster.client().take_snapshot().await.unwrap();
    let segments = cluster.data_of(1).join("state/segments");
    let names = || Vec::from_iter(segments.read_dir().unwrap().map(|it| it.unwrap().file_name()));
    let before = names();
    assert!(has_text(&segments, "PRIVATE"));

    let jobs = erased.iter().flat_map(|id| ["--job", id.as_str()]);
    let output = cluster.run_cli(&Vec::from_iter(["erase", "--yes"].into_iter().chain(jobs)));

    let text = text_of(&output);
    assert!(output.status.success() && erased.iter().all(|id| text.contains(id)), "{text}");
    assert!(!has_text(&cluster.data_of(1), "PRIVATE"));
    let shared = names().iter().filter(|name| before.contains(name)).count();
    assert!(4 * shared > before.len(), "{shared} of {} segments are left", before.len());
    cluster.kill(1);
    cluster.start_these(&[1]);
    assert_eq!(cluster.client().queue_stats().await.unwrap().queued, 2_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_of_a_large_cluster_shows_the_leaders_report_on_copies() {
    let mut cluster = started(3, false).await;
    let shows_report = async |node| {
        cluster.get(node, "/api/v1/findings").await.1.contains("copies_checked_ago").then_some(())
    };
    assert_eq!(shows_report(1).await, None, "a small cluster is surveyed for each request");

    for _ in 0..2 {
        submit(&cluster, "a cat", 600).await;
    }

    for node in cluster.ids() {
        until("it shows the report", || shows_report(node)).await;
    }

    let leader = cluster.leader().await;
    let others = Vec::from_iter(cluster.ids().into_iter().filter(|id| *id != leader));
    cluster.kill(leader);
    cluster.kill(others[0]);
    let findings = cluster.get(others[1], "/api/v1/findings").await.1;
    assert!(findings.contains("copies_unchecked"), "without a leader: {findings}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_is_deleted_before_the_next_scrape_is_counted() {
    let cluster = started(1, false).await;
    let id = submit(&cluster, "a cat", 1).await.remove(0);
    cluster.client().cancel(id.parse().unwrap()).await.unwrap();
    cluster.cli(&["erase", "--job", &id, "--yes"]);

    let metrics = cluster.get(1, "/metrics").await.1;

    assert!(metrics.contains("atelier_jobs_total{outcome=\"cancelled\"} 1\n"), "{metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_of_comfyuis_jobs_is_a_part_of_the_whole_list() {
    const PROMPTS: usize = 1_060;
    let cluster = started(1, false).await;
    cluster.cli(&["pool", "add", "studio", "--protocol", "comfyui"]);
    cluster.cli(&["config", "set", "pools.tenants.studio=default"]);
    let client = cluster.client();
    let submit = |_| async {
        let graph = br#"{"1": {"class_type": "SaveImage", "inputs": {}}}"#;
        client.submit_workflow(&WorkflowRequest::parse(graph).unwrap()).await.unwrap().job
    };
    let jobs: Vec<_> = stream::iter(0..PROMPTS).map(submit).buffered(16).collect().await;
    client.cancel(jobs[PROMPTS - 20]).await.unwrap();

    for filter in ["sort_order=desc", "sort_order=asc", "status=pending", "status=cancelled"] {
        let whole = json(&cluster, 1, &format!("/api/jobs?{filter}")).await;
        let whole = whole["jobs"].as_array().unwrap();
        for (offset, limit) in [(0, 5), (3, 25), (1_030, 10), (PROMPTS - 2, 5)] {
            let path = format!("/api/jobs?{filter}&offset={offset}&limit={limit}");
            let page = json(&cluster, 1, &path).await;

            let expected = Value::from_iter(whole.iter().skip(offset).take(limit).cloned());
            assert_eq!(page["jobs"], expected, "{path}");
            assert_eq!(page["pagination"]["total"], whole.len(), "{path}");
        }
    }
}
