//! Lists, checks and backups in a directory do no work for the images that are already there.

use super::*;
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use std::mem::MaybeUninit;
use std::os::unix::fs::PermissionsExt;

/// Counts the reads that name a folder's images: those of its backup files, and of `pictures`.
async fn image_list_reads(folder: &Path, work: impl Future) -> usize {
    let watcher = inotify::init(CreateFlags::NONBLOCK).expect("a watcher");
    inotify::add_watch(&watcher, folder, WatchFlags::ACCESS).expect("the folder exists");
    work.await;

    let mut buffer = [MaybeUninit::uninit(); 4_096];
    let mut events = inotify::Reader::new(&watcher, &mut buffer);
    let mut reads = 0;
    while let Ok(event) = events.next() {
        let name = event.file_name().unwrap_or_default().to_string_lossy();
        reads += usize::from(name == "pictures" || name.ends_with(".backup"));
    }
    reads
}

/// Makes two backups with one and two images, and returns the node's folder.
async fn back_up_twice(world: &World) -> PathBuf {
    world.draw(1, "one").await;
    world.back_up().await;
    world.draw(2, "two").await;
    world.back_up().await.place.parent().expect("a folder").to_owned()
}

async fn counts(world: &World) -> Vec<(u64, u64)> {
    let listed = world.backups.list().await.expect("listed");
    listed.iter().map(|backup| (backup.images, backup.missing_images)).collect()
}

#[tokio::test]
async fn the_list_and_the_checks_read_no_list_of_images() {
    let world = world();
    let folder = back_up_twice(&world).await;

    assert_eq!(image_list_reads(&folder, world.backups.list()).await, 0);
    assert_eq!(image_list_reads(&folder, world.backups.refresh()).await, 0);
    assert_eq!(counts(&world).await, [(1, 0), (2, 0)]);
}

#[tokio::test]
async fn the_checks_read_nothing_of_a_node_of_an_earlier_release() {
    let world = world();
    let folder = back_up_twice(&world).await;
    let _ = fs::remove_file(folder.join("summaries.json"));
    world.log.status.send_modify(|status| status.node = NodeId(2));

    assert_eq!(image_list_reads(&folder, world.backups.refresh()).await, 0);
}

#[tokio::test]
async fn the_checks_name_another_cluster_without_reading_its_images() {
    let lost = world();
    let folder = back_up_twice(&lost).await;
    let new = world_in(lost.directory.clone());
    new.identify(2, false);

    assert_eq!(image_list_reads(&folder, new.backups.refresh()).await, 0);
    assert_eq!(new.backups.notices().other_clusters[0].images, 2);
}

#[tokio::test]
async fn the_list_shows_what_was_deleted_or_damaged_since_the_last_backup() {
    let world = world();
    let folder = back_up_twice(&world).await;
    let oldest = world.backups.list().await.expect("listed").remove(0).place;

    fs::write(oldest, "damaged").expect("written");
    assert_ne!(world.backups.list().await.expect("listed")[0].damage, "");

    fs::remove_dir_all(folder.join("pictures")).expect("removed");
    assert_eq!(counts(&world).await[1], (2, 2));
}

#[tokio::test]
async fn a_failed_listing_of_the_images_is_not_recorded() {
    let world = world();
    let folder = back_up_twice(&world).await;
    fs::rename(folder.join("pictures"), folder.join("away")).expect("moved");

    crate::summary::Summaries::record(&folder, &[]).expect_err("the listing fails");
}

#[tokio::test]
async fn the_list_is_right_without_readable_summaries() {
    let world = world();
    let folder = back_up_twice(&world).await;
    fs::write(folder.join("summaries.json"), "damaged").expect("written");

    assert_eq!(counts(&world).await, [(1, 0), (2, 0)]);
}

#[tokio::test]
async fn a_backup_shares_what_it_adds_and_everything_after_a_change_of_the_directory() {
    let set_mode = |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode));
    let is_shared =
        |path: &Path| path.metadata().expect("it exists").permissions().mode() & 0o060 == 0o060;
    let world = world();
    let folder = world.directory.path().join("test-node-1");
    let path_of = |image: Digest| folder.join("pictures").join(image.to_string());
    let old = path_of(world.draw(1, "one").await);
    world.back_up().await;

    set_mode(world.directory.path(), 0o2770).expect("shared");
    world.back_up().await;
    assert!(is_shared(&old));

    set_mode(&old, 0o600).expect("a walk would undo this");
    let new = path_of(world.draw(2, "two").await);
    let backup = world.back_up().await.place;
    assert!(!is_shared(&old), "every image was visited");
    assert!(is_shared(&new) && is_shared(&backup) && is_shared(&folder.join("summaries.json")));
}
