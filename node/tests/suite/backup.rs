//! All machines of a cluster are lost, and a backup brings its jobs, its settings and its pictures back.

use crate::operations::{TOKEN, two_newcomers_vote};
use crate::support::{Cluster, PATIENCE, Setup, ends, picture};
use atelier_client::{Author, Client, Error, JobId, Phase, SettingChange, SettingValue, Settings};
use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

const PROMPT: &str = "a cat on a blue background";

/// Changes a setting, as soon as every peer is known to understand that.
async fn allow(client: &Client, attempts: u64) -> Settings {
    let begun = Instant::now();
    let key = "jobs.attempts_max".to_owned();
    let change = [SettingChange { key, value: Some(SettingValue::Number(attempts)) }];
    loop {
        match client.set_settings(None, &change, &Author::default()).await {
            Err(Error::Conflict { .. }) if begun.elapsed() < PATIENCE => {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            changed => return changed.unwrap(),
        }
    }
}

/// Restores a peer's data directory, and returns its exit code and what it said.
fn restore(cluster: &Cluster, id: u64, from: &Path, words: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(crate::support::today())
        .args(["restore", "--config"])
        .arg(cluster.config(id))
        .arg("--from")
        .arg(from)
        .args(words)
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    (output.status.code(), text + &String::from_utf8_lossy(&output.stderr))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_cluster_comes_back_from_a_backup() {
    let nas = tempfile::tempdir().unwrap();
    let settings = format!("[backup]\ndirectory = {:?}", nas.path());
    let more = format!("cluster_token = \"{TOKEN}\"");
    let mut cluster = Cluster::start(Setup { settings, more, ..Setup::default() });
    let client = cluster.client();
    let mut drawn = Vec::new();
    for seed in 0..3 {
        drawn.push(client.run(&picture(PROMPT, seed, 0), |_, _| ()).await.unwrap());
    }
    let settings = allow(&client, 7).await;
    let mut waiting: Vec<JobId> = Vec::new();
    for seed in 0..6 {
        // Three occupy the engines, and the others wait.
        let steps = if seed < 3 { 50 } else { 1 };
        waiting.push(client.submit_request(&picture(PROMPT, seed, steps)).await.unwrap().job);
    }
    // Another peer's than the one that will go on from it. It looks for a job until it has come as far.
    let other = cluster.client_of(2);
    other.job_info(waiting[5]).await.unwrap();
    let made = other.back_up().await.unwrap().expect("it has a directory");
    assert_eq!((made.pictures >= 3, made.missing), (true, 0), "{made:?}");
    let (_, metrics) = cluster.get(2, "/metrics").await;
    assert!(metrics.contains("atelier_last_backup_timestamp_seconds{directory="), "{metrics}");

    let place = Path::new(&made.place).parent().unwrap();
    cluster.kill(1);
    fs::remove_dir_all(cluster.data_of(1)).unwrap();
    let (code, text) = restore(&cluster, 1, place, &[]);
    assert_eq!(code, Some(1), "the others live: {text}");
    assert!(text.contains("still has a quorum (nodes 2, 3)"), "{text}");
    assert!(!cluster.data_of(1).exists(), "nothing was begun");
    cluster.kill_all();
    for id in [2, 3] {
        fs::remove_dir_all(cluster.data_of(id)).unwrap();
    }
    damage_is_refused(&cluster, Path::new(&made.place));
    mistakes_are_refused(&cluster, nas.path(), place);
    let (code, text) = restore(&cluster, 1, place, &["--dry-run"]);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("0 min ago by node 2") && text.contains("nothing was changed"), "{text}");
    assert!(text.contains(&format!("{} images verified", made.pictures)), "{text}");
    let (code, text) = restore(&cluster, 1, place, &[]);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("a witness needs --witness"), "{text}");
    let (code, text) = restore(&cluster, 1, place, &[]);
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("is not empty"), "{text}");

    cluster.start_these(&[1]);
    let alone = cluster.client_of(1);
    for (before, images) in &drawn {
        let job = alone.job_info(before.id()).await.unwrap();
        assert_eq!((job.phase, &job.artifacts), (Phase::Succeeded, &before.artifacts));
        assert_eq!(alone.fetch(&job).await.unwrap(), *images);
    }
    assert_eq!(alone.settings().await.unwrap(), settings);
    ends(&alone, &waiting).await;
    alone.run(&picture(PROMPT, 99, 0), |_, _| ()).await.expect("a fresh job is drawn");
    let status = alone.status().await.unwrap();
    assert!(status.cluster.starts_with("test@1-") && status.members.len() == 1, "{status:?}");
    // The others still have their old configuration, and wait in vain for the cluster that it names.
    let (code, log) = cluster.start_until_it_ends(2);
    assert!(code == Some(1) && log.contains("was recovered as `test@1-"), "{log}");
    assert!(log.contains("`atelierd start --join URL --token TOKEN`"), "{log}");
    two_newcomers_vote(&alone, &cluster.address(1)).await;
}

/// The directory above the backups, and a drill with the configuration of a peer that is alive.
fn mistakes_are_refused(cluster: &Cluster, above: &Path, place: &Path) {
    let (code, text) = restore(cluster, 1, above, &["--dry-run"]);
    assert!(code == Some(1) && text.contains("there is no backup at"), "{text}");
    let address = cluster.address(1);
    let _alive = TcpListener::bind(address.trim_start_matches("http://")).unwrap();
    let (code, text) = restore(cluster, 1, place, &[]);
    assert!(code == Some(1) && text.contains("restored node, is in use"), "{text}");
    assert!(!cluster.data_of(1).exists(), "nothing was begun");
}

fn damage_is_refused(cluster: &Cluster, backup: &Path) {
    let whole = fs::read(backup).unwrap();
    let mut bytes = whole.clone();
    bytes[whole.len() / 2] ^= 1;
    fs::write(backup, bytes).unwrap();
    let (code, text) = restore(cluster, 1, backup, &[]);
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains(&format!("{} is damaged", backup.display())), "{text}");
    assert!(!cluster.data_of(1).exists(), "nothing was begun");
    fs::write(backup, whole).unwrap();
}
