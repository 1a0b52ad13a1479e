//! A disk that keeps what was synced and may lose what was not.
//!
//! Owns two images of each tree: what a reader sees, and what survives a crash. Between them lie
//! the batches that were written and not yet synced. A write syncs before it returns, or the log's
//! within `settled` where syncs take time, unless the
//! disk was told to lie; a crash keeps some of the batches between, always from the oldest on,
//! which the seed decides.

use super::{Damage, Image, Rng};
use atelier_ports::{Batch, Store, StoreError, Tree};
use atelier_state::mutants::{self, Mutant};
use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use std::collections::BTreeMap;
use std::fmt;
use std::iter::Sum;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Told of what has just become durable. It must not use the disk.
type OnSync = Arc<dyn Fn(Tree, &[Batch]) + Send + Sync>;

/// Of one sync of a disk that takes time.
const SYNC: Duration = Duration::from_micros(500);

/// How a tree of a disk fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// Its writes. It is unknown whether those that fail survive a crash.
    Writes,
    /// Its writes, of which nothing is left: the disk is full.
    Full,
    /// Its reads.
    Reads,
}

/// Reads and writes that a disk has failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Failed {
    /// Reads.
    pub reads: u64,
    /// Writes.
    pub writes: u64,
}

impl Sum for Failed {
    fn sum<I: Iterator<Item = Failed>>(all: I) -> Failed {
        all.fold(Failed::default(), |sum, one| Failed {
            reads: sum.reads + one.reads,
            writes: sum.writes + one.writes,
        })
    }
}

/// The disk of one simulated machine. It outlives the processes that open it.
#[derive(Clone, Debug)]
pub struct SimulatedDisk {
    disk: Arc<Mutex<Disk>>,
}

/// The store of one process on a disk. When that has ended it fails; open the disk again.
#[derive(Debug)]
pub struct SimulatedStore {
    disk: Arc<Mutex<Disk>>,
    ended: u64,
}

#[derive(Debug)]
struct Disk {
    rng: Rng,
    // How many processes have.
    ended: u64,
    is_lying: bool,
    // Keys that it never keeps over a crash, though it says so.
    forgets: Option<&'static [u8]>,
    // Of each sync of the log, which is acknowledged after it; none: at once.
    sync: Option<Duration>,
    failing: BTreeMap<Tree, Failure>,
    failed: Failed,
    trees: BTreeMap<Tree, Images>,
    on_sync: Hook,
}

#[derive(Clone, Default)]
struct Hook(Option<OnSync>);

#[derive(Debug, Default)]
struct Images {
    seen: BTreeMap<Bytes, Bytes>,
    durable: BTreeMap<Bytes, Bytes>,
    pending: Vec<Batch>,
}

impl SimulatedDisk {
    /// Makes an empty disk.
    pub fn new(seed: u64) -> SimulatedDisk {
        let trees = Tree::ALL.into_iter().map(|tree| (tree, Images::default())).collect();
        let (rng, failing) = (Rng::of(seed, "disk"), BTreeMap::new());
        let on_sync = Hook::default();
        let disk = Disk {
            rng,
            ended: 0,
            is_lying: false,
            forgets: None,
            sync: None,
            failing,
            failed: Failed::default(),
            trees,
            on_sync,
        };
        SimulatedDisk { disk: Arc::new(Mutex::new(disk)) }
    }

    /// Opens the disk for a process. As where the product opens a file, what an earlier one left with the system is synced.
    pub fn open(&self) -> SimulatedStore {
        let disk = &mut *lock(&self.disk);
        for tree in Tree::ALL {
            if !disk.is_lying && !disk.failing.contains_key(&tree) {
                disk.sync(tree);
            }
        }
        SimulatedStore { disk: self.disk.clone(), ended: disk.ended }
    }

    /// Kills the process: every open store is dead. What was written is there, and not safe from a power cut before the disk is
    /// opened again.
    pub fn kill(&self) {
        let disk = &mut *lock(&self.disk);
        disk.ended += 1;
        for tree in Tree::ALL {
            let images = disk.images(tree);
            images.seen = images.durable.clone();
            images.pending.iter().for_each(|batch| change(&mut images.seen, batch));
        }
    }

