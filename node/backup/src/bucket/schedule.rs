//! Decides when a backup is due, whether it is full, and which week it belongs to.
//!
//! The decision depends only on the catalog and the time, so it survives restarts and leader changes.

use super::layout::{Catalog, Kind, Week};
use crate::BackupSettings;

/// The next backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) kind: Kind,
    pub(super) week: Week,
    pub(super) scheduled_ms: u64,
}

/// Returns the start of the current interval; `None` where there is no schedule to continue.
///
/// A newest backup from far in the future means that a wrong clock was corrected. Waiting for that
/// time would suspend backups, so the schedule starts again.
fn interval_start(catalog: &Catalog, settings: &BackupSettings, now_ms: u64) -> Option<u64> {
    let (last_ms, every_ms) = (catalog.newest()?.1.scheduled_ms, settings.every_s * 1_000);
    let intervals = now_ms.saturating_sub(last_ms) / every_ms;
    (last_ms <= now_ms.saturating_add(every_ms)).then(|| last_ms + intervals * every_ms)
}

/// Whether the current interval has no backup yet.
pub(super) fn is_due(catalog: &Catalog, settings: &BackupSettings, now_ms: u64) -> bool {
    let start_ms = interval_start(catalog, settings, now_ms);
    catalog.newest().is_none_or(|(_, done)| start_ms != Some(done.scheduled_ms))
}

pub(super) fn plan(
    catalog: &Catalog,
    settings: &BackupSettings,
    now_ms: u64,
    is_full: bool,
) -> Plan {
    let (start_ms, encryption) =
        (interval_start(catalog, settings, now_ms), settings.recipients.label());
    let scheduled_ms = start_ms.unwrap_or(now_ms);
    let last = catalog.finished.keys().next_back().map(|name| &name.week);
    let first_of_last = catalog.readable().find(|(name, _)| Some(&name.week) == last);
    if let Some((name, first)) = first_of_last
        && !is_full
        && name.week.folder == catalog.folder
        && start_ms.is_some()
        && name.week.encryption == encryption
        && scheduled_ms.saturating_sub(first.scheduled_ms) < settings.full_every_s * 1_000
    {
        return Plan { kind: Kind::Incremental, week: name.week.clone(), scheduled_ms };
    }
    // A retry gets the same week as the failed attempt, and finds the images that it stored.
    let number = catalog.finished.keys().map(|name| name.week.number + 1).max().unwrap_or(1);
    let week = Week { folder: catalog.folder.clone(), number, encryption };
    Plan { kind: Kind::Full, week, scheduled_ms }
}
