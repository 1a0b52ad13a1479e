//! Restores from a bucket: encryption, damage, and the choice of a backup.

#![expect(deprecated, reason = "X25519 is the key type that every `age` program supports")]

use super::*;
use crate::{Restoration, RestoreTarget, restore_to};
use age::secrecy::ExposeSecret;
use age::x25519::Identity;
use std::path::Path;

pub(super) fn with(identity: &Identity) -> Selection<'static> {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, identity.to_string().expose_secret()).expect("written");
    Selection { identities: Some(Identities::read(file.path()).expect("valid")), ..at(ROOT) }
}

async fn restore(site: &Site, from: Selection<'_>, data: &Path) -> Result<Restoration, String> {
    let target = RestoreTarget { data: data.into(), node: None, address: "http://node:1".into() };
    let restored = async { restore_to(&site.fetch(from).await?, &target, 1, [0; 4]).await };
    restored.await.map_err(|error| error.to_string())
}

#[tokio::test]
async fn new_recipients_start_a_week_that_only_their_identity_opens() {
    let (mut site, identity) = (Site::new(), Identity::generate());
    site.world.draw(1, "secret image").await;
    site.back_up(false).await.expect("made");
    site.settings.recipients = Recipients::parse(&identity.to_public().to_string()).expect("valid");
    site.settings.keep_full = 1;
    let made = site.back_up(false).await.expect("made");
    assert!(made.is_full && made.is_encrypted);
    let has_content = |name: &&String| !name.ends_with("/done") && !name.ends_with("/fingerprints");
    for name in site.names().await.iter().filter(has_content) {
        let stored = site.bucket.get(name).await.expect("read").expect("listed");
        assert!(stored.starts_with(b"age-encryption.org/v1\n"), "{name}");
    }
    let data = tempfile::tempdir().expect("a temporary directory");
    for wrong in [at(ROOT), with(&Identity::generate())] {
        let error = restore(&site, wrong, data.path()).await.expect_err("no key");
        assert!(error.contains("--identity FILE"), "{error}");
    }
    let state = site.fetch(with(&identity)).await.expect("decrypted").state;
    assert_eq!(state.digest(), site.world.log.view().borrow().state.digest());
    let restored = restore(&site, with(&identity), data.path()).await.expect("restored");
    assert_eq!(restored.contents.pictures.whole, 1);
}

#[tokio::test]
async fn a_damaged_object_is_named_with_the_previous_backup_and_nothing_is_restored() {
    for (part, previous) in [("/state/", 1), ("/done", 1), ("/images/", 0)] {
        let site = Site::new();
        site.world.draw(1, "one").await;
        let mut made = Vec::new();
        for is_full in [true, true, false] {
            made.push(site.back_up(is_full).await.expect("made").place);
        }
        let object = site.names().await.into_iter().rfind(|it| it.contains(part)).expect("stored");
        site.bucket.put(&object, "damaged".into()).await.expect("replaced");
        let data = tempfile::tempdir().expect("a temporary directory");
        let error = restore(&site, at(ROOT), data.path()).await.expect_err("damaged");
        assert!(error.starts_with(&format!("{ROOT}/{object} is damaged")), "{error}");
        assert!(error.ends_with(&format!("--from {}", made[previous])), "{error}");
        assert_eq!(std::fs::read_dir(data.path()).expect("it exists").count(), 0);
        restore(&site, at(&made[previous]), data.path()).await.expect("restored");
    }
}

#[tokio::test]
async fn a_backup_that_lacks_an_image_says_so_and_is_restored_without_it() {
    let site = Site::new();
    let lost = site.world.draw(1, "one").await;
    site.world.shelf.remove(lost).await.expect("removed");
    assert_eq!(site.back_up(false).await.expect("made").missing_images, 1);
    let data = tempfile::tempdir().expect("a temporary directory");
    let restored = restore(&site, at(ROOT), data.path()).await.expect("restored");
    assert_eq!(restored.contents.pictures.missing, [lost]);
}

#[tokio::test]
async fn a_restore_that_the_storage_interrupts_resumes() {
    let site = Site::new();
    site.world.draw(1, "one").await;
    site.world.draw(2, "two").await;
    site.back_up(false).await.expect("made");
    let data = tempfile::tempdir().expect("a temporary directory");
    site.bucket.image_reads_left.store(1, SeqCst);
    restore(&site, at(ROOT), data.path()).await.expect_err("the second image is not read");
    crate::check_whole(data.path()).expect_err("no node starts from it");
    let slow = std::fs::File::open(data.path()).expect("a directory");
    slow.lock().expect("as a restore that still runs");
    let refused = restore(&site, at(ROOT), data.path()).await.expect_err("it is not resumed");
    assert!(refused.contains("another restore is running"), "{refused}");
    drop(slow);
    site.bucket.image_reads_left.store(1, SeqCst);
    let restored = restore(&site, at(ROOT), data.path()).await.expect("only one is left");
    assert_eq!(restored.contents.pictures.whole, 2);
    crate::check_whole(data.path()).expect("it is finished");
}

#[tokio::test]
async fn the_restore_of_an_old_backup_follows_the_latest_lineage() {
    let (site, data) = (Site::new(), tempfile::tempdir().expect("a temporary directory"));
    let old = site.back_up(false).await.expect("made").place;
    site.node("test@2-1", 1, true).make(&mut Catalog::default(), false).await.expect("made");
    assert_eq!(
        restore(&site, at(&old), data.path()).await.expect("restored").cluster,
        "test@3-00000000"
    );
}

#[tokio::test]
async fn clusters_that_share_a_prefix_are_offered_as_choices() {
    let site = Site::new();
    let error = site.fetch(at(ROOT)).await.err().expect("empty").to_string();
    assert!(error.contains("no complete backup"), "{error}");
    for cluster in ["a", "ab"] {
        site.node(cluster, 1, true).make(&mut Catalog::default(), false).await.expect("made");
    }
    let error = site.fetch(at(ROOT)).await.err().expect("ambiguous").to_string();
    let choices: Vec<&str> =
        error.lines().map(str::trim).filter(|it| it.starts_with(ROOT)).collect();
    assert_eq!(choices.len(), 2, "{error}");
    for url in [choices[0], &format!("{ROOT}/backups/a")] {
        assert_eq!(site.fetch(at(url)).await.expect("chosen").head.cluster, "a");
    }
    let own = Selection { cluster: Some("ab"), ..at(ROOT) };
    assert_eq!(site.fetch(own).await.expect("chosen").head.cluster, "ab");
}
