//! A model's file that changes on the disk of one peer is found, and named.

mod stored;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::support::disk::with_own_mounts;
use crate::support::models::{is_served_by, text_of};
use crate::support::{Cluster, PATIENCE, Setup, picture};
use atelier_client::{Finding, FindingLevel};

const WEIGHTS: &str = "vae/diffusion_pytorch_model.safetensors";

/// What a peer says of its model; none while its engine loads.
async fn model_of(cluster: &Cluster, id: u64) -> Option<Finding> {
    let findings = cluster.client_of(id).examine().await.unwrap().findings;
    findings.into_iter().find(|finding| finding.check == "model")
}

/// The same once all is well, or is not.
async fn judged(cluster: &Cluster, id: u64, level: FindingLevel) -> Finding {
    let start = Instant::now();
    loop {
        let model = model_of(cluster, id).await;
        match model {
            Some(model) if model.level == level => return model,
            _ => assert!(start.elapsed() < PATIENCE, "{level:?} was expected: {model:?}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        match entry.file_type().unwrap().is_dir() {
            true => copy(&entry.path(), &to.join(entry.file_name())),
            false => drop(fs::copy(entry.path(), to.join(entry.file_name())).unwrap()),
        }
    }
}

fn change_a_byte(file: &Path) {
    let mut content = fs::read(file).unwrap();
    let middle = content.len() / 2;
    content[middle] ^= 1;
    fs::write(file, content).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_file_of_one_peer_is_named() {
    let mut cluster = Cluster::start(Setup::default());
    // Peer 2 gets a directory of its own.
    let folder = tempfile::tempdir().unwrap();
    let own = folder.path().join("model");
    copy(&cluster.setup.model, &own);
    cluster.terminate(2);
    let config = fs::read_to_string(cluster.config(2)).unwrap();
    let shared = cluster.setup.model.to_str().unwrap();
    fs::write(cluster.config(2), config.replace(shared, own.to_str().unwrap())).unwrap();
    cluster.start_these(&[2]);
    // Each has loaded what it has, and all have the same.
    let mut models = Vec::new();
    for id in cluster.ids() {
        models.push(judged(&cluster, id, FindingLevel::Ok).await.found);
    }
    assert!(models.windows(2).all(|pair| pair[0] == pair[1]), "{models:?}");

    // The same bytes written again are no change, though the date is.
    let weights = own.join(WEIGHTS);
    fs::write(&weights, fs::read(&weights).unwrap()).unwrap();
    assert_eq!(judged(&cluster, 2, FindingLevel::Ok).await.found, models[0]);

    change_a_byte(&weights);
    let model = judged(&cluster, 2, FindingLevel::Fail).await;
    assert!(model.found.contains(&format!("{WEIGHTS} changed")), "{model:?}");
    assert!(model.fix.contains("restore"), "{model:?}");
    assert_eq!(judged(&cluster, 1, FindingLevel::Ok).await.found, models[0]);
    // It goes on with what it has in memory.
    cluster.client().run(&picture("a cat", 7, 2), |_, _| ()).await.unwrap();

    // A restarted engine must not switch the node to another model.
    cluster.signal_engine(2, rustix::process::Signal::KILL);
    // From the log: `/readyz` says it only until the node has loaded its peers' copy instead.
    let (refusal, start) = (format!("{WEIGHTS} changed; restore the files"), Instant::now());
    while !cluster.log_of(2).contains(&refusal) {
        assert!(start.elapsed() < PATIENCE, "the changed file is not refused");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    change_a_byte(&weights);
    cluster.ready(2).await;
    assert_eq!(judged(&cluster, 2, FindingLevel::Ok).await.found, models[0]);
}

#[test]
fn backups_and_doctor_continue_while_the_model_directory_hangs() {
    let test = "model_files::backups_and_doctor_continue_while_the_model_directory_hangs";
    with_own_mounts(test, || {
        let folder = tempfile::tempdir().unwrap();
        let [model, backups] = ["model", "backups"].map(|name| folder.path().join(name));
        copy(&Setup::default().model, &model);
        fs::create_dir(&backups).unwrap();
        let settings = format!("[backup]\ndirectory = {backups:?}\n");
        let cluster =
            Cluster::start(Setup { peers: 1, model: model.clone(), settings, ..Setup::default() });
        cluster.await_models("the model is served", |models| is_served_by(models, 1));
        cluster.cli(&["cluster", "backup"]);

        // Nothing serves this file system, so every call to it hangs until the device is closed.
        let Ok(device) = fs::File::options().read(true).write(true).open("/dev/fuse") else {
            return atelier_testing::skip("/dev/fuse cannot be opened", "modprobe fuse");
        };
        let mut mount = Command::new("mount");
        mount.args([
            "-nic",
            "-t",
            "fuse",
            "-o",
            "fd=0,rootmode=40000,user_id=0,group_id=0",
            "hung",
        ]);
        assert!(mount.arg(&model).stdin(device.try_clone().unwrap()).status().unwrap().success());

        let doctor = text_of(&cluster.run_cli(&["doctor"]));
        assert!(doctor.contains(model.to_str().unwrap()), "{doctor}");
        assert!(doctor.contains("does not respond"), "{doctor}");
        cluster.cli(&["cluster", "backup"]);

        drop((mount, device));
        assert!(Command::new("umount").arg("-ncl").arg(&model).status().unwrap().success());
    });
}
