//! A cluster and its model files are lost, and an encrypted backup in the bucket brings both back.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use atelier_ports::blobs::BlobStore;
use atelier_proto::client::v1::StoredBackup;
use atelier_testing::Minio;

use super::{generate, names, open, verify};
use crate::support::backups::{Backups, start_cluster};
use crate::support::models::{copy_toy, fill_tensor, is_served_by, small_cat, text_of};
use crate::support::{Cluster, Setup, today};

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_machine_restores_state_images_and_model_from_the_bucket() {
    let folder = tempfile::tempdir().unwrap();
    let identity = folder.path().join("identity").display().to_string();
    let Some(recipient) = create_identity(&identity) else {
        return atelier_testing::skip("age is missing", "apt-get install age");
    };
    let Some(mut minio) = Minio::start() else { return };
    let (bucket, model) = (open(&minio), copy_toy(folder.path(), "private"));
    fill_tensor(&model, 0.5);
    let settings = format!("{}[backup]\nrecipients = '{recipient}'\n", minio.settings_toml());
    let setup = Setup { peers: 1, model: model.clone(), settings, ..Setup::default() };
    let lost = start_cluster(setup.clone()).await;
    let (client, mut backups) = (lost.client(), Backups::of(&lost));

    let mut generated = vec![generate(&client, 0).await];
    lost.cli(&["cluster", "backup"]);
    let previous = backups.list().await.pop().unwrap();
    generated.push(generate(&client, 1).await);
    let (newest, digest) = loop {
        let (backup, status) = (backups.make(false).await, client.status().await.unwrap());
        if backup.log_index == status.applied_index {
            break (backup, status.state_digest);
        }
    };
    assert_eq!((newest.encrypted, newest.full, &newest.state_digest), (true, false, &digest));
    let listed = lost.cli(&["backup", "list"]).to_string();
    assert!(listed.contains(&previous.place) && listed.contains(&newest.place), "{listed}");
    let active = lost.cli(&["model", "status"])["active"].clone();
    let (later, later_images) = generate(&client, 2).await;
    drop(lost);
    fs::remove_dir_all(&model).unwrap();

    let environment = vec![("HF_HUB_OFFLINE", "1".to_owned())];
    let mut empty = Cluster::prepare(Setup { environment, ..setup });
    let config = fs::read_to_string(empty.config(1)).unwrap();
    fs::write(empty.config(1), config.replace(&format!("model = {model:?}\n"), "")).unwrap();
    only_the_identity_opens_it(&*bucket, folder.path(), &identity).await;
    assert_fails(&restore(&empty, &minio.url(), &[]), &["--identity", &recipient]);
    damage_is_named(&*bucket, &empty, &identity, [&previous, &newest]).await;
    damage_that_is_not_recorded_is_warned_of(&*bucket, &empty, &identity).await;
    let verified = verify(&empty, &minio.url(), &["--identity", &identity]);
    assert!(verified.status.success(), "{}", text_of(&verified));
    let restored = restore(&empty, &minio.url(), &["--identity", &identity]);
    let text = text_of(&restored);
    assert!(restored.status.success() && text.contains(&digest), "{digest}: {text}");

    minio.kill();
    empty.start_all();
    let models = empty.await_models("the model is served", |models| is_served_by(models, 1));
    assert_eq!(models["active"], active);
    let client = empty.client();
    for (before, images) in &generated {
        let job = client.job_info(before.id()).await.unwrap();
        assert_eq!(job.summary(), before.summary());
        assert_eq!(client.fetch(&job).await.unwrap(), *images);
    }
    assert!(client.job_info(later.id()).await.is_err(), "it was submitted after the backup");
    assert_eq!(generate(&client, 2).await.1, later_images);

    minio.restart();
    let listed = empty.cli(&["backup", "list"]).to_string();
    assert!(listed.contains(&newest.place), "backups from before the restore are listed: {listed}");
}

/// Writes an identity file and returns its recipient; `None` if `age` is not installed.
fn create_identity(path: &str) -> Option<String> {
    Command::new("age-keygen").args(["-o", path]).output().ok()?;
    let recipient = Command::new("age-keygen").args(["-y", path]).output().unwrap().stdout;
    Some(String::from_utf8(recipient).unwrap().trim().to_owned())
}

