//! Buckets that earlier releases wrote, and clusters that have no id yet.

use super::*;
use atelier_state::features;

impl Site {
    /// Moves a cluster's objects to where 0.2.0 wrote them.
    async fn move_to_old_folder(&self, id: u64) {
        for name in self.names().await {
            let bytes = self.bucket.get(&name).await.expect("read").expect("listed");
            self.bucket.delete(&name).await.expect("deleted");
            let old = name.replace(&format!("/cluster-{id:016x}"), "");
            self.bucket.objects.put(&old, bytes).await.expect("stored");
        }
    }

    async fn weeks(&self) -> Vec<String> {
        let week = |it: &StoredBackup| {
            Some(it.place.split_once("/test/")?.1.split_once("-plain")?.0.into())
        };
        self.list().await.iter().filter_map(week).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_folder_is_continued_and_pruned_and_never_written() {
    let mut site = Site::new();
    site.settings.keep_full = 2;
    let lost = site.world.draw(1, "one").await;
    site.back_up(true).await.expect("made");
    site.back_up(true).await.expect("made");
    site.move_to_old_folder(1).await;
    site.world.shelf.remove(lost).await.expect("removed");
    run(&[&site.node("test", 1, true)], 900).await;
    assert_eq!(site.weeks().await, ["000001", "000002"], "no backup is due");

    let made = site.back_up(false).await.expect("made");
    assert_eq!((made.is_full, made.missing_images), (true, 0), "the image is carried over");
    let own = "cluster-0000000000000001";
    assert_eq!(site.weeks().await, ["000001", "000002", &format!("{own}/000003")], "0.2.0 may run");
    assert_eq!(site.fetch(at(ROOT)).await.expect("one cluster").path.to_str(), Some(&*made.place));
    let old = site.fetch(at(&format!("{ROOT}/backups/test/000002-plain"))).await.expect("named");
    assert!(old.notes()[0].ends_with(&made.place), "{:?}", old.notes());

    site.world.raise(features::KEPT_BY_INDEX);
    site.back_up(false).await.expect("made");
    assert_eq!(site.weeks().await, ["000002", &format!("{own}/000003"), &format!("{own}/000003")]);
    site.back_up(true).await.expect("made");
    let puts = site.bucket.puts.lock().expect("unpoisoned").clone();
    assert!(puts.iter().chain(&site.names().await).all(|name| name.contains(own)), "{puts:?}");
}

#[tokio::test]
async fn backups_without_an_id_are_continued_only_by_the_upgraded_cluster() {
    let site = Site::new();
    let (old, new) = (site.namesake(), site.namesake());
    old.world.raise(features::CLUSTER_ID - 1);
    old.back_up(true).await.expect("made");
    old.move_to_old_folder(0).await;
    old.back_up(false).await.expect("made during the upgrade");
    old.world.identify(3, true);
    let newest = old.back_up(false).await.expect("made");
    assert_eq!(old.fetch(at(ROOT)).await.expect("one cluster").path.to_str(), Some(&*newest.place));
    new.world.identify(2, false);
    new.world.raise(features::KEPT_BY_INDEX);
    new.back_up(true).await.expect("made");
    let weeks = ["000001", "cluster-0000000000000000/000002", "cluster-0000000000000003/000003"];
    assert_eq!(old.weeks().await, weeks);
    old.world.raise(features::KEPT_BY_INDEX);
    let full = old.back_up(true).await.expect("made");
    assert_eq!((old.list().await, new.list().await.len()), (vec![full], 1));
}

#[tokio::test(start_paused = true)]
async fn an_upgrade_records_the_id_at_once_and_an_earlier_backup_is_restored_with_it() {
    let site = Site::new().namesake();
    site.world.raise(features::CLUSTER_ID - 1);
    let earlier = site.back_up(true).await.expect("made");

    site.world.identify(3, true);
    run(&[&site.node("test", 1, true)], 60).await;

    let backup = site.fetch(at(&earlier.place)).await.expect("named");
    assert_eq!((backup.state.cluster().id, backup.cluster_id.map(u64::from)), (0, Some(3)));
}
