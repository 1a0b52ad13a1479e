//! Segmented snapshots on a real disk.

use super::*;
use crate::SledStore;
use std::fs;
use std::path::{Path, PathBuf};

fn noise(seed: u8, bytes: usize) -> Vec<u8> {
    let mut noise = vec![0; bytes];
    blake3::Hasher::new().update(&[seed]).finalize_xof().fill(&mut noise);
    noise
}

fn save(snapshots: &mut Snapshots, store: &SledStore, bytes: &[u8], part_bytes: usize) {
    let parts = |put: &mut Put<'_>| bytes.chunks(part_bytes).try_for_each(put);
    snapshots.save_segments(store, parts).expect("save");
    snapshots.remove_others(store).expect("remove");
}

fn files(directory: &Path) -> BTreeSet<PathBuf> {
    let entries = fs::read_dir(directory.join("state/segments")).expect("list");
    entries.map(|entry| entry.expect("list").path()).collect()
}

fn loaded(store: &SledStore) -> Result<Bytes, LoadError> {
    Ok(Snapshots::load(store)?.1.expect("a snapshot"))
}

#[test]
fn a_deletion_writes_few_segments_and_leaves_no_trace() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = SledStore::open(directory.path()).expect("open");
    let (mut snapshots, _) = Snapshots::load(&store).expect("load");
    let (head, secret, tail) = (noise(1, 2_000_000), noise(2, 300), noise(3, 2_000_000));
    save(&mut snapshots, &store, &[&head[..], &secret, &tail].concat(), 300);
    let before = files(directory.path());

    let without = [head, tail].concat();
    save(&mut snapshots, &store, &without, usize::MAX);

    let after = files(directory.path());
    assert!(after.len() > 30 && (&after - &before).len() <= 3, "{}", (&after - &before).len());
    let stored: u64 = after.iter().map(|file| file.metadata().expect("a file").len()).sum();
    assert_eq!(stored, without.len() as u64);
    assert!(store.bytes_on_disk(Tree::State).expect("a size") > stored);
    store.scrub(Tree::State).expect("scrub");
    drop(store);
    assert_eq!(loaded(&SledStore::open(directory.path()).expect("open")), Ok(without.into()));
}

#[test]
fn a_held_snapshot_stays_whole_in_either_layout() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = SledStore::open(directory.path()).expect("open");
    let (mut snapshots, _) = Snapshots::load(&store).expect("load");
    let contents = [1, 2, 3].map(|seed| noise(seed, 500_000));

    snapshots.save(&store, &contents[0]).expect("save");
    let first = snapshots.stored();
    save(&mut snapshots, &store, &contents[1], 1_000);
    let second = snapshots.stored();
    snapshots.save(&store, &contents[2]).expect("save");

    for (held, bytes) in [first, second].into_iter().zip(&contents) {
        assert_eq!(held.bytes(), bytes.len() as u64);
        assert_eq!(held.read(&store).expect("read").concat(), *bytes);
    }
    snapshots.remove_others(&store).expect("remove");
    assert!(files(directory.path()).is_empty());
    assert_eq!(loaded(&store).expect("load"), contents[2]);
}

#[test]
fn a_damaged_or_missing_segment_is_refused_and_the_next_snapshot_replaces_it() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = SledStore::open(directory.path()).expect("open");
    let (mut snapshots, _) = Snapshots::load(&store).expect("load");
    let bytes = noise(1, 500_000);
    save(&mut snapshots, &store, &bytes, 1_000);
    let file = files(directory.path()).pop_first().expect("a segment");

    for is_deleted in [false, true] {
        if is_deleted { fs::remove_file(&file) } else { fs::write(&file, "rot") }.expect("damage");
        assert!(matches!(loaded(&store), Err(LoadError::Corrupt { .. })));

        save(&mut snapshots, &store, &bytes, 1_000);
        assert_eq!(loaded(&store).expect("load"), bytes);
    }
}

#[test]
fn a_segment_is_replaced_without_a_write_to_the_file_that_the_last_snapshot_names() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = SledStore::open(directory.path()).expect("open");
    let (mut snapshots, _) = Snapshots::load(&store).expect("load");
    let bytes = noise(1, 500_000);
    save(&mut snapshots, &store, &bytes, 1_000);
    let (before, link) = (files(directory.path()), directory.path().join("link"));
    fs::hard_link(before.first().expect("a segment"), &link).expect("link");
    fs::write(&link, "misread").expect("write");

    save(&mut snapshots, &store, &bytes, 1_000);

    assert_eq!(fs::read(link).expect("read"), b"misread");
    assert_eq!(files(directory.path()), before);
}

#[test]
fn an_interrupted_snapshot_leaves_the_last_one_and_its_segments_go_with_the_next() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = SledStore::open(directory.path()).expect("open");
    let (mut snapshots, _) = Snapshots::load(&store).expect("load");
    let bytes = noise(1, 500_000);
    save(&mut snapshots, &store, &bytes, 1_000);
    let before = files(directory.path());

    let stop = StoreError::Io { place: String::new(), reason: "killed".to_owned() };
    let parts = |put: &mut Put<'_>| put(&noise(2, 900_000)).and(Err(stop));
    snapshots.save_segments(&store, parts).expect_err("it is interrupted");
    assert!(files(directory.path()).len() > before.len());
    drop(store);

    let store = SledStore::open(directory.path()).expect("open");
    let (mut snapshots, found) = Snapshots::load(&store).expect("load");
    assert_eq!(found.expect("a snapshot"), bytes);
    save(&mut snapshots, &store, &bytes, 1_000);
    assert_eq!(files(directory.path()), before);
}
