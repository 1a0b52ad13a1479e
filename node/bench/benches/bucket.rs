//! The memory that a large upload to object storage takes, and what a hanging bucket costs submits:
//! `make bench-bucket`.
//!
//! First one node makes a full backup with a large model file of zeros. While the bucket is frozen,
//! a backup and a kept result wait for it; while it is healthy, it is idle.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use atelier_bench::report::{Report, median, milliseconds, seconds};
use atelier_client::{Author, Client, JobRequest};
use atelier_testing::Minio;
use atelier_testing::support::backups::{Backups, archived, start_cluster};
use atelier_testing::support::models::{list, small_cat};
use atelier_testing::support::{
    Cluster, Setup, number, peak_resident_bytes, resident_bytes, today,
};
use futures_util::future::join_all;
use serde_json::Value;

/// The default size. A smaller run leaves `target/benchmarks.md` as it is.
const GIGABYTES: f64 = 5.0;
/// Pairs of turns; `PAIRS` replaces it.
const PAIRS: u64 = 15;
const TURN: Duration = Duration::from_millis(800);
const CALLERS: usize = 4;

#[tokio::main]
async fn main() {
    let size = std::env::var("GB").ok().filter(|text| !text.is_empty());
    let gigabytes: f64 = size.map_or(GIGABYTES, |text| text.parse().expect("GB is a number"));
    assert!(gigabytes.is_finite() && gigabytes > 0.0, "GB must be above 0");
    let pairs = number("PAIRS", PAIRS).max(1);
    let build = if today().ends_with("release/atelierd") { "release" } else { "development" };
    let mut report = Report::new("Object storage").about(&format!(
        "`make bench-bucket`: MinIO on the same disk, {build} build. Three nodes take submits \
         from {CALLERS} callers in {pairs} pairs of {} ms turns, with the bucket healthy or \
         frozen.",
        TURN.as_millis()
    ));
    submit_latency(&mut report, pairs).await;
    upload_memory(&mut report, (gigabytes * 1e9) as u64).await;
    if gigabytes >= GIGABYTES {
        report.write();
    }
}

async fn submit_latency(report: &mut Report, pairs: u64) {
    let minio = Minio::start().expect("MinIO is installed");
    let setup = Setup { log: "warn", settings: minio.settings_toml(), ..Setup::default() };
    let cluster = start_cluster(setup).await;
    let (client, mut backups) = (cluster.client(), Backups::of(&cluster));
    let mut results = Vec::new();
    for _ in 0..pairs {
        results.push(client.run(&small_cat(), |_, _| ()).await.expect("a result").0.id());
    }
    cluster.cli(&["config", "set", "queue.jobs_max=500000"]);
    cluster.cli(&["queue", "pause"]);
    backups.make(true).await;
    submit_p99(&client).await;

    let (mut healthy, mut hanging) = (Vec::new(), Vec::new());
    for (pair, job) in results.into_iter().enumerate() {
        for hangs in [pair % 2 == 0, pair % 2 == 1] {
            if !hangs {
                healthy.push(submit_p99(&client).await);
                continue;
            }
            minio.pause();
            client.keep(job).await.expect("the job is kept");
            let ticket = backups.start(false).await;
            hanging.push(submit_p99(&client).await);
            minio.resume();
            backups.wait(ticket).await;
            archived(&client, job).await;
        }
    }
    let mut ratios: Vec<f64> =
        hanging.iter().zip(&healthy).map(|(it, base)| it.div_duration_f64(*base)).collect();
    ratios.sort_by(f64::total_cmp);
    let [low, ratio, high] = [1, 2, 3].map(|quarter| ratios[ratios.len() * quarter / 4]);
    let [hanging, healthy] = [hanging, healthy].map(|mut times| milliseconds(median(&mut times)));
    let context = format!("median; quartiles {low:.2} and {high:.2}; {hanging} against {healthy}");
    report.row("submit p99 with a hanging bucket", format!("{ratio:.2} × healthy"), context);
}

/// Submits for one turn, and returns the 99th percentile of the latency.
async fn submit_p99(client: &Client) -> Duration {
    let end = Instant::now() + TURN;
    let caller = async |_| {
        let mut times = Vec::new();
        while Instant::now() < end {
            let (job, start) = (JobRequest::new("a cat").seed(0), Instant::now());
            client.submit_request(&job).await.expect("the job is accepted");
            times.push(start.elapsed());
        }
        times
    };
    let mut times = join_all((0..CALLERS).map(caller)).await.concat();
    times.sort();
    times[times.len() * 99 / 100]
}

async fn upload_memory(report: &mut Report, bytes: u64) {
    let minio = Minio::start().expect("MinIO is installed");
    // Not the temporary directory, which may be in memory.
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let setup = Setup { peers: 1, data: Some(folder.path().into()), ..Setup::default() };
    let mut cluster = start_cluster(setup).await;
    let large = folder.path().join("large.bin");
    File::create(&large).and_then(|file| file.set_len(bytes)).expect("a sparse file");
    add_version(&cluster, large.clone()).await;
    fs::remove_file(large).expect("the file is deleted");
    // A new process has none of the memory that adding the version left with the allocator.
    cluster.terminate(1);
    cluster.configure(1, &minio.settings_toml(), "enabled = false");
    cluster.start_all();
    cluster.client().submit_request(&small_cat()).await.expect("the node leads");

    let (before, start) = (resident_bytes(cluster.pid(1)), Instant::now());
    let backup = Backups::of(&cluster).make(true).await;
    let (time, peak) = (start.elapsed(), peak_resident_bytes(cluster.pid(1)));
    assert_eq!(backup.missing_model_files, 0, "{backup:?}");
    let figure = format!("extra peak memory to back up a file of {:.1} GB", bytes as f64 / 1e9);
    let context = format!(
        "{} MB before; {} to upload it and read it back",
        before / 1_000_000,
        seconds(time)
    );
    report.row(&figure, format!("{} MB", peak.saturating_sub(before) / 1_000_000), context);
}

/// Registers the toy model with one more file. This version is never loaded.
async fn add_version(cluster: &Cluster, large: PathBuf) {
    let output =
        Command::new(today()).args(["files", "--model"]).arg(&cluster.setup.model).output();
    let listed: Value =
        serde_json::from_slice(&output.expect("atelierd runs").stdout).expect("JSON");
    let text = |value: &Value| value.as_str().expect("a string").to_owned();
    let file = |file: &Value| (text(&file["path"]), text(&file["source"]).into());
    let mut files: Vec<(String, PathBuf)> = list(&listed["files"]).iter().map(file).collect();
    files.push(("large.bin".to_owned(), large));
    cluster.cli(&["config", "set", "models.transfer_mb_per_s=0"]);
    let (client, family, author) = (cluster.client(), text(&listed["family"]), Author::default());
    let added = client.add_model("large", &family, &files, &author, |_| ()).await;
    added.expect("free space of twice GB");
}
