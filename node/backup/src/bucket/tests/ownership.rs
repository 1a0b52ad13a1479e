//! Clusters that share a name and a bucket, and nodes that disagree about the storage.

use super::*;
use crate::tests::world_in;
use crate::{Preference, Running};
use atelier_state::Command;
use atelier_state::cluster::{ClusterChange, StorageReport};

impl Site {
    /// Another cluster with the same name and bucket, which keeps one week and has no id yet.
    pub(super) fn namesake(&self) -> Site {
        let (bucket, clock) = (self.bucket.clone(), self.clock.clone());
        let settings = BackupSettings { keep_full: 1, ..BackupSettings::default() };
        Site {
            world: world_in(self.world.directory.clone()),
            bucket,
            clock,
            settings,
            models: None,
        }
    }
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
    let running = Some(Running::new("test".to_owned(), 1, 0));
    let wish = Preference { running, ..Preference::default() };
    let open = |_: &str| Ok(lost.bucket.clone() as Arc<dyn BlobStore>);
    let own = Backup::fetch_preferred(at(ROOT), &wish, open).await.expect("the running one's");
    assert_eq!((own.path.to_str(), own.notes().len()), (Some(&*real.place), 1));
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
