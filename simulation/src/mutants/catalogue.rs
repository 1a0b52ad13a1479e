//! Every bug that is planted: what it models, and which world can show it.

use crate::scenario::World;
use atelier_client::mutants::Mutant as Clients;
use atelier_state::mutants::{FeatureBug, Mutant};

/// A bug, by where it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Bug {
    /// In the state, in a peer, or in the simulated disk where it is the disk's.
    Product(Mutant),
    /// In the client library.
    Client(Clients),
    /// Where features meet.
    Feature(FeatureBug),
}

/// A row of the catalogue.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    /// Its name.
    pub name: &'static str,
    /// What it models.
    pub models: &'static str,
    /// Which rig can show it.
    pub world: World,
    /// What is planted.
    pub bug: Bug,
}

const fn row(name: &'static str, world: World, bug: Bug, models: &'static str) -> Entry {
    Entry { name, models, world, bug }
}

/// Lists every bug.
pub fn all() -> impl Iterator<Item = &'static Entry> {
    CATALOGUE.iter().chain(FEATURE_BUGS)
}

const fn feature(name: &'static str, bug: FeatureBug, models: &'static str) -> Entry {
    row(name, World::Cluster, Bug::Feature(bug), models)
}

/// The bugs where features meet. None has a stored plan: random seeds must find them.
#[rustfmt::skip]
const FEATURE_BUGS: &[Entry] = &[
    feature("empty-cluster-adopts-backups", FeatureBug::EmptyClusterAdoptsBackups,
        "a new cluster takes the backups under its name for its own"),
    feature("incomplete-backup-counts", FeatureBug::IncompleteBackupCounts,
        "backups that lack an image count for retention, and the good one is pruned"),
    feature("backup-omits-inputs", FeatureBug::BackupOmitsInputs,
        "a backup leaves out the jobs' input images"),
    feature("restore-keeps-rollout", FeatureBug::RestoreKeepsRollout,
        "a restored cluster goes on with a rollout whose candidate was not restored"),
    feature("kept-result-overwritten", FeatureBug::KeptResultOverwritten,
        "a job with the id of an archived one replaces its files"),
    feature("unarchived-image-evicted", FeatureBug::UnarchivedImageEvicted,
        "a full image store deletes images that are not archived"),
    feature("purged-job-unlisted", FeatureBug::PurgedJobUnlisted,
        "the list of kept jobs leaves out those that are only in the bucket"),
    feature("restart-reopens-cluster", FeatureBug::RestartReopensCluster,
        "a restarted node trusts a state that lacks the last change of access"),
    feature("revoked-key-writes", FeatureBug::RevokedKeyWrites,
        "a write that a lagging node has admitted commits after its key was revoked"),
    feature("tenants-share-jobs", FeatureBug::TenantsShareJobs,
        "a tenant's key reads the jobs of other tenants"),
    feature("share-zero-ignored", FeatureBug::ShareZeroIgnored,
        "a canary with share 0 gets the jobs while no other worker is up"),
    feature("client-limit-charged", FeatureBug::ClientLimitCharged,
        "a job that exceeds its own max_runtime_s counts against the candidate"),
    feature("lora-copy-in-same-region", FeatureBug::LoraCopyInSameRegion,
        "the second copy of a LoRA may be in the region of the first"),
    feature("witness-stores-images", FeatureBug::WitnessStoresImages,
        "the witness gets copies of images"),
    feature("replacement-loses-region", FeatureBug::ReplacementLosesRegion,
        "a replacement without a configured region does not inherit one"),
    feature("chat-restarts", FeatureBug::ChatRestarts,
        "an interrupted chat response starts again instead of continuing"),
    feature("aborted-response-succeeds", FeatureBug::AbortedResponseSucceeds,
        "a buffered response that the upstream has aborted is returned as a success"),
    feature("continuation-unprobed", FeatureBug::ContinuationUnprobed,
        "a server that fails the continuation probe still gets continuations"),
    feature("outage-changes-embeddings", FeatureBug::OutageChangesEmbeddings,
        "another model takes over a name's embeddings while its workers are down"),
    feature("ephemeral-copy-counts", FeatureBug::EphemeralCopyCounts,
        "an ephemeral worker's copy of an image counts as one of the required copies"),
    feature("ephemeral-never-expires", FeatureBug::EphemeralNeverExpires,
        "the leader never removes an ephemeral worker that has vanished"),
    feature("usage-counts-attempts", FeatureBug::UsageCountsAttempts,
        "a job counts for its tenant's usage once for each of its leases"),
    feature("retention-ignores-tenants", FeatureBug::RetentionIgnoresTenants,
        "retention purges the oldest jobs, whichever tenant has the most"),
    feature("cancelled-jobs-purged-last", FeatureBug::CancelledJobsPurgedLast,
        "retention purges results while cancelled jobs remain"),
    feature("young-jobs-displace-old", FeatureBug::YoungJobsDisplaceOld,
        "retention purges older results in place of jobs that are too young"),
    feature("too-large-blames-worker", FeatureBug::TooLargeBlamesWorker,
        "a job that is too large for a worker counts as that worker's failure"),
    feature("too-large-fails-early", FeatureBug::TooLargeFailsEarly,
        "a job that is too large for one worker fails, although it fits another"),
    feature("collection-ignores-backups", FeatureBug::CollectionIgnoresBackups,
        "the image of a purged job is collected before a running backup has uploaded it"),
    feature("hand-over-skips-files", FeatureBug::HandOverSkipsFiles,
        "a leaving node hands over its images, but not its models, LoRAs and ControlNets"),
    feature("copies-count-voters", FeatureBug::CopiesCountVoters,
        "an image has no more copies than there are voters, so a sole voter's learner gets none"),
    feature("slow-copy-times-out", FeatureBug::SlowCopyTimesOut,
        "a copy times out on its total time, although it makes progress"),
    feature("archive-mark-ignores-index", FeatureBug::ArchiveMarkIgnoresIndex,
        "the mark of an archived job lands on a later job with the same id"),
    feature("released-job-deleted", FeatureBug::ReleasedJobDeleted,
        "a released job is reported as deleted while it is being archived"),
    feature("revoked-worker-stays", FeatureBug::RevokedWorkerStays,
        "a worker keeps its record and its leases after its key is revoked"),
    feature("worker-ends-foreign-lease", FeatureBug::WorkerEndsForeignLease,
        "a worker that knows a job's token ends the lease of another"),
    feature("first-decline-final", FeatureBug::FirstDeclineFinal,
        "a workflow fails when one worker lacks its model, although another has it"),
    feature("pool-tenants-ignored", FeatureBug::PoolTenantsIgnored,
        "a pool accepts the workflows of tenants that its setting does not list"),
    feature("workflow-request-unneeded", FeatureBug::WorkflowRequestUnneeded,
        "the inventory lacks a workflow's request, which is then neither copied nor kept"),
    feature("workflow-files-reordered", FeatureBug::WorkflowFilesReordered,
        "a workflow's files are recorded in another order than its manifest's"),
    feature("star-dropped-at-submit", FeatureBug::StarDroppedAtSubmit,
        "without a bucket, a job that is submitted with keep expires like any other"),
    feature("star-limit-ignored", FeatureBug::StarLimitIgnored,
        "a tenant stars more jobs than its limit allows"),
    feature("stars-count-as-backlog", FeatureBug::StarsCountAsBacklog,
        "starred jobs look like a stalled archive in a cluster without a bucket"),
    feature("undelivered-job-purged", FeatureBug::UndeliveredJobPurged,
        "retention purges a job whose webhook is pending"),
    feature("webhook-marked-before-delivery", FeatureBug::WebhookMarkedBeforeDelivery,
        "the leader marks a webhook as delivered, and sends it afterwards"),
    feature("webhook-backlog-lost-at-failover", FeatureBug::WebhookBacklogLostAtFailover,
        "a new leader delivers only the webhooks of jobs that end in its own term"),
    row("backlog-ages-together", World::Core, Bug::Feature(FeatureBug::BacklogAgesTogether),
        "all jobs of an old batch become due at once, and run before every urgent job"),
];

