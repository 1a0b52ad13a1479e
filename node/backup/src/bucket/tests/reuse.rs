//! A full backup copies unchanged images within the storage, and uploads all others.

#![expect(deprecated, reason = "X25519 is the key type that every `age` program supports")]

use super::restore::with;
use super::*;
use age::x25519::Identity;
use atelier_artifacts::models::ModelParts;
use atelier_blobs::DirectoryBlobs;
use atelier_net::channel_pool::Lines;
use atelier_net::system::TonicDial;
use atelier_ports::model_store::{LocalModel, ModelStore};
use atelier_state::command::Forget;
use atelier_state::registry::{Blob, LoraFiles, RegistryChange};
use atelier_state::{Command, Digest, JobId, Reply};
use std::os::unix::fs::MetadataExt;

const IMAGE_BYTES: usize = 100_000;

impl Site {
    /// Returns a site with so many images, which keeps one week and encrypts it to `identity`.
    async fn with_images(count: u128, identity: Option<&Identity>) -> (Site, Vec<Digest>) {
        let (mut site, mut images) = (Site::new(), Vec::new());
        site.settings.keep_full = 1;
        site.encrypt_to(identity);
        for job in 1..=count {
            let text = format!("{job:04}").repeat(IMAGE_BYTES / 4);
            images.push(site.world.draw(job, text.leak()).await);
        }
        (site, images)
    }

    fn encrypt_to(&mut self, identity: Option<&Identity>) {
        let key = identity.map(|it| it.to_public().to_string()).unwrap_or_default();
        self.settings.recipients = Recipients::parse(&key).expect("valid");
    }

    /// Makes a full backup, checks that it has every image, and returns how many it uploaded.
    async fn uploads_of_full(&self, identity: Option<&Identity>) -> usize {
        let before = self.image_puts();
        let made = self.back_up(true).await.expect("made");
        let backup = self.fetch(identity.map_or(at(ROOT), with)).await.expect("read");
        assert_eq!(backup.check().await.expect("intact").pictures.whole as u64, made.images);
        self.image_puts() - before
    }

    /// Registers a LoRA as large as an image, and returns the name of its only piece.
    async fn add_lora(&mut self) -> String {
        let root = self.world.directory.path().to_owned();
        let models = Models::new(ModelParts {
            cluster: "test".to_owned(),
            directory: root.join("models"),
            configured: root.clone(),
            lines: Arc::new(Lines::new(Arc::new(TonicDial))),
            status: self.world.log.status(),
            view: self.world.log.view(),
            clock: self.clock.clone(),
        });

        let (path, content) = (root.join("weights"), vec![7; IMAGE_BYTES]);
        std::fs::write(&path, &content).expect("written");
        let modified = path.metadata().and_then(|it| it.modified()).expect("it exists");
        let digest = Digest(blake3::hash(&content).into());
        let weights = Blob { digest, bytes: IMAGE_BYTES as u64 };
        models.borrow(LocalModel { root, files: vec![(weights, path, modified)] }).await;
        self.models = Some(models);

        let files = LoraFiles { weights, config: None };
        let register = Command::registry(RegistryChange::SetLora("ink".to_owned(), Some(files)), 1);
        assert_eq!(self.world.log.apply(&[register]).replies, [Reply::Done]);
        format!("models/blobs/{digest}/0")
    }

    /// Makes a full backup, and returns the bytes that it sent and received.
    async fn traffic_of_full(&self) -> usize {
        self.bucket.bytes_moved.store(0, SeqCst);
        self.back_up(true).await.expect("made");
        self.bucket.bytes_moved.load(SeqCst) as usize
    }

    /// Returns the names that end in `end`.
    async fn ending_in(&self, end: impl ToString) -> Vec<String> {
        self.names().await.into_iter().filter(|name| name.ends_with(&end.to_string())).collect()
    }

