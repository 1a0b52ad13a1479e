//! A node is killed during each phase of a backup's upload.

use atelier_testing::Minio;

use super::proxy::{Interruption, Proxy};
use super::{generate, names, open, verify};
use crate::support::backups::{Backups, start_cluster};
use crate::support::models::{small_cat, text_of};
use crate::support::{Cluster, Dice, PATIENCE, Setup};

const IMAGES: u64 = 6;
/// The uploads of a backup in their order, and the kills during each.
const PHASES: [(Selector, usize); 4] = [
    (|path| path.contains("/images/"), 14),
    (|path| path.contains("/models/"), 12),
    (|path| path.contains("/state/"), 12),
    (is_done, 12),
];

type Selector = fn(&str) -> bool;

fn is_done(path: &str) -> bool {
    path.contains("backups/") && path.ends_with("/done")
}

#[tokio::test(flavor = "multi_thread")]
async fn fifty_kills_during_upload_leave_only_backups_that_restore() {
    let Some(minio) = Minio::start() else { return };
    let (proxy, bucket, mut dice) = (Proxy::start(&minio), open(&minio), Dice::seeded());
    let mut cluster = start_cluster(Setup { peers: 1, ..Setup::default() }).await;
    for seed in 0..IMAGES {
        generate(&cluster.client(), seed).await;
    }
    cluster.terminate(1);
    let settings = proxy.settings_toml(&minio) + "[backup]\nkeep_full = 10\n";
    cluster.configure(1, &settings, "enabled = false");

    let (mut kills, mut complete) = (0, 0);
    for (selects, count) in PHASES {
        for round in 1..=count {
            // Every fourth object arrives completely, but the node never learns that.
            let percent = if round % 4 == 0 { 100 } else { dice.below(100) as usize };
            let interrupted = proxy.interrupt(Interruption { selects, percent });
            restart(&mut cluster).await.start(true).await;
            let path = interrupted.recv_timeout(PATIENCE).expect("the upload begins");
            cluster.kill(1);
            kills += 1;
            complete += usize::from(percent == 100 && is_done(&path));

            let objects = names(&*bucket, "backups").await;
            let found = objects.iter().filter(|name| is_done(name)).count();
            assert_eq!(found, complete, "after {percent} % of {path}: {objects:#?}");
        }
    }
    assert_eq!((kills, complete), (50, 3));

    proxy.forward();
    let mut backups = restart(&mut cluster).await;
    backups.make(false).await;
    let listed = backups.list().await;
    assert_eq!(listed.len(), complete + 1, "{listed:#?}");
    for backup in &listed {
        let lacking = backup.missing_images + backup.missing_model_files;
        assert_eq!((backup.images, lacking), (IMAGES, 0), "{backup:?}");
        let verified = verify(&cluster, &backup.place, &[]);
        assert!(verified.status.success(), "{}", text_of(&verified));
    }
    let objects = names(&*bucket, "backups").await;
    let states = objects.iter().filter(|name| name.contains("/state/")).count();
    assert_eq!(states, listed.len(), "unfinished backups are deleted: {objects:#?}");
}

/// Starts the node and changes its state, so that each backup differs.
async fn restart(cluster: &mut Cluster) -> Backups {
    cluster.start_all();
    cluster.client().submit_request(&small_cat()).await.unwrap();
    Backups::of(cluster)
}