/// The bugs of the queue, the log and the client library. [`all`] also lists the others.
#[rustfmt::skip]
pub const CATALOGUE: [Entry; 43] = [
    row("lease-without-fencing", World::Core, Bug::Product(Mutant::LeaseWithoutFencing),
        "any token of a job is listened to, so a worker that was given up still decides"),
    row("late-completion-accepted", World::Core, Bug::Product(Mutant::LateCompletionAccepted),
        "a result is accepted after its lease was taken back"),
    row("revoke-with-old-token", World::Core, Bug::Product(Mutant::RevokeWithOldToken),
        "a revocation of an earlier lease ends the one that lives"),
    row("leased-twice", World::Core, Bug::Product(Mutant::LeasedTwice),
        "a job that is leased is leased again"),
    row("lease-to-old-process", World::Core, Bug::Product(Mutant::LeaseToOldProcess),
        "a lease is granted to a process that is gone"),
    row("slots-ignored", World::Core, Bug::Product(Mutant::SlotsIgnored),
        "a node is given more leases than it has slots"),
    row("pause-ignored", World::Core, Bug::Product(Mutant::PauseIgnored),
        "jobs are given out while the queue is paused"),
    row("cancel-overwrites-result", World::Core, Bug::Product(Mutant::CancelOverwritesResult),
        "a cancel that comes too late replaces the result"),
    row("key-forgotten-at-snapshot", World::Core, Bug::Product(Mutant::KeyForgottenAtSnapshot),
        "the idempotency keys of forgotten jobs do not survive a snapshot"),
    row("snapshot-misses-field", World::Core, Bug::Product(Mutant::SnapshotMissesField),
        "a snapshot lacks the field that tells of a job's back-off"),
    row("ageing-reset-at-failover", World::Core, Bug::Product(Mutant::AgeingResetAtFailover),
        "with a new leader every waiting job is as young as the newest"),
    row("settings-overwritten", World::Cluster, Bug::Product(Mutant::SettingsOverwritten),
        "settings are changed without comparing the version that was read"),
    row("clock-read-in-apply", World::Cluster, Bug::Product(Mutant::ClockReadInApply),
        "apply asks a clock, which shows each peer another time"),
    row("map-order-in-apply", World::Cluster, Bug::Product(Mutant::MapOrderInApply),
        "apply walks a hash map, whose order is another one in each process"),
    row("member-id-reused", World::Cluster, Bug::Product(Mutant::MemberIdReused),
        "a newcomer is given the id of a member that was removed"),
    row("acknowledged-before-commit", World::Cluster, Bug::Product(Mutant::AcknowledgedBeforeCommit),
        "a submission is answered when the leader has it, before a quorum does"),
    row("acknowledged-before-fsync", World::Cluster, Bug::Product(Mutant::AcknowledgedBeforeFsync),
        "an entry counts as durable before the disk was synced"),
    row("flush-without-fdatasync", World::Cluster, Bug::Product(Mutant::FlushWithoutFdatasync),
        "a flush returns without a sync, as sled's own does"),
    row("vote-not-persisted", World::Cluster, Bug::Product(Mutant::VoteNotPersisted),
        "a promised vote is kept in memory alone"),
    row("truncation-not-persisted", World::Cluster, Bug::Product(Mutant::TruncationNotPersisted),
        "entries that a new leader has replaced stay on the disk"),
    row("write-error-ignored", World::Cluster, Bug::Product(Mutant::WriteErrorIgnored),
        "an entry that the disk has refused counts as written"),
    row("applied-twice-after-restart", World::Cluster, Bug::Product(Mutant::AppliedTwiceAfterRestart),
        "the applied index is older than the data beside it, so entries would be applied again"),
    row("applied-index-apart", World::Cluster, Bug::Product(Mutant::AppliedIndexApart),
        "a snapshot's index is not that of its data, as where both are not written in one batch"),
    row("snapshot-drops-membership", World::Cluster, Bug::Product(Mutant::SnapshotDropsMembership),
        "a snapshot does not say who the members are"),
    row("stale-read-of-deposed-leader", World::Cluster, Bug::Product(Mutant::StaleReadOfDeposedLeader),
        "a leader that no quorum answers says what exists"),
    row("lease-believed", World::Cluster, Bug::Product(Mutant::LeaseBelieved),
        "a leader says what exists as long as its lease lasts, though the others may end it"),
    row("follower-read-without-index", World::Cluster, Bug::Product(Mutant::FollowerReadWithoutIndex),
        "a follower says that a job does not exist without asking how far the leader is"),
    row("removed-member-counts", World::Cluster, Bug::Product(Mutant::RemovedMemberCounts),
        "a member that was removed stays among the voters, and is counted for every majority"),
    row("lost-wakeup", World::Cluster, Bug::Product(Mutant::LostWakeup),
        "a worker that was woken by a new view does not look at it"),
    row("foreign-checkpoint", World::Cluster, Bug::Product(Mutant::ForeignCheckpoint),
        "an engine goes on from a checkpoint of another class"),
    row("resumed-one-step-later", World::Cluster, Bug::Product(Mutant::ResumedOneStepLater),
        "a step is left out where an attempt goes on from a checkpoint"),
    row("artifact-before-its-copy", World::Cluster, Bug::Product(Mutant::ArtifactBeforeItsCopy),
        "a picture is named in the log before its copy is made"),
    row("own-clock-counts", World::Cluster, Bug::Product(Mutant::OwnClockCounts),
        "a leader judges ages by its own clock, however wrong"),
    row("level-raised-early", World::Cluster, Bug::Product(Mutant::LevelRaisedEarly),
        "the feature level rises as soon as one member understands it"),
    row("stuck-connection-kept", World::Wire, Bug::Product(Mutant::StuckConnectionKept),
        "a peer keeps a connection over which nothing comes any more"),
    row("change-shown-early", World::Cluster, Bug::Product(Mutant::ChangeShownEarly),
        "settings are changed and answered by a view that lacks the change"),
    row("let-in-twice", World::Cluster, Bug::Product(Mutant::LetInTwice),
        "a newcomer that asks a peer which lags is given a second id, and its first one holds upgrades up"),
    row("lease-to-any-version", World::Cluster, Bug::Product(Mutant::LeaseToAnyVersion),
        "a node gets jobs whichever model version it has loaded"),
    row("candidate-failure-counts", World::Cluster, Bug::Product(Mutant::CandidateFailureCounts),
        "a failure on a rollout's candidate uses up one of the job's attempts"),
    row("copy-in-same-region", World::Cluster, Bug::Product(Mutant::CopyInSameRegion),
        "the second copy of an image may be in the region of the first"),
    row("vote-moved-across-regions", World::Cluster, Bug::Product(Mutant::VoteMovedAcrossRegions),
        "the vote of an unresponsive voter moves to a learner of another region"),
    row("retry-with-new-id", World::Cluster, Bug::Client(Clients::RetryWithNewId),
        "a submission that is tried again is another job"),
    row("unknown-told-as-failed", World::Cluster, Bug::Client(Clients::UnknownToldAsFailed),
        "a client says that a job was not accepted where nobody knows"),
];