    /// Changes one bit of an object, and returns its intact content.
    async fn damage(&self, name: &str) -> Bytes {
        let intact = self.bucket.objects.get(name).await.expect("read").expect("stored");
        let mut damaged = intact.to_vec();
        damaged[intact.len() / 2] ^= 1;
        self.bucket.objects.put(name, damaged.into()).await.expect("replaced");
        intact
    }
}

#[tokio::test]
async fn an_unchanged_week_moves_under_five_percent_and_is_complete_alone() {
    for identity in [None, Some(&Identity::generate())] {
        let (site, images) = Site::with_images(10, identity).await;
        site.back_up(true).await.expect("made");
        for image in images {
            site.world.shelf.remove(image).await.expect("evicted");
        }

        for _ in 0..3 {
            let moved = site.traffic_of_full().await;
            assert!(moved < 10 * IMAGE_BYTES / 20, "{moved} bytes");
            assert_eq!(site.list().await.len(), 1, "the earlier week is deleted");
        }
        assert_eq!(site.uploads_of_full(identity).await, 0);
    }
}

#[tokio::test]
async fn the_images_of_incremental_backups_are_copied_too() {
    let (site, _) = Site::with_images(1, None).await;
    site.back_up(true).await.expect("made");
    site.world.draw(2, "two").await;
    site.back_up(false).await.expect("made");
    site.world.draw(3, "three").await;

    assert_eq!(site.uploads_of_full(None).await, 1);
}

#[tokio::test]
async fn a_changed_or_deleted_image_is_uploaded_again() {
    for identity in [None, Some(&Identity::generate())] {
        let (site, images) = Site::with_images(3, identity).await;
        site.back_up(true).await.expect("made");
        site.damage(&site.ending_in(images[0]).await[0]).await;
        // This one must not record the damaged image as intact.
        site.world.draw(4, "four").await;
        site.back_up(false).await.expect("made");
        site.bucket.delete(&site.ending_in(images[1]).await[0]).await.expect("deleted");

        assert_eq!(site.uploads_of_full(identity).await, 2);
    }
}

#[tokio::test]
async fn damage_that_no_tag_shows_is_replaced_in_turn() {
    let (site, images) = Site::with_images(3, None).await;
    site.back_up(true).await.expect("made");
    let name = site.ending_in(images[0]).await.remove(0);
    let tag = blake3::hash(&site.damage(&name).await).to_string();
    site.bucket.frozen_tags.lock().expect("unpoisoned").insert(name, tag);

    for _ in 0..63 {
        site.back_up(true).await.expect("made");
    }
    site.uploads_of_full(None).await;
    assert_eq!(site.image_puts(), 2 * 3, "each image once more");
}

#[tokio::test]
async fn damage_that_a_verification_finds_is_replaced_by_the_next_full_backup() {
    for is_model in [false, true] {
        let (mut site, images) = Site::with_images(3, None).await;
        let piece = site.add_lora().await;
        site.back_up(true).await.expect("made");
        let verify = async || {
            let backup = site.fetch(at(ROOT)).await.expect("read");
            let found = backup.check().await;
            assert_eq!(backup.report_damage().await.expect("recorded"), found.is_err());
            found.is_ok_and(|contents| contents.is_complete())
        };
        assert!(verify().await);
        assert_eq!(site.uploads_of_full(None).await, 0);

        let name = if is_model { piece } else { site.ending_in(images[0]).await.remove(0) };
        let tag = blake3::hash(&site.damage(&name).await).to_string();
        site.bucket.frozen_tags.lock().expect("unpoisoned").insert(name, tag);
        assert!(!verify().await);
        site.back_up(false).await.expect("made");

        assert_eq!(site.uploads_of_full(None).await, 3);
        assert!(verify().await);
    }
}

#[tokio::test]
async fn a_week_without_fingerprints_or_with_other_recipients_is_not_copied() {
    let (mut site, _) = Site::with_images(2, None).await;
    site.back_up(true).await.expect("made");
    for name in site.ending_in("/fingerprints").await {
        site.bucket.delete(&name).await.expect("as an earlier release leaves it");
    }
    assert_eq!(site.uploads_of_full(None).await, 2);

    for identity in [Some(&Identity::generate()), Some(&Identity::generate()), None] {
        site.encrypt_to(identity);
        assert_eq!(site.uploads_of_full(identity).await, 2);
        assert_eq!(site.uploads_of_full(identity).await, 0);
    }
}