    /// Cuts the power: what was not synced is lost but for some of the oldest batches, and every
    /// open store is dead. A disk that fails does so afterwards as well.
    pub fn crash(&self) {
        let disk = &mut *lock(&self.disk);
        disk.ended += 1;
        for tree in Tree::ALL {
            let pending = disk.images(tree).pending.len();
            let kept = disk.rng.between(0..=u64::try_from(pending).expect("a usize fits"));
            disk.images(tree).pending.truncate(kept as usize);
            disk.sync(tree);
            let images = disk.images(tree);
            images.seen = images.durable.clone();
        }
    }

    /// Copies what would survive a crash.
    pub fn image(&self) -> Image {
        let disk = lock(&self.disk);
        Image(disk.trees.iter().map(|(tree, images)| (*tree, images.durable.clone())).collect())
    }

    /// Puts a copy into the place of what is there. Whoever has the disk open has lost it.
    pub fn put_back(&self, image: &Image) {
        let disk = &mut *lock(&self.disk);
        disk.ended += 1;
        for (tree, durable) in &image.0 {
            let (seen, durable, pending) = (durable.clone(), durable.clone(), Vec::new());
            *disk.images(*tree) = Images { seen, durable, pending };
        }
    }

    /// Empties the disk. Every open store is dead.
    pub fn wipe(&self) {
        self.put_back(&Image(Tree::ALL.into_iter().map(|tree| (tree, BTreeMap::new())).collect()));
    }

    /// Spoils something after a crash: an entry of the log above an index, the vote or the snapshot. Tells what; none where
    /// there was nothing to spoil.
    pub fn damage(&self, damage: Damage, above: u64) -> Option<&'static str> {
        let disk = &mut *lock(&self.disk);
        let mut log = std::mem::take(&mut disk.images(Tree::Log).durable);
        let mut state = std::mem::take(&mut disk.images(Tree::State).durable);
        let spoilt = damage.befall(&mut log, &mut state, above, &mut disk.rng);
        for (tree, durable) in [(Tree::Log, log), (Tree::State, state)] {
            let (seen, pending) = (durable.clone(), Vec::new());
            *disk.images(tree) = Images { seen, durable, pending };
        }
        spoilt
    }

    /// Makes a tree fail from now on, until the disk is mended.
    pub fn fail(&self, tree: Tree, how: Failure) {
        lock(&self.disk).failing.insert(tree, how);
    }

    /// Makes every tree work again.
    pub fn mend(&self) {
        lock(&self.disk).failing.clear();
    }

    /// How many reads and writes have failed since there is the disk.
    pub fn failed(&self) -> Failed {
        lock(&self.disk).failed
    }

    /// Makes each sync of the log take time: about half a millisecond, and so much more.
    pub fn slow(&self, by_ms: u64) {
        lock(&self.disk).sync = Some(SYNC + Duration::from_millis(by_ms));
    }

    /// Makes the disk lose a key with every crash, whatever it reported.
    pub fn forget(&self, key: &'static [u8]) {
        lock(&self.disk).forgets = Some(key);
    }

    /// Tells somebody of whatever becomes durable from now on: a tree, and its batches in order.
    pub fn on_sync(&self, told: impl Fn(Tree, &[Batch]) + Send + Sync + 'static) {
        lock(&self.disk).on_sync = Hook(Some(Arc::new(told)));
    }

    /// Makes the disk report a sync that it did not do, or stop doing so.
    pub fn lie(&self, is_lying: bool) {
        lock(&self.disk).is_lying = is_lying;
    }
}

