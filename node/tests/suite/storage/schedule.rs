//! The default backup schedule, on a node whose wall clock advances a day at a time.

use std::fs;
use std::time::{Duration, Instant};

use atelier_testing::Minio;

use super::proxy::Proxy;
use super::{generate, verify};
use crate::clock::library;
use crate::support::backups::{Backups, start_cluster};
use crate::support::models::text_of;
use crate::support::{PATIENCE, Setup};

const DAY_MS: u64 = 86_400_000;

#[tokio::test(flavor = "multi_thread")]
async fn fifteen_days_give_three_full_and_twelve_incremental_backups() {
    let Some(library) = library() else {
        return atelier_testing::skip("libfaketime is missing", "apt-get install libfaketime");
    };
    let Some(minio) = Minio::start() else { return };
    let (proxy, folder) = (Proxy::start(&minio), tempfile::tempdir().unwrap());
    let (offset, next) = (folder.path().join("offset"), folder.path().join("next"));
    let set_day = |day: usize| {
        fs::write(&next, format!("+{day}d")).unwrap();
        fs::rename(&next, &offset).unwrap();
    };
    set_day(0);
    let environment = vec![
        ("LD_PRELOAD", library.with_file_name("libfaketimeMT.so.1").display().to_string()),
        ("FAKETIME_TIMESTAMP_FILE", offset.display().to_string()),
        ("FAKETIME_CACHE_DURATION", "0".to_owned()),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
    ];
    let settings = proxy.settings_toml(&minio);
    let cluster =
        start_cluster(Setup { peers: 1, environment, settings, ..Setup::default() }).await;
    let (client, mut backups) = (cluster.client(), Backups::of(&cluster));

    // A new cluster would wait a minute for its first backup. All later ones are scheduled.
    generate(&client, 0).await;
    backups.make(false).await;
    let early = backups.list().await.len() - 1;
    for day in 1..15 {
        generate(&client, day as u64).await;
        set_day(day);
        let start = Instant::now();
        while backups.list().await.len() <= early + day {
            assert!(start.elapsed() < PATIENCE, "day {day} has no backup");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    let mut made = backups.list().await;
    // On a slow machine, the first scheduled backup precedes the requested one.
    made.drain(1..=early);
    let day_of = |made_ms: u64| (made_ms - made[0].made_ms) / DAY_MS;
    let found: Vec<_> = made.iter().map(|backup| (day_of(backup.made_ms), backup.full)).collect();
    assert_eq!(found, (0..15).map(|day| (day, day % 7 == 0)).collect::<Vec<_>>());
    for backup in &made {
        assert!(backup.images > 0, "{backup:?}");
        assert_eq!((backup.missing_images, backup.missing_model_files), (0, 0), "{backup:?}");
    }
    for backup in &made[13..] {
        let verified = verify(&cluster, &backup.place, &[]);
        assert!(verified.status.success(), "{}", text_of(&verified));
    }
}
