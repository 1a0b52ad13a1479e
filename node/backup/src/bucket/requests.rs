//! The backups that operators have requested, and their outcomes.

use atelier_ports::backups::StoredBackup;
use std::collections::BTreeMap;

/// Requests that may be pending; more are refused.
const PENDING_MAX: usize = 8;
/// Outcomes that are remembered; the oldest is dropped.
const OUTCOMES_MAX: usize = 32;

/// Requests by ticket.
pub(super) struct Requests {
    last_ticket: u64,
    /// Whether each must be a full backup.
    pending: BTreeMap<u64, bool>,
    outcomes: BTreeMap<u64, Result<StoredBackup, String>>,
}

impl Requests {
    /// Tickets count from the time, so that one from before a restart is unknown.
    pub(super) fn new(now_ms: u64) -> Requests {
        Requests { last_ticket: now_ms, pending: BTreeMap::new(), outcomes: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, is_full: bool) -> Result<u64, String> {
        if self.pending.len() >= PENDING_MAX {
            return Err(format!("{PENDING_MAX} backups are already pending; retry later"));
        }
        self.last_ticket += 1;
        self.pending.insert(self.last_ticket, is_full);
        Ok(self.last_ticket)
    }

    /// Returns the oldest pending ticket, and whether it needs a full backup.
    pub(super) fn next(&self) -> Option<(u64, bool)> {
        self.pending.first_key_value().map(|(ticket, is_full)| (*ticket, *is_full))
    }

    pub(super) fn finish(&mut self, ticket: u64, outcome: Result<StoredBackup, String>) {
        self.pending.remove(&ticket);
        self.outcomes.insert(ticket, outcome);
        if self.outcomes.len() > OUTCOMES_MAX {
            self.outcomes.pop_first();
        }
    }

    /// Returns `None` while the request is pending.
    pub(super) fn outcome(&self, ticket: u64) -> Result<Option<StoredBackup>, String> {
        match self.outcomes.get(&ticket) {
            Some(outcome) => outcome.clone().map(Some),
            None if self.pending.contains_key(&ticket) => Ok(None),
            None => Err("the node has restarted since the backup was requested; retry".to_owned()),
        }
    }
}
