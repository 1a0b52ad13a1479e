//! The audit log.
//!
//! From feature level 27 on, the records of callers below `admin` have a limit of their own, so they
//! push out no other record.

use crate::auth::{Anonymous, Caller, Role};
use crate::limits::TRAIL_MAX;
use crate::reply::LogIndex;
use crate::state::State;
use std::sync::Arc;

/// Who asked for an administrative change, and why. For whoever reads the trail later.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Author {
    /// A name or an address.
    pub who: String,
    /// The reason that was given.
    pub why: String,
    /// Wall clock of the accepting peer in milliseconds, for display only.
    pub at_ms: u64,
}

/// One act.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TrailRecord {
    /// Where it was agreed upon.
    pub index: LogIndex,
    /// What was done, in one line.
    pub act: String,
    /// Who asked.
    pub author: Author,
}

impl State {
    pub(crate) fn note_act(&mut self, record: TrailRecord) {
        self.trail.push_back(Arc::new(record));
        if self.records_facts() {
            self.history.below_admin.push_back(false);
        }
    }

    /// Runs a caller's command, and marks its records unless the caller is an admin.
    pub(crate) fn noting_role<T>(
        &mut self,
        caller: Caller,
        run: impl FnOnce(&mut State) -> T,
    ) -> T {
        let is_below_admin = match caller {
            Caller::Key(id) => self.auth.keys.get(&id).is_some_and(|key| key.role != Role::Admin),
            Caller::Anonymous(level) => level != Anonymous::Admin,
            Caller::Worker(_) => true,
        };
        let known = self.history.below_admin.len();

        let output = run(self);
        for new in known..self.history.below_admin.len() {
            self.history.below_admin.set(new, is_below_admin);
        }
        output
    }

    /// Drops the oldest records of each kind that exceed the limit.
    pub(crate) fn trim_trail(&mut self) {
        for kind in [false, true] {
            while self.acts_by(kind).count() > TRAIL_MAX {
                let oldest = self.acts_by(kind).next().expect("there are too many");
                let unmarked = self.trail.len() - self.history.below_admin.len();
                self.trail.remove(oldest);
                if let Some(mark) = oldest.checked_sub(unmarked) {
                    self.history.below_admin.remove(mark);
                }
            }
        }
    }

    /// Lists the positions of one kind of record. One from before level 27 counts as an admin's.
    pub(crate) fn acts_by(&self, is_below_admin: bool) -> impl Iterator<Item = usize> {
        let marks = &self.history.below_admin;
        let unmarked = std::iter::repeat_n(&false, self.trail.len().saturating_sub(marks.len()));
        let kinds = unmarked.chain(marks).enumerate();
        kinds.filter(move |(_, kind)| **kind == is_below_admin).map(|(position, _)| position)
    }
}