impl Store for SimulatedStore {
    fn read(&self, tree: Tree, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self.readable(tree)?.images(tree).seen.get(key).cloned())
    }

    fn scan(
        &self,
        tree: Tree,
        from: &[u8],
        below: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        let mut disk = self.readable(tree)?;
        if from >= below {
            return Ok(Vec::new());
        }
        let range = Bytes::copy_from_slice(from)..Bytes::copy_from_slice(below);
        let pairs = disk.images(tree).seen.range(range).take(limit);
        Ok(pairs.map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    fn write(&self, tree: Tree, batch: Batch) -> Result<(), StoreError> {
        batch.check_sizes()?;
        let mut disk = self.alive(tree)?;
        let (is_lying, failing) = (disk.is_lying, disk.failing.get(&tree).copied());
        disk.failed.writes += u64::from(matches!(failing, Some(Failure::Writes | Failure::Full)));
        let images = disk.images(tree);
        match failing {
            // The bytes may have reached the platter before the error.
            Some(Failure::Writes) => {
                images.pending.push(batch);
                return Err(failed(tree, "injected failure"));
            }
            Some(Failure::Full) => return Err(failed(tree, "no space left on device")),
            Some(Failure::Reads) | None => {}
        }
        change(&mut images.seen, &batch);
        images.pending.push(batch);
        let is_synced_later = disk.sync.is_some() && tree == Tree::Log;
        if !is_lying && !is_synced_later {
            disk.sync(tree);
        }
        Ok(())
    }

    fn settled(&self, tree: Tree) -> BoxFuture<'static, Result<(), StoreError>> {
        let mut held = lock(&self.disk);
        let Some(sync) = held.sync.filter(|_| tree == Tree::Log) else {
            return Box::pin(ready(Ok(())));
        };
        let wait = sync.mul_f64(0.5 + held.rng.below(1_000) as f64 / 1_000.0);
        let process = SimulatedStore { disk: self.disk.clone(), ended: self.ended };
        Box::pin(async move {
            tokio::time::sleep(wait).await;
            let mut disk = process.alive(tree)?;
            if !disk.is_lying && !mutants::is(Mutant::FlushWithoutFdatasync) {
                disk.sync(tree);
            }
            Ok(())
        })
    }

    fn bytes_on_disk(&self, tree: Tree) -> Result<u64, StoreError> {
        let mut disk = self.alive(tree)?;
        let bytes = disk.images(tree).durable.iter().map(|(key, value)| key.len() + value.len());
        Ok(u64::try_from(bytes.sum::<usize>()).expect("a usize fits"))
    }

    fn place(&self, tree: Tree) -> String {
        format!("simulated disk, tree {tree}")
    }
}

impl SimulatedStore {
    fn readable(&self, tree: Tree) -> Result<MutexGuard<'_, Disk>, StoreError> {
        let mut disk = self.alive(tree)?;
        if disk.failing.get(&tree) == Some(&Failure::Reads) {
            disk.failed.reads += 1;
            return Err(failed(tree, "injected failure of a read"));
        }
        Ok(disk)
    }

    fn alive(&self, tree: Tree) -> Result<MutexGuard<'_, Disk>, StoreError> {
        let disk = lock(&self.disk);
        if disk.ended == self.ended { Ok(disk) } else { Err(failed(tree, "the process has ended")) }
    }
}

impl Disk {
    fn images(&mut self, tree: Tree) -> &mut Images {
        self.trees.get_mut(&tree).expect("every tree has its images")
    }

    fn sync(&mut self, tree: Tree) {
        let forgets = self.forgets;
        let images = self.images(tree);
        let mut synced = std::mem::take(&mut images.pending);
        if let Some(forgotten) = forgets {
            synced.iter_mut().for_each(|batch| *batch = without(batch, forgotten));
        }
        synced.iter().for_each(|batch| change(&mut images.durable, batch));
        if let (Hook(Some(told)), false) = (&self.on_sync, synced.is_empty()) {
            told(tree, &synced);
        }
    }
}

impl fmt::Debug for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Hook").field(&self.0.is_some()).finish()
    }
}

fn without(batch: &Batch, forgotten: &[u8]) -> Batch {
    let mut kept = Batch::new();
    for (key, value) in batch.changes().filter(|(key, _)| *key != forgotten) {
        match value {
            Some(value) => kept.set(key.clone(), value.clone()),
            None => kept.remove(key.clone()),
        }
    }
    kept
}

fn change(image: &mut BTreeMap<Bytes, Bytes>, batch: &Batch) {
    for (key, value) in batch.changes() {
        match value {
            Some(value) => image.insert(key.clone(), value.clone()),
            None => image.remove(key),
        };
    }
}

fn failed(tree: Tree, reason: &str) -> StoreError {
    StoreError::Io { place: format!("simulated disk, tree {tree}"), reason: reason.to_owned() }
}

fn lock(disk: &Mutex<Disk>) -> MutexGuard<'_, Disk> {
    disk.lock().unwrap_or_else(PoisonError::into_inner)
}
