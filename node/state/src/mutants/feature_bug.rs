//! Planted bugs that show only where features meet.

/// A bug in backups, kept results, access, rollouts, regions, served models, pools, the fleet or consensus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the simulation's catalogue describes each")]
pub enum FeatureBug {
    // The values of `Mutant` are below this one.
    EmptyClusterAdoptsBackups = 128,
    IncompleteBackupCounts,
    BackupOmitsInputs,
    RestoreKeepsRollout,
    KeptResultOverwritten,
    UnarchivedImageEvicted,
    RestartReopensCluster,
    RevokedKeyWrites,
    TenantsShareJobs,
    ShareZeroIgnored,
    ClientLimitCharged,
    LoraCopyInSameRegion,
    WitnessStoresImages,
    ReplacementLosesRegion,
    ChatRestarts,
    AbortedResponseSucceeds,
    ContinuationUnprobed,
    OutageChangesEmbeddings,
    PurgedJobUnlisted,
    EphemeralCopyCounts,
    EphemeralNeverExpires,
    UsageCountsAttempts,
    RetentionIgnoresTenants,
    CancelledJobsPurgedLast,
    YoungJobsDisplaceOld,
    TooLargeBlamesWorker = 180,
    TooLargeFailsEarly,
    CollectionIgnoresBackups,
    HandOverSkipsFiles,
    ArchiveMarkIgnoresIndex,
    ReleasedJobDeleted,
    RevokedWorkerStays,
    WorkerEndsForeignLease,
    FirstDeclineFinal,
    PoolTenantsIgnored,
    WorkflowRequestUnneeded,
    WorkflowFilesReordered,
    StarDroppedAtSubmit,
    StarLimitIgnored,
    StarsCountAsBacklog,
    UndeliveredJobPurged,
    WebhookMarkedBeforeDelivery,
    WebhookBacklogLostAtFailover,
    CopiesCountVoters,
    SlowCopyTimesOut,
    BacklogAgesTogether,
    SickWorkerUnprobed,
    StorageTroubleCharged,
    DepartedWorkerForgotten,
    CatalogDefaultsCompared,
    RestoredJobsExpire,
    OverwriteIgnored,
    ErasureSkipsArchive,
    ErasureTakesSharedFiles,
    ErasureKeepsLog,
    LeaderWithoutQuorumStays,
    JointLeftUnfinished,
    CloneStays,
    ChecksOutsideLock,
    RequestIdFromContent,
    ResendRefused,
    LostEngineUncounted,
    MarkerUnchecked,
    ReservationUnchecked,
    OwnersForgottenAtRestart,
}

impl FeatureBug {
    /// Whether this bug is planted. Without the feature `mutants`, it never is.
    #[inline]
    #[must_use]
    pub fn is_on(self) -> bool {
        super::planted::is_active(self as u8)
    }

    /// Plants this bug in place of any other.
    #[cfg(feature = "mutants")]
    pub fn plant(self) {
        super::planted::activate(self as u8);
    }
}
