//! Bugs that are planted on purpose, to prove that the simulation would find them.
//!
//! Each is one line at the place that it spoils: `mutants::is(Mutant::…)`. Without the feature `mutants`
//! that is a constant `false`, and nothing of it is left. The simulation alone asks for the feature and
//! says which bug is on, one at a time in a process; the programs that ship refuse to be built with it.
//! What each models, and who must find it, tells `simulation/src/mutants/catalogue.rs`.

mod feature_bug;

pub use feature_bug::FeatureBug;

/// Whether this build has them. A program that ships asserts that it has not.
pub const ARE_IN: bool = cfg!(feature = "mutants");

/// A bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
#[expect(missing_docs, reason = "the catalogue of the simulation tells what each models")]
pub enum Mutant {
    LeaseWithoutFencing = 1,
    LateCompletionAccepted,
    RevokeWithOldToken,
    LeasedTwice,
    LeaseToOldProcess,
    SlotsIgnored,
    PauseIgnored,
    CancelOverwritesResult,
    SettingsOverwritten,
    KeyForgottenAtSnapshot,
    SnapshotMissesField,
    AgeingResetAtFailover,
    ClockReadInApply,
    MapOrderInApply,
    MemberIdReused,
    AcknowledgedBeforeCommit,
    AcknowledgedBeforeFsync,
    FlushWithoutFdatasync,
    VoteNotPersisted,
    TruncationNotPersisted,
    WriteErrorIgnored,
    AppliedTwiceAfterRestart,
    AppliedIndexApart,
    SnapshotDropsMembership,
    StaleReadOfDeposedLeader,
    LeaseBelieved,
    FollowerReadWithoutIndex,
    RemovedMemberCounts,
    LostWakeup,
    ForeignCheckpoint,
    ResumedOneStepLater,
    ArtifactBeforeItsCopy,
    OwnClockCounts,
    LevelRaisedEarly,
    StuckConnectionKept,
    ChangeShownEarly,
    LetInTwice,
    LeaseToAnyVersion,
    CandidateFailureCounts,
    CopyInSameRegion,
    VoteMovedAcrossRegions,
}

#[cfg(feature = "mutants")]
mod planted {
    use super::Mutant;
    use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};

    static ACTIVE: AtomicU8 = AtomicU8::new(0);
    static READINGS: AtomicU64 = AtomicU64::new(0);
    static REACHED: [AtomicBool; 256] = [const { AtomicBool::new(false) }; 256];

    /// Plants a bug in this process, or none; what stands for clock and chance begins anew.
    pub fn plant(mutant: Option<Mutant>) {
        activate(mutant.map_or(0, |mutant| mutant as u8));
    }

    pub(super) fn activate(bug: u8) {
        ACTIVE.store(bug, Ordering::SeqCst);
        READINGS.store(0, Ordering::SeqCst);
    }

    /// Says whether this bug is on.
    pub fn is(mutant: Mutant) -> bool {
        is_active(mutant as u8)
    }

    pub(super) fn is_active(bug: u8) -> bool {
        let reached = &REACHED[usize::from(bug)];
        // Parallel simulations would contend for the cache line if every call wrote to it.
        if !reached.load(Ordering::Relaxed) {
            reached.store(true, Ordering::Relaxed);
        }
        ACTIVE.load(Ordering::Relaxed) == bug
    }

    /// Returns the values of the bugs, planted or not, whose code was reached since the last call.
    pub fn take_reached() -> Vec<u8> {
        let take = |bug: &u8| REACHED[usize::from(*bug)].swap(false, Ordering::Relaxed);
        (0..=u8::MAX).filter(take).collect()
    }

    /// What a clock would show instead of what was agreed upon: each reading is later than the one
    /// before, whoever reads.
    pub fn clock_ms(agreed_ms: u64) -> u64 {
        match is(Mutant::ClockReadInApply) {
            true => agreed_ms + READINGS.fetch_add(1, Ordering::Relaxed),
            false => agreed_ms,
        }
    }

    /// The order in which a hash map might tell these: another one in each process.
    pub fn in_map_order<T>(items: &mut [T]) {
        let is_other = READINGS.fetch_add(1, Ordering::Relaxed) % 2 == 1;
        if is(Mutant::MapOrderInApply) && is_other {
            items.reverse();
        }
    }
}

#[cfg(not(feature = "mutants"))]
mod planted {
    /// No bug is on.
    #[inline]
    #[must_use]
    pub const fn is(_mutant: super::Mutant) -> bool {
        false
    }

    #[inline]
    pub(super) const fn is_active(_bug: u8) -> bool {
        false
    }

    /// What was agreed upon.
    #[inline]
    #[must_use]
    pub const fn clock_ms(agreed_ms: u64) -> u64 {
        agreed_ms
    }

    /// Leaves them as they are.
    #[inline]
    pub const fn in_map_order<T>(_items: &mut [T]) {}
}

pub use planted::*;
