//! Decides which backups are a cluster's own, and which one a restore takes.
//!
//! A cluster is its id and its lineage. Its name is not enough: nodes that start on empty disks
//! found another cluster with the same name.

use crate::BucketError;
use atelier_ports::Clock;
use atelier_ports::backups::StoredBackup;
use atelier_ports::lineage::{base_of, generation_of};
use atelier_ports::view::ViewHandle;
use atelier_state::mutants::FeatureBug;
use atelier_state::{State, features};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::time::Duration;
use time::OffsetDateTime;

/// How long a backup waits for a new cluster to get its id.
const ID_WAIT_MAX: Duration = Duration::from_secs(10);
/// The most incomplete backups that a restore offers.
const CHOICES_MAX: usize = 8;
const FOLDER_PREFIX: &str = "cluster-";

/// The cluster that writes backups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Owner {
    /// 0 until an upgrade has given the cluster one.
    pub(crate) id: u64,
    pub(crate) upgraded_at: u64,
}

impl Owner {
    /// Returns `None` for a new cluster that has no id yet.
    pub(crate) fn of(state: &State) -> Option<Owner> {
        let (id, upgraded_at) = (state.cluster().id, state.cluster().upgraded_at.0);
        (state.features() > features::FIRST).then_some(Owner { id, upgraded_at })
    }

    /// Returns the owner of the applied state, once there is one.
    pub(crate) async fn wait(view: &ViewHandle, clock: &dyn Clock) -> Result<Owner, String> {
        let mut view = view.clone();
        clock.timeout(ID_WAIT_MAX, view.until(|view| Owner::of(&view.state).is_some())).await;

        let why = "the cluster is new, and gets its id only when every member has started; start \
                   the missing members, or remove them";
        Owner::of(&view.state()).ok_or_else(|| why.to_owned())
    }

    /// Whether it made a backup that records this id, or 0 for none, and ends at this entry.
    pub(crate) fn made(self, id: u64, log_index: u64) -> bool {
        id == self.id
            || id == 0 && log_index < self.upgraded_at
            || FeatureBug::EmptyClusterAdoptsBackups.is_on()
    }

    /// Whether it may have written something without an id.
    pub(crate) fn predates_ids(self) -> bool {
        self.id == 0 || self.upgraded_at > 0
    }

    /// Returns the name of its subfolder.
    pub(crate) fn folder(self) -> String {
        format!("{FOLDER_PREFIX}{}", format_id(self.id))
    }
}

pub(crate) fn format_id(id: u64) -> String {
    format!("{id:016x}")
}

pub(crate) fn parse_id(text: &str) -> Option<u64> {
    u64::from_str_radix(text.trim(), 16).ok()
}

/// Returns the id in the name of a subfolder.
pub(crate) fn id_of_folder(name: &str) -> Option<u64> {
    parse_id(name.strip_prefix(FOLDER_PREFIX)?)
}

/// Refuses a state that is older than the newest backup, which it would otherwise supersede.
pub(crate) fn check_current(state: &State, newest_index: u64) -> Result<(), String> {
    let applied = state.applied().0;
    if applied >= newest_index || FeatureBug::EmptyClusterAdoptsBackups.is_on() {
        return Ok(());
    }
    Err(format!(
        "this node is at log entry {applied}, and the newest backup at {newest_index}; retry when \
         the node has caught up, or restore that backup if the node's disk was rolled back"
    ))
}

/// A backup and its cluster.
#[derive(Clone, Debug)]
pub(crate) struct Found {
    /// The cluster's name with its lineage.
    pub(crate) lineage: String,
    /// 0 if it has none.
    pub(crate) id: u64,
    pub(crate) backup: StoredBackup,
}

/// Returns the id of the cluster that made the backup at `place`, if it has one by now.
pub(crate) fn cluster_id_of(found: &[Found], place: &str) -> Option<NonZeroU64> {
    NonZeroU64::new(found.iter().find(|it| it.backup.place == place)?.id)
}

/// How one of several backups is selected.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Preference {
    /// Takes the newest backup even if it lacks images or model files, and an older one does not.
    pub takes_incomplete: bool,
    /// Takes the newest complete backup, even if there are newer ones.
    pub takes_complete: bool,
    /// The cluster whose backup is wanted.
    pub running: Option<Running>,
}

/// A cluster that runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Running {
    lineage: String,
    owner: Owner,
}

impl Running {
    /// Takes its name with its lineage, its id, and the entry at which an upgrade gave it the id.
    #[must_use]
    pub fn new(lineage: String, id: u64, upgraded_at: u64) -> Running {
        Running { lineage, owner: Owner { id, upgraded_at } }
    }
}

/// The selected backup.
#[derive(Debug)]
pub(crate) struct Chosen {
    pub(crate) place: String,
    /// The other clusters that were passed over.
    pub(crate) notes: Vec<String>,
    /// As in [`Selected::Undecided`](crate::Selected); empty if the preference leaves no doubt.
    pub(crate) choices: Vec<StoredBackup>,
}

