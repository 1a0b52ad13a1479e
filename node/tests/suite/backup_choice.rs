//! A backup from a cluster's first seconds has the model, and a restore passes over no newer backup.

use crate::storage::results::doctor_reports;
use crate::support::models::{is_served_by, small_cat, text_of};
use crate::support::{Cluster, PATIENCE, Setup, risen, today};
use atelier_client::JOB_OPTIONS_LEVEL;
use atelier_diffusion::Image;
use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

/// Backs up to `bucket` and `nas` in a folder.
fn setup(folder: &Path, peers: u64) -> Setup {
    let (bucket, nas) = (folder.join("bucket"), folder.join("nas"));
    for directory in [&bucket, &nas] {
        fs::create_dir(directory).unwrap();
    }
    let settings = format!(
        "[storage]\nurl = 'file://{}'\n[backup]\nstorage = true\ndirectory = {nas:?}\n",
        bucket.display()
    );
    Setup { peers, settings, ..Setup::default() }
}

fn restore(cluster: &Cluster, from: &str, flags: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(today());
    command.args(["restore", "--from", from, "--config"]).arg(cluster.config(1));
    let output = command.args(flags).output().unwrap();
    (output.status.code(), text_of(&output))
}

/// Answers the question of a dry run on a terminal; `None` if `script` is not installed.
fn answer(cluster: &Cluster, from: &str, answer: &str) -> Option<(Option<i32>, String)> {
    let line =
        format!("{:?} restore --dry-run --from {from} --config {:?}", today(), cluster.config(1));
    let mut command = Command::new("script");
    command.args(["-qec", &line, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().ok()?;
    let mut input = child.stdin.take().unwrap();
    writeln!(input, "{answer}").unwrap();
    let output = child.wait_with_output().unwrap();
    Some((output.status.code(), text_of(&output)))
}

fn lose_disks(cluster: &mut Cluster) {
    cluster.kill_all();
    cluster.ids().into_iter().for_each(|id| fs::remove_dir_all(cluster.data_of(id)).unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_is_requested_at_the_first_start_has_the_model() {
    for (peers, without_engine) in [(1, &[][..]), (3, &[]), (3, &[1, 2])] {
        let folder = tempfile::tempdir().unwrap();
        let mut cluster = Cluster::prepare(setup(folder.path(), peers));
        let config = fs::read_to_string(cluster.config(1)).unwrap();
        without_engine.iter().for_each(|id| cluster.configure(*id, "", "enabled = false"));
        cluster.ids().into_iter().for_each(|id| cluster.start_one(id));
        let begun = Instant::now();
        while !cluster.run_cli(&["cluster", "backup"]).status.success() {
            assert!(begun.elapsed() < PATIENCE, "no backup is made");
        }
        lose_disks(&mut cluster);

        let model = format!("model = {:?}\n", cluster.setup.model);
        fs::write(cluster.config(1), config.replace(&model, "")).unwrap();
        let (code, text) =
            restore(&cluster, &format!("file://{}/bucket", folder.path().display()), &[]);
        assert!(code == Some(0) && text.contains("active model"), "{peers} nodes: {text}");
        cluster.start_these(&[1]);
        cluster.client_of(1).run(&small_cat(), |_, _| ()).await.unwrap();
    }
}

#[test]
fn a_cluster_without_a_model_makes_a_complete_backup() {
    let folder = tempfile::tempdir().unwrap();
    Cluster::start(Setup { engine: false, ..setup(folder.path(), 1) }).cli(&["cluster", "backup"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_needs_a_choice_when_the_newest_backup_is_incomplete() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(setup(folder.path(), 1));
    cluster.await_models("the model is served", |models| is_served_by(models, 1));
    cluster.cli(&["cluster", "backup"]);
    cluster.client().run(&small_cat(), |_, _| ()).await.unwrap();
    for image in fs::read_dir(cluster.data_of(1).join("artifacts")).unwrap() {
        fs::remove_file(image.unwrap().path()).unwrap();
    }
    assert_eq!(cluster.run_cli(&["cluster", "backup"]).status.code(), Some(7));
    lose_disks(&mut cluster);

    let root = folder.path().display();
    for from in [format!("file://{root}/bucket"), format!("{root}/nas/test-node-1")] {
        for flags in [&[][..], &["--dry-run"]] {
            let (code, text) = restore(&cluster, &from, flags);
            let parts = [
                "lacks 1 of 1 images",
                "min ago, log entry",
                "--allow-missing",
                "--newest-complete",
            ];
            assert!(code == Some(1) && parts.iter().all(|part| text.contains(part)), "{text}");
            assert!(!cluster.data_of(1).exists(), "nothing is written");
        }
        for (flag, part) in
            [("--allow-missing", "1 finished"), ("--newest-complete", "was skipped")]
        {
            let (code, text) = restore(&cluster, &from, &[flag]);
            assert!(code == Some(0) && text.contains(part), "{text}");
            fs::remove_dir_all(cluster.data_of(1)).unwrap();
        }
        for (typed, exit, part) in
            [("1", 7, "1 finished"), ("2", 0, "0 finished"), ("0", 1, "no backup was")]
        {
            let Some((code, text)) = answer(&cluster, &from, typed) else {
                return atelier_testing::skip("script is missing", "apt-get install bsdutils");
            };
            assert!(code == Some(exit) && text.contains(part), "{typed}: {text}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_folder_of_one_node_leads_to_the_newest_backup_of_its_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(Setup { engine: false, ..setup(folder.path(), 3) });
    cluster.client_of(1).back_up().await.unwrap();
    let job = cluster.client().submit_request(&small_cat()).await.unwrap().job;
    cluster.client_of(2).job_info(job).await.unwrap();
    let newest = cluster.client_of(2).back_up().await.unwrap().unwrap().place;
    lose_disks(&mut cluster);

    let from = format!("{}/nas/test-node-1", folder.path().display());
    let (code, text) = restore(&cluster, &from, &["--dry-run"]);
    assert!(code == Some(0) && text.starts_with(&newest), "{text}");
    fs::write(&newest, "damaged").unwrap();
    let (code, text) = restore(&cluster, &from, &[]);
    assert!(code == Some(1) && text.contains("damaged, and cannot be restored"), "{text}");
    assert_eq!(restore(&cluster, &from, &["--newest-complete"]).0, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_backup_repairs_what_verify_has_found_though_its_size_and_time_are_the_same() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(setup(folder.path(), 1));
    cluster.client_of(1).run(&small_cat(), |_, _| ()).await.unwrap();
    let verify = || {
        let mut command = Command::new(today());
        command.args(["verify", "--json", "--config"]).arg(cluster.config(1)).output().unwrap()
    };
    cluster.cli(&["cluster", "backup", "--full"]);
    let verified: serde_json::Value = serde_json::from_slice(&verify().stdout).unwrap();

    let backup = Path::new(&verified["place"].as_str().unwrap()["file://".len()..]);
    let image = backup.with_file_name("images").read_dir().unwrap().next().unwrap().unwrap();
    let modified = image.metadata().unwrap().modified().unwrap();
    let mut file = fs::File::options().write(true).open(image.path()).unwrap();
    file.write_all(b"rot").and_then(|()| file.set_modified(modified)).unwrap();
    assert_eq!(verify().status.code(), Some(1));

    cluster.cli(&["cluster", "backup", "--full"]);
    assert!(verify().status.success(), "{}", text_of(&verify()));
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_and_restore_do_not_choose_between_two_clusters_with_one_name() {
    let folder = tempfile::tempdir().unwrap();
    let setup = Setup { engine: false, ..setup(folder.path(), 1) };
    let [_, last] = [setup.clone(), setup].map(|setup| {
        let mut cluster = Cluster::start(setup);
        cluster.cli(&["cluster", "backup"]);
        lose_disks(&mut cluster);
        cluster
    });

    let root = folder.path().display();
    for from in [format!("file://{root}/bucket"), format!("{root}/nas/test-node-1")] {
        let verify = |from: &str| {
            let mut command = Command::new(today());
            command.args(["verify", from, "--config"]).arg(last.config(1));
            let output = command.output().unwrap();
            (output.status.code(), text_of(&output))
        };

        for (code, text) in [verify(&from), restore(&last, &from, &[])] {
            let choices = text.lines().map(str::trim).filter(|line| line.starts_with(&from));
            let codes = Vec::from_iter(choices.map(|choice| verify(choice).0));
            assert_eq!((code, codes), (Some(1), vec![Some(0); 2]), "{text}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_lacks_the_input_of_a_waiting_job_is_reported_as_incomplete() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(Setup { engine: false, ..setup(folder.path(), 1) });
    let client = cluster.client();
    risen(&client, JOB_OPTIONS_LEVEL).await;
    let png = Image { width: 64, height: 64, rgb: vec![7; 64 * 64 * 3] }.to_png();
    let input = client.put_artifact(png).await.unwrap();
    client.submit_request(&small_cat().input_image(&input).strength(0.5)).await.unwrap();
    for image in fs::read_dir(cluster.data_of(1).join("artifacts")).unwrap() {
        fs::remove_file(image.unwrap().path()).unwrap();
    }

    let backup = cluster.run_cli(&["cluster", "backup"]);

    assert_eq!(backup.status.code(), Some(7), "{}", text_of(&backup));
    doctor_reports(&cluster, "backup", "it lacks 1 of its images");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_and_the_metrics_report_that_old_backups_cannot_be_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(Setup { engine: false, ..setup(folder.path(), 1) });
    cluster.cli(&["cluster", "backup"]);
    // Nothing is deleted while it is unknown which images a backup needs.
    let damaged = folder.path().join(format!("nas/test-node-1/{:020}.backup", 0));
    fs::write(&damaged, "damaged").unwrap();

    cluster.cli(&["cluster", "backup"]);

    doctor_reports(&cluster, "backup", "cannot be deleted");
    assert!(cluster.get(1, "/metrics").await.1.contains("atelier_backup_prune_failing 1\n"));

    fs::remove_file(damaged).unwrap();
    cluster.cli(&["cluster", "backup"]);
    assert!(cluster.get(1, "/metrics").await.1.contains("atelier_backup_prune_failing 0\n"));
}
