//! What a peer tells of the graphics cards of its machine, with a stand-in for the driver's library.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::support::{self, free_ports, get};

const PATIENCE: Duration = Duration::from_secs(30);
const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/nvml.c");

/// Builds the stand-in, and returns its folder.
pub(crate) fn nvml() -> tempfile::TempDir {
    let libraries = tempfile::tempdir().unwrap();
    let library = libraries.path().join("libnvidia-ml.so.1");
    let mut compiler = Command::new("cc");
    let compiled = compiler.args(["-shared", "-fPIC", "-w", "-o"]).arg(&library).arg(SOURCE);
    assert!(compiled.status().unwrap().success(), "builds need cc too");
    libraries
}

/// The lines that a peer's metrics have of cards.
async fn told(libraries: &Path) -> Vec<String> {
    let (data, ports) = (tempfile::tempdir().unwrap(), free_ports(2));
    let mut child = Command::new(support::today())
        .args(["start", "--node", "1", "--no-engine"])
        .args(["--grpc", &format!("127.0.0.1:{}", ports[0])])
        .args(["--http", &format!("127.0.0.1:{}", ports[1])])
        .arg("--data")
        .arg(data.path())
        .env("LD_LIBRARY_PATH", libraries)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let begun = Instant::now();
    let metrics = loop {
        match get("127.0.0.1", ports[1], "/metrics").await {
            Some((200, text)) if text.contains("\natelier_gpu_") => break text,
            other => assert!(begun.elapsed() < PATIENCE, "no cards: {other:?}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    child.kill().unwrap();
    child.wait().unwrap();
    metrics.lines().filter(|line| line.starts_with("atelier_gpu_")).map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn cards_are_told_where_there_is_a_driver() {
    let libraries = nvml();
    let expected = [
        "atelier_gpu_utilization_ratio{gpu=\"0\",uuid=\"GPU-7\"} 0.5",
        "atelier_gpu_memory_used_bytes{gpu=\"0\",uuid=\"GPU-7\"} 3145728",
        "atelier_gpu_memory_total_bytes{gpu=\"0\",uuid=\"GPU-7\"} 8388608",
        "atelier_gpu_temperature_celsius{gpu=\"0\",uuid=\"GPU-7\"} 61.0",
    ];
    assert_eq!(told(libraries.path()).await, expected);
}
