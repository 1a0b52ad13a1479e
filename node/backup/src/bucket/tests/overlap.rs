//! A full and an incremental backup that two nodes make at the same time.

use super::*;

/// Pauses one node's backup after some puts, and lets another node make the other kind meanwhile.
/// Returns `false` if the first has no more puts than that.
async fn overlap(is_full: bool, puts: usize) -> bool {
    let mut site = Site::new();
    site.settings.keep_full = 1;
    site.world.draw(1, "one").await;
    site.back_up(true).await.expect("made");
    site.world.draw(2, "two").await;
    site.bucket.puts.lock().expect("unpoisoned").clear();

    let (node, mut catalog) = (site.node("test", 2, false), Catalog::default());
    let mut first = std::pin::pin!(node.make(&mut catalog, is_full));
    let paused = async {
        while site.bucket.puts.lock().expect("unpoisoned").len() < puts {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        biased;
        _ = &mut first => return false,
        () = paused => {}
    }
    site.world.draw(3, "three").await;
    let second = site.back_up(!is_full).await.expect("made");
    let first = first.await.expect("made");

    let case = format!("full: {is_full}, paused after {puts} puts");
    for backup in site.list().await {
        let contents = site.fetch(at(&backup.place)).await.expect(&case).check().await;
        assert!(contents.expect(&case).is_complete(), "{case}");
    }
    let restored = site.fetch(at(ROOT)).await.expect(&case);
    assert_eq!(restored.state.applied().0, first.log_index.max(second.log_index), "{case}");
    let last = site.back_up(true).await.expect("made");
    assert_eq!(site.list().await, [last], "{case}");
    true
}

#[tokio::test]
async fn a_full_backup_does_not_prune_the_week_of_one_in_progress() {
    let mut puts = 1;
    while overlap(false, puts).await {
        puts += 1;
    }
    assert!(puts > 2, "an image and the state");
}

#[tokio::test]
async fn a_slow_full_backup_neither_prunes_nor_supersedes_a_newer_state() {
    let mut puts = 1;
    while overlap(true, puts).await {
        puts += 1;
    }
    assert!(puts > 3, "two images and the state");
}