fn restore(cluster: &Cluster, url: &str, arguments: &[&str]) -> Output {
    let mut command = Command::new(today());
    command.args(["restore", "--from", url, "--config"]).arg(cluster.config(1));
    command.args(arguments).env_remove("ATELIER_PROGRAMS").output().unwrap()
}

#[track_caller]
fn assert_fails(output: &Output, expected: &[&str]) {
    let text = text_of(output);
    let names_all = expected.iter().all(|part| text.contains(part));
    assert!(!output.status.success() && names_all, "expected {expected:?}: {text}");
}

/// No object has the prompt or an image in plain form, and the `age` program finds both.
async fn only_the_identity_opens_it(bucket: &dyn BlobStore, folder: &Path, identity: &str) {
    let (prompt, file) = (small_cat().get_prompt().to_owned(), folder.join("object"));
    let (png, mut opened) = (b"\x89PNG\r\n".as_slice(), Vec::new());
    let has = |bytes: &[u8], part: &[u8]| bytes.windows(part.len()).any(|window| window == part);
    for name in names(bucket, "backups").await {
        let stored = bucket.get(&name).await.unwrap().unwrap();
        assert!(!has(&stored, prompt.as_bytes()) && !has(&stored, png), "{name} is readable");
        if name.ends_with("/done") || name.ends_with("/fingerprints") {
            continue;
        }
        fs::write(&file, stored).unwrap();
        let plain = Command::new("age").args(["-d", "-i", identity]).arg(&file).output().unwrap();
        let expected = if name.contains("/images/") { png } else { prompt.as_bytes() };
        assert!(plain.status.success() && has(&plain.stdout, expected), "{name}: {plain:?}");
        opened.push(name);
    }
    assert!(opened.len() >= 4, "two images and two states: {opened:?}");
}

async fn damage_that_is_not_recorded_is_warned_of(
    bucket: &dyn BlobStore,
    cluster: &Cluster,
    identity: &str,
) {
    let before = names(bucket, "backups").await;
    let name = before.iter().find(|name| name.contains("/images/")).unwrap();
    let intact = bucket.get(name).await.unwrap().unwrap();
    bucket.put(name, "damaged".into()).await.unwrap();

    let checked = restore(cluster, bucket.location(), &["--identity", identity, "--dry-run"]);
    assert_fails(&checked, &["is damaged", "run `atelier backup verify` before it"]);
    assert_eq!(names(bucket, "backups").await, before, "a dry run changes nothing");
    bucket.put(name, intact).await.unwrap();
}

/// Changes one bit of the newest state, and repairs it afterwards.
async fn damage_is_named(
    bucket: &dyn BlobStore,
    cluster: &Cluster,
    identity: &str,
    [previous, newest]: [&StoredBackup; 2],
) {
    let (url, keys) = (bucket.location(), ["--identity", identity]);
    let directory = newest.place.strip_prefix(&format!("{url}/")).unwrap();
    let name = names(bucket, &format!("{directory}/state")).await.remove(0);
    let intact = bucket.get(&name).await.unwrap().unwrap();
    let mut damaged = intact.to_vec();
    damaged[intact.len() / 2] ^= 1;
    bucket.put(&name, damaged.into()).await.unwrap();

    // The offered backup is a later one than `previous` if the newest had to be repeated.
    let week = previous.place.rsplit_once('/').unwrap().0;
    let refused = restore(cluster, url, &keys);
    let expected = format!("{url}/{name} is damaged");
    assert_fails(&refused, &[&expected]);
    assert_fails(&verify(cluster, url, &keys), &[&expected]);
    assert!(!cluster.data_of(1).exists(), "a refused restore writes nothing");
    let text = text_of(&refused);
    let is_other = |word: &&str| word.starts_with(week) && !word.starts_with(&newest.place);
    let offered = text.split([' ', '\n', '`']).find(is_other).expect("another backup is offered");
    let verified = verify(cluster, offered, &keys);
    assert!(verified.status.success(), "{}", text_of(&verified));
    bucket.put(&name, intact).await.unwrap();
}
