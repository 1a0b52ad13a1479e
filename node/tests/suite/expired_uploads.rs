//! Submissions that outlast their uploads. Deleting the node's files stands in for its collector.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{Child, ChildStdout, Stdio};
use std::time::{Duration, SystemTime};

use atelier_client::{
    BatchOutcome, Client, Error, FLEET_LEVEL, JobId, JobRequest, RefusalKind, Source,
};
use atelier_diffusion::Image;

use crate::keys::access::{cli, succeeds};
use crate::support::{Cluster, Setup, risen};

/// Starts one node without an engine, so that its jobs stay queued.
async fn node() -> (Cluster, Client) {
    let cluster = Cluster::start(Setup { peers: 1, engine: false, ..Setup::default() });
    let client = cluster.client();
    risen(&client, FLEET_LEVEL).await;
    (cluster, client)
}

/// Returns a PNG whose size no job can have, so that jobs name a resized copy.
fn photo(shade: u8) -> Vec<u8> {
    Image { width: 100, height: 70, rgb: vec![shade; 100 * 70 * 3] }.to_png()
}

fn delete_images(cluster: &Cluster) {
    let entries = fs::read_dir(cluster.data_of(1).join("artifacts")).unwrap();
    // A file with an extension is still being written.
    let paths = entries.map(|entry| entry.unwrap().path()).filter(|it| it.extension().is_none());
    let paths: Vec<_> = paths.collect();
    assert!(!paths.is_empty(), "nothing was uploaded");
    paths.iter().for_each(|path| fs::remove_file(path).unwrap());
}

async fn source_of(client: &Client, job: JobId) -> Source {
    client.job_info(job).await.unwrap().into_summary().parameters.unwrap().source.unwrap()
}

/// A running `atelier job submit`.
struct Batch(Child, Lines<BufReader<ChildStdout>>);

impl Batch {
    fn start(cluster: &Cluster, arguments: &[&str]) -> Batch {
        let mut command = cli(cluster, None);
        command.current_dir(cluster.data_of(1).join("..")).args(["job", "submit"]).args(arguments);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let ids = BufReader::new(child.stdout.take().unwrap()).lines();
        Batch(child, ids)
    }

    fn submit(&mut self, row: &str) -> JobId {
        writeln!(self.0.stdin.as_mut().unwrap(), "{row}").unwrap();
        self.next_id()
    }

    fn next_id(&mut self) -> JobId {
        self.1.next().expect("the row is accepted").unwrap().parse().unwrap()
    }

    fn succeeds(mut self) {
        assert_eq!(self.0.wait().unwrap().code(), Some(0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_standard_input_keeps_the_bytes_of_its_image_and_mask() {
    let (cluster, client) = node().await;
    let path = |name: &str| cluster.data_of(1).join("..").join(name);
    fs::write(path("photo.png"), photo(10)).unwrap();
    fs::write(path("mask.png"), photo(255)).unwrap();
    let flags = ["--file", "-", "--image", "photo.png", "--mask", "mask.png"];
    let mut batch = Batch::start(&cluster, &flags);
    let first = batch.submit(r#"{"prompt": "a cat"}"#);

    delete_images(&cluster);
    fs::write(path("photo.png"), photo(20)).unwrap();
    fs::remove_file(path("mask.png")).unwrap();
    let second = batch.submit(r#"{"prompt": "a dog"}"#);
    assert_eq!(source_of(&client, first).await, source_of(&client, second).await);

    // A row's own file may be rewritten for a later row.
    let mut sources = Vec::new();
    for shade in [30, 40] {
        fs::write(path("frame.png"), photo(shade)).unwrap();
        let job = batch.submit(r#"{"prompt": "a fox", "image": "frame.png"}"#);
        sources.push(source_of(&client, job).await);
    }
    assert_ne!(sources[0], sources[1]);
    batch.succeeds();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paced_batch_uploads_the_images_of_its_rows_again() {
    let (cluster, client) = node().await;
    let path = |name: &str| cluster.data_of(1).join("..").join(name);
    succeeds(cli(&cluster, None).args(["config", "set", "queue.jobs_max=1"]));
    fs::write(path("photo.png"), photo(10)).unwrap();
    fs::write(path("jobs.csv"), "prompt,image\na,photo.png\nb,photo.png\nc,photo.png\n").unwrap();
    let mut batch = Batch::start(&cluster, &["--file", "jobs.csv", "--timeout", "120s"]);
    let mut job = batch.next_id();
    let source = source_of(&client, job).await;

    fs::remove_file(path("photo.png")).unwrap();
    for _ in 0..2 {
        delete_images(&cluster);
        client.cancel(job).await.unwrap();
        job = batch.next_id();
        assert_eq!(source_of(&client, job).await, source);
    }
    batch.succeeds();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_library_uploads_again_unless_the_file_has_changed() {
    let (cluster, client) = node().await;
    let path = cluster.data_of(1).join("../photo.png");
    fs::write(&path, photo(20)).unwrap();
    let held = client.upload_image(photo(10)).await.unwrap();
    let on_disk = client.upload_image(photo(20)).await.unwrap().reread_from(&path);
    let requests = || [&held, &on_disk].map(|image| JobRequest::new("a cat").input_upload(image));

    delete_images(&cluster);
    let bare = client.submit_request(&JobRequest::new("a cat").input_image(&held.artifact())).await;
    assert!(matches!(bare, Err(Error::NotFound { .. })), "{bare:?}");
    client.submit_request(&requests()[0]).await.unwrap();
    client.submit_once(&requests()[1]).await.unwrap();

    delete_images(&cluster);
    fs::write(&path, photo(21)).unwrap();
    let outcomes = client.submit_requests(&requests()).await.unwrap();
    let [BatchOutcome::Accepted(_), BatchOutcome::Refused(refusal)] = &outcomes[..] else {
        panic!("{outcomes:?}");
    };
    assert_eq!(refusal.kind, RefusalKind::Invalid);
    assert!(refusal.message.contains("photo.png") && refusal.message.contains("has changed"));
    fs::remove_file(&path).unwrap();
    let gone = client.submit_request(&requests()[1]).await;
    assert!(matches!(gone, Err(Error::Invalid { .. })), "{gone:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_submission_renews_the_upload_that_it_resizes() {
    let (cluster, client) = node().await;
    let upload = client.put_artifact(photo(10)).await.unwrap();
    let file = File::open(cluster.data_of(1).join("artifacts").join(&upload.digest)).unwrap();
    let earlier = SystemTime::now() - Duration::from_secs(300);
    file.set_modified(earlier).unwrap();

    let job = client.submit_request(&JobRequest::new("a cat").input_image(&upload)).await.unwrap();
    assert_ne!(source_of(&client, job.job).await.image, upload.digest);
    assert!(file.metadata().unwrap().modified().unwrap() > earlier + Duration::from_secs(200));
}
