//! Clusters that share a name and a bucket, and nodes that disagree about the storage.

use super::*;
use crate::tests::world_in;
use crate::{Preference, Running};
use atelier_state::cluster::{ClusterChange, StorageReport};
use atelier_state::{Command, features};

impl Site {
    /// Another cluster with the same name and bucket, which keeps one week and has no id yet.
    fn namesake(&self) -> Site {
        let (bucket, clock) = (self.bucket.clone(), self.clock.clone());
        let settings = BackupSettings { keep_full: 1, ..BackupSettings::default() };
        Site { world: world_in(self.world.directory.clone()), bucket, clock, settings }
    }
}

fn at(url: &str) -> Selection<'_> {
    Selection { url, ..Selection::default() }
}

#[tokio::test]
async fn a_new_cluster_neither_prunes_nor_supersedes_the_backups_of_the_lost_one() {
    let lost = Site::new();
    lost.world.draw(1, "one").await;
    let (real, empty) = (lost.back_up(true).await.expect("made"), lost.namesake());
    empty.world.identify(2, false);
    let node = empty.node("test", 1, true);
    node.refresh().await;
    assert_eq!(node.notices().other_clusters, std::slice::from_ref(&real));
    for _ in 0..3 {
        let made = empty.back_up(true).await.expect("made");
        assert_eq!(empty.list().await, [made]);
    }
    assert_eq!(lost.list().await, std::slice::from_ref(&real));

    for url in [ROOT.to_owned(), format!("{ROOT}/backups/test")] {
        let selection = Selection { cluster: Some("test"), ..at(&url) };
        let refused = lost.fetch(selection).await.err().expect("ambiguous").to_string();
        assert!(refused.lines().any(|line| line.trim() == real.place), "{refused}");
    }
    let backup = lost.fetch(at(&real.place)).await.expect("named");
    assert_eq!(backup.check().await.expect("intact").pictures.whole, 1);
    let wish =
        Preference { running: Some(Running::new("test".to_owned(), 1, 0)), takes_incomplete: true };
    let open = |_: &str| Ok(lost.bucket.clone() as Arc<dyn BlobStore>);
    let own = Backup::fetch_preferred(at(ROOT), &wish, open).await.expect("the running one's");
    assert_eq!((own.path.to_str(), own.notes().len()), (Some(&*real.place), 1));
}

#[tokio::test]
async fn two_clusters_that_begin_together_share_no_week() {
    let site = Site::new();
    let [one, other] = [2, 3].map(|id| {
        let cluster = site.namesake();
        cluster.world.identify(id, false);
        cluster
    });
    one.world.draw(1, "one").await;
    for _ in 0..2 {
        let (first, second) = tokio::join!(one.back_up(true), other.back_up(true));
        let weeks = [first, second].map(|made| made.expect("made").place);
        assert_ne!(
            weeks[0].rsplit_once('/').expect("a week").0,
            weeks[1].rsplit_once('/').expect("a week").0
        );
    }
    assert_eq!((one.list().await.len(), other.list().await.len()), (1, 1));
}

#[tokio::test]
async fn backups_from_before_the_upgrade_are_continued_only_by_the_upgraded_cluster() {
    let site = Site::new();
    let (old, new) = (site.namesake(), site.namesake());
    old.world.raise(features::CLUSTER_ID - 1);
    let first = old.back_up(true).await.expect("made");
    new.world.identify(2, false);
    assert!(new.back_up(true).await.expect("made").place.contains("/cluster-0000000000000002/"));
    old.world.identify(3, true);
    let next = old.back_up(false).await.expect("made");
    assert!(!next.is_full);
    assert_eq!(old.list().await, [first, next]);
    let full = old.back_up(true).await.expect("made");
    assert_eq!((old.list().await, new.list().await.len()), (vec![full], 1));
}

#[tokio::test(start_paused = true)]
async fn a_cluster_without_an_id_and_a_lagging_node_write_nothing() {
    let site = Site::new();
    site.world.draw(1, "one").await;
    site.back_up(true).await.expect("made");
    let (before, other) = (site.names().await, site.namesake());
    let refused = other.back_up(true).await.expect_err("no id").to_string();
    assert!(refused.contains("start the missing members"), "{refused}");
    other.world.identify(1, false);
    let refused = other.back_up(true).await.expect_err("it lags").to_string();
    assert!(refused.contains("has caught up"), "{refused}");
    assert_eq!(site.names().await, before);
}

#[tokio::test]
async fn a_node_whose_storage_settings_differ_writes_nothing() {
    for (location, keys, key) in
        [("s3://other", "", "storage.url"), (ROOT, "age1", "backup.recipients")]
    {
        let site = Site::new();
        let report = StorageReport::new(location.to_owned(), Some(keys.to_owned()));
        let change = ClusterChange::ReportStorage(NodeId(1), Some(report));
        site.world.log.apply(&[Command::ChangeCluster(change)]);
        let made = site.node("test", 2, true).make(&mut Catalog::default(), true).await;
        let refused = made.expect_err("it differs").to_string();
        assert!(refused.contains(&format!("{key} differs from that of node 1")), "{refused}");
        assert_eq!(site.names().await, [""; 0]);
    }
}