#[tokio::test]
async fn failed_copies_are_uploaded_and_end_the_copying() {
    let (site, _) = Site::with_images(30, None).await;
    site.back_up(true).await.expect("made");
    site.bucket.copies_left.store(5, SeqCst);

    assert_eq!(site.uploads_of_full(None).await, 25);
    let failed = -site.bucket.copies_left.load(SeqCst);
    assert!((1..15).contains(&failed), "{failed} copies failed");
}

#[tokio::test]
async fn a_retry_replaces_the_remains_of_a_failed_copy_and_vouches_only_for_its_own_images() {
    let (site, _) = Site::with_images(3, None).await;
    site.back_up(true).await.expect("made");
    site.bucket.copies_left.store(2, SeqCst);
    site.bucket.writes_left.store(3, SeqCst);
    site.back_up(true).await.expect_err("the upload fails too");
    site.bucket.copies_left.store(i64::MAX, SeqCst);
    site.bucket.writes_left.store(i64::MAX, SeqCst);

    assert_eq!(site.uploads_of_full(None).await, 0);
    assert_eq!(site.uploads_of_full(None).await, 2, "those that the failed attempt copied");
    assert_eq!(site.uploads_of_full(None).await, 0);
}

#[tokio::test]
async fn the_image_of_a_deleted_job_leaves_with_its_week() {
    let (site, images) = Site::with_images(2, None).await;
    site.back_up(true).await.expect("made");
    site.world.log.apply(&[Command::Forget(Forget { jobs: vec![JobId(1)] })]);

    assert_eq!(site.uploads_of_full(None).await, 0);
    assert!(site.ending_in(images[0]).await.is_empty());
}

#[tokio::test]
async fn model_files_are_read_back_after_a_change_and_in_one_of_64_weeks() {
    let (mut site, _) = Site::with_images(0, None).await;
    let piece = site.add_lora().await;
    site.back_up(true).await.expect("made");

    let mut read_back = Vec::new();
    for week in 2..70 {
        read_back.extend((site.traffic_of_full().await > IMAGE_BYTES).then_some(week));
    }
    assert_eq!(read_back, [65]);

    let intact = site.damage(&piece).await;
    site.back_up(false).await.expect("made");
    site.back_up(true).await.expect("made");
    assert_eq!(site.bucket.get(&piece).await, Ok(Some(intact)));
}

#[tokio::test]
async fn a_model_file_that_is_stored_wrongly_is_written_again() {
    let (mut site, _) = Site::with_images(0, None).await;
    site.add_lora().await;
    site.bucket.lossy_puts.store(1, SeqCst);

    site.uploads_of_full(None).await;
}

#[tokio::test]
async fn a_directory_links_unchanged_images_and_replaces_a_damaged_one() {
    let (mut site, images) = Site::with_images(2, None).await;
    site.settings.keep_full = 2;
    let root = tempfile::tempdir().expect("a temporary directory");
    let store = Arc::new(DirectoryBlobs::new(root.path()));
    let node = Arc::into_inner(site.node("test", 1, true)).expect("it is not shared");
    let node = BucketBackups { store, ..node };
    let back_up = async || {
        let mut catalog = Catalog::default();
        node.make(&mut catalog, true).await.expect("made");
        let week = &catalog.newest().expect("a backup").0.week;
        [images[0], images[1]].map(|image| root.path().join(week.image(image)))
    };

    let [_, damaged] = back_up().await;
    let intact = std::fs::read(&damaged).expect("stored");
    std::fs::write(&damaged, vec![0; IMAGE_BYTES]).expect("written");
    let second = back_up().await;

    assert_eq!(second.each_ref().map(|it| it.metadata().expect("stored").nlink()), [2, 1]);
    assert!(std::fs::read(&second[1]).expect("stored") == intact);
}