/// Selects among backups that are sorted oldest first within each cluster; `None` if there are none.
pub(crate) fn choose(found: &[Found], wish: &Preference) -> Result<Option<Chosen>, BucketError> {
    let mut clusters = by_cluster(found);
    let is_own =
        |it: &Found| wish.running.iter().all(|own| own.owner.made(it.id, it.backup.log_index));
    let own = wish.running.as_ref().and_then(|own| {
        clusters.iter().position(|all| all.iter().all(|it| it.lineage == own.lineage && is_own(it)))
    });
    let chosen = match (own, clusters.len()) {
        (_, 0) => return Ok(None),
        (Some(own), _) => clusters.remove(own),
        (None, 1) => clusters.remove(0),
        (None, _) => {
            let choices = clusters.iter().flat_map(|backups| choices(backups)).map(describe);
            return Err(BucketError::SeveralClusters(choices.collect()));
        }
    };
    let mut offered = choices(&chosen);
    let (newest, last) = (offered[0], offered[offered.len() - 1]);
    if wish.takes_complete && !is_complete(&last.backup) {
        let why = "no backup there is complete; without --newest-complete, the newest is restored";
        return Err(BucketError::Settings(why.to_owned()));
    }
    let is_damaged = !newest.backup.damage.is_empty();
    let taken =
        if !wish.takes_complete && (wish.takes_incomplete || is_damaged) { newest } else { last };
    if wish.takes_complete || wish.takes_incomplete || offered.len() == 1 {
        offered.clear();
    }
    let other = |backups: &Vec<&Found>| {
        let other = describe(choices(backups)[0]);
        format!("this is the running cluster's backup; another cluster or lineage has\n  {other}")
    };
    let mut notes: Vec<String> = clusters.iter().map(other).collect();
    if !is_own(taken) {
        notes.push("this is another cluster's backup; the running cluster has none".to_owned());
    }
    let choices = offered.into_iter().map(|it| it.backup.clone()).collect();
    Ok(Some(Chosen { place: taken.backup.place.clone(), notes, choices }))
}

/// Returns the note for a backup that was selected although its cluster has a `newer` one.
pub(crate) fn passed_over(newer: &StoredBackup) -> String {
    format!("a newer backup was skipped ({}): {}", condition(newer), newer.place)
}

/// Returns the lineage of a cluster's name with the most restores. The next restore must follow it,
/// or a returning node of that lineage would take itself for the newer cluster.
pub(crate) fn latest_lineage(own: &str, others: impl IntoIterator<Item = String>) -> String {
    let others = others.into_iter().filter(|it| base_of(it) == base_of(own));
    others.chain([own.to_owned()]).max_by_key(|it| generation_of(it)).unwrap_or_default()
}

/// Returns the newest backup of each other cluster among those with a cluster's name, of the lineage that
/// backed up last. Those with images come first.
///
/// A restored cluster gets none: its operator has already chosen between them.
pub(crate) fn other_clusters(
    found: &[Found],
    lineage: &str,
    owner: Option<Owner>,
) -> Vec<StoredBackup> {
    let is_own = |it: &Found| owner.is_some_and(|owner| owner.made(it.id, it.backup.log_index));
    let clusters = by_cluster(found).into_iter().filter(|_| generation_of(lineage) == 0);
    let others = clusters.filter(|backups| !backups.iter().all(|it| is_own(it)));
    let mut ids = BTreeSet::new();
    let others = others.filter(|backups| ids.insert(backups[0].id));
    let mut backups: Vec<_> = others.map(|backups| choices(&backups)[0].backup.clone()).collect();
    backups.sort_by_key(|backup| backup.images == 0);
    backups
}

/// Groups backups. The cluster that backed up last comes first.
fn by_cluster(found: &[Found]) -> Vec<Vec<&Found>> {
    let mut clusters: BTreeMap<(&str, u64), Vec<&Found>> = BTreeMap::new();
    for found in found {
        clusters.entry((&found.lineage, found.id)).or_default().push(found);
    }
    let mut clusters: Vec<Vec<&Found>> = clusters.into_values().collect();
    clusters.sort_by_key(|backups| Reverse(backups.iter().map(|it| it.backup.made_ms).max()));
    clusters
}

/// Returns the newest backups down to the newest complete one, or only the newest if none is complete.
fn choices<'a>(backups: &[&'a Found]) -> Vec<&'a Found> {
    let at = backups.iter().rposition(|it| is_complete(&it.backup)).unwrap_or(backups.len() - 1);
    backups[at + 1..].iter().rev().take(CHOICES_MAX).chain([&backups[at]]).copied().collect()
}

pub(crate) fn is_complete(backup: &StoredBackup) -> bool {
    backup.damage.is_empty() && backup.missing_images + backup.missing_model_files == 0
}

/// Says in words whether a backup is complete, or what it lacks.
#[must_use]
pub fn condition(backup: &StoredBackup) -> String {
    let StoredBackup { images, missing_images, missing_model_files, damage, .. } = backup;
    match (is_complete(backup), damage.is_empty()) {
        (true, _) => "complete".to_owned(),
        (_, true) => format!(
            "lacks {missing_images} of {images} images and {missing_model_files} model files"
        ),
        (_, false) => format!("damaged, and cannot be restored: {damage}"),
    }
}

fn describe(Found { lineage, id, backup }: &Found) -> String {
    let id = if *id == 0 { "none".to_owned() } else { format_id(*id) };
    let made = OffsetDateTime::from_unix_timestamp((backup.made_ms / 1_000) as i64);
    let made = made.unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (day, (hour, minute, second)) = (made.date(), made.to_hms());
    let StoredBackup { place, log_index, images, .. } = backup;
    format!(
        "{place}\n    cluster {lineage}, id {id}, made {day} {hour:02}:{minute:02}:{second:02} UTC, \
         log entry {log_index}, images: {images}, {}",
        condition(backup)
    )
}
