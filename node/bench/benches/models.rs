//! Measures the transfer of a large model version from one node to two others, beside this
//! machine's rate for copying, hashing and syncing the same files twice. `make bench-models` calls it.
//!
//! The version is the toy model plus incompressible files of `GB` gigabytes. It is never loaded.
//!
//! The time runs from the end of the upload to one node until all report the version.

use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use atelier_bench::report::{Report, seconds};
use atelier_client::{Author, Client, ModelVersion};
use atelier_testing::support::models::{is_served_by, list};
use atelier_testing::support::{Cluster, Setup, peak_resident_bytes, resident_bytes, today};
use rustix::fs::{Advice, fadvise};
use serde_json::Value;

/// The default size. A smaller run leaves `target/benchmarks.md` as it is.
const GIGABYTES: f64 = 5.0;
const SHARDS: usize = 3;
const BUFFER_BYTES: usize = 4 << 20;
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3600);

/// Each path in the version, and its local file.
type Files = Vec<(String, PathBuf)>;

#[tokio::main]
async fn main() {
    let size = std::env::var("GB").ok().filter(|text| !text.is_empty());
    let gigabytes: f64 = size.map_or(GIGABYTES, |text| text.parse().expect("GB is a number"));
    assert!(gigabytes.is_finite() && gigabytes > 0.0, "GB must be above 0");
    // Not the temporary directory, which may be in memory.
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let (family, mut files) = toy_files();
    files.extend(write_shards(folder.path(), gigabytes));
    let copying = copy_twice(&files, folder.path());

    let cluster = Cluster::start(Setup { data: Some(folder.path().into()), ..Setup::default() });
    cluster.await_registry().await;
    cluster.await_models("all nodes serve", |models| is_served_by(models, 3));
    cluster.cli(&["config", "set", "models.transfer_mb_per_s=0"]);
    let pids: Vec<u32> = cluster.ids().into_iter().map(|id| cluster.pid(id)).collect();
    let resident: Vec<u64> = pids.iter().copied().map(resident_bytes).collect();
    let term = highest_term(&cluster).await;
    let (version, transfer) = distribute(&cluster.client_of(1), &family, &files).await;

    let bytes = version.bytes as f64;
    let rate =
        |time: Duration| format!("{:.0} MB/s, {}", bytes / 1e6 / time.as_secs_f64(), seconds(time));
    let mut report = Report::new("Model transfer").about(
        "`make bench-models`: three nodes on one disk, with no rate limit and a cold page cache.",
    );
    let figure = format!("a version of {:.1} GB from one node to two others", bytes / 1e9);
    let ratio = 100.0 * copying.as_secs_f64() / transfer.as_secs_f64();
    let context =
        format!("{ratio:.0} % of copying, hashing and syncing it twice, {}", rate(copying));
    report.row(&figure, rate(transfer), context);
    for ((id, pid), before) in cluster.ids().into_iter().zip(pids).zip(resident) {
        let extra = peak_resident_bytes(pid).saturating_sub(before) / 1_000_000;
        let role = if id == 1 { "receives the upload" } else { "fetches" };
        let context = format!("{} MB before; it {role}", before / 1_000_000);
        report.row(&format!("extra peak memory of node {id}"), format!("{extra} MB"), context);
    }
    let elections = highest_term(&cluster).await - term;
    report.row("elections", elections.to_string(), "during the upload and the transfer".into());
    if gigabytes >= GIGABYTES {
        report.write();
    }
}

/// Returns the toy model's family and files.
fn toy_files() -> (String, Files) {
    let output =
        Command::new(today()).args(["files", "--model"]).arg(Setup::default().model).output();
    let listed: Value =
        serde_json::from_slice(&output.expect("atelierd runs").stdout).expect("JSON");
    let text = |value: &Value| value.as_str().expect("a string").to_owned();
    let file = |file: &Value| (text(&file["path"]), text(&file["source"]).into());
    (text(&listed["family"]), list(&listed["files"]).iter().map(file).collect())
}

/// Writes incompressible files, and drops them from the page cache as a node's store does.
fn write_shards(folder: &Path, gigabytes: f64) -> Files {
    let buffers = (gigabytes * 1e9 / (SHARDS * BUFFER_BYTES) as f64).ceil() as u64;
    let (mut random, mut buffer) = (blake3::Hasher::new().finalize_xof(), vec![0; BUFFER_BYTES]);
    let write = |shard| {
        let name = format!("shard-{shard}.bin");
        let path = folder.join(&name);
        let mut file = File::create(&path).expect("a new file");
        for _ in 0..buffers {
            random.fill(&mut buffer);
            file.write_all(&buffer).expect("free space of four times GB");
        }
        file.sync_all().expect("fsync");
        fadvise(&file, 0, None, Advice::DontNeed).expect("fadvise");
        (name, path)
    };
    (0..SHARDS).map(write).collect()
}

/// Times two threads that each read, hash, write and sync every file. Deletes the copies.
fn copy_twice(files: &Files, folder: &Path) -> Duration {
    let copies = tempfile::tempdir_in(folder).expect("a directory");
    let start = Instant::now();
    std::thread::scope(|scope| {
        for destination in 0..2 {
            let copies = copies.path();
            scope.spawn(move || {
                for (number, (_, source)) in files.iter().enumerate() {
                    copy_and_hash(source, &copies.join(format!("{destination}-{number}")));
                }
            });
        }
    });
    start.elapsed()
}

fn copy_and_hash(from: &Path, to: &Path) {
    let (mut from, mut to) = (File::open(from).expect("a file"), File::create(to).expect("a file"));
    let (mut hasher, mut buffer) = (blake3::Hasher::new(), vec![0; BUFFER_BYTES]);
    while let length @ 1.. = from.read(&mut buffer).expect("read") {
        hasher.update(&buffer[..length]);
        to.write_all(&buffer[..length]).expect("free space of four times GB");
    }
    to.sync_all().expect("fsync");
    std::hint::black_box(hasher.finalize());
}

/// Adds the version. Returns it, and the time from its last uploaded piece until all nodes have it.
async fn distribute(client: &Client, family: &str, files: &Files) -> (ModelVersion, Duration) {
    let (author, mut uploaded) = (Author::default(), Instant::now());
    let added = client.add_model("large", family, files, &author, |_| uploaded = Instant::now());
    let versions = added.await.expect("the version is added").versions;
    let version = versions.into_iter().find(|it| it.name == "large").expect("it is listed");
    loop {
        let nodes = client.models().await.expect("the node responds").nodes;
        if nodes.iter().all(|node| node.stored.contains(&version.id)) {
            return (version, uploaded.elapsed());
        }
        assert!(uploaded.elapsed() < TRANSFER_TIMEOUT, "the transfer does not end: {nodes:#?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn highest_term(cluster: &Cluster) -> u64 {
    let mut term = 0;
    for id in cluster.ids() {
        term = term.max(cluster.client_of(id).status().await.expect("the node responds").term);
    }
    term
}
