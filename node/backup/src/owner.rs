//! Decides which backups are a cluster's own, and which one a restore takes.
//!
//! A cluster is its id and its lineage. Its name is not enough: nodes that start on empty disks
//! found another cluster with the same name.

use crate::BucketError;
use atelier_ports::Clock;
use atelier_ports::backups::StoredBackup;
use atelier_ports::lineage::{base_of, generation_of};
use atelier_ports::view::View;
use atelier_state::mutants::FeatureBug;
use atelier_state::{State, features};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use time::OffsetDateTime;
use tokio::sync::watch;

/// How long a backup waits for a new cluster to get its id.
const ID_WAIT_MAX: Duration = Duration::from_secs(5);
const FOLDER_PREFIX: &str = "cluster-";

/// The cluster that writes backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Owner {
    /// 0 until an upgrade has given the cluster one.
    pub(crate) id: u64,
    upgraded_at: u64,
}

impl Owner {
    /// Returns `None` for a new cluster that has no id yet.
    pub(crate) fn of(state: &State) -> Option<Owner> {
        let (id, upgraded_at) = (state.cluster().id, state.cluster().upgraded_at.0);
        (state.features() > features::FIRST).then_some(Owner { id, upgraded_at })
    }

    /// Returns the applied state and its owner, once there is one.
    pub(crate) async fn with_state(
        view: &watch::Receiver<View>,
        clock: &dyn Clock,
    ) -> Result<(Owner, State), &'static str> {
        let mut view = view.clone();
        tokio::select! {
            biased;
            _ = view.wait_for(|view| Owner::of(&view.state).is_some()) => {}
            () = clock.sleep(ID_WAIT_MAX) => {}
        }
        let state = view.borrow().state.clone();
        let why = "the cluster is new, and gets its id only when every member has started; start \
                   the missing members, or remove them";
        Ok((Owner::of(&state).ok_or(why)?, state))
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

    /// Returns the subfolder that it uses where another cluster has the folder of its name.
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

/// How one of several backups is selected.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Preference {
    /// Takes the newest backup even if it lacks images or model files, and an older one does not.
    pub takes_incomplete: bool,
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
    /// What was passed over, and why.
    pub(crate) notes: Vec<String>,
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
            let choices = clusters.iter().map(|backups| describe(preferred(backups)));
            return Err(BucketError::SeveralClusters(choices.collect()));
        }
    };
    let newest = chosen[chosen.len() - 1];
    let taken = if wish.takes_incomplete { newest } else { preferred(&chosen) };
    let other = |backups: &Vec<&Found>| {
        let other = describe(preferred(backups));
        format!("this is the running cluster's backup; another cluster or lineage has\n  {other}")
    };
    let mut notes: Vec<String> = clusters.iter().map(other).collect();
    if !is_own(taken) {
        notes.push("this is another cluster's backup; the running cluster has none".to_owned());
    }
    let StoredBackup { place, missing_images, missing_model_files, .. } = &newest.backup;
    if *place != taken.backup.place {
        notes.push(format!(
            "a newer backup was skipped, because it lacks {missing_images} of its images and \
             {missing_model_files} of its model files; --allow-missing takes it: {place}"
        ));
    }
    Ok(Some(Chosen { place: taken.backup.place.clone(), notes }))
}

/// Returns the lineage of a cluster's name with the most restores. The next restore must follow it,
/// or a returning node of that lineage would take itself for the newer cluster.
pub(crate) fn latest_lineage(own: &str, others: impl IntoIterator<Item = String>) -> String {
    let others = others.into_iter().filter(|it| base_of(it) == base_of(own));
    others.chain([own.to_owned()]).max_by_key(|it| generation_of(it)).unwrap_or_default()
}

/// Returns a backup of each other cluster among those with a cluster's name, of the lineage that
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
    let mut backups: Vec<_> = others.map(|backups| preferred(&backups).backup.clone()).collect();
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

/// Returns the newest backup that lacks nothing, or else the newest.
fn preferred<'a>(backups: &[&'a Found]) -> &'a Found {
    let is_whole = |it: &&&Found| it.backup.missing_images + it.backup.missing_model_files == 0;
    backups.iter().rfind(is_whole).unwrap_or(&backups[backups.len() - 1])
}

fn describe(Found { lineage, id, backup }: &Found) -> String {
    let id = if *id == 0 { "none".to_owned() } else { format_id(*id) };
    let made = OffsetDateTime::from_unix_timestamp((backup.made_ms / 1_000) as i64);
    let made = made.unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (day, (hour, minute, second)) = (made.date(), made.to_hms());
    let StoredBackup { place, log_index, images, .. } = backup;
    format!(
        "{place}\n    cluster {lineage}, id {id}, made {day} {hour:02}:{minute:02}:{second:02} UTC, \
         log entry {log_index}, images: {images}"
    )
}
